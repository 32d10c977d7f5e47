//! `wasi:sockets` 0.2. Creating sockets and looking up names are ours; the rest is wasmtime's.

use futures::FutureExt as _;
use futures::future::{MaybeDone, maybe_done};
use wasmtime::StoreContextMut;
use wasmtime::component::{Resource, ResourceType};
use wasmtime_wasi::p2::bindings::LinkOptions;
use wasmtime_wasi::p2::bindings::sockets::network::{self, ErrorCode, IpAddress, IpAddressFamily};
use wasmtime_wasi::p2::bindings::sockets::tcp::HostTcpSocket as _;
use wasmtime_wasi::p2::bindings::sockets::tcp_create_socket::Host as _;
use wasmtime_wasi::p2::bindings::sockets::udp_create_socket::Host as _;
use wasmtime_wasi::p2::bindings::sockets::{instance_network, tcp, udp};
use wasmtime_wasi::p2::{Network, Pollable, SocketResult, TcpSocket, UdpSocket, subscribe};
use wasmtime_wasi::sockets::{WasiSockets, WasiSocketsCtxView, WasiSocketsView as _};

use super::{Lookup, LookupError, SocketRefusal, context, permitted};
use crate::StoreData;
use crate::shadow::returned;
use crate::wasi_2::Functions;

type Store<'a> = StoreContextMut<'a, StoreData>;

pub(crate) fn add_network(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    let options = LinkOptions::default();
    network::add_to_linker_instance::<_, WasiSockets>(
        functions,
        &(&options).into(),
        StoreData::sockets,
    )
}

pub(crate) fn add_instance_network(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    instance_network::add_to_linker_instance::<_, WasiSockets>(functions, StoreData::sockets)
}

pub(crate) fn add_tcp(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    use ErrorCode::{ConnectionRefused, RemoteUnreachable, Timeout};
    tcp::add_to_linker_instance::<_, WasiSockets>(functions, StoreData::sockets)?;
    functions.func_wrap(
        "[method]tcp-socket.finish-connect",
        |mut store: Store<'_>, (socket,): (Resource<TcpSocket>,)| {
            let handle = socket.rep();
            let result = returned(store.data_mut().sockets().finish_connect(socket))?;
            if let Err(code @ (ConnectionRefused | RemoteUnreachable | Timeout)) = &result.0 {
                store.data().host.note_unreachable(handle, &code.name());
            }
            Ok(result)
        },
    )
}

pub(crate) fn add_udp(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    udp::add_to_linker_instance::<_, WasiSockets>(functions, StoreData::sockets)
}

pub(crate) fn add_create_tcp(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    functions.func_wrap(
        "create-tcp-socket",
        |mut store: Store<'_>, (family,): (IpAddressFamily,)| {
            returned(create_tcp(store.data_mut(), family))
        },
    )
}

pub(crate) fn add_create_udp(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    functions.func_wrap_async(
        "create-udp-socket",
        |mut store: Store<'_>, (family,): (IpAddressFamily,)| {
            Box::new(async move { returned(create_udp(store.data_mut(), family).await) })
        },
    )
}

pub(crate) fn add_lookup(functions: &mut Functions<'_>) -> wasmtime::Result<()> {
    functions.resource(
        "resolve-address-stream",
        ResourceType::host::<AddressStream>(),
        |mut store, handle| {
            store.data_mut().table().delete(Resource::<AddressStream>::new_own(handle))?;
            Ok(())
        },
    )?;
    functions.func_wrap(
        "resolve-addresses",
        |mut store: Store<'_>, (_, name): (Resource<Network>, String)| {
            let stream = AddressStream {
                lookup: maybe_done(store.data_mut().host.look_up(&name)?),
                taken: 0,
            };
            Ok((Ok::<_, ErrorCode>(store.data_mut().table().push(stream)?),))
        },
    )?;
    functions.func_wrap(
        "[method]resolve-address-stream.resolve-next-address",
        |mut store: Store<'_>, (stream,): (Resource<AddressStream>,)| {
            Ok((store.data_mut().table().get_mut(&stream)?.next_address(),))
        },
    )?;
    functions.func_wrap(
        "[method]resolve-address-stream.subscribe",
        |mut store: Store<'_>, (stream,): (Resource<AddressStream>,)| {
            Ok((subscribe(store.data_mut().table(), stream)?,))
        },
    )
}

fn create_tcp(data: &mut StoreData, family: IpAddressFamily) -> SocketResult<Resource<TcpSocket>> {
    let guard = permitted::<ErrorCode>(data.host.permit_tcp())?;
    let socket = WasiSocketsCtxView { ctx: &mut context(&guard), table: data.table() }
        .create_tcp_socket(family)?;
    data.host.track_tcp(socket.rep(), &guard);
    Ok(socket)
}

async fn create_udp(
    data: &mut StoreData,
    family: IpAddressFamily,
) -> SocketResult<Resource<UdpSocket>> {
    let guard = permitted::<ErrorCode>(data.host.permit_udp())?;
    let mut view = WasiSocketsCtxView { ctx: &mut context(&guard), table: data.table() };
    view.create_udp_socket(family).await
}

/// `resolve-address-stream`.
struct AddressStream {
    lookup: MaybeDone<Lookup>,
    taken: usize,
}

impl AddressStream {
    fn next_address(&mut self) -> Result<Option<IpAddress>, ErrorCode> {
        let _ = (&mut self.lookup).now_or_never();
        let MaybeDone::Done(found) = &self.lookup else { return Err(ErrorCode::WouldBlock) };
        let addresses = found.as_ref().map_err(|error| match error {
            LookupError::Denied => ErrorCode::AccessDenied,
            LookupError::Invalid => ErrorCode::InvalidArgument,
            LookupError::Unresolvable => ErrorCode::NameUnresolvable,
        })?;
        let next = addresses.get(self.taken).copied();
        self.taken += usize::from(next.is_some());
        Ok(next.map(Into::into))
    }
}

#[wasmtime_wasi::async_trait]
impl Pollable for AddressStream {
    async fn ready(&mut self) {
        (&mut self.lookup).await;
    }
}

impl From<SocketRefusal> for ErrorCode {
    fn from(refusal: SocketRefusal) -> Self {
        match refusal {
            SocketRefusal::Denied => Self::AccessDenied,
            SocketRefusal::Limit => Self::NewSocketLimit,
        }
    }
}
