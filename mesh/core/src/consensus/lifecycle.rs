//! The changes of a replica's [`Standing`] within a lineage and at its end: joining, detaching and leaving.

use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::consensus::{
    Base, Body, Entry, EntryKind, Lineage, Member, Position, RaftKind, RaftMessage,
};
use wattle_contracts::id::NodeId;

use super::{Aside, Cause, Meta, Replica, Standing, convert, log};
use crate::time::Time;

/// The minimum interval of probes of one node. Its response may cause the next one.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

impl Replica {
    /// Reports that the data is damaged. The replica gives up its vote, and gets a new copy. The only voter keeps its data.
    pub fn detach(&mut self) {
        if !self.is_only_voter() {
            self.give_up(false);
        }
    }

    /// Reports a lineage of the store, from a message or a record. It fences this replica if it outranks all that it knew.
    pub fn handle_lineage(&mut self, lineage: Lineage) {
        if self.known_lineage().is_some_and(|known| lineage.fences(&known)) && !self.is_resuming() {
            self.fence(lineage);
        }
    }

    /// Ends the replica. Any data is set aside, also that of an unreplicated store.
    pub fn leave(&mut self) {
        self.note_step_down(Cause::Ended);
        let sets_aside = match self.meta.standing {
            Standing::Leaving { .. } => return,
            Standing::Absent | Standing::Dissolved => {
                // Its data belongs to no lineage.
                self.meta.id = 0;
                self.data.open_new();
                true
            }
            Standing::Joining | Standing::Retired => false,
            Standing::Copying { .. } => self.has_old_data(),
            _ if !self.has_data() || self.data.is_missing() => {
                self.mark_unsound();
                true
            }
            Standing::Detached { is_restored: true, .. } => {
                self.drop_log_after(self.applied_position());
                true
            }
            _ => true,
        };
        self.enter(Standing::Leaving { sets_aside });
    }

    /// Tells the replica on `node` this one's lineage. A leader calls it for nodes that have a replica and are no members.
    pub fn probe(&mut self, now: Time, node: NodeId) {
        if self.membership.on(node).is_none() {
            self.turn_away(now, (node, 0));
        }
    }

    /// Tells a replica that it is no member, once a majority has confirmed that this one leads.
    pub(super) fn turn_away(&mut self, now: Time, to: (NodeId, u64)) {
        self.members.probed.retain(|_, at| now.since(*at) < PROBE_INTERVAL);
        if !self.tenure.is_serving() || self.members.probed.contains_key(&to.0) {
            return;
        }
        if !self.has_quorum(now) {
            return self.wake(now);
        }
        self.members.probed.insert(to.0, now);
        self.send(to, Body::Removed(self.membership.index));
    }

    /// The newest members in the log. A replica whose data can't be opened has not read the changes there.
    pub(super) fn latest_members(&self) -> Vec<Member> {
        let latest = self.log().after(0).rev().find_map(|entry| match convert::kind(entry) {
            EntryKind::Members(members) => Some(members),
            _ => None,
        });
        latest.unwrap_or_else(|| self.membership.members.clone())
    }

    pub(super) fn is_only_voter(&self) -> bool {
        self.meta.standing == Standing::Member
            && self.latest_members().iter().all(|one| one.is_voter == (one.id == self.meta.id))
    }

    /// The greatest lineage that it knows. A node without data has no say: its notes may outlast the store.
    pub(super) fn known_lineage(&self) -> Option<Lineage> {
        let has_say = !matches!(self.meta.standing, Standing::Absent | Standing::Retired);
        has_say.then(|| self.meta.fenced_by.unwrap_or(self.meta.lineage))
    }

    /// Stops waiting for missing data if a message of the replica `from` shows that the store can do without it.
    ///
    /// A leader has every committed entry. So has the other one of two voters, which can't become the leader before this
    /// one has given up.
    pub(super) fn detach_if_replaceable(&mut self, from: u64, message: &RaftMessage) {
        let voters = self.latest_members().into_iter().filter(|one| one.is_voter);
        let others = voters.map(|one| one.id).filter(|id| *id != self.meta.id);
        let has_all_commits = match message.kind {
            RaftKind::Append | RaftKind::Heartbeat => message.term >= self.meta.term,
            RaftKind::PreVote => others.eq([from]),
            _ => false,
        };
        if has_all_commits {
            self.detach();
        }
    }

    /// Whether the data and the log together are a whole store.
    pub(super) fn has_data(&self) -> bool {
        match self.meta.standing {
            Standing::Member => self.log().last().index >= self.meta.whole_from,
            Standing::Detached { has_data, .. } => has_data,
            _ => false,
        }
    }

    /// Whether it is about to copy the data, and still has the whole store as it was before.
    pub(super) fn has_old_data(&self) -> bool {
        matches!(self.meta.standing, Standing::Copying { cursor: None, .. })
            && self.log().last().index >= self.meta.whole_from.max(1)
    }

    /// Gives up the Raft id for good.
    pub(super) fn give_up(&mut self, is_sound: bool) {
        self.note_step_down(Cause::Unsound);
        let has_data = is_sound && self.has_data();
        let is_restored = match self.meta.standing {
            // It has nothing to take over with, and may know no member that could tell it to leave.
            Standing::Joining | Standing::Copying { .. } => return self.leave(),
            Standing::Member => false,
            Standing::Detached { is_restored, .. } => is_restored,
            _ => return,
        };
        self.enter(Standing::Detached { has_data, is_restored });
    }

    /// Notes a lineage that fences this replica's.
    pub(super) fn fence(&mut self, by: Lineage) {
        self.note_step_down(Cause::Fenced);
        self.meta.fenced_by = Some(by);
        self.give_up(true);
        self.save();
    }

    pub(super) fn handle_invite(
        &mut self,
        now: Time,
        leader: (NodeId, u64),
        (lineage, is_tiebreaker): (Lineage, bool),
    ) {
        if !matches!(self.meta.standing, Standing::Member | Standing::Copying { .. }) {
            self.timing.note_leader(now);
        }
        match self.meta.standing {
            Standing::Dissolved if self.meta.fenced_by.is_none() => {}
            // Any data under the store's name belongs to another store.
            Standing::Absent | Standing::Dissolved => {
                self.meta.fenced_by = Some(lineage);
                self.leave();
            }
            Standing::Retired => {
                let (standing, id) = (Standing::Joining, self.new_id());
                let meta = Meta { standing, lineage, id, is_tiebreaker, ..Meta::default() };
                self.restart(meta, Vec::new());
                self.save();
                self.wake(now);
                self.send(leader, Body::Join);
            }
            Standing::Joining if self.meta.is_tiebreaker == is_tiebreaker => {
                self.send(leader, Body::Join);
            }
            Standing::Joining | Standing::Detached { .. } => self.leave(),
            // The response tells whether this replica was removed, or the sender is out of date.
            Standing::Member | Standing::Copying { .. } => self.send(leader, Body::Ping),
            Standing::Leaving { .. } | Standing::Dissolving => {}
        }
    }

    /// The serving leader `from` has no member with the id `to`, or none on this node, at the membership `index`.
    pub(super) fn handle_removed(&mut self, now: Time, from: u64, to: u64, index: u64) {
        let known = match &self.meta.standing {
            Standing::Detached { .. } => return self.leave(),
            Standing::Member => self.membership.index,
            Standing::Copying { base, .. } => base.membership.index,
            _ => return,
        };
        if to != 0 && to != self.meta.id {
            return;
        }
        // Its own membership lists it, so only a later one that doesn't has removed it. But if it finds no leader while
        // another one serves, that one has come from a disk image.
        if index <= known && !self.is_orphaned(now) {
            return self.wake(now);
        }

        if self.meta.standing == Standing::Member {
            let members = self.latest_members();
            let is_announced = members.iter().all(|one| one.id != self.meta.id);
            let is_plausible = members.iter().any(|one| one.id == from) && self.committed < index;
            // Otherwise this replica may have gone on by itself, from a disk image.
            if !is_announced && !is_plausible {
                self.diverge();
            } else if is_announced && !self.data.is_missing() {
                return self.discard();
            }
        }
        self.leave();
    }

    /// Deletes the data of a replica that its group has removed, which it does only once those that stay have the data.
    pub(super) fn discard(&mut self) {
        self.note_step_down(Cause::Ended);
        self.enter(Standing::Leaving { sets_aside: false });
    }

    /// The place of the data once the whole log is applied.
    pub(super) fn aside(&self) -> Aside {
        let last = self.log().last();
        Aside {
            lineage: (self.meta.id != 0).then_some(self.meta.lineage),
            replica: self.meta.id,
            last,
            newest_write: self.newest_write(),
            is_refuted: false,
            successor: self.meta.fenced_by,
            is_whole: last.index >= self.meta.whole_from,
        }
    }

    /// Notes that the data is not a whole store, so that it is kept as it is.
    pub(super) fn mark_unsound(&mut self) {
        let last = self.log().last();
        self.drop_log_after(last);
        self.meta.whole_from = last.index + 1;
    }

    /// The last entry that the data on disk is known to include.
    pub(super) fn applied_position(&self) -> Position {
        let applied = self.log().after(0).find(|entry| entry.index == self.meta.applied);
        applied.map_or(self.log().base(), convert::position)
    }

    /// Empties the log, and takes the data to be that of `position`. The caller saves that.
    pub(super) fn drop_log_after(&mut self, position: Position) {
        let meta = Meta {
            commit: position.index,
            applied: position.index,
            whole_from: self.meta.whole_from.min(position.index),
            last_effect: self.newest_write().index,
            base: Base { position, membership: self.membership.clone() },
            ..self.meta.clone()
        };
        self.restart(meta, Vec::new());
    }

    /// Forgets the log of a replica whose data is deleted.
    pub(super) fn retire(&mut self) {
        let Meta { lineage, fenced_by, id, .. } = self.meta;
        let position = self.log().last();
        let meta = Meta {
            standing: Standing::Retired,
            lineage,
            fenced_by,
            id,
            term: position.term,
            applied: position.index,
            base: Base { position, membership: self.membership.clone() },
            ..Meta::default()
        };
        self.restart(meta, Vec::new());
        self.save();
    }

    pub(super) fn enter(&mut self, standing: Standing) {
        self.meta.standing = standing;
        self.interrupt();
        self.save();
    }

    /// Starts Raft again from another state, which the caller saves.
    pub(super) fn restart(&mut self, meta: Meta, entries: Vec<Entry>) {
        let Ok(raft) = log::start(&meta, entries) else { return self.give_up(false) };
        (self.membership, self.committed) =
            (meta.base.membership.clone(), meta.base.position.index);
        (self.raft, self.meta, self.floor) = (raft, meta, 0);
        self.members.lost.clear();
        self.members.proposed_in = None;
        self.retrace();
        self.disk.readies.clear();
        self.interrupt();
        self.data.rewind(self.meta.applied, self.log().last().index);
    }

    /// Ends all that the previous standing had begun.
    fn interrupt(&mut self) {
        self.depose();
        self.check_tenure();
        self.data.interrupt();
        self.copy = Default::default();
        self.timing.interrupt();
    }

    pub(super) fn new_id(&mut self) -> u64 {
        self.random.random_range(1..convert::MAX_NUMBER)
    }

    fn newest_write(&self) -> Position {
        let newest = self.log().after(0).rfind(|one| convert::kind(one) == EntryKind::Effect);
        let index = self.meta.last_effect;
        let term = self.meta.timeline.term_at(index);
        let compacted = term.map_or(self.log().base(), |term| Position { term, index });
        newest.map_or(compacted, convert::position)
    }
}
