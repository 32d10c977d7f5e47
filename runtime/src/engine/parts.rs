//! The files that are compiled as one component, and their encoding for the compiler process.

use std::borrow::Cow;
use std::io::{self, Write};

use wasmparser::{Parser, Payload};

use super::abi::Abi;
use super::compose::compose;
use crate::adapters::Adapter;

/// The markers that precede the lists of files. A component without any is written unchanged, and starts differently.
const ADAPTERS: &[u8; 8] = b"adapters";
const MODULES: &[u8; 8] = b"modules\0";

/// A component, the files of its adapters, and the core modules that are compiled beside it. The compiler's response has
/// the same form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Parts<'a> {
    pub(super) component: &'a [u8],
    pub(super) adapters: Vec<&'a [u8]>,
    pub(super) modules: Vec<&'a [u8]>,
}

impl<'a> Parts<'a> {
    pub(super) fn new(component: &'a [u8], adapters: &'a [Adapter]) -> Self {
        let adapters = adapters.iter().map(|adapter| &*adapter.file).collect();
        Self { component, adapters, modules: Vec::new() }
    }

    /// The ABI of the composition.
    pub(super) fn abi(&self) -> Abi {
        Abi::of(self.files())
    }

    /// The largest initial size among their linear memories, in bytes. Errors are left to the compiler.
    pub(super) fn initial_memory(&self) -> u64 {
        const PAGE: u64 = 64 << 10;
        let payloads =
            self.files().flat_map(|file| Parser::new(0).parse_all(file).map_while(Result::ok));
        let sections = payloads.filter_map(|payload| match payload {
            Payload::MemorySection(memories) => Some(memories),
            _ => None,
        });
        let memories = sections.flat_map(|memories| memories.into_iter().map_while(Result::ok));
        memories.map(|memory| memory.initial.saturating_mul(PAGE)).max().unwrap_or(0)
    }

    fn files(&self) -> impl Iterator<Item = &'a [u8]> {
        std::iter::once(self.component).chain(self.adapters.iter().copied())
    }

    /// Composes the files into one component.
    pub(super) fn composed(&self) -> wasmtime::Result<Cow<'a, [u8]>> {
        let composed = compose(self.component, &self.adapters)?;
        #[cfg(feature = "wasi-0-3")]
        let composed = super::wasi_3_draft::renamed(composed)?;
        Ok(composed)
    }

    /// Writes each list with its marker, its length and the lengths of its files, and then the component.
    pub(super) fn write(&self, out: &mut impl Write) -> io::Result<()> {
        for (marker, files) in [(ADAPTERS, &self.adapters), (MODULES, &self.modules)] {
            if !files.is_empty() {
                out.write_all(marker)?;
                out.write_all(&(files.len() as u64).to_le_bytes())?;
            }
            for file in files {
                out.write_all(&(file.len() as u64).to_le_bytes())?;
                out.write_all(file)?;
            }
        }
        out.write_all(self.component)
    }

    /// Reads what [`Parts::write`] has written.
    pub(super) fn read(mut bytes: &'a [u8]) -> wasmtime::Result<Self> {
        let cut_short = || wasmtime::format_err!("the compiler's data is truncated");
        let adapters = list(&mut bytes, ADAPTERS).ok_or_else(cut_short)?;
        let modules = list(&mut bytes, MODULES).ok_or_else(cut_short)?;
        Ok(Self { component: bytes, adapters, modules })
    }
}

fn list<'a>(bytes: &mut &'a [u8], marker: &[u8]) -> Option<Vec<&'a [u8]>> {
    let Some(rest) = bytes.strip_prefix(marker) else { return Some(Vec::new()) };
    *bytes = rest;
    let count = number(bytes)?;
    let file = |_| number(bytes).and_then(|length| bytes.split_off(..length));
    (0..count).map(file).collect()
}

fn number(bytes: &mut &[u8]) -> Option<usize> {
    let (number, rest) = bytes.split_first_chunk::<8>()?;
    *bytes = rest;
    usize::try_from(u64::from_le_bytes(*number)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_round_trip_and_a_lone_component_is_written_unchanged() {
        let written = |parts: &Parts<'_>| {
            let mut bytes = Vec::new();
            parts.write(&mut bytes).unwrap();
            bytes
        };
        let alone = Parts::new(b"\0asm...", &[]);
        assert_eq!(written(&alone), alone.component);
        for adapters in [vec![], vec![&b"(component)"[..]], vec![b"", b"\0asm"]] {
            let modules = adapters.iter().skip(1).copied().collect();
            let parts = Parts { adapters, modules, ..alone };
            let bytes = written(&parts);
            assert_eq!(Parts::read(&bytes).unwrap(), parts);
            if !parts.adapters.is_empty() {
                assert!(Parts::read(&bytes[..20]).is_err());
            }
        }
    }
}
