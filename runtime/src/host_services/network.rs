//! The node's side of `wasi:sockets`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures::future::BoxFuture;
use wattle_contracts::record::SocketProtocol;
use wattle_runtime_wasi::sockets::{LookupError, PeerAccess, SocketRefusal};

use super::CallContext;

/// Counts a socket against the node's limits until it is dropped.
pub type SocketPermit = Box<dyn Send + Sync>;

/// The network as one instance may use it. The implementation logs what it refuses.
pub trait Network: Send + Sync + 'static {
    /// Permits a new socket.
    fn open(&self, protocol: SocketProtocol) -> Result<SocketPermit, SocketRefusal>;

    /// Resolves a host name in ASCII.
    fn lookup(
        self: Arc<Self>,
        context: CallContext,
        name: String,
    ) -> BoxFuture<'static, Result<Vec<IpAddr>, LookupError>>;

    /// Decides on a connection or a datagram to `peer`, and counts it against the link's rate.
    fn admit(&self, protocol: SocketProtocol, peer: SocketAddr) -> PeerAccess;

    /// Whether a `peer` that was admitted is still granted. Neither counted nor logged.
    fn grants(&self, protocol: SocketProtocol, peer: SocketAddr) -> bool;

    /// Reports that the instance was not allowed to listen on `local`.
    fn refused_to_listen(&self, local: SocketAddr);
}
