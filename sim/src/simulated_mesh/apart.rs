//! Advances the cells one after another, while none of them reaches another.
//!
//! The order of events in different cells does not matter then. With thousands of nodes this is about twice as fast as the
//! order of time, because the nodes of one cell fit in the processor's cache.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::CellName;
use wattle_mesh_core::time::Time;

use super::{Event, SimulatedMesh};

/// The reason why cells can't be advanced one after another.
#[derive(Debug, thiserror::Error)]
pub enum NotApart {
    /// Time has not advanced.
    #[error("cells may share real QUIC, or a link with a bandwidth: use `run_for` instead")]
    SharedNetwork,
    /// The mesh is now in a state that it could not have reached.
    #[error("another cell has reached {0} while they were advanced apart: use `run_for` instead")]
    Met(CellName),
}

/// The nodes of a cell, and their scheduled events.
#[derive(Default)]
struct Part {
    nodes: Vec<usize>,
    events: Vec<(Time, Event)>,
    /// The steps of its nodes before its turn, and then after it.
    steps: u64,
}

impl SimulatedMesh {
    /// Advances time by `time`, as [`Self::run_for`] does, provided that no cell has input from another in that time.
    pub fn run_cells_apart(&mut self, time: Duration) -> Result<(), NotApart> {
        if self.quic.is_some() || self.fabric.has_queues() {
            return Err(NotApart::SharedNetwork);
        }

        let start = self.now;
        let end = start.plus(time);
        let seen = self.seen.len();
        let mut parts = self.divide();
        for (cell, part) in &mut parts {
            self.check_untouched(cell, part)?;
            self.now = start;
            part.events.drain(..).for_each(|(at, event)| self.queue.put(at, event));
            self.run_until(end);
            part.events = self.take_events();
            part.steps = self.steps_in(part);
        }
        for (cell, part) in parts {
            self.check_untouched(&cell, &part)?;
            part.events.into_iter().for_each(|(at, event)| self.queue.put(at, event));
        }
        self.seen.get_mut(seen..).unwrap_or_default().sort_by_key(|event| event.at);
        Ok(())
    }

    /// Moves the scheduled events to their cells.
    fn divide(&mut self) -> BTreeMap<CellName, Part> {
        let mut parts: BTreeMap<CellName, Part> = BTreeMap::new();
        for (number, node) in self.nodes.iter().enumerate() {
            let part = parts.entry(node.cell.clone()).or_default();
            part.nodes.push(number);
            part.steps += node.steps;
        }
        for (at, event) in self.take_events() {
            // An event without a node belongs to a closed connection, and does nothing.
            let cell = self.cell_of(self.node_of(&event).unwrap_or_default());
            if let Some(part) = cell.and_then(|cell| parts.get_mut(&cell)) {
                part.events.push((at, event));
            }
        }
        parts
    }

    fn take_events(&mut self) -> Vec<(Time, Event)> {
        let mut queue = std::mem::take(&mut self.queue);
        std::iter::from_fn(|| queue.take(Time::NEVER)).collect()
    }

    fn steps_in(&self, part: &Part) -> u64 {
        part.nodes.iter().map(|number| self.steps_of(*number)).sum()
    }

    /// Checks that a cell's nodes have had no input outside of its turn.
    fn check_untouched(&self, cell: &CellName, part: &Part) -> Result<(), NotApart> {
        if self.steps_in(part) == part.steps { Ok(()) } else { Err(NotApart::Met(cell.clone())) }
    }
}
