//! Tracks a component's sources by content. Builds touch and rewrite files, and neither is an edit.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use wattle_contracts::id::Digest;

/// Maximum number of consecutive builds during which files change. After that, the changes are attributed to the
/// build.
const MAX_REPEATS: u32 = 3;

/// The file with which cargo and other tools mark their output folders.
const CACHE_MARKER: &str = "CACHEDIR.TAG";

/// The files of a component at some moment.
pub(super) type Files = BTreeMap<PathBuf, Digest>;

/// The sources from which a component was last built.
#[derive(Debug, Default)]
pub(super) struct Sources {
    built: Option<Files>,
    repeats: u32,
}

impl Sources {
    /// The files that have changed since the last build began; `None` if no build is needed.
    pub(super) fn edited<'a>(&self, now: &'a Files) -> Option<Vec<&'a Path>> {
        let Some(built) = &self.built else { return Some(Vec::new()) };
        let new = now.iter().filter(|(path, digest)| built.get(*path) != Some(digest));
        let new: Vec<&Path> = new.map(|(path, _)| path.as_path()).collect();
        let is_same = new.is_empty() && built.len() == now.len();
        (!is_same).then_some(new)
    }

    /// Records a build, with the files before and after it. Files edited meanwhile trigger another build. Returns the
    /// files whose changes are attributed to the build itself, and so trigger none.
    pub(super) fn built(&mut self, before: Files, after: Files) -> Vec<PathBuf> {
        if before == after {
            (self.built, self.repeats) = (Some(after), 0);
            return Vec::new();
        }
        self.repeats += 1;
        if self.repeats < MAX_REPEATS {
            self.built = Some(before);
            return Vec::new();
        }
        let changed = after.iter().filter(|(path, digest)| before.get(*path) != Some(digest));
        let changed = changed.map(|(path, _)| path.clone()).collect();
        (self.built, self.repeats) = (Some(after), 0);
        changed
    }
}

/// The digests of all files below `paths`.
pub(super) fn files(paths: Vec<PathBuf>) -> Files {
    let read = |path: PathBuf| fs::read(&path).ok().map(|content| (path, Digest::of(&content)));
    self::paths(paths).into_iter().filter_map(read).collect()
}

/// All regular files at or below `paths`, without editors' temporary files and build caches. Symbolic links are
/// followed, and each folder is visited once.
pub(super) fn paths(paths: impl IntoIterator<Item = PathBuf>) -> Vec<PathBuf> {
    // In sorted order, a folder with several names is always found under the same one.
    let (mut files, mut left) = (Vec::new(), BTreeSet::from_iter(paths));
    let mut visited = BTreeSet::new();
    while let Some(path) = left.pop_first() {
        let Ok(is) = fs::metadata(&path) else { continue };
        if is.is_file() {
            files.push(path);
        } else if is.is_dir()
            && !links_to_ancestor(&path)
            && !path.join(CACHE_MARKER).exists()
            && visited.insert((is.dev(), is.ino()))
        {
            let entries = fs::read_dir(&path).into_iter().flatten().flatten();
            left.extend(entries.map(|entry| entry.path()).filter(|path| !is_editor_file(path)));
        }
    }
    files
}

/// Whether it links to a folder that contains it, and possibly the build's output or the whole disk.
fn links_to_ancestor(path: &Path) -> bool {
    let is_inside =
        || Some(path.parent()?.canonicalize().ok()?.starts_with(path.canonicalize().ok()?));
    path.is_symlink() && is_inside() == Some(true)
}

/// Whether it is hidden, a backup, or vim's write test.
fn is_editor_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name != ".well-known" && (name.starts_with(['.', '#']) || name.ends_with('~') || name == "4913")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(files: &[(&str, &str)]) -> Files {
        files.iter().map(|(path, text)| (path.into(), Digest::of(text.as_bytes()))).collect()
    }

    #[test]
    fn only_what_was_edited_since_the_last_build_began_is_built_again() {
        let (old, new) = (at(&[("a", "1"), ("b", "1")]), at(&[("a", "1"), ("b", "2")]));
        let mut sources = Sources::default();
        assert_eq!(sources.edited(&old), Some(vec![]), "nothing was built yet");
        assert!(sources.built(old.clone(), old.clone()).is_empty());
        assert_eq!(sources.edited(&old), None);
        assert_eq!(sources.edited(&new), Some(vec![Path::new("b")]));
        assert_eq!(sources.edited(&at(&[("a", "1")])), Some(vec![]), "a file is gone");
        // Edited during a build.
        sources.built(old.clone(), new.clone());
        assert_eq!(sources.edited(&new), Some(vec![Path::new("b")]));
    }

    #[test]
    fn a_build_that_changes_its_own_sources_does_not_go_on_for_ever() {
        let at = |time: u32| at(&[("a", "1"), ("time", &time.to_string())]);
        let (mut sources, mut builds) = (Sources::default(), 0);
        while sources.edited(&at(builds)).is_some() {
            let written = sources.built(at(builds), at(builds + 1));
            builds += 1;
            assert_eq!(written.is_empty(), builds < MAX_REPEATS, "{written:?}");
        }
        assert_eq!(builds, MAX_REPEATS);
        assert!(sources.edited(&at(builds + 1)).is_some(), "the next edit is seen");
    }

    #[test]
    fn editor_temporary_files_are_not_sources() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        fs::create_dir(path("inner")).unwrap();
        for name in ["lib.rs", "lib.rs~", ".lib.rs.swp", "4913", "inner/mod.rs"] {
            fs::write(path(name), name).unwrap();
        }
        let found: Vec<PathBuf> = files(vec![folder.path().into()]).into_keys().collect();
        assert_eq!(found, [path("inner/mod.rs"), path("lib.rs")]);
    }
}
