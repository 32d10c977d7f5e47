//! The interfaces of a project's component. `wash dev` links by these, so its configuration doesn't list them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use wasmparser::{Parser, Payload};
use wattle_contracts::artifact::MAX_ARTIFACT;
use wattle_contracts::manifest::MAX_TEXT_FILE;

use crate::import::read;

pub(super) const HTTP_HANDLERS: [&str; 2] = ["wasi:http/incoming-handler", "wasi:http/handler"];
pub(super) const HTTP_CLIENTS: [&str; 2] = ["wasi:http/outgoing-handler", "wasi:http/client"];
pub(super) const MESSAGE_HANDLER: &str = "wasmcloud:messaging/handler";

/// Names of interfaces, without their versions.
#[derive(Default)]
pub(super) struct InterfaceNames {
    pub(super) imports: BTreeSet<String>,
    pub(super) exports: BTreeSet<String>,
}

impl InterfaceNames {
    /// The interfaces of a component, if it has been built.
    pub(super) fn of_component(path: &Path) -> Option<Self> {
        let bytes = read(path, MAX_ARTIFACT).filter(|bytes| Parser::is_component(bytes))?;
        let (mut names, mut depth) = (Self::default(), 0);
        for payload in Parser::new(0).parse_all(&bytes) {
            match payload.ok()? {
                Payload::Version { .. } => depth += 1,
                Payload::End(_) => depth -= 1,
                Payload::ComponentImportSection(all) if depth == 1 => {
                    names.imports.extend(
                        all.into_iter().flatten().filter_map(|one| unversioned(one.name.name)),
                    );
                }
                Payload::ComponentExportSection(all) if depth == 1 => {
                    names.exports.extend(
                        all.into_iter().flatten().filter_map(|one| unversioned(one.name.name)),
                    );
                }
                _ => {}
            }
        }
        Some(names)
    }

    /// The interfaces that the worlds in a folder name. They can't be resolved, since dependencies are fetched
    /// by the first build.
    pub(super) fn of_worlds(folder: &Path) -> Self {
        let mut names = Self::default();
        let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
        let paths = paths.filter(|path| path.extension().is_some_and(|end| end == "wit"));
        for bytes in paths.filter_map(|path| read(&path, MAX_TEXT_FILE)) {
            for line in String::from_utf8_lossy(&bytes).lines() {
                match line.trim().split_once(' ') {
                    Some(("import" | "include", name)) => names.imports.extend(unversioned(name)),
                    Some(("export", name)) => names.exports.extend(unversioned(name)),
                    _ => {}
                }
            }
        }
        names
    }
}

fn unversioned(name: &str) -> Option<String> {
    name.trim().split(['@', ';']).next().filter(|name| name.contains('/')).map(str::to_owned)
}
