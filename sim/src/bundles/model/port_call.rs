//! The model's port calls. The line may end at any step, so only some nodes get to exchange their data.

use rand::RngExt as _;

use super::Run;

impl Run {
    /// Sometimes lets the site enter or leave its port. While it is there, one node sends what it has by line.
    pub(super) fn move_site(&mut self) {
        if self.rng.random_bool(if self.is_in_port { 0.25 } else { 0.08 }) {
            self.is_in_port = !self.is_in_port;
            let is_in_port = self.is_in_port;
            self.note(|| format!("the site is in port: {is_in_port}"));
        }
        if !self.is_in_port {
            return;
        }

        let end = self.rng.random_range(0..2);
        let from = self.any_node(end);
        let to = self.any_node(1 - end);
        if !self.node(from).is_up || !self.node(to).is_up {
            return;
        }

        self.note(|| format!("{from:?} sends to {to:?} by line"));
        if self.rng.random_bool(0.7) {
            let records = self.node(from).records_for(self.node(to));
            self.ends[to.0][to.1].import(self.now, records, &mut self.rng);
        }
        if self.rng.random_bool(0.7) {
            self.deliver_messages(from, true);
        }
        if self.rng.random_bool(0.7) {
            self.pull(from, to);
        }
    }
}
