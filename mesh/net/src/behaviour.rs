//! The swarm's behaviour: libp2p's protocols, connection limits, and our streams.

#![expect(unreachable_code, reason = "libp2p's derived code forwards events that can't occur")]

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use libp2p::connection_limits::{self, ConnectionLimits};
use libp2p::identity::Keypair;
use libp2p::swarm::NetworkBehaviour;
use libp2p::swarm::behaviour::toggle::Toggle;
use libp2p::{identify, mdns, ping};

use super::config::MeshConfig;
use super::metrics::Metrics;
use super::quic::route_source;
use super::rate_limiter;
use super::streams;

/// Maximum number of connections per peer. Simultaneous dials, or a restart while the old
/// connection is still open, cause several. More than this means that the peer misbehaves.
const MAX_PER_PEER: u32 = 6;

/// Maximum number of pending dials. Exceeds the number that `core::redial` starts at once, each to
/// a few addresses.
const MAX_DIALS: u32 = 192;

/// Interval of libp2p's pings, which exist only because versions 0.1 and 0.2 need the responses to
/// theirs. It can't be turned off.
const PING_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Interval between identify requests. Changed addresses are pushed.
const IDENTIFY_INTERVAL: Duration = Duration::from_secs(6 * 3600);

/// Interval between mDNS queries. Gossip discovers the remaining nodes.
const MDNS_INTERVAL: Duration = Duration::from_secs(60);

/// The IPv4 group address of multicast DNS (RFC 6762, section 3).
const MDNS_GROUP: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const MDNS_PORT: u16 = 5353;

#[derive(NetworkBehaviour)]
pub(super) struct Behaviour {
    // First, so that rejected connections cost nothing else.
    pub(super) rate_limiter: rate_limiter::Behaviour,
    limits: connection_limits::Behaviour,
    identify: identify::Behaviour,
    ping: ping::Behaviour,
    mdns: Toggle<mdns::tokio::Behaviour>,
    mdns_ipv6: Toggle<mdns::tokio::Behaviour>,
    pub(super) streams: streams::Behaviour,
}

impl Behaviour {
    pub(super) fn new(keypair: &Keypair, config: &MeshConfig, metrics: &Arc<Metrics>) -> Self {
        let limits = ConnectionLimits::default()
            .with_max_pending_incoming(Some(config.limits.pending))
            .with_max_pending_outgoing(Some(MAX_DIALS))
            .with_max_established(Some(config.limits.connections))
            .with_max_established_per_peer(Some(MAX_PER_PEER));
        let advertises = !config.advertise.is_empty();
        let identify = identify::Config::new("/wattle/1".into(), keypair.public())
            .with_agent_version(format!("wattle/{}", env!("CARGO_PKG_VERSION")))
            .with_hide_listen_addrs(advertises)
            .with_push_listen_addr_updates(!advertises)
            .with_interval(IDENTIFY_INTERVAL)
            .with_cache_size(0);
        let ping = ping::Config::new().with_interval(PING_INTERVAL);
        Self {
            rate_limiter: rate_limiter::Behaviour::new(metrics.clone()),
            limits: connection_limits::Behaviour::new(limits),
            identify: identify::Behaviour::new(identify),
            ping: ping::Behaviour::new(ping),
            mdns: mdns(keypair, config, false).into(),
            mdns_ipv6: (!has_ipv4()).then(|| mdns(keypair, config, true)).flatten().into(),
            streams: streams::Behaviour::default(),
        }
    }

    /// Turns mDNS off. Call it before the swarm is polled: the tasks that it starts then can't be stopped.
    pub(super) fn disable_mdns(&mut self) {
        (self.mdns, self.mdns_ipv6) = (None.into(), None.into());
    }
}

/// Creates the mDNS behaviour for either IPv4 or IPv6. mDNS announces every listen address, so it
/// is disabled on a node that advertises other addresses.
fn mdns(keypair: &Keypair, config: &MeshConfig, ipv6: bool) -> Option<mdns::tokio::Behaviour> {
    if !config.mdns || !config.advertise.is_empty() {
        return None;
    }
    let (query_interval, enable_ipv6) = (MDNS_INTERVAL, ipv6);
    let settings = mdns::Config { query_interval, enable_ipv6, ..mdns::Config::default() };
    mdns::tokio::Behaviour::new(settings, keypair.public().to_peer_id())
        .inspect_err(
            |error| tracing::warn!(%error, "multicast DNS is unavailable; continuing without it"),
        )
        .ok()
}

/// Whether this machine currently has an IPv4 network. If so, nodes discover each other over IPv4,
/// and IPv6 would only duplicate the results.
fn has_ipv4() -> bool {
    route_source((MDNS_GROUP, MDNS_PORT).into()).is_ok()
}
