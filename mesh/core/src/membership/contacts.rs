//! The time of the last contact with each node that is not alive.
//!
//! A loss that this node has observed is accurate to the time that its detection takes. For any
//! other, the later of the saved time and the one in the summary of the node's cell is used.
//!
//! Bound: one entry for each known node.

use std::collections::BTreeMap;

use wattle_contracts::id::NodeId;
use wattle_contracts::trust::UnixMillis;

use crate::cells::listing::{Presence, Sighting};

/// The contact of one node with all others.
#[derive(Debug, Default)]
pub struct Contacts {
    nodes: BTreeMap<NodeId, Contact>,
    changes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Contact {
    Alive,
    /// This node saw the contact end at that time.
    Lost(UnixMillis),
    /// The contact lasted at least until that time.
    Estimated(UnixMillis),
}

impl Contacts {
    /// Parses the output of [`Contacts::to_text`]. Unreadable lines are skipped.
    pub fn from_text(text: &str) -> Self {
        let nodes = text.lines().filter_map(|line| {
            let (node, at) = line.split_once(' ')?;
            Some((node.parse().ok()?, Contact::Estimated(UnixMillis(at.parse().ok()?))))
        });
        Self { nodes: nodes.collect(), changes: 0 }
    }

    /// Serializes the times of the nodes to `keep`, one in each line. If this node is stopping, the
    /// contact with the live ones ends at `stopped`.
    pub fn to_text(&self, stopped: Option<UnixMillis>, keep: impl Fn(NodeId) -> bool) -> String {
        let line = |node: &NodeId| {
            let at = self.last(*node).or(stopped).filter(|_| keep(*node))?;
            Some(format!("{node} {}\n", at.0))
        };
        self.nodes.keys().filter_map(line).collect()
    }

    /// A counter that grows whenever a time changes.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The time of the last contact with a node; `None` if it is alive, or if that is unknown.
    pub fn last(&self, node: NodeId) -> Option<UnixMillis> {
        match self.nodes.get(&node)? {
            Contact::Alive => None,
            Contact::Lost(at) | Contact::Estimated(at) => Some(*at),
        }
    }

    /// Records a node's state at `wall`, with its entry in the summary of its cell.
    pub fn observe(
        &mut self,
        wall: UnixMillis,
        node: NodeId,
        is_alive: bool,
        listed: Option<Sighting>,
    ) {
        let before = self.last(node);
        let at = listed.and_then(|listed| listed.at).map(|at| at.min(wall));
        let is_absent = listed.is_some_and(|listed| listed.presence != Presence::Up);
        let contact = match self.nodes.get(&node) {
            _ if is_alive => Some(Contact::Alive),
            Some(Contact::Alive) => Some(Contact::Lost(wall)),
            // The summary of a silent cell may still arrive through a third one.
            Some(Contact::Lost(_)) if !is_absent => return,
            _ => before.max(at).map(Contact::Estimated),
        };
        self.nodes.extend(contact.map(|contact| (node, contact)));
        self.changes += u64::from(self.last(node) != before);
    }

    /// Forgets a node that is no longer known.
    pub fn forget(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId::from_bytes([1; 32]);

    fn listed(presence: Presence, at: u64) -> Option<Sighting> {
        Some(Sighting { presence, at: Some(UnixMillis(at)) })
    }

    #[test]
    fn an_observed_loss_counts_until_the_cell_reports_a_later_one() {
        let mut contacts = Contacts::default();
        let mut observe = |wall, is_alive, listed| {
            contacts.observe(UnixMillis(wall), NODE, is_alive, listed);
            contacts.last(NODE).map(|at| at.0)
        };
        assert_eq!(observe(10, false, None), None);
        assert_eq!(observe(20, false, listed(Presence::Up, 5)), Some(5));
        assert_eq!(observe(30, true, listed(Presence::Up, 5)), None);
        assert_eq!(observe(40, false, listed(Presence::Up, 5)), Some(40));
        assert_eq!(observe(60, false, listed(Presence::Up, 50)), Some(40));
        assert_eq!(observe(80, false, listed(Presence::Down, 70)), Some(70));
        // The clock of its cell is ahead.
        assert_eq!(observe(90, false, listed(Presence::Down, 999)), Some(90));
    }

    #[test]
    fn after_a_restart_the_later_of_the_saved_and_the_listed_time_counts() {
        let mut contacts = Contacts::default();
        contacts.observe(UnixMillis(10), NODE, true, None);
        assert_eq!(contacts.to_text(None, |_| true), "");
        let mut contacts = Contacts::from_text(&contacts.to_text(Some(UnixMillis(20)), |_| true));
        for (at, expected) in [(15, 20), (25, 25)] {
            contacts.observe(UnixMillis(99), NODE, false, listed(Presence::Up, at));
            assert_eq!(contacts.last(NODE), Some(UnixMillis(expected)));
        }
    }
}
