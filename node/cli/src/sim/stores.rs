//! Supplies the simulator with the node's own SQL and blob backends, in memory.

#[cfg(feature = "sqlite")]
mod sql;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use wattle_contracts::provider::{BlobOperation as Op, BlobReply, BlobRequest};
use wattle_contracts::record::ProviderKind;
use wattle_node_providers::blobstore::{MemoryContainers, handle};
use wattle_sim::wasm::{
    SimulatedStore, StoreCall, StoreContext, StoreReply, StoreRequest, StoreResponse,
};

/// Creates an empty store for a provider. An external SQL database has its own dialect, so SQLite can't replace it.
pub(super) fn create(kind: &ProviderKind) -> Option<Box<dyn SimulatedStore>> {
    match kind {
        #[cfg(feature = "sqlite")]
        ProviderKind::Backend(backend) if kind.is_sql() && backend.is_embedded() => {
            Some(Box::<sql::SimulatedSql>::default())
        }
        _ if kind.is_blob_store() => Some(Box::<SimulatedBlobs>::default()),
        _ => None,
    }
}

/// The containers of one provider.
#[derive(Default)]
struct SimulatedBlobs(MemoryContainers);

impl SimulatedBlobs {
    async fn handle(&self, request: BlobRequest, data: &[u8]) -> (BlobReply, Vec<u8>) {
        let data = stream::iter([Ok(Bytes::copy_from_slice(data))]).boxed();
        match handle(&self.0, request, Some(data)).await {
            Ok(answer) => {
                let parts: Vec<_> = stream::iter(answer.data).flatten().collect().await;
                (answer.reply, parts.into_iter().flatten().collect::<Vec<Bytes>>().concat())
            }
            Err(error) => (BlobReply::Failed(error.to_string()), Vec::new()),
        }
    }
}

impl SimulatedStore for SimulatedBlobs {
    fn is_write(&self, request: &StoreRequest) -> bool {
        let StoreRequest::Blob(BlobRequest { operation, .. }) = request else { return false };
        !matches!(
            operation,
            Op::GetContainer
                | Op::ContainerExists
                | Op::ContainerInfo
                | Op::ListObjects(_)
                | Op::HasObject(_)
                | Op::ObjectInfo(_)
                | Op::GetData { .. }
        )
    }

    fn execute(&mut self, call: &StoreCall, context: &StoreContext<'_>) -> Option<StoreResponse> {
        self.0.now = context.wall.as_secs();
        let (reply, data) = match &call.request {
            StoreRequest::Blob(request) => {
                self.handle(request.clone(), &call.data).now_or_never()?
            }
            _ => (BlobReply::Failed("this is a blob store".into()), Vec::new()),
        };
        Some(StoreResponse { data, ..StoreReply::Blob(reply).into() })
    }
}
