//! `wasi:sockets/udp` over a simulated connection to each peer.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::Poll;

use wasmtime::component::Resource;
use wasmtime_wasi::async_trait;
use wasmtime_wasi::p2::bindings::sockets::network::{ErrorCode, IpAddressFamily, IpSocketAddress};
use wasmtime_wasi::p2::bindings::sockets::udp::{IncomingDatagram, OutgoingDatagram};
use wasmtime_wasi::p2::{Network, Pollable};
use wasmtime_wasi::sockets::SocketAddrUse;
use wattle_contracts::record::SocketProtocol;
use wattle_runtime_wasi::sockets::{SocketGuard, SocketHost as _};

use super::{
    BUFFER_BYTES, Connection, Functions, HOP_LIMIT, Returned, Store, define_option,
    define_resource, local_address, locked,
};
use crate::host::sockets::MAX_UDP_PEERS;
use crate::host_services::SocketEvent;
use crate::state::State;

const SOCKET: &str = "udp-socket";
/// Maximum number of datagrams in one `send`.
const MAX_DATAGRAMS: u64 = 16;

type This = Resource<UdpSocket>;

/// A socket, whose state its streams share.
#[derive(Clone)]
struct UdpSocket {
    guard: Arc<dyn SocketGuard>,
    family: IpAddressFamily,
    state: Arc<Mutex<UdpState>>,
}

#[derive(Default)]
struct UdpState {
    /// The peer of a connected socket.
    remote: Option<SocketAddr>,
    /// The peers that it has sent to, the latest first.
    peers: VecDeque<(SocketAddr, Connection)>,
}

struct Incoming(UdpSocket);

struct Outgoing(UdpSocket);

pub(super) fn define_create(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    functions.func_wrap("create-udp-socket", create)
}

pub(super) fn define(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    let method = |name: &str| format!("[method]{SOCKET}.{name}");
    define_resource::<UdpSocket>(functions, SOCKET)?;
    define_resource::<Incoming>(functions, "incoming-datagram-stream")?;
    define_resource::<Outgoing>(functions, "outgoing-datagram-stream")?;

    functions.func_wrap(&method("start-bind"), start_bind)?;
    functions.func_wrap(&method("finish-bind"), |_: Store<'_>, _: (This,)| -> Returned<()> {
        Ok((Ok(()),))
    })?;
    functions.func_wrap(&method("stream"), stream)?;
    functions.func_wrap("[method]incoming-datagram-stream.receive", receive)?;
    functions.func_wrap("[method]outgoing-datagram-stream.send", send)?;
    functions.func_wrap(
        "[method]outgoing-datagram-stream.check-send",
        |_: Store<'_>, _: (Resource<Outgoing>,)| -> Returned<u64> { Ok((Ok(MAX_DATAGRAMS),)) },
    )?;

    functions.func_wrap(&method("address-family"), |mut store: Store<'_>, (this,): (This,)| {
        Ok((store.data_mut().table().get(&this)?.family,))
    })?;
    functions.func_wrap(
        &method("local-address"),
        |mut store: Store<'_>, (this,): (This,)| -> Returned<IpSocketAddress> {
            Ok((Ok(local_address(store.data_mut().table().get(&this)?.family)),))
        },
    )?;
    functions.func_wrap(
        &method("remote-address"),
        |mut store: Store<'_>, (this,): (This,)| -> Returned<IpSocketAddress> {
            let remote = locked(&store.data_mut().table().get(&this)?.state).remote;
            Ok((remote.map(Into::into).ok_or(ErrorCode::InvalidState),))
        },
    )?;

    define_option::<UdpSocket, _>(functions, (SOCKET, "unicast-hop-limit"), HOP_LIMIT)?;
    let size = u64::from(BUFFER_BYTES);
    define_option::<UdpSocket, _>(functions, (SOCKET, "receive-buffer-size"), size)?;
    define_option::<UdpSocket, _>(functions, (SOCKET, "send-buffer-size"), size)
}

fn create(mut store: Store<'_>, (family,): (IpAddressFamily,)) -> Returned<This> {
    let state = State::of(store.data_mut())?;
    let guard = match state.permit_udp()? {
        Ok(guard) => guard,
        Err(refusal) => return Ok((Err(refusal.into()),)),
    };
    Ok((Ok(state.table().push(UdpSocket { guard, family, state: Arc::default() })?),))
}

fn start_bind(
    mut store: Store<'_>,
    (this, _, address): (This, Resource<Network>, IpSocketAddress),
) -> Returned<()> {
    let socket = store.data_mut().table().get(&this)?;
    let is_allowed = socket.guard.allows(address.into(), SocketAddrUse::UdpBind);
    Ok((is_allowed.then_some(()).ok_or(ErrorCode::AccessDenied),))
}

fn stream(
    mut store: Store<'_>,
    (this, remote): (This, Option<IpSocketAddress>),
) -> Returned<(Resource<Incoming>, Resource<Outgoing>)> {
    let table = store.data_mut().table();
    let socket = table.get(&this)?.clone();
    locked(&socket.state).remote = remote.map(Into::into);
    Ok((Ok((table.push(Incoming(socket.clone()))?, table.push(Outgoing(socket))?)),))
}

fn send(
    mut store: Store<'_>,
    (this, datagrams): (Resource<Outgoing>, Vec<OutgoingDatagram>),
) -> Returned<u64> {
    let state = State::of(store.data_mut())?;
    let socket = state.table().get(&this)?.0.clone();
    let mut sent = 0;
    for datagram in datagrams.iter().take(MAX_DATAGRAMS as usize) {
        match socket.send(state, datagram) {
            Ok(()) => sent += 1,
            Err(code) if sent == 0 => return Ok((Err(code),)),
            Err(_) => break,
        }
    }
    Ok((Ok(sent),))
}

fn receive(
    mut store: Store<'_>,
    (this, max): (Resource<Incoming>, u64),
) -> Returned<Vec<IncomingDatagram>> {
    let Incoming(socket) = store.data_mut().table().get(&this)?;
    let UdpState { remote, peers } = &mut *locked(&socket.state);
    let mut datagrams = Vec::new();
    for (address, connection) in peers {
        while (datagrams.len() as u64) < max
            && let Some(event) = connection.take()
        {
            match event {
                SocketEvent::Data(data)
                    if socket.guard.allows(*address, SocketAddrUse::UdpReceive) =>
                {
                    datagrams.push(IncomingDatagram { data, remote_address: (*address).into() });
                }
                // Only a connected socket learns of a closed port.
                SocketEvent::Refused if *remote == Some(*address) && datagrams.is_empty() => {
                    return Ok((Err(ErrorCode::ConnectionRefused),));
                }
                _ => {}
            }
        }
    }
    Ok((Ok(datagrams),))
}

impl UdpSocket {
    fn send(&self, state: &mut State, datagram: &OutgoingDatagram) -> Result<(), ErrorCode> {
        let UdpState { remote, peers } = &mut *locked(&self.state);
        let address = datagram.remote_address.map(SocketAddr::from).or(*remote);
        let address = address.ok_or(ErrorCode::InvalidArgument)?;
        if datagram.data.len() > usize::from(u16::MAX) {
            return Err(ErrorCode::DatagramTooLarge);
        }
        if !self.guard.allows(address, SocketAddrUse::UdpSend) {
            return Err(ErrorCode::AccessDenied);
        }

        let known = peers.iter().position(|(other, _)| *other == address);
        let known = known.and_then(|index| peers.remove(index)).map(|(_, connection)| connection);
        let connection = known.or_else(|| Connection::open(state, SocketProtocol::Udp, address));
        let mut connection = connection.ok_or(ErrorCode::NotSupported)?;
        connection.peer.send(&datagram.data);
        peers.truncate(MAX_UDP_PEERS - 1);
        peers.push_front((address, connection));
        Ok(())
    }
}

#[async_trait]
impl Pollable for UdpSocket {
    async fn ready(&mut self) {}
}

#[async_trait]
impl Pollable for Outgoing {
    async fn ready(&mut self) {}
}

#[async_trait]
impl Pollable for Incoming {
    async fn ready(&mut self) {
        poll_fn(|context| {
            let mut state = locked(&self.0.state);
            let mut peers = state.peers.iter_mut();
            let has_arrived = peers.any(|(_, peer)| peer.poll_arrival(context).is_ready());
            if has_arrived { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}
