//! Tells the inputs of a build from the files that builds write.

use std::fs;
use std::path::{Path, PathBuf};

use crate::{Language, Part};

/// The files and folders that builds and tests write beside a source, in any language and apart from hidden ones.
const WRITTEN: &[&str] =
    &["build", "node_modules", "__pycache__", "Cargo.lock", "package-lock.json", "go.sum"];

/// Those that only cargo or a custom command writes.
const WRITTEN_BY_CARGO: &str = "target";
const WRITTEN_BY_COMMAND: &str = "dist";

/// Whether some build writes a folder of this name.
pub(crate) fn may_be_written(name: &str) -> bool {
    WRITTEN.contains(&name) || [WRITTEN_BY_CARGO, WRITTEN_BY_COMMAND].contains(&name)
}

/// The input files and folders of `part`, which is among `all`. A folder includes its contents.
pub(crate) fn of(part: &Part, all: &[Part]) -> Vec<PathBuf> {
    let mut sources: Vec<PathBuf> =
        part.shared.iter().chain(&part.cargo.settings).cloned().collect();
    let mut left: Vec<PathBuf> = part.cargo.crates.iter().chain([&part.folder]).cloned().collect();
    while let Some(folder) = left.pop() {
        let owner = all.iter().find(|other| other.folder == folder && folder != part.folder);
        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            let path = entry.path();
            if is_written(&entry.file_name().to_string_lossy(), owner.unwrap_or(part))
                || all.iter().any(|other| other.wasm == path || is_unrelated(&path, part, other))
            {
                continue;
            }
            // Another build's folder, or one on the way to a component, has both sources and output.
            if all.iter().any(|one| one.wasm.starts_with(&path) || one.folder.starts_with(&path)) {
                left.push(path);
            } else {
                sources.push(path);
            }
        }
    }
    sources.sort();
    sources.dedup();
    sources
}

fn is_written(name: &str, part: &Part) -> bool {
    let is_hidden = name.starts_with('.') && name != ".well-known";
    // Skip logs, since a process that writes the build's output there would trigger endless rebuilds.
    is_hidden
        || name.ends_with(".log")
        || match name {
            WRITTEN_BY_CARGO => part.command.is_some() || part.language == Language::Rust,
            WRITTEN_BY_COMMAND => part.command.is_some(),
            _ => WRITTEN.contains(&name),
        }
}

/// Whether `path` is the folder of `other`, whose code `part` can't import. Cargo names the folders that it reads.
fn is_unrelated(path: &Path, part: &Part, other: &Part) -> bool {
    let is_script =
        |one: &Part| matches!(one.language, Language::TypeScript | Language::JavaScript);
    let may_import = part.command.is_some()
        || part.language == other.language && !part.cargo.is_package
        || is_script(part) && is_script(other);
    other.folder == path && !may_import
}

#[cfg(test)]
mod tests {
    use crate::Project;

    use super::*;

    /// The sources of the first component, in a project with these files.
    fn sources(components: &str, files: &[&str]) -> Vec<String> {
        let folder = tempfile::tempdir().unwrap();
        for file in files.iter().map(|file| folder.path().join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
        fs::write(folder.path().join("app.toml"), format!("app = 'shop'\n{components}")).unwrap();
        let project = Project::find(folder.path()).unwrap();
        let relative = |path: &PathBuf| {
            path.strip_prefix(project.folder()).unwrap().to_str().unwrap().to_owned()
        };
        project.sources(&project.parts[0]).iter().map(relative).collect()
    }

    #[test]
    fn the_folders_above_a_component_are_sources_without_their_output() {
        let components = "component.a = { wasm = 'service/target/a.wasm', build = 'make' }\n\
                          component.b = { wasm = 'tool/b.wasm', build = 'make' }";
        let files = [
            "service/src/a.c",
            "service/target/a.o",
            "tool/b.c",
            "tool/b.wasm",
            "dev.log",
            "dist/a",
        ];
        assert_eq!(sources(components, &files), ["app.toml", "service/src", "tool/b.c"]);
    }

    #[test]
    fn a_folder_that_the_toolchain_does_not_write_is_a_source() {
        let files = ["go.mod", "go.sum", "build/a.wasm", "dist/index.html", "target/target.go"];
        let found = sources("component.a.source = '.'", &files);
        assert_eq!(found, ["app.toml", "dist", "go.mod", "target"]);
    }

    #[test]
    fn another_component_is_a_source_only_if_its_code_can_be_imported() {
        let components = "component = { a.source = '.', b.source = 'b', c.source = 'c' }";
        let files = ["package.json", "b/package.json", "b/build/b.js", "c/c.py"];
        assert_eq!(sources(components, &files), ["app.toml", "b/package.json", "package.json"]);
    }
}
