//! Decides which node of a cell fetches a file from another cell, so that it crosses the uplink
//! once.
//!
//! A node that wants a file asks each neighbour for it. A neighbour that is fetching it, or that
//! wants it too and has the lower id, tells it to wait. A node takes its turn after a round in
//! which nobody told it to wait, and in which it let no other node go first. This is the mutual
//! exclusion of Ricart and Agrawala (1981), with polling instead of deferred replies, so a node that
//! dies blocks nobody.
//!
//! Bound: one entry for each fetch in progress.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use wattle_contracts::id::{Digest, NodeId};

/// The files that one node wants.
#[derive(Debug)]
pub struct FetchTurns {
    me: NodeId,
    files: BTreeMap<Digest, FetchStage>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FetchStage {
    Asking,
    /// It has let another node go first during this round.
    Yielded,
    Fetching,
}

impl FetchTurns {
    /// The state of the node `me`, which wants no file yet.
    pub fn new(me: NodeId) -> Self {
        Self { me, files: BTreeMap::new() }
    }

    /// Registers a wanted file. Returns false if this node already wants it.
    pub fn begin(&mut self, digest: Digest) -> bool {
        let Entry::Vacant(entry) = self.files.entry(digest) else { return false };
        entry.insert(FetchStage::Asking);
        true
    }

    /// Handles a neighbour's request for a file. Returns whether it has to wait for this node.
    pub fn handle_request(&mut self, from: NodeId, digest: Digest) -> bool {
        match self.files.get_mut(&digest) {
            None => false,
            Some(stage) if *stage != FetchStage::Fetching && from < self.me => {
                *stage = FetchStage::Yielded;
                false
            }
            Some(_) => true,
        }
    }

    /// Ends a round in which no neighbour told this node to wait. Returns whether it may fetch the
    /// file now; otherwise it asks them again.
    pub fn take_turn(&mut self, digest: Digest) -> bool {
        let Some(stage) = self.files.get_mut(&digest) else { return false };
        let has_yielded = *stage == FetchStage::Yielded;
        *stage = if has_yielded { FetchStage::Asking } else { FetchStage::Fetching };
        !has_yielded
    }

    /// Ends a fetch, whatever its outcome.
    pub fn end(&mut self, digest: Digest) {
        self.files.remove(&digest);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NODES: usize = 4;

    fn id(number: usize) -> NodeId {
        NodeId::from_bytes([u8::try_from(number).unwrap(); 32])
    }

    proptest! {
        #[test]
        fn exactly_one_node_fetches_however_the_requests_interleave(
            steps in prop::collection::vec(0..NODES, 0..80),
        ) {
            let digest = Digest::of(b"till");
            let mut nodes: Vec<_> = (0..NODES).map(|node| FetchTurns::new(id(node))).collect();
            let (mut next, mut fetching) = ([0; NODES], Vec::new());
            for node in steps.into_iter().chain((0..NODES).cycle().take(20 * NODES)) {
                if fetching.contains(&node) || nodes[node].begin(digest) {
                    continue;
                }
                let asked = next[node];
                if asked == NODES {
                    fetching.extend(nodes[node].take_turn(digest).then_some(node));
                }
                let waits = asked == NODES
                    || (asked != node && nodes[asked].handle_request(id(node), digest));
                next[node] = if waits { 0 } else { asked + 1 };
            }
            prop_assert_eq!(fetching.len(), 1);
        }
    }
}
