//! A TCP proxy on loopback that injects faults between a backend and its server.

#![allow(dead_code, reason = "the faults in use depend on the backends in the build")]

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Forwards connections to a server until a fault is injected. Runs on the caller's Tokio runtime; dropping it resets all
/// connections.
pub(crate) struct FaultProxy {
    /// Bound but not listening: keeps the port while connections are refused.
    reservation: TcpSocket,
    acceptor: Mutex<Option<JoinHandle<()>>>,
    state: Arc<watch::Sender<State>>,
}

/// Connections are numbered from 0 in the order in which they were accepted.
#[derive(Clone, Copy)]
struct State {
    target: SocketAddr,
    delay: Duration,
    accepted: u64,
    /// Connections with a lower number are reset.
    reset_below: u64,
    /// Connections with a lower number carry no more data.
    dead_below: u64,
    /// Connections with a lower number are reset when the server next sends data.
    unanswered_below: u64,
    /// Whether new connections are dead from the start.
    is_blackholed: bool,
    /// A credential that is altered on its way to the server.
    garbled: Option<&'static str>,
}

impl FaultProxy {
    /// Starts forwarding to the server at `port` of 127.0.0.1.
    pub(crate) fn start(port: u16) -> Self {
        let state = State {
            target: (Ipv4Addr::LOCALHOST, port).into(),
            delay: Duration::ZERO,
            accepted: 0,
            reset_below: 0,
            dead_below: 0,
            unanswered_below: 0,
            is_blackholed: false,
            garbled: None,
        };
        let proxy = Self {
            reservation: bind(0),
            acceptor: Mutex::new(None),
            state: Arc::new(watch::Sender::new(state)),
        };
        proxy.pass();
        proxy
    }

    /// The proxy's own port on 127.0.0.1.
    pub(crate) fn port(&self) -> u16 {
        self.reservation.local_addr().unwrap().port()
    }

    /// The number of connections accepted so far.
    pub(crate) fn accepted(&self) -> u64 {
        self.state.borrow().accepted
    }

    /// Ends every fault: new connections are forwarded without delay. Blackholed connections stay dead.
    pub(crate) fn pass(&self) {
        self.state
            .send_modify(|state| (state.delay, state.is_blackholed) = (Duration::ZERO, false));
        self.state.send_modify(|state| state.garbled = None);
        self.acceptor.lock().unwrap().get_or_insert_with(|| {
            let listener = bind(self.port()).listen(128).unwrap();
            tokio::spawn(accept(listener, self.state.clone()))
        });
    }

    /// Refuses new connections until [`Self::pass`]. Followed by [`Self::reset`], this is a server that is down.
    pub(crate) async fn refuse(&self) {
        let acceptor = self.acceptor.lock().unwrap().take();
        if let Some(acceptor) = acceptor {
            acceptor.abort();
            let _cancelled = acceptor.await;
        }
    }

    /// Resets the existing connections, on both sides.
    pub(crate) fn reset(&self) {
        self.state.send_modify(|state| state.reset_below = state.accepted);
    }

    /// Resets each existing connection instead of forwarding the server's next data: the request was executed, and its
    /// reply is lost.
    pub(crate) fn lose_replies(&self) {
        self.state.send_modify(|state| state.unanswered_below = state.accepted);
    }

    /// Changes the last character of `credential` wherever a client sends it in plain text, until [`Self::pass`]. The
    /// server then refuses the login, without a change of its configuration.
    pub(crate) fn garble(&self, credential: &'static str) {
        self.state.send_modify(|state| state.garbled = Some(credential));
    }

    /// Silences the existing connections for ever, as a firewall does that has lost its state. Neither side sees them
    /// close. The kernel still acknowledges segments, so only a timeout of the protocol detects this.
    pub(crate) fn blackhole_existing(&self) {
        self.state.send_modify(|state| state.dead_below = state.accepted);
    }

    /// Silences for ever the existing connections and all that are opened before [`Self::pass`].
    pub(crate) fn blackhole(&self) {
        self.state
            .send_modify(|state| (state.dead_below, state.is_blackholed) = (state.accepted, true));
    }

    /// Delays all data by `delay` in each direction until [`Self::pass`]. Data in flight keeps its delay.
    pub(crate) fn delay(&self, delay: Duration) {
        self.state.send_modify(|state| state.delay = delay);
    }

    /// Forwards new connections to the server at `port`. Existing connections keep their server.
    pub(crate) fn switch_to(&self, port: u16) {
        self.state.send_modify(|state| state.target.set_port(port));
    }
}

impl Drop for FaultProxy {
    fn drop(&mut self) {
        if let Ok(Some(acceptor)) = self.acceptor.get_mut() {
            acceptor.abort();
        }
        self.state.send_modify(|state| state.reset_below = u64::MAX);
    }
}

fn bind(port: u16) -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseport(true).unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, port).into()).unwrap();
    socket
}

async fn accept(listener: TcpListener, state: Arc<watch::Sender<State>>) {
    while let Ok((client, _)) = listener.accept().await {
        let mut number = 0;
        state.send_modify(|state| {
            number = state.accepted;
            state.accepted += 1;
            if state.is_blackholed {
                state.dead_below = state.accepted;
            }
        });
        tokio::spawn(serve(client, number, state.subscribe()));
    }
}

async fn serve(mut client: TcpStream, number: u64, state: watch::Receiver<State>) {
    let (mut server, mut faults) = (None, state.clone());
    let forward = async {
        let target = state.borrow().target;
        let server = server.insert(TcpStream::connect(target).await?);
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
        let requests = copy(from_client, to_server, &state, |state, data| {
            if let Some(credential) = state.garbled {
                garble(data, credential.as_bytes());
            }
            Ok(())
        });
        let replies = copy(from_server, to_client, &state, |state, _| {
            if number < state.unanswered_below {
                return Err(std::io::ErrorKind::ConnectionReset.into());
            }
            Ok(())
        });
        tokio::try_join!(requests, replies)
    };
    let is_faulty = |state: &State| number < state.reset_below.max(state.dead_below);
    let outcome = tokio::select! {
        biased;
        _ = faults.wait_for(is_faulty) => None,
        outcome = forward => Some(outcome),
    };
    match outcome {
        Some(Ok(_)) => return,
        Some(Err(_)) => {}
        // A dead connection keeps both sockets open.
        None => drop(faults.wait_for(|state| number < state.reset_below).await),
    }
    for stream in server.iter().chain([&client]) {
        let _already_closed = stream.set_zero_linger();
    }
}

fn garble(data: &mut [u8], credential: &[u8]) {
    for end in credential.len()..=data.len() {
        if data[..end].ends_with(credential) {
            data[end - 1] ^= 1;
        }
    }
}

/// Copies one direction. The delay is a latency: it does not add up over consecutive chunks.
async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    state: &watch::Receiver<State>,
    filter: impl Fn(&State, &mut [u8]) -> std::io::Result<()>,
) -> std::io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel::<(Instant, Vec<u8>)>(64);
    let read = async move {
        let mut buffer = vec![0; 16 * 1024];
        // A reset ends the data like a close, so that the server's last bytes still arrive.
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let state = *state.borrow();
            filter(&state, &mut buffer[..length])?;
            let due = Instant::now() + state.delay;
            let _writer_failed = sender.send((due, buffer[..length].to_vec())).await;
        }
        Ok(())
    };
    let write = async {
        while let Some((due, chunk)) = in_flight.recv().await {
            if due > Instant::now() {
                tokio::time::sleep_until(due).await;
            }
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}
