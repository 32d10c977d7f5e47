//! The elected stores of a node: its desired state names their homes as if the apps' records did.

use wattle_contracts::id::{ComponentId, Labels, NodeId};
use wattle_contracts::record::{App, StoreInstance};

use super::{DesiredState, Target};
use crate::homes::{ElectedStore, HomeDirectory};
use crate::sites;

/// Sets the homes of the elected stores in `app`, which is in force on a node with `labels`. Returns those stores, and those
/// that only the `declared` version has: the node votes on them before it runs that version.
pub(super) fn set_homes(
    app: &mut App,
    declared: Option<&App>,
    (me, labels): (Option<NodeId>, &Labels),
    directory: &HomeDirectory,
) -> Vec<ElectedStore> {
    let mut stores: Vec<ElectedStore> = Vec::new();
    for (version, is_in_force) in
        [(&*app, true)].into_iter().chain(declared.map(|app| (app, false)))
    {
        for (name, spec) in version.providers.iter().filter(|(_, spec)| spec.is_elected()) {
            let id = ComponentId::new(version.name.clone(), name.clone());
            let Some(instance) = StoreInstance::of(id, spec.per.as_deref(), labels) else {
                continue;
            };
            if stores.iter().all(|known| known.instance != instance) {
                let mut on = spec.on.clone();
                sites::confine(&mut on, spec.per.as_deref(), labels);
                let store = directory.elected_store(me, instance, on);
                let state = store.state.considering_copies(spec);
                stores.push(ElectedStore { is_in_force, state, ..store });
            }
        }
    }
    for (name, spec) in app.providers.iter_mut().filter(|(_, spec)| spec.is_elected()) {
        let store = stores.iter().find(|one| one.is_in_force && one.instance.store.name == *name);
        spec.node = store.and_then(|store| store.home);
    }
    stores
}

impl DesiredState {
    /// The claims of all known nodes about the homes of elected stores, at every site.
    pub fn homes(&self) -> &HomeDirectory {
        &self.homes
    }

    /// The elected stores that this node uses.
    pub fn elected_stores(&self) -> impl Iterator<Item = &ElectedStore> {
        self.elected.values().flatten()
    }

    /// The store `id` as it is in force on this node, if it is elected and the node has its label.
    pub fn elected_store(&self, id: &ComponentId) -> Option<&ElectedStore> {
        let stores = self.elected.get(&id.app)?;
        stores.iter().find(|store| store.is_in_force && store.instance.store == *id)
    }

    /// The store for which `node` follows another home than this node, if that concerns the per-site component `id`. For
    /// its placement and its calls, such a node is outside the site, so that the data of two homes does not mix.
    pub fn dividing_store(&self, id: &ComponentId, node: NodeId) -> Option<&ElectedStore> {
        self.elected_stores().find(|store| {
            store.own_side.as_ref().is_some_and(|side| !side.contains(&node))
                && self.may_use(id, &store.instance)
        })
    }

    /// Whether `id` is a component with the same sites as `instance`, in its app or in one that links to that.
    fn may_use(&self, id: &ComponentId, instance: &StoreInstance) -> bool {
        let Ok(Target::Component(spec)) = self.target(id) else { return false };
        let (app, mut links) = (&instance.store.app, self.links.iter());
        instance.site.as_ref().is_some_and(|site| spec.per.as_ref() == Some(&site.label))
            && (id.app == *app
                || links.any(|(from, _, link)| from.app == id.app && link.to.app == *app))
    }

    /// The reason why this node knows no home of the embedded store `id`; `None` if it knows one.
    pub fn why_homeless(&self, id: &ComponentId) -> Option<String> {
        let Ok(Target::Provider(spec)) = self.target(id) else { return None };
        if !spec.kind.is_stateful() || spec.node.is_some() {
            return None;
        }
        match self.elected_store(id) {
            Some(store) => store.state.problem(&store.instance),
            None => spec.per.as_ref().map(|label| {
                format!("`{id}` exists once per `{label}`, and this node lacks that label")
            }),
        }
    }
}
