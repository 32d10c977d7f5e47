//! Publishes this node's statements, and renumbers them if peers hold higher numbers from before a restore.

use wattle_contracts::id::NodeId;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_mesh_core::node::MAX_PUSHED;

use super::Driver;
use crate::gossip::{GossipCommand, PublishedStatement};
use crate::statement::Topic;

impl Driver {
    /// Passes a statement of this node on to gossip.
    pub(super) fn publish(&mut self, mut said: PublishedStatement) {
        // It may have been signed before a renumbering, and queued since.
        if let Some(held) = self.machine.membership().superseding(&said.statement)
            && let Some(renumbered) = self.publisher.renumber(said.topic, &said.statement, held)
        {
            said = renumbered;
        }
        let now = self.now();
        self.machine.handle_statement(now, said.statement.clone());
        if Topic::GOSSIPED.contains(&said.topic)
            && self.says.try_send(GossipCommand::SignedStatement(said)).is_err()
        {
            // The statement is published again at its next change.
            tracing::warn!("gossip is busy; only connected nodes get this statement");
        }
    }

    /// Handles the statements that a peer has pushed, as far as members made them.
    pub(super) fn on_pushed(&mut self, from: NodeId, mut statements: Vec<SignedStatement>) {
        let (now, wall) = (self.now(), self.config.clock.now());
        statements.truncate(MAX_PUSHED);
        statements.retain(|statement| self.registry.is_member(statement.node, wall));
        self.machine.handle_pushed(now, from, statements, &mut self.rng);
    }

    /// Handles a statement of this node that a peer holds instead of the current one.
    pub(super) fn on_returned(&mut self, returned: &SignedStatement) {
        // Two nodes with one key would outbid each other forever.
        if self.duplicates.contains(self.node) {
            return;
        }
        let topic = Topic::pushed(&returned.topic);
        let current = self.machine.membership().superseded_by(returned);
        if let (Some(topic), Some(current)) = (topic, current)
            && let Some(renumbered) = self.publisher.renumber(topic, current, returned)
        {
            tracing::info!(
                topic = topic.name(),
                "a peer holds a later statement of this node, as after a restore; renumbering"
            );
            self.publish(renumbered);
        }
    }
}
