//! Listens and dials for the swarm.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use libp2p::Multiaddr;
use libp2p::core::transport::{DialOpts, ListenerId, Transport, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;

use super::dialler::{Dialler, Target};
use super::handshake::Secured;
use crate::listen_addresses::ListenAddresses;

/// Connections that the kernel completes before they are accepted.
const BACKLOG: i32 = 1024;

/// Pause after a failure to accept, such as a lack of file descriptors, which would recur at once.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

type Handshake = BoxFuture<'static, io::Result<Secured>>;
type Event = TransportEvent<Handshake, io::Error>;

/// The TCP listeners of a node, and its dialler.
pub(crate) struct TcpTransport {
    dialler: Arc<Dialler>,
    listeners: VecDeque<Listener>,
    /// The task to wake when a listener is added or removed.
    polling: Option<Waker>,
}

impl TcpTransport {
    pub(crate) fn new(dialler: Arc<Dialler>) -> Self {
        Self { dialler, listeners: VecDeque::new(), polling: None }
    }

    fn wake(&mut self) {
        if let Some(polling) = self.polling.take() {
            polling.wake();
        }
    }
}

impl Transport for TcpTransport {
    type Output = Secured;
    type Error = io::Error;
    type ListenerUpgrade = Handshake;
    type Dial = Handshake;

    fn listen_on(
        &mut self,
        id: ListenerId,
        at: Multiaddr,
    ) -> Result<(), TransportError<io::Error>> {
        let socket = Target::of(&at).and_then(|target| target.socket_address());
        let socket = socket.ok_or(TransportError::MultiaddrNotSupported(at))?;
        self.listeners.push_back(Listener::bind(id, socket).map_err(TransportError::Other)?);
        self.wake();
        Ok(())
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.wake();
        let listener = self.listeners.iter_mut().find(|listener| listener.id == id);
        listener.is_some_and(|listener| listener.socket.take().is_some())
    }

    fn dial(&mut self, to: Multiaddr, _: DialOpts) -> Result<Handshake, TransportError<io::Error>> {
        let is_wildcard = |at: SocketAddr| at.ip().is_unspecified();
        let target = Target::of(&to)
            .filter(|target| target.port != 0 && !target.socket_address().is_some_and(is_wildcard));
        let target = target.ok_or(TransportError::MultiaddrNotSupported(to))?;
        let dialler = self.dialler.clone();
        // Nothing is sent until the swarm polls this future.
        Ok(Box::pin(async move {
            let (address, failures) = (target.to_string(), &dialler.failures);
            let dialled = dialler.dial(&target, |failure| failures.record(&address, failure)).await;
            match &dialled {
                Ok(_) => failures.clear(&address),
                Err(failure) => failures.record(&address, failure),
            }
            dialled.map_err(io::Error::other)
        }))
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Event> {
        // The listeners take turns, so that a flood on one does not starve the others.
        for _ in 0..self.listeners.len() {
            let Some(mut listener) = self.listeners.pop_front() else { break };
            let event = listener.poll(cx, &self.dialler);
            if listener.socket.is_some() {
                self.listeners.push_back(listener);
            }
            if event.is_ready() {
                return event;
            }
        }
        self.polling = Some(cx.waker().clone());
        Poll::Pending
    }
}

struct Listener {
    id: ListenerId,
    /// `None` once the listener is removed.
    socket: Option<TcpListener>,
    addresses: ListenAddresses,
    pause: Option<BoxFuture<'static, ()>>,
}

impl Listener {
    fn bind(id: ListenerId, at: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(at), Type::STREAM, None)?;
        if at.is_ipv6() {
            // A separate socket uses the same port for IPv4.
            socket.set_only_v6(true)?;
        }
        // The connections of the previous run may still be in TIME_WAIT.
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        socket.bind(&at.into())?;
        socket.listen(BACKLOG)?;
        let socket = TcpListener::from_std(socket.into())?;
        let addresses = ListenAddresses::new(id, socket.local_addr()?, multiaddr)?;
        Ok(Self { id, socket: Some(socket), addresses, pause: None })
    }

    fn poll(&mut self, cx: &mut Context<'_>, dialler: &Arc<Dialler>) -> Poll<Event> {
        let listener_id = self.id;
        let Some(socket) = &self.socket else {
            return Poll::Ready(TransportEvent::ListenerClosed { listener_id, reason: Ok(()) });
        };
        if let Poll::Ready(event) = self.addresses.poll(cx) {
            return Poll::Ready(event);
        }
        if let Some(pause) = &mut self.pause {
            ready!(pause.poll_unpin(cx));
            self.pause = None;
        }
        Poll::Ready(match ready!(socket.poll_accept(cx)) {
            Ok((stream, remote)) => {
                let dialler = dialler.clone();
                TransportEvent::Incoming {
                    listener_id,
                    // Nothing is read or allocated unless the swarm's limits let the connection in.
                    upgrade: Box::pin(
                        async move { Box::pin(dialler.handshaker.accept(stream)).await },
                    ),
                    local_addr: multiaddr(self.addresses.bound()),
                    send_back_addr: multiaddr(remote),
                }
            }
            Err(error) => {
                self.pause = Some(tokio::time::sleep(ACCEPT_PAUSE).boxed());
                TransportEvent::ListenerError { listener_id, error }
            }
        })
    }
}

/// The TCP multiaddress of `address`.
fn multiaddr(address: SocketAddr) -> Multiaddr {
    Multiaddr::from(address.ip()).with(Protocol::Tcp(address.port()))
}
