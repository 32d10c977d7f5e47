//! Reads and writes all keys of a key-value store, embedded or external.
//!
//! A backup passes them from the reader to a file, a restore from a file to the writer, and a copy from one to the other.

mod reader;
#[cfg(test)]
mod tests;
mod writer;

use anyhow::Result;
use futures::future::{self, BoxFuture};
use wattle_contracts::provider::{KeyValueOperation, KeyValueReply, StoredValue};
use wattle_node_providers::keyvalue::KeyPage;
use wattle_node_storage::state::{KeyOf, KeySnapshot};

pub(crate) use self::reader::KeyReader;
pub(crate) use self::writer::KeyWriter;

/// Maximum number of concurrent requests for single keys.
const KEYS_AT_ONCE: usize = 64;

/// A key with its value, or with `None` if it does not exist.
pub(crate) type Entry = (KeyOf, Option<StoredValue>);

/// A key-value store, on this node or on another one.
pub(crate) trait KeyStore: Send + Sync {
    /// Executes an operation in a bucket.
    fn ask<'a>(
        &'a self,
        bucket: &'a str,
        what: KeyValueOperation,
    ) -> BoxFuture<'a, Result<KeyValueReply>>;

    /// One page of the keys of all buckets, starting at the cursor `from`.
    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage>>;

    /// Whether a read fails if the store refuses to tell a key's expiry. Otherwise, the key counts as permanent.
    fn must_tell_expiry(&self) -> bool {
        false
    }

    /// Its present state, if it is an embedded store of this node.
    fn snapshot(&self) -> BoxFuture<'_, Result<Option<KeySnapshot>>> {
        Box::pin(future::ok(None))
    }
}
