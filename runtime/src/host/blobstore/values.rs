//! `wasi:blobstore/types`: data in transit between a component and an object.

use wasmtime::component::Resource;
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream};
use wattle_runtime_wasi::StoreData;

use super::Outcome;
use super::incoming::IncomingValue;
use super::outgoing::OutgoingValue;
use super::wasi::blobstore::types;
use crate::state::State;

impl types::Host for StoreData {}

impl types::HostOutgoingValue for StoreData {
    async fn new_outgoing_value(&mut self) -> wasmtime::Result<Resource<OutgoingValue>> {
        Ok(self.table().push(OutgoingValue::new())?)
    }

    async fn outgoing_value_write_body(
        &mut self,
        value: Resource<OutgoingValue>,
    ) -> wasmtime::Result<Result<Resource<DynOutputStream>, ()>> {
        let state = State::of(self)?;
        // The contract's error type can't carry a reason.
        let Some(place) = state.under_way() else { return Ok(Err(())) };
        match state.table().get_mut(&value)?.stream(place) {
            Some(stream) => Ok(Ok(state.table().push(stream)?)),
            None => Ok(Err(())),
        }
    }

    async fn finish(&mut self, value: Resource<OutgoingValue>) -> Outcome<()> {
        let value = self.table().delete(value)?;
        Ok(value.finish().await)
    }

    async fn drop(&mut self, value: Resource<OutgoingValue>) -> wasmtime::Result<()> {
        self.table().delete(value)?;
        Ok(())
    }
}

impl types::HostIncomingValue for StoreData {
    async fn incoming_value_consume_sync(
        &mut self,
        value: Resource<IncomingValue>,
    ) -> Outcome<Vec<u8>> {
        let value = self.table().delete(value)?;
        Ok(value.whole().await)
    }

    async fn incoming_value_consume_async(
        &mut self,
        value: Resource<IncomingValue>,
    ) -> Outcome<Resource<DynInputStream>> {
        let value = self.table().delete(value)?;
        Ok(Ok(self.table().push(value.stream())?))
    }

    async fn size(&mut self, value: Resource<IncomingValue>) -> wasmtime::Result<u64> {
        Ok(self.table().get(&value)?.size())
    }

    async fn drop(&mut self, value: Resource<IncomingValue>) -> wasmtime::Result<()> {
        self.table().delete(value)?;
        Ok(())
    }
}
