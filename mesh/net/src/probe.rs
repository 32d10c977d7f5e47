//! Tests one address, without disturbing the node's connections.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use libp2p::core::Endpoint;
use libp2p::core::transport::{DialOpts, PortUse, Transport as _, TransportError};
use libp2p::{Multiaddr, PeerId};
use wattle_contracts::id::NodeId;
use wattle_mesh_core::line::Transport;

use super::dial_failure::{DialFailure, FailedDial, drop_spare_refusals};
use super::discovery::{JoinTarget, node_of};
use super::line::Gauge as _;
use super::mesh::Mesh;
use super::quic::QuicTransport;
use super::tcp::{Dialler, Target};
use super::transport::keypair;
use super::view::{NodeStatus, View};

/// A node that has responded at an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probed {
    /// The node, as proved by its key. It may belong to another mesh.
    pub node: NodeId,
    /// The transport of the address.
    pub transport: Transport,
    /// The round trip of the handshake.
    pub round_trip: Duration,
    /// Whether it was reached through this node's proxy.
    pub through_proxy: bool,
}

impl Mesh {
    /// Completes a TLS handshake with the node at a QUIC or TCP multiaddress, and closes the
    /// connection before admission. The host may be a name.
    pub async fn probe(&self, address: &str) -> Result<Probed, DialFailure> {
        let parsed = address.parse::<Multiaddr>().map_err(|_| DialFailure::Address)?;
        if let Some(target) = Target::of(&parsed) {
            let secured = Box::pin(self.inner.dialler.dial(&target, |_| ())).await?;
            let round_trip = secured.meter.read().round_trip;
            return probed(&secured.peer, Transport::Tcp, round_trip, secured.through_proxy);
        }
        let target = address.parse::<JoinTarget>().map_err(|_| DialFailure::Address)?;
        let found = target.resolve(Transport::Quic).await;
        let found = found.map_err(|why| DialFailure::Name { why: why.to_string() })?;
        let attempts: Vec<_> = found.into_iter().map(|to| Box::pin(self.probe_quic(to))).collect();
        if attempts.is_empty() {
            return Err(DialFailure::Address);
        }
        futures::future::select_ok(attempts).await.map(|(probed, _)| probed)
    }

    /// The failed TCP dials that explain a missing connection, oldest first. While any node is
    /// connected, only misconfigurations count: most addresses of other sites are private.
    pub fn failed_dials(&self) -> Vec<FailedDial> {
        failed_dials(&self.inner.dialler, &self.view())
    }

    /// Dials from a socket of its own, so that the peer does not take it for a connection of this node.
    async fn probe_quic(&self, address: Multiaddr) -> Result<Probed, DialFailure> {
        let keypair = keypair(self.key()).map_err(DialFailure::other)?;
        let mut quic =
            QuicTransport::new(&keypair, &self.inner.timing).map_err(DialFailure::other)?;
        let options = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };
        let dial = quic.dial(address, options).map_err(|error| match error {
            TransportError::MultiaddrNotSupported(_) => DialFailure::Address,
            TransportError::Other(error) => DialFailure::other(error),
        })?;
        let (peer, connection) = dial.await.map_err(|error| match error.kind() {
            io::ErrorKind::TimedOut => DialFailure::NoUdpResponse,
            _ => DialFailure::other(error),
        })?;
        probed(&peer, Transport::Quic, connection.line().read().round_trip, false)
    }
}

/// See [`Mesh::failed_dials`].
pub(super) fn failed_dials(dialler: &Dialler, view: &View) -> Vec<FailedDial> {
    let mut failed = dialler.failures.all();
    if failed.is_empty() {
        return failed;
    }
    let mut is_missing = BTreeMap::new();
    for node in view.others() {
        let is_needed = !node.is_reachable() && node.status != NodeStatus::Left;
        for target in node.addresses.iter().filter_map(Target::of) {
            *is_missing.entry(target.to_string()).or_insert(true) &= is_needed;
        }
    }
    drop_spare_refusals(&mut failed, &is_missing.keys().map(String::as_str).collect::<Vec<_>>());
    let is_alone = view.connected() == 0;
    // An invitation has several addresses of one node, of which one is enough.
    let has_tcp = view.others().any(|node| node.transport == Some(Transport::Tcp));
    failed.retain(|FailedDial { address, failure }| {
        let is_wanted = is_missing.get(address).copied();
        is_wanted.unwrap_or(dialler.is_join(address) && !has_tcp)
            && (is_alone || failure.is_misconfiguration())
    });
    failed
}

fn probed(
    peer: &PeerId,
    transport: Transport,
    round_trip: Duration,
    through_proxy: bool,
) -> Result<Probed, DialFailure> {
    let evidence = || "its key is not an Ed25519 key".into();
    let node = node_of(peer).ok_or_else(|| DialFailure::OtherTlsServer { evidence: evidence() })?;
    Ok(Probed { node, transport, round_trip, through_proxy })
}
