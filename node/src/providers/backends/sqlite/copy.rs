//! Copies of databases that are in use.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};

use super::FILE;
use crate::data_dir::make_private_folder;

/// How long a database may be busy with something that lets nobody read it, such as its recovery after a crash.
const BUSY_TIMEOUT: Duration = Duration::from_secs(60);

/// Makes the folder `to` hold the databases that are below `from`, each as it is at one moment.
pub(in crate::providers::backends) fn copy_files(from: &Path, to: &Path) -> Result<()> {
    let mut copied = BTreeSet::new();
    for file in databases(from)? {
        let target = to.join(file.strip_prefix(from)?);
        copy(&file, &target).with_context(|| format!("can't copy {}", file.display()))?;
        copied.insert(target);
    }
    for old in databases(to)?.into_iter().filter(|old| !copied.contains(old)) {
        fs::remove_dir_all(old.parent().unwrap_or(&old))?;
    }
    Ok(())
}

/// SQLite's own file can't be copied while others write to it, and a part of it may be in the log beside it.
fn copy(file: &Path, target: &Path) -> Result<()> {
    let folder = target.parent().unwrap_or(target);
    make_private_folder(folder)?;
    let new = tempfile::Builder::new().prefix(".tmp").tempfile_in(folder)?;
    let from = super::vfs::connect(file)?;
    from.busy_timeout(BUSY_TIMEOUT)?;
    from.execute("VACUUM INTO ?1", [new.path().to_str().context("its path is not UTF-8")?])?;
    File::open(new.path())?.sync_all()?;
    new.persist(target).map_err(|error| error.error)?;
    Ok(File::open(folder)?.sync_all()?)
}

/// The databases of all providers below `root`.
fn databases(root: &Path) -> Result<Vec<PathBuf>> {
    // Of each app, each of its providers, and each database of that.
    let mut folders = vec![root.to_owned()];
    for _ in 0..3 {
        let mut next = Vec::new();
        for folder in folders.iter().filter(|folder| folder.is_dir()) {
            for entry in fs::read_dir(folder)? {
                next.push(entry?.path());
            }
        }
        folders = next;
    }
    Ok(folders.into_iter().map(|folder| folder.join(FILE)).filter(|file| file.is_file()).collect())
}
