//! Operators' access to the data of SQL databases and key-value stores. Each request is a question to the serving node, and
//! its response ends with [`DataLine::Done`] or [`DataLine::Failed`].

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use wattle_contracts::id::Digest;
use wattle_contracts::provider::SqlValue;
use wattle_contracts::record::RestoreState;

/// The question whose arguments are an [`SqlQuery`].
pub const SQL_QUESTION: &str = "sql";

/// The same for statements that must not write. It has its own name, since Wattle 0.3 would ignore a new field.
pub const READ_ONLY_SQL_QUESTION: &str = "read-only-sql";

/// The question whose arguments are a [`KeyValueQuery`].
pub const KEY_VALUE_QUESTION: &str = "kv";

/// The question for the backup of a store, with a [`BackupQuery`] or `null`. Its bytes arrive as [`DataLine::Value`].
pub const BACKUP_STORE_QUESTION: &str = "backup-store";

/// The question whose arguments are a [`RestoreStep`].
pub const RESTORE_STORE_QUESTION: &str = "restore-store";

/// The question for the conflicts of an each-side store, without arguments. They arrive as [`DataLine::Conflict`].
pub const CONFLICTS_QUESTION: &str = "store-conflicts";

/// The question for the status of a provider's migrations. Its argument is the digest of their artifact.
pub const MIGRATIONS_QUESTION: &str = "migrations";

/// Maximum size of the arguments of a question, in bytes: enough for the largest value of a store.
pub const MAX_ARGUMENTS: usize = 32 << 20;

/// The arguments of a backup. Wattle 0.3 ignores them.
#[derive(Debug, Serialize, Deserialize)]
pub struct BackupQuery {
    /// Whether the client reads [`DataLine::Raw`].
    pub raw: bool,
}

/// Statements to run in one transaction.
#[derive(Debug, Serialize, Deserialize)]
pub struct SqlQuery {
    /// The name of the database.
    pub database: String,
    /// The statements, separated by semicolons.
    pub script: String,
    /// The timeout of all of them.
    pub timeout_millis: u64,
}

/// An operation on a bucket.
#[derive(Debug, Serialize, Deserialize)]
pub struct KeyValueQuery {
    /// The name of the bucket.
    pub bucket: String,
    /// The operation.
    pub action: KeyValueAction,
}

/// The operation of a [`KeyValueQuery`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeyValueAction {
    /// Reads the value of a key.
    Get(String),
    /// Sets the value of a key.
    Put(String, Base64Bytes),
    /// Sets the value of a key, which expires after this many milliseconds.
    PutExpiring(String, Base64Bytes, u64),
    /// Deletes a key.
    Rm(String),
    /// Lists the keys that begin with a prefix.
    Ls(String),
}

impl KeyValueAction {
    /// Whether it changes the store.
    pub fn is_write(&self) -> bool {
        !matches!(self, Self::Get(_) | Self::Ls(_))
    }
}

/// One request of the restore of a store.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestoreStep {
    /// Announces a backup. The response has a [`DataLine::Upload`].
    Begin {
        /// The size of the backup, in bytes.
        size: u64,
        /// Whether the store's data may be deleted.
        replace: bool,
        /// Whether the client reads a [`DataLine::StoreId`].
        #[serde(default)]
        wants_id: bool,
        /// Whether the client reads a [`DataLine::Atomic`].
        #[serde(default)]
        wants_atomic: bool,
    },
    /// Sends the next bytes.
    Part {
        /// The id of the upload.
        upload: u64,
        /// The bytes.
        data: Base64Bytes,
    },
    /// Verifies the backup, and writes it into the store.
    Finish {
        /// The id of the upload.
        upload: u64,
        /// The digest of all its bytes.
        digest: Digest,
        /// Whether it is written as a whole or not at all. Only after a [`DataLine::Atomic`].
        #[serde(default)]
        is_atomic: bool,
        /// The site of a backup of Wattle 0.3: the value of its store's `per` label, or the empty text if it had none. Only
        /// after a [`DataLine::StoreId`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        from_site: Option<String>,
    },
}

/// One line of a response.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DataLine {
    /// The start of the result of a statement.
    Statement {
        /// The line on which the statement begins.
        line: usize,
        /// The names of its columns, if it has any.
        columns: Vec<String>,
        /// The number of rows that it has changed, if it returns none.
        changed: Option<u64>,
    },
    /// More rows of that result.
    Rows(Vec<Vec<SqlCell>>),
    /// The value of the key, or the next bytes of a backup.
    Value(Base64Bytes),
    /// The number of unencoded bytes that follow this line. The client turns both into a [`Self::Value`].
    Raw(usize),
    /// The key does not exist.
    NoSuchKey,
    /// More keys.
    Keys(Vec<String>),
    /// Some other buckets that have keys, if this one has none.
    OtherBuckets(Vec<String>),
    /// The id under which the node receives a backup.
    Upload(u64),
    /// The node can write that backup as a whole or not at all.
    Atomic,
    /// The effect of an import on a table.
    Imported(crate::ImportedRows),
    /// The id of the store that a backup is restored into.
    StoreId(String),
    /// The number of keys, databases or objects that were backed up or restored.
    Entries(u64),
    /// The preview or the outcome of a restore.
    Restore(RestoreState),
    /// One side of a conflict.
    Conflict(ConflictingWrite),
    /// The request has succeeded.
    Done,
    /// The request has failed, for this reason.
    Failed(String),
}

/// One of several concurrent writes to a key or object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictingWrite {
    /// The bucket or container.
    pub bucket: String,
    /// The key or object.
    pub key: String,
    /// Whether reads return it.
    pub kept: bool,
    /// The time on its writer's clock, in milliseconds since the Unix epoch.
    pub written_ms: u64,
    /// The size of the value or object.
    pub bytes: u64,
    /// The value of a key. For increments it is their sum, with a sign.
    pub value: Option<Base64Bytes>,
}

/// An SQL value in a form that JSON keeps exactly.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SqlCell {
    /// SQL `NULL`.
    Null,
    /// True or false.
    Boolean(bool),
    /// An integer.
    Integer(i64),
    /// A floating-point number in the shortest text that identifies it, or `NaN`, `inf` or `-inf`.
    Real(String),
    /// Text.
    Text(String),
    /// Bytes.
    Blob(Base64Bytes),
}

impl From<SqlValue> for SqlCell {
    fn from(value: SqlValue) -> Self {
        match value {
            SqlValue::Null => Self::Null,
            SqlValue::Boolean(value) => Self::Boolean(value),
            SqlValue::Integer(value) => Self::Integer(value),
            SqlValue::Real(value) => Self::Real(format!("{value:?}")),
            SqlValue::Text(value) => Self::Text(value),
            SqlValue::Blob(value) => Self::Blob(Base64Bytes(value)),
        }
    }
}

/// Bytes that are serialized in Base64.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Base64Bytes(pub Vec<u8>);

impl Serialize for Base64Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Base64Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        STANDARD
            .decode(String::deserialize(deserializer)?)
            .map(Self)
            .map_err(serde::de::Error::custom)
    }
}
