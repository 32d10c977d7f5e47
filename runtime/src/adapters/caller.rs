//! Access to the instance that calls an adapted function, whether that is `async` in WIT or not.

use std::sync::Arc;

#[cfg(feature = "wasi-0-3")]
use wasmtime::component::Accessor;
use wasmtime::component::Resource;
#[cfg(feature = "wasi-0-3")]
use wattle_runtime_wasi::StoreData;

use super::error::{AdapterError, Result};
use crate::actor::Shared;
use crate::host_services::CallContext;
use crate::state::{ForeignStore, State};

/// The calling instance, during one function.
pub(super) struct Caller<'a> {
    access: Access<'a>,
    /// The bytes that this function has counted towards the instance's memory.
    pub(super) held: usize,
}

enum Access<'a> {
    /// The component waits for the function.
    Blocked(&'a mut State),
    /// The component keeps running, so its state can't be borrowed across an `await`.
    #[cfg(feature = "wasi-0-3")]
    Running(&'a Accessor<StoreData>),
}

impl<'a> Caller<'a> {
    pub(super) fn blocked(state: &'a mut State) -> Self {
        Self { access: Access::Blocked(state), held: 0 }
    }

    #[cfg(feature = "wasi-0-3")]
    pub(super) fn running(accessor: &'a Accessor<StoreData>) -> Self {
        Self { access: Access::Running(accessor), held: 0 }
    }

    pub(super) fn with<T>(
        &mut self,
        action: impl FnOnce(&mut State) -> T,
    ) -> Result<T, ForeignStore> {
        match &mut self.access {
            Access::Blocked(state) => Ok(action(state)),
            #[cfg(feature = "wasi-0-3")]
            Access::Running(accessor) => {
                accessor.with(|mut store| Ok(action(State::of(store.data_mut())?)))
            }
        }
    }

    /// Counts an outbound call, and waits until it may leave.
    pub(super) async fn outbound(&mut self) -> Result<(CallContext, Arc<Shared>)> {
        let outbound = self.with(State::outbound)??;
        let actor = self.with(|state| Arc::clone(state.actor()))?;
        Ok((outbound.pass().await?, actor))
    }

    pub(super) fn push<T: Send + 'static>(&mut self, value: T) -> Result<Resource<T>> {
        Ok(self.with(|state| state.table().push(value))??)
    }

    /// Counts a part of a growing result towards the instance's memory.
    pub(super) fn hold(&mut self, bytes: usize) -> Result<()> {
        if !self.with(|state| state.take_memory(bytes))? {
            return Err(AdapterError::TooLarge);
        }
        self.held += bytes;
        Ok(())
    }

    /// Reverses all calls of [`Caller::hold`].
    pub(super) fn release(mut self) -> wasmtime::Result<()> {
        let held = self.held;
        if held > 0 {
            self.with(|state| state.return_memory(held))?;
        }
        Ok(())
    }
}
