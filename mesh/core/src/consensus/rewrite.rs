//! Keeps the log short while one transaction rewrites most of the data, as an import does.
//!
//! The log is in memory, and is normally kept for members that lag. During a rewrite, a copy costs about as much as the
//! log that it replaces. So the leader waits a little for a voter that falls behind, and then drops the entries that it
//! lacks. That member copies the data afterwards.

use std::time::Duration;

use wattle_contracts::consensus::{EntryKind, RaftMessage};

use super::Replica;
use crate::time::Time;

/// The time without a proposal after which a rewrite is over. It may be waiting for a member that needs a copy.
const IDLE_TIME: Duration = Duration::from_secs(4);

/// The lag of a voter from which proposals wait, in bytes, and the longest wait of one batch.
const PACED_BYTES: usize = 4 << 20;
const MAX_WAIT: Duration = Duration::from_secs(2);

/// The lag up to which the log is kept for a member, in bytes.
const KEPT_BYTES: usize = 16 << 20;

/// The size of the committed and unapplied entries from which a follower takes no further large effect, in bytes.
const MAX_UNAPPLIED_BYTES: usize = 24 << 20;

/// A rewrite in progress.
#[derive(Clone, Copy)]
pub(super) struct Rewrite {
    last_proposal: Time,
    /// The last time at which no voter was waited for, or a wait has ended.
    last_release: Time,
}

impl Replica {
    /// Reports that the latest proposals are parts of a transaction that rewrites most of the data.
    pub fn note_rewrite(&mut self, now: Time) {
        let last_release = self.rewrite.map_or(now, |rewrite| rewrite.last_release);
        self.rewrite = Some(Rewrite { last_proposal: now, last_release });
    }

    pub(super) fn is_rewriting(&self, now: Time) -> bool {
        self.rewrite.is_some_and(|rewrite| now.since(rewrite.last_proposal) < IDLE_TIME)
    }

    /// Whether the waiting proposals may enter the log now.
    pub(super) fn release_proposals(&mut self, now: Time) -> bool {
        let Some(rewrite) = self.rewrite.filter(|_| self.is_rewriting(now)) else { return true };

        let lagging = self.log().before_last(KEPT_BYTES)..self.log().before_last(PACED_BYTES);
        let has_laggard = self.membership.voters().any(|one| {
            !one.is_tiebreaker
                && self.is_responsive(now, one.id)
                && lagging.contains(&self.matched(one.id))
        });
        if has_laggard && now.since(rewrite.last_release) < MAX_WAIT {
            return false;
        }

        self.rewrite = Some(Rewrite { last_release: now, ..rewrite });
        true
    }

    /// The index up to which all members have the leader's log, except those that a rewrite has left behind.
    pub(super) fn needless_index(&self, now: Time) -> u64 {
        let oldest = if self.is_rewriting(now) { self.log().before_last(KEPT_BYTES) } else { 0 };
        let matched = self.membership.members.iter().map(|one| self.matched(one.id));
        matched.filter(|index| *index >= oldest).min().unwrap_or(0)
    }

    /// Whether `message` has parts of a large effect, for which a slow disk has left no room. The leader sends it again.
    pub(super) fn is_swamped_by(&self, message: &RaftMessage) -> bool {
        let unapplied =
            self.log().after(self.data.applied()).take_while(|entry| entry.index <= self.committed);
        message.entries.iter().any(|entry| entry.kind == EntryKind::Part)
            && self.data.problem().is_none()
            && !self.is_stalled()
            && unapplied.map(|entry| entry.data.len()).sum::<usize>() > MAX_UNAPPLIED_BYTES
            // One effect may be larger than the limit, and is applied only as a whole.
            && self.data.is_busy()
    }
}
