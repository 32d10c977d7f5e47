//! Finds the local crates that a package depends on.
//!
//! The manifests are read directly: `cargo metadata` fails while one of them is being edited, and that very file must
//! stay watched.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use toml::Value;
use wattle_contracts::manifest::{MAX_TEXT_FILE, read_limited};

const MANIFEST: &str = "Cargo.toml";

/// The files of a package or workspace that affect a build.
const SETTINGS: [&str; 3] = [MANIFEST, ".cargo/config.toml", "rust-toolchain.toml"];

/// The inputs of a cargo build, beyond the package's own source.
#[derive(Debug, Clone, Default)]
pub(crate) struct CargoInputs {
    /// The folders of direct and indirect path dependencies, and of patches.
    pub(crate) crates: BTreeSet<PathBuf>,
    /// The settings of these crates and their workspaces.
    pub(crate) settings: BTreeSet<PathBuf>,
    /// Whether the folder has a package. Otherwise the build may be that of any member.
    pub(crate) is_package: bool,
}

impl CargoInputs {
    /// The inputs of the package in `package`, which is a canonical path.
    pub(crate) fn of(package: &Path) -> Self {
        let (mut inputs, mut left) = (Self::default(), vec![package.to_path_buf()]);
        while let Some(folder) = left.pop() {
            let Ok(folder) = folder.canonicalize() else { continue };
            if !inputs.crates.insert(folder.clone()) {
                continue;
            }
            let Some(manifest) = read(&folder) else { continue };
            let root = workspace_root(&folder, &manifest);
            let settings = SETTINGS.iter().flat_map(|name| [folder.join(name), root.join(name)]);
            inputs.settings.extend(settings.filter(|file| file.is_file()));
            left.extend(dependencies(&folder, &manifest, &root));
        }
        inputs.crates.remove(package);
        inputs.is_package = read(package).is_some_and(|manifest| manifest.get("package").is_some());
        inputs
    }
}

fn read(folder: &Path) -> Option<Value> {
    let file = Some(folder.join(MANIFEST)).filter(|file| file.is_file())?;
    let bytes = read_limited(File::open(file).ok()?, MAX_TEXT_FILE).ok()?;
    toml::from_str(str::from_utf8(&bytes).ok()?).ok().map(Value::Table)
}

fn workspace_root(folder: &Path, manifest: &Value) -> PathBuf {
    if let Some(root) = manifest.get("package").and_then(|one| one.get("workspace")?.as_str()) {
        return folder.join(root);
    }
    // An invalid manifest may be the root.
    let is_root = |above: &&Path| {
        above.join(MANIFEST).is_file()
            && read(above).is_none_or(|manifest| manifest.get("workspace").is_some())
    };
    folder.ancestors().find(is_root).unwrap_or(folder).to_path_buf()
}

/// The folders of a package's direct path dependencies, and of its workspace's patches.
fn dependencies(folder: &Path, manifest: &Value, root: &Path) -> Vec<PathBuf> {
    let path = |base: &Path, entry: &Value| Some(base.join(entry.get("path")?.as_str()?));
    let workspace = read(root);
    let of_root = |key: &str| workspace.as_ref()?.get(key);
    let tables = entries(manifest.get("target")).map(|(_, table)| table).chain([manifest]);
    let declared = tables
        .flat_map(|table| [table.get("dependencies"), table.get("build-dependencies")])
        .flat_map(entries)
        .filter_map(|(name, entry)| match entry.get("workspace") {
            Some(_) => path(root, of_root("workspace")?.get("dependencies")?.get(name)?),
            None => path(folder, entry),
        });
    let patches = entries(of_root("patch")).flat_map(|(_, source)| entries(Some(source)));
    declared.chain(patches.filter_map(|(_, entry)| path(root, entry))).collect()
}

fn entries(table: Option<&Value>) -> impl Iterator<Item = (&String, &Value)> {
    table.and_then(Value::as_table).into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn inherited_indirect_patched_and_invalid_crates_are_found() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().canonicalize().unwrap();
        for (name, manifest) in [
            ("", "workspace.dependencies.a.path = 'a'\npatch.crates-io.c.path = 'c'"),
            ("web", "dependencies.a.workspace = true\ndev-dependencies.d.path = '../d'"),
            ("a", "target.'cfg(unix)'.dependencies.b.path = '../b'"),
            ("b", "build-dependencies.cycle.path = '../web'"),
            ("c", "[invalid"),
            ("d", ""),
        ] {
            fs::create_dir_all(root.join(name)).unwrap();
            fs::write(root.join(name).join(MANIFEST), manifest).unwrap();
        }
        let inputs = CargoInputs::of(&root.join("web"));
        assert_eq!(inputs.crates, ["a", "b", "c"].map(|name| root.join(name)).into());
        assert!(inputs.settings.contains(&root.join(MANIFEST)));
    }
}
