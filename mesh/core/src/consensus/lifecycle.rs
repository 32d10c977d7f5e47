//! The changes of a replica's [`Standing`]: founding, joining, detaching, leaving, and the take-over.

use rand::Rng as _;
use wattle_contracts::consensus::{
    Base, Body, Entry, EntryKind, Lineage, Member, Membership, Position, RaftKind, RaftMessage,
};
use wattle_contracts::id::NodeId;
use wattle_contracts::trust::UnixMillis;

use super::{Meta, Replica, Standing, convert, log};
use crate::time::Time;

/// The reason why a replica can't take over its store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TakeOverError {
    /// The replica's data is incomplete or damaged.
    #[error("this node has no complete and sound replica of the store: choose another node")]
    NoData,
    /// Another replica has taken over.
    #[error("another node has already taken the store over, and this replica is fenced")]
    Fenced,
}

impl Replica {
    /// Makes the data that the node has the first replica of the store. Only the store's home may do that, and only while
    /// it knows of no other replica.
    pub fn found(&mut self, now: Time, wall: UnixMillis) {
        if !matches!(self.meta.standing, Standing::Absent | Standing::Dissolved) {
            return;
        }
        let lineage = match self.meta.standing {
            Standing::Dissolved if self.meta.fenced_by.is_none() => self.next_lineage(wall.0),
            Standing::Dissolved => return,
            _ => Lineage { generation: 0, began: wall.0, id: self.new_id(), parent: None },
        };
        // The log begins after an entry that no one has, so that every other replica needs a copy.
        // Its indexes continue those of a dissolved log, to which receipts may still refer.
        let (id, index) = (self.new_id(), self.log().last().index + 1);
        let base =
            Base { position: Position { term: 1, index }, membership: self.alone(id, index) };
        let standing = Standing::Member;
        let meta = Meta { standing, lineage, id, term: 1, base, ..Meta::default() };
        self.restart(Meta { applied: index, last_effect: index, ..meta }, Vec::new());
        self.data.open_new();
        self.wake(now);
    }

    /// Makes this replica the only voter of a new lineage, which has all entries of its log.
    pub fn take_over(&mut self, now: Time, wall: UnixMillis) -> Result<(), TakeOverError> {
        if self.data.is_missing() {
            return Err(TakeOverError::NoData);
        }
        let is_restored =
            matches!(self.meta.standing, Standing::Detached { is_restored: true, .. });
        self.begin_lineage(now, wall, !is_restored)
    }

    /// Lets a store's only replica continue with the files that it could not open, as after a take-over.
    ///
    /// Effects would corrupt older or foreign files, so the log is dropped.
    pub fn accept_files(&mut self, now: Time, wall: UnixMillis) -> Result<(), TakeOverError> {
        if self.data.is_open() || self.latest_members().len() != 1 {
            return Err(TakeOverError::NoData);
        }
        self.begin_lineage(now, wall, false)
    }

    fn begin_lineage(
        &mut self,
        now: Time,
        wall: UnixMillis,
        keeps_log: bool,
    ) -> Result<(), TakeOverError> {
        if self.meta.fenced_by.is_some() {
            return Err(TakeOverError::Fenced);
        }
        if !self.has_data() {
            return Err(TakeOverError::NoData);
        }
        let (id, last, mut meta) = (self.new_id(), self.log().last(), self.meta.clone());
        meta.lineage = self.next_lineage(wall.0);
        let mut entries: Vec<Entry> = self.log().after(0).map(convert::entry_from_raft).collect();
        if !keeps_log {
            entries.clear();
            (meta.base.position, meta.applied, meta.last_effect) = (last, last.index, last.index);
        }
        for entry in entries.iter_mut().filter(|one| matches!(one.kind, EntryKind::Members(_))) {
            entry.kind = EntryKind::Empty;
        }
        meta.base.membership = self.alone(id, meta.base.position.index);
        (meta.standing, meta.id, meta.vote, meta.commit) = (Standing::Member, id, 0, last.index);
        meta.term = meta.term.max(last.term);
        let written: Vec<_> = entries.iter().map(convert::entry_to_raft).collect();
        self.restart(meta, entries);
        self.write(&written);
        self.disk.barrier = self.disk.issued;
        self.wake(now);
        Ok(())
    }

    /// Reports that the data is damaged. The replica gives up its vote, and gets a new copy. The only voter keeps its data.
    pub fn detach(&mut self) {
        let members = self.latest_members();
        let is_only_voter = members.iter().all(|one| one.is_voter == (one.id == self.meta.id));
        if self.meta.standing != Standing::Member || !is_only_voter {
            self.give_up(false);
        }
    }

    /// Tells the replica on `node` this one's lineage. A leader calls it for nodes that have a replica and are no members.
    pub fn probe(&mut self, node: NodeId) {
        if self.tenure.is_serving() && self.membership.on(node).is_none() {
            self.send((node, 0), Body::Removed(self.membership.index));
        }
    }

    /// The newest members in the log. A replica whose data can't be opened has not read the changes there.
    pub(super) fn latest_members(&self) -> Vec<Member> {
        let latest = self.log().after(0).rev().find_map(|entry| match convert::kind(entry) {
            EntryKind::Members(members) => Some(members),
            _ => None,
        });
        latest.unwrap_or_else(|| self.membership.members.clone())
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

    /// Gives up the Raft id for good.
    pub(super) fn give_up(&mut self, is_sound: bool) {
        let has_data = is_sound && self.has_data();
        let is_restored = match self.meta.standing {
            Standing::Joining | Standing::Copying { .. } | Standing::Member => false,
            Standing::Detached { is_restored, .. } => is_restored,
            _ => return,
        };
        self.enter(Standing::Detached { has_data, is_restored });
    }

    /// Notes a lineage that fences this replica's.
    pub(super) fn fence(&mut self, by: Lineage) {
        self.meta.fenced_by = Some(by);
        // It has nothing to keep, and knows no member that could tell it to leave.
        if self.meta.standing == Standing::Joining {
            return self.leave();
        }
        self.give_up(true);
        self.save();
    }

    pub(super) fn handle_invite(
        &mut self,
        now: Time,
        leader: (NodeId, u64),
        (lineage, is_tiebreaker): (Lineage, bool),
    ) {
        if !self.is_active() || self.meta.standing == Standing::Joining {
            self.timing.note_leader(now);
        }
        match self.meta.standing {
            Standing::Dissolved if self.meta.fenced_by.is_none() => {}
            // Any data under the store's name belongs to another store.
            Standing::Absent | Standing::Dissolved => {
                self.meta.fenced_by = Some(lineage);
                self.data.open_new();
                self.enter(Standing::Leaving { sets_aside: true });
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

    /// A serving leader has no member with the id `to`, or none on this node, at the membership `index`.
    pub(super) fn handle_removed(&mut self, to: u64, index: u64) {
        let known = match &self.meta.standing {
            Standing::Detached { .. } => return self.leave(),
            Standing::Member => self.membership.index,
            Standing::Copying { base, .. } => base.membership.index,
            _ => return,
        };
        // Its own membership lists it, so a later one that doesn't has removed it.
        if index > known && (to == 0 || to == self.meta.id) {
            self.leave();
        }
    }

    /// Deletes the data. It is set aside first if it may have writes that the fencing lineage lacks.
    pub(super) fn leave(&mut self) {
        let newest = self.log().after(0).rfind(|one| convert::kind(one) == EntryKind::Effect);
        let newest = newest.map(convert::position);
        let is_inherited = |by: Lineage| match (by.parent, newest) {
            (Some((parent, _)), _) if parent != self.meta.lineage.id => false,
            (Some((_, last)), Some(own)) => own.index <= last.index && own.term == last.term,
            (Some((_, last)), None) => self.meta.last_effect <= last.index,
            (None, _) => false,
        };
        let is_fenced = self.meta.fenced_by.is_some_and(|by| !is_inherited(by));
        self.enter(Standing::Leaving { sets_aside: is_fenced && self.has_data() });
    }

    /// Forgets the log of a replica whose data is deleted, or is an unreplicated store now.
    pub(super) fn retire(&mut self, standing: Standing) {
        let Meta { lineage, fenced_by, id, .. } = self.meta;
        let base = Base { position: self.log().last(), membership: self.membership.clone() };
        let (term, applied) = (base.position.term, base.position.index);
        let meta =
            Meta { standing, lineage, fenced_by, id, term, applied, base, ..Meta::default() };
        self.restart(meta, Vec::new());
        self.save();
    }

    pub(super) fn dissolve(&mut self) {
        self.enter(Standing::Dissolving);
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

    fn new_id(&mut self) -> u64 {
        self.random.random_range(1..convert::MAX_NUMBER)
    }

    fn next_lineage(&mut self, began: u64) -> Lineage {
        let Lineage { generation, id: parent, .. } = self.meta.lineage;
        let parent = Some((parent, self.log().last()));
        Lineage { generation: generation + 1, began, id: self.new_id(), parent }
    }

    fn alone(&self, id: u64, index: u64) -> Membership {
        let is_tiebreaker = self.meta.is_tiebreaker;
        let me = Member { id, node: self.node, is_voter: true, is_tiebreaker };
        Membership { index, members: vec![me] }
    }
}
