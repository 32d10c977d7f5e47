//! Remembers the site whose records this node has had, so that it waits for them only once.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use wattle_contracts::id::CellName;
use wattle_node_local::data_dir::{DataDir, replace_file};

/// `site-records` in the data folder. It has the id of that site, and is empty while the node waits.
pub(super) struct SiteWaitFile {
    path: PathBuf,
    site: CellName,
    is_waiting: AtomicBool,
}

impl SiteWaitFile {
    /// The state of a node that starts at `site`. `is_joining` tells whether it joins a mesh, and does not found one. Call
    /// it before the database is created.
    pub(super) fn open(data_dir: &DataDir, site: CellName, is_joining: bool) -> Self {
        let path = data_dir.root().join("site-records");
        let saved = std::fs::read_to_string(&path).ok();
        // The folder of an earlier release, or from a backup, has records but not this file.
        let is_waiting = (is_joining && !data_dir.database().exists())
            || saved.as_ref().is_some_and(|saved| saved != site.as_str());

        let file = Self { path, site, is_waiting: AtomicBool::new(is_waiting) };
        if saved.as_deref() != Some(file.contents()) {
            file.save();
        }
        if is_waiting {
            tracing::info!(
                "this node is new at its site: apps with site values or a maintenance window start \
                 once it has the site's records"
            );
        }
        file
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.is_waiting.load(Ordering::Acquire)
    }

    /// Ends the wait. Blocks.
    pub(super) fn end(&self) {
        self.is_waiting.store(false, Ordering::Release);
        self.save();
        tracing::info!("this node has the records of its site");
    }

    fn contents(&self) -> &str {
        if self.is_waiting() { "" } else { self.site.as_str() }
    }

    /// A node with a full disk still runs.
    fn save(&self) {
        if let Err(error) = replace_file(&self.path, self.contents().as_bytes()) {
            let error = format!("{error:#}");
            tracing::warn!(error, "failed to save whether this node has the records of its site");
        }
    }
}
