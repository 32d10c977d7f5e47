//! `wasi:keyvalue`: the trait of its backends, and the encoding of its operations between nodes.

mod embedded;
#[cfg(feature = "nats")]
pub(crate) mod nats;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
mod process;
#[cfg(feature = "redis")]
pub(crate) mod redis;
mod replica;
mod serving;
#[cfg(any(feature = "postgres", feature = "redis"))]
pub(crate) mod stand_by;
#[cfg(any(feature = "nats", feature = "postgres"))]
mod sweep;

use std::sync::LazyLock;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use wattle_contracts::call::CallError;
use wattle_contracts::id::ContractId;
use wattle_contracts::provider::{KeyValueReply, KeyValueRequest};
use wattle_contracts::record::Grant;
use wattle_mesh_core::consensus::RequestTag;
use wattle_mesh_core::mux::MAX_PAYLOAD;
use wattle_mesh_net::BodyStream;

pub use self::embedded::EmbeddedStore;
pub use self::replica::replica;
pub use self::serving::{ServedStores, StoreBackend, StoreHost, StoreOutcome};
use crate::backends::catalog::CatalogEntry;
use crate::backends::{ContractEntry, KEY_VALUE, Preflight, Service};
use crate::error::BackendError;

pub(crate) const ENTRY: ContractEntry = ContractEntry {
    name: KEY_VALUE,
    kinds: &[
        #[cfg(feature = "nats")]
        nats::KEY_VALUE,
        #[cfg(feature = "postgres")]
        postgres::KIND,
        #[cfg(feature = "redis")]
        redis::KIND,
    ],
    catalog: &[
        CatalogEntry::new(
            "nats",
            "url username password token authority certificate key bucket replicas",
        )
        .located_by(|declared| {
            let domain = declared.setting("domain").unwrap_or_default();
            let bucket = format!("{domain}/{}", declared.setting("bucket")?);
            let consequence = "share their keys in NATS";
            Some(declared.at("url", bucket, consequence, "give each its own `bucket`"))
        }),
        // Each row contains the app.
        CatalogEntry::new("postgres", "url password table connections stand_by stand_by_age"),
        CatalogEntry::new("redis", "url username password prefix stand_by stand_by_age")
            .located_by(|declared| {
                let prefix = format!("prefix {}", declared.expand(declared.setting("prefix")?));
                let consequence = "share their keys in Redis";
                Some(declared.at("url", prefix, consequence, "give each its own `prefix`"))
            }),
    ],
    process: |client| Service::KeyValue(client),
    files: None,
};

/// The kinds, by name, whose servers `apply` examines before it declares an app.
pub(crate) const PREFLIGHTS: &[(&str, Preflight)] = &[
    #[cfg(feature = "postgres")]
    (postgres::KIND.name, stand_by::preflight),
    #[cfg(feature = "redis")]
    (redis::KIND.name, redis::preflight),
];

/// The contract under which operations are sent between nodes.
pub static CONTRACT: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wasi", "keyvalue", "store"));

/// Maximum size of a request or reply, in bytes: its values, and the maximum number of keys.
const MAX_MESSAGE: usize = KeyValueRequest::MAX_VALUES
    + KeyValueRequest::MAX_KEYS * (KeyValueRequest::MAX_KEY + 16)
    + 1024;

/// The backend of one key-value store.
pub trait Store: Send + Sync {
    /// Executes `request`.
    fn handle(&self, request: KeyValueRequest) -> BoxFuture<'_, KeyValueReply>;

    /// Executes a request that its caller may send again. Only a store in `majority` mode remembers requests.
    fn handle_once(
        &self,
        request: KeyValueRequest,
        attempt: Attempt,
    ) -> BoxFuture<'_, AttemptOutcome> {
        Box::pin(async move {
            if attempt.is_retry {
                return AttemptOutcome::Forgotten(0);
            }
            AttemptOutcome::Reply(self.handle(request).await, 0)
        })
    }

    /// Lists a page of the keys of all buckets, from the start or from the `next` of an earlier page. A key may appear
    /// twice. One that is written or deleted meanwhile may be omitted.
    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage, BackendError>>;

    /// Runs the health check. The error is meant for an operator.
    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>>;
}

/// One attempt at a request to a store in `majority` mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The identity of the request.
    pub tag: RequestTag,
    /// Whether an earlier attempt may have been executed.
    pub is_retry: bool,
}

/// The outcome of an [`Attempt`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttemptOutcome {
    /// The reply, and an index that is committed.
    Reply(KeyValueReply, u64),
    /// The store can't tell whether an earlier attempt was executed, and has not executed this one. With an index that is
    /// committed.
    Forgotten(u64),
    /// The node does not lead, and returns the request.
    NotServed(KeyValueRequest),
    /// The node has ceased to lead meanwhile.
    Deposed,
}

/// A page of the keys in all buckets of a store.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KeyPage {
    /// Pairs of bucket and key.
    pub keys: Vec<(String, String)>,
    /// The store's cursor for the next page; `None` after the last.
    pub next: Option<String>,
}

/// A key that another program has written into a bucket, and that no component can name. It fails a listing, which would
/// otherwise be incomplete.
#[cfg(any(feature = "nats", feature = "redis"))]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "bucket `{bucket}` can't be listed completely, because its key \"{key}\" is not valid UTF-8 or not encoded as Wattle \
     does: rename or delete that key on the server"
)]
pub(crate) struct UnnamableKey {
    bucket: String,
    key: String,
}

#[cfg(any(feature = "nats", feature = "redis"))]
impl UnnamableKey {
    pub(crate) fn new(bucket: &str, key: &[u8]) -> Self {
        let key = key.get(..KeyValueRequest::MAX_KEY).unwrap_or(key);
        Self { bucket: bucket.into(), key: key.escape_ascii().to_string() }
    }
}

/// Reassembles a received request or reply. One that is too long for a frame arrives as a body.
pub async fn whole(payload: Bytes, body: Option<BodyStream>) -> Result<Bytes, CallError> {
    match body {
        Some(body) => body.collect(MAX_MESSAGE).await,
        None => Ok(payload),
    }
}

/// Splits a request or reply for a node that accepts it as a body. [`whole`] reassembles it.
pub fn in_parts(message: impl Into<Bytes>) -> (Bytes, Option<BodyStream>) {
    let message = message.into();
    if message.len() > MAX_PAYLOAD {
        (Bytes::new(), Some(BodyStream::from_bytes(message)))
    } else {
        (message, None)
    }
}

/// Removes the keys that the caller is not granted from a listing.
pub fn granted(reply: KeyValueReply, grant: &Grant) -> KeyValueReply {
    match reply {
        KeyValueReply::Keys(mut keys, cursor) => {
            keys.retain(|key| grant.allows_key(key));
            KeyValueReply::Keys(keys, cursor)
        }
        reply => reply,
    }
}
