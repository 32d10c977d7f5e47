//! `wasi:sockets`: wasmtime's sockets, behind the node's [`Network`].
//!
//! wasmtime copies its context's address check into each new socket. Every socket is therefore created with a context of
//! its own, whose check holds that socket's [`SocketGuard`] for as long as it exists.

pub(super) mod wasi_2;
#[cfg(feature = "wasi-0-3")]
pub(super) mod wasi_3;

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::future::ready;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use futures::future::BoxFuture;
use wasmtime::component::Resource;
use wasmtime_wasi::sockets::{SocketAddrUse, WasiSocketsCtx};
use wasmtime_wasi::{TrappableError, WasiCtx};
use wattle_contracts::record::SocketProtocol;

use crate::host_services::{
    LogLevel, LookupError, Network, PeerAccess, SocketPermit, SocketRefusal,
};
use crate::state::State;

/// Maximum number of peers from which a UDP socket receives: the last ones that it has sent to.
const MAX_UDP_PEERS: usize = 256;
/// Maximum length of a host name, in bytes (RFC 1035).
const MAX_NAME: usize = 253;

type Lookup = BoxFuture<'static, Result<Vec<IpAddr>, LookupError>>;

/// The sockets of one instance.
pub(crate) struct InstanceSockets {
    network: Arc<dyn Network>,
    /// The TCP sockets by their index in the resource table.
    by_handle: BTreeMap<u32, Weak<SocketGuard>>,
    /// The TCP sockets, including those that only their streams keep open.
    open: Vec<Weak<SocketGuard>>,
}

/// The address check of one socket.
struct SocketGuard {
    network: Arc<dyn Network>,
    tcp_peer: OnceLock<(SocketAddr, PeerAccess)>,
    udp_peers: Mutex<VecDeque<(IpAddr, u16)>>,
    _permit: SocketPermit,
}

impl SocketGuard {
    /// The context with which the socket is created.
    fn context(self: &Arc<Self>) -> WasiSocketsCtx {
        let guard = Arc::clone(self);
        let mut builder = WasiCtx::builder();
        builder.allow_tcp(true).allow_udp(true);
        builder
            .socket_addr_check(move |address, usage| Box::pin(ready(guard.allows(address, usage))));
        builder.build().sockets().clone()
    }

    fn allows(&self, address: SocketAddr, usage: SocketAddrUse) -> bool {
        use SocketAddrUse::{
            TcpAccept, TcpBind, TcpConnect, TcpListen, UdpBind, UdpReceive, UdpSend,
        };
        let peer = (address.ip(), address.port());
        match usage {
            TcpBind | UdpBind if address.port() == 0 => true,
            TcpBind | UdpBind | TcpListen | TcpAccept => {
                self.network.refused_to_listen(address);
                false
            }
            TcpConnect => {
                let access = self.network.admit(SocketProtocol::Tcp, address);
                access != PeerAccess::Denied && self.tcp_peer.set((address, access)).is_ok()
            }
            UdpSend => {
                if self.network.admit(SocketProtocol::Udp, address) == PeerAccess::Denied {
                    return false;
                }
                let mut peers = self.udp_peers();
                peers.retain(|other| *other != peer);
                peers.truncate(MAX_UDP_PEERS - 1);
                peers.push_front(peer);
                true
            }
            UdpReceive => {
                self.udp_peers().contains(&peer)
                    && self.network.grants(SocketProtocol::Udp, address)
            }
        }
    }

    fn udp_peers(&self) -> MutexGuard<'_, VecDeque<(IpAddr, u16)>> {
        self.udp_peers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Whether the instance holds a TCP connection that is no longer granted, and so must not serve another call.
    pub(crate) fn has_revoked_connection(&self) -> bool {
        let Some(sockets) = &self.network else { return false };
        let mut peers =
            sockets.open.iter().filter_map(|open| open.upgrade()?.tcp_peer.get().copied());
        peers.any(|(peer, _)| !sockets.network.grants(SocketProtocol::Tcp, peer))
    }

    fn host_network(&mut self) -> Option<Arc<dyn Network>> {
        if self.network.is_none() {
            let actor = self.actor();
            let Some(network) = actor.host_services.network(&actor.id) else {
                actor.log(self.trace(), LogLevel::Warn, "wattle", "this host has no sockets");
                return None;
            };
            self.network = Some(Box::new(InstanceSockets {
                network,
                by_handle: BTreeMap::new(),
                open: Vec::new(),
            }));
        }
        self.network.as_ref().map(|sockets| Arc::clone(&sockets.network))
    }

    /// Permits a new socket, which counts as an outbound call. `E` is the error code of a version of WASI.
    fn permit_socket<E>(
        &mut self,
        protocol: SocketProtocol,
    ) -> Result<Arc<SocketGuard>, TrappableError<E>>
    where
        E: From<SocketRefusal> + std::error::Error + Send + Sync + 'static,
    {
        self.outbound().map_err(TrappableError::<E>::trap)?;
        let network = self.host_network().ok_or_else(|| E::from(SocketRefusal::Denied))?;
        let _permit = network.open(protocol).map_err(E::from)?;
        Ok(Arc::new(SocketGuard {
            network,
            tcp_peer: OnceLock::new(),
            udp_peers: Mutex::default(),
            _permit,
        }))
    }

    fn track_tcp<T: 'static>(&mut self, socket: &Resource<T>, guard: &Arc<SocketGuard>) {
        if let Some(sockets) = &mut self.network {
            sockets.open.retain(|open| open.strong_count() > 0);
            sockets.open.push(Arc::downgrade(guard));
            sockets.by_handle.insert(socket.rep(), Arc::downgrade(guard));
        }
    }

    fn tcp_guard(&self, handle: u32) -> Option<Arc<SocketGuard>> {
        self.network.as_ref()?.by_handle.get(&handle)?.upgrade()
    }

    /// Reports a failure to connect as an outage, if the app lists that peer.
    fn note_unreachable(&self, handle: u32, why: impl Display) {
        if let Some(guard) = self.tcp_guard(handle)
            && let Some((peer, PeerAccess::Listed)) = guard.tcp_peer.get()
        {
            self.context().note_outage(format_args!("{peer}: {why}"));
        }
    }

    /// Starts a name lookup, which counts as an outbound call. An address in text resolves to itself.
    fn look_up(&mut self, name: &str) -> wasmtime::Result<Lookup> {
        let context = self.outbound()?;
        let literal =
            name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(name);
        let is_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        let found = if let Ok(address) = literal.parse::<IpAddr>() {
            Ok(vec![address.to_canonical()])
        } else if !(1..=MAX_NAME).contains(&name.len()) || !name.chars().all(is_char) {
            Err(LookupError::Invalid)
        } else if let Some(network) = self.host_network() {
            return Ok(Box::pin(wasmtime_wasi::runtime::spawn(
                network.lookup(context, name.to_owned()),
            )));
        } else {
            Err(LookupError::Denied)
        };
        Ok(Box::pin(ready(found)))
    }
}
