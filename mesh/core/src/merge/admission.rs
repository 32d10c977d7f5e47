//! Decides which replicas may exchange writes.
//!
//! A store that is deleted and declared again is another store. Its [`Incarnation`] is an entry of the [`Vector`], so every
//! greeting, difference, inventory and backup has it. Wattle 0.3 takes that entry for a writer, and passes it on. The first
//! incarnation has no entry.
//!
//! Wattle 0.3 creates a store without the entry, and such data looks like that of the deleted store. It is accepted only
//! from a node that is known to run 0.3, and never into a store that a later version has created.

use std::cmp::Ordering;

use wattle_contracts::id::Labels;
use wattle_contracts::record::{
    Hlc, ProviderSpec, Record, RecordKey, ReplicationMode, StoreDeletion, StoreInstance,
};
use wattle_contracts::store_identity::Incarnation;
use wattle_contracts::wire;

use super::{Dot, Head, Replica, Stage, Table, Vector};
use crate::desired_state::DesiredState;
use crate::routing::carries;
use crate::stores::{Refusal, earlier_declarations};

/// The writer whose count is the incarnation.
const INCARNATION: u64 = u64::MAX;

/// The writer whose count is 1 if Wattle 0.3 has created a later incarnation.
const CREATED_BY_0_3: u64 = u64::MAX - 1;

/// The store that a replica belongs to.
#[derive(Debug, Clone, Copy)]
pub struct Admission<'a> {
    /// The incarnation of its node's data.
    pub incarnation: Incarnation,
    /// The writes that it has seen.
    pub seen: &'a Vector,
}

impl Admission<'_> {
    /// Checks that it may merge the writes `theirs`, from a node that `reads` this protocol version.
    pub fn check_source(&self, theirs: &Vector, reads: u16) -> Result<(), Refusal> {
        let is_open = self.seen.of(INCARNATION) == 0 || self.seen.of(CREATED_BY_0_3) > 0;
        let may_be_new = theirs.of(INCARNATION) == 0 && Self::ignores_deletions(reads);
        match theirs.incarnation().cmp(&self.incarnation) {
            Ordering::Equal => Ok(()),
            Ordering::Greater => Err(Refusal::Behind),
            Ordering::Less if is_open && may_be_new => Ok(()),
            Ordering::Less => Err(Refusal::Deleted),
        }
    }

    /// Checks that it may send its writes to a replica that has seen `theirs`. An empty one belongs to no store yet.
    pub fn check_receiver(&self, theirs: &Vector, reads: u16) -> Result<(), Refusal> {
        if theirs.total() == 0 { Ok(()) } else { self.check_source(theirs, reads) }
    }

    /// Whether a node that `reads` this version is known to run Wattle 0.3. One that has not reported yet counts as older.
    pub fn ignores_deletions(reads: u16) -> bool {
        (wire::RELEASE_0_3..wire::RELEASE_0_4).contains(&reads)
    }
}

impl Vector {
    /// The incarnation of the store that has these writes.
    pub fn incarnation(&self) -> Incarnation {
        Incarnation(u16::try_from(self.of(INCARNATION)).unwrap_or(u16::MAX))
    }
}

impl Head {
    /// Whether the replica got its data from Wattle 0.3, and needs [`Replica::identify`].
    pub fn lacks_identity(&self, incarnation: Incarnation) -> bool {
        self.stage == Stage::Ready && incarnation.0 > 0 && self.vector.of(INCARNATION) == 0
    }
}

impl<T: Table> Replica<'_, T> {
    /// Records the store's incarnation, unless the vector has one. A replica that creates the store calls it before it
    /// becomes ready.
    pub fn identify(&mut self, incarnation: Incarnation) {
        if self.head.lacks_identity(incarnation) {
            self.head.vector.add(Dot { writer: CREATED_BY_0_3, number: 1 });
        }
        if self.head.vector.of(INCARNATION) == 0 {
            self.head.vector.add(Dot { writer: INCARNATION, number: incarnation.0.into() });
        }
    }
}

/// The relation of a node to a store's `on`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selection {
    /// It is selected.
    Current,
    /// Another version of the app has selected it, so it may have acknowledged writes.
    Former,
    /// No known version has selected it.
    Never,
}

impl Selection {
    /// The relation of a node with `labels` that is not selected now. `get` looks up a record.
    pub fn of_unselected<'a>(
        instance: &StoreInstance,
        labels: &Labels,
        desired: &DesiredState,
        get: impl Fn(&RecordKey) -> Option<&'a Record>,
    ) -> Self {
        let selects = |spec: &ProviderSpec| {
            spec.replication_mode() == Some(ReplicationMode::EachSide)
                && instance.is_used_by(labels)
                && carries(labels, &spec.on)
        };

        // A version that was rolled back is still the declared one.
        let update = desired.update(&instance.store.app);
        let tried = update.and_then(|update| update.declared.providers.get(&instance.store.name));
        let earlier = earlier_declarations(instance, get);
        if earlier.iter().chain(tried).any(selects) { Self::Former } else { Self::Never }
    }

    /// Whether writes may pass from this node to `receiver`. A former replica hands over what it has, and gets nothing.
    pub fn supplies(self, receiver: Self) -> bool {
        self != Self::Never && receiver == Self::Current
    }
}

/// The time before which a declaration of `instance` was that of a deleted store. `get` looks up a record.
pub fn deleted_before<'a>(
    instance: &StoreInstance,
    desired: &DesiredState,
    get: impl Fn(&RecordKey) -> Option<&'a Record>,
) -> Option<Hlc> {
    let next = desired.deletions().incarnation(instance);
    let deleted = [None, instance.site.clone()].into_iter().find_map(|site| {
        let (key, _) = StoreDeletion { store: instance.store.clone(), site, next }.to_record();
        Some(get(&key)?.version.at)
    })?;

    // A declaration that has outlasted the deletion is that of both stores.
    Some(deleted.min(desired.declaration(&instance.store)?.app))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vector(entries: &[(u64, u64)]) -> Vector {
        let mut vector = Vector::default();
        entries.iter().for_each(|&(writer, number)| vector.add(Dot { writer, number }));
        vector
    }

    #[test]
    fn two_incarnations_exchange_nothing_whatever_their_versions_are() {
        let old = vector(&[(7, 50)]);
        let new = vector(&[(8, 3), (INCARNATION, 1)]);
        let deleted = Admission { incarnation: Incarnation(0), seen: &old };
        let current = Admission { incarnation: Incarnation(1), seen: &new };

        for reads in [wire::VERSION, wire::RELEASE_0_3, wire::RELEASE_0_4] {
            assert_eq!(current.check_source(&old, reads), Err(Refusal::Deleted));
            assert_eq!(current.check_receiver(&old, reads), Err(Refusal::Deleted));
            assert_eq!(deleted.check_source(&new, reads), Err(Refusal::Behind));
            assert_eq!(deleted.check_receiver(&new, reads), Err(Refusal::Behind));
            assert_eq!(current.check_receiver(&Vector::default(), reads), Ok(()));
            assert_eq!(current.check_source(&new, reads), Ok(()));
        }
    }

    #[test]
    fn a_store_that_0_3_has_created_is_accepted_only_from_that_version() {
        let theirs = vector(&[(7, 1)]);
        for seen in [Vector::default(), vector(&[(INCARNATION, 1), (CREATED_BY_0_3, 1)])] {
            let own = Admission { incarnation: Incarnation(1), seen: &seen };
            assert_eq!(own.check_source(&theirs, wire::RELEASE_0_3), Ok(()));
            assert_eq!(own.check_source(&theirs, wire::RELEASE_0_4), Err(Refusal::Deleted));
            assert_eq!(own.check_source(&theirs, wire::VERSION), Err(Refusal::Deleted));
        }
    }
}
