//! The stores that a node keeps in files. Checks, repairs, counts and backups work on every format.
//!
//! Everything here blocks.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow, bail};
use wattle_node_local::store_report::Damage;
use wattle_node_storage::state::{IsCancelled, PLAIN_FILES};

use crate::{blobstore, sql};

/// The files of an embedded backend. A store has a folder for each database or container.
pub(crate) struct FileFormat {
    /// Recognizes a file by its path below such a folder. It works in every build.
    pub(crate) classify: fn(&[&str]) -> Option<StoreFile>,
    /// `None` in a build without the backend.
    pub(crate) reader: Option<FolderReader>,
}

/// The operations on the folder of one database or container.
pub(crate) struct FolderReader {
    pub(crate) is_format_of: fn(&Path) -> bool,
    pub(crate) check: fn(&str, &Path, &IsCancelled) -> Result<Vec<Damage>>,
    pub(crate) repair: fn(&str, &Path, &IsCancelled) -> Result<()>,
    pub(crate) count: fn(&Path) -> Result<u64>,
    pub(crate) count_undelivered: fn(&Path) -> Result<u64>,
}

/// A file of a store, classified by the way a backup copies it.
#[derive(Clone, Copy)]
pub enum StoreFile {
    /// It changes in place, and is copied from a snapshot.
    Database(&'static DatabaseFormat),
    /// It belongs to a database and is not copied, but created again. With a format, it proves that the database exists.
    Side(Option<&'static DatabaseFormat>),
    /// It never changes once it has its name. The function checks such a file, given its path.
    Immutable(fn(File, &Path) -> io::Result<()>),
}

/// The backup and the move of a file that changes in place.
pub struct DatabaseFormat {
    /// The name of the file.
    pub file: &'static str,
    /// The name of the file beside it with an XXH3 checksum of each of its pages.
    pub(crate) checksums: &'static str,
    /// Moves committed changes from the log into the file at this path: all of them if the flag is set, or else those that
    /// no reader holds back.
    pub(crate) checkpoint: fn(&Path, bool) -> Result<()>,
    /// Takes a snapshot of the file at this path.
    pub snapshot: fn(&Path) -> Result<FileSnapshot>,
    pub(crate) check_copy: fn(&Path) -> Result<()>,
}

/// Copies a snapshot to a new file. An error of the callback, which is called at each step, aborts the copy.
pub type FileSnapshot = Box<dyn FnOnce(&Path, &mut dyn FnMut() -> Result<()>) -> Result<()> + Send>;

impl StoreFile {
    /// Classifies the file with the path `names` below the folder of a database or container.
    pub fn of(names: &[&str]) -> Option<Self> {
        formats().find_map(|format| (format.classify)(names))
    }

    /// Checks the content of `copy`, a file of this kind that is not in use.
    pub fn check_copy(self, copy: &Path) -> Result<()> {
        match self {
            Self::Database(format) => (format.check_copy)(copy),
            Self::Side(_) => Ok(()),
            Self::Immutable(check) => {
                check(File::open(copy)?, copy).map_err(|_| anyhow!("its header is invalid"))
            }
        }
    }
}

fn formats() -> impl Iterator<Item = &'static FileFormat> {
    [&blobstore::FORMAT, &sql::files::FORMAT].into_iter()
}

/// The databases and containers of a store.
fn folders(root: &Path) -> Result<Vec<(PathBuf, &'static FolderReader)>> {
    let entries = match fs::read_dir(root) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut folders = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        let folder = entry.path();
        let mut readers = formats().filter_map(|format| format.reader.as_ref());
        match readers.find(|format| (format.is_format_of)(&folder)) {
            Some(format) => folders.push((folder, format)),
            None if formats().any(|format| format.reader.is_none()) => {
                bail!("this build of Wattle can't read {}", folder.display())
            }
            // Folders that are being created.
            None => {}
        }
    }
    Ok(folders)
}

/// Reads all data of `store` and returns its damage. Data without checksums gets them.
pub fn check_files(store: &str, root: &Path, is_cancelled: &IsCancelled) -> Result<Vec<Damage>> {
    let mut damage = Vec::<Damage>::new();
    let mut failure = None::<anyhow::Error>;
    for (folder, format) in folders(root)? {
        match (format.check)(store, &folder, is_cancelled) {
            Ok(found) => damage.extend(found),
            Err(error) if is_cancelled() => return Err(error),
            Err(error) => failure = failure.or(Some(error)),
        }
    }

    // One damaged database stops a replica's replay. The others then can't be checked, which must not hide the cause.
    match failure {
        Some(error) if !damage.iter().any(|found| found.is_lossy) => Err(error),
        _ => Ok(damage),
    }
}

/// Removes the damaged objects and databases of `store`.
pub fn repair_files(store: &str, root: &Path, is_cancelled: &IsCancelled) -> Result<()> {
    folders(root)?
        .iter()
        .try_for_each(|(folder, format)| (format.repair)(store, folder, is_cancelled))
}

/// The files of the store's databases that have any content, relative to its folder `root`.
pub fn database_files(root: &Path) -> io::Result<Vec<String>> {
    // A blob store has no databases, and any number of containers.
    let folders = fs::read_dir(root)?.flatten();
    let folders = folders.take_while(|folder| !folder.path().join(PLAIN_FILES).exists());

    Ok(folders
        .filter_map(|folder| folder.file_name().into_string().ok())
        .filter(|name| !name.starts_with('.'))
        .map(|name| format!("{name}/{}", sql::files::FILE))
        .filter(|file| fs::metadata(root.join(file)).is_ok_and(|found| found.len() > 0))
        .collect())
}

/// The number of messages that wait in the outboxes of a store.
pub fn count_undelivered(root: &Path) -> Result<u64> {
    folders(root)?.iter().map(|(folder, format)| (format.count_undelivered)(folder)).sum()
}

/// The number of rows or objects.
pub fn count_entries(root: &Path) -> Result<u64> {
    folders(root)?.iter().map(|(folder, format)| (format.count)(folder)).sum()
}
