//! The file that marks a folder as a backup, or as an unfinished restore.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use wattle_contracts::id::{Digest, NodeId};
use wattle_node_local::data_dir::{BACKUP, replace_file};

use super::files::unless_missing;

/// The two texts of version 0.2.
const INCOMPLETE: &str = "A part of a backup: run wattle backup, or wattle restore, again.\n";
const UNLISTED: &str =
    "A backup of a data folder of Wattle: wattle restore makes one of it again.\n";

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Marker {
    /// A complete backup.
    Backup(Manifest),
    /// A restore that is creating these entries of the folder.
    Restoring(BTreeSet<PathBuf>),
    /// A folder whose first backup with a manifest has not finished.
    #[serde(skip)]
    Incomplete,
    /// A complete backup of version 0.2, which has no manifest.
    #[serde(skip)]
    Unlisted,
    /// A marker that is damaged or of a later version, with the reason.
    #[serde(skip)]
    Unreadable(String),
}

/// The content of a backup.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) node: NodeId,
    /// Paths are relative to the backup.
    pub(super) files: BTreeMap<PathBuf, Digest>,
}

impl Marker {
    /// The marker of `folder`, if it has one.
    pub(super) fn read(folder: &Path) -> Result<Option<Self>> {
        let path = folder.join(BACKUP);
        let bytes = unless_missing(fs::read(&path));
        let bytes = bytes.with_context(|| format!("can't read {}", path.display()))?;
        Ok(bytes.map(|bytes| Self::parse(&bytes)))
    }

    fn parse(bytes: &[u8]) -> Self {
        if bytes == INCOMPLETE.as_bytes() {
            return Self::Incomplete;
        }
        if bytes == UNLISTED.as_bytes() {
            return Self::Unlisted;
        }
        let stays_inside = |path: &PathBuf| {
            let is_name = |part| matches!(part, Component::Normal(_));
            path.file_name().is_some() && path.components().all(is_name)
        };
        match serde_json::from_slice(bytes) {
            Ok(Self::Backup(manifest)) if manifest.files.keys().all(stays_inside) => {
                Self::Backup(manifest)
            }
            Ok(Self::Restoring(names)) if names.iter().all(stays_inside) => Self::Restoring(names),
            Ok(_) => Self::Unreadable("it lists a path outside the folder".into()),
            Err(error) => Self::Unreadable(error.to_string()),
        }
    }

    /// Replaces the marker of `folder` atomically.
    pub(super) fn write(&self, folder: &Path) -> Result<()> {
        let text = match self {
            Self::Incomplete => INCOMPLETE.to_owned(),
            listed => serde_json::to_string_pretty(listed).context("can't list the files")? + "\n",
        };
        replace_file(&folder.join(BACKUP), text.as_bytes())
    }
}
