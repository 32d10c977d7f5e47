//! Opens the node's ports, and announces its addresses.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use libp2p::Multiaddr;
use libp2p::core::transport::ListenerId;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::SwarmEvent;
use wattle_mesh_core::line::Transport;

use super::Driver;
use crate::discovery::{canonical, over_tcp, to_announce, transport_of};
use crate::error::MeshError;

/// Maximum time to wait for every listener to report its address.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(1);

impl Driver {
    /// Listens on all configured addresses, and on TCP on the number of each UDP port.
    pub(super) async fn listen(&mut self) -> Result<(), MeshError> {
        let mut bound = self.listen_on_configured(Transport::Quic)?;
        self.await_addresses(&mut bound).await;
        let mut tcp = self.listen_on_configured(Transport::Tcp)?;
        let twins = bound.iter().filter_map(|(_, address)| over_tcp(address, port_of(address)?));
        let twins: Vec<Multiaddr> = twins.filter(|_| self.config.tcp).collect();
        for address in twins {
            if tcp.iter().any(|(_, configured)| *configured == address) {
                continue;
            }
            match self.swarm.listen_on(address.clone()) {
                Ok(listener) => tcp.push((listener, address)),
                Err(error) => tracing::warn!(
                    %address,
                    "failed to listen on TCP ({}); nodes without UDP can reach this one only on a \
                     port given with --tcp-port",
                    cause(&error)
                ),
            }
        }
        self.await_addresses(&mut tcp).await;
        if tcp.is_empty() && self.config.advertise.iter().any(is_quic) {
            self.config.advertise.retain(is_quic);
        }
        for address in self.config.advertise.clone() {
            self.swarm.add_external_address(address);
        }
        self.on_addresses();
        Ok(())
    }

    /// Listens on the configured addresses of one transport. One of them is enough, e.g. on a machine without IPv6.
    fn listen_on_configured(
        &mut self,
        transport: Transport,
    ) -> Result<Vec<(ListenerId, Multiaddr)>, MeshError> {
        let (mut bound, mut refusal) = (Vec::new(), None);
        let addresses = self.config.listen.clone().into_iter();
        for address in addresses.filter(|address| transport_of(address) == transport) {
            match self.swarm.listen_on(address.clone()) {
                Ok(listener) => bound.push((listener, address)),
                Err(error) => {
                    // libp2p wraps the cause too often to find it by type.
                    let (kinds, mut why) = (format!("{error:?}"), cause(&error));
                    if kinds.contains("AddrInUse") {
                        return Err(MeshError::PortInUse { address });
                    }
                    if kinds.contains("PermissionDenied") {
                        why.push_str("; a port below 1024 needs root or CAP_NET_BIND_SERVICE");
                        return Err(MeshError::Listen { address, why });
                    }
                    tracing::warn!(%address, %error, "failed to listen on an address");
                    refusal = Some(MeshError::Listen { address, why });
                }
            }
        }
        refusal.filter(|_| bound.is_empty()).map_or(Ok(bound), Err)
    }

    /// Waits until each listener has reported an address, and replaces port 0 with the one that it got.
    async fn await_addresses(&mut self, bound: &mut [(ListenerId, Multiaddr)]) {
        let mut waiting: Vec<ListenerId> = bound.iter().map(|(listener, _)| *listener).collect();
        let all_said = async {
            while !waiting.is_empty() {
                let event = self.swarm.select_next_some().await;
                if let SwarmEvent::NewListenAddr { listener_id, address } = &event {
                    waiting.retain(|listener| listener != listener_id);
                    for (_, own) in bound.iter_mut().filter(|(id, _)| id == listener_id) {
                        *own = own.iter().take(1).chain(address.iter().skip(1)).collect();
                    }
                }
                self.on_swarm_event(event);
            }
        };
        // An interface may have no address yet.
        let _ = tokio::time::timeout(LISTEN_TIMEOUT, all_said).await;
    }

    /// The addresses advertised to other nodes. Readers keep only the first few, so QUIC comes first, and then the TCP
    /// ports that an operator has added.
    pub(super) fn reachable_at(&self) -> Vec<Multiaddr> {
        let mut addresses: Vec<Multiaddr> = if self.config.advertise.is_empty() {
            self.listening.borrow().iter().filter_map(canonical).collect()
        } else {
            self.config.advertise.clone()
        };
        let udp: BTreeSet<_> = addresses.iter().filter(|one| is_quic(one)).map(port_of).collect();
        addresses.sort_by_key(|one| (transport_of(one), udp.contains(&port_of(one))));
        addresses
    }

    /// Announces the current addresses.
    pub(super) fn on_addresses(&mut self) {
        let reachable = self.reachable_at();
        let texts = to_announce(reachable.clone());
        self.about.send_modify(|statement| statement.addresses = texts);
        self.machine.handle_moved(self.now());
        self.reachable.send_replace(reachable);
        self.is_view_stale = true;
    }
}

fn is_quic(address: &Multiaddr) -> bool {
    transport_of(address) == Transport::Quic
}

fn port_of(address: &Multiaddr) -> Option<u16> {
    match address.iter().nth(1)? {
        Protocol::Udp(port) | Protocol::Tcp(port) => Some(port),
        _ => None,
    }
}

/// The root cause, which is the most useful part of the error.
fn cause(error: &dyn std::error::Error) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}
