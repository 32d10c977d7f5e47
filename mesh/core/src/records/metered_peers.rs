//! The replication of records over metered links.
//!
//! A *metered peer* is a remote peer of which either end is [metered](crate::cells::metered). It takes no part in rumours
//! and random rounds, which repeat what it may already have. Instead, it is offered every new record once, and fetches
//! those that it lacks. Comparisons only repair what that misses, so they follow a change and then become rare (Levis et
//! al., "The Trickle Algorithm", RFC 6206).
//!
//! A remote peer with a long round trip is treated the same. Its line is thin or congested, or records change faster than
//! a comparison with it ends, so that each one would send them again.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::control::{ElementId, RecordMessage};
use wattle_contracts::id::{CellName, NodeId};

use super::reconcile::LINE_BYTES;
use super::{Output, Records};
use crate::cells::metered;
use crate::time::Time;

/// The waits before the comparisons that follow a change. The last one repeats.
const WAITS: [Duration; 3] =
    [Duration::from_secs(4), Duration::from_secs(60), Duration::from_secs(15 * 60)];

/// The round trip from which a remote peer is treated as metered.
const LONG_ROUND_TRIP: Duration = Duration::from_millis(500);

/// The metered peers of one node.
#[derive(Debug, Default)]
pub(super) struct MeteredPeers {
    schedules: BTreeMap<NodeId, Schedule>,
    /// The hash of all records in the last round.
    root: [u8; 32],
}

/// The next comparison with one peer.
#[derive(Debug)]
struct Schedule {
    due: Time,
    /// The number of comparisons since the last change.
    step: usize,
}

impl Schedule {
    fn at_step(now: Time, step: usize) -> Self {
        let wait = WAITS.get(step).or(WAITS.last()).copied().unwrap_or_default();
        Self { due: now.plus(wait), step }
    }

    fn restart(&mut self, now: Time) {
        *self = Self { due: self.due.min(Self::at_step(now, 0).due), step: 0 };
    }

    fn advance(&mut self, now: Time) {
        *self = Self::at_step(now, self.step.saturating_add(1));
    }
}

impl MeteredPeers {
    pub(super) fn contains(&self, peer: NodeId) -> bool {
        self.schedules.contains_key(&peer)
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.schedules.keys().copied()
    }

    pub(super) fn peer_down(&mut self, peer: NodeId) {
        self.schedules.remove(&peer);
    }

    /// Records a sign that `peer` has other records.
    pub(super) fn differs(&mut self, now: Time, peer: NodeId) {
        self.schedules.entry(peer).and_modify(|schedule| schedule.restart(now));
    }

    /// Records that `peer` has the same records, which saves a comparison.
    pub(super) fn agrees(&mut self, now: Time, peer: NodeId) {
        self.schedules.entry(peer).and_modify(|one| *one = Schedule::at_step(now, WAITS.len()));
    }
}

impl Records {
    /// Begins the comparisons with metered peers that are due.
    pub(super) fn compare_with_metered(&mut self, now: Time, out: &mut Vec<Output>) {
        self.sort_metered_peers(now);
        if self.metered.schedules.is_empty() {
            return;
        }
        let root = self.root();
        let has_changed = std::mem::replace(&mut self.metered.root, root) != root;
        let mut due = Vec::new();
        for (peer, schedule) in &mut self.metered.schedules {
            if has_changed {
                schedule.restart(now);
            }
            if schedule.due <= now && self.round_trips.begin_comparison(now, *peer) {
                schedule.advance(now);
                due.push(*peer);
            }
        }
        for peer in due {
            self.ask(now, peer, out);
        }
    }

    /// Offers `news` to all metered peers but the one that sent them.
    pub(super) fn offer_to_metered(
        &self,
        news: &[ElementId],
        from: Option<NodeId>,
        out: &mut Vec<Output>,
    ) {
        for to in self.metered.schedules.keys().filter(|peer| Some(**peer) != from) {
            for lines in self.batches(self.lines_of(news), |_| LINE_BYTES) {
                out.push(Output::Send { to: *to, message: RecordMessage::Have(lines) });
            }
        }
    }

    /// Separates the metered peers from the other remote peers, by the summaries. A hub begins no comparison with a leaf,
    /// so those are not among them.
    fn sort_metered_peers(&mut self, now: Time) {
        let lists = |cell: &CellName, node: NodeId| {
            self.summary_of(cell).is_some_and(|all| metered::nodes(all).any(|one| one == node))
        };
        let is_own = lists(&self.leaves.cell, self.me);
        let is_metered = |peer: &NodeId| {
            (is_own
                || self.round_trips.of(*peer) >= LONG_ROUND_TRIP
                || self.leaves.cells.get(peer).is_some_and(|cell| lists(cell, *peer)))
                && !self.is_leaf_peer(*peer)
        };
        let come: Vec<NodeId> = self.remote_peers.iter().copied().filter(is_metered).collect();
        let known = self.metered.schedules.keys().copied();
        let gone: Vec<NodeId> = known.filter(|peer| !is_metered(peer)).collect();
        for peer in come {
            self.remote_peers.remove(&peer);
            self.metered.schedules.insert(peer, Schedule::at_step(now, 0));
        }
        for peer in gone {
            self.metered.peer_down(peer);
            if self.is_leaf_peer(peer) {
                self.leaves.peers.insert(peer);
            } else {
                self.remote_peers.insert(peer);
            }
        }
    }
}
