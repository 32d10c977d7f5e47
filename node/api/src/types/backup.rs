//! Backups of a running node's data folder.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::NodeId;

/// A request to back up the node's data folder.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupRequest {
    /// The absolute path of a folder on the node's machine.
    pub to: PathBuf,
}

/// One line of the response to a [`BackupRequest`]. The last one has the outcome.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackupLine {
    /// The backup is in progress.
    Copied(Progress),
    /// The backup is complete.
    Done {
        /// The node whose folder was copied.
        node: NodeId,
        /// Nodes of version 0.2 neither verify a backup nor send this.
        #[serde(default)]
        verified: bool,
    },
    /// The backup has failed.
    Failed {
        /// The error message.
        why: String,
    },
}

/// The progress of a backup or a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Whether files are counted, rather than rows of the database.
    pub files: bool,
    /// The number of files or rows that are finished.
    pub done: u64,
    /// The total number.
    pub of: u64,
}

impl Progress {
    /// The progress after `done` files.
    pub fn of_files(done: usize, of: usize) -> Self {
        Self { files: true, done: done as u64, of: of as u64 }
    }
}
