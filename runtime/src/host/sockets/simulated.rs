//! The sockets of a deterministic engine. They pass the same checks as real ones, but no socket of the machine is opened:
//! the host's [`SimulatedConnection`] plays the peer.

mod tcp;
mod udp;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Lift, LinkerInstance, Lower, Resource, ResourceType};
use wasmtime_wasi::p2::bindings::sockets::network::{ErrorCode, IpAddressFamily, IpSocketAddress};
use wasmtime_wasi::p2::{Pollable, subscribe};
use wattle_contracts::record::SocketProtocol;
use wattle_runtime_wasi::StoreData;

use crate::host_services::{SimulatedConnection, SocketEvent};
use crate::state::State;

/// The local port of every socket.
const LOCAL_PORT: u16 = 49152;
/// The size of a socket's buffers, in bytes.
const BUFFER_BYTES: u32 = 64 << 10;
/// The hop limit that a socket reports.
const HOP_LIMIT: u8 = 64;

type Store<'a> = StoreContextMut<'a, StoreData>;
type Functions<'a> = LinkerInstance<'a, StoreData>;
/// The outer error traps the component. The inner one is returned to it.
type Returned<T> = wasmtime::Result<(Result<T, ErrorCode>,)>;

/// The function that defines the host interface `name`, if that would otherwise open sockets.
pub(crate) fn definition(name: &str) -> Option<fn(&mut Functions<'_>) -> wasmtime::Result<()>> {
    match name {
        "wasi:sockets/tcp" => Some(tcp::define),
        "wasi:sockets/tcp-create-socket" => Some(tcp::define_create),
        "wasi:sockets/udp" => Some(udp::define),
        "wasi:sockets/udp-create-socket" => Some(udp::define_create),
        "wasi:sockets/types" => {
            Some(|_| Err(wasmtime::Error::msg("the sockets of WASI 0.3 can't be simulated")))
        }
        _ => None,
    }
}

/// A connection, with the event that has arrived and is not consumed yet.
struct Connection {
    peer: Box<dyn SimulatedConnection>,
    arrived: Option<SocketEvent>,
}

impl Connection {
    /// Connects to an `address` that was admitted.
    fn open(state: &mut State, protocol: SocketProtocol, address: SocketAddr) -> Option<Self> {
        let peer = state.host_network()?.simulate(protocol, address)?;
        Some(Self { peer, arrived: None })
    }

    fn poll_arrival(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.arrived.is_none() {
            self.arrived = Some(ready!(self.peer.poll_event(context)));
        }
        Poll::Ready(())
    }

    /// Takes the next event, without waiting.
    fn take(&mut self) -> Option<SocketEvent> {
        let _ = self.poll_arrival(&mut Context::from_waker(Waker::noop()));
        self.arrived.take()
    }
}

fn locked<T>(shared: &Arc<Mutex<T>>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

fn local_address(family: IpAddressFamily) -> IpSocketAddress {
    let address: IpAddr = match family {
        IpAddressFamily::Ipv4 => Ipv4Addr::UNSPECIFIED.into(),
        IpAddressFamily::Ipv6 => Ipv6Addr::UNSPECIFIED.into(),
    };
    SocketAddr::new(address, LOCAL_PORT).into()
}

/// Defines the resource `name`, with its method `subscribe`.
fn define_resource<R: Pollable>(functions: &mut Functions<'_>, name: &str) -> wasmtime::Result<()> {
    functions.resource(name, ResourceType::host::<R>(), |mut store, handle| {
        store.data_mut().table().delete(Resource::<R>::new_own(handle))?;
        Ok(())
    })?;
    functions.func_wrap(
        &format!("[method]{name}.subscribe"),
        |mut store: Store<'_>, (this,): (Resource<R>,)| {
            Ok((subscribe(store.data_mut().table(), this)?,))
        },
    )
}

/// Defines an option of the socket `resource`. It tunes nothing here, so it keeps its `value`.
fn define_option<R: 'static, T>(
    functions: &mut Functions<'_>,
    (resource, option): (&str, &str),
    value: T,
) -> wasmtime::Result<()>
where
    T: ComponentType + Lift + Lower + Copy + Send + Sync + 'static,
{
    functions.func_wrap(
        &format!("[method]{resource}.{option}"),
        move |_: Store<'_>, _: (Resource<R>,)| -> Returned<T> { Ok((Ok(value),)) },
    )?;
    functions.func_wrap(
        &format!("[method]{resource}.set-{option}"),
        |_: Store<'_>, _: (Resource<R>, T)| -> Returned<()> { Ok((Ok(()),)) },
    )
}
