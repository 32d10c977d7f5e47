//! The beginning of a lineage: founding, the take-over, and the return to data that was set aside.

use wattle_contracts::consensus::{Base, Entry, EntryKind, Lineage, Member, Membership, Position};
use wattle_contracts::store_identity::Epoch;
use wattle_contracts::trust::UnixMillis;

use super::{Action, Aside, Cause, Meta, Replica, Standing, convert};
use crate::time::Time;

/// The reason why a replica can't take over its store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TakeOverError {
    /// The data is incomplete or damaged.
    #[error("this node has no complete and sound copy of the store: choose another node")]
    NoData,
    /// An earlier request is in progress.
    #[error("this node is already putting a copy of the store in place: wait for that")]
    Busy,
}

/// An operator's decision to begin a lineage.
#[derive(Debug, Clone, Copy)]
pub struct Choice {
    /// The time on the node.
    pub wall: UnixMillis,
    /// The greatest epoch in the node's records.
    pub floor: Epoch,
}

/// A return to data that was set aside. It is not saved: after a crash, all data is aside, and the operator chooses again.
#[derive(Debug, Clone, Copy)]
pub(super) struct Resumption {
    lineage: Lineage,
    last: Position,
    is_tiebreaker: bool,
    /// Whether the present data has made way.
    pub(super) is_cleared: bool,
}

impl Replica {
    /// Makes the data that the node has the first replica of the store. See [`crate::stores::StoreFacts::founding`].
    pub fn found(&mut self, now: Time, wall: UnixMillis, epoch: Epoch) {
        let lineage = match self.meta.standing {
            Standing::Absent => self.new_lineage(epoch, wall.0, None),
            Standing::Dissolved if self.meta.fenced_by.is_none() => {
                let parent = Some((self.meta.lineage.id, self.log().last()));
                self.new_lineage(epoch.max(self.known_epoch().continued()), wall.0, parent)
            }
            _ => return,
        };
        self.begin_alone(now, lineage, self.log().last(), false);
    }

    /// Like [`Self::found`], in place of any group that the store has.
    pub fn found_anew(&mut self, now: Time, choice: Choice) -> Result<Lineage, TakeOverError> {
        if self.meta.standing.owns_data() {
            return Err(TakeOverError::NoData);
        }
        let epoch = self.known_epoch().max(choice.floor).renewed(choice.wall);
        let lineage = self.new_lineage(epoch, choice.wall.0, None);
        self.begin_alone(now, lineage, self.log().last(), false);
        Ok(lineage)
    }

    /// Makes this replica the only voter of a new lineage, which has all entries of its log. It may have been fenced.
    pub fn take_over(&mut self, now: Time, choice: Choice) -> Result<Lineage, TakeOverError> {
        if !self.can_take_over() {
            return Err(TakeOverError::NoData);
        }
        if matches!(self.meta.standing, Standing::Detached { is_restored: true, .. }) {
            self.drop_log_after(self.applied_position());
        }
        let lineage = self.chosen_lineage(choice, Some((self.meta.lineage.id, self.log().last())));
        self.continue_alone(now, lineage);
        Ok(lineage)
    }

    /// Whether it waits for a new copy although it knows no other member, as after the loss of its log.
    pub fn is_stranded(&self) -> bool {
        matches!(self.meta.standing, Standing::Detached { has_data: false, .. })
            && self.meta.fenced_by.is_none()
            && matches!(self.latest_members().as_slice(), [only] if only.id == self.meta.id)
    }

    /// Lets a store's only replica continue with its data, as after a take-over, if it could not open that or is stranded.
    ///
    /// Effects would corrupt older or foreign files, so the log is dropped.
    pub fn accept_files(&mut self, now: Time, choice: Choice) -> Result<Lineage, TakeOverError> {
        let is_only = self.latest_members().len() == 1 && self.meta.fenced_by.is_none();
        let has_other_files = is_only && self.has_data() && !self.data.is_open();
        if !has_other_files && !self.is_stranded() {
            return Err(TakeOverError::NoData);
        }
        self.drop_log_after(self.log().last());
        let lineage = self.chosen_lineage(choice, None);
        self.continue_alone(now, lineage);
        Ok(lineage)
    }

    /// Sets the present data aside, and takes over with a copy of `aside`, which [`super::Work::Restore`] makes.
    pub fn resume(
        &mut self,
        choice: Choice,
        aside: &Aside,
        is_tiebreaker: bool,
    ) -> Result<Lineage, TakeOverError> {
        if self.resumption.is_some() {
            return Err(TakeOverError::Busy);
        }
        if !aside.is_whole {
            return Err(TakeOverError::NoData);
        }

        let theirs = aside.lineage.iter().chain(&aside.successor).map(Lineage::epoch);
        let choice = Choice { floor: theirs.fold(choice.floor, Epoch::max), ..choice };
        let lineage = self.chosen_lineage(choice, aside.lineage.map(|it| (it.id, aside.last)));
        self.leave();
        self.resumption =
            Some(Resumption { lineage, last: aside.last, is_tiebreaker, is_cleared: false });
        Ok(lineage)
    }

    /// Whether a [`Self::resume`] is in progress.
    pub fn is_resuming(&self) -> bool {
        self.resumption.is_some()
    }

    /// The lineage that this replica leads, once that is on its disk. Only then may a record name it.
    pub fn led_lineage(&self) -> Option<Lineage> {
        (self.is_leader() && self.disk.written >= self.disk.barrier).then_some(self.meta.lineage)
    }

    pub(super) fn can_take_over(&self) -> bool {
        self.has_data() && !self.data.is_missing()
    }

    pub(super) fn handle_restored(&mut self, now: Time) {
        if let Some(Resumption { lineage, last, is_tiebreaker, .. }) = self.resumption.take() {
            self.begin_alone(now, lineage, last, is_tiebreaker);
        }
    }

    /// Continues without the only other voter. All committed entries needed this replica, so nothing is lost.
    pub(super) fn outlive(&mut self, now: Time) {
        if self.has_data() {
            for other in self.others().into_iter().filter(|one| one.is_voter) {
                let cause = if self.members.lost.contains(&other.id) {
                    Cause::Lost
                } else if self.has_moved_out_of_reach(&other) {
                    Cause::OtherSite
                } else {
                    Cause::Revoked
                };
                self.note_decision(Action::Remove(other.node), cause);
            }

            let Lineage { id, began, .. } = self.meta.lineage;
            let parent = Some((id, self.log().last()));
            let lineage = self.new_lineage(self.known_epoch().continued(), began, parent);
            self.continue_alone(now, lineage);
        }
    }

    /// Begins a log for data that has none. Its positions follow `after`, to which receipts and other copies may refer.
    fn begin_alone(&mut self, now: Time, lineage: Lineage, after: Position, is_tiebreaker: bool) {
        let id = self.new_id();
        // The log begins after an entry that no one has, so that every other replica needs a copy.
        let position = Position { term: after.term.max(1), index: after.index + 1 };
        let meta = Meta {
            standing: Standing::Member,
            lineage,
            id,
            is_tiebreaker,
            term: position.term,
            applied: position.index,
            last_effect: position.index,
            base: Base { position, membership: self.alone(id, position.index, is_tiebreaker) },
            ..Meta::default()
        };
        self.restart(meta, Vec::new());
        self.data.open_new();
        self.wake(now);
    }

    fn continue_alone(&mut self, now: Time, lineage: Lineage) {
        let mut entries: Vec<Entry> = self.log().after(0).map(convert::entry_from_raft).collect();
        for entry in entries.iter_mut().filter(|one| matches!(one.kind, EntryKind::Members(_))) {
            entry.kind = EntryKind::Empty;
        }

        let id = self.new_id();
        let last = self.log().last();
        let position = self.meta.base.position;
        let membership = self.alone(id, position.index, self.meta.is_tiebreaker);
        let meta = Meta {
            standing: Standing::Member,
            lineage,
            fenced_by: None,
            id,
            term: self.meta.term.max(last.term),
            vote: 0,
            commit: last.index,
            base: Base { position, membership },
            ..self.meta.clone()
        };

        let written: Vec<_> = entries.iter().map(convert::entry_to_raft).collect();
        self.restart(meta, entries);
        self.write(&written);
        self.disk.barrier = self.disk.issued;
        self.wake(now);
    }

    fn known_epoch(&self) -> Epoch {
        self.meta.fenced_by.unwrap_or(self.meta.lineage).epoch()
    }

    fn chosen_lineage(&mut self, choice: Choice, parent: Option<(u64, Position)>) -> Lineage {
        let epoch = self.known_epoch().max(choice.floor).chosen(choice.wall);
        self.new_lineage(epoch, choice.wall.0, parent)
    }

    fn new_lineage(
        &mut self,
        epoch: Epoch,
        began: u64,
        parent: Option<(u64, Position)>,
    ) -> Lineage {
        Lineage { generation: epoch.0, began, id: self.new_id(), parent }
    }

    fn alone(&self, id: u64, index: u64, is_tiebreaker: bool) -> Membership {
        let me = Member { id, node: self.node, is_voter: true, is_tiebreaker };
        Membership { index, members: vec![me] }
    }
}
