//! Detects nodes that share a key, and warns their operators.

use std::collections::BTreeSet;

use libp2p::swarm::{ConnectionId, DialError, ListenError};
use wattle_contracts::id::NodeId;
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::membership::duplicates::REMEDY;
use wattle_mesh_core::membership::own_key::{OwnKey, OwnKeyHolder};
use wattle_mesh_core::redial::DialTarget;
use wattle_mesh_core::time::Time;

use super::Driver;

/// The evidence of duplicate keys.
#[derive(Debug, Default)]
pub(super) struct Duplicates {
    /// Duplicates detected by gossip.
    heard: BTreeSet<NodeId>,
    own_key: OwnKey,
    /// Duplicates that have been logged.
    told: BTreeSet<NodeId>,
    /// Duplicates that other cells report.
    pub(super) remote: BTreeSet<NodeId>,
}

impl Duplicates {
    /// Whether `node`'s key is known to be used by two nodes.
    pub(super) fn contains(&self, node: NodeId) -> bool {
        self.told.contains(&node) || self.remote.contains(&node)
    }

    /// The duplicates that this node has detected itself.
    pub(super) fn near(&self) -> &BTreeSet<NodeId> {
        &self.told
    }
}

impl Driver {
    /// Gossip has found that other nodes use these keys too.
    pub(super) fn on_duplicates(&mut self, nodes: BTreeSet<NodeId>) {
        self.duplicates.heard = nodes;
        self.log_duplicates();
    }

    /// Handles another node on this machine that claims this node's id.
    pub(super) fn on_own_key_found(&mut self, now: Time) {
        self.duplicates.own_key.found(now);
        self.log_duplicates();
    }

    /// Handles a dial that reached this node's own key. Returns whether that was the cause of `error`.
    pub(super) fn on_own_key_dialled(
        &mut self,
        connection: ConnectionId,
        error: &DialError,
    ) -> bool {
        if !matches!(error, DialError::LocalPeerId { .. }) {
            return false;
        }
        let Some(address) = self.dialling.take_address(connection) else { return false };
        let now = self.now();
        self.duplicates.own_key.dialled(now, address);
        true
    }

    /// Handles an inbound connection that presented this node's own key.
    pub(super) fn on_own_key_accepted(&mut self, error: &ListenError) {
        if matches!(error, ListenError::LocalPeerId { .. }) {
            let now = self.now();
            self.duplicates.own_key.accepted(now);
        }
    }

    pub(super) fn update_duplicates(&mut self, now: Time) {
        for answered in self.duplicates.own_key.tick(now) {
            let (OwnKeyHolder::Itself(address) | OwnKeyHolder::Another(address)) = &answered;
            let target = DialTarget::Address(address.clone());
            // A name may resolve to several machines, and another of them has also responded.
            if !self.machine.is_dialling(&target) {
                continue;
            }
            self.machine.handle_dial_over_failed(Transport::Tcp, &target);
            match &answered {
                OwnKeyHolder::Itself(address) => self.machine.handle_own_address(now, address),
                // Keep retrying: the other node is expected to get its own key.
                OwnKeyHolder::Another(_) => {
                    self.machine.handle_dial_failed(now, &target, &mut self.rng);
                }
            }
        }
        self.log_duplicates();
    }

    /// Logs changes to the set of duplicate keys.
    fn log_duplicates(&mut self) {
        let has_second_writer = self.machine.has_second_writer(self.now());
        let Duplicates { heard, own_key, told, .. } = &mut self.duplicates;
        let own = (own_key.is_used_twice() || has_second_writer).then_some(self.node);
        let duplicates: BTreeSet<NodeId> = heard.iter().copied().chain(own).collect();
        if duplicates == *told {
            return;
        }
        for node in duplicates.difference(told) {
            if *node == self.node {
                tracing::warn!(
                    "another node uses this node's key, so peers treat the two as one: most likely \
                     a disk image or a data folder was copied; {REMEDY}"
                );
            } else {
                tracing::warn!(
                    %node,
                    "two nodes use this key, and are treated as one: most likely a disk image or a \
                     data folder was copied; {REMEDY}"
                );
            }
        }
        for node in told.difference(&duplicates) {
            tracing::info!(%node, "this key is used by only one node again");
        }
        *told = duplicates;
        self.is_view_stale = true;
        self.publish_about();
    }
}
