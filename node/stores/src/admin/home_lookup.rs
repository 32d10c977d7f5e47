//! Finds the home of an undeclared store. If it was removed before this node joined, only other nodes know it.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use wattle_contracts::id::{ComponentId, LabelSelector, NodeId};
use wattle_contracts::record::StoreInstance;
use wattle_contracts::wire;
use wattle_mesh_core::authorization::senders::StoreSenders;
use wattle_mesh_core::homes::DataReport;
use wattle_mesh_core::placement;
use wattle_mesh_core::routing::carries;
use wattle_mesh_core::stores::earlier_declarations;
use wattle_node_base::state::{NodeState, homes};
use wattle_node_base::store_homes::home_in;
use wattle_node_storage::state::Handoff;

use super::StoreAdmin;
use super::transfer_protocol::{Answer, Transfer};
use crate::ProviderAccess;
use crate::asides::Purpose;

/// Timeout of the request to each node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of nodes tried as the home of an empty store, or asked about a switch.
const MAX_TRIED: usize = 8;

impl StoreAdmin {
    /// The node that has the data of `store`, or had it last. If this node does not know, it asks the reachable nodes,
    /// except those of version 0.1. It believes those that may hold the store, or that its next `on` selects. If only
    /// others report data, the error is one of their reports.
    async fn remembered_home(
        &self,
        store: &ComponentId,
        on: Option<&LabelSelector>,
    ) -> Result<Option<NodeId>, DataReport> {
        if let Some(home) = self.knows_home(store).await.ok().flatten() {
            // The store may have moved again, and its previous home knows where.
            let is_there = home != self.state.id() && answers_transfers(&self.state, home);
            let next = if is_there { self.ask_for_home(home, store).await } else { None };
            return Ok(Some(next.unwrap_or(home)));
        }

        let instance = StoreInstance { store: store.clone(), site: None };
        let answers = self.ask_all_for_home(store).await.unwrap_or_default();
        let believed = answers.iter().filter(|(node, _)| self.is_believed(*node, &instance, on));
        // Prefer the answer of the home itself.
        if let Some((_, home)) = believed.map(|(node, home)| (home == node, *home)).max() {
            return Ok(Some(home));
        }

        let mut reporters: BTreeMap<_, _> =
            answers.into_iter().map(|(node, home)| (home, node)).collect();
        reporters.retain(|holder, _| !self.state.is_gone(*holder));
        for (holder, reporter) in reporters.into_iter().take(MAX_TRIED) {
            if self.may_have_data(holder, store).await {
                return Err(DataReport { reporter, holder });
            }
        }
        Ok(None)
    }

    /// The reachable nodes that remember a home of `store`, each with that home.
    async fn ask_all_for_home(&self, store: &ComponentId) -> Option<Vec<(NodeId, NodeId)>> {
        let view = self.state.view().ok()?;
        let mut others: Vec<NodeId> = view.nodes.keys().copied().collect();
        others.retain(|node| answers_transfers(&self.state, *node));

        let client = self.state.client().ok()?.about(store);
        let answers = client.call_many(others, &Transfer::Home, ANSWER_TIMEOUT).await;
        let homes = answers.into_iter().filter_map(|(node, answer)| match answer {
            Ok(Answer::Home(Some(home))) => Some((node, home)),
            _ => None,
        });
        Some(homes.collect())
    }

    /// The last home of `store`, which is about to be declared with `on`, or else a report on its data that is not believed.
    ///
    /// Each node numbers the copies that it sets aside, so such a name can have several homes, and `on` selects one. Any
    /// other store has one home, and its data elsewhere is outdated.
    pub async fn find_home(
        &self,
        store: &ComponentId,
        on: Option<&LabelSelector>,
    ) -> Result<Option<NodeId>, DataReport> {
        let last = self.remembered_home(store, on).await;
        let Some(on) = on.filter(|_| Purpose::of(store).is_some()) else { return last };

        let view = self.state.view().unwrap_or_default();
        let is_selected =
            |node: &NodeId| view.node(*node).is_none_or(|it| carries(&it.about.labels, on));
        // An app may have written to the copy there.
        if let Ok(Some(home)) = last
            && is_selected(&home)
            && self.may_have_data(home, store).await
        {
            return last;
        }

        let selected = view.nodes.keys().copied().filter(is_selected).collect();
        self.holder_among(selected, store).await.map_or(last, |holder| Ok(Some(holder)))
    }

    /// Whether the answer of `node` on the place of `instance` counts: it may hold the store, or one of `selectors` allows that.
    pub(super) fn is_believed<'a>(
        &self,
        node: NodeId,
        instance: &StoreInstance,
        selectors: impl IntoIterator<Item = &'a LabelSelector>,
    ) -> bool {
        let is_selected = self.state.with_labels_of(node, |labels| {
            instance.is_used_by(labels) && selectors.into_iter().any(|on| carries(labels, on))
        });
        is_selected
            || (!self.is_only_neighbour(node, instance) && self.state.may_hold(node, instance))
    }

    /// Whether `node` has no other tie to `instance` than this node's site. The nodes of a site trust each other, but a shared
    /// store is not theirs to place.
    fn is_only_neighbour(&self, node: NodeId, instance: &StoreInstance) -> bool {
        let Some(mesh) = self.state.mesh() else { return false };
        let rights = mesh.rights();
        let records = mesh.records();
        let was_selected = || {
            let earlier = earlier_declarations(instance, |key| records.get(key));
            earlier.iter().any(|spec| rights.will_have_say(node, &spec.on))
        };

        instance.site.is_none()
            && node != self.state.id()
            && rights.is_confined(node)
            && rights.is_at(node, &self.state.cell())
            && !was_selected()
    }

    /// Chooses the home of an empty store, avoiding nodes that hold old data of it. Also returns whether it found
    /// a node without any.
    pub async fn new_home(
        &self,
        store: &ComponentId,
        on: &LabelSelector,
    ) -> Option<(NodeId, bool)> {
        let first = self.choose_home(store, on, &[])?;
        let (mut home, mut tried) = (first, Vec::new());
        while tried.len() < MAX_TRIED {
            let is_empty = if home == self.state.id() {
                self.can_start_empty(store).await.unwrap_or(false)
            } else if answers_transfers(&self.state, home) {
                look_up(&self.state, home, store, &Transfer::StartEmpty).await
                    != Some(Answer::Is(false))
            } else {
                true
            };
            if is_empty {
                return Some((home, true));
            }
            tried.push(home);
            let Some(next) = self.choose_home(store, on, &tried) else { break };
            home = next;
        }
        Some((first, false))
    }

    /// Whether this node has no data of `store`. Forgets that the store has moved away: requesting an empty store
    /// gives up the moved data.
    pub(super) async fn can_start_empty(&self, store: &ComponentId) -> anyhow::Result<bool> {
        let (tables, name) = (&self.keyvalue, store.to_string());
        let home = home_in(&self.refresher.fresh_desired_state(), store);
        if self.has_data(store).await? || home.is_some_and(|home| !self.state.is_gone(home)) {
            return Ok(false);
        }
        match tables.handoff(&name)? {
            None => Ok(true),
            Some(Handoff::Moved { record: None, .. }) => tables.forget(&name).await.map(|()| true),
            Some(_) => Ok(false),
        }
    }

    /// Whether `node` has data of `store`, or does not tell.
    pub async fn may_have_data(&self, node: NodeId, store: &ComponentId) -> bool {
        if node == self.state.id() {
            return self.has_data_or_log(store).await.unwrap_or(true);
        }
        look_up(&self.state, node, store, &Transfer::HasData).await != Some(Answer::Is(false))
    }

    /// A replica of an empty store has only its log.
    pub(super) async fn has_data_or_log(&self, store: &ComponentId) -> anyhow::Result<bool> {
        Ok(self.providers.replicas().has(store) || self.has_data(store).await?)
    }

    pub(super) async fn has_data(&self, store: &ComponentId) -> anyhow::Result<bool> {
        // Missing files may come back, so the store must not begin anew elsewhere.
        let has_files =
            self.provider_files.of(store).exists() || self.state.holds().missing().contains(store);
        Ok(has_files || self.keyvalue.has_values(&store.to_string()).await?)
    }

    /// One of `nodes` that says that it has data of `store`.
    pub async fn holder_among(
        &self,
        mut nodes: Vec<NodeId>,
        store: &ComponentId,
    ) -> Option<NodeId> {
        if nodes.contains(&self.state.id()) && self.has_data(store).await.unwrap_or(false) {
            return Some(self.state.id());
        }

        nodes.retain(|node| answers_transfers(&self.state, *node));
        let client = self.state.client().ok()?.about(store);
        let answers = client.call_many(nodes, &Transfer::HasData, ANSWER_TIMEOUT).await;
        let holders = answers.into_iter().filter(|(_, it)| matches!(it, Ok(Answer::Is(true))));
        holders.map(|(node, _)| node).max()
    }

    /// The reachable nodes that say that they have a replica of `store`, in either mode, each with the `per` of that data.
    pub async fn replicas_by_node(&self, store: &ComponentId) -> BTreeMap<NodeId, Option<String>> {
        let mut found = BTreeMap::new();
        found.extend(self.own_replica(store).ok().flatten().map(|own| (self.state.id(), own.site)));

        let view = self.state.view().unwrap_or_default();
        let mut others: Vec<NodeId> = view.nodes.keys().copied().collect();
        others.retain(|node| answers_transfers(&self.state, *node) && self.state.reads_0_4(*node));
        if let Ok(client) = self.state.client() {
            let client = client.about(store);
            for (node, answer) in client.call_many(others, &Transfer::Replica, ANSWER_TIMEOUT).await
            {
                if let Ok(Answer::Site(site)) = answer {
                    found.insert(node, site);
                }
            }
        }
        found.into_iter().map(|(node, site)| (node, site.map(|site| site.label))).collect()
    }

    pub(super) fn own_replica(&self, store: &ComponentId) -> anyhow::Result<Option<StoreInstance>> {
        let merged = self.providers.each_side().instance_of_data(store)?;
        Ok(merged.or_else(|| self.providers.replicas().instance_of_data(store)))
    }

    async fn ask_for_home(&self, node: NodeId, store: &ComponentId) -> Option<NodeId> {
        match look_up(&self.state, node, store, &Transfer::Home).await? {
            Answer::Home(home) => home,
            _ => None,
        }
    }

    /// The node that has the data of `store`, as far as this one knows: the one that it went to, the home that it had last,
    /// or this one.
    pub(super) async fn knows_home(&self, store: &ComponentId) -> anyhow::Result<Option<NodeId>> {
        let (tables, name, mesh) = (&self.keyvalue, store.to_string(), self.state.mesh_started()?);
        let handoff = tables.handoff(&name)?;
        let known = match &handoff {
            Some(Handoff::Moved { to, .. }) => Some(*to),
            _ => self.homes.of(store),
        };
        match known {
            Some(home) => Ok(Some(mesh.present(home))),
            None if handoff.is_none() && self.has_data(store).await? => Ok(Some(self.state.id())),
            None => Ok(None),
        }
    }

    /// Chooses the home of a provider when its app is declared, excluding the nodes in `but`.
    fn choose_home(
        &self,
        provider: &ComponentId,
        on: &LabelSelector,
        but: &[NodeId],
    ) -> Option<NodeId> {
        let view = self.state.mesh()?.view();
        let mut homes = homes(&view);
        homes.retain(|home| !but.contains(&home.node));
        placement::choose_home(provider, on, &homes)
    }
}

/// Whether `other` is another node that is reachable, and newer than Wattle 0.1.
pub(super) fn answers_transfers(state: &NodeState, other: NodeId) -> bool {
    let view = state.view();
    view.is_ok_and(|view| {
        let found = view.node(other).filter(|node| !node.is_self && node.is_reachable());
        found.is_some_and(|node| node.reads > wire::VERSION)
    })
}

/// The provider that `store` was switched to, according to its home or its only replica; `None` if it was not switched
/// or that node does not respond.
pub async fn find_switched(
    state: &NodeState,
    providers: &dyn ProviderAccess,
    home: NodeId,
    store: &ComponentId,
) -> Option<ComponentId> {
    let mut nodes = vec![state.mesh()?.present(home)];
    // A group of one may have left its first home.
    let view = state.view().unwrap_or_default();
    nodes.extend(
        view.others()
            .filter(|node| node.is_reachable() && node.runs.components.contains_key(store))
            .map(|node| node.id)
            .filter(|node| state.check_sender_here(StoreSenders::Holders, *node, store).is_ok())
            .take(MAX_TRIED),
    );
    nodes.extend(providers.replicas().has(store).then(|| state.id()));
    nodes.dedup();

    let asked = join_all(nodes.into_iter().map(|node| switched_on(state, providers, node, store)));
    asked.await.into_iter().flatten().next()
}

/// The provider that `store` was switched to on `node`.
async fn switched_on(
    state: &NodeState,
    providers: &dyn ProviderAccess,
    node: NodeId,
    store: &ComponentId,
) -> Option<ComponentId> {
    if node == state.id() {
        return providers.switched_to(store);
    }
    if !answers_transfers(state, node) {
        return None;
    }
    match look_up(state, node, store, &Transfer::SwitchedTo).await? {
        Answer::SwitchedTo(to) => to,
        _ => None,
    }
}

/// The answer of `node`, if it gives one quickly.
async fn look_up(
    state: &NodeState,
    node: NodeId,
    store: &ComponentId,
    what: &Transfer,
) -> Option<Answer> {
    state.client().ok()?.about(store).call(node, what, ANSWER_TIMEOUT).await.ok()
}
