//! Drives the [`Layout`] and the [`Peers`] of stores in `each-side` mode.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt as _;
use serde::Serialize;
use wattle_contracts::id::{CellName, ComponentId, NodeId};
use wattle_contracts::record::{ReplicationMode, StoreInstance};
use wattle_mesh_core::bundles::Route;
use wattle_mesh_core::membership::NodeStatus;
use wattle_mesh_core::merge::{Eligible, Exchange, Layout, Peers, Summary, Vector};
use wattle_mesh_core::stores::{Writers, declaration, may_serve};
use wattle_mesh_core::time::Time;

use super::FrameBody;
use crate::machine::{Cx, Machine, Wake};
use crate::wasm::Changes;

/// The time after which an exchange has failed.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The volatile part of one replica.
#[derive(Debug, Default)]
pub(super) struct Merging {
    pub(super) serves: bool,
    layout: Layout,
    peers: Peers,
    /// The deadlines of the exchanges in progress.
    open: BTreeMap<NodeId, Time>,
    wakes: Option<Time>,
}

#[derive(Debug, Clone, Serialize)]
pub(super) enum Exchanged {
    Greeting(Summary),
    Greeted(Summary),
    Pull(Vector),
    Pulled(Option<Changes>),
}

impl Machine {
    pub(super) fn reconcile_merging(&mut self, cx: &mut Cx<'_>) {
        let instances = self.declared_instances(ReplicationMode::EachSide);
        self.replicas.merging.retain(|store, _| instances.iter().any(|it| it.store == *store));
        for instance in instances {
            let store = &instance.store;
            let Some(layout) = self.layout(&instance) else { continue };
            let Some(data) = cx.disk.stores().merging(store, layout.is_chosen) else { continue };
            if layout.is_first && !layout.has_holder && !data.summary().serves {
                data.found();
            }
            let (own, merging) =
                (data.summary(), self.replicas.merging.entry(store.clone()).or_default());
            let has_all = |theirs: &Summary| theirs.serves && theirs.vector.includes(&own.vector);
            if layout.is_surplus && merging.peers.links().any(|(_, it)| it.is_some_and(has_all)) {
                cx.disk.stores().remove(store);
                self.replicas.merging.remove(store);
                self.changed = true;
            } else {
                merging.peers.bar(&layout.barred);
                merging.layout = layout;
                self.advance_merging(&instance, cx);
            }
        }
    }

    /// Begins the exchanges that are due.
    pub(super) fn advance_merging(&mut self, instance: &StoreInstance, cx: &mut Cx<'_>) {
        let Some(merging) = self.replicas.merging.get_mut(&instance.store) else { return };
        let Some(data) = cx.disk.stores().merging(&instance.store, false) else { return };
        let (now, own) = (cx.now, data.summary());
        self.changed |= std::mem::replace(&mut merging.serves, own.serves) != own.serves;
        for (node, _) in merging.open.extract_if(.., |_, deadline| *deadline <= now) {
            merging.peers.ended(now, node, false);
        }
        let links = merging.peers.wanted_links(&merging.layout);
        merging.peers.update(own.clone(), &links);
        let (begun, next) = merging.peers.advance(now);
        merging.open.extend(begun.iter().map(|(node, _)| (*node, now.plus(TIMEOUT))));
        merging.wakes.take_if(|at| *at <= now);
        if let Some(due) = merging.open.values().copied().chain(next).min()
            && merging.wakes.is_none_or(|planned| due < planned)
        {
            merging.wakes = Some(due);
            cx.wake(due, Wake::Replica(Box::new(instance.clone())));
        }
        for (node, exchange) in begun {
            let request = match exchange {
                Exchange::Greet => Exchanged::Greeting(own.clone()),
                Exchange::Pull => Exchanged::Pull(own.vector.clone()),
            };
            self.send_frame(node, instance, FrameBody::Merge(request), cx);
        }
    }

    /// Increments a counter in the replica of `target`, if it has one, so that a stub's call gives it a write to merge.
    pub(in crate::machine) fn count_stub_call(&mut self, target: &ComponentId, cx: &mut Cx<'_>) {
        if self.is_writer(target, self.me)
            && let Some(data) = cx.disk.stores().merging(target, false)
        {
            data.count(cx.rng.random(), cx.wall.0);
            self.spread_writes(cx);
        }
    }

    /// Whether `node` may change `store`.
    pub(in crate::machine) fn is_writer(&self, store: &ComponentId, node: NodeId) -> bool {
        Writers::of(&self.desired, store).include(self.node.labels(node))
    }

    /// Passes on the writes that requests may have made.
    pub(in crate::machine) fn spread_writes(&mut self, cx: &mut Cx<'_>) {
        let stores = self.replicas.merging.keys();
        for instance in stores.filter_map(|store| self.own_instance(store)).collect::<Vec<_>>() {
            self.advance_merging(&instance, cx);
        }
    }

    pub(super) fn on_exchange(
        &mut self,
        from: NodeId,
        instance: &StoreInstance,
        exchanged: Exchanged,
        cx: &mut Cx<'_>,
    ) {
        let Some(merging) = self.replicas.merging.get_mut(&instance.store) else { return };
        let Some(data) = cx.disk.stores().merging(&instance.store, false) else { return };
        let (response, outcome) = match exchanged {
            Exchanged::Greeting(summary) => {
                merging.peers.heard(from, summary);
                (Some(Exchanged::Greeted(data.summary())), None)
            }
            Exchanged::Greeted(summary) => {
                merging.peers.heard(from, summary);
                (None, Some(true))
            }
            Exchanged::Pull(base) => {
                (Some(Exchanged::Pulled(data.changes(cx.rng.random(), base).ok())), None)
            }
            Exchanged::Pulled(changes) => {
                let changes = changes.filter(|_| !merging.layout.barred.contains(&from));
                let is_merged = changes.is_some_and(|changes| data.merge(changes).is_ok());
                let (own, theirs) = (data.summary().vector, merging.peers.summary(from));
                (None, Some(is_merged && theirs.is_none_or(|it| own.includes(&it.vector))))
            }
        };
        if let Some(is_success) = outcome
            && merging.open.remove(&from).is_some()
        {
            merging.peers.ended(cx.now, from, is_success);
        }
        if let Some(response) = response {
            self.send_frame(from, instance, FrameBody::Merge(response), cx);
        }
        self.advance_merging(instance, cx);
    }

    /// The place of this node among the replicas; `None` if it is not eligible.
    fn layout(&self, instance: &StoreInstance) -> Option<Layout> {
        let spec = declaration(&self.desired, instance)?;
        let announcers = self.announcers(instance);
        let nodes = self.node.everybody().map(|node| (node, self.node.labels(node)));
        let nodes = nodes.filter(|(_, labels)| may_serve(instance, spec, labels));
        let nodes: Vec<(_, _, CellName)> = nodes
            .map(|(node, labels)| {
                let cell = labels.get(CellName::LABEL).and_then(|name| name.parse().ok());
                (node, labels, cell.unwrap_or_default())
            })
            .collect();
        // Each side of an air gap has its own replicas.
        let offline = self.desired.offline_sites();
        let (far, nodes): (Vec<_>, Vec<_>) =
            nodes.into_iter().partition(|(_, _, cell)| offline.separates(&self.cell, cell));
        let has_holder_across_gap = far.iter().any(|(node, _, cell)| {
            announcers.contains(node)
                && Route::between(&self.cell, cell, |key| self.record_of(key)).is_some()
        });
        let reached: Vec<_> =
            far.into_iter().filter(|(node, ..)| !self.node.is_out_of_port(*node)).collect();
        let [eligible, reached] = [&nodes, &reached].map(|nodes| {
            let described = nodes.iter().map(|(node, labels, cell)| Eligible {
                node: *node,
                labels,
                cell,
                is_leaf: self.node.cell_plan().leaves.contains(cell),
                is_alive: self.node.status(*node) == Some(NodeStatus::Alive),
                serves: announcers.contains(node)
                    || (*node == self.me && self.serves_store(&instance.store)),
            });
            described.collect::<Vec<_>>()
        });
        let replication = spec.replication.as_ref()?;
        let is_eligible = eligible.iter().any(|one| one.node == self.me);
        let layout = is_eligible.then(|| {
            let writers = Writers::of(&self.desired, &instance.store);
            Layout::with_port_call(
                &instance.store,
                replication,
                writers,
                self.me,
                &eligible,
                &reached,
            )
        })?;
        Some(Layout { has_holder: layout.has_holder || has_holder_across_gap, ..layout })
    }
}
