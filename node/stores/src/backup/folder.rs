//! A backup's folder, and the replacement of one backup in it by the next.
//!
//! New and changed files are written to a staging folder. Writing the new manifest there commits the backup. Then the files
//! are moved into place, and the manifest last. An interruption before the commit leaves the previous backup untouched;
//! after it, a restore reads each file wherever it is, and the next backup finishes the move.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use wattle_node_local::data_dir::{BACKUP, make_private_folder};

use super::files::{self, unless_missing};
use super::kind::Kind;
use super::marker::{Manifest, Marker};

/// The staging folder. Version 0.2 ignores names that begin with `.tmp`.
const STAGING: &str = ".tmp-wattle-backup";

/// A locked folder that holds a backup, or is to hold one.
pub(super) struct Folder {
    root: PathBuf,
    staging: PathBuf,
    _lock: File,
}

impl Folder {
    pub(super) fn for_writing(root: &Path) -> Result<Self> {
        Ok(Self::new(root, files::lock(root, File::try_lock)?))
    }

    pub(super) fn for_reading(root: &Path) -> Result<Self> {
        Ok(Self::new(root, files::lock(root, File::try_lock_shared)?))
    }

    fn new(root: &Path, lock: File) -> Self {
        Self { root: root.to_owned(), staging: root.join(STAGING), _lock: lock }
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// The place of a new or changed file until the backup is committed.
    pub(super) fn staged(&self, file: &Path) -> PathBuf {
        self.staging.join(file)
    }

    /// The manifest of a backup that is committed, but not completely moved into place.
    pub(super) fn committed(&self) -> Result<Option<Manifest>> {
        // A backup of version 0.2 stays valid until its marker is withdrawn.
        if matches!(Marker::read(&self.root)?, Some(Marker::Unlisted)) {
            return Ok(None);
        }
        match Marker::read(&self.staging)? {
            Some(Marker::Backup(manifest)) => Ok(Some(manifest)),
            _ => Ok(None),
        }
    }

    /// Finishes a committed backup, if there is one. Files of an uncommitted one stay staged for reuse.
    pub(super) fn recover(&self) -> Result<()> {
        if let Some(manifest) = self.committed()? {
            return self.install(&manifest);
        }
        let stale = self.staging.join(BACKUP);
        let removed = unless_missing(fs::remove_file(&stale));
        removed.map(drop).with_context(|| format!("can't delete {}", stale.display()))
    }

    /// Makes `manifest` the folder's backup. Each of its files must be staged, or in place and not staged.
    pub(super) fn commit(&self, manifest: Manifest) -> Result<()> {
        files::sync_folders(&self.staging, manifest.files.keys())?;
        File::open(&self.root)?.sync_all()?;
        Marker::Backup(manifest).write(&self.staging)?;
        if matches!(Marker::read(&self.root)?, Some(Marker::Unlisted)) {
            Marker::Incomplete.write(&self.root)?;
        }
        Ok(())
    }

    fn install(&self, manifest: &Manifest) -> Result<()> {
        let mut obsolete = self.previous_files()?;
        obsolete.retain(|file| !manifest.files.contains_key(file));
        for file in &obsolete {
            let path = self.root.join(file);
            unless_missing(fs::remove_file(&path))
                .with_context(|| format!("can't delete {}", path.display()))?;
        }
        for folder in files::folders_of(&obsolete) {
            // Fails unless it is empty.
            let _ = fs::remove_dir(self.root.join(folder));
        }
        manifest.files.keys().try_for_each(|file| self.move_into_place(file))?;
        files::sync_folders(&self.root, manifest.files.keys().chain(&obsolete))?;
        self.move_into_place(Path::new(BACKUP))?;
        File::open(&self.root)?.sync_all()?;
        self.discard_staged()
    }

    fn move_into_place(&self, file: &Path) -> Result<()> {
        let (from, to) = (self.staged(file), self.root.join(file));
        let rename = || {
            if !from.try_exists()? {
                return Ok(());
            }
            to.parent().map_or(Ok(()), make_private_folder)?;
            fs::rename(&from, &to)
        };
        rename().with_context(|| format!("can't write {}", to.display()))
    }

    /// The files that the previous backup wrote. Without a manifest, those whose names only Wattle uses.
    fn previous_files(&self) -> Result<Vec<PathBuf>> {
        if let Some(Marker::Backup(manifest)) = Marker::read(&self.root)? {
            return Ok(manifest.files.into_keys().collect());
        }
        let is_own_folder = |path: &Path| {
            let own = ["artifacts", "audit", "logs", "providers"];
            path.iter().next().is_none_or(|first| own.iter().any(|name| first == *name))
        };
        let mut found = files::list(&self.root, &|path| !is_own_folder(path))?;
        found.retain(|file| !matches!(Kind::of(file), Kind::Other));
        Ok(found)
    }

    /// Deletes the staging folder. It must not hold a committed backup.
    pub(super) fn discard_staged(&self) -> Result<()> {
        let removed = unless_missing(fs::remove_dir_all(&self.staging));
        removed.map(drop).with_context(|| format!("can't delete {}", self.staging.display()))
    }
}
