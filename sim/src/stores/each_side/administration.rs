//! An operator deletes the store and declares it again, restores old backups, and changes `on`. Nodes hear of a deletion late.
//!
//! Every acknowledged write ends in the serving store or in a copy that was set aside, unless the operator has deleted it,
//! or has overwritten every disk that had it.

use std::collections::BTreeSet;

use rand::RngExt as _;
use wattle_contracts::record::StoreInstance;
use wattle_contracts::wire;
use wattle_mesh_core::merge::{Admission, Replica, Selection, Stage};

use super::{Disk, Message, Mutant, REPLICAS, Rows, Run, Violation};

/// The effect of the operator's commands on a write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Kept,
    Deleted,
    Destroyed,
}

impl Run {
    pub(super) fn administer(&mut self, at: usize) {
        match self.rng.random_range(0..20) {
            0 => self.delete(at),
            1..3 => {
                self.selections = self.rng.random::<[bool; REPLICAS]>().map(|is_selected| {
                    if is_selected { Selection::Current } else { Selection::Former }
                });
                self.selections[at] = Selection::Current;
            }
            3..11 => self.disks[at].deletions = self.deletions.clone(),
            _ => self.follow_records(at),
        }
    }

    pub(super) fn restore(&mut self, at: usize) {
        let old = std::mem::replace(&mut self.disks[at], self.backups[at].clone());
        let left: BTreeSet<usize> = self.disks.iter().flat_map(Disk::writes).collect();
        for index in old.writes().difference(&left) {
            self.history[*index].fate = Fate::Destroyed;
        }
    }

    /// Sets the data of a deleted store aside, and creates the new store unless a node has it.
    pub(super) fn follow_records(&mut self, at: usize) {
        let disk = &mut self.disks[at];
        let incarnation = disk.deletions.incarnation(&instance());
        if disk.is_behind() {
            let deletions = disk.deletions.clone();
            *disk = Disk { incarnation, deletions, aside: disk.writes(), ..Disk::default() };
            self.writers[at] = self.rng.random();
        }

        let holds =
            |disk: &Disk| disk.incarnation == incarnation && disk.head().stage == Stage::Ready;
        if self.selections[at] == Selection::Current && !self.disks.iter().any(holds) {
            let create = |replica: &mut Replica<'_, Rows>| {
                replica.identify(incarnation);
                replica.enter(Stage::Ready, None);
                Ok(())
            };
            self.disks[at].step(create).unwrap();
        }
    }

    pub(super) fn serves(&self, at: usize) -> bool {
        let disk = &self.disks[at];
        self.selections[at] == Selection::Current
            && !disk.is_behind()
            && disk.head().stage == Stage::Ready
    }

    pub(super) fn may_send(&self, from: usize, to: usize) -> bool {
        if self.mutant == Some(Mutant::NoHandover) && self.selections[from] == Selection::Former {
            return false;
        }

        let base = self.disks[to].head().vector;
        self.selections[from].supplies(self.selections[to])
            && self.admits(from, |own| own.check_receiver(&base, wire::NEWEST).is_ok())
    }

    pub(super) fn receive(&mut self, at: usize, message: &Message) {
        if self.admits(at, |own| own.check_source(&message.difference.vector, wire::NEWEST).is_ok())
        {
            self.disks[at].receive(message);
        }
    }

    /// Checks the writes against the replica `at`, which has merged with all others.
    pub(super) fn check_nothing_is_lost(&self, at: usize) -> Result<(), Violation> {
        if !self.serves(at) {
            return Err(Violation::Stuck);
        }

        let mut found = self.disks[at].writes();
        found.extend(self.disks.iter().flat_map(|disk| &disk.aside));
        for (index, event) in self.history.iter().enumerate() {
            if event.fate == Fate::Kept && !found.contains(&index) {
                return Err(Violation::Lost(index));
            }
        }
        Ok(())
    }

    /// Deletes the store on the node `at`. The writes that have not reached that node must be kept.
    fn delete(&mut self, at: usize) {
        let deletion = self.deletions.next(&instance().store, None).unwrap();
        self.deletions.add(deletion);

        let disk = &mut self.disks[at];
        for index in std::mem::take(&mut disk.known).into_iter().flatten() {
            self.history[index].fate = Fate::Deleted;
        }
        disk.deletions = self.deletions.clone();
        self.follow_records(at);
    }

    fn admits(&self, at: usize, check: impl FnOnce(Admission<'_>) -> bool) -> bool {
        let disk = &self.disks[at];
        let seen = disk.head().vector;
        let own = Admission { incarnation: disk.incarnation, seen: &seen };
        !disk.is_behind() && (self.mutant == Some(Mutant::IgnoresIncarnations) || check(own))
    }
}

impl Disk {
    fn is_behind(&self) -> bool {
        self.incarnation < self.deletions.incarnation(&instance())
    }

    /// The writes in its replica and in its copies.
    fn writes(&self) -> BTreeSet<usize> {
        self.known.iter().flatten().chain(&self.aside).copied().collect()
    }
}

fn instance() -> StoreInstance {
    StoreInstance { store: "shop/prices".parse().unwrap(), site: None }
}
