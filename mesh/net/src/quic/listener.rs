//! A listening endpoint and its addresses.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::stream::{self, BoxStream, StreamExt as _};
use libp2p::Multiaddr;
use libp2p::core::transport::{ListenerId, TransportEvent};
use libp2p::multiaddr::Protocol;
use quinn::{Endpoint, Incoming, VarInt};

use super::connection::{Handshake, handshake};
use super::settings::Settings;
use crate::listen_addresses::ListenAddresses;

pub(super) type Event = TransportEvent<Handshake, io::Error>;

/// One socket.
pub(super) struct Listener {
    pub(super) id: ListenerId,
    pub(super) endpoint: Endpoint,
    settings: Arc<Settings>,
    arrivals: BoxStream<'static, Incoming>,
    addresses: ListenAddresses,
}

impl Listener {
    pub(super) fn bind(
        id: ListenerId,
        at: SocketAddr,
        settings: Arc<Settings>,
    ) -> io::Result<Self> {
        let endpoint = settings.bind(at, true)?;
        let addresses = ListenAddresses::new(id, endpoint.local_addr()?, multiaddr)?;
        let accept = |endpoint: Endpoint| async { Some((endpoint.accept().await?, endpoint)) };
        let arrivals = stream::unfold(endpoint.clone(), accept).fuse().boxed();
        Ok(Self { id, endpoint, settings, arrivals, addresses })
    }

    /// Whether `remote` can be dialled from here.
    pub(super) fn reaches(&self, remote: SocketAddr) -> bool {
        self.addresses.bound().is_ipv4() == remote.is_ipv4()
            && (!remote.ip().is_loopback()
                || self.addresses.current().iter().any(IpAddr::is_loopback))
    }

    /// Whether this listener has `address`.
    pub(super) fn has(&self, address: Option<IpAddr>) -> bool {
        address.is_some_and(|address| self.addresses.current().contains(&address))
    }

    /// Closes the listener's connections. Its next event is `ListenerClosed`.
    pub(super) fn close(&self) {
        self.endpoint.close(VarInt::from_u32(0), &[]);
    }

    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Event> {
        if let Poll::Ready(event) = self.addresses.poll(cx) {
            return Poll::Ready(event);
        }
        let Some(incoming) = ready!(self.arrivals.poll_next_unpin(cx)) else {
            let closed = TransportEvent::ListenerClosed { listener_id: self.id, reason: Ok(()) };
            return Poll::Ready(closed);
        };

        let remote = incoming.remote_address();
        match incoming.accept_with(self.settings.with(remote).server.clone()) {
            Ok(connecting) => Poll::Ready(TransportEvent::Incoming {
                listener_id: self.id,
                upgrade: handshake(connecting, self.settings.handshake_timeout),
                local_addr: multiaddr(self.addresses.bound()),
                send_back_addr: multiaddr(remote),
            }),
            // The listener is sound. Anybody can send such a packet, and a late response to an abandoned dial is one.
            Err(error) => {
                tracing::debug!(%remote, %error, "a packet begins no valid connection");
                cx.waker().wake_by_ref();
                Poll::Pending
            }
        }
    }
}

/// The QUIC multiaddress of `address`.
pub(crate) fn multiaddr(address: SocketAddr) -> Multiaddr {
    Multiaddr::from(address.ip()).with(Protocol::Udp(address.port())).with(Protocol::QuicV1)
}
