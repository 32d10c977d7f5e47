//! `wasmcloud:bus/lattice`: named links. In a mesh, the name of a bucket selects its link, so a component that has
//! chosen a link opens the bucket of that name.

use wasmtime::component::{Linker, LinkerInstance, Resource};
use wattle_runtime_wasi::StoreData;

use super::functions::add_resource;
use crate::state::State;

/// Maximum length of a link's name, in bytes.
const MAX_NAME: usize = 63;

/// An interface for which a link can be chosen.
struct Target {
    is_key_value: bool,
}

/// The name of a link, and the interfaces for it.
type Choice = (String, Vec<Resource<Target>>);

#[derive(Debug, thiserror::Error)]
enum LinkError {
    #[error("set-link-name: a link's name has at most {MAX_NAME} characters")]
    TooLong,
    #[error(
        "set-link-name: only `wasi:keyvalue` can select a link; other interfaces use the links of the manifest"
    )]
    NotKeyValue,
}

/// This version can't return an error. It traps, so that the component does not continue with the wrong link.
pub(super) fn add_version_1(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut instance = with_target(linker, "wasmcloud:bus/lattice@1.0.0")?;
    instance.func_wrap("set-link-name", |mut store, choice| {
        Ok(choose(State::of(store.data_mut())?, choice)??)
    })
}

pub(super) fn add_version_2(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut instance = with_target(linker, "wasmcloud:bus/lattice@2.0.0")?;
    instance.func_wrap("set-link-name", |mut store, choice| {
        Ok((choose(State::of(store.data_mut())?, choice)?.map_err(|error| error.to_string()),))
    })
}

fn with_target<'a>(
    linker: &'a mut Linker<StoreData>,
    interface: &str,
) -> wasmtime::Result<LinkerInstance<'a, StoreData>> {
    let mut instance = linker.instance(interface)?;
    add_resource::<Target>(&mut instance, "call-target-interface")?;
    instance.func_wrap(
        "[constructor]call-target-interface",
        |mut store, (namespace, package, _): (String, String, String)| {
            let is_key_value = namespace == "wasi" && package == "keyvalue";
            Ok((store.data_mut().table().push(Target { is_key_value })?,))
        },
    )?;
    Ok(instance)
}

fn choose(state: &mut State, (name, targets): Choice) -> wasmtime::Result<Result<(), LinkError>> {
    let targets = targets.into_iter().map(|target| state.table().delete(target));
    let targets = targets.collect::<Result<Vec<_>, _>>()?;
    if name.len() > MAX_NAME {
        return Ok(Err(LinkError::TooLong));
    }
    let name = Some(name).filter(|name| !matches!(name.as_str(), "" | "default"));
    if name.is_some() && targets.iter().any(|target| !target.is_key_value) {
        return Ok(Err(LinkError::NotKeyValue));
    }
    if targets.iter().any(|target| target.is_key_value) {
        state.chosen_bucket = name;
    }
    Ok(Ok(()))
}
