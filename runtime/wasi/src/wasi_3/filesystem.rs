//! `wasi:filesystem/types` 0.3, without any files.
//!
//! All its functions are methods of a descriptor, and no folder is preopened, so a component can't
//! call them. Two untyped functions stand in for the library's, which are a lot of code, so the
//! signatures that a component imports are not checked.

use std::future::ready;

use wasmtime::component::{Linker, ResourceType};
use wasmtime_wasi::p3::bindings::filesystem::types::Descriptor;

use super::WASI;
use crate::StoreData;

/// The methods that are plain functions in WIT.
const METHODS: [&str; 4] =
    ["read-via-stream", "write-via-stream", "append-via-stream", "read-directory"];

/// The methods that are `async` in WIT.
const ASYNC_METHODS: [&str; 21] = [
    "advise",
    "sync-data",
    "get-flags",
    "get-type",
    "set-size",
    "set-times",
    "sync",
    "create-directory-at",
    "stat",
    "stat-at",
    "set-times-at",
    "link-at",
    "open-at",
    "readlink-at",
    "remove-directory-at",
    "rename-at",
    "symlink-at",
    "unlink-file-at",
    "is-same-object",
    "metadata-hash",
    "metadata-hash-at",
];

pub(super) fn add_types(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut types = linker.instance(&format!("wasi:filesystem/types@{WASI}"))?;
    // The library's type, because its `get-directories` returns a list of them.
    types.resource("descriptor", ResourceType::host::<Descriptor>(), |_, _| no_descriptor())?;

    for method in METHODS {
        types.func_new(&format!("[method]descriptor.{method}"), |_, _, _, _| no_descriptor())?;
    }
    for method in ASYNC_METHODS {
        let name = format!("[method]descriptor.{method}");
        types.func_new_concurrent(&name, |_, _, _, _| Box::pin(ready(no_descriptor())))?;
    }
    Ok(())
}

fn no_descriptor() -> wasmtime::Result<()> {
    wasmtime::bail!("a component has no file descriptors in WASI 0.3")
}
