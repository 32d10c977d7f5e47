//! What the records and the view of the mesh mean for one replica.

use std::collections::BTreeSet;

use wattle_contracts::id::{LabelSelector, Labels, NodeId};
use wattle_contracts::record::{OfflineSite, ProviderSpec, RecordKey, StoreInstance};
use wattle_mesh_core::bundles::Route;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::merge::{Eligible, Layout, deleted_before};
use wattle_mesh_core::routing::carries;
use wattle_mesh_core::stores::{Writers, earlier_declarations};
use wattle_mesh_net::{Mesh, NodeStatus, NodeView};

/// Maximum number of nodes that are asked whether they have the data, before a store is created.
const MAX_WITNESSES: usize = 16;

/// The inputs of a replica's task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// This node's place; `None` if it is not eligible.
    pub layout: Option<Layout>,
    /// The labels of the nodes that may have a replica.
    pub on: LabelSelector,
    /// The labels of the nodes that may change the store; `None` for all.
    pub writers: Option<LabelSelector>,
    /// Whether this node is one of those.
    pub(super) is_writer: bool,
    /// Whether this node has seen the store's first declaration arrive.
    pub(super) is_new: bool,
    /// The nodes in `on` that may exchange data with it: across an air gap, only during a port call.
    pub eligible: BTreeSet<NodeId>,
    /// Whether a node has the data with which this cell exchanges bundles.
    pub(super) has_holder_across_gap: bool,
    /// The homes that the store had before it was replicated, unless they are revoked.
    pub(super) former_homes: BTreeSet<NodeId>,
    /// Some other nodes that have announced a replica.
    pub(super) holders: BTreeSet<NodeId>,
    /// Some of them that are alive, and to which this node may hand its writes over.
    pub(super) live_holders: Vec<NodeId>,
    /// Other nodes that may have the data without having announced it yet.
    pub(super) witnesses: BTreeSet<NodeId>,
    /// Whether a check has found damage in the local data.
    pub(super) is_damaged: bool,
}

impl Plan {
    /// The plan for `instance`, whose `spec` is confined to this node's site. It `is_recent` if it was declared just
    /// before the first plan.
    pub(super) fn new(
        mesh: &Mesh,
        desired: &DesiredState,
        (instance, spec): (&StoreInstance, &ProviderSpec),
        is_damaged: bool,
        is_recent: bool,
    ) -> Self {
        let (view, rights, me, homes) =
            (mesh.view(), mesh.rights(), mesh.node_id(), desired.homes());
        let is_eligible = |node: &&NodeView| {
            carries(&node.about.labels, &spec.on)
                && !rights.is_revoked(node.id)
                && mesh.present(node.id) == node.id
        };
        // Each side of an air gap has its own replicas.
        let (far, near): (Vec<&NodeView>, Vec<_>) =
            view.nodes.values().filter(is_eligible).partition(|node| view.is_across_gap(node));
        let (records, own) = (mesh.records(), view.node(me));
        // A node that is away still announces a store that was deleted meanwhile. One that is here soon stops.
        let deleted = deleted_before(instance, desired, |key| records.get(key));
        let serves = |node: &NodeView| {
            let is_here = node.status == NodeStatus::Alive && !view.is_offline(node);
            let announced = node.runs.components.get(&instance.store);
            announced.is_some_and(|it| is_here || deleted.is_none_or(|before| it.app >= before))
        };

        // The last replicas of a store may be on nodes that are no writers, so it is not created empty beside them. But they
        // can't keep it from being created if this node has seen its first declaration arrive.
        let writers = Writers::of(desired, &instance.store);
        let is_new = writers.are_named()
            && is_recent
            && earlier_declarations(instance, |key| records.get(key)).is_empty();
        let is_heeded = |labels: &Labels| !is_new || writers.include(labels);

        // A new site has the summary of its office a moment before its view shows those nodes.
        let office =
            own.and_then(|own| OfflineSite::of(records.get(&OfflineSite::key(&own.cell))?));
        let is_office_pending = office.is_some_and(|(_, OfflineSite { via, .. })| {
            view.nodes.values().all(|node| node.cell != via)
                && records.get(&RecordKey::Cell(via)).is_some()
        });
        let has_holder_across_gap = is_office_pending
            || far.iter().any(|node| {
                serves(node)
                    && is_heeded(&node.about.labels)
                    && own.is_some_and(|own| {
                        Route::between(&own.cell, &node.cell, |key| records.get(key)).is_some()
                    })
            });
        let reached = far.into_iter().filter(|node| !view.is_offline(node)).collect();
        let [eligible, reached] = [near, reached].map(|nodes: Vec<&NodeView>| {
            let described = nodes.into_iter().map(|node| Eligible {
                node: node.id,
                labels: &node.about.labels,
                cell: &node.cell,
                is_leaf: view.leaves.contains(&node.cell)
                    || (view.is_partial && view.node(me).is_some_and(|own| own.cell == node.cell)),
                is_alive: node.is_self || node.status == NodeStatus::Alive,
                serves: serves(node),
            });
            described.collect::<Vec<_>>()
        });
        // A node that is being moved to another site takes no more writes, and hands over those that it has.
        let is_leaving =
            rights.binding(me).is_some() && rights.bound_labels(me).is_outside(instance, None);
        let is_selected = !is_leaving && eligible.iter().any(|one| one.node == me);
        let replication = spec.replication.as_ref().filter(|_| is_selected);
        let elected = homes.holders().filter(|(held, _)| *held == instance).map(|(_, home)| home);
        let former_homes = spec.node.into_iter().chain(elected).map(|home| mesh.present(home));
        let former_homes: BTreeSet<_> =
            former_homes.filter(|home| !rights.is_revoked(*home)).collect();
        let heeded = eligible.iter().filter(|one| is_heeded(one.labels));
        let alive = heeded.clone().filter(|one| one.is_alive).map(|one| one.node);
        let witnesses = alive.take(MAX_WITNESSES).chain(former_homes.iter().copied());
        let holders = heeded.filter(|one| one.serves && one.node != me);
        let live_holders = holders
            .clone()
            .filter(|one| one.is_alive && writers.let_hand_over(desired.labels(), one.labels));
        let layout = replication.map(|it| Layout {
            has_holder: holders.clone().next().is_some(),
            ..Layout::with_port_call(&instance.store, it, writers, me, &eligible, &reached)
        });
        Self {
            live_holders: live_holders.take(MAX_WITNESSES).map(|one| one.node).collect(),
            holders: holders.take(MAX_WITNESSES).map(|one| one.node).collect(),
            layout,
            writers: writers.0.cloned(),
            is_new,
            is_writer: writers.include(desired.labels()),
            on: spec.on.clone(),
            has_holder_across_gap,
            witnesses: witnesses.filter(|node| *node != me).collect(),
            eligible: eligible.iter().chain(&reached).map(|one| one.node).collect(),
            former_homes,
            is_damaged,
        }
    }
}
