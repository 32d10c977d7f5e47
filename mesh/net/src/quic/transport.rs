//! Listens and dials for the swarm.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use libp2p::core::transport::{DialOpts, ListenerId, Transport, TransportError, TransportEvent};
use libp2p::identity::Keypair;
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use quinn::Endpoint;

use super::connection::{Connection, Handshake, handshake};
use super::listener::{Event, Listener};
use super::settings::Settings;
use super::socket;
use crate::config::Timing;

/// The TLS server name (SNI), as libp2p sends it. Neither peer checks it.
const SERVER_NAME: &str = "l";

/// The QUIC endpoints of a node.
pub(crate) struct QuicTransport {
    settings: Arc<Settings>,
    listeners: Vec<Listener>,
    /// IPv4 and IPv6 endpoints for addresses that no listener can reach.
    diallers: (Option<Endpoint>, Option<Endpoint>),
    /// The task to wake when a listener is added.
    polling: Option<Waker>,
}

impl QuicTransport {
    pub(crate) fn new(keypair: &Keypair, timing: &Timing) -> io::Result<Self> {
        let settings = Arc::new(Settings::new(keypair, timing)?);
        Ok(Self { settings, listeners: Vec::new(), diallers: (None, None), polling: None })
    }

    /// The endpoint from which to dial `remote`. A listening port is preferred, because NAT
    /// traversal needs it.
    fn endpoint_for(&mut self, remote: SocketAddr) -> io::Result<Endpoint> {
        let reaching = self.listeners.iter().filter(|listener| listener.reaches(remote));
        // Prefer a listener that is bound to the route's source address, or to all: it is sure to
        // get replies.
        let source = socket::route_source(remote).ok();
        if let Some(listener) = reaching.min_by_key(|listener| !listener.has(source)) {
            return Ok(listener.endpoint.clone());
        }
        let (dialler, any) = match remote {
            SocketAddr::V4(_) => (&mut self.diallers.0, IpAddr::from(Ipv4Addr::UNSPECIFIED)),
            SocketAddr::V6(_) => (&mut self.diallers.1, IpAddr::from(Ipv6Addr::UNSPECIFIED)),
        };
        Ok(match dialler {
            Some(endpoint) => endpoint.clone(),
            None => dialler.insert(self.settings.bind((any, 0).into(), false)?).clone(),
        })
    }
}

impl Transport for QuicTransport {
    type Output = (PeerId, Connection);
    type Error = io::Error;
    type ListenerUpgrade = Handshake;
    type Dial = Handshake;

    fn listen_on(
        &mut self,
        id: ListenerId,
        at: Multiaddr,
    ) -> Result<(), TransportError<io::Error>> {
        let at = socket_address(&at).ok_or(TransportError::MultiaddrNotSupported(at))?;
        let listener = Listener::bind(id, at, self.settings.clone());
        self.listeners.push(listener.map_err(TransportError::Other)?);
        if let Some(polling) = self.polling.take() {
            polling.wake();
        }
        Ok(())
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.listeners.iter().find(|listener| listener.id == id).map(Listener::close).is_some()
    }

    /// Always dials as the client. For hole punching, both nodes dial (docs/internals/decisions/0013).
    fn dial(&mut self, to: Multiaddr, _: DialOpts) -> Result<Handshake, TransportError<io::Error>> {
        let remote = socket_address(&to).filter(|to| to.port() != 0 && !to.ip().is_unspecified());
        let remote = remote.ok_or(TransportError::MultiaddrNotSupported(to))?;
        let endpoint = self.endpoint_for(remote).map_err(TransportError::Other)?;
        let settings = self.settings.clone();
        // Nothing is sent until the swarm polls this future.
        Ok(Box::pin(async move {
            let client = settings.with(remote).client.clone();
            let connecting = endpoint.connect_with(client, remote, SERVER_NAME);
            handshake(connecting.map_err(io::Error::other)?, settings.handshake_timeout).await
        }))
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Event> {
        let event = self.listeners.iter_mut().enumerate().find_map(|(place, listener)| {
            let Poll::Ready(event) = listener.poll(cx) else { return None };
            Some((place, event))
        });
        let Some((place, event)) = event else {
            self.polling = Some(cx.waker().clone());
            return Poll::Pending;
        };
        // Move the listener to the back, so that a flood on one does not starve the others.
        let listener = self.listeners.remove(place);
        if !matches!(event, TransportEvent::ListenerClosed { .. }) {
            self.listeners.push(listener);
        }
        Poll::Ready(event)
    }
}

/// Parses `/ip4/…/udp/…/quic-v1` or its IPv6 form, with an optional peer id at the end.
fn socket_address(address: &Multiaddr) -> Option<SocketAddr> {
    let mut parts = address.iter();
    let ip = match parts.next()? {
        Protocol::Ip4(ip) => IpAddr::from(ip),
        Protocol::Ip6(ip) => IpAddr::from(ip),
        _ => return None,
    };
    let (Protocol::Udp(port), Protocol::QuicV1) = (parts.next()?, parts.next()?) else {
        return None;
    };
    parts.all(|part| matches!(part, Protocol::P2p(_))).then_some(SocketAddr::new(ip, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_quic_addresses_are_accepted() {
        let read = |text: &str| socket_address(&text.parse().unwrap()).map(|at| at.to_string());
        assert_eq!(read("/ip4/10.0.0.1/udp/7/quic-v1").unwrap(), "10.0.0.1:7");
        let with_peer = format!("/ip6/::1/udp/7/quic-v1/p2p/{}", PeerId::random());
        assert_eq!(read(&with_peer).unwrap(), "[::1]:7");
        for other in [
            "/ip4/10.0.0.1/udp/7",
            "/ip4/10.0.0.1/tcp/7/quic-v1",
            "/ip4/10.0.0.1/udp/7/quic",
            "/dns/shop/udp/7/quic-v1",
            "/ip4/10.0.0.1/udp/7/quic-v1/webtransport",
        ] {
            assert_eq!(read(other), None, "{other}");
        }
    }
}
