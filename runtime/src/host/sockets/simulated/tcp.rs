//! `wasi:sockets/tcp` over a simulated connection.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::Poll;

use bytes::Bytes;
use wasmtime::component::Resource;
use wasmtime_wasi::async_trait;
use wasmtime_wasi::p2::bindings::sockets::network::{ErrorCode, IpAddressFamily, IpSocketAddress};
use wasmtime_wasi::p2::bindings::sockets::tcp::ShutdownType;
use wasmtime_wasi::p2::{
    DynInputStream, DynOutputStream, InputStream, Network, OutputStream, Pollable, StreamError,
    StreamResult,
};
use wasmtime_wasi::sockets::SocketAddrUse;
use wattle_contracts::record::SocketProtocol;
use wattle_runtime_wasi::sockets::{SocketGuard, SocketHost as _};

use super::{
    BUFFER_BYTES, Connection, Functions, HOP_LIMIT, Returned, Store, define_option,
    define_resource, local_address, locked,
};
use crate::host_services::SocketEvent;
use crate::state::State;

const SOCKET: &str = "tcp-socket";
/// The keep-alive times that a socket reports, in nanoseconds.
const KEEP_ALIVE_NANOS: u64 = 60_000_000_000;

type This = Resource<TcpSocket>;
type Streams = (Resource<DynInputStream>, Resource<DynOutputStream>);

/// A socket, whose state its streams share.
#[derive(Clone)]
struct TcpSocket {
    guard: Arc<dyn SocketGuard>,
    family: IpAddressFamily,
    state: Arc<Mutex<TcpState>>,
}

#[derive(Default)]
struct TcpState {
    connection: Option<Connection>,
    is_connected: bool,
    has_shut_input: bool,
    has_shut_output: bool,
}

/// The input stream.
struct Input(TcpSocket);

/// The output stream, which is always ready.
struct Output(TcpSocket);

pub(super) fn define_create(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    functions.func_wrap("create-tcp-socket", create)
}

pub(super) fn define(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    let method = |name: &str| format!("[method]{SOCKET}.{name}");
    define_resource::<TcpSocket>(functions, SOCKET)?;

    functions.func_wrap(&method("start-bind"), start_bind)?;
    functions.func_wrap(&method("finish-bind"), |_: Store<'_>, _: (This,)| -> Returned<()> {
        Ok((Ok(()),))
    })?;
    functions.func_wrap(&method("start-connect"), start_connect)?;
    functions.func_wrap(&method("finish-connect"), finish_connect)?;
    functions.func_wrap(&method("shutdown"), shutdown)?;

    functions.func_wrap(&method("start-listen"), listen)?;
    functions.func_wrap(&method("finish-listen"), listen)?;
    functions.func_wrap(&method("is-listening"), |_: Store<'_>, _: (This,)| Ok((false,)))?;
    functions.func_wrap(
        &method("set-listen-backlog-size"),
        |_: Store<'_>, _: (This, u64)| -> Returned<()> { Ok((Ok(()),)) },
    )?;
    functions.func_wrap(
        &method("accept"),
        |_: Store<'_>,
         _: (This,)|
         -> Returned<(This, Resource<DynInputStream>, Resource<DynOutputStream>)> {
            Ok((Err(ErrorCode::InvalidState),))
        },
    )?;

    functions.func_wrap(&method("address-family"), |mut store: Store<'_>, (this,): (This,)| {
        Ok((socket(&mut store, &this)?.family,))
    })?;
    functions.func_wrap(
        &method("local-address"),
        |mut store: Store<'_>, (this,): (This,)| -> Returned<IpSocketAddress> {
            Ok((Ok(local_address(socket(&mut store, &this)?.family)),))
        },
    )?;
    functions.func_wrap(
        &method("remote-address"),
        |mut store: Store<'_>, (this,): (This,)| -> Returned<IpSocketAddress> {
            let peer = socket(&mut store, &this)?.guard.tcp_peer();
            Ok((peer.map(|(address, _)| address.into()).ok_or(ErrorCode::InvalidState),))
        },
    )?;

    define_option::<TcpSocket, _>(functions, (SOCKET, "keep-alive-enabled"), false)?;
    define_option::<TcpSocket, _>(functions, (SOCKET, "keep-alive-idle-time"), KEEP_ALIVE_NANOS)?;
    define_option::<TcpSocket, _>(functions, (SOCKET, "keep-alive-interval"), KEEP_ALIVE_NANOS)?;
    define_option::<TcpSocket, _>(functions, (SOCKET, "keep-alive-count"), 1_u32)?;
    define_option::<TcpSocket, _>(functions, (SOCKET, "hop-limit"), HOP_LIMIT)?;
    let size = u64::from(BUFFER_BYTES);
    define_option::<TcpSocket, _>(functions, (SOCKET, "receive-buffer-size"), size)?;
    define_option::<TcpSocket, _>(functions, (SOCKET, "send-buffer-size"), size)
}

fn socket(store: &mut Store<'_>, this: &This) -> wasmtime::Result<TcpSocket> {
    Ok(store.data_mut().table().get(this)?.clone())
}

fn create(mut store: Store<'_>, (family,): (IpAddressFamily,)) -> Returned<This> {
    let state = State::of(store.data_mut())?;
    let guard = match state.permit_tcp()? {
        Ok(guard) => guard,
        Err(refusal) => return Ok((Err(refusal.into()),)),
    };

    let socket = TcpSocket { guard: Arc::clone(&guard), family, state: Arc::default() };
    let this = state.table().push(socket)?;
    state.track_tcp(this.rep(), &guard);
    Ok((Ok(this),))
}

fn start_bind(
    mut store: Store<'_>,
    (this, _, address): (This, Resource<Network>, IpSocketAddress),
) -> Returned<()> {
    let is_allowed =
        socket(&mut store, &this)?.guard.allows(address.into(), SocketAddrUse::TcpBind);
    Ok((is_allowed.then_some(()).ok_or(ErrorCode::AccessDenied),))
}

fn listen(mut store: Store<'_>, (this,): (This,)) -> Returned<()> {
    let TcpSocket { guard, family, .. } = socket(&mut store, &this)?;
    // The guard allows no listener, and logs the attempt.
    guard.allows(local_address(family).into(), SocketAddrUse::TcpListen);
    Ok((Err(ErrorCode::AccessDenied),))
}

fn start_connect(
    mut store: Store<'_>,
    (this, _, address): (This, Resource<Network>, IpSocketAddress),
) -> Returned<()> {
    let socket = socket(&mut store, &this)?;
    let address = SocketAddr::from(address);
    if socket.guard.tcp_peer().is_some() {
        return Ok((Err(ErrorCode::InvalidState),));
    }
    if !socket.guard.allows(address, SocketAddrUse::TcpConnect) {
        return Ok((Err(ErrorCode::AccessDenied),));
    }

    let state = State::of(store.data_mut())?;
    let Some(connection) = Connection::open(state, SocketProtocol::Tcp, address) else {
        return Ok((Err(ErrorCode::NotSupported),));
    };
    locked(&socket.state).connection = Some(connection);
    Ok((Ok(()),))
}

fn finish_connect(mut store: Store<'_>, (this,): (This,)) -> Returned<Streams> {
    let socket = socket(&mut store, &this)?;
    let state = State::of(store.data_mut())?;
    let connected = locked(&socket.state).finish_connect();
    if let Err(code) = connected {
        if matches!(code, ErrorCode::ConnectionRefused | ErrorCode::Timeout) {
            state.note_unreachable(this.rep(), &code.name());
        }
        return Ok((Err(code),));
    }

    let input: DynInputStream = Box::new(Input(socket.clone()));
    let output: DynOutputStream = Box::new(Output(socket));
    Ok((Ok((state.table().push(input)?, state.table().push(output)?)),))
}

fn shutdown(mut store: Store<'_>, (this, which): (This, ShutdownType)) -> Returned<()> {
    let socket = socket(&mut store, &this)?;
    let mut state = locked(&socket.state);
    if !state.is_connected {
        return Ok((Err(ErrorCode::InvalidState),));
    }
    state.has_shut_input |= !matches!(which, ShutdownType::Send);
    state.has_shut_output |= !matches!(which, ShutdownType::Receive);
    Ok((Ok(()),))
}

impl TcpState {
    fn finish_connect(&mut self) -> Result<(), ErrorCode> {
        let connecting = self.connection.as_mut().filter(|_| !self.is_connected);
        let error = match connecting.ok_or(ErrorCode::NotInProgress)?.take() {
            None => return Err(ErrorCode::WouldBlock),
            Some(SocketEvent::Connected) => {
                self.is_connected = true;
                return Ok(());
            }
            Some(SocketEvent::TimedOut) => ErrorCode::Timeout,
            Some(_) => ErrorCode::ConnectionRefused,
        };
        self.connection = None;
        Err(error)
    }
}

impl TcpSocket {
    /// Waits for the next event of the connection, if the state `expects` one.
    async fn arrival(&self, expects: fn(&TcpState) -> bool) {
        poll_fn(|context| {
            let mut state = locked(&self.state);
            let is_expected = expects(&state);
            match &mut state.connection {
                Some(connection) if is_expected => connection.poll_arrival(context),
                _ => Poll::Ready(()),
            }
        })
        .await;
    }
}

#[async_trait]
impl Pollable for TcpSocket {
    async fn ready(&mut self) {
        self.arrival(|state| !state.is_connected).await;
    }
}

#[async_trait]
impl Pollable for Input {
    async fn ready(&mut self) {
        self.0.arrival(|state| !state.has_shut_input).await;
    }
}

impl InputStream for Input {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        let state = &mut *locked(&self.0.state);
        let open = state.connection.as_mut().filter(|_| !state.has_shut_input);
        let connection = open.ok_or(StreamError::Closed)?;
        match connection.take() {
            None => Ok(Bytes::new()),
            Some(SocketEvent::Data(mut bytes)) => {
                if size < bytes.len() {
                    connection.arrived = Some(SocketEvent::Data(bytes.split_off(size)));
                }
                Ok(bytes.into())
            }
            Some(SocketEvent::Closed) => {
                state.connection = None;
                Err(StreamError::Closed)
            }
            Some(_) => {
                state.connection = None;
                let reset = io::Error::from(io::ErrorKind::ConnectionReset);
                Err(StreamError::LastOperationFailed(reset.into()))
            }
        }
    }
}

#[async_trait]
impl Pollable for Output {
    async fn ready(&mut self) {}
}

impl OutputStream for Output {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        let state = &mut *locked(&self.0.state);
        let open = state.connection.as_mut().filter(|_| !state.has_shut_output);
        open.ok_or(StreamError::Closed)?.peer.send(&bytes);
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(BUFFER_BYTES as usize)
    }
}
