//! `wasi:sockets`: wasmtime's sockets, behind the checks of a [`SocketHost`].
//!
//! wasmtime copies its context's address check into each new socket. Every socket is therefore created with a context of
//! its own, whose check holds that socket's [`SocketGuard`] for as long as it exists.

pub(crate) mod wasi_2;
#[cfg(feature = "wasi-0-3")]
pub(crate) mod wasi_3;

use std::fmt::Display;
use std::future::ready;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures::future::BoxFuture;
use wasmtime_wasi::sockets::{SocketAddrUse, WasiSocketsCtx};
use wasmtime_wasi::{TrappableError, WasiCtx};

/// A name lookup in progress.
pub type Lookup = BoxFuture<'static, Result<Vec<IpAddr>, LookupError>>;

/// The decision on a new socket. The outer error traps the component.
pub type Permission = wasmtime::Result<Result<Arc<dyn SocketGuard>, SocketRefusal>>;

/// The owner of an instance's sockets. A `handle` is an index in the resource table.
pub trait SocketHost {
    /// Permits a new TCP socket.
    fn permit_tcp(&mut self) -> Permission;

    /// Permits a new UDP socket.
    fn permit_udp(&mut self) -> Permission;

    /// Records the guard of a new TCP socket.
    fn track_tcp(&mut self, handle: u32, guard: &Arc<dyn SocketGuard>);

    /// The guard of an open TCP socket.
    fn tcp_guard(&self, handle: u32) -> Option<Arc<dyn SocketGuard>>;

    /// Reports that a TCP socket failed to connect.
    fn note_unreachable(&self, handle: u32, why: &dyn Display);

    /// Starts a name lookup. An error traps the component.
    fn look_up(&mut self, name: &str) -> wasmtime::Result<Lookup>;
}

/// The address check of one socket.
pub trait SocketGuard: Send + Sync {
    /// Whether the socket may use `address` in this way.
    fn allows(&self, address: SocketAddr, usage: SocketAddrUse) -> bool;

    /// The peer that a TCP socket was allowed to connect to.
    fn tcp_peer(&self) -> Option<(SocketAddr, PeerAccess)>;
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

/// The guard of a permitted socket. `E` is the error code of a version of WASI.
fn permitted<E>(permission: Permission) -> Result<Arc<dyn SocketGuard>, TrappableError<E>>
where
    E: From<SocketRefusal> + std::error::Error + Send + Sync + 'static,
{
    Ok(permission.map_err(TrappableError::<E>::trap)?.map_err(E::from)?)
}

/// The context with which the socket of `guard` is created.
fn context(guard: &Arc<dyn SocketGuard>) -> WasiSocketsCtx {
    let guard = Arc::clone(guard);
    let mut builder = WasiCtx::builder();
    builder.allow_tcp(true).allow_udp(true);
    builder.socket_addr_check(move |address, usage| Box::pin(ready(guard.allows(address, usage))));
    builder.build().sockets().clone()
}
