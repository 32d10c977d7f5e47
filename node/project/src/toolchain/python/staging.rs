//! Shows componentize-py the code behind symbolic links, and hides the SDKs of nested components from it.
//!
//! It merges every `componentize-py.toml` below a folder of its path, and has no option to exclude one. Neither it nor
//! its interpreter accepts a symbolic link that leaves such a folder, so the staged folder has hard links.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

use walkdir::{DirEntry, WalkDir};

pub(super) const SDK_SETTINGS: &str = "wattle_sdk/componentize-py.toml";

/// Whether another component's SDK, or a link to code, is below `source`.
pub(super) fn is_needed(source: &Path) -> bool {
    let own = WalkDir::new(source).min_depth(1).into_iter();
    own.filter_entry(|entry| !is_of_a_tool(entry)).flatten().any(|entry| links_to_code(&entry))
        || WalkDir::new(source).into_iter().flatten().any(|entry| is_of_another_component(&entry))
}

/// Mirrors `source` in `staged`, and returns the relative paths of the links that it has followed. The code
/// of nested components stays importable.
pub(super) fn stage(source: &Path, staged: &Path) -> io::Result<Vec<PathBuf>> {
    // An interrupted build leaves its links behind.
    if staged.exists() {
        fs::remove_dir_all(staged)?;
    }
    fs::create_dir_all(staged)?;
    let is_wanted = |entry: &DirEntry| {
        !is_of_another_component(entry) && !is_of_a_tool(entry) && !is_loop(entry)
    };
    let walk = WalkDir::new(source).follow_links(true).min_depth(1);
    let mut entries = walk.into_iter().filter_entry(is_wanted);
    let mut links = Vec::new();
    while let Some(entry) = entries.next() {
        let entry = match entry {
            // A link that dangles.
            Err(error) if error.path().is_some_and(Path::is_symlink) => continue,
            other => other?,
        };
        let (from, kind) = (entry.path(), entry.file_type());
        let relative = from.strip_prefix(source).map_err(io::Error::other)?;
        let to = staged.join(relative);
        if entry.path_is_symlink() && !links_to_code(&entry) {
            symlink(fs::read_link(from)?, to)?;
            if kind.is_dir() {
                entries.skip_current_dir();
            }
            continue;
        }

        links.extend(entry.path_is_symlink().then(|| relative.to_owned()));
        if kind.is_dir() {
            fs::create_dir(to)?;
        } else if kind.is_file() && fs::hard_link(from.canonicalize()?, &to).is_err() {
            fs::copy(from, to)?;
        }
    }
    Ok(links)
}

/// Whether it is a link to a module, to a folder of modules, or to a package's data. Others may lead to large trees.
fn links_to_code(entry: &DirEntry) -> bool {
    let path = entry.path();
    let is_module = |path: &Path| path.extension().is_some_and(|extension| extension == "py");
    let mut parents = path.ancestors().take(entry.depth()).skip(1);
    entry.path_is_symlink()
        && (is_module(path)
            || parents.any(|parent| parent.join("__init__.py").exists())
            || path.read_dir().into_iter().flatten().flatten().any(|one| is_module(&one.path())))
}

/// Whether it is a link to a folder that contains it.
fn is_loop(entry: &DirEntry) -> bool {
    let mut parents = entry.path().ancestors().skip(1).take(entry.depth());
    let target = entry.path_is_symlink().then(|| entry.path().canonicalize().ok()).flatten();
    target.is_some() && parents.any(|parent| parent.canonicalize().ok() == target)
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

    #[test]
    fn the_staged_folder_has_the_code_behind_links() {
        let folder = tempfile::tempdir().unwrap();
        let [source, staged] = ["source", "staged"].map(|name| folder.path().join(name));
        for name in ["source/a.py", "sdk/__init__.py", "tax.py", "page.html", "videos/a.mp4"] {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, name).unwrap();
        }
        symlink("../videos", source.join("videos")).unwrap();
        symlink("../gone", source.join("gone")).unwrap();
        assert!(!is_needed(&source));
        symlink(folder.path().join("sdk"), source.join("wattle_sdk")).unwrap();
        assert!(is_needed(&source));
        symlink("../tax.py", source.join("tax.py")).unwrap();
        symlink("../page.html", source.join("wattle_sdk/page.html")).unwrap();
        symlink(".", source.join("wattle_sdk/loop")).unwrap();

        let mut links = stage(&source, &staged).unwrap();
        links.sort();
        assert_eq!(links, ["tax.py", "wattle_sdk", "wattle_sdk/page.html"].map(Path::new));
        let entries = WalkDir::new(&staged).sort_by_file_name().into_iter().flatten();
        let files: Vec<_> = entries.filter(|entry| entry.file_type().is_file()).collect();
        let paths: Vec<_> = files.iter().map(DirEntry::path).collect();
        let expected = ["a.py", "tax.py", "wattle_sdk/__init__.py", "wattle_sdk/page.html"];
        assert_eq!(paths, expected.map(|name| staged.join(name)));
    }
}
