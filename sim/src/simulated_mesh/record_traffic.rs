//! Checks and faults that apply only to messages about records.

use wattle_contracts::control::Control;
use wattle_contracts::wire;

use super::SimulatedMesh;
use super::fabric::draw;
use crate::machine::Payload;

impl SimulatedMesh {
    /// Drops this share of the messages about records, in millionths, as a node does whose queue to a peer is full. A lossy link
    /// only delays them, since QUIC retransmits.
    pub fn set_record_loss(&mut self, ppm: u32) {
        self.record_loss_ppm = ppm;
    }

    /// Number of times that a node sent a record before it was on its disk, or overwrote a record with an older one.
    pub fn durability_violations(&self) -> u64 {
        let regressions = self.nodes.iter().map(|node| node.disk.kept().record_regressions());
        self.premature_sends + regressions.sum::<u64>()
    }

    /// Checks and counts `payload` if it is about records. Returns false if it is dropped.
    pub(super) fn check_record_message(
        &mut self,
        number: usize,
        connection: u64,
        payload: &Payload,
    ) -> bool {
        let Payload::Control(control @ Control::Records(message)) = payload else { return true };
        let Some(node) = self.nodes.get(number) else { return true };
        self.premature_sends += u64::from(!node.disk.kept().holds_records(message));
        if draw(self.record_loss_ppm, &mut self.rng) {
            return false;
        }
        if let Some(machine) = &node.machine
            && machine.node.peer_of(connection).is_some_and(|peer| !machine.node.is_near(peer))
        {
            let bytes = wire::encode(control).map_or(0, |bytes| bytes.len());
            self.traffic.records_between_cells += bytes as u64;
        }
        true
    }
}
