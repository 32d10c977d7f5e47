//! Checks, repairs and counts the stores that a node keeps in files: SQL databases and blob containers.
//!
//! Each function takes the folder of one store, and blocks.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Result, bail};
use wattle_node_local::store_report::Damage;
use wattle_node_storage::state::IsCancelled;

/// One kind of folder in a store.
struct Format {
    is_format_of: fn(&Path) -> bool,
    check: fn(&str, &Path, &IsCancelled) -> Result<Vec<Damage>>,
    repair: fn(&str, &Path, &IsCancelled) -> Result<()>,
    count: fn(&Path) -> Result<u64>,
}

const FORMATS: &[Format] = &[
    #[cfg(feature = "files")]
    Format {
        is_format_of: |folder| folder.join(wattle_node_storage::state::PLAIN_FILES).is_file(),
        check: crate::blobstore::files::check,
        repair: |_, folder, is_cancelled| crate::blobstore::files::repair(folder, is_cancelled),
        count: crate::blobstore::files::count_objects,
    },
    #[cfg(feature = "sqlite")]
    Format {
        is_format_of: crate::sql::sqlite::is_database,
        check: crate::sql::sqlite::check,
        repair: crate::sql::sqlite::repair,
        count: crate::sql::sqlite::count_rows,
    },
];

/// The databases and containers of a store.
fn folders(root: &Path) -> Result<Vec<(PathBuf, &'static Format)>> {
    let entries = match fs::read_dir(root) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut folders = Vec::new();
    for entry in entries {
        let folder = entry?.path();
        match FORMATS.iter().find(|format| (format.is_format_of)(&folder)) {
            Some(format) => folders.push((folder, format)),
            None if FORMATS.len() < 2 => {
                bail!("this build of Wattle can't read {}", folder.display())
            }
            // Drafts, and what is being created.
            None => {}
        }
    }
    Ok(folders)
}

/// Reads all data of `store` and returns its damage. Data without checksums gets them.
pub fn check_files(store: &str, root: &Path, is_cancelled: &IsCancelled) -> Result<Vec<Damage>> {
    let mut damage = Vec::new();
    for (folder, format) in folders(root)? {
        damage.extend((format.check)(store, &folder, is_cancelled)?);
    }
    Ok(damage)
}

/// Removes the damaged objects and databases of `store`.
pub fn repair_files(store: &str, root: &Path, is_cancelled: &IsCancelled) -> Result<()> {
    folders(root)?
        .iter()
        .try_for_each(|(folder, format)| (format.repair)(store, folder, is_cancelled))
}

/// The number of rows or objects.
pub fn count_entries(root: &Path) -> Result<u64> {
    folders(root)?.iter().map(|(folder, format)| (format.count)(folder)).sum()
}
