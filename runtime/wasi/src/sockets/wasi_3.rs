//! `wasi:sockets` 0.3, with the same grants and limits as 0.2.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::oneshot;
use wasmtime::component::{
    Access, Accessor, FutureConsumer, FutureReader, Linker, LinkerInstance, Resource, Source,
    StreamReader,
};
use wasmtime::{AsContextMut as _, StoreContextMut};
use wasmtime_wasi::p3::bindings::sockets::ip_name_lookup;
use wasmtime_wasi::p3::bindings::sockets::types::{
    self, ErrorCode, HostTcpSocket, HostTcpSocketWithStore as _, HostUdpSocket, IpAddress,
    IpAddressFamily, IpSocketAddress,
};
use wasmtime_wasi::p3::sockets::SocketResult;
use wasmtime_wasi::sockets::{
    TcpSocket, UdpSocket, WasiSockets, WasiSocketsCtxView, WasiSocketsView as _,
};

use super::{LookupError, SocketGuard, SocketRefusal, context, permitted};
use crate::StoreData;
use crate::shadow::{replace, returned};
use crate::wasi_3::WASI;

type Store<'a> = StoreContextMut<'a, StoreData>;
type Outcome = Result<(), ErrorCode>;

pub(crate) fn add_types(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    types::add_to_linker::<_, WasiSockets>(linker, StoreData::sockets)?;
    replace(linker, &format!("wasi:sockets/types@{WASI}"), define_guarded)
}

pub(crate) fn add_lookup(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut functions = linker.instance(&format!("wasi:sockets/ip-name-lookup@{WASI}"))?;
    functions.func_wrap_concurrent("resolve-addresses", |store, (name,): (String,)| {
        Box::pin(async move {
            let found = store.with(|mut store| store.data_mut().host.look_up(&name))?.await;
            let found = found.map_err(|error| match error {
                LookupError::Denied => ip_name_lookup::ErrorCode::AccessDenied,
                LookupError::Invalid => ip_name_lookup::ErrorCode::InvalidArgument,
                LookupError::Unresolvable => ip_name_lookup::ErrorCode::NameUnresolvable,
            });
            Ok((found.map(|all| all.into_iter().map(IpAddress::from).collect::<Vec<_>>()),))
        })
    })
}

fn define_guarded(functions: &mut LinkerInstance<'_, StoreData>) -> wasmtime::Result<()> {
    functions.func_wrap("[static]tcp-socket.create", |mut store: Store<'_>, (family,)| {
        returned(create_tcp(store.data_mut(), family))
    })?;
    functions.func_wrap_async("[static]udp-socket.create", |mut store: Store<'_>, (family,)| {
        Box::new(async move { returned(create_udp(store.data_mut(), family).await) })
    })?;
    functions.func_wrap_concurrent("[method]tcp-socket.connect", |store, (socket, peer)| {
        Box::pin(connect(store, socket, peer))
    })?;
    functions.func_wrap(
        "[method]tcp-socket.send",
        |mut store: Store<'_>, (socket, data): (Resource<TcpSocket>, StreamReader<u8>)| {
            let guard = store.data().host.tcp_guard(socket.rep());
            let access =
                Access::<StoreData, WasiSockets>::new(store.as_context_mut(), StoreData::sockets);
            let ended = WasiSockets::send(access, socket, data)?;
            Ok((hold_until(store, ended, guard)?,))
        },
    )?;
    functions.func_wrap(
        "[method]tcp-socket.receive",
        |mut store: Store<'_>, (socket,): (Resource<TcpSocket>,)| {
            let guard = store.data().host.tcp_guard(socket.rep());
            let access =
                Access::<StoreData, WasiSockets>::new(store.as_context_mut(), StoreData::sockets);
            let (data, ended) = WasiSockets::receive(access, socket)?;
            Ok(((data, hold_until(store, ended, guard)?),))
        },
    )
}

fn create_tcp(data: &mut StoreData, family: IpAddressFamily) -> SocketResult<Resource<TcpSocket>> {
    let guard = permitted::<ErrorCode>(data.host.permit_tcp())?;
    let mut view = WasiSocketsCtxView { ctx: &mut context(&guard), table: data.table() };
    let socket = HostTcpSocket::create(&mut view, family)?;
    data.host.track_tcp(socket.rep(), &guard);
    Ok(socket)
}

async fn create_udp(
    data: &mut StoreData,
    family: IpAddressFamily,
) -> SocketResult<Resource<UdpSocket>> {
    let guard = permitted::<ErrorCode>(data.host.permit_udp())?;
    let mut view = WasiSocketsCtxView { ctx: &mut context(&guard), table: data.table() };
    HostUdpSocket::create(&mut view, family).await
}

async fn connect(
    store: &Accessor<StoreData>,
    socket: Resource<TcpSocket>,
    peer: IpSocketAddress,
) -> wasmtime::Result<(Outcome,)> {
    use ErrorCode::{ConnectionRefused, RemoteUnreachable, Timeout};
    let handle = socket.rep();
    let sockets = store.with_getter::<WasiSockets>(StoreData::sockets);
    let result = returned(WasiSockets::connect(&sockets, socket, peer).await)?;
    if let Err(code @ (ConnectionRefused | RemoteUnreachable | Timeout)) = &result.0 {
        store.with(|mut store| store.data_mut().host.note_unreachable(handle, code));
    }
    Ok(result)
}

/// Keeps a socket counted until one of its streams has `ended`: a stream keeps it open after its handle is dropped.
fn hold_until(
    mut store: Store<'_>,
    ended: FutureReader<Outcome>,
    guard: Option<Arc<dyn SocketGuard>>,
) -> wasmtime::Result<FutureReader<Outcome>> {
    let (sender, receiver) = oneshot::channel();
    ended.pipe(&mut store, StreamEnd { sender: Some(sender), guard })?;
    FutureReader::new(&mut store, receiver)
}

/// Releases a socket's guard at the end of a stream, and passes the stream's outcome on to the component.
struct StreamEnd {
    sender: Option<oneshot::Sender<Outcome>>,
    guard: Option<Arc<dyn SocketGuard>>,
}

impl FutureConsumer<StoreData> for StreamEnd {
    type Item = Outcome;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        store: Store<'_>,
        mut source: Source<'_, Outcome>,
        _finish: bool,
    ) -> Poll<wasmtime::Result<()>> {
        let mut outcome = None;
        source.read(store, &mut outcome)?;
        if let Some((sender, outcome)) = self.sender.take().zip(outcome) {
            drop(self.guard.take());
            let _ = sender.send(outcome);
        }
        Poll::Ready(Ok(()))
    }
}

impl From<SocketRefusal> for ErrorCode {
    fn from(refusal: SocketRefusal) -> Self {
        match refusal {
            SocketRefusal::Denied => Self::AccessDenied,
            SocketRefusal::Limit => Self::Other(Some(refusal.to_string())),
        }
    }
}
