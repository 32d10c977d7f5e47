//! Remembers the syncs that have failed.
//!
//! Linux counts the writes of a failed sync as done, so the next one succeeds without them. Only a replay of the log writes them
//! again, which a restart begins. The log is kept until then.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The files and folders of one replica whose sync has failed since it was opened or cleared.
#[derive(Default)]
pub(super) struct Syncs(BTreeSet<PathBuf>);

impl Syncs {
    /// Passes on the `outcome` of a sync of `path`.
    pub(super) fn check(&mut self, path: &Path, outcome: io::Result<()>) -> io::Result<()> {
        outcome.inspect_err(|error| {
            if self.0.insert(path.to_owned()) {
                let path = path.display();
                tracing::error!(%path, %error, "the disk may have lost a write of a blob store: check it, and restart the node");
            }
        })
    }

    /// Fails as damage if a sync of `file` has failed.
    pub(super) fn require_intact(&self, file: &Path) -> io::Result<()> {
        if self.0.contains(file) {
            let why = "its disk has lost a write: restart the node";
            return Err(io::Error::new(ErrorKind::InvalidData, why));
        }
        Ok(())
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.0.is_empty()
    }
}
