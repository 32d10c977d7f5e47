//! Converts compiler output into components.

use std::borrow::Cow;

use wasi_preview1_component_adapter_provider as preview1;
use wasmparser::{Encoding, Parser, Payload};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata, metadata};

use crate::superseded::SupersededSdk;
use crate::{Interfaces, wit};

/// An error from converting a file into a component.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NotAComponent(String);

/// Formats an error with its chain of causes.
fn chained(error: impl std::fmt::Display) -> NotAComponent {
    NotAComponent(format!("{error:#}"))
}

/// Returns the component in `bytes`, converting a core module if necessary. The module's WASI preview 1 imports are
/// adapted to WASI 0.2. `interfaces` describes its other imports and exports, unless the compiler embedded them.
pub fn componentize<'a>(
    bytes: &'a [u8],
    interfaces: Option<&Interfaces>,
) -> Result<Cow<'a, [u8]>, NotAComponent> {
    let (encoding, is_command) = shape(bytes)?;
    if encoding == Encoding::Component {
        return Ok(Cow::Borrowed(bytes));
    }
    let mut module = Cow::Borrowed(bytes);
    let is_typed = metadata::decode(bytes).map_err(chained)?.0.is_some();
    // Without types, the result would be a component that exports nothing.
    if let Some(sdk) = SupersededSdk::of(bytes).filter(|_| !is_typed && interfaces.is_none()) {
        return Err(chained(sdk));
    }
    if let Some(interfaces) = interfaces.filter(|_| !is_typed) {
        let (resolve, world) = wit::read(interfaces).map_err(chained)?;
        embed_component_metadata(module.to_mut(), &resolve, world, StringEncoding::UTF8, false)
            .map_err(chained)?;
    }
    let adapter = if is_command {
        preview1::WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER
    } else {
        preview1::WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER
    };
    let encode = || {
        ComponentEncoder::default()
            .validate(true)
            .module(&module)?
            .adapter(preview1::WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, adapter)?
            // The language's own allocator is not usable until its runtime has started.
            .realloc_via_memory_grow(true)
            .encode()
    };
    encode().map(Cow::Owned).map_err(chained)
}

/// Whether it is a component or a module, and whether it has a `main`.
fn shape(bytes: &[u8]) -> Result<(Encoding, bool), NotAComponent> {
    let mut shape = None;
    for payload in Parser::new(0).parse_all(bytes) {
        match payload.map_err(|_| NotAComponent("it is not WebAssembly".into()))? {
            Payload::Version { encoding: Encoding::Component, .. } => {
                return Ok((Encoding::Component, false));
            }
            Payload::Version { encoding, .. } => shape = Some((encoding, false)),
            Payload::ExportSection(exports) => {
                let is_command =
                    exports.into_iter().flatten().any(|export| export.name == "_start");
                return Ok((Encoding::Module, is_command));
            }
            _ => {}
        }
    }
    shape.ok_or_else(|| NotAComponent("it is empty".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A module that exits with status 0, as a compiler for WASI preview 1 produces it.
    const COMMAND: &str = r#"(module
        (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
        (memory (export "memory") 1)
        (func (export "_start") i32.const 0 call $exit))"#;

    #[test]
    fn a_program_for_preview_1_becomes_a_component_that_runs() {
        let module = wat::parse_str(COMMAND).unwrap();
        let component = componentize(&module, None).unwrap();
        let wit_component::DecodedWasm::Component(resolve, world) =
            wit_component::decode(&component).unwrap()
        else {
            panic!("it is a WIT package");
        };
        let exports = &resolve.worlds[world].exports;
        let names: Vec<String> = exports.keys().map(|key| resolve.name_world_key(key)).collect();
        assert!(names.iter().any(|name| name.starts_with("wasi:cli/run@0.2.")), "{names:?}");
        assert_eq!(componentize(&component, None).unwrap(), component);
    }

    #[test]
    fn a_module_gets_the_types_of_the_world_beside_it() {
        let folder = tempfile::tempdir().unwrap();
        let wit = "package example:sums; world sums { export add: func(a: u32, b: u32) -> u32; }";
        std::fs::write(folder.path().join("world.wit"), wit).unwrap();
        let module = wat::parse_str(
            r#"(module (func (export "add") (param i32 i32) (result i32)
                (i32.add (local.get 0) (local.get 1))))"#,
        )
        .unwrap();
        let interfaces = Interfaces { folder: folder.path().into(), world: None };
        let component = componentize(&module, Some(&interfaces)).unwrap();
        let decoded = wit_component::decode(&component).unwrap();
        let world = decoded.resolve().worlds.iter().next_back().unwrap().1;
        assert_eq!(world.exports.len(), 1);

        let other = wat::parse_str("(module)").unwrap();
        let error = componentize(&other, Some(&interfaces)).unwrap_err().to_string();
        assert!(error.contains("add"), "{error}");
    }

    #[test]
    fn a_file_that_is_not_webassembly_is_refused() {
        for bytes in [&b""[..], b"hello", b"\0asm"] {
            assert!(componentize(bytes, None).is_err(), "{bytes:?}");
        }
    }
}
