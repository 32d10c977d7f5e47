//! Pauses, in which a node's process does not get the processor. Its timers and its input wait.

use std::time::Duration;

use wattle_mesh_core::time::Time;

use super::{Event, SimulatedMesh};
use crate::machine::Machine;

impl SimulatedMesh {
    /// Pauses a node's process for `time`. Connections over real QUIC are not affected.
    pub fn pause(&mut self, number: usize, time: Duration) {
        // A real node misses its next tick, even if nothing is due then.
        self.with(number, Machine::plan_next_tick);
        if let Some(node) = self.nodes.get_mut(number) {
            node.paused_until = self.now.plus(time);
        }
    }

    /// The end of a node's pause; `None` if it runs.
    pub(super) fn resumes_at(&self, number: usize) -> Option<Time> {
        Some(self.nodes.get(number)?.paused_until).filter(|until| self.now < *until)
    }

    /// The time until which an event has to wait for a paused node.
    pub(super) fn held_until(&self, event: &Event) -> Option<Time> {
        let Event::Established { from: (from, _), to: (to, _), .. } = event else {
            return self.resumes_at(self.node_of(event)?);
        };
        let resumes = self.resumes_at(*from).max(self.resumes_at(*to))?;
        // The rest of the handshake takes another round trip.
        Some(resumes.plus(self.fabric.quality(*from, *to).latency * 2))
    }
}
