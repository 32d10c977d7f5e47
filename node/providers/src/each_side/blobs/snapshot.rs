//! The objects of an each-side replica at one moment: a snapshot of their names, and one that keeps their bytes.

use std::collections::VecDeque;

use anyhow::{Context as _, Result};
use wattle_node_storage::state::KeySnapshot;

use super::{BYTES, CONTAINERS, MergingBlobs, Outcome, Stored};
use crate::blobstore::{ObjectSnapshot, SnapshotEntry};

pub(super) struct MergingSnapshot {
    replica: MergingBlobs,
    names: KeySnapshot,
    bytes: Box<dyn ObjectSnapshot>,
}

impl MergingSnapshot {
    pub(super) async fn take(replica: &MergingBlobs) -> Outcome<Self> {
        // In this order: bytes are written before their name, and outlast it by a minute.
        let names = replica.names.values.snapshot(&replica.names.id.to_string()).await?;
        let bytes = replica.files.snapshot().await?;
        Ok(Self { replica: replica.clone(), names, bytes })
    }
}

impl ObjectSnapshot for MergingSnapshot {
    fn walk(
        mut self: Box<Self>,
        visit: &mut dyn FnMut(SnapshotEntry<'_>) -> Result<()>,
    ) -> Result<()> {
        // The keys of the containers sort before all objects.
        let mut unvisited = VecDeque::new();
        let mut container = String::new();
        while let Some(((bucket, name), entry)) = self.names.next_key()? {
            if bucket == CONTAINERS {
                unvisited.push_back(name);
                continue;
            }

            if bucket != container {
                container = bucket;
                while let Some(empty) = unvisited.pop_front_if(|next| *next < container) {
                    visit(SnapshotEntry::Container(&empty))?;
                }
                // It may have no key: an object outlasts the deletion of its container on another side.
                unvisited.pop_front_if(|next| *next == container);
                visit(SnapshotEntry::Container(&container))?;
            }

            let stored =
                Stored::of(&entry.value).with_context(|| format!("`{name}` is not an object"))?;
            let read = self.bytes.read(BYTES, &stored.file());
            let (size, data) = read.map_err(|error| self.replica.unreadable(&name, error))?;
            visit(SnapshotEntry::Object { container: &container, name, size, data })?;
        }
        unvisited.iter().try_for_each(|empty| visit(SnapshotEntry::Container(empty)))
    }
}
