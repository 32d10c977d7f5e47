//! Decides whether the data on a node may be served: it may be that of a deleted store, or come from a backup.
//!
//! A node notes each deletion before it stores the record, and again once the old data is out of the way. A deletion in its
//! records that it has not noted was therefore stored by an earlier release. That release has ignored it, and may have
//! created the next store's data, so it counts as carried out. A lost ledger has the same result: live data stays live.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{Hlc, ProviderSpec, ReplicationMode, StoreDeletion, StoreInstance};
use wattle_contracts::store_identity::Incarnation;

use super::{Deletions, Histories, declaration};
use crate::desired_state::DesiredState;

/// The maximum number of stores whose beginning is remembered. Only recent ones matter.
const MAX_BEGINNINGS: usize = 1024;

/// The reason why a node does not serve its data of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StoreHold {
    /// The node has not carried out a recorded deletion yet.
    #[error(
        "the node is setting aside its data of a deleted store of this name; if that does not end, see its log"
    )]
    Deleted,
    /// The store may have continued elsewhere since the node's backup.
    #[error(
        "its node was restored from a backup, and the store may have continued elsewhere: connect the node to the \
         others, or continue with the backup's data by `wattle store take-over` on it"
    )]
    Restored,
}

/// A node's on-disk record of the origin of its stores' data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DataLedger {
    received: Deletions,
    carried_out: Deletions,
    /// The latest declaration of each store that has found no data on the node.
    beginnings: BTreeMap<ComponentId, Hlc>,
    /// From a restore until the records are current: the stores that are served nevertheless.
    restored_except: Option<BTreeSet<ComponentId>>,
    /// After that: the restored stores that have become groups since the backup.
    outdated: BTreeSet<ComponentId>,
}

impl DataLedger {
    /// The incarnation of the data that the node has or creates.
    pub fn incarnation(&self, instance: &StoreInstance) -> Incarnation {
        self.carried_out.incarnation(instance)
    }

    /// The reason not to serve the node's data of `instance`, if there is one.
    pub fn hold(&self, desired: &DesiredState, instance: &StoreInstance) -> Option<StoreHold> {
        if self.incarnation(instance) < desired.deletions().incarnation(instance) {
            return Some(StoreHold::Deleted);
        }

        // Merging brings old data up to date.
        let mode = declaration(desired, instance).and_then(ProviderSpec::replication_mode);
        (self.is_restored(&instance.store) && mode != Some(ReplicationMode::EachSide))
            .then_some(StoreHold::Restored)
    }

    /// Whether any store can have a hold.
    pub fn may_hold(&self) -> bool {
        self.has_restored() || self.pending(&self.received).next().is_some()
    }

    /// Notes that an earlier release has run last. It has served whatever data a deletion had left.
    pub fn follow_earlier_release(&mut self) {
        self.received = self.carried_out.clone();
    }

    /// Notes a deletion among the records on disk.
    pub fn load(&mut self, deletion: StoreDeletion) {
        if !self.received.includes(&deletion) {
            self.carry_out(deletion);
        }
    }

    /// Notes a deletion whose record is about to be stored.
    pub fn receive(&mut self, deletion: StoreDeletion) {
        self.received.add(deletion);
    }

    /// Those of the `recorded` deletions that the node has yet to carry out.
    pub fn pending(&self, recorded: &Deletions) -> impl Iterator<Item = StoreDeletion> {
        recorded.all().filter(move |deletion| !self.carried_out.includes(deletion))
    }

    /// Notes that the node has no data from before `deletion` any more.
    pub fn carry_out(&mut self, deletion: StoreDeletion) {
        self.received.add(deletion.clone());
        self.carried_out.add(deletion);
    }

    /// Notes that the node has no data of `store` when it gets a declaration of the date `declared`.
    pub fn begin(&mut self, store: ComponentId, declared: Hlc) {
        self.beginnings.insert(store, declared);
        if self.beginnings.len() > MAX_BEGINNINGS {
            let oldest = self.beginnings.values().min().copied();
            self.beginnings.retain(|_, at| Some(*at) != oldest);
        }
    }

    /// Whether the unreplicated data of `store` is newer than a deletion of the date `deleted`. Records arrive in any order.
    pub fn has_begun_after(&self, store: &ComponentId, deleted: Hlc) -> bool {
        self.beginnings.get(store).is_some_and(|declared| *declared > deleted)
    }

    /// Notes that the node was restored. Its `replicas` prove their data to their groups instead.
    pub fn restore(&mut self, replicas: BTreeSet<ComponentId>) {
        self.restored_except = Some(replicas);
    }

    /// Whether the node's records may still be those of its backup.
    pub fn awaits_records(&self) -> bool {
        self.restored_except.is_some()
    }

    /// Whether any store is held because of a restore.
    pub fn has_restored(&self) -> bool {
        self.awaits_records() || !self.outdated.is_empty()
    }

    /// Releases the restored stores once the records are current. `homes` are those of which the node is the home without
    /// having a replica. If such a store has a group, the group has its data.
    pub fn catch_up<'a>(&mut self, homes: impl Iterator<Item = (&'a ComponentId, Histories<'a>)>) {
        let outdated = homes
            .filter(|(store, histories)| self.is_restored(store) && histories.current().is_some());
        self.outdated = outdated.map(|(store, _)| store.clone()).collect();
        self.restored_except = None;
    }

    /// Releases one restored store on an operator's word.
    pub fn confirm(&mut self, store: &ComponentId) {
        self.outdated.remove(store);
        if let Some(served) = &mut self.restored_except {
            served.insert(store.clone());
        }
    }

    fn is_restored(&self, store: &ComponentId) -> bool {
        match &self.restored_except {
            Some(served) => !served.contains(store),
            None => self.outdated.contains(store),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instance(store: &str) -> StoreInstance {
        StoreInstance { store: store.parse().unwrap(), site: None }
    }

    #[test]
    fn a_deletion_stays_pending_across_a_restart_unless_an_earlier_release_has_run() {
        let data = instance("shop/data");
        let deletion = Deletions::default().next(&data.store, None).unwrap();
        let mut ledger = DataLedger::default();
        ledger.receive(deletion.clone());

        let mut ledger: DataLedger =
            serde_json::from_slice(&serde_json::to_vec(&ledger).unwrap()).unwrap();
        ledger.load(deletion.clone());
        assert!(ledger.may_hold() && ledger.incarnation(&data) == Incarnation(0));

        ledger.follow_earlier_release();
        ledger.load(deletion);
        assert!(!ledger.may_hold() && ledger.incarnation(&data) == Incarnation(1));
    }

    #[test]
    fn data_that_began_under_a_later_declaration_outlasts_a_late_deletion() {
        let store = instance("shop/data").store;
        let at = |millis| Hlc { millis, counter: 0 };
        let mut ledger = DataLedger::default();
        assert!(!ledger.has_begun_after(&store, at(1)));

        ledger.begin(store.clone(), at(2));
        assert!(ledger.has_begun_after(&store, at(1)) && !ledger.has_begun_after(&store, at(3)));
    }

    #[test]
    fn an_operator_releases_one_restored_store_and_current_records_release_the_rest() {
        let desired = DesiredState::default();
        let [one, other] = ["shop/one", "shop/other"].map(instance);
        let mut ledger = DataLedger::default();
        ledger.restore(BTreeSet::new());
        ledger.confirm(&one.store);
        assert_eq!(ledger.hold(&desired, &one), None);
        assert_eq!(ledger.hold(&desired, &other), Some(StoreHold::Restored));

        ledger.catch_up(std::iter::empty());
        assert!(!ledger.may_hold() && ledger.hold(&desired, &other).is_none());
    }
}
