//! The incarnation of each store, which follows from the recorded deletions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{StoreDeletion, StoreInstance, StoreSite};
use wattle_contracts::store_identity::Incarnation;

/// The last deletion of each store: for all sites, and for single ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<StoreDeletion>", into = "Vec<StoreDeletion>")]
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

    /// The last deletion of each store and site.
    pub fn all(&self) -> impl Iterator<Item = StoreDeletion> {
        self.0.iter().flat_map(|(store, sites)| {
            sites.iter().map(move |(site, next)| StoreDeletion {
                store: store.clone(),
                site: site.clone(),
                next: *next,
            })
        })
    }

    /// Whether `deletion` adds nothing to these.
    pub fn includes(&self, deletion: &StoreDeletion) -> bool {
        let instance = StoreInstance { store: deletion.store.clone(), site: deletion.site.clone() };
        self.incarnation(&instance) >= deletion.next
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

impl From<Vec<StoreDeletion>> for Deletions {
    fn from(list: Vec<StoreDeletion>) -> Self {
        let mut all = Self::default();
        list.into_iter().for_each(|deletion| all.add(deletion));
        all
    }
}

impl From<Deletions> for Vec<StoreDeletion> {
    fn from(deletions: Deletions) -> Self {
        deletions.all().collect()
    }
}
