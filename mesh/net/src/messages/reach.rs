//! Node reachability, for the outbox.

use std::sync::Arc;

use wattle_contracts::id::NodeId;
use wattle_contracts::message::Group;
use wattle_mesh_core::outbox::{DeliveryCandidate, Reach, Subscriptions, by_preference};

use super::{MessageHandler, Messenger};
use crate::Mesh;
use crate::view::View;

/// A snapshot of reachability. Nodes are identified by their original id, so a key rotation does
/// not affect the outbox.
pub(super) struct ReachNow {
    me: NodeId,
    mesh: Mesh,
    view: Arc<View>,
    pub(super) subscriptions: Arc<Subscriptions>,
    handler: Arc<dyn MessageHandler>,
}

impl Messenger {
    pub(super) fn reach(&self) -> ReachNow {
        ReachNow {
            me: self.me(),
            mesh: self.inner.mesh.clone(),
            view: self.inner.mesh.view(),
            subscriptions: self.subscriptions(),
            handler: Arc::clone(&self.inner.handler),
        }
    }
}

impl Reach for ReachNow {
    fn connected(&self, node: NodeId) -> bool {
        let node = self.mesh.present(node);
        node == self.me || self.view.node(node).is_some_and(|node| node.is_reachable())
    }

    fn serving(&self, group: &Group) -> Vec<NodeId> {
        let Some(component) = self.subscriptions.component(group) else { return Vec::new() };
        let own = self.handler.runs(component).then_some(self.me);
        let others = self.view.nodes.values().filter(|node| !node.is_self);
        let others = others.map(|node| DeliveryCandidate {
            node: node.id,
            is_reachable: node.is_reachable(),
            runs_handler: node.runs.components.contains_key(component),
            round_trip: node.rtt,
        });
        by_preference(own, others).into_iter().map(|node| self.mesh.first(node)).collect()
    }
}
