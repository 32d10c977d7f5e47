//! The journals of replicas that have left their groups.
//!
//! A new replica's journal begins with its membership, and a move may end before a follower has got that far. Without the
//! changes in between, a history would have a gap, and each copy would need all the data again.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::task::spawn_blocking;
use wattle_contracts::id::Digest;
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::following::{Progress, Segment, SourceRole};

use super::ReplicaHost;
use super::journal::Journal;
use crate::followers::Answer;

/// Their folder, among those of the apps' journals.
const FOLDER: &str = ".former";

/// Minimum time for which one is kept.
const KEEP: Duration = Duration::from_secs(600);

impl ReplicaHost {
    /// The folder for the journal of this node's last replica of `instance`.
    pub(super) fn former_journal(&self, instance: &StoreInstance) -> PathBuf {
        self.journals.join(FOLDER).join(Digest::of(instance.to_string().as_bytes()).hex())
    }

    /// Answers a follower with about `size` bytes of the changes after `from` in that journal.
    pub(crate) async fn feed_from_former(
        &self,
        instance: &StoreInstance,
        from: Progress,
        size: usize,
    ) -> Result<Answer> {
        ensure!(!self.is_deleted(instance), "its data was deleted");

        let folder = self.former_journal(instance);
        let last = from.last;
        let read = move || {
            let mut journal = Journal::default();
            journal.open(folder)?;
            journal.after(last, size)
        };
        let segment =
            spawn_blocking(read).await??.map(|changes| Segment::of_changes(from, changes, 0));
        Ok(Answer { role: SourceRole::Replica, head: None, segment })
    }

    pub(super) async fn expire_former_journals(&self) {
        let folder = self.journals.join(FOLDER);
        let expire = move || {
            for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
                let left = entry.metadata().and_then(|folder| folder.modified());
                if !left.is_ok_and(|time| time.elapsed().is_ok_and(|age| age < KEEP)) {
                    // The next expiry tries again.
                    _ = fs::remove_dir_all(entry.path());
                }
            }
        };
        _ = spawn_blocking(expire).await;
    }
}
