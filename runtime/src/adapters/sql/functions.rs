//! Defines the functions of an interface from bodies that don't borrow the instance while they wait.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use wasmtime::component::{
    ComponentNamedList, Lift, Linker, LinkerInstance, Lower, Resource, ResourceType,
};
use wattle_runtime_wasi::StoreData;

use crate::state::State;

/// The rest of a function, after it has read its arguments.
pub(super) struct Work<R> {
    /// The size of the arguments that it holds, in bytes.
    pub(super) bytes: usize,
    pub(super) future: BoxFuture<'static, R>,
}

impl<R: Send + 'static> Work<R> {
    pub(super) fn ready(result: R) -> Self {
        Self { bytes: 0, future: Box::pin(std::future::ready(result)) }
    }

    pub(super) fn map<T>(self, convert: impl FnOnce(R) -> T + Send + 'static) -> Work<T> {
        Work { bytes: self.bytes, future: Box::pin(self.future.map(convert)) }
    }
}

/// The outer error traps the component. The inner one is returned to it.
pub(super) type Outcome<T, E> = wasmtime::Result<Work<Result<T, E>>>;

pub(super) type Body<P, R> = fn(&mut State, P) -> wasmtime::Result<Work<R>>;

/// Counts a call of a function, and runs its body.
pub(super) fn begin<P, R>(
    data: &mut StoreData,
    body: Body<P, R>,
    arguments: P,
) -> wasmtime::Result<Work<R>> {
    let state = State::of(data)?;
    state.count_host_call();
    body(state, arguments)
}

/// One interface in a linker.
pub(super) struct Functions<'a> {
    pub(super) instance: LinkerInstance<'a, StoreData>,
    #[cfg(feature = "wasi-0-3")]
    pub(super) has_concurrency: bool,
}

impl<'a> Functions<'a> {
    pub(super) fn of(linker: &'a mut Linker<StoreData>, interface: &str) -> wasmtime::Result<Self> {
        Ok(Self {
            #[cfg(feature = "wasi-0-3")]
            has_concurrency: linker.engine().get_concurrency_support(),
            instance: linker.instance(interface)?,
        })
    }

    pub(super) fn resource<T: 'static>(&mut self, name: &str) -> wasmtime::Result<()> {
        self.instance.resource(name, ResourceType::host::<T>(), |mut store, handle| {
            store.data_mut().table().delete(Resource::<T>::new_own(handle))?;
            Ok(())
        })
    }

    pub(super) fn blocking<P, R>(&mut self, name: &str, body: Body<P, R>) -> wasmtime::Result<()>
    where
        P: ComponentNamedList + Lift + 'static,
        R: Lower + 'static,
    {
        self.instance.func_wrap_async(name, move |mut store, arguments| {
            let work = begin(store.data_mut(), body, arguments);
            Box::new(async move { Ok((work?.future.await,)) })
        })
    }

    /// Defines the blocking function `name` and its twin `name-async`.
    pub(super) fn both<P, R>(&mut self, name: &str, body: Body<P, R>) -> wasmtime::Result<()>
    where
        P: ComponentNamedList + Lift + 'static,
        R: Lower + 'static,
    {
        #[cfg(feature = "wasi-0-3")]
        self.concurrent(&format!("{name}-async"), body)?;
        self.blocking(name, body)
    }
}
