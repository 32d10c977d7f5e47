//! The source lines of a component's own code, which a build writes and a node reads for stack traces.

use serde::{Deserialize, Serialize};

use super::{COMPONENT_HEADER, leb};
use crate::wire;

/// The name of the component's custom section. A new encoding needs a new name.
const NAME: &[u8] = b"wattle:lines";

/// Maximum size of the encoded table, in bytes.
const MAX_TABLE: usize = 1 << 20;

/// Maps the calls in one core module to functions, files and lines.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LineTable {
    /// The module's name in its name section.
    pub module: String,
    /// The names of functions and files.
    pub names: Vec<String>,
    /// Sorted by function. Inlined code has several rows for one offset, innermost first.
    pub rows: Vec<LineRow>,
}

/// The source line of consecutive calls in a function.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LineRow {
    /// The index of the WebAssembly function.
    pub function: u32,
    /// The offset of the first call in the function's body.
    pub first: u32,
    /// The offset of the last call.
    pub last: u32,
    /// The source function, as an index into [`LineTable::names`].
    pub name: u32,
    /// The source file, as an index into [`LineTable::names`].
    pub file: u32,
    /// The line, or 0 if the compiler has merged several.
    pub line: u32,
}

impl LineTable {
    /// The table of a component. A missing, malformed or oversized one is `None`.
    pub fn of(component: &[u8]) -> Option<Self> {
        let mut rest = component.get(COMPONENT_HEADER.len()..)?;
        loop {
            let id = *rest.split_off_first()?;
            let mut content = leb::read_slice(&mut rest)?;
            if id == 0 && leb::read_slice(&mut content) == Some(NAME) {
                return Self::decode(content);
            }
        }
    }

    /// The section to append to a component, or `None` if the table is too large.
    pub fn section(&self) -> Option<Vec<u8>> {
        let table = wire::encode(self).ok().filter(|table| Self::decode(table).is_some())?;
        let (mut content, mut section) = (Vec::new(), vec![0]);
        leb::write_slice(NAME, &mut content);
        content.extend(table);
        leb::write_slice(&content, &mut section);
        Some(section)
    }

    /// The function, file and line of each frame at an offset in a function, innermost first.
    pub fn frames(&self, function: u32, offset: u32) -> impl Iterator<Item = (&str, &str, u32)> {
        let name = |index: u32| self.names.get(index as usize).map(String::as_str);
        let rows = self.rows.iter().skip(self.rows.partition_point(|row| row.function < function));
        rows.take_while(move |row| row.function == function)
            .filter(move |row| (row.first..=row.last).contains(&offset))
            .filter_map(move |row| Some((name(row.name)?, name(row.file)?, row.line)))
    }

    fn decode(table: &[u8]) -> Option<Self> {
        (table.len() <= MAX_TABLE).then(|| wire::decode(table).ok())?
    }
}
