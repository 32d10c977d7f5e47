//! The addresses of a listener: the one that it is bound to, or all local ones for a wildcard.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::task::{Context, Poll};

use futures::stream::{self, BoxStream, StreamExt as _};
use if_watch::IfEvent;
use if_watch::tokio::IfWatcher;
use libp2p::Multiaddr;
use libp2p::core::transport::{ListenerId, TransportEvent};

/// Follows the addresses of one listener, and reports them to the swarm.
pub(super) struct ListenAddresses {
    listener: ListenerId,
    bound: SocketAddr,
    multiaddr: fn(SocketAddr) -> Multiaddr,
    changes: BoxStream<'static, io::Result<IfEvent>>,
    current: BTreeSet<IpAddr>,
}

impl ListenAddresses {
    pub(super) fn new(
        listener: ListenerId,
        bound: SocketAddr,
        multiaddr: fn(SocketAddr) -> Multiaddr,
    ) -> io::Result<Self> {
        let changes = if bound.ip().is_unspecified() {
            IfWatcher::new()?.fuse().boxed()
        } else {
            stream::iter([Ok(IfEvent::Up(bound.ip().into()))]).boxed()
        };
        Ok(Self { listener, bound, multiaddr, changes, current: BTreeSet::new() })
    }

    pub(super) fn bound(&self) -> SocketAddr {
        self.bound
    }

    pub(super) fn current(&self) -> &BTreeSet<IpAddr> {
        &self.current
    }

    /// The next change.
    pub(super) fn poll<U>(&mut self, cx: &mut Context<'_>) -> Poll<TransportEvent<U, io::Error>> {
        while let Poll::Ready(Some(change)) = self.changes.poll_next_unpin(cx) {
            if let Some(event) = self.on_change(change) {
                return Poll::Ready(event);
            }
        }
        Poll::Pending
    }

    fn on_change<U>(
        &mut self,
        change: io::Result<IfEvent>,
    ) -> Option<TransportEvent<U, io::Error>> {
        let listener_id = self.listener;
        let (ip, is_up) = match change {
            Ok(IfEvent::Up(network)) => (network.addr(), true),
            Ok(IfEvent::Down(network)) => (network.addr(), false),
            Err(error) => return Some(TransportEvent::ListenerError { listener_id, error }),
        };
        if ip.is_ipv4() != self.bound.is_ipv4() {
            return None;
        }
        let listen_addr = (self.multiaddr)(SocketAddr::new(ip, self.bound.port()));
        Some(if is_up {
            self.current.insert(ip);
            TransportEvent::NewAddress { listener_id, listen_addr }
        } else {
            self.current.remove(&ip);
            TransportEvent::AddressExpired { listener_id, listen_addr }
        })
    }
}
