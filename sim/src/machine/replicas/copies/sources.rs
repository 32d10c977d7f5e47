//! The nodes from which copies get their states: the store's leader, and other copies.

use std::collections::BTreeMap;
use std::sync::Arc;

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::consensus::Replica;
use wattle_mesh_core::following::{Purpose, SourceRole};
use wattle_mesh_core::membership::NodeStatus;
use wattle_mesh_core::migrations::Schema;
use wattle_mesh_core::time::Time;

use super::{CopiedState, CopyMessage, FrameBody, TIMEOUT};
use crate::machine::stores::own_context;
use crate::machine::{Cx, Machine, Wake};

/// The copies that were told of news and have not asked since, each with the time at which its notice is repeated.
#[derive(Debug, Default)]
pub(in crate::machine::replicas) struct Notices(BTreeMap<NodeId, Time>);

impl Machine {
    /// The newest states of the copied stores that this node leads.
    pub(crate) fn led_states(&self) -> impl Iterator<Item = (&StoreInstance, &CopiedState)> {
        let groups = self.replicas.groups.iter();
        groups.filter_map(|(instance, it)| Some((instance, it.tenure.as_ref()?.head.as_ref()?)))
    }

    /// Offers the data of `store` to its copies, if this node leads it and it has changed.
    pub(in crate::machine) fn offer_state(&mut self, store: &ComponentId, cx: &mut Cx<'_>) {
        let Some(spec) = Purpose::Copy.declaration(&self.desired, store) else { return };
        let Some(instance) = self.own_instance(store) else { return };
        let group = self.replicas.groups.get_mut(&instance);
        let Some(tenure) = group.and_then(|group| group.tenure.as_mut()) else { return };

        let due = Schema::due(&self.desired, store);
        tenure.schema = due.map(|schema| schema.migrations.digest);
        let data = self.settings.code.as_ref().and_then(|code| {
            let schema = due.and_then(|schema| code.schema(store, schema));
            self.stores.snapshot((store, &spec.kind), schema, code, &own_context(self.me, cx))
        });
        let is_unchanged = |head: &CopiedState| {
            head.data.as_ref().zip(data.as_ref()).is_none_or(|(old, new)| Arc::ptr_eq(old, new))
        };
        match &tenure.head {
            Some(head) if is_unchanged(head) => return,
            Some(_) => {}
            // A new leader also concerns the copies that use other sources.
            None => _ = self.replicas.notices.remove(&instance),
        }
        tenure.head = Some(CopiedState { point: tenure.next_point(), data });
        self.tell_copies(&instance, cx);
    }

    /// Sends the notices that are due.
    pub(in crate::machine::replicas) fn send_notices(
        &mut self,
        instance: &StoreInstance,
        cx: &mut Cx<'_>,
    ) {
        let Some(Notices(told)) = self.replicas.notices.get_mut(instance) else { return };
        told.retain(|node, _| self.node.status(*node) == Some(NodeStatus::Alive));
        let due: Vec<_> = told.extract_if(.., |_, at| *at <= cx.now).collect();
        if due.is_empty() {
            return;
        }

        let again = cx.now.plus(TIMEOUT);
        told.extend(due.iter().map(|(node, _)| (*node, again)));
        cx.wake(again, Wake::Replica(Box::new(instance.clone())));
        for (node, _) in due {
            self.send_frame(node, instance, FrameBody::Copy(CopyMessage::Notice), cx);
        }
    }

    /// Offers the first state of a tenure, and that after new migrations. Replicas share their data, so a deposed leader
    /// that looked more often would pass on the writes of its successor.
    pub(super) fn reconcile_source(&mut self, instance: &StoreInstance, cx: &mut Cx<'_>) {
        let group = self.replicas.groups.get_mut(instance);
        let Some(tenure) = group.and_then(|group| group.tenure.as_mut()) else { return };
        let due = Schema::due(&self.desired, &instance.store).map(|it| it.migrations.digest);
        if Purpose::Copy.declaration(&self.desired, &instance.store).is_none() {
            tenure.head = None;
        } else if tenure.head.is_none() || tenure.schema != due {
            self.offer_state(&instance.store, cx);
        }
    }

    /// Tells the copies that may use this node as their source.
    pub(super) fn tell_copies(&mut self, instance: &StoreInstance, cx: &mut Cx<'_>) {
        let is_leader = self.serves_store(&instance.store);
        let mut nodes = self.other_copies(instance);
        nodes.retain(|node| is_leader || self.is_at_site(*node));

        let Notices(told) = self.replicas.notices.entry(instance.clone()).or_default();
        for node in nodes {
            told.entry(node).or_insert(cx.now);
        }
        self.send_notices(instance, cx);
    }

    pub(super) fn on_noticed(&mut self, from: NodeId, instance: &StoreInstance) {
        if let Some(Notices(told)) = self.replicas.notices.get_mut(instance) {
            told.entry(from).and_modify(|again| *again = Time::NEVER);
        }
    }

    pub(super) fn on_pull(
        &mut self,
        from: NodeId,
        instance: &StoreInstance,
        doubts: bool,
        cx: &mut Cx<'_>,
    ) {
        if doubts {
            self.with_replica(instance, cx, Replica::doubt);
        }
        if let Some(Notices(told)) = self.replicas.notices.get_mut(instance) {
            told.remove(&from);
        }

        let led = self.led_states().find(|(led, _)| *led == instance);
        let copied = cx.disk.copies().get(instance);
        let (role, state) = match (led, self.replicas.copies.get(instance)) {
            (Some((_, head)), _) => (SourceRole::Leader, Some(head)),
            (None, Some(copy)) if copy.failures == 0 => (SourceRole::Follower, copied),
            (None, Some(_)) => (SourceRole::Stalled, copied),
            (None, None) => (SourceRole::Replica, None),
        };
        let answer = CopyMessage::Pulled(role, state.cloned());
        self.send_frame(from, instance, FrameBody::Copy(answer), cx);
    }
}
