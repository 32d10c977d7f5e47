//! `wattle:sql`: the backend trait, the calling and the serving end, and the open transactions.

mod answer;
mod component;
pub mod exported;
pub(crate) mod files;
mod import;
mod managed;
mod migrator;
mod portable;
mod process;
mod queries_only;
mod routed;
mod script;
mod serving;
mod snapshot;
#[cfg(feature = "sqlite")]
mod sqlite;
mod transactions;

use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use wattle_contracts::id::{ComponentId, ContractId, Digest};
use wattle_contracts::message::OutboxTag;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement};
use wattle_runtime::PendingCommits;

use crate::error::{BackendError, SettingsError, Variant};
use crate::replication::Machine;

pub use self::answer::RowCollector;
pub use self::component::ComponentDatabases;
pub use self::import::{
    APP_TABLES, FileImport, LINE_COLUMN, RowCounts, UNDELIVERED_TABLES, quoted,
};
pub use self::managed::Managed;
pub use self::migrator::{MigrationPlan, Migrator, UncommittedMigrations};
pub use self::portable::Portable;
pub use self::queries_only::{QueriesOnly, ReaderTurns};
pub use self::routed::{DatabaseLink, LinkReply, RoutedDatabase};
pub use self::script::{ScriptFailure, run_queries, run_script};
pub use self::serving::{MAX_TRANSACTION_TIME, ServedDatabases, open_databases, roll_back};
pub use self::snapshot::DatabasesSnapshot;
#[cfg(feature = "sqlite")]
pub use self::sqlite::{
    MemoryDatabases, SqlEnvironment, drop_outbox, open_file, record_migrations, recorded_migrations,
};
pub use self::transactions::{Owner, Transactions};

/// The contract under which operations are sent between nodes.
pub static CONTRACT: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wattle", "sql", "database"));

/// The embedded databases in a provider's `folder`, which may not exist yet. Fails in a build without SQLite.
pub fn embedded(folder: &Path) -> Result<Arc<dyn Databases>, SettingsError> {
    #[cfg(feature = "sqlite")]
    return Ok(Arc::new(sqlite::SqliteDatabases::new(folder)));
    #[cfg(not(feature = "sqlite"))]
    {
        _ = folder;
        let name = wattle_contracts::record::Backend::EMBEDDED;
        Err(SettingsError::NotBuiltIn { contract: "wattle:sql", name, feature: "sqlite" })
    }
}

/// Prepares the database `file` of the store `source` for [`Databases::import`] into another one, of `provider`. Blocks.
pub fn mark_source(file: &Path, source: OutboxTag, provider: &ComponentId) -> Result<(), SqlError> {
    #[cfg(feature = "sqlite")]
    return sqlite::mark_source(file, source, &provider.to_string());
    #[cfg(not(feature = "sqlite"))]
    {
        _ = (file, source, provider);
        Err(has_no_files())
    }
}

/// Whether messages wait in the temporary database `file` of `provider`, which does not name their store. Blocks.
pub fn has_unnamed_messages(file: &Path, provider: &ComponentId) -> Result<bool, SqlError> {
    #[cfg(feature = "sqlite")]
    return sqlite::has_unnamed_messages(file, &provider.to_string());
    #[cfg(not(feature = "sqlite"))]
    {
        _ = (file, provider);
        Err(has_no_files())
    }
}

/// A replica of the embedded databases in a provider's `folder`; `None` in a build without SQLite. It opens nothing yet.
pub fn replica(folder: &Path) -> Option<Arc<dyn Machine>> {
    #[cfg(feature = "sqlite")]
    return Some(Arc::new(sqlite::SqliteReplica::new(folder)));
    #[cfg(not(feature = "sqlite"))]
    {
        _ = folder;
        None
    }
}

/// The database that [`Databases::export`] has written to `file`; `None` in a build without SQLite. Statements that write
/// fail with `refusal`.
pub fn read_only(file: PathBuf, refusal: String) -> Option<Arc<dyn Databases>> {
    #[cfg(feature = "sqlite")]
    return Some(Arc::new(sqlite::ReadOnlyFile::new(file, refusal)));
    #[cfg(not(feature = "sqlite"))]
    {
        drop((file, refusal));
        None
    }
}

/// The databases in the `folder` of an open [`replica`], as they are now. Statements that write fail with `refusal`. Blocks.
pub fn applied(folder: &Path, refusal: &str) -> anyhow::Result<Arc<dyn Databases>> {
    #[cfg(feature = "sqlite")]
    return Ok(Arc::new(sqlite::AppliedDatabases::new(folder, refusal)?));
    #[cfg(not(feature = "sqlite"))]
    {
        _ = (folder, refusal);
        anyhow::bail!("this build of Wattle has no SQLite")
    }
}

/// The same databases as SQLite files. Blocks.
pub fn applied_files(folder: &Path) -> anyhow::Result<Vec<StreamedDatabase>> {
    #[cfg(feature = "sqlite")]
    return sqlite::applied_files(folder);
    #[cfg(not(feature = "sqlite"))]
    {
        _ = folder;
        anyhow::bail!("this build of Wattle has no SQLite")
    }
}

/// An SQLite file that is read on demand.
pub struct StreamedDatabase {
    /// The name of the database.
    pub name: String,
    /// The size of the file, in bytes.
    pub size: u64,
    /// Its content, which is verified against the checksums of its pages.
    pub parts: BoxStream<'static, anyhow::Result<Bytes>>,
}

/// The databases of one provider. Dropping a pending future cancels its work.
pub trait Databases: Send + Sync {
    /// Runs a single statement atomically: after an error, it has had no effect.
    fn run<'a>(
        &'a self,
        database: &'a str,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>>;

    /// Begins a transaction.
    fn begin<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Transaction>, SqlError>>;

    /// Begins an operator's transaction on one snapshot, which takes no lock and none of the app's connections; `None` if
    /// the backend has no such transactions. It answers a statement that writes with [`SqlReply::Failed`].
    fn begin_read<'a>(
        &'a self,
        _database: &'a str,
    ) -> BoxFuture<'a, Result<Option<Box<dyn Transaction>>, SqlError>> {
        Box::pin(async { Ok(None) })
    }

    /// Takes a snapshot of all databases, with all acknowledged commits. The embedded backend can.
    fn snapshot(&self) -> BoxFuture<'_, Result<DatabasesSnapshot, SqlError>> {
        Box::pin(async { Err(has_no_files()) })
    }

    /// Runs the health check. The error is meant for an operator.
    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>>;

    /// The names of the existing databases, in order; `None` if the backend can't list them.
    fn names(&self) -> Option<Vec<String>> {
        None
    }

    /// Makes all writers of a database wait until the result is dropped, except [`Self::import`]. The embedded backend can.
    fn hold_writers<'a>(
        &'a self,
        _database: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Send>, SqlError>> {
        Box::pin(async { Err(has_no_files()) })
    }

    /// Makes the writers that wait for [`Self::hold_writers`] fail, because they expect another schema.
    fn dismiss_writers(&self, _database: &str) {}

    /// Replaces a database of `provider` in one transaction with the SQLite file `from`, which it may change.
    fn import<'a>(
        &'a self,
        _database: &'a str,
        _from: PathBuf,
        _provider: &'a ComponentId,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async { Err(has_no_files()) })
    }

    /// Imports an operator's file in one transaction. The embedded backend can.
    fn import_file<'a>(
        &'a self,
        _database: &'a str,
        _import: FileImport,
    ) -> BoxFuture<'a, Result<RowCounts, SqlError>> {
        Box::pin(async { Err(has_no_files()) })
    }
}

fn has_no_files() -> SqlError {
    SqlError::new(SqlErrorKind::Refused, "this backend keeps no SQLite files: use its own tools")
}

/// An open transaction. Dropping it rolls it back.
pub trait Transaction: Send {
    /// See [`SqlTransaction::run_ahead`](wattle_runtime::SqlTransaction::run_ahead). Its commit still waits.
    fn run_ahead(&mut self) -> Option<PendingCommits> {
        None
    }

    /// Runs a statement in the transaction, which must not be used after an error.
    fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>>;

    /// Like [`Self::run`], but returns [`SqlReply::Failed`] for an error after which the transaction is still open.
    fn try_run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        self.run(statement)
    }

    /// Runs a component's statement, with [`Self::try_run`] if it is [recoverable](SqlStatement::recoverable).
    fn serve(&mut self, mut statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        if statement.take_recoverable() { self.try_run(statement) } else { self.run(statement) }
    }

    /// The [fingerprint](exported::DatabaseSummary) that the database has if this commits. The embedded backend knows it.
    fn fingerprint(&mut self) -> BoxFuture<'_, Result<Option<Digest>, SqlError>> {
        Box::pin(async { Ok(None) })
    }

    /// Commits or rolls back the transaction.
    fn end(self: Box<Self>, commit: bool) -> BoxFuture<'static, Result<(), SqlError>>;
}

/// Runs `statements` in `transaction`, and returns it. The first error rolls it back instead.
pub async fn run_all(
    mut transaction: Box<dyn Transaction>,
    statements: Vec<SqlStatement>,
) -> Result<Box<dyn Transaction>, SqlError> {
    for statement in statements {
        if let SqlReply::Failed(error) = transaction.run(statement).await? {
            return Err(error);
        }
    }
    Ok(transaction)
}

impl From<SqlError> for BackendError {
    fn from(error: SqlError) -> Self {
        let variant: Variant = match error.kind {
            SqlErrorKind::Unavailable | SqlErrorKind::Busy => Self::Unreachable,
            SqlErrorKind::RolledBack if error.is_temporary() => Self::Unreachable,
            SqlErrorKind::Refused => Self::Denied,
            SqlErrorKind::Constraint
            | SqlErrorKind::Syntax
            | SqlErrorKind::NoSuchTable
            | SqlErrorKind::TooLarge => Self::Rejected,
            SqlErrorKind::RolledBack | SqlErrorKind::Other => Self::Other,
        };
        variant(error.why.into())
    }
}
