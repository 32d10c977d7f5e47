//! The places of simulated stores' data.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::ProviderKind;

use super::SimulatedStore;
use super::merging::MergingStore;

/// A provider and its contract. An update may give the same name to another kind of store.
pub(super) type StoreKey = (ComponentId, String);

/// The stores on one disk, or the data of one store in `majority` mode. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct DiskStores(Arc<Mutex<Contents>>);

#[derive(Default)]
pub(super) struct Contents {
    pub(super) stores: BTreeMap<StoreKey, Box<dyn SimulatedStore>>,
    /// Those of them that are replicas in `each-side` mode.
    merging: BTreeMap<ComponentId, MergingStore>,
}

impl DiskStores {
    pub(super) fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops the state that the end of a process, or of a leader's tenure, loses.
    pub(super) fn restart(&self) {
        self.lock().stores.values_mut().for_each(|store| store.restart());
    }

    /// Moves the data of `provider` to `other`.
    pub(crate) fn move_to(&self, provider: &ComponentId, other: &Self) {
        let moved: Vec<_> =
            self.lock().stores.extract_if(.., |(id, _), _| id == provider).collect();
        other.lock().stores.extend(moved);
    }

    /// The replica of the `each-side` store `provider`. If `creates`, an empty one is created unless it exists.
    pub(crate) fn merging(&self, provider: &ComponentId, creates: bool) -> Option<MergingStore> {
        let Contents { stores, merging } = &mut *self.lock();
        if creates && !merging.contains_key(provider) {
            let (store, contract) = (MergingStore::default(), ProviderKind::KeyValue.contract());
            stores.insert((provider.clone(), contract.to_owned()), Box::new(store.clone()));
            merging.insert(provider.clone(), store);
        }
        merging.get(provider).cloned()
    }

    /// Deletes the data of `provider`.
    pub(crate) fn remove(&self, provider: &ComponentId) {
        self.move_to(provider, &Self::default());
        self.lock().merging.remove(provider);
    }
}

impl std::fmt::Debug for DiskStores {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.lock().stores.keys()).finish()
    }
}
