//! Tracks the sources of components by content. Builds touch and rewrite files, and neither is an edit.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use wattle_contracts::id::{Digest, LocalName};
use wattle_project::Project;

/// Maximum number of consecutive rounds of builds during which files change. After that, the changes are attributed to the
/// build.
const MAX_REPEATS: u32 = 3;

/// The file with which cargo and other tools mark their output folders.
const CACHE_MARKER: &str = "CACHEDIR.TAG";

/// The folders that tools write at any depth, without that file.
const CACHES: [&str; 2] = ["node_modules", "__pycache__"];

/// The files of a component at some moment.
pub(super) type Files = BTreeMap<PathBuf, Digest>;

/// The files of all components at some moment.
pub(super) type Snapshot = BTreeMap<LocalName, Files>;

/// The sources from which each component was last built.
#[derive(Debug, Default)]
pub(super) struct Sources {
    built: Snapshot,
    repeats: u32,
}

impl Sources {
    /// The files that have changed since the component's last build began; `None` if no build is needed.
    pub(super) fn edited<'a>(&self, name: &LocalName, now: &'a Files) -> Option<Vec<&'a Path>> {
        let Some(built) = self.built.get(name) else { return Some(Vec::new()) };
        let new = now.iter().filter(|(path, digest)| built.get(*path) != Some(digest));
        let new: Vec<&Path> = new.map(|(path, _)| path.as_path()).collect();
        let is_same = new.is_empty() && built.len() == now.len();
        (!is_same).then_some(new)
    }

    /// Records the start of a build. Files edited from now on trigger another one.
    pub(super) fn begin_build(&mut self, name: &LocalName, files: &Files) {
        self.built.insert(name.clone(), files.clone());
    }

    /// Records a round of builds, with the files before and after it. Returns the files whose changes are attributed
    /// to the builds, and so trigger none. All components count together, since one may write among another's sources.
    pub(super) fn end_round(&mut self, before: &Snapshot, after: Snapshot) -> BTreeSet<PathBuf> {
        self.repeats = if *before == after { 0 } else { self.repeats + 1 };
        let mut written = BTreeSet::new();
        if self.repeats < MAX_REPEATS {
            return written;
        }
        self.repeats = 0;
        for (name, after) in after {
            // A component whose turn did not come, after a failure, still needs its build.
            if self.built.get(&name) == before.get(&name) {
                written
                    .extend(self.edited(&name, &after).into_iter().flatten().map(Path::to_owned));
                self.built.insert(name, after);
            }
        }
        written
    }
}

/// The current files of a project's components.
pub(super) fn snapshot(project: &Project) -> Snapshot {
    project
        .parts
        .iter()
        .map(|part| (part.component.clone(), files(project.sources(part))))
        .collect()
}

/// The digests of all files below `paths`.
fn files(paths: Vec<PathBuf>) -> Files {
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
            && !CACHES.iter().any(|name| path.ends_with(name))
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

    /// Two components with the same files.
    fn both(files: &Files) -> Snapshot {
        ["one", "two"].map(|name| (name.parse().unwrap(), files.clone())).into()
    }

    #[test]
    fn only_what_was_edited_since_the_last_build_began_is_built_again() {
        let (old, new) = (at(&[("a", "1"), ("b", "1")]), at(&[("a", "1"), ("b", "2")]));
        let (mut sources, name) = (Sources::default(), "one".parse().unwrap());
        assert_eq!(sources.edited(&name, &old), Some(vec![]), "nothing was built yet");
        sources.begin_build(&name, &old);
        assert!(sources.end_round(&both(&old), both(&old)).is_empty());
        assert_eq!(sources.edited(&name, &old), None);
        assert_eq!(sources.edited(&name, &new), Some(vec![Path::new("b")]));
        assert_eq!(sources.edited(&name, &at(&[("a", "1")])), Some(vec![]), "a file is gone");
        // Edited during a build.
        sources.end_round(&both(&old), both(&new));
        assert_eq!(sources.edited(&name, &new), Some(vec![Path::new("b")]));
    }

    #[test]
    fn builds_that_change_their_own_and_each_others_sources_do_not_go_on_for_ever() {
        let at = |time: u32| both(&at(&[("a", "1"), ("time", &time.to_string())]));
        let is_edited = |sources: &Sources, time| {
            at(time).iter().any(|(name, files)| sources.edited(name, files).is_some())
        };
        let (mut sources, mut rounds) = (Sources::default(), 0);
        while is_edited(&sources, rounds) {
            at(rounds).iter().for_each(|(name, files)| sources.begin_build(name, files));
            let written = sources.end_round(&at(rounds), at(rounds + 1));
            rounds += 1;
            assert_eq!(written.is_empty(), rounds < MAX_REPEATS, "{written:?}");
        }
        assert_eq!(rounds, MAX_REPEATS);
        assert!(is_edited(&sources, rounds + 1), "the next edit is seen");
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
