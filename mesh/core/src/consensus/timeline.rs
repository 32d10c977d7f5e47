//! The index at which each term of a log began, which outlasts the log's entries.
//!
//! It tells whether a history includes a write of another copy. Positions alone don't, once a disk image has come back.
//! A replica that copies the data gets the earlier part in an empty entry, whose content Wattle 0.3 ignores.

use std::sync::Arc;

use rand::RngExt as _;
use serde::{Deserialize, Serialize};
use wattle_contracts::consensus::{EntryKind, Position};
use wattle_contracts::wire;

use super::{Replica, convert};

/// The maximum number of terms. Earlier ones are forgotten.
const MAX_TERMS: usize = 128;

/// The maximum number of terms that an only voter skips when it starts.
const MAX_SKIPPED_TERMS: u64 = 1 << 16;

/// The first known entry of each term, oldest first. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Position>", into = "Vec<Position>")]
pub struct Timeline(Arc<Vec<Position>>);

impl Timeline {
    /// The term of the entry at `index`, if it reaches back that far.
    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        self.0.iter().rfind(|start| start.index <= index).map(|start| start.term)
    }

    /// Whether it is known to have another term at the index of `position`.
    pub(super) fn contradicts(&self, position: Position) -> bool {
        self.term_at(position.index).is_some_and(|term| term != position.term)
    }

    /// Begins at `base` unless it leads there: it may be missing or outdated after a run of Wattle 0.3.
    pub(super) fn start_at(&mut self, base: Position) {
        if self.term_at(base.index) != Some(base.term) {
            *self = vec![base].into();
        }
    }

    /// Notes an entry that is now the last of the log.
    pub(super) fn note(&mut self, entry: &raft::eraftpb::Entry) {
        if convert::kind(entry) == EntryKind::Empty
            && let Ok(theirs) = wire::decode::<Self>(&entry.data)
            && theirs.0.len() <= MAX_TERMS
            && theirs.0.first().is_some_and(|first| self.term_at(first.index).is_none())
        {
            *self = theirs;
        }
        if self.0.last().is_some_and(|last| last.term == entry.term && last.index <= entry.index) {
            return;
        }

        let starts = Arc::make_mut(&mut self.0);
        starts.retain(|start| start.index < entry.index);
        if starts.last().is_none_or(|last| last.term != entry.term) {
            starts.push(convert::position(entry));
        }
        starts.drain(..starts.len().saturating_sub(MAX_TERMS));
    }
}

impl From<Vec<Position>> for Timeline {
    fn from(starts: Vec<Position>) -> Self {
        Self(Arc::new(starts))
    }
}

impl From<Timeline> for Vec<Position> {
    fn from(timeline: Timeline) -> Self {
        Arc::unwrap_or_clone(timeline.0)
    }
}

impl Replica {
    /// Brings the saved timeline up to date with a log that was just started.
    pub(super) fn retrace(&mut self) {
        let log = self.raft.store();
        self.meta.timeline.start_at(log.base());
        log.after(0).for_each(|entry| self.meta.timeline.note(entry));
    }

    /// Gives an only voter a random term. It elects itself, and if it comes from a disk image, its next term is used up.
    pub(super) fn skip_terms(&mut self) {
        // With a change of members in doubt, it needs the answers of the others, which a higher term would void.
        let is_change = |entry| matches!(convert::kind(entry), EntryKind::Members(_));
        let is_in_doubt = self.log().after(self.raft.raft.raft_log.committed).any(is_change);
        if self.is_only_voter() && !is_in_doubt {
            let term = self.meta.term + self.random.random_range(1..MAX_SKIPPED_TERMS);
            self.raft.raft.become_follower(term, raft::INVALID_ID);
        }
    }

    /// Appends the leader's timeline, if a member has just copied the data.
    pub(super) fn share_timeline(&mut self) {
        // No entry may overtake the proposals that wait for a change of members.
        if self.raft.raft.has_pending_conf() || !std::mem::take(&mut self.copy.owes_timeline) {
            return;
        }
        self.propose_batch();
        let data = wire::encode(&self.meta.timeline).unwrap_or_default();
        self.append(vec![convert::new_entry(&EntryKind::Empty, data.into())]);
    }
}
