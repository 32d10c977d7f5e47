//! Tells a restored node when it has the records that its peers have ([`super::peer_progress`]).
//!
//! A peer that is catching up too may have a backup of the same night. Its records count only towards the case that the
//! whole mesh was restored.

use rand::Rng;
use rand::seq::IteratorRandom as _;
use wattle_contracts::id::NodeId;

use super::Records;
use super::peer_progress::{EAGER_ROUNDS, Parts, Standing};

/// The progress of catching up.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    /// The parts in which this node has had all that a peer had.
    parts: Parts,
    /// The same for peers that were catching up themselves.
    restored_parts: Parts,
    rounds: u8,
}

impl Records {
    /// Begins to find out whether this node has the records of its peers.
    pub fn begin_catch_up(&mut self) {
        self.catch_up = Some(CatchUp::default());
    }

    /// Whether it has had them, at some time after [`Self::begin_catch_up`].
    pub fn has_caught_up(&self) -> bool {
        self.catch_up.as_ref().is_some_and(|it| it.parts.is_all())
    }

    /// Whether it has had the records of peers that are catching up themselves.
    pub fn has_synced_with_restored(&self) -> bool {
        self.catch_up.as_ref().is_some_and(|it| it.restored_parts.is_all())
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
        self.catch_up.as_ref().filter(|it| !it.parts.is_all() && it.rounds < EAGER_ROUNDS)?;
        let peer = self.all_peers().choose(rng)?;
        self.catch_up.as_mut()?.rounds += 1;
        Some(peer)
    }

    /// Takes back the round in which `peer` has announced that it may lack records.
    pub(super) fn note_lacking(&mut self, peer: NodeId) {
        let Some(progress) = &mut self.catch_up else { return };
        // The eager rounds are needed once a current peer appears.
        if !self.metered.contains(peer) {
            progress.rounds = progress.rounds.saturating_sub(1);
        }
    }

    /// Counts the `parts` that this node has had from a peer with this `standing`.
    pub(super) fn advance_catch_up(&mut self, standing: Standing, parts: Parts) {
        let Some(progress) = &mut self.catch_up else { return };
        if standing.is_lacking() {
            progress.restored_parts.add(parts);
        } else {
            progress.parts.add(parts);
        }
    }
}
