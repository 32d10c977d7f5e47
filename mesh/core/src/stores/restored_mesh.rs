//! Releases the stores of a mesh in which every member was restored, so that none has current records to offer.
//!
//! In each cell that sees all members, the one with the lowest id asks them in rounds. Once all have only restored records,
//! its own count as current, and the others catch up with it. An absent member may have the records that the backups lack,
//! so it holds the release up.

use wattle_contracts::id::NodeId;

use crate::membership::NodeStatus;

/// One restored node's progress towards the release.
#[derive(Debug)]
pub struct RestoredMesh {
    me: NodeId,
    /// Whether all members had only restored records in the previous round.
    was_unanimous: bool,
}

/// Another member, as a restored node sees it.
#[derive(Debug, Clone, Copy)]
pub struct RestoredPeer {
    /// The member.
    pub node: NodeId,
    /// Its status; `None` if only the records know it.
    pub status: Option<NodeStatus>,
    /// Whether its version understands the question.
    pub can_answer: bool,
    /// Whether it is in another cell, which may not see all members and then never asks.
    pub is_of_other_cell: bool,
}

impl RestoredMesh {
    /// The progress of the node `me` before its first round.
    pub fn new(me: NodeId) -> Self {
        Self { me, was_unanimous: false }
    }

    /// Whether this node asks in this round, given all `others` on its side of any air gap.
    pub fn asks(&self, others: &[RestoredPeer]) -> bool {
        others.iter().all(|other| {
            other.can_answer
                && other.status == Some(NodeStatus::Alive)
                && (self.me < other.node || other.is_of_other_cell)
        })
    }

    /// Ends a round, which `is_unanimous` if this node has asked and all have only restored records. Returns whether its
    /// records count as current now. That takes two such rounds in a row, so that those of the last member can spread.
    pub fn end_round(&mut self, is_unanimous: bool) -> bool {
        std::mem::replace(&mut self.was_unanimous, is_unanimous) && is_unanimous
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(byte: u8) -> RestoredPeer {
        RestoredPeer {
            node: NodeId::from_bytes([byte; 32]),
            status: Some(NodeStatus::Alive),
            can_answer: true,
            is_of_other_cell: false,
        }
    }

    #[test]
    fn the_lowest_id_of_a_cell_asks_whatever_ids_other_cells_have() {
        let mesh = RestoredMesh::new(peer(2).node);
        assert!(mesh.asks(&[peer(3), peer(4)]));
        assert!(!mesh.asks(&[peer(3), peer(1)]));
        assert!(mesh.asks(&[peer(3), RestoredPeer { is_of_other_cell: true, ..peer(1) }]));
    }

    #[test]
    fn a_member_that_is_absent_or_too_old_holds_the_release_up() {
        let mesh = RestoredMesh::new(peer(1).node);
        for silent in [
            RestoredPeer { status: None, ..peer(3) },
            RestoredPeer { status: Some(NodeStatus::Suspect), ..peer(3) },
            RestoredPeer { can_answer: false, ..peer(3) },
        ] {
            assert!(!mesh.asks(&[peer(2), silent]), "{silent:?}");
        }
    }

    #[test]
    fn only_two_unanimous_rounds_in_a_row_release_the_stores() {
        let mut mesh = RestoredMesh::new(peer(1).node);
        let released = [true, false, true, true, false].map(|round| mesh.end_round(round));
        assert_eq!(released, [false, false, false, true, false]);
    }
}
