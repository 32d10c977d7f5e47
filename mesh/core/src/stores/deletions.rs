//! The incarnation of each store, which follows from the recorded deletions.

use std::collections::BTreeMap;

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{StoreDeletion, StoreInstance, StoreSite};
use wattle_contracts::store_identity::Incarnation;

/// The last deletion of each store: for all sites, and for single ones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deletions(BTreeMap<ComponentId, BTreeMap<Option<StoreSite>, Incarnation>>);

impl Deletions {
    /// Reads a deletion. Their order does not matter.
    pub fn add(&mut self, StoreDeletion { store, site, next }: StoreDeletion) {
        let known = self.0.entry(store).or_default().entry(site).or_default();
        *known = next.max(*known);
    }

    /// The stores that were ever deleted, at any site.
    pub fn stores(&self) -> impl Iterator<Item = &ComponentId> {
        self.0.keys()
    }

    /// The present incarnation of `instance`.
    pub fn incarnation(&self, instance: &StoreInstance) -> Incarnation {
        let Some(sites) = self.0.get(&instance.store) else { return Incarnation::default() };
        sites.get(&None).max(sites.get(&instance.site)).copied().unwrap_or_default()
    }

    /// The statement that deletes `store` at `site`, or at all sites; `None` if its name is used up.
    pub fn next(&self, store: &ComponentId, site: Option<&StoreSite>) -> Option<StoreDeletion> {
        let last = self.0.get(store).and_then(|sites| sites.values().max());
        let next = last.copied().unwrap_or_default().next()?;
        Some(StoreDeletion { store: store.clone(), site: site.cloned(), next })
    }
}
