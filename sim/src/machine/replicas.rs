//! Replicated stores on a simulated node: the messages between replicas, and the node that serves a store.

mod carried;
mod copies;
mod each_side;
mod groups;
mod histories;
mod locate;
mod requests;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use wattle_contracts::consensus::Message;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{ProviderSpec, ReplicationMode, StoreInstance};
use wattle_mesh_core::consensus::Standing;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::stores::EpochDirectory;
use wattle_mesh_core::time::Time;

pub(crate) use self::carried::StoreChanges;
pub(crate) use self::copies::CopiedState;
pub(crate) use self::requests::Lineages;
use super::{Cx, Effect, Machine, Payload};

/// The number of nodes that may pass a frame on.
const MAX_RELAYS: u8 = 4;

/// The replicas of one node, and its knowledge of the others.
#[derive(Debug, Default)]
pub(super) struct SimReplicas {
    groups: BTreeMap<StoreInstance, groups::Group>,
    merging: BTreeMap<ComponentId, each_side::Merging>,
    locators: BTreeMap<ComponentId, locate::Locator>,
    copies: BTreeMap<StoreInstance, copies::SimCopy>,
    notices: BTreeMap<StoreInstance, copies::Notices>,
    lineages: Lineages,
    epochs: EpochDirectory,
    /// The earliest time of the next record of histories.
    records_again: Time,
}

/// A message about a store. Real nodes exchange it as a call, which takes the same route.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct ReplicaFrame {
    from: NodeId,
    to: NodeId,
    relays: u8,
    instance: StoreInstance,
    body: FrameBody,
}

#[derive(Debug, Clone, Serialize)]
enum FrameBody {
    Consensus(Message),
    Locate(locate::Search),
    Merge(each_side::Exchanged),
    Copy(copies::CopyMessage),
}

impl SimReplicas {
    pub(super) fn new(lineages: Lineages) -> Self {
        Self { lineages, ..Self::default() }
    }
}

impl Machine {
    /// Reconciles the replicas with the declarations and the view.
    pub(super) fn step_replicas(&mut self, cx: &mut Cx<'_>) {
        self.reconcile_groups(cx);
        self.record_histories(cx);
        self.reconcile_merging(cx);
        self.reconcile_copies(cx);
    }

    /// Does the work of a replica that is due.
    pub(super) fn replica_due(&mut self, instance: &StoreInstance, cx: &mut Cx<'_>) {
        self.advance_group(instance, cx);
        self.advance_merging(instance, cx);
        self.advance_copy(instance, cx);
        self.send_notices(instance, cx);
    }

    /// The mode of `store`, if it is declared with replicas.
    pub(super) fn replication_of(&self, store: &ComponentId) -> Option<ReplicationMode> {
        self.store_spec(store)?.replication_mode()
    }

    /// Whether this node serves `store` now: as its home, its leader, or a replica in `each-side` mode.
    pub(crate) fn serves_store(&self, store: &ComponentId) -> bool {
        let Some(spec) = self.store_spec(store) else { return false };
        match (spec.replication_mode(), self.own_group(store)) {
            (Some(ReplicationMode::EachSide), _) => {
                self.replicas.merging.get(store).is_some_and(|replica| replica.serves)
            }
            (_, Some(group)) => group.tenure.is_some(),
            (mode, None) => mode.is_none() && spec.node == Some(self.me),
        }
    }

    /// The stores of its own site of which this node has a replica.
    pub(super) fn announced_stores(&self) -> BTreeSet<ComponentId> {
        let groups = self.replicas.groups.iter().filter(|(_, group)| group.is_announced);
        let merging = self.replicas.merging.iter().filter(|(_, replica)| replica.serves);
        let stores = groups.map(|(instance, _)| &instance.store).chain(merging.map(|(id, _)| id));
        stores.filter(|store| self.store_spec(store).is_some()).cloned().collect()
    }

    pub(super) fn on_replica_frame(&mut self, mut frame: Box<ReplicaFrame>, cx: &mut Cx<'_>) {
        if frame.to != self.me {
            frame.relays += 1;
            return self.route_frame(frame, cx);
        }
        let ReplicaFrame { from, instance, body, .. } = *frame;
        match body {
            FrameBody::Consensus(message) => self.on_consensus(from, &instance, message, cx),
            FrameBody::Locate(search) => self.on_search(from, &instance, search, cx),
            FrameBody::Merge(exchanged) => self.on_exchange(from, &instance, exchanged, cx),
            FrameBody::Copy(message) => self.on_copy_message(from, &instance, message, cx),
        }
    }

    fn send_frame(&mut self, to: NodeId, about: &StoreInstance, body: FrameBody, cx: &mut Cx<'_>) {
        self.node.handle_called(to);
        let frame = ReplicaFrame { from: self.me, to, relays: 0, instance: about.clone(), body };
        self.route_frame(Box::new(frame), cx);
    }

    fn route_frame(&self, frame: Box<ReplicaFrame>, cx: &mut Cx<'_>) {
        if let Some(route) = self.node.route(frame.to).filter(|_| frame.relays <= MAX_RELAYS) {
            let (connection, payload) = (route.connection, Payload::Replica(frame));
            cx.out.push(Effect::Send { connection, payload });
        }
    }

    fn store_spec(&self, store: &ComponentId) -> Option<&ProviderSpec> {
        match self.desired.target(store) {
            Ok(Target::Provider(spec)) if spec.kind.is_stateful() => Some(spec),
            _ => None,
        }
    }

    /// The instance of `store` that this node's site uses.
    fn own_instance(&self, store: &ComponentId) -> Option<StoreInstance> {
        StoreInstance::of(store.clone(), self.store_spec(store)?.per.as_deref(), &self.labels)
    }

    fn own_group(&self, store: &ComponentId) -> Option<&groups::Group> {
        let group = self.replicas.groups.get(&self.own_instance(store)?);
        group.filter(|group| group.standing != Standing::Absent)
    }

    /// The instances of this node's site that are declared in `mode`.
    fn declared_instances(&self, mode: ReplicationMode) -> Vec<StoreInstance> {
        let stores = self.desired.apps().flat_map(|app| {
            let specs = app.providers.iter().filter(|(_, it)| it.replication_mode() == Some(mode));
            specs
                .map(|(name, _)| ComponentId::new(app.name.clone(), name.clone()))
                .collect::<Vec<_>>()
        });
        stores.filter_map(|store| self.own_instance(&store)).collect()
    }

    /// The other nodes of its site that announce a replica of `instance`.
    fn announcers(&self, instance: &StoreInstance) -> Vec<NodeId> {
        let announces = |node: &NodeId| {
            self.node.runs(*node).is_some_and(|runs| runs.components.contains_key(&instance.store))
                && instance.is_used_by(self.node.labels(*node))
        };
        self.node.everybody().filter(|node| *node != self.me).filter(announces).collect()
    }
}
