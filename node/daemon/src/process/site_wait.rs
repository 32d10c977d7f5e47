//! Remembers the site whose records this node has had, so that it waits for them only once.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use wattle_contracts::id::CellName;
use wattle_mesh_core::records::Arrival;
use wattle_node_local::data_dir::{DataDir, replace_file};

/// `site-records` in the data folder. It has the id of that site, and is empty while the node waits.
pub(super) struct SiteWaitFile {
    path: PathBuf,
    site: CellName,
    is_joining: bool,
    is_waiting: AtomicBool,
}

impl SiteWaitFile {
    /// The state of a node that starts at `site`. `is_joining` tells whether it has an invitation or the address of a
    /// member. Call it before the database is created.
    pub(super) fn open(data_dir: &DataDir, site: CellName, is_joining: bool) -> Self {
        let path = data_dir.root().join("site-records");
        let has_records = data_dir.database().exists();
        // The folder of an earlier release, or from a backup, has records but not this file.
        let saved = std::fs::read_to_string(&path).ok().filter(|_| has_records);
        let is_waiting = match &saved {
            Some(saved) => saved != site.as_str(),
            None => !has_records,
        };

        let file = Self { path, site, is_joining, is_waiting: AtomicBool::new(is_waiting) };
        // The name of a former site stays until the records have shown whether the node must wait.
        if saved.is_none() {
            file.save();
        }
        file
    }

    /// The file still names a site that the node has left.
    pub(super) fn arrival(&self) -> Arrival {
        let saved = std::fs::read_to_string(&self.path).ok().and_then(|saved| saved.parse().ok());
        match saved {
            Some(former) if former != self.site => Arrival::From(former),
            _ if self.is_joining => Arrival::Joining,
            _ => Arrival::Unguided,
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.is_waiting.load(Ordering::Acquire)
    }

    /// Begins or ends the wait. Blocks.
    pub(super) fn set_waiting(&self, is_waiting: bool) {
        let may_be_founder = self.arrival() == Arrival::Unguided;
        self.is_waiting.store(is_waiting, Ordering::Release);
        self.save();
        if is_waiting && may_be_founder {
            tracing::debug!("this node may be founding its mesh, or be new at its site");
        } else if is_waiting {
            tracing::info!(
                "this node is new at its site: apps with site values or a maintenance window start \
                 once it has the site's records"
            );
        } else {
            tracing::info!("this node has the records of its site");
        }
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
