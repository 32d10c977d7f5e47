//! Decides whether the data on a node may be served: it may be that of a deleted store, come from a backup, or be missing.
//!
//! A node notes each deletion before it stores the record, and again once the old data is out of the way. A deletion in its
//! records that it has not noted was therefore stored by an earlier release. That release has ignored it, and may have
//! created the next store's data, so it counts as carried out. A lost ledger has the same result: live data stays live.
//!
//! Records arrive in any order, so a declaration names the deletions that it follows. That holds the store, but only a
//! deletion's own record sets data aside: an operator signs a declaration without checking that list.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{
    ProviderSpec, Record, ReplicationMode, StoreDeletion, StoreInstance,
};
use wattle_contracts::store_identity::Incarnation;

use super::{Deletions, Histories, KnownFiles, declaration};
use crate::desired_state::DesiredState;

/// The reason why a node does not serve its data of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StoreHold {
    /// The node has not carried out a recorded deletion yet.
    #[error(
        "the node is setting aside its data of a deleted store of this name, or waits for the record of that deletion; \
         if that does not end, see its log, and apply the app with --new-stores on a node that serves the store"
    )]
    Deleted,
    /// The store may have continued elsewhere since the node's backup.
    #[error(
        "its node was restored from a backup, and the store may have continued elsewhere: connect the node to the \
         others, or continue with the backup's data by `wattle store take-over` on it"
    )]
    Restored,
    /// The store has had files on the node that are gone, or its folder is another store's.
    #[error(
        "its files are missing or belong to another store: stop its node and put them back, or accept what is there with \
         `wattle store repair`, after which `wattle store restore` can load a backup"
    )]
    Missing,
}

/// A node's on-disk record of the origin of its stores' data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DataLedger {
    received: Deletions,
    carried_out: Deletions,
    /// The deletions that declarations name. They are read from the records at each start.
    #[serde(skip)]
    expected: Deletions,
    /// From a restore until the records are current: the stores that are served nevertheless.
    restored_except: Option<BTreeSet<ComponentId>>,
    /// After that: the restored stores that have become groups since the backup.
    outdated: BTreeSet<ComponentId>,
    /// The files of the unreplicated stores.
    pub files: KnownFiles,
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

        if self.files.is_missing(&instance.store) {
            return Some(StoreHold::Missing);
        }

        // Merging brings old data up to date.
        let mode = declaration(desired, instance).and_then(ProviderSpec::replication_mode);
        (self.is_restored(&instance.store) && mode != Some(ReplicationMode::EachSide))
            .then_some(StoreHold::Restored)
    }

    /// Whether any store can have a hold.
    pub fn may_hold(&self) -> bool {
        self.has_temporary_holds()
            || self.expected.all().any(|deletion| !self.carried_out.includes(&deletion))
            || self.files.missing().next().is_some()
    }

    /// Whether any store can have a hold that the node ends by itself.
    pub fn has_temporary_holds(&self) -> bool {
        self.has_restored() || self.pending(&self.received).next().is_some()
    }

    /// Notes that an earlier release has run last. It has served whatever data a deletion had left, and may have
    /// moved or deleted any files.
    pub fn follow_earlier_release(&mut self) {
        self.received = self.carried_out.clone();
        self.files = KnownFiles::default();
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

    /// Those of the `recorded` deletions that the node has received, and has yet to carry out.
    pub fn pending(&self, recorded: &Deletions) -> impl Iterator<Item = StoreDeletion> {
        recorded.all().filter(move |deletion| {
            self.received.includes(deletion) && !self.carried_out.includes(deletion)
        })
    }

    /// Notes that the node has no data from before `deletion` any more.
    pub fn carry_out(&mut self, deletion: StoreDeletion) {
        self.received.add(deletion.clone());
        self.carried_out.add(deletion);
    }

    /// Notes the deletions that `record` follows, before it takes effect.
    pub fn expect_deletions(&mut self, record: &Record) {
        self.expected.extend(record.preceding_deletions().iter().cloned());
    }

    /// Notes that the node was restored. Its `replicas` prove their data to their groups instead.
    pub fn restore(&mut self, replicas: BTreeSet<ComponentId>) {
        self.restored_except = Some(replicas);
        // A backup copies the ledger later than the stores, and a restore may skip damaged files.
        self.files = KnownFiles::default();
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
    use wattle_contracts::key::SigningKey;
    use wattle_contracts::record::{App, Hlc, ProviderKind, RecordBody, RecordKey};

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
    fn a_declaration_holds_its_own_store_until_the_deletion_before_it_has_arrived() {
        let [data, foreign] = ["shop/data", "bank/data"].map(instance);
        let deletion = Deletions::default().next(&data.store, None).unwrap();
        let mut app = App::new(data.store.app.clone());
        app.providers.insert(data.store.name.clone(), ProviderSpec::new(ProviderKind::KeyValue));
        let mut named = Deletions::from(vec![deletion.clone()]).preceding(&app);
        named.extend(Deletions::default().next(&foreign.store, None));

        // A move rewrites the record like this.
        let body = RecordBody::of_app(app.clone()).after_deletions(&named).with_app(app);
        let signer = SigningKey::from_seed([1; 32]).unwrap();
        let key = RecordKey::App(data.store.app.clone());
        let record = Record::sign(&signer, key, Hlc { millis: 1, counter: 0 }, body).unwrap();
        let desired = DesiredState::new([&record]);

        let mut ledger = DataLedger::default();
        ledger.expect_deletions(&record);
        assert!(ledger.may_hold() && !ledger.has_temporary_holds());
        assert_eq!(ledger.hold(&desired, &data), Some(StoreHold::Deleted));
        assert_eq!(ledger.hold(&desired, &foreign), None);
        assert_eq!(ledger.pending(desired.deletions()).count(), 0);

        ledger.receive(deletion.clone());
        assert_eq!(ledger.pending(desired.deletions()).count(), 1);

        ledger.carry_out(deletion);
        assert!(!ledger.may_hold() && ledger.hold(&desired, &data).is_none());
    }

    #[test]
    fn missing_files_hold_a_store_unless_a_restore_or_an_earlier_release_explains_them() {
        let data = instance("shop/data");
        let explanations: [fn(&mut DataLedger); 2] =
            [DataLedger::follow_earlier_release, |ledger| ledger.restore(BTreeSet::new())];
        for explain in explanations {
            let mut ledger = DataLedger::default();
            ledger.files.note(&data.store, Vec::new());
            ledger.files.review(|_, _| true);
            assert_eq!(ledger.hold(&DesiredState::default(), &data), Some(StoreHold::Missing));
            assert!(ledger.may_hold() && !ledger.has_temporary_holds());

            explain(&mut ledger);
            ledger.files.review(|_, _| true);
            assert!(!ledger.files.is_missing(&data.store));
        }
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
