//! Notices replicas of one lineage that have different histories.
//!
//! Raft prevents that, as long as no disk is rolled back. A node cannot detect the restore of a disk image by itself. A
//! replica that has diverged gives its data a lineage of its own, so that the data is kept as a fork.

use std::time::Duration;

use wattle_contracts::consensus::{Body, Lineage, Position, RaftKind, RaftMessage};

use super::{Cause, Replica, Standing};
use crate::time::Time;

/// The time for which a replica whose data does not fit an effect objects, before it asks for a new copy. The others try
/// the same effect meanwhile.
const OBJECTION_TIME: Duration = Duration::from_secs(5);

impl Replica {
    /// Whether `message` comes from a leader that lacks what this replica has committed.
    pub(super) fn is_contradicted_by(&self, message: &RaftMessage) -> bool {
        let is_of_leader = matches!(message.kind, RaftKind::Append | RaftKind::Heartbeat);
        if !is_of_leader || message.term < self.raft.raft.term {
            return false;
        }
        // No other replica can have been elected without this one. But the one that it has elected may have left since.
        let has_elected =
            message.term == self.raft.raft.term && self.raft.raft.vote != self.meta.id;
        let is_alone =
            self.membership.voters().count() == 1 && self.is_only_voter() && !has_elected;
        let positions = message.entries.iter().map(|entry| entry.position);
        is_alone || positions.chain([message.position]).any(|it| self.has_committed_other(it))
    }

    /// Whether this replica has committed an entry of another term at the index of `position`.
    pub(super) fn has_committed_other(&self, position: Position) -> bool {
        let log = &self.raft.raft.raft_log;
        let base = self.log().base();
        match position.index {
            _ if self.meta.standing != Standing::Member || position.term == 0 => false,
            index if index > log.committed => false,
            index if index < base.index => {
                position.term > base.term || self.meta.timeline.contradicts(position)
            }
            index => !log.match_term(index, position.term),
        }
    }

    /// Leaves the lineage to the other replicas, and keeps the data as one that it outranks.
    pub(super) fn diverge(&mut self) {
        self.note_step_down(Cause::Diverged);
        let theirs = self.meta.lineage;
        let began = theirs.began.saturating_add(1);
        self.meta.lineage = Lineage { id: self.new_id(), began, parent: None, ..theirs };
        self.fence(theirs);
    }

    /// Whether it is the only voter that it knows, and waits for its missing data.
    ///
    /// If another replica leads, this one has come from a disk image, and its data may have writes that no other has. So it
    /// waits even then, until an operator calls for [`Self::make_way`].
    pub fn waits_alone(&self) -> bool {
        self.data.is_missing() && self.is_only_voter()
    }

    /// Ends that wait in favour of the replica that leads. Returns false if it does not wait.
    pub fn make_way(&mut self) -> bool {
        let waits = self.waits_alone();
        if waits {
            self.diverge();
            // That alone would count its data as sound.
            self.give_up(false);
        }
        waits
    }

    /// An effect does not fit this replica's sound data. Either that or the leader's is wrong, so the majority decides.
    pub(super) fn object(&mut self, now: Time) {
        self.note_step_down(Cause::Diverged);
        let leader = self.leader().zip(Some(self.raft.raft.leader_id));
        // As after a restore, the rest of the log must never be applied to this data.
        self.meta.standing = Standing::Detached { has_data: self.has_data(), is_restored: true };
        self.diverge();
        self.objects_until = now.plus(OBJECTION_TIME);
        leader.into_iter().for_each(|leader| self.send(leader, Body::Diverged));
    }

    /// Counts the objection of the member `id`. If most voters object, this leader's data is the wrong one.
    pub(super) fn handle_objection(&mut self, id: u64) {
        self.members.objectors.insert(id);
        let objectors =
            self.membership.voters().filter(|it| self.members.objectors.contains(&it.id));
        if 2 * objectors.count() > self.membership.voters().count() {
            self.diverge();
            // It has the longest log, so a take-over would choose it for as long as it is a replica.
            self.leave();
        }
    }
}
