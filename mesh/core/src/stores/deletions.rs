//! The incarnation of each store, which follows from the recorded deletions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{ComponentId, Labels};
use wattle_contracts::record::{
    App, ProviderSpec, ReplicationMode, StoreDeletion, StoreInstance, StoreSite,
};
use wattle_contracts::store_identity::Incarnation;

use crate::routing::carries;

/// The maximum number of deletions that an app's record names.
const MAX_PRECEDING: usize = 64;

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

    /// The deletions that a declaration of `app` names, so that no node serves its stores before it has carried them
    /// out. If there are too many, the oldest ones of single sites are left out.
    pub fn preceding(&self, app: &App) -> Vec<StoreDeletion> {
        let is_declared =
            |store: &ComponentId| store.app == app.name && app.providers.contains_key(&store.name);
        let mut preceding: Vec<_> = self.all().filter(|it| is_declared(&it.store)).collect();
        preceding.sort_by_key(|it| (it.site.is_some(), Reverse(it.next)));
        preceding.truncate(MAX_PRECEDING);
        preceding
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

impl Extend<StoreDeletion> for Deletions {
    fn extend<I: IntoIterator<Item = StoreDeletion>>(&mut self, deletions: I) {
        deletions.into_iter().for_each(|deletion| self.add(deletion));
    }
}

impl From<Vec<StoreDeletion>> for Deletions {
    fn from(list: Vec<StoreDeletion>) -> Self {
        let mut all = Self::default();
        all.extend(list);
        all
    }
}

impl From<Deletions> for Vec<StoreDeletion> {
    fn from(deletions: Deletions) -> Self {
        deletions.all().collect()
    }
}

/// Whether `site` has some of the `nodes`, and `spec` selects none of those. Its store can then be deleted while it is
/// declared, since no node would create the next one.
pub fn is_site_unselected<'a>(
    spec: &ProviderSpec,
    site: &StoreSite,
    nodes: impl IntoIterator<Item = &'a Labels>,
) -> bool {
    let mut own = nodes.into_iter().filter(|labels| site.contains(labels)).peekable();
    spec.per.as_ref() == Some(&site.label)
        && own.peek().is_some()
        && !own.any(|labels| carries(labels, &spec.on))
}

/// Whether a node of Wattle 0.3 that misses the deletion of `spec` at `site` could merge its data into the next store.
/// `labels` is `None` if they are unknown.
pub fn may_merge_back(
    spec: &ProviderSpec,
    site: Option<&StoreSite>,
    labels: Option<&Labels>,
) -> bool {
    let is_selected = |labels: &Labels| {
        carries(labels, &spec.on) && site.is_none_or(|site| site.contains(labels))
    };
    spec.replication_mode() == Some(ReplicationMode::EachSide) && labels.is_none_or(is_selected)
}

#[cfg(test)]
mod tests {
    use wattle_contracts::record::{ProviderKind, Replication};

    use super::*;

    fn site(cell: &str) -> StoreSite {
        StoreSite { label: "cell".into(), value: cell.into() }
    }

    fn node(cell: &str, role: &str) -> Labels {
        Labels::from([("cell".into(), cell.into()), ("role".into(), role.into())])
    }

    fn on_tills() -> ProviderSpec {
        let on = Labels::from([("role".into(), "till".into())]).into();
        ProviderSpec { on, per: Some("cell".into()), ..ProviderSpec::new(ProviderKind::KeyValue) }
    }

    #[test]
    fn a_site_is_unselected_only_if_it_has_nodes_and_none_is_selected() {
        let nodes = [node("office", "desk"), node("north", "desk"), node("north", "till")];
        assert!(is_site_unselected(&on_tills(), &site("office"), &nodes));
        assert!(!is_site_unselected(&on_tills(), &site("north"), &nodes));
        assert!(!is_site_unselected(&on_tills(), &site("south"), &nodes));

        let shared = ProviderSpec { per: None, ..on_tills() };
        assert!(!is_site_unselected(&shared, &site("office"), &nodes));
    }

    #[test]
    fn only_a_possible_each_side_replica_of_the_site_can_merge_data_back() {
        let merging = Replication { mode: ReplicationMode::EachSide, ..Replication::IMPLIED };
        let spec = ProviderSpec { replication: Some(Box::new(merging)), ..on_tills() };
        let till = node("north", "till");

        assert!(may_merge_back(&spec, None, Some(&till)));
        assert!(may_merge_back(&spec, Some(&site("south")), None));
        assert!(!may_merge_back(&spec, Some(&site("south")), Some(&till)));
        assert!(!may_merge_back(&spec, None, Some(&node("north", "desk"))));
        assert!(!may_merge_back(&on_tills(), None, Some(&till)));
    }
}
