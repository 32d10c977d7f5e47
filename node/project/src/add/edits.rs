//! Pending changes to files, which are written only after all have been prepared.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use wattle_contracts::manifest::{MAX_TEXT_FILE, decode, read_limited};

use crate::{Language, ProjectError, embedded};

#[derive(Default)]
pub(super) struct Edits {
    files: BTreeMap<PathBuf, String>,
    /// The folders that are reported instead of their files.
    copies: Vec<PathBuf>,
}

impl Edits {
    /// The text of a file with its pending changes. Lines end with a line feed alone.
    pub(super) fn read(&self, path: &Path) -> Result<String, ProjectError> {
        let text = self.files.get(path).map_or_else(|| read(path), |text| Ok(text.clone()))?;
        Ok(text.replace("\r\n", "\n"))
    }

    /// Replaces the text of a file if it differs, and keeps its line endings.
    pub(super) fn set(&mut self, path: &Path, text: &str) {
        if self.read(path).is_ok_and(|old| old == text) {
            return;
        }
        let is_crlf = read(path).is_ok_and(|old| old.contains("\r\n"));
        self.files
            .insert(path.into(), if is_crlf { text.replace('\n', "\r\n") } else { text.into() });
    }

    /// Reports the changes below `folder` as one.
    pub(super) fn summarize(&mut self, folder: &Path) {
        self.copies.push(folder.into());
    }

    pub(super) fn copy_sdk(&mut self, folder: &Path, language: Language) {
        self.summarize(folder);
        for (path, text) in embedded::sdk(language) {
            self.set(&folder.join(path), text);
        }
    }

    /// The pending files below `folder`, relative to it.
    pub(super) fn below(&self, folder: &Path) -> impl Iterator<Item = (&Path, &String)> {
        self.files
            .iter()
            .filter_map(move |(path, text)| Some((path.strip_prefix(folder).ok()?, text)))
    }

    /// Writes the files, and returns the paths to report.
    pub(super) fn write(self) -> Result<BTreeSet<PathBuf>, ProjectError> {
        // New files come first, so that an interruption leaves no reference to a missing one.
        let (old, new): (Vec<_>, Vec<_>) = self.files.iter().partition(|(path, _)| path.exists());
        let mut changed = BTreeSet::new();
        for (path, text) in new.into_iter().chain(old) {
            replace(path, text.as_bytes())
                .map_err(|why| ProjectError::Unwritable { path: path.clone(), why })?;
            changed.insert(
                self.copies.iter().find(|copy| path.starts_with(copy)).unwrap_or(path).clone(),
            );
        }
        Ok(changed)
    }
}

fn read(path: &Path) -> Result<String, ProjectError> {
    let unreadable = |why| ProjectError::Unreadable { path: path.into(), why };
    if !fs::metadata(path).map_err(unreadable)?.is_file() {
        return Err(unreadable(io::Error::other("it is not a regular file")));
    }
    let bytes =
        File::open(path).and_then(|file| read_limited(file, MAX_TEXT_FILE)).map_err(unreadable)?;
    Ok(decode(&path.display().to_string(), &bytes)?)
}

/// Writes a file atomically, through a symbolic link and with its permissions.
pub(super) fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let path = path.canonicalize().unwrap_or_else(|_| path.into());
    let folder = path.parent().unwrap_or(&path);
    fs::create_dir_all(folder)?;
    let mut file =
        tempfile::Builder::new().permissions(Permissions::from_mode(0o666)).tempfile_in(folder)?;
    if let Ok(old) = fs::metadata(&path) {
        file.as_file().set_permissions(old.permissions())?;
    }
    file.write_all(content)?;
    file.persist(&path)?;
    Ok(())
}
