//! A listening endpoint and its addresses.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::stream::{self, BoxStream, StreamExt as _};
use if_watch::IfEvent;
use if_watch::tokio::IfWatcher;
use libp2p::Multiaddr;
use libp2p::core::transport::{ListenerId, TransportEvent};
use libp2p::multiaddr::Protocol;
use quinn::{Endpoint, Incoming, VarInt};

use super::connection::{Handshake, handshake};
use super::settings::Settings;

pub(super) type Event = TransportEvent<Handshake, io::Error>;

/// One socket.
pub(super) struct Listener {
    pub(super) id: ListenerId,
    pub(super) endpoint: Endpoint,
    bound: SocketAddr,
    settings: Arc<Settings>,
    arrivals: BoxStream<'static, Incoming>,
    /// Address changes: of the bound address, or of all local addresses for a wildcard.
    changes: BoxStream<'static, io::Result<IfEvent>>,
    addresses: BTreeSet<IpAddr>,
}

impl Listener {
    pub(super) fn bind(
        id: ListenerId,
        at: SocketAddr,
        settings: Arc<Settings>,
    ) -> io::Result<Self> {
        let endpoint = settings.bind(at, true)?;
        let bound = endpoint.local_addr()?;
        let changes = if bound.ip().is_unspecified() {
            IfWatcher::new()?.fuse().boxed()
        } else {
            stream::iter([Ok(IfEvent::Up(bound.ip().into()))]).boxed()
        };
        let accept = |endpoint: Endpoint| async { Some((endpoint.accept().await?, endpoint)) };
        let arrivals = stream::unfold(endpoint.clone(), accept).fuse().boxed();
        Ok(Self { id, endpoint, bound, settings, arrivals, changes, addresses: BTreeSet::new() })
    }

    /// Whether `remote` can be dialled from here.
    pub(super) fn reaches(&self, remote: SocketAddr) -> bool {
        self.bound.is_ipv4() == remote.is_ipv4()
            && (!remote.ip().is_loopback() || self.addresses.iter().any(IpAddr::is_loopback))
    }

    /// Whether this listener has `address`.
    pub(super) fn has(&self, address: Option<IpAddr>) -> bool {
        address.is_some_and(|address| self.addresses.contains(&address))
    }

    /// Closes the listener's connections. Its next event is `ListenerClosed`.
    pub(super) fn close(&self) {
        self.endpoint.close(VarInt::from_u32(0), &[]);
    }

    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Event> {
        while let Poll::Ready(Some(change)) = self.changes.poll_next_unpin(cx) {
            if let Some(event) = self.on_change(change) {
                return Poll::Ready(event);
            }
        }
        Poll::Ready(match ready!(self.arrivals.poll_next_unpin(cx)) {
            Some(incoming) => self.on_arrival(incoming),
            None => TransportEvent::ListenerClosed { listener_id: self.id, reason: Ok(()) },
        })
    }

    fn on_change(&mut self, change: io::Result<IfEvent>) -> Option<Event> {
        let listener_id = self.id;
        let (ip, is_up) = match change {
            Ok(IfEvent::Up(network)) => (network.addr(), true),
            Ok(IfEvent::Down(network)) => (network.addr(), false),
            Err(error) => return Some(TransportEvent::ListenerError { listener_id, error }),
        };
        if ip.is_ipv4() != self.bound.is_ipv4() {
            return None;
        }
        let listen_addr = multiaddr(SocketAddr::new(ip, self.bound.port()));
        Some(if is_up {
            self.addresses.insert(ip);
            TransportEvent::NewAddress { listener_id, listen_addr }
        } else {
            self.addresses.remove(&ip);
            TransportEvent::AddressExpired { listener_id, listen_addr }
        })
    }

    fn on_arrival(&self, incoming: Incoming) -> Event {
        let (listener_id, remote) = (self.id, incoming.remote_address());
        match incoming.accept_with(self.settings.with(remote).server.clone()) {
            Ok(connecting) => TransportEvent::Incoming {
                listener_id,
                upgrade: handshake(connecting, self.settings.handshake_timeout),
                local_addr: multiaddr(self.bound),
                send_back_addr: multiaddr(remote),
            },
            Err(error) => TransportEvent::ListenerError { listener_id, error: error.into() },
        }
    }
}

/// The QUIC multiaddress of `address`.
pub(crate) fn multiaddr(address: SocketAddr) -> Multiaddr {
    Multiaddr::from(address.ip()).with(Protocol::Udp(address.port())).with(Protocol::QuicV1)
}
