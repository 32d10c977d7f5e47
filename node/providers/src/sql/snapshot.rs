//! All embedded databases of a provider at one moment. Everything here blocks.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use wattle_node_storage::state::BlobSnapshot;

use super::files::{DATABASE, FILE};
use crate::backends::FileSnapshot;

/// A read transaction on each database, by name. It uses none of the app's connections.
pub struct DatabasesSnapshot(Vec<(String, FileSnapshot)>);

impl DatabasesSnapshot {
    /// Takes a snapshot of the databases in a provider's `folder`. For a replica, that is its applied state.
    pub fn take(folder: &Path) -> Result<Self> {
        // A single database needs no pause of the node's commits.
        let names = names_in(folder)?;
        if names.len() <= 1 {
            let snapshot = Self::begin(folder, &names)?;
            if names_in(folder)? == names {
                return Ok(snapshot);
            }
        }
        BlobSnapshot::take(folder, || Self::begin(folder, &names_in(folder)?)).1
    }

    /// Writes each database to a new SQLite file in `folder`, and returns their names and files. They are not synced.
    pub fn write_to(self, folder: &Path) -> Result<Vec<(String, PathBuf)>> {
        let mut files = Vec::new();
        for (name, copy_to) in self.0 {
            let file = folder.join(format!("{name}.sqlite"));
            copy_to(&file, &mut || Ok(()))
                .with_context(|| format!("can't copy the database `{name}`"))?;
            files.push((name, file));
        }
        Ok(files)
    }

    fn begin(folder: &Path, names: &[String]) -> Result<Self> {
        let mut all = Vec::new();
        for name in names {
            let snapshot = (DATABASE.snapshot)(&folder.join(name).join(FILE))
                .with_context(|| format!("can't copy the database `{name}`"))?;
            all.push((name.clone(), snapshot));
        }
        Ok(Self(all))
    }
}

/// The sorted names of the databases in a provider's `folder`, which may not exist yet.
pub(super) fn names_in(folder: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut names = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.path().join(FILE).exists() {
            names.extend(entry.file_name().into_string());
        }
    }
    names.sort();
    Ok(names)
}
