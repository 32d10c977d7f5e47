//! Defines the functions of an adapted interface, so that its plain and its `async` version share their code.

use std::marker::PhantomData;

use futures::future::BoxFuture;
use wasmtime::component::{
    ComponentNamedList, Lift, Linker, LinkerInstance, Lower, Resource, ResourceType,
};
use wattle_runtime_wasi::StoreData;

use super::caller::Caller;
use super::error::{AdapterError, Result, returned};
use crate::state::State;

/// An interface in a linker, whose functions fail with `E`.
pub(super) struct Functions<'a, E> {
    pub(super) instance: LinkerInstance<'a, StoreData>,
    #[cfg(feature = "wasi-0-3")]
    are_async: bool,
    error: PhantomData<E>,
}

/// The implementation of a function with the parameters `P`.
type Body<P, T> = for<'a, 's> fn(&'a mut Caller<'s>, P) -> BoxFuture<'a, Result<T>>;

impl<'a, E: From<AdapterError> + Lower + 'static> Functions<'a, E> {
    /// An interface whose functions block the component.
    pub(super) fn blocking(
        linker: &'a mut Linker<StoreData>,
        name: &str,
    ) -> wasmtime::Result<Self> {
        Ok(Self {
            instance: linker.instance(name)?,
            #[cfg(feature = "wasi-0-3")]
            are_async: false,
            error: PhantomData,
        })
    }

    /// An interface whose functions are `async` in WIT.
    #[cfg(feature = "wasi-0-3")]
    pub(super) fn concurrent(
        linker: &'a mut Linker<StoreData>,
        name: &str,
    ) -> wasmtime::Result<Self> {
        Ok(Self { are_async: true, ..Self::blocking(linker, name)? })
    }

    /// Defines a function that returns `result<T, E>`.
    pub(super) fn add<P, T>(&mut self, name: &str, body: Body<P, T>) -> wasmtime::Result<()>
    where
        P: ComponentNamedList + Lift + 'static,
        T: Lower + 'static,
    {
        #[cfg(feature = "wasi-0-3")]
        if self.are_async {
            return self.instance.func_wrap_concurrent(name, move |accessor, arguments: P| {
                Box::pin(async move {
                    let mut caller = Caller::running(accessor);
                    let result = run_concurrently(&mut caller, arguments, body).await;
                    caller.release()?;
                    Ok((returned::<T, E>(result)?,))
                })
            });
        }
        self.instance.func_wrap_async(name, move |mut store, arguments: P| {
            Box::new(async move {
                let mut caller = Caller::blocked(State::of(store.data_mut())?);
                let result = body(&mut caller, arguments).await;
                caller.release()?;
                Ok((returned::<T, E>(result)?,))
            })
        })
    }
}

/// Runs an `async` function. Their number is limited, because each holds its arguments outside the component's memory.
#[cfg(feature = "wasi-0-3")]
pub(super) async fn run_concurrently<P, T>(
    caller: &mut Caller<'_>,
    arguments: P,
    body: Body<P, T>,
) -> Result<T> {
    let _place = caller.with(|state| {
        state.under_way().ok_or(AdapterError::TooConcurrent(state.actor().limits.outstanding))
    })??;
    crate::event_loop::within(body(caller, arguments)).await
}

/// Defines a resource whose values are in the instance's table.
pub(super) fn add_resource<T: 'static>(
    instance: &mut LinkerInstance<'_, StoreData>,
    name: &str,
) -> wasmtime::Result<()> {
    instance.resource(name, ResourceType::host::<T>(), |mut store, index| {
        store.data_mut().table().delete(Resource::<T>::new_own(index))?;
        Ok(())
    })
}
