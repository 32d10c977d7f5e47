//! The data of a store, and the trait through which WASI's functions use it.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use wasmtime::component::{Instance, InstancePre, ResourceTable};
use wasmtime::{Engine, ResourceLimiter, Store};
use wasmtime_wasi::{WasiCtxView, WasiView};
use wasmtime_wasi_http::{WasiHttpCtxView, WasiHttpView};

use crate::clock::ClockAndRandom;
use crate::files::Files;
use crate::sockets::SocketHost;

/// The state of an instance, as far as WASI needs it.
pub trait WasiHost: Any + ResourceLimiter + SocketHost + WasiHttpView + WasiView {
    /// The resource table. Each use counts as a call of a host function.
    fn table(&mut self) -> &mut ResourceTable;

    /// Counts a call of a host function that uses neither the table nor a context.
    fn count_host_call(&mut self);

    /// The files that are bundled with the component.
    fn files(&self) -> Option<&Arc<Files>>;

    /// The modification time of all files, since the Unix epoch.
    fn files_modified(&self) -> Option<Duration>;

    /// The virtual clock that replaces the machine's.
    fn virtual_clock(&self) -> Option<Arc<dyn ClockAndRandom>>;
}

/// The data of every store.
pub struct StoreData {
    pub(crate) host: Box<dyn WasiHost>,
}

/// Creates a store, whose memories and tables `host` limits.
pub fn new_store(engine: &Engine, host: Box<dyn WasiHost>) -> Store<StoreData> {
    let mut store = Store::new(engine, StoreData { host });
    store.limiter(|data| &mut *data.host);
    store
}

/// Creates an instance in `store`.
pub fn instantiate<'a>(
    component: &'a InstancePre<StoreData>,
    store: &'a mut Store<StoreData>,
) -> BoxFuture<'a, wasmtime::Result<Instance>> {
    Box::pin(component.instantiate_async(store))
}

impl StoreData {
    /// The host that was passed to [`new_store`].
    #[inline]
    pub fn host(&self) -> &dyn Any {
        &*self.host
    }

    /// The host that was passed to [`new_store`].
    #[inline]
    pub fn host_mut(&mut self) -> &mut dyn Any {
        &mut *self.host
    }

    /// See [`WasiHost::table`].
    #[inline]
    pub fn table(&mut self) -> &mut ResourceTable {
        self.host.table()
    }
}

impl WasiView for StoreData {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        self.host.ctx()
    }
}

impl WasiHttpView for StoreData {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        self.host.http()
    }
}
