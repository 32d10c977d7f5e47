//! Helpers for the functions that stand in for those of wasmtime's WASI libraries.

use wasmtime::component::{Linker, LinkerInstance};
use wasmtime_wasi::TrappableError;

use crate::StoreData;

/// Splits the error of a host function into a trap, and an error code that the component receives.
pub(super) fn returned<T, E>(
    result: Result<T, TrappableError<E>>,
) -> wasmtime::Result<(Result<T, E>,)>
where
    E: std::error::Error + Send + Sync + 'static,
{
    match result {
        Ok(value) => Ok((Ok(value),)),
        Err(error) => Ok((Err(error.downcast()?),)),
    }
}

/// Defines functions of an `interface`, in place of any that `linker` already has.
pub(super) fn replace(
    linker: &mut Linker<StoreData>,
    interface: &str,
    define: fn(&mut LinkerInstance<'_, StoreData>) -> wasmtime::Result<()>,
) -> wasmtime::Result<()> {
    linker.allow_shadowing(true);
    let replaced = linker.instance(interface).and_then(|mut functions| define(&mut functions));
    linker.allow_shadowing(false);
    replaced
}
