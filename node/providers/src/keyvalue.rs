//! `wasi:keyvalue`: the trait of its backends, and the encoding of its operations between nodes.

mod embedded;
mod process;
mod replica;
mod serving;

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
use wattle_node_storage::state::KeySnapshot;

pub use self::embedded::EmbeddedStore;
pub use self::replica::replica;
pub use self::serving::{ServedStores, StoreBackend, StoreHost, StoreOutcome};
use crate::error::BackendError;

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

    /// Like [`Self::handle`], but a replica that has ceased to lead returns the request, so that it can go to the next leader.
    fn offer(&self, request: KeyValueRequest) -> BoxFuture<'_, StoreOutcome> {
        Box::pin(async move { StoreOutcome::Reply(self.handle(request).await) })
    }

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

    /// Takes a snapshot with all acknowledged writes; `None` from a backend outside the mesh.
    fn snapshot(&self) -> BoxFuture<'_, Result<Option<KeySnapshot>, BackendError>> {
        Box::pin(async { Ok(None) })
    }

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
