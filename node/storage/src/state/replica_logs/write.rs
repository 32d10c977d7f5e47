//! One change of a replica's log. Successive changes merge, so that an entry which is compacted in time is never inserted.

use std::sync::Arc;

use anyhow::{Result, ensure};
use redb::{ReadableTable as _, WriteTransaction};
use serde::{Deserialize, Serialize};
use wattle_contracts::consensus::Entry;
use wattle_contracts::id::ComponentId;
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire;
use wattle_mesh_core::consensus::{DiskWrite, Meta, Standing, Timeline};

use super::{
    Head, Progress, REPLICAS, ReplicaName, entry_key, head_key, stamp_key, time_key, timeline_key,
};
use crate::state::Stamp;

/// The driver's metadata, saved together with a log.
#[derive(Debug, Default)]
pub struct LogNotes {
    /// The stamp of the last flush.
    pub stamp: Option<Arc<Stamp>>,
    /// The time of the last write, if that has changed.
    pub last_write: Option<UnixMillis>,
    /// The timeline, if that has changed.
    pub timeline: Option<Timeline>,
}

/// An atomic change of a replica's log. Its encoding is part of the format of the database's tail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogWrite {
    name: ReplicaName,
    pub(super) meta: Meta,
    /// The end of the log, after its base and up to `last`. Earlier entries stay as they are.
    pub(super) entries: Vec<Entry>,
    pub(super) last: u64,
    pub(super) stamp: Option<Stamp>,
    pub(super) last_write: Option<UnixMillis>,
    /// A write with a timeline never waits in the tail.
    #[serde(skip)]
    pub(super) timeline: Option<Timeline>,
    /// Whether the replica was retired on the way, which ends the time of its last write.
    #[serde(skip)]
    has_retired: bool,
}

impl LogWrite {
    /// The change that makes all `writes`; `None` if there are none.
    pub fn new(name: ReplicaName, writes: Vec<DiskWrite>, notes: LogNotes) -> Option<Self> {
        let mut writes = writes.into_iter().map(|DiskWrite { meta, entries, last, .. }| Self {
            name: name.clone(),
            has_retired: meta.standing == Standing::Retired,
            meta,
            entries,
            last,
            stamp: None,
            last_write: None,
            timeline: None,
        });
        let mut merged = writes.next()?;
        merged.drop_compacted();
        writes.for_each(|next| merged.merge(next));

        let LogNotes { stamp, last_write, timeline } = notes;
        Some(Self { stamp: stamp.map(Arc::unwrap_or_clone), last_write, timeline, ..merged })
    }

    /// The name of its replica's data.
    pub(in crate::state) fn storage(&self) -> &ComponentId {
        &self.name.storage
    }

    /// The store of its replica.
    pub(super) fn store(&self) -> &ComponentId {
        &self.name.store
    }

    /// Adds the `next` change of the same replica.
    pub(in crate::state) fn merge(&mut self, mut next: Self) {
        let replaced = next.entries.first().map_or(next.last + 1, |first| first.position.index);
        self.entries.truncate(self.entries.partition_point(|it| it.position.index < replaced));
        self.entries.append(&mut next.entries);

        *self = Self {
            entries: std::mem::take(&mut self.entries),
            last_write: next.last_write.or(self.last_write),
            timeline: next.timeline.take().or(self.timeline.take()),
            has_retired: next.has_retired || self.has_retired,
            ..next
        };
        self.drop_compacted();
    }

    fn drop_compacted(&mut self) {
        let base = self.meta.base.position.index;
        self.entries.drain(..self.entries.partition_point(|it| it.position.index <= base));
    }

    pub(super) fn check(&self) -> Result<()> {
        let storage = self.storage();
        ensure!(
            self.meta.base.position.index <= self.last,
            "the log of `{storage}` ends before its base"
        );
        Ok(())
    }

    /// Makes the change in the database.
    pub(in crate::state) fn apply(&self, transaction: &WriteTransaction) -> Result<()> {
        let storage = self.storage().to_string();
        let mut table = transaction.open_table(REPLICAS)?;
        let head = head_key(&storage);
        // The range of the entries that the table may have.
        let (base, end, before) = match table.get(&*head)?.map(|row| wire::decode(row.value())) {
            Some(Ok(Head::V1 { meta, last, .. })) => {
                (meta.base.position.index, last, Some(Progress::of(&meta)))
            }
            _ => (0, u64::MAX - 1, None),
        };

        for (after, upto) in [(base, self.meta.base.position.index.min(end)), (self.last, end)] {
            if after < upto {
                let first = entry_key(&storage, after + 1);
                let stop = entry_key(&storage, upto + 1);
                table.retain_in(&*first..&*stop, |_, _| false)?;
            }
        }
        for entry in &self.entries {
            let key = entry_key(&storage, entry.position.index);
            table.insert(&*key, wire::encode(entry)?.as_slice())?;
        }

        if let Some(time) = self.last_write {
            table.insert(&*time_key(&storage), wire::encode(&time)?.as_slice())?;
        } else if self.has_retired {
            table.remove(&*time_key(&storage))?;
        }
        if let Some(timeline) = &self.timeline {
            table.insert(&*timeline_key(&storage), wire::encode(timeline)?.as_slice())?;
        }
        let progress = Progress::of(&self.meta);
        if before.as_ref() != Some(&progress) {
            let key = stamp_key(&storage);
            match &self.stamp {
                Some(stamp) => table.insert(&*key, wire::encode(&(progress, stamp))?.as_slice())?,
                None => table.remove(&*key)?,
            };
        }

        let saved = Head::V1 { name: self.name.clone(), meta: self.meta.clone(), last: self.last };
        table.insert(&*head, wire::encode(&saved)?.as_slice())?;
        Ok(())
    }
}
