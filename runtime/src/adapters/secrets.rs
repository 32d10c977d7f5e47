//! `wasmcloud:secrets`, over the component's secrets.

use wasmtime::component::{Linker, Resource, ResourceType};
use wattle_runtime_wasi::StoreData;

use super::caller::Caller;
use super::error::{AdapterError, Result};
use super::functions::Functions;
use super::types::secrets::{SecretValue, SecretsError};
use crate::state::State;

/// A value that the component may reveal. It counts towards the instance's memory.
struct Secret(Vec<u8>);

pub(super) fn add_store(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    define_store(Functions::blocking(linker, "wasmcloud:secrets/store@0.1.0-draft")?)
}

#[cfg(feature = "wasi-0-3")]
pub(super) fn add_async_store(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    define_store(Functions::concurrent(linker, "wasmcloud:secrets/store@2.1.0")?)
}

pub(super) fn add_reveal(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut instance = linker.instance("wasmcloud:secrets/reveal@0.1.0-draft")?;
    instance.func_wrap("reveal", |mut store, secret| reveal(store.data_mut(), secret))
}

#[cfg(feature = "wasi-0-3")]
pub(super) fn add_async_reveal(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut instance = linker.instance("wasmcloud:secrets/reveal@2.1.0")?;
    instance.func_wrap_concurrent("reveal", |accessor, secret: (Resource<Secret>,)| {
        Box::pin(async move { accessor.with(|mut store| reveal(store.data_mut(), secret)) })
    })
}

/// The value of the component's secret `name`.
pub(super) async fn read(caller: &mut Caller<'_>, name: String) -> Result<Vec<u8>> {
    let (context, actor) = caller.outbound().await?;
    let secret = actor.host_services.secret(context.clone(), &actor.id, &name).await;
    let secret = secret.inspect_err(|why| context.note_outage(why));
    secret.map_err(AdapterError::Sealed)?.ok_or(AdapterError::Undefined(name))
}

fn define_store(mut functions: Functions<'_, SecretsError>) -> wasmtime::Result<()> {
    functions.instance.resource("secret", ResourceType::host::<Secret>(), |mut store, index| {
        let Secret(value) = store.data_mut().table().delete(Resource::<Secret>::new_own(index))?;
        State::of(store.data_mut())?.return_memory(value.len());
        Ok(())
    })?;
    functions.add("get", |caller, (name,): (String,)| Box::pin(get(caller, name)))
}

async fn get(caller: &mut Caller<'_>, name: String) -> Result<Resource<Secret>> {
    let value = read(caller, name).await?;
    if !caller.with(|state| state.take_memory(value.len()))? {
        return Err(AdapterError::TooLarge);
    }
    caller.push(Secret(value))
}

fn reveal(
    data: &mut StoreData,
    (secret,): (Resource<Secret>,),
) -> wasmtime::Result<(SecretValue,)> {
    let text = String::from_utf8(data.table().get(&secret)?.0.clone());
    Ok((text.map_or_else(|error| SecretValue::Bytes(error.into_bytes()), SecretValue::String),))
}

impl From<AdapterError> for SecretsError {
    fn from(error: AdapterError) -> Self {
        match error {
            AdapterError::Undefined(_) => Self::NotFound,
            AdapterError::Sealed(why) => Self::Upstream(why),
            error => Self::Io(error.to_string()),
        }
    }
}
