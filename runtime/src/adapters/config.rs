//! Spin's variables and the drafts of `wasi:config`, over the component's configuration and secrets.

use wasmtime::component::Linker;
use wattle_runtime_wasi::StoreData;

use super::caller::Caller;
use super::error::{AdapterError, Result};
use super::functions::Functions;
use super::secrets;
use super::types::variables::Error;
use crate::host::config::wasi::config::store::Host as Config;

/// Defines a draft's `interface`. The drafts differ from the host's version only in their names.
pub(super) fn add_draft(linker: &mut Linker<StoreData>, interface: &str) -> wasmtime::Result<()> {
    let mut instance = linker.instance(&format!("wasi:config/{interface}"))?;
    instance.func_wrap("get", |mut store, (key,): (String,)| {
        Ok((Config::get(store.data_mut(), key)?,))
    })?;
    instance.func_wrap("get-all", |mut store, (): ()| Ok((Config::get_all(store.data_mut())?,)))
}

pub(super) fn add_variables(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    define(Functions::blocking(linker, "fermyon:spin/variables@2.0.0")?)
}

#[cfg(feature = "wasi-0-3")]
pub(super) fn add_async_variables(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    define(Functions::concurrent(linker, "spin:variables/variables@3.0.0")?)
}

fn define(mut functions: Functions<'_, Error>) -> wasmtime::Result<()> {
    functions.add("get", |caller, (name,): (String,)| Box::pin(variable(caller, name)))
}

async fn variable(caller: &mut Caller<'_>, name: String) -> Result<String> {
    if let Some(value) = caller.with(|state| state.actor().config.get(&name).cloned())? {
        return Ok(value);
    }
    let secret = secrets::read(caller, name).await?;
    String::from_utf8(secret).map_err(|_| AdapterError::NotText("the secret of this name"))
}

/// Whether Spin accepts `name` for a variable.
fn is_valid(name: &str) -> bool {
    let is_word = |word: &str| {
        !word.is_empty() && word.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9'))
    };
    name.starts_with(|first: char| first.is_ascii_lowercase()) && name.split('_').all(is_word)
}

impl From<AdapterError> for Error {
    fn from(error: AdapterError) -> Self {
        match error {
            AdapterError::Undefined(name) if is_valid(&name) => Self::Undefined(name),
            AdapterError::Undefined(name) => Self::InvalidName(name),
            AdapterError::Sealed(why) => Self::Provider(why),
            error => Self::Other(error.to_string()),
        }
    }
}
