//! The messages of contracts that hand out resources (`wasi:keyvalue`, `wasi:blobstore`, `wasi:http`, `wattle:sql`),
//! between the node that holds the resource's handle and the one that does the work.
//!
//! Each is the payload of a call with [`crate::call::Encoding::Message`].

mod blob;
mod migration;
mod publish;
mod request_error;
mod sql;
mod sql_control;
mod sql_counters;
mod sql_script;
mod store_access;
mod stored_value;
mod undo_section;

pub use blob::{BlobOperation, BlobReply, BlobRequest, ObjectId, ObjectInfo};
pub use migration::{
    DroppedObject, MigrationDrop, MigrationSet, MigrationSetError, MigrationStatus,
    convert_migrations,
};
pub use publish::{PublishError, PublishReply, PublishRequest};
pub use request_error::RequestError;
pub use sql::{
    SqlError, SqlErrorKind, SqlOperation, SqlReply, SqlRequest, SqlRows, SqlStatement, SqlValue,
};
pub use sql_control::SqlControl;
pub use sql_counters::{SqlCounters, SqlSessionCounters};
pub use sql_script::{ScriptError, ScriptStatement, SqlDialect};
pub use stored_value::{Counter, CounterError, StoredValue, ValueChange};

use serde::{Deserialize, Serialize};

use crate::wire;

/// An operation of `wasi:keyvalue`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyValueRequest {
    /// The bucket, as the component opened it.
    pub bucket: String,
    /// The operation.
    pub operation: KeyValueOperation,
}

/// An operation on a bucket. The semantics are those of the WIT documentation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyValueOperation {
    /// `store.open`.
    Open,
    /// `bucket.get`.
    Get(String),
    /// `bucket.set`.
    Set(String, #[serde(with = "wire::at_once")] Vec<u8>),
    /// `bucket.delete`.
    Delete(String),
    /// `bucket.exists`.
    Exists(String),
    /// `bucket.list-keys`, from a cursor.
    ListKeys(Option<u64>),
    /// `atomics.increment`.
    Increment(String, u64),
    /// `batch.get-many`.
    GetMany(Vec<String>),
    /// `batch.set-many`.
    SetMany(#[serde(with = "wire::at_once")] Vec<(String, Vec<u8>)>),
    /// `batch.delete-many`.
    DeleteMany(Vec<String>),
    /// `atomics.increment` by a negative number.
    Decrement(String, u64),
    /// `atomics.swap`. The reply is `Done` or `Mismatch`.
    Swap {
        /// The key.
        key: String,
        /// The value that the key must have, or `None` if it must be missing.
        #[serde(with = "wire::at_once")]
        expected: Option<Vec<u8>>,
        /// The new value.
        #[serde(with = "wire::at_once")]
        value: Vec<u8>,
    },
    /// `expiry.set-expiring`.
    SetExpiring {
        /// The key.
        key: String,
        /// The value.
        #[serde(with = "wire::at_once")]
        value: Vec<u8>,
        /// The time after which the key expires.
        ttl_millis: u64,
    },
    /// `expiry.expire`. The reply is `Exists`.
    Expire {
        /// The key.
        key: String,
        /// The time after which the key expires, or `None` to keep it for good.
        ttl_millis: Option<u64>,
    },
    /// `expiry.time-to-live`.
    TimeToLive(String),
}

impl KeyValueOperation {
    /// Whether the operation may change the store.
    pub fn is_write(&self) -> bool {
        !matches!(
            self,
            Self::Open
                | Self::Get(_)
                | Self::Exists(_)
                | Self::ListKeys(_)
                | Self::GetMany(_)
                | Self::TimeToLive(_)
        )
    }

    /// Whether the operation sets or reads an expiry.
    pub fn is_expiry(&self) -> bool {
        matches!(self, Self::SetExpiring { .. } | Self::Expire { .. } | Self::TimeToLive(_))
    }

    /// Whether nodes of earlier releases can't decode the operation.
    pub fn needs_release_0_3(&self) -> bool {
        self.is_expiry() || matches!(self, Self::Decrement(..) | Self::Swap { .. })
    }

    /// The key of an operation on one key.
    pub fn key(&self) -> Option<&String> {
        match self {
            Self::Get(key)
            | Self::Set(key, _)
            | Self::Delete(key)
            | Self::Exists(key)
            | Self::Increment(key, _)
            | Self::Decrement(key, _)
            | Self::Swap { key, .. }
            | Self::SetExpiring { key, .. }
            | Self::Expire { key, .. }
            | Self::TimeToLive(key) => Some(key),
            Self::Open
            | Self::ListKeys(_)
            | Self::GetMany(_)
            | Self::SetMany(_)
            | Self::DeleteMany(_) => None,
        }
    }

    /// All keys that the operation names.
    pub fn keys(&self) -> impl Iterator<Item = &String> + Clone {
        let (keys, pairs): (&[String], &[(String, Vec<u8>)]) = match self {
            Self::GetMany(keys) | Self::DeleteMany(keys) => (keys, &[]),
            Self::SetMany(pairs) => (&[], pairs),
            _ => (&[], &[]),
        };
        self.key().into_iter().chain(keys).chain(pairs.iter().map(|(key, _)| key))
    }

    /// The sizes of all values that the operation carries.
    pub fn value_sizes(&self) -> impl Iterator<Item = usize> + Clone {
        let (value, expected, pairs): (_, _, &[(String, Vec<u8>)]) = match self {
            Self::Set(_, value) | Self::SetExpiring { value, .. } => (Some(value), None, &[]),
            Self::Swap { expected, value, .. } => (Some(value), expected.as_ref(), &[]),
            Self::SetMany(pairs) => (None, None, pairs),
            _ => (None, None, &[]),
        };
        value.into_iter().chain(expected).chain(pairs.iter().map(|(_, value)| value)).map(Vec::len)
    }
}

impl KeyValueRequest {
    /// The longest key, in bytes.
    pub const MAX_KEY: usize = 4 * 1024;
    /// The longest name of a bucket, in bytes.
    pub const MAX_BUCKET: usize = 256;
    /// The largest value, in bytes.
    pub const MAX_VALUE: usize = 16 * 1024 * 1024;
    /// The maximum number of keys in one operation and in one page of a listing, so that one
    /// operation can read or delete a whole page.
    pub const MAX_KEYS: usize = 1_000;
    /// The maximum total size of the values that one operation writes or returns, in bytes. Neither
    /// side ever buffers more than one value of the maximum size.
    pub const MAX_VALUES: usize = Self::MAX_VALUE;
    /// The longest time to live, in milliseconds: 100 years.
    pub const MAX_TTL_MILLIS: u64 = 36_525 * 24 * 60 * 60 * 1_000;

    /// Checks the limits common to all stores. Both the sender and the store check, since the store trusts no caller.
    pub fn check(&self) -> Result<(), RequestError> {
        use KeyValueOperation as Op;
        let Self { bucket, operation } = self;
        if bucket.len() > Self::MAX_BUCKET {
            return Err(RequestError::BucketTooLong);
        }
        let count = operation.keys().count();
        if count > Self::MAX_KEYS {
            return Err(RequestError::TooManyKeys(count));
        }
        if longest(operation.keys()) > Self::MAX_KEY {
            return Err(RequestError::KeyTooLong);
        }
        if let Op::SetExpiring { ttl_millis, .. } | Op::Expire { ttl_millis: Some(ttl_millis), .. } =
            operation
            && !(1..=Self::MAX_TTL_MILLIS).contains(ttl_millis)
        {
            return Err(RequestError::TimeToLive(*ttl_millis));
        }
        if operation.value_sizes().any(|size| size > Self::MAX_VALUE) {
            return Err(RequestError::ValueTooLarge);
        }
        Self::check_values(operation.value_sizes().sum())
    }

    /// Checks the total size of the values in one operation.
    pub fn check_values(bytes: usize) -> Result<(), RequestError> {
        if bytes <= Self::MAX_VALUES { Ok(()) } else { Err(RequestError::ValuesTooLarge) }
    }
}

fn longest<'a>(keys: impl Iterator<Item = &'a String>) -> usize {
    keys.map(String::len).max().unwrap_or(0)
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyValueReply {
    /// Success, without a value.
    Done,
    /// A value, or none under this key.
    Value(#[serde(with = "wire::at_once")] Option<Vec<u8>>),
    /// Whether the key exists.
    Exists(bool),
    /// A page of keys, and the cursor of the next page.
    Keys(Vec<String>, Option<u64>),
    /// The number after an increment.
    Number(u64),
    /// The values of several keys, in their order.
    Values(#[serde(with = "wire::at_once")] Vec<Option<(String, Vec<u8>)>>),
    /// The operation failed as the WIT's `error.other` says.
    Failed(String),
    /// The WIT's `error.no-such-store`. Only components return it, and only to nodes that can read it.
    NoSuchStore,
    /// The WIT's `error.access-denied`, with the same restriction.
    AccessDenied,
    /// The number after an increment, if it is negative.
    Signed(i64),
    /// A swap did not happen, because the key has this value, or none.
    Mismatch(#[serde(with = "wire::at_once")] Option<Vec<u8>>),
    /// The milliseconds until a key expires: `None` if it is missing, and `Some(None)` if it never expires.
    TimeToLive(Option<Option<u64>>),
}

impl KeyValueReply {
    /// Replaces a reply that exceeds the limits common to all stores with a failure. Used for third-party stores.
    #[must_use]
    pub fn within_bounds(self) -> Self {
        let wrong = |why: String| Self::Failed(format!("the store's response was rejected: {why}"));
        let values = match &self {
            Self::Value(value) | Self::Mismatch(value) => value.as_ref().map_or(0, Vec::len),
            Self::Values(values) => values.iter().flatten().map(|(_, value)| value.len()).sum(),
            Self::Keys(keys, _) if keys.len() > KeyValueRequest::MAX_KEYS => {
                let (count, most) = (keys.len(), KeyValueRequest::MAX_KEYS);
                return wrong(format!(
                    "{count} keys on one page, where at most {most} are allowed"
                ));
            }
            Self::Keys(keys, _) if longest(keys.iter()) > KeyValueRequest::MAX_KEY => {
                return wrong(format!("a key has more than {} bytes", KeyValueRequest::MAX_KEY));
            }
            _ => 0,
        };
        match KeyValueRequest::check_values(values) {
            Ok(()) => self,
            Err(why) => wrong(why.to_string()),
        }
    }
}

/// The head of an HTTP request; its body follows as the call's stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpRequestHead {
    /// `GET` and the like.
    pub method: String,
    /// The whole target, with scheme and authority where they are known.
    pub uri: String,
    /// Field names and values, in their order.
    #[serde(with = "wire::at_once")]
    pub headers: Vec<(String, Vec<u8>)>,
}

/// The head of an HTTP response; its body follows as the reply's stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpResponseHead {
    /// The status code.
    pub status: u16,
    /// Field names and values, in their order.
    #[serde(with = "wire::at_once")]
    pub headers: Vec<(String, Vec<u8>)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(operation: KeyValueOperation) -> Result<(), String> {
        KeyValueRequest { bucket: "b".into(), operation }.check().map_err(|error| error.to_string())
    }

    #[test]
    fn a_batch_operation_is_bounded_and_reports_its_limits() {
        use KeyValueOperation as Op;
        let keys = |count: usize| (0..count).map(|key| key.to_string()).collect::<Vec<_>>();
        check(Op::GetMany(keys(1_000))).unwrap();
        for many in [
            Op::GetMany(keys(1_001)),
            Op::DeleteMany(keys(1_001)),
            Op::SetMany(keys(1_001).into_iter().map(|key| (key, Vec::new())).collect()),
        ] {
            let why = check(many).unwrap_err();
            assert!(why.contains("1001 keys at once") && why.contains("at most 1000"), "{why}");
        }
        let half = vec![0; KeyValueRequest::MAX_VALUES / 2];
        let pairs = |count: usize| keys(count).into_iter().map(|key| (key, half.clone())).collect();
        check(Op::SetMany(pairs(2))).unwrap();
        let why = check(Op::SetMany(pairs(3))).unwrap_err();
        assert!(why.contains("16777216 bytes together"), "{why}");
    }

    #[test]
    fn a_value_of_the_largest_size_can_be_read_by_another_node() {
        let operation = KeyValueOperation::Set("k".into(), vec![7; KeyValueRequest::MAX_VALUE]);
        let request = KeyValueRequest { bucket: "b".into(), operation };
        let bytes = crate::wire::encode(&request).unwrap();
        assert!(crate::wire::decode_large::<KeyValueRequest>(&bytes).unwrap() == request);
    }

    #[test]
    fn a_reply_has_the_same_bounds() {
        let key = |size: usize| "k".repeat(size);
        let fits = [
            KeyValueReply::Keys(vec![key(KeyValueRequest::MAX_KEY)], Some(1)),
            KeyValueReply::Value(Some(vec![0; KeyValueRequest::MAX_VALUE])),
            KeyValueReply::NoSuchStore,
        ];
        for reply in fits {
            assert!(reply.clone().within_bounds() == reply);
        }
        let half = || Some(("k".to_owned(), vec![0; KeyValueRequest::MAX_VALUES / 2 + 1]));
        for reply in [
            KeyValueReply::Keys(vec![key(KeyValueRequest::MAX_KEY + 1)], None),
            KeyValueReply::Keys(vec![String::new(); KeyValueRequest::MAX_KEYS + 1], None),
            KeyValueReply::Value(Some(vec![0; KeyValueRequest::MAX_VALUE + 1])),
            KeyValueReply::Values(vec![half(), None, half()]),
        ] {
            assert!(matches!(reply.within_bounds(), KeyValueReply::Failed(_)));
        }
    }

    #[test]
    fn names_and_values_have_a_maximum_length() {
        use KeyValueOperation as Op;
        let key = "k".repeat(KeyValueRequest::MAX_KEY);
        check(Op::Delete(key.clone())).unwrap();
        check(Op::Delete(key.clone() + "k")).unwrap_err();
        check(Op::GetMany(vec!["k".into(), key + "k"])).unwrap_err();
        let value = vec![0; KeyValueRequest::MAX_VALUE + 1];
        check(Op::Set("k".into(), value)).unwrap_err();
        let bucket = "b".repeat(KeyValueRequest::MAX_BUCKET + 1);
        KeyValueRequest { bucket, operation: Op::Open }.check().unwrap_err();
    }
}
