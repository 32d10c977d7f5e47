//! Publishes this node's statements, and renumbers them if peers hold higher numbers from before a restore.

use wattle_contracts::control::Control;
use wattle_contracts::signed_statement::SignedStatement;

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
        if self.says.try_send(GossipCommand::SignedStatement(said)).is_err() {
            // The statement is published again at its next change.
            tracing::warn!("gossip is busy; this node's statement will be published later");
        }
    }

    /// Tells the authors of gossiped statements which of them are ignored as outdated.
    pub(super) fn return_superseding(&self, statements: &[SignedStatement]) {
        for statement in statements {
            if let Some(held) = self.machine.membership().superseding(statement) {
                self.peers.tell(held.node, Control::Goodbye(Box::new(held.clone())));
            }
        }
    }

    /// Handles a statement of this node that a peer holds instead of the current one.
    pub(super) fn on_returned(&mut self, returned: &SignedStatement) {
        // Two nodes with one key would outbid each other forever.
        if self.duplicates.contains(self.node) {
            return;
        }
        let topic = Topic::GOSSIPED.into_iter().find(|topic| topic.name() == returned.topic);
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
