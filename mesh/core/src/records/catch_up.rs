//! Tells a restored node when it has the records that its peers have.
//!
//! A peer does not answer a root that equals its own, and silence proves nothing. So the node sends a root that no set has,
//! which every release answers with a description of all its records. The sixteen parts of that count separately, since the
//! records of a large mesh are never all equal at one moment.
//!
//! A peer that is catching up too may have a backup of the same night. It says so before each description, which then counts
//! only towards the case that the whole mesh was restored. It says so only to a node that sends that root, so never to Wattle 0.3.

use std::collections::BTreeSet;

use rand::Rng;
use rand::seq::IteratorRandom as _;
use wattle_contracts::control::{RangeHashes, RecordMessage};
use wattle_contracts::id::NodeId;

use super::{Output, Records, ranges};

/// A root that differs from that of any peer.
pub(super) const NO_ROOT: [u8; 32] = [0xff; 32];

/// A root that announces a description of records from a backup, or of a hub that is new and may lack some.
pub(super) const RESTORED_ROOT: [u8; 32] = [0xfe; 32];

/// The number of rounds in which any peer is asked. The usual comparisons follow, which spare a metered line.
pub(super) const EAGER_ROUNDS: u8 = 60;

/// The progress of catching up.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    /// The parts in which this node has had all that a peer had.
    parts: [bool; 16],
    /// The same for peers that were catching up themselves.
    restored_parts: [bool; 16],
    /// The members whose next description is of records from a backup.
    announced: BTreeSet<NodeId>,
    rounds: u8,
}

impl CatchUp {
    fn parts_of(&mut self, source: Source) -> &mut [bool; 16] {
        match source {
            Source::Current => &mut self.parts,
            Source::Restored => &mut self.restored_parts,
        }
    }
}

/// The standing of a peer that has described its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Current,
    Restored,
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

    /// Whether it has had the records of peers that are catching up themselves.
    pub fn has_synced_with_restored(&self) -> bool {
        self.catch_up.as_ref().is_some_and(|it| !it.restored_parts.contains(&false))
    }

    /// Makes this node's records count as current, also for its peers.
    pub fn end_catch_up(&mut self) {
        self.catch_up = None;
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

    /// Tells a peer that the next description is of records from a backup.
    pub(super) fn announce_restored(to: NodeId, out: &mut Vec<Output>) {
        out.push(Output::Send { to, message: RecordMessage::Root(RESTORED_ROOT) });
    }

    /// Notes that announcement of a peer.
    pub(super) fn note_restored(&mut self, peer: NodeId) {
        let Some(progress) = &mut self.catch_up else { return };
        progress.announced.insert(peer);
        // The eager rounds are needed once a current peer appears.
        if !self.metered.contains(peer) {
            progress.rounds = progress.rounds.saturating_sub(1);
        }
    }

    /// The standing of a peer whose description of all its records has just arrived.
    pub(super) fn take_source(&mut self, peer: NodeId) -> Source {
        let is_announced = self.catch_up.as_mut().is_some_and(|it| it.announced.remove(&peer));
        if is_announced { Source::Restored } else { Source::Current }
    }

    /// Notes that a peer has no record that this node lacks.
    pub(super) fn note_complete(&mut self, source: Source) {
        if let Some(progress) = &mut self.catch_up {
            progress.parts_of(source).fill(true);
        }
    }

    /// Notes the parts in which this node's hashes equal a peer's.
    pub(super) fn note_equal_parts(
        &mut self,
        peer: NodeId,
        ours: &RangeHashes,
        theirs: &RangeHashes,
    ) {
        if theirs.range != ranges::ALL {
            return;
        }

        let source = self.take_source(peer);
        let Some(progress) = &mut self.catch_up else { return };
        for (is_done, (ours, theirs)) in
            progress.parts_of(source).iter_mut().zip(ours.parts.iter().zip(&theirs.parts))
        {
            *is_done |= ours == theirs;
        }
    }
}
