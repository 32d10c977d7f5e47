//! Spin's key-value stores. The label of a store is the name of a bucket.

#[cfg(feature = "wasi-0-3")]
pub(super) mod concurrent;
mod store;

use futures::future::BoxFuture;
use wasmtime::component::{Linker, Resource};
use wattle_contracts::provider::KeyValueOperation as Op;
use wattle_runtime_wasi::StoreData;

pub(super) use self::store::Store;
use super::caller::Caller;
use super::error::{AdapterError, Result};
use super::functions::{Functions, add_resource};
use super::types::key_value::Error;
use crate::host::keyvalue::Bucket;
use crate::host_services::KeyValueError;

/// The handle of an open bucket.
pub(super) type Handle = Resource<Bucket>;

pub(super) fn add(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut functions = Functions::blocking(linker, "fermyon:spin/key-value@2.0.0")?;
    add_common(&mut functions)?;
    functions.add("[method]store.get-keys", get_keys)
}

/// Defines what both versions have in common.
fn add_common(functions: &mut Functions<'_, Error>) -> wasmtime::Result<()> {
    add_resource::<Bucket>(&mut functions.instance, "store")?;
    functions.add("[static]store.open", |caller, (label,): (String,)| {
        Box::pin(Store::open(caller, label))
    })?;
    functions.add("[method]store.get", |caller, (store, key): (Handle, String)| {
        Box::pin(async move { Store::of(caller, &store)?.get(key).await })
    })?;
    functions.add(
        "[method]store.set",
        |caller, (store, key, value): (Handle, String, Vec<u8>)| {
            Box::pin(async move { Store::of(caller, &store)?.write(Op::Set(key, value)).await })
        },
    )?;
    functions.add("[method]store.delete", |caller, (store, key): (Handle, String)| {
        Box::pin(async move { Store::of(caller, &store)?.write(Op::Delete(key)).await })
    })?;
    functions.add("[method]store.exists", |caller, (store, key): (Handle, String)| {
        Box::pin(async move { Store::of(caller, &store)?.exists(key).await })
    })
}

fn get_keys<'a>(
    caller: &'a mut Caller<'_>,
    (store,): (Handle,),
) -> BoxFuture<'a, Result<Vec<String>>> {
    Box::pin(async move { Store::of(caller, &store)?.keys("").await })
}

impl From<AdapterError> for Error {
    fn from(error: AdapterError) -> Self {
        match error {
            AdapterError::Store(KeyValueError::NoSuchStore) => Self::NoSuchStore,
            AdapterError::Store(KeyValueError::AccessDenied) => Self::AccessDenied,
            error => Self::Other(error.to_string()),
        }
    }
}
