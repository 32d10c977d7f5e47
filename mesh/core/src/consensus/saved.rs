//! The state of a replica on disk.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use wattle_contracts::consensus::{Base, Entry, EntryKind, Lineage};

use super::Timeline;
use super::work::joined;
use crate::following::without_stamps;

/// All that a replica has on disk, apart from the data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Saved {
    /// Its metadata.
    pub meta: Meta,
    /// The entries after the base.
    pub entries: Vec<Entry>,
}

/// The identity of a replica, and its progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    /// Its place in its life cycle.
    pub standing: Standing,
    /// The lineage of its data.
    pub lineage: Lineage,
    /// A later lineage that it has heard of.
    pub fenced_by: Option<Lineage>,
    /// Its Raft id.
    pub id: u64,
    /// Whether it never serves the store.
    pub is_tiebreaker: bool,
    /// Raft's current term.
    pub term: u64,
    /// Its vote in that term.
    pub vote: u64,
    /// An index that is committed.
    pub commit: u64,
    /// The index up to which the data on disk has all effects. It may have later ones.
    pub applied: u64,
    /// The index from which the data is whole again after a copy. For data that is not whole, it is beyond the log.
    pub whole_from: u64,
    /// The index of the last entry with an effect that has left the log.
    pub last_effect: u64,
    /// The start of the log.
    pub base: Base,
    /// The terms of the log. Wattle 0.3 has no such field, so a driver saves it separately.
    #[serde(skip)]
    pub timeline: Timeline,
}

/// The place of a replica in its life cycle.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// The node has never had a replica.
    #[default]
    Absent,
    /// It has accepted an invitation, and has no data.
    Joining,
    /// It copies the data. It votes by its old log, which can't win an election.
    Copying {
        /// The point from which the log continues the copy.
        base: Base,
        /// The start of the next piece; `None` until the old data has made way.
        cursor: Option<Vec<u8>>,
    },
    /// It has the data and the log.
    Member,
    /// It has given up its Raft id for good, and keeps its data until a leader is found.
    Detached {
        /// Whether the data is complete and sound.
        has_data: bool,
        /// Whether the log may not fit the data, as after a restore.
        is_restored: bool,
    },
    /// It deletes its data.
    Leaving {
        /// Whether the data is first set aside.
        sets_aside: bool,
    },
    /// It has deleted its data.
    Retired,
    /// Wattle 0.3 was turning it into an unreplicated store. It is loaded as a member.
    Dissolving,
    /// Wattle 0.3 has turned it into an unreplicated store.
    Dissolved,
}

/// One atomic change of a replica's [`Saved`] state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskWrite {
    /// Its number, which grows with each write.
    pub number: u64,
    /// The new metadata. Entries up to its base are deleted.
    pub meta: Meta,
    /// The entries to insert or replace.
    pub entries: Vec<Entry>,
    /// The index of the last entry. Later ones are deleted.
    pub last: u64,
}

impl Standing {
    /// Whether the data under the store's name is a replica's, so that the embedded backend must not use it.
    pub fn owns_data(&self) -> bool {
        !matches!(self, Self::Absent | Self::Retired | Self::Dissolved)
    }

    /// Whether the log counts on the data that was last flushed, so that the driver must prove it before it is opened.
    pub fn relies_on_data(&self) -> bool {
        matches!(
            self,
            Self::Member
                | Self::Dissolving
                | Self::Copying { cursor: Some(_), .. }
                | Self::Detached { has_data: true, is_restored: false }
        )
    }
}

impl Meta {
    /// Whether it differs from `earlier` only in its progress: it is the same member, with the same vote.
    pub fn continues(&self, earlier: &Self) -> bool {
        let advanced = Self {
            commit: self.commit,
            applied: self.applied,
            last_effect: self.last_effect,
            base: self.base.clone(),
            ..earlier.clone()
        };
        self.standing == Standing::Member && *self == advanced
    }

    /// Whether it drops the log of `earlier` without applying it, although the store may lack writes of that log.
    pub fn abandons(&self, earlier: &Self) -> bool {
        let base = self.base.position.index;
        let skips_entries = base > earlier.applied.max(earlier.base.position.index);
        let is_unsound = self.whole_from > base;
        let is_leaving = matches!(self.standing, Standing::Leaving { .. });
        is_leaving && self.fenced_by.is_some() && is_unsound && skips_entries
    }

    /// Takes the vote of a replica that was restored from a backup: it may have forgotten votes and entries.
    pub fn mark_restored(&mut self) {
        let has_data = match self.standing {
            Standing::Member | Standing::Dissolving => self.applied >= self.whole_from,
            Standing::Detached { has_data, .. } => has_data,
            Standing::Joining | Standing::Copying { .. } => false,
            _ => return,
        };
        self.standing = Standing::Detached { has_data, is_restored: true };
    }

    /// The same if the backup has the log and the data from one moment. The log then still continues the data, and may have
    /// acknowledged writes that the data lacks.
    pub fn mark_restored_with_log(&mut self) {
        let did_fit = !matches!(self.standing, Standing::Detached { is_restored: true, .. });
        self.mark_restored();
        if let Standing::Detached { is_restored, .. } = &mut self.standing {
            *is_restored = !did_fit;
        }
    }

    /// The state of a replica with this metadata whose entries can't be read.
    pub fn without_log(mut self) -> Saved {
        if self.standing.owns_data() {
            self.standing = Standing::Detached { has_data: false, is_restored: false };
        }
        (self.commit, self.applied) = (self.base.position.index, self.base.position.index);
        Saved { meta: self, entries: Vec::new() }
    }
}

impl Saved {
    /// Whether this is a store's only replica, and its log continues its data. All entries then count as committed.
    pub fn is_only_replica(&self) -> bool {
        let latest = self.entries.iter().rev().find_map(|entry| match &entry.kind {
            EntryKind::Members(members) => Some(members),
            _ => None,
        });
        let members = latest.unwrap_or(&self.meta.base.membership.members);
        matches!(members.as_slice(), [only] if only.id == self.meta.id)
            && self.meta.fenced_by.is_none()
            && self.meta.standing.relies_on_data()
    }

    /// The effects in the log, each with its index.
    pub fn effects(&self) -> Vec<(u64, Bytes)> {
        let mut effects = Vec::new();
        let mut parts = Vec::new();
        for entry in &self.entries {
            match entry.kind {
                EntryKind::Part => parts.push(&*entry.data),
                EntryKind::Effect => {
                    effects.push((entry.position.index, joined(&mut parts, &entry.data)));
                }
                _ => parts.clear(),
            }
        }
        without_stamps(effects)
    }

    /// Makes the change that `write` describes.
    pub fn apply(&mut self, write: DiskWrite) {
        let end = write.entries.first().map_or(write.last + 1, |first| first.position.index);
        let kept = write.meta.base.position.index + 1..end;
        self.entries.retain(|entry| kept.contains(&entry.position.index));
        self.entries.extend(write.entries);
        self.meta = write.meta;
    }
}
