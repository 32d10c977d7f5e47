//! Hides the SDKs of nested components from componentize-py.
//!
//! It merges every `componentize-py.toml` below a folder of its path, and has no option to exclude one. Neither it nor
//! its interpreter accepts a symbolic link that leaves such a folder, so the staged folder has hard links.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::{fs, io};

use walkdir::{DirEntry, WalkDir};

const SDK_SETTINGS: &str = "wattle_sdk/componentize-py.toml";

/// Whether another component's SDK is below `source`.
pub(super) fn is_needed(source: &Path) -> bool {
    WalkDir::new(source).into_iter().flatten().any(|entry| is_of_another_component(&entry))
}

/// Mirrors `source` in `staged`. The code of nested components stays importable.
pub(super) fn stage(source: &Path, staged: &Path) -> io::Result<()> {
    // An interrupted build leaves its links behind.
    if staged.exists() {
        fs::remove_dir_all(staged)?;
    }
    fs::create_dir_all(staged)?;
    let is_wanted = |entry: &DirEntry| !is_of_another_component(entry) && !is_of_a_tool(entry);
    for entry in WalkDir::new(source).min_depth(1).into_iter().filter_entry(is_wanted) {
        let entry = entry?;
        let (from, kind) = (entry.path(), entry.file_type());
        let to = staged.join(from.strip_prefix(source).map_err(io::Error::other)?);
        if kind.is_dir() {
            fs::create_dir(to)?;
        } else if kind.is_symlink() {
            symlink(fs::read_link(from)?, to)?;
        } else if kind.is_file() && fs::hard_link(from, &to).is_err() {
            fs::copy(from, to)?;
        }
    }
    Ok(())
}

fn is_of_another_component(entry: &DirEntry) -> bool {
    entry.depth() > 2 && entry.path().ends_with(SDK_SETTINGS)
}

/// Hidden folders include the scratch folders of builds, and so the staged folder itself.
fn is_of_a_tool(entry: &DirEntry) -> bool {
    let name = entry.file_name().to_string_lossy();
    let has = |marker: &str| entry.path().join(marker).exists();
    entry.file_type().is_dir()
        && (name.starts_with('.')
            || ["node_modules", "__pycache__"].contains(&&*name)
            || has("pyvenv.cfg")
            || has("CACHEDIR.TAG"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_staged_folder_has_only_the_components_own_settings() {
        let folder = tempfile::tempdir().unwrap();
        let (source, staged) = (folder.path(), folder.path().join("build/.building-a/source"));
        let write = |names: &[&str]| {
            for path in names.iter().map(|name| source.join(name)) {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, "").unwrap();
            }
        };
        let kept = [".env", "b/b.py", "b/wattle_sdk/kv.py", SDK_SETTINGS];
        write(&kept);
        write(&["venv/pyvenv.cfg", "c/target/CACHEDIR.TAG", "build/.building-a/source/stale.py"]);
        assert!(!is_needed(source));
        write(&["b/wattle_sdk/componentize-py.toml"]);
        assert!(is_needed(source));

        stage(source, &staged).unwrap();
        let entries = WalkDir::new(&staged).sort_by_file_name().into_iter().flatten();
        let files: Vec<_> = entries.filter(|entry| entry.file_type().is_file()).collect();
        let paths: Vec<_> = files.iter().map(DirEntry::path).collect();
        assert_eq!(paths, kept.map(|name| staged.join(name)));
    }
}
