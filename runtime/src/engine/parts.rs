//! The files that are compiled as one component, and their encoding for the compiler process.

use std::borrow::Cow;
use std::io::{self, Write};

use wasmparser::{Parser, Payload};

use super::abi::Abi;
use super::compose::compose;
use crate::adapters::Adapter;

/// The marker that precedes adapters. A component without adapters is written unchanged, and starts
/// differently.
const ADAPTED: &[u8; 8] = b"adapters";

/// A component, and the files of its adapters.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Parts<'a> {
    pub(super) component: &'a [u8],
    pub(super) adapters: Vec<&'a [u8]>,
}

impl<'a> Parts<'a> {
    pub(super) fn new(component: &'a [u8], adapters: &'a [Adapter]) -> Self {
        Self { component, adapters: adapters.iter().map(|adapter| &*adapter.file).collect() }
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

    /// Writes the number of adapters, each adapter with a length prefix, and then the component.
    pub(super) fn write(&self, out: &mut impl Write) -> io::Result<()> {
        if !self.adapters.is_empty() {
            out.write_all(ADAPTED)?;
            out.write_all(&(self.adapters.len() as u64).to_le_bytes())?;
        }
        for adapter in &self.adapters {
            out.write_all(&(adapter.len() as u64).to_le_bytes())?;
            out.write_all(adapter)?;
        }
        out.write_all(self.component)
    }

    /// Reads what [`Parts::write`] has written.
    pub(super) fn read(bytes: &'a [u8]) -> wasmtime::Result<Self> {
        let Some(mut rest) = bytes.strip_prefix(ADAPTED) else {
            return Ok(Self { component: bytes, adapters: Vec::new() });
        };
        let cut_short = || wasmtime::format_err!("the compiler's input is truncated");
        let mut adapters = Vec::new();
        for _ in 0..number(&mut rest).ok_or_else(cut_short)? {
            let length = number(&mut rest).ok_or_else(cut_short)?;
            let (adapter, after) = rest.split_at_checked(length).ok_or_else(cut_short)?;
            adapters.push(adapter);
            rest = after;
        }
        Ok(Self { component: rest, adapters })
    }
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
        let alone = Parts { component: b"\0asm...", adapters: Vec::new() };
        assert_eq!(written(&alone), alone.component);
        for adapters in [vec![], vec![&b"(component)"[..]], vec![b"", b"\0asm"]] {
            let parts = Parts { adapters, ..alone };
            let bytes = written(&parts);
            assert_eq!(Parts::read(&bytes).unwrap(), parts);
            if !parts.adapters.is_empty() {
                assert!(Parts::read(&bytes[..20]).is_err());
            }
        }
    }
}
