//! Closes connections to nodes that are no longer members, and records new members.

use std::collections::BTreeSet;
use std::sync::Arc;

use rand::RngExt as _;
use tokio::sync::oneshot;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{RecordBody, RecordKey};

use super::Driver;
use crate::member_registry::MembershipEnded;
use crate::records::Put;
use crate::view::{NodeStatus, NodeView};

/// The state of evictions.
#[derive(Debug, Default)]
pub(super) struct EvictionState {
    /// Peers that were evicted, and whose connections are about to be closed.
    evicted: BTreeSet<NodeId>,
}

impl Driver {
    /// Evicts nodes that are no longer members, and records new members.
    pub(super) fn update_members(&mut self) {
        let wall = self.config.clock.now();
        if self.registry.take_news() {
            self.is_view_stale = true;
            self.remote_views.clear();
            self.machine.exclude(Arc::new(self.registry.rights().revoked_nodes().collect()));
            if let Some(successor) = self.registry.rights().successor(self.node) {
                tracing::error!(
                    %successor,
                    "this node has another key now, and runs with it elsewhere, so the other nodes \
                     evict this one. If that is wrong (see: wattle help stolen-key), an admin must \
                     revoke only the successor key: wattle access revoke {successor} \
                     --only-this-key --keep-nothing"
                );
            } else if self.registry.is_revoked(self.node) {
                tracing::error!(
                    "this node was revoked, and the other nodes evict it: to rejoin, it needs a \
                     new data folder and a new invitation"
                );
            }
        }
        let connected = self.machine.linked_peers();
        self.eviction.evicted.retain(|node| connected.contains(node));
        self.registry.forget(|node| connected.contains(&node));
        let mut came = Vec::new();
        // Also record nodes that left again immediately.
        let known: BTreeSet<NodeId> =
            connected.iter().copied().chain(self.registry.shown_here()).collect();
        for node in known {
            match self.registry.check(node, wall).and_then(|()| self.registry.check_site(node)) {
                Ok(()) => came.extend(self.registry.unwritten(node)),
                Err(why) if connected.contains(&node) => self.evict(node, &why),
                Err(_) => {}
            }
        }
        // All nodes of a cell see its new member, so they need not all write its record at once. A
        // node of another cell may have met only this one.
        let neighbours = self.machine.near_peers().count();
        let is_mine = came.is_empty() || self.rng.random_ratio(1, size(neighbours));
        came.retain(|one| is_mine || !self.machine.is_near(one.first_certificate.body.node));
        for admitted in came {
            let (answer, _) = oneshot::channel();
            let node = admitted.first_certificate.body.node;
            let body = RecordBody::Membership(Box::new(admitted));
            self.put(Put::Sign { key: RecordKey::Membership(node), body, answer });
        }
    }

    fn evict(&mut self, node: NodeId, why: &MembershipEnded) {
        if self.eviction.evicted.insert(node) {
            tracing::warn!(%node, %why, "evicted a peer that is no longer a member");
            self.metrics.cut_off.one();
            self.config.audit.note(AuditEvent::CutOff { node, why: why.to_string() });
        }
        self.peers.set(node, None);
        for id in self.machine.connections_to(node) {
            self.swarm.close_connection(id);
        }
    }

    /// Overrides a member's own labels with those that it is bound to.
    pub(super) fn bind(&self, node: &mut NodeView) {
        let bound = self.registry.labels(node.id);
        // Its old site would otherwise miss it for ever.
        let is_absent = matches!(node.status, NodeStatus::Unreachable | NodeStatus::Left);
        let is_misplaced = self.registry.rights().is_hardened() && !bound.admits(&node.cell);
        if (is_misplaced || (is_absent && bound.is_moved_from(&node.cell)))
            && !node.is_self
            && let Some(site) = bound.site()
        {
            node.cell = site;
        }
        bound.apply(&mut node.about.labels, &node.cell);
    }
}

fn size(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX).max(1)
}
