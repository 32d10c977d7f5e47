//! The node's side of `wasi:sockets`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures::future::BoxFuture;
use wattle_contracts::record::SocketProtocol;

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

/// The decision on a remote address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerAccess {
    /// It is not granted.
    Denied,
    /// A wildcard grants it, so it may come from the component's input.
    Wildcard,
    /// The app lists it, so a failure to connect is an outage.
    Listed,
}

/// The reason that an instance gets no new socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SocketRefusal {
    /// No link grants the protocol.
    #[error("no link grants sockets of this protocol")]
    Denied,
    /// The instance, its app or the node is at its limit.
    #[error("too many sockets are open")]
    Limit,
}

/// A failed name lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// The name or its addresses are not granted.
    #[error("the host is not granted")]
    Denied,
    /// The text is no host name.
    #[error("the host name is invalid")]
    Invalid,
    /// The resolver has no address for it.
    #[error("the host name does not resolve")]
    Unresolvable,
}
