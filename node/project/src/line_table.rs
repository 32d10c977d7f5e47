//! Replaces a component's DWARF, which takes megabytes, with a line table of the author's own code.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use addr2line::gimli::{self, Dwarf, EndianSlice, LittleEndian};
use wasm_encoder::{Component, Module, ModuleSection, NameSection, RawSection};
use wasmparser::{BinaryReader, FunctionBody, Operator, Parser, Payload, TypeRef};
use wattle_contracts::artifact::{LineRow, LineTable};
use wattle_contracts::id::Digest;

/// The length of the magic bytes and the version of a module or component.
const HEADER: usize = 8;
/// The id of a custom section.
const CUSTOM: u8 = 0;
/// The id of a component's section with a core module.
const CORE_MODULE: u8 = 1;

/// Returns the name under which a source file is shown, if it is the author's.
pub(crate) type OwnFile<'a> = dyn Fn(&Path) -> Option<String> + 'a;

/// A function's name, its file and a line, as in [`LineRow`].
type SourceFrame = (u32, u32, u32);

/// The reason why a component gets no line table.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LineTableError {
    #[error(transparent)]
    Wasm(#[from] wasmparser::BinaryReaderError),
    #[error("its debug information can't be read: {0}")]
    Dwarf(gimli::Error),
    #[error("its line table is too large")]
    TooLarge,
}

/// Removes debug information and function names from a component, and appends its line table. If there can be no
/// table, `warn` gets the reason.
pub(crate) fn condense(
    component: &[u8],
    own_file: &OwnFile<'_>,
    warn: &mut dyn FnMut(LineTableError),
) -> wasmparser::Result<Vec<u8>> {
    if !Parser::is_component(component) {
        return Ok(component.to_vec());
    }
    let (mut condensed, mut table) = (Component::new(), None);
    for section in sections(component)? {
        if section.id != CORE_MODULE {
            condensed.section(&section);
            continue;
        }
        let (mut module, dwarf) = strip(section.data)?;
        if table.is_none() && !dwarf.is_empty() {
            // The name tells this module's frames from those of adapters.
            let name: String = Digest::of(module.as_slice()).hex().chars().take(16).collect();
            let mut names = NameSection::new();
            names.module(&name);
            module.section(&names);
            table = table_section(name, section.data, &dwarf, own_file).map_err(&mut *warn).ok();
        }
        condensed.section(&ModuleSection(&module));
    }
    Ok([condensed.finish(), table.unwrap_or_default()].concat())
}

/// The outermost sections of a module or component.
fn sections(file: &[u8]) -> wasmparser::Result<Vec<RawSection<'_>>> {
    let (mut reader, mut sections) = (BinaryReader::new(file, 0), Vec::new());
    reader.read_bytes(HEADER)?;
    while !reader.eof() {
        let (id, size) = (reader.read_u8()?, reader.read_var_u32()?);
        sections.push(RawSection { id, data: reader.read_bytes(size as usize)? });
    }
    Ok(sections)
}

/// Splits a module into the sections that it needs to run, and its DWARF sections by name.
fn strip(module: &[u8]) -> wasmparser::Result<(Module, BTreeMap<&str, &[u8]>)> {
    let (mut stripped, mut dwarf) = (Module::new(), BTreeMap::new());
    for section in sections(module)? {
        let mut reader = BinaryReader::new(section.data, 0);
        let name = if section.id == CUSTOM { reader.read_string()? } else { "" };
        if name.starts_with(".debug_") {
            dwarf.insert(name, reader.read_bytes(reader.bytes_remaining())?);
        } else if name != "name" {
            stripped.section(&section);
        }
    }
    Ok((stripped, dwarf))
}

fn table_section(
    name: String,
    module: &[u8],
    dwarf: &BTreeMap<&str, &[u8]>,
    own_file: &OwnFile<'_>,
) -> Result<Vec<u8>, LineTableError> {
    let dwarf = Dwarf::load(|id| {
        Ok(EndianSlice::new(dwarf.get(id.name()).copied().unwrap_or_default(), LittleEndian))
    });
    let context = dwarf.and_then(addr2line::Context::from_dwarf).map_err(LineTableError::Dwarf)?;
    let mut builder = TableBuilder {
        context: &context,
        own_file,
        table: LineTable { module: name, ..LineTable::default() },
        names: HashMap::new(),
        files: HashMap::new(),
    };
    let (mut function, mut code_start) = (0, 0);
    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    function += u32::from(matches!(import?.ty, TypeRef::Func(_)));
                }
            }
            Payload::CodeSectionStart { unchecked_range, .. } => code_start = unchecked_range.start,
            Payload::CodeSectionEntry(body) => {
                builder.add(function, &body, code_start)?;
                function += 1;
            }
            _ => {}
        }
    }
    builder.table.section().ok_or(LineTableError::TooLarge)
}

struct TableBuilder<'a, 'dwarf> {
    context: &'a addr2line::Context<EndianSlice<'dwarf, LittleEndian>>,
    own_file: &'a OwnFile<'a>,
    table: LineTable,
    /// The index of each name in the table.
    names: HashMap<String, u32>,
    /// The results of `own_file`.
    files: HashMap<&'a str, Option<String>>,
}

impl TableBuilder<'_, '_> {
    /// Adds a function's calls. A panic's stack has no other instructions.
    fn add(
        &mut self,
        function: u32,
        body: &FunctionBody<'_>,
        code_start: u64,
    ) -> Result<(), LineTableError> {
        let mut previous = Vec::new();
        for operator in body.get_operators_reader()?.into_iter_with_offsets() {
            let (Operator::Call { .. } | Operator::CallIndirect { .. } | Operator::Unreachable, at) =
                operator?
            else {
                continue;
            };
            // DWARF addresses count from the start of the code section.
            let frames = self.own_frames(at - code_start).map_err(LineTableError::Dwarf)?;
            let (first, rows) = ((at - body.range().start) as u32, &mut self.table.rows);
            if frames == previous {
                rows.iter_mut().rev().take(frames.len()).for_each(|row| row.last = first);
                continue;
            }
            for &(name, file, line) in &frames {
                rows.push(LineRow { function, first, last: first, name, file, line });
            }
            previous = frames;
        }
        Ok(())
    }

    fn own_frames(&mut self, address: u64) -> gimli::Result<Vec<SourceFrame>> {
        let (context, own_file) = (self.context, self.own_file);
        let (mut frames, mut own) = (context.find_frames(address).skip_all_loads()?, Vec::new());
        while let Some(frame) = frames.next()? {
            let (Some(function), Some(location)) = (frame.function, frame.location) else {
                continue;
            };
            let Some(path) = location.file else { continue };
            let file = self.files.entry(path).or_insert_with(|| own_file(Path::new(path)));
            let Some(file) = file.clone() else { continue };
            let name = format!("{:#}", rustc_demangle::demangle(&function.raw_name()?));
            // The body of every async function is a closure.
            let name = name.replace("::{{closure}}", "");
            own.push((self.intern(name), self.intern(file), location.line.unwrap_or(0)));
        }
        Ok(own)
    }

    fn intern(&mut self, name: String) -> u32 {
        *self.names.entry(name).or_insert_with_key(|name| {
            self.table.names.push(name.clone());
            self.table.names.len() as u32 - 1
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_debug_information_is_removed_with_a_warning() {
        let component = r#"(component (core module (func) (@custom ".debug_info" "junk")))"#;
        let (component, mut warnings) = (wat::parse_str(component).unwrap(), 0);
        let condensed = condense(&component, &|_| None, &mut |_| warnings += 1).unwrap();
        wasmparser::validate(&condensed).unwrap();
        assert!(!condensed.windows(4).any(|part| part == b"junk"));
        assert_eq!((warnings, LineTable::of(&condensed)), (1, None));
    }

    #[test]
    fn the_encoding_of_a_table_never_changes() {
        let row = LineRow { function: 7, first: 3, last: 9, name: 0, file: 1, line: 42 };
        let names = vec!["f".into(), "a.rs".into()];
        let table = LineTable { module: "m".into(), names, rows: vec![row] };
        let section = b"\0\x1e\x0cwattle:lines\x01m\x02\x01f\x04a.rs\x01\x07\x03\x09\0\x01\x2a";
        assert_eq!(table.section().unwrap(), section);
        let component = [&Component::new().finish()[..], section].concat();
        let read = LineTable::of(&component).unwrap();
        assert_eq!(Vec::from_iter(read.frames(7, 9)), [("f", "a.rs", 42)]);
        assert_eq!(read.frames(7, 10).chain(read.frames(6, 9)).count(), 0);
        assert!((0..component.len()).all(|end| LineTable::of(&component[..end]).is_none()));
    }
}
