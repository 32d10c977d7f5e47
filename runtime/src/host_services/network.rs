//! The node's side of `wasi:sockets`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};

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

    /// Plays a `peer` that was admitted. Only called on a deterministic engine, which opens no sockets.
    fn simulate(
        &self,
        protocol: SocketProtocol,
        peer: SocketAddr,
    ) -> Option<Box<dyn SimulatedConnection>> {
        let _ = (protocol, peer);
        None
    }
}

/// The far end of a simulated socket. Dropping it closes the connection.
pub trait SimulatedConnection: Send + 'static {
    /// Passes it bytes of a TCP stream, or one datagram.
    fn send(&mut self, bytes: &[u8]);

    /// Its next event. With TCP, the first is the result of connecting.
    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<SocketEvent>;
}

/// An event on a simulated socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SocketEvent {
    /// The peer has accepted the connection.
    Connected,
    /// The peer has refused the connection or a datagram, or has reset the connection.
    Refused,
    /// The peer has not responded to the attempt to connect.
    TimedOut,
    /// Bytes of the stream, or one datagram, have arrived.
    Data(Vec<u8>),
    /// The peer has closed the connection.
    Closed,
}
