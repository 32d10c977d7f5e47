//! Spin's Redis client, over a bucket and the component's messaging link.

mod commands;
mod data;
mod keys;

use wasmtime::component::Linker;
use wattle_contracts::provider::KeyValueOperation as Op;
use wattle_runtime_wasi::StoreData;

pub(super) use self::commands::CommandError;
use super::error::{AdapterError, Result};
use super::functions::{Functions, add_resource};
use super::key_value::{Handle, Store};
use super::messaging::publish_live;
use super::types::redis::{Error, RedisParameter};
use crate::host::keyvalue::Bucket;
use crate::host_services::KeyValueError;

/// The bucket that stands for every server.
const BUCKET: &str = "redis";

/// A connection, a name, and a further argument.
type Named<T> = (Handle, String, T);

pub(super) fn add(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    define(Functions::blocking(linker, "fermyon:spin/redis@2.0.0")?)
}

#[cfg(feature = "wasi-0-3")]
pub(super) fn add_async(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    define(Functions::concurrent(linker, "spin:redis/redis@3.0.0")?)
}

fn define(mut all: Functions<'_, Error>) -> wasmtime::Result<()> {
    add_resource::<Bucket>(&mut all.instance, "connection")?;
    all.add("[static]connection.open", |caller, _address: (String,)| {
        Box::pin(Store::open(caller, BUCKET.into()))
    })?;
    all.add("[method]connection.publish", |caller, (_, channel, body): Named<Vec<u8>>| {
        Box::pin(async move { publish_live(caller, &channel, body).await })
    })?;
    all.add("[method]connection.get", |caller, (handle, name): (Handle, String)| {
        Box::pin(async move { Store::of(caller, &handle)?.get(keys::value(name)).await })
    })?;
    all.add("[method]connection.set", |caller, (handle, name, value): Named<Vec<u8>>| {
        let operation = Op::Set(keys::value(name), value);
        Box::pin(async move { Store::of(caller, &handle)?.write(operation).await })
    })?;
    all.add("[method]connection.incr", |caller, (handle, name): (Handle, String)| {
        Box::pin(async move { Store::of(caller, &handle)?.increment(keys::value(name), 1).await })
    })?;
    all.add("[method]connection.del", |caller, (handle, names): (Handle, Vec<String>)| {
        Box::pin(async move { Store::of(caller, &handle)?.delete_names(&bytes(names)).await })
    })?;
    all.add("[method]connection.sadd", |caller, (handle, set, members): Named<Vec<String>>| {
        Box::pin(async move {
            Store::of(caller, &handle)?.add_members(set.as_bytes(), &bytes(members)).await
        })
    })?;
    all.add("[method]connection.srem", |caller, (handle, set, members): Named<Vec<String>>| {
        Box::pin(async move {
            Store::of(caller, &handle)?.remove_members(set.as_bytes(), &bytes(members)).await
        })
    })?;
    all.add("[method]connection.smembers", |caller, (handle, set): (Handle, String)| {
        Box::pin(async move { texts(Store::of(caller, &handle)?.members(set.as_bytes()).await?) })
    })?;
    all.add("[method]connection.execute", |caller, call: Named<Vec<RedisParameter>>| {
        let (handle, command, arguments) = call;
        Box::pin(
            async move { commands::execute(Store::of(caller, &handle)?, command, arguments).await },
        )
    })
}

fn bytes(texts: Vec<String>) -> Vec<Vec<u8>> {
    texts.into_iter().map(String::into_bytes).collect()
}

/// Fails for a member that was added through `execute`, and is not text.
fn texts(members: Vec<Vec<u8>>) -> Result<Vec<String>> {
    let text = |member| String::from_utf8(member).map_err(|_| AdapterError::NotText("a member"));
    members.into_iter().map(text).collect()
}

impl From<AdapterError> for Error {
    fn from(error: AdapterError) -> Self {
        match error {
            AdapterError::Store(KeyValueError::NoSuchStore | KeyValueError::AccessDenied) => {
                Self::InvalidAddress
            }
            AdapterError::NotText(_) => Self::TypeError,
            error => Self::Other(error.to_string()),
        }
    }
}
