//! The files bundled with a component: a read-only tree in memory.

use std::collections::BTreeMap;

use bytes::Bytes;

/// Maximum number of files per component.
pub const MAX_FILES: usize = 100_000;

/// Maximum nesting depth of folders.
pub const MAX_DEPTH: usize = 64;

/// The files and folders of a component.
#[derive(Debug)]
pub struct Files {
    /// The digest of the signed file that contained them.
    digest: [u8; 32],
    /// The first entry is the root folder.
    entries: Vec<FileEntry>,
}

/// The index of a file or folder in its [`Files`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EntryId(pub(crate) usize);

#[derive(Debug)]
pub(crate) enum FileEntry {
    File(Bytes),
    Folder(BTreeMap<String, EntryId>),
}

/// A failure to resolve a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NotFound {
    Missing,
    /// The path continues after a file.
    NoFolder,
    /// The path escapes its starting folder.
    Outside,
}

/// An unusable folder of files that comes with a component.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilesError {
    /// It has this many files, which is too many.
    #[error("there are {0} files, but at most {max} are accepted", max = MAX_FILES)]
    TooMany(usize),
    /// This path is invalid, or conflicts with another.
    #[error("{0:?} is not a valid path, or conflicts with another file")]
    Path(String),
    /// The component has several folders.
    #[error("it has more than one folder of files")]
    SeveralFolders,
}

impl Files {
    /// The root folder.
    pub(crate) const ROOT: EntryId = EntryId(0);

    /// Builds the tree from a map of paths to contents.
    pub fn new(digest: [u8; 32], all: &BTreeMap<&str, &[u8]>) -> Result<Self, FilesError> {
        if all.len() > MAX_FILES {
            return Err(FilesError::TooMany(all.len()));
        }
        let mut files = Self { digest, entries: vec![FileEntry::Folder(BTreeMap::new())] };
        for (path, content) in all {
            let added = files.add(path, content);
            added.ok_or_else(|| FilesError::Path((*path).into()))?;
        }
        Ok(files)
    }

    /// The digest of the signed file that contained them.
    pub fn digest(&self) -> &[u8; 32] {
        &self.digest
    }

    pub(crate) fn entry(&self, id: EntryId) -> Result<&FileEntry, NotFound> {
        self.entries.get(id.0).ok_or(NotFound::Missing)
    }

    /// The entries of the folder `id`.
    pub(crate) fn folder(&self, id: EntryId) -> Result<&BTreeMap<String, EntryId>, NotFound> {
        match self.entry(id)? {
            FileEntry::Folder(names) => Ok(names),
            FileEntry::File(_) => Err(NotFound::NoFolder),
        }
    }

    /// Resolves `path` relative to the folder `from`.
    pub(crate) fn find(&self, from: EntryId, path: &str) -> Result<EntryId, NotFound> {
        if path.starts_with('/') {
            return Err(NotFound::Outside);
        }
        let mut at = from;
        let mut above = Vec::new();
        for name in path.split('/') {
            let names = self.folder(at)?;
            match name {
                "" | "." => {}
                ".." => at = above.pop().ok_or(NotFound::Outside)?,
                name => {
                    above.push(at);
                    at = *names.get(name).ok_or(NotFound::Missing)?;
                }
            }
        }
        Ok(at)
    }

    fn add(&mut self, path: &str, content: &[u8]) -> Option<()> {
        let names: Vec<&str> = path.splitn(MAX_DEPTH + 1, '/').collect();
        if names.iter().any(|name| ["", ".", ".."].contains(name) || name.contains('/')) {
            return None;
        }
        let (file, folders) = names.split_last()?;
        let mut at = Self::ROOT;
        for name in folders {
            at = match self.folder(at).ok()?.get(*name).copied() {
                Some(known) => known,
                None => self.insert(at, name, FileEntry::Folder(BTreeMap::new()))?,
            };
        }
        self.insert(at, file, FileEntry::File(Bytes::copy_from_slice(content))).map(drop)
    }

    /// Adds an entry. `None` if `folder` is a file, or already has this name.
    fn insert(&mut self, folder: EntryId, name: &str, entry: FileEntry) -> Option<EntryId> {
        let id = EntryId(self.entries.len());
        let FileEntry::Folder(names) = self.entries.get_mut(folder.0)? else { return None };
        if names.insert(name.to_owned(), id).is_some() {
            return None;
        }
        self.entries.push(entry);
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Files whose content is their own path.
    fn files(paths: &[&str]) -> Result<Files, FilesError> {
        Files::new([0; 32], &paths.iter().map(|path| (*path, path.as_bytes())).collect())
    }

    fn read(files: &Files, from: EntryId, path: &str) -> Result<String, NotFound> {
        Ok(match files.entry(files.find(from, path)?)? {
            FileEntry::File(content) => String::from_utf8(content.to_vec()).unwrap(),
            FileEntry::Folder(names) => format!("{:?}", names.keys()),
        })
    }

    #[test]
    fn paths_resolve_as_on_a_disk_and_never_escape_the_root() {
        let files = files(&["a/b/c.txt", "a/d", "é f"]).unwrap();
        for (path, expected) in [
            (".", Ok(r#"["a", "é f"]"#)),
            ("a/", Ok(r#"["b", "d"]"#)),
            ("./a//b/../b/c.txt", Ok("a/b/c.txt")),
            ("é f", Ok("é f")),
            ("A", Err(NotFound::Missing)),
            ("none/../a/d", Err(NotFound::Missing)),
            ("a/d/", Err(NotFound::NoFolder)),
            ("a/d/..", Err(NotFound::NoFolder)),
            ("a/../..", Err(NotFound::Outside)),
            ("/a", Err(NotFound::Outside)),
        ] {
            assert_eq!(read(&files, Files::ROOT, path), expected.map(Into::into), "{path}");
        }
        let b = files.find(Files::ROOT, "a/b").unwrap();
        assert_eq!(read(&files, b, "c.txt"), Ok("a/b/c.txt".into()));
        assert_eq!(read(&files, b, "../d"), Err(NotFound::Outside));
    }

    #[test]
    fn files_that_no_folder_can_have_are_refused() {
        let deep = |folders| "a/".repeat(folders) + "b";
        assert!(files(&[&deep(MAX_DEPTH)]).is_ok());
        let too_deep = deep(MAX_DEPTH + 1);
        let all: [&[&str]; 6] = [&[""], &["/a"], &["a/../b"], &["a/"], &["a", "a/b"], &[&too_deep]];
        for paths in all {
            assert!(
                files(paths).unwrap_err().to_string().contains("is not a valid path"),
                "{paths:?}"
            );
        }
    }

    proptest! {
        #[test]
        fn each_file_that_is_accepted_is_found_by_its_path(
            paths in proptest::collection::vec("[abc]{1,2}(/[abc.]{1,2}){0,3}", 0..6),
        ) {
            let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
            if let Ok(files) = files(&paths) {
                for path in paths {
                    prop_assert_eq!(read(&files, Files::ROOT, path), Ok(path.to_owned()));
                }
            }
        }
    }
}
