//! An admitted member that sends messages that no honest node sends.

use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::control::{Control, Probe, RecordMessage};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::Record;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_mesh_core::membership::LEFT;

use super::{ForNode, SimulatedMesh};
use crate::machine::Payload;

/// The interval between its attacks.
const EVERY: Duration = Duration::from_secs(1);

impl SimulatedMesh {
    /// Sends each peer a forged record, a forged goodbye, and unsolicited responses.
    pub(super) fn be_hostile(&mut self, number: usize) {
        let Some(node) = self.nodes.get(number).filter(|node| node.is_hostile) else { return };
        let Some(machine) = node.machine.as_ref() else { return };
        let (key, own) = (node.key.clone(), node.id);
        let records: Vec<Record> = machine
            .records()
            .into_iter()
            .flat_map(|records| records.iter())
            .map(|record| Record::clone(record))
            .collect();
        let others: Vec<NodeId> = self.ids().filter(|id| *id != own).collect();
        let mut forged = Vec::new();
        if !records.is_empty()
            && let Some(mut record) = records.get(self.rng.random_range(0..records.len())).cloned()
        {
            record.version.at.millis += self.rng.random_range(1..1000);
            forged.push(RecordMessage::Push { current: vec![record], lost: Vec::new() });
        }
        forged.push(RecordMessage::Push { current: Vec::new(), lost: records });
        let victim = others.get(self.rng.random_range(0..others.len().max(1))).copied();
        let sequence = u64::MAX - self.rng.random_range(0..1000);
        let goodbye = victim.and_then(|victim| {
            let mut statement = SignedStatement::sign(&key, LEFT, sequence, &()).ok()?;
            statement.node = victim;
            Some(Control::Goodbye(Box::new(statement)))
        });
        let nonce = self.rng.random();
        let lies = forged.into_iter().map(Control::Records);
        let lies = lies.chain(goodbye).chain([Control::Probe(Probe::Ack { nonce })]);
        let lies: Vec<Control> = lies.collect();
        for pipe in self.pipes_of(number) {
            for lie in &lies {
                self.send(number, pipe, Payload::Control(lie.clone()));
            }
        }
        self.plan(self.now.plus(EVERY), number, ForNode::Hostile);
    }
}
