//! Reads the names of a component's imports and exports without compiling it.

use std::collections::BTreeSet;

use wasmparser::{Parser, Payload};
use wattle_contracts::id::ContractId;

/// The top-level imports and exports of a component. For invalid input, the names that could be parsed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct InterfaceNames {
    /// The imported names.
    pub imports: BTreeSet<String>,
    /// The exported names.
    pub exports: BTreeSet<String>,
}

impl InterfaceNames {
    /// Reads the names of a component.
    pub fn of(bytes: &[u8]) -> Self {
        let mut names = Self::default();
        // Modules and components within it have names of their own.
        let mut depth = 0_usize;
        for payload in Parser::new(0).parse_all(bytes).map_while(Result::ok) {
            match payload {
                Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
                Payload::End(_) => depth = depth.saturating_sub(1),
                Payload::ComponentImportSection(section) if depth == 0 => {
                    let imports = section.into_iter().flatten();
                    names.imports.extend(imports.map(|import| import.name.name.to_owned()));
                }
                Payload::ComponentExportSection(section) if depth == 0 => {
                    let exports = section.into_iter().flatten();
                    names.exports.extend(exports.map(|export| export.name.name.to_owned()));
                }
                _ => {}
            }
        }
        names
    }

    /// The export that satisfies an import: the same interface, in the same or a compatible version.
    pub(crate) fn serving(&self, import: &str) -> Option<&String> {
        let contract = |name: &str| name.parse::<ContractId>().ok();
        let wanted = contract(import);
        let fits = |export: &&String| match (contract(export), &wanted) {
            (Some(offered), Some(wanted)) => offered.covers(wanted),
            _ => false,
        };
        self.exports.get(import).or_else(|| self.exports.iter().find(fits))
    }

    /// The name of a WASI 0.3 interface, if there is one. Unlike in 0.2, its functions are asynchronous.
    pub(crate) fn of_wasi_3(&self) -> Option<&str> {
        let is_wasi_3 = |name: &&String| {
            name.starts_with("wasi:")
                && name.split_once('@').is_some_and(|(_, version)| version.starts_with("0.3."))
        };
        self.imports.iter().chain(&self.exports).find(is_wasi_3).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_nested_components_and_modules_are_ignored() {
        let bytes = wat::parse_str(
            r#"(component
                (import "a:b/c@1.0.0" (instance $i))
                (core module (import "x" "y" (func)) (func (export "z")))
                (component (import "d:e/f" (instance)))
                (export "g:h/i" (instance $i))
                (import "wasi:http/types@0.3.0-rc" (instance)))"#,
        )
        .unwrap();
        let names = InterfaceNames::of(&bytes);
        let set = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        assert_eq!(names.imports, set(&["a:b/c@1.0.0", "wasi:http/types@0.3.0-rc"]));
        assert_eq!(names.exports, set(&["g:h/i"]));
        assert_eq!(names.serving("g:h/i").map(String::as_str), Some("g:h/i"));
        assert_eq!(names.serving("g:h/j"), None);
        assert_eq!(names.of_wasi_3(), Some("wasi:http/types@0.3.0-rc"));
        assert_eq!(InterfaceNames::of(b"\0asm"), InterfaceNames::default());
        assert_eq!(InterfaceNames::of(b"(component)"), InterfaceNames::default());
    }
}
