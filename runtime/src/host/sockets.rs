//! The sockets of an instance, behind the node's [`Network`].

mod lost_time;
pub(crate) mod simulated;

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::future::ready;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Instant;

use wasmtime_wasi::sockets::SocketAddrUse;
use wattle_contracts::record::SocketProtocol;
use wattle_runtime_wasi::sockets::{Lookup, Permission, SocketGuard, SocketHost};

use self::lost_time::LostTime;
use crate::host_services::{
    CallContext, LogLevel, LookupError, Network, PeerAccess, SocketPermit, SocketRefusal,
};
use crate::state::State;

/// Maximum number of peers from which a UDP socket receives: the last ones that it has sent to.
const MAX_UDP_PEERS: usize = 256;
/// Maximum length of a host name, in bytes (RFC 1035).
const MAX_NAME: usize = 253;

/// The sockets of one instance.
pub(crate) struct InstanceSockets {
    network: Arc<dyn Network>,
    /// The TCP sockets by their index in the resource table, each with the time of its creation.
    by_handle: BTreeMap<u32, (Weak<dyn SocketGuard>, Instant)>,
}

/// The sockets of one instance, including those that only their streams keep open. A clone can check them while the
/// instance runs.
#[derive(Clone, Default)]
pub(crate) struct OpenSockets {
    guards: Arc<Mutex<Vec<Weak<NetworkGuard>>>>,
    /// The time spent in failed connection attempts.
    pub(crate) lost: LostTime,
}

/// The address check of one socket.
struct NetworkGuard {
    network: Arc<dyn Network>,
    tcp_peer: OnceLock<(SocketAddr, PeerAccess)>,
    udp_peers: Mutex<VecDeque<(IpAddr, u16)>>,
    _permit: SocketPermit,
}

impl SocketGuard for NetworkGuard {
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

    fn tcp_peer(&self) -> Option<(SocketAddr, PeerAccess)> {
        self.tcp_peer.get().copied()
    }
}

impl NetworkGuard {
    fn udp_peers(&self) -> MutexGuard<'_, VecDeque<(IpAddr, u16)>> {
        self.udp_peers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenSockets {
    /// The peer of a TCP connection that is no longer granted, if there is one.
    pub(crate) fn revoked_peer(&self) -> Option<SocketAddr> {
        self.guards().iter().filter_map(Weak::upgrade).find_map(|guard| {
            let (peer, _) = guard.tcp_peer()?;
            (!guard.network.grants(SocketProtocol::Tcp, peer)).then_some(peer)
        })
    }

    fn add(&self, guard: &Arc<NetworkGuard>) {
        let mut guards = self.guards();
        guards.retain(|open| open.strong_count() > 0);
        guards.push(Arc::downgrade(guard));
    }

    fn guards(&self) -> MutexGuard<'_, Vec<Weak<NetworkGuard>>> {
        self.guards.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Whether the instance holds a TCP connection that is no longer granted, and so must not serve another call.
    pub(crate) fn has_revoked_connection(&self) -> bool {
        self.open_sockets.as_ref().is_some_and(|open| open.revoked_peer().is_some())
    }

    fn host_network(&mut self) -> Option<Arc<dyn Network>> {
        if self.network.is_none() {
            let actor = self.actor();
            let Some(network) = actor.host_services.network(&actor.id) else {
                self.log(LogLevel::Warn, "wattle", "this host has no sockets");
                return None;
            };
            self.network = Some(Box::new(InstanceSockets { network, by_handle: BTreeMap::new() }));
        }
        self.network.as_ref().map(|sockets| Arc::clone(&sockets.network))
    }

    /// Counts an outbound call. A component that imports sockets never runs ahead, so its gate is open.
    fn socket_call(&mut self) -> wasmtime::Result<CallContext> {
        let (context, gate) = self.outbound()?.into_parts();
        wasmtime::ensure!(gate.is_over(), "internal: a socket can't wait for a commit");
        Ok(context)
    }

    /// Permits a new socket, which counts as an outbound call.
    fn permit_socket(&mut self, protocol: SocketProtocol) -> Permission {
        _ = self.socket_call()?;
        let Some(network) = self.host_network() else { return Ok(Err(SocketRefusal::Denied)) };

        Ok(network.open(protocol).map(|_permit| -> Arc<dyn SocketGuard> {
            let guard = Arc::new(NetworkGuard {
                network,
                tcp_peer: OnceLock::new(),
                udp_peers: Mutex::default(),
                _permit,
            });
            self.open_sockets.get_or_insert_default().add(&guard);
            guard
        }))
    }
}

impl SocketHost for State {
    fn permit_tcp(&mut self) -> Permission {
        self.permit_socket(SocketProtocol::Tcp)
    }

    fn permit_udp(&mut self) -> Permission {
        self.permit_socket(SocketProtocol::Udp)
    }

    fn track_tcp(&mut self, handle: u32, guard: &Arc<dyn SocketGuard>) {
        if let Some(sockets) = &mut self.network {
            sockets.by_handle.insert(handle, (Arc::downgrade(guard), Instant::now()));
        }
    }

    fn tcp_guard(&self, handle: u32) -> Option<Arc<dyn SocketGuard>> {
        self.network.as_ref()?.by_handle.get(&handle)?.0.upgrade()
    }

    /// Reports a failure to connect as an outage, if the app lists that peer.
    fn note_unreachable(&self, handle: u32, why: &dyn Display) {
        if let (Some(sockets), Some(open)) = (&self.network, &self.open_sockets)
            && let Some((_, created)) = sockets.by_handle.get(&handle)
        {
            open.lost.add(*created, Instant::now());
        }
        if let Some(guard) = self.tcp_guard(handle)
            && let Some((peer, PeerAccess::Listed)) = guard.tcp_peer()
        {
            self.context().note_outage(format_args!("{peer}: {why}"));
        }
    }

    /// Starts a name lookup, which counts as an outbound call. An address in text resolves to itself.
    fn look_up(&mut self, name: &str) -> wasmtime::Result<Lookup> {
        let context = self.socket_call()?;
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
