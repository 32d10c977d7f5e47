//! The errors of a mesh node.

use std::io;

use libp2p::Multiaddr;
use wattle_contracts::id::{Digest, IdError, NodeId};
use wattle_contracts::trust::NodeCertificateError;

pub use wattle_mesh_core::replicator::{PutError, StoreError};

/// Why a mesh node does not start or stops.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MeshError {
    /// The node's own certificate would not admit it.
    #[error("this node's certificate is not valid: {0}")]
    NodeCertificate(#[from] NodeCertificateError),
    /// Another process listens there.
    #[error("can't listen on {address}: the port is in use by another process")]
    PortInUse {
        /// The address.
        address: Multiaddr,
    },
    /// The node can't listen on the address for another reason, or other nodes could not dial it.
    #[error("can't use the address {address}: {why}")]
    Listen {
        /// The address.
        address: Multiaddr,
        /// The reason.
        why: String,
    },
    /// The `cell` label is not a valid cell name.
    #[error("the label `cell` of this node is not a valid site name: {0}")]
    Cell(IdError),
    /// There is no address to listen on.
    #[error("no address to listen on was given")]
    NoAddress,
    /// The transport could not be created.
    #[error("the transport can't be set up: {0}")]
    Transport(String),
    /// A file or folder of the node can't be used.
    #[error("{what} `{path}` can't be used: {source}")]
    File {
        /// The purpose of the file.
        what: &'static str,
        /// Its path.
        path: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The records stored on disk can't be read.
    #[error("failed to read this node's stored records: {0}")]
    Store(#[from] StoreError),
    /// Gossip could not be started.
    #[error("gossip can't be started: {0}")]
    Gossip(String),
}

/// A failure to fetch an artifact.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FetchError {
    /// There is no connection to that node.
    #[error("node {0} can't be reached now")]
    Unreachable(NodeId),
    /// That node does not have it.
    #[error("node {node} does not have {digest}")]
    NotFound {
        /// The node that was asked.
        node: NodeId,
        /// The requested artifact.
        digest: Digest,
    },
    /// That node is fetching it, and can be asked again.
    #[error("node {node} is still fetching the file")]
    Pending {
        /// The node that was asked.
        node: NodeId,
        /// The number of bytes that it has.
        done: u64,
        /// The size of the file, in bytes; 0 if unknown.
        total: u64,
    },
    /// That node is serving too many artifacts.
    #[error("node {0} is serving too many artifacts")]
    Overloaded(NodeId),
    /// The artifact exceeds the size limit.
    #[error("{digest} has {size} bytes, but at most {limit} are allowed")]
    TooLarge {
        /// The requested artifact.
        digest: Digest,
        /// Its size according to its holder, in bytes.
        size: u64,
        /// The limit, in bytes.
        limit: u64,
    },
    /// The stream failed. The next attempt continues the transfer.
    #[error("fetching {digest} from {node} failed: {source}")]
    Io {
        /// The node that was asked.
        node: NodeId,
        /// The requested artifact.
        digest: Digest,
        /// The underlying error.
        source: io::Error,
    },
    /// That node has sent wrong data, which was discarded.
    #[error(
        "node {node} sent wrong data for {digest}: {why}. It is asked again after {} s; \
         if that fails too, run `wattle store check` on it", .pause.as_secs()
    )]
    Wrong {
        /// The node that was asked.
        node: NodeId,
        /// The requested artifact.
        digest: Digest,
        /// The fault.
        why: WrongData,
        /// The time for which that node is not asked for this artifact.
        pause: std::time::Duration,
    },
    /// This node's disk failed.
    #[error("can't write {}: {source}", .path.display())]
    Disk {
        /// The partial file.
        path: std::path::PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// A fault in the data of an artifact.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WrongData {
    /// The header of a segment is malformed, or exceeds a limit.
    #[error("the header of a segment is invalid")]
    Header,
    /// A segment can't be decompressed, for this reason.
    #[error("a patch can't be applied ({0})")]
    Patch(String),
    /// The complete file has another digest.
    #[error("the file does not match its digest")]
    Digest,
}

/// A failure to publish a statement of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SayError {
    /// The statement does not fit in a gossip message.
    #[error("this node's statement has {size} bytes, which is too large for gossip")]
    TooLong {
        /// Its size, in bytes.
        size: usize,
    },
    /// The queue is full. Retry later.
    #[error("gossip is busy; try again later")]
    Busy,
}

impl SayError {
    pub(super) fn too_long(size: usize) -> Self {
        SayError::TooLong { size }
    }
}
