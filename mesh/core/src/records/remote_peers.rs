//! The replication of records between cells.
//!
//! Peers in this cell and *remote peers*, in other cells, are sampled separately. A rumour goes to
//! some of each, so that it reaches other cells as fast as it spreads in this one, however many
//! local peers there are. Remote peers compare their records less often than local ones, because
//! the link between cells may be slow.
//!
//! A cell's summary can be as large as an hour of all other updates. So it is offered by id and
//! version instead of being pushed, and only the nodes that lack it fetch it.

use std::time::Duration;

use rand::{Rng, RngExt as _};
use wattle_contracts::control::{ElementId, RecordMessage};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{Hlc, RecordBody};

use super::disseminate::sample;
use super::{Moment, Output, Records};
use crate::time::Time;

/// Interval at which a node compares its records with a random remote peer.
const REMOTE_CELL_ROUND: Duration = Duration::from_secs(4);

/// Time without a change after which a node compares its records within its cell only once per [`IDLE_ROUND`].
const IDLE_AFTER: Duration = Duration::from_secs(15);
const IDLE_ROUND: Duration = Duration::from_secs(5);

/// Number of local peers, and of remote peers, to which a summary is offered.
const SUMMARY_OFFER_FANOUT: usize = 3;

impl Records {
    /// Handles a newly connected remote peer with which records are exchanged.
    /// [`Records::peer_down`] removes it.
    pub fn remote_peer_up(&mut self, now: Time, peer: NodeId, out: &mut Vec<Output>) {
        self.leaves.hand_over.restart();
        if self.is_leaf_peer(peer) {
            // Otherwise the peer starts.
            if self.leaves.peers.insert(peer) && self.me < peer {
                self.ask(now, peer, out);
            }
        } else if self.remote_peers.insert(peer) {
            self.sync_eagerly(now, peer, self.remote_peers.len(), out);
        }
    }

    /// Up to `count` peers of this cell, and as many of others.
    pub(super) fn draw(
        &self,
        except: Option<NodeId>,
        count: usize,
        rng: &mut impl Rng,
    ) -> Vec<NodeId> {
        let mut drawn = sample(&self.peers, except, count, rng);
        if !self.remote_peers.is_empty() {
            drawn.extend(sample(&self.remote_peers, except, count, rng));
        }
        drawn
    }

    /// The peer to compare with in this round.
    pub(super) fn next_to_compare(&mut self, now: Time, rng: &mut impl Rng) -> Option<NodeId> {
        if !self.fresh.is_empty() {
            return sample(&self.fresh, None, 1, rng).pop();
        }
        let is_due =
            self.next_remote_round <= now || (self.peers.is_empty() && self.rumours.has_active());
        if is_due && !self.remote_peers.is_empty() {
            self.next_remote_round =
                now.plus(REMOTE_CELL_ROUND.mul_f64(rng.random_range(0.9..1.1)));
            return sample(&self.remote_peers, None, 1, rng).pop();
        }
        if now.since(self.changed) >= IDLE_AFTER && now < self.next_idle_round {
            return None;
        }
        self.next_idle_round = now.plus(IDLE_ROUND);
        sample(&self.peers, None, 1, rng).pop()
    }

    pub(super) fn is_summary(&self, id: &ElementId) -> bool {
        let element = self.set.ranges.get(id);
        element.is_some_and(|element| matches!(element.record.body, RecordBody::Cell(_)))
    }

    /// Offers records to some peers.
    pub(super) fn offer(
        &self,
        ids: &[ElementId],
        from: Option<NodeId>,
        rng: &mut impl Rng,
        out: &mut Vec<Output>,
    ) {
        let lines = self.lines_of(ids);
        if lines.is_empty() {
            return;
        }
        for to in self.draw(from, SUMMARY_OFFER_FANOUT, rng) {
            out.push(Output::Send { to, message: RecordMessage::Have(lines.clone()) });
        }
    }

    /// The versions of those elements that this node holds.
    pub(super) fn lines_of(&self, ids: &[ElementId]) -> Vec<(ElementId, Hlc)> {
        ids.iter()
            .filter_map(|id| Some((*id, self.set.ranges.get(id)?.record.version.at)))
            .collect()
    }

    /// Requests the offered records that are new to this node.
    pub(super) fn offered(
        &mut self,
        (now, wall): Moment,
        from: NodeId,
        mut lines: Vec<(ElementId, Hlc)>,
        out: &mut Vec<Output>,
    ) {
        self.take_receipts(from, &mut lines, out);
        lines.retain(|(id, at)| match self.set.ranges.get(id) {
            Some(ours) => ours.record.version.at < *at,
            None => true,
        });
        if !lines.is_empty() {
            self.metered.differs(now, from);
        }
        self.want((now, wall), from, lines, false, out);
    }
}
