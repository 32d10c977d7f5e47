//! The traits through which the node gives the mesh its call handler and its record storage.

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncSeek};
use wattle_contracts::call::{CallError, CallHeader};
use wattle_contracts::id::{Digest, NodeId};
use wattle_mesh_core::records::{Arrival, Stored, Write};

use super::body::BodyStream;
use super::error::StoreError;

/// The result of a call that succeeded.
#[derive(Debug, Default)]
pub struct Reply {
    /// The result, encoded as the call's header specifies.
    pub payload: Bytes,
    /// The streamed body that follows the result, if the contract has one.
    pub body: Option<BodyStream>,
}

impl Reply {
    /// A result without a stream.
    pub fn new(payload: impl Into<Bytes>) -> Self {
        Self { payload: payload.into(), body: None }
    }

    /// A result with a stream.
    pub fn streaming(payload: impl Into<Bytes>, body: BodyStream) -> Self {
        Self { payload: payload.into(), body: Some(body) }
    }
}

/// Handles requests from other nodes.
pub trait PeerService: Send + Sync + 'static {
    /// Handles a call received from `from`. [`CallHeader::origin`] is the verified original caller.
    /// The future is dropped when the caller cancels or is evicted, or when the header's deadline
    /// passes.
    fn call(
        &self,
        from: NodeId,
        header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> BoxFuture<'_, Result<Reply, CallError>>;

    /// The artifact with this digest, if this node holds it.
    fn artifact(&self, digest: Digest) -> BoxFuture<'_, Option<ArtifactSource>>;

    /// A connected node that holds an artifact which this node lacks, if `peer` is in another cell
    /// and so can't know the holder.
    fn artifact_holder(&self, _peer: NodeId, _digest: Digest) -> Option<NodeId> {
        None
    }
}

/// An artifact that this node holds.
pub struct ArtifactSource {
    /// Its size, in bytes.
    pub size: u64,
    /// Its bytes.
    pub reader: Box<dyn ArtifactReader>,
}

/// Random access to the bytes of an artifact.
pub trait ArtifactReader: AsyncRead + AsyncSeek + Send + Unpin {}

impl<T: AsyncRead + AsyncSeek + Send + Unpin> ArtifactReader for T {}

impl std::fmt::Debug for ArtifactSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ArtifactSource").field("size", &self.size).finish_non_exhaustive()
    }
}

/// Persistent storage for the mesh's records. Called on threads that may block.
pub trait RecordStore: Send + Sync + 'static {
    /// Everything that was persisted and can still be read.
    fn load(&self) -> Result<LoadedRecords, StoreError>;

    /// Applies these writes atomically. They are on disk when this returns.
    fn persist(&self, writes: &[Write]) -> Result<(), StoreError>;

    /// Whether the node is new at its site, and has not had that site's records yet.
    fn awaits_site_records(&self) -> bool {
        false
    }

    /// The way in which such a node has come to its site.
    fn arrival(&self) -> Arrival {
        Arrival::Joining
    }

    /// Notes for all later starts whether it still waits.
    fn save_site_wait(&self, _is_waiting: bool) {}
}

/// The records loaded from disk.
#[derive(Debug, Default)]
pub struct LoadedRecords {
    /// The readable records.
    pub records: Vec<Stored>,
    /// One log line for each unreadable record, with the reason.
    pub damaged: Vec<String>,
}
