//! The messages of contracts that hand out resources (`wasi:keyvalue`, `wasi:blobstore`, `wasi:http`, `wattle:sql`),
//! between the node that holds the resource's handle and the one that does the work.
//!
//! Each is the payload of a call with [`crate::call::Encoding::Message`].

mod blob;
mod migration;
mod publish;
mod request_error;
mod sql;
mod sql_script;
mod store_access;

pub use blob::{BlobOperation, BlobReply, BlobRequest, ObjectId, ObjectInfo};
pub use migration::{MigrationSet, MigrationSetError, MigrationStatus};
pub use publish::{PublishError, PublishReply, PublishRequest};
pub use request_error::RequestError;
pub use sql::{
    SqlError, SqlErrorKind, SqlOperation, SqlReply, SqlRequest, SqlRows, SqlStatement, SqlValue,
};
pub use sql_script::{ScriptError, ScriptStatement, SqlDialect};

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

    /// Checks the limits common to all stores. Both the sender and the store check, since the store trusts no caller.
    pub fn check(&self) -> Result<(), RequestError> {
        use KeyValueOperation as Op;
        let Self { bucket, operation } = self;
        if bucket.len() > Self::MAX_BUCKET {
            return Err(RequestError::BucketTooLong);
        }
        let (count, longest) = match operation {
            Op::Open | Op::ListKeys(_) => (0, 0),
            Op::Get(key)
            | Op::Set(key, _)
            | Op::Delete(key)
            | Op::Exists(key)
            | Op::Increment(key, _) => (1, key.len()),
            Op::GetMany(keys) | Op::DeleteMany(keys) => (keys.len(), longest(keys.iter())),
            Op::SetMany(pairs) => (pairs.len(), longest(pairs.iter().map(|(key, _)| key))),
        };
        if count > Self::MAX_KEYS {
            return Err(RequestError::TooManyKeys(count));
        }
        if longest > Self::MAX_KEY {
            return Err(RequestError::KeyTooLong);
        }
        let (largest, together) = match operation {
            Op::Set(_, value) => (value.len(), value.len()),
            Op::SetMany(pairs) => {
                let sizes = pairs.iter().map(|(_, value)| value.len());
                (sizes.clone().max().unwrap_or(0), sizes.sum())
            }
            _ => (0, 0),
        };
        if largest > Self::MAX_VALUE {
            return Err(RequestError::ValueTooLarge);
        }
        Self::check_values(together)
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
}

impl KeyValueReply {
    /// Replaces a reply that exceeds the limits common to all stores with a failure. Used for third-party stores.
    #[must_use]
    pub fn within_bounds(self) -> Self {
        let wrong = |why: String| Self::Failed(format!("the store's response was rejected: {why}"));
        let values = match &self {
            Self::Value(value) => value.as_ref().map_or(0, Vec::len),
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
