//! Tells a restored node when it has the records that its peers have.
//!
//! A peer does not answer a root that equals its own, and silence proves nothing. So the node sends a root that no set has,
//! which every release answers with a description of all its records. The sixteen parts of that count separately, since the
//! records of a large mesh are never all equal at one moment.

use rand::Rng;
use rand::seq::IteratorRandom as _;
use wattle_contracts::control::RangeHashes;
use wattle_contracts::id::NodeId;

use super::{Records, ranges};

/// A root that differs from that of any peer.
pub(super) const NO_ROOT: [u8; 32] = [0xff; 32];

/// The number of rounds in which any peer is asked. The usual comparisons follow, which spare a metered line.
const EAGER_ROUNDS: u8 = 60;

/// The progress of catching up.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    /// The parts in which this node has had all that a peer had.
    parts: [bool; 16],
    rounds: u8,
}

impl Records {
    /// Begins to find out whether this node has the records of its peers.
    pub fn begin_catch_up(&mut self) {
        self.catch_up = Some(CatchUp::default());
    }

    /// Whether it has had them, at some time after [`Self::begin_catch_up`].
    pub fn has_caught_up(&self) -> bool {
        self.catch_up.as_ref().is_some_and(|it| !it.parts.contains(&false))
    }

    pub(super) fn is_catching_up(&self) -> bool {
        self.catch_up.is_some() && !self.has_caught_up()
    }

    /// The peer to ask in this round, while the node catches up.
    pub(super) fn next_to_catch_up_with(&mut self, rng: &mut impl Rng) -> Option<NodeId> {
        if !self.is_catching_up() {
            return None;
        }
        let progress = self.catch_up.as_mut().filter(|it| it.rounds < EAGER_ROUNDS)?;
        let peers = self.peers.iter().chain(&self.remote_peers).chain(&self.leaves.peers);
        let peer = peers.copied().chain(self.metered.peers()).choose(rng)?;
        progress.rounds += 1;
        Some(peer)
    }

    /// Notes that a peer has no record that this node lacks.
    pub(super) fn note_complete(&mut self) {
        if let Some(progress) = &mut self.catch_up {
            progress.parts.fill(true);
        }
    }

    /// Notes the parts in which this node's hashes equal a peer's.
    pub(super) fn note_equal_parts(&mut self, ours: &RangeHashes, theirs: &RangeHashes) {
        let Some(progress) = self.catch_up.as_mut().filter(|_| theirs.range == ranges::ALL) else {
            return;
        };
        for (is_done, (ours, theirs)) in
            progress.parts.iter_mut().zip(ours.parts.iter().zip(&theirs.parts))
        {
            *is_done |= ours == theirs;
        }
    }
}
