//! Checks every inbound connection with the [`ConnectionRateLimiter`] before anything is read from it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent,
    THandlerOutEvent, ToSwarm, dummy,
};
use libp2p::{Multiaddr, PeerId};
use wattle_mesh_core::rate_limiter::{Config, ConnectionRateLimiter};
use wattle_mesh_core::time::Time;

use super::metrics::Metrics;

/// The part of the swarm that limits connections by address.
pub(super) struct Behaviour {
    rate_limiter: ConnectionRateLimiter<IpAddr>,
    started: Instant,
    metrics: Arc<Metrics>,
    /// The connections that are not admitted yet, by the prefix of their address.
    pending: BTreeMap<ConnectionId, IpAddr>,
    /// Whether new connections are denied.
    closed: bool,
}

impl Behaviour {
    pub(super) fn new(metrics: Arc<Metrics>) -> Self {
        let rate_limiter = ConnectionRateLimiter::new(Config::default());
        Self {
            rate_limiter,
            started: Instant::now(),
            metrics,
            pending: BTreeMap::new(),
            closed: false,
        }
    }

    /// Denies new connections, because this node leaves and would close them in a moment.
    pub(super) fn close(&mut self) {
        self.closed = true;
    }

    fn done(&mut self, connection: ConnectionId) {
        if let Some(address) = self.pending.remove(&connection) {
            self.rate_limiter.done(&address);
        }
    }
}

/// The placeholder for addresses that are not IP addresses.
const NOWHERE: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The prefix by which an address is rate-limited. An IPv6 /64 counts as one address, because a
/// single host is given that many (RFC 6177) and an attacker could use them all.
pub fn rate_limit_prefix(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(v6) => match v6.to_ipv4_mapped() {
            Some(v4) => IpAddr::V4(v4),
            None => {
                let mask = u128::MAX << 64;
                IpAddr::V6(Ipv6Addr::from(u128::from(v6) & mask))
            }
        },
    }
}

fn ip(address: &Multiaddr) -> IpAddr {
    let ip = address.iter().find_map(|part| match part {
        Protocol::Ip4(ip) => Some(IpAddr::V4(ip)),
        Protocol::Ip6(ip) => Some(IpAddr::V6(ip)),
        _ => None,
    });
    ip.unwrap_or(NOWHERE)
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = dummy::ConnectionHandler;
    type ToSwarm = std::convert::Infallible;

    fn handle_pending_inbound_connection(
        &mut self,
        connection: ConnectionId,
        _: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        if self.closed {
            return Err(ConnectionDenied::new(std::io::Error::other("this node is leaving")));
        }
        let address = rate_limit_prefix(ip(remote));
        let now = Time::since_start(self.started.elapsed());
        match self.rate_limiter.check(now, address) {
            Ok(()) => {
                self.pending.insert(connection, address);
                Ok(())
            }
            Err(why) => {
                self.metrics.turned_away.one();
                Err(ConnectionDenied::new(why))
            }
        }
    }

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.done(connection);
        Ok(dummy::ConnectionHandler)
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(dummy::ConnectionHandler)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        if let FromSwarm::ListenFailure(failure) = event {
            self.done(failure.connection_id);
        }
    }

    fn on_connection_handler_event(
        &mut self,
        _: PeerId,
        _: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use wattle_mesh_core::rate_limiter::RateLimited;

    #[test]
    fn addresses_in_one_ipv6_prefix_count_as_one() {
        let every = Duration::from_millis(100);
        let mut rate_limiter =
            ConnectionRateLimiter::new(Config { pending: 2, burst: 4, every, addresses: 8 });
        let mut check = |address: &str| {
            rate_limiter.check(Time::ZERO, rate_limit_prefix(address.parse().unwrap()))
        };
        for last in 0..2 {
            assert_eq!(check(&format!("2001:db8::{last}")), Ok(()));
        }
        assert_eq!(check("2001:db8::ffff"), Err(RateLimited::TooManyPending));
        assert_eq!(check("2001:db8:0:1::1"), Ok(()));
        // An IPv4 address and its IPv4-mapped form count as one.
        assert_eq!(check("192.0.2.9"), Ok(()));
        assert_eq!(check("::ffff:192.0.2.9"), Ok(()));
        assert_eq!(check("192.0.2.9"), Err(RateLimited::TooManyPending));
    }
}
