//! What a cell remembers of its exchange with one other cell.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use wattle_contracts::bundle::{CargoKind, Holding, Index, Inventory, Tag, TagDelta};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::trust::UnixMillis;

use super::{EARLIEST_TIME, Route};

/// The tags of records and files.
pub type Tags = BTreeSet<Tag>;

/// Number of own inventories that are kept as bases for those of the peer.
const MAX_SENT: usize = 8;

/// The state of one side of an exchange. Losing or restoring it costs bytes, and no data.
///
/// Each node of the cell has a copy, and the one with the highest revision counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exchange {
    revision: u64,
    /// The sequence of the last bundle that this cell has packed, or that the peer has seen from it.
    sequence: u64,
    /// This cell's inventories that the peer may use as a base, oldest first.
    sent: VecDeque<Tags>,
    last: Option<Trip>,
    their_tags: Tags,
    /// Whether `their_tags` is the set of the last inventory, which the peer then still has as a base.
    has_their_base: bool,
    their_holdings: Vec<Holding>,
    their_absent_nodes: Vec<NodeId>,
    our_holdings: Vec<Holding>,
    /// Outdated reports that the peer holds. This cell's inventory names them, so that they are not sent again.
    declined: Tags,
}

/// A bundle that this cell has taken.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trip {
    /// The digest of its index.
    pub index: Digest,
    /// Its sequence.
    pub sequence: u64,
    /// Its signer.
    pub signer: NodeId,
    /// The time of packing, by the signer's clock.
    pub packed: UnixMillis,
    /// The time at which it was taken.
    pub taken: UnixMillis,
    /// The number of new items of each kind.
    pub items: BTreeMap<CargoKind, u64>,
    /// Whether all of its sections were taken.
    pub is_complete: bool,
}

/// The relation of a bundle to the last one that was taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Arrival {
    /// It is newer, or some sections of it are still to be taken.
    New,
    /// It is the same.
    Repeated,
    /// It is older.
    Outdated {
        /// The time at which the last one was packed.
        last: UnixMillis,
    },
}

impl Exchange {
    /// Increases with each change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The last bundle that was taken.
    pub fn last(&self) -> Option<&Trip> {
        self.last.as_ref()
    }

    /// The records and files that the peer holds, by its last readable inventory.
    pub fn their_tags(&self) -> &Tags {
        &self.their_tags
    }

    /// The peer's positions, by its last inventory.
    pub fn their_holdings(&self) -> &[Holding] {
        &self.their_holdings
    }

    /// The peer's nodes that were away when it packed its last bundle.
    pub fn their_absent_nodes(&self) -> &[NodeId] {
        &self.their_absent_nodes
    }

    /// This cell's positions, as last gathered.
    pub fn our_holdings(&self) -> &[Holding] {
        &self.our_holdings
    }

    /// Whether an inventory that is still in use names this file, so that it may be the base of a patch.
    pub fn names(&self, tag: Tag) -> bool {
        self.their_tags.contains(&tag) || self.sent.iter().any(|tags| tags.contains(&tag))
    }

    /// Replaces this cell's positions. Those of the nodes that are `away` stay.
    pub fn set_our_holdings(&mut self, mut gathered: Vec<Holding>, away: &[NodeId]) {
        gathered.extend(self.our_holdings.drain(..).filter(|one| away.contains(&one.node)));
        self.our_holdings = gathered;
        self.advance();
    }

    /// The date of a bundle that is packed on `route` while the clock says `wall`; `None` if that must be set first.
    ///
    /// A site whose clock was never set still answers, since nobody there may be able to set it before the stick leaves.
    /// It then gives the date of the last bundle that it took, which is never too late.
    pub fn date(&self, route: &Route, wall: UnixMillis) -> Option<UnixMillis> {
        if wall >= EARLIEST_TIME {
            return Some(wall);
        }

        let last = self.last.as_ref().map_or(EARLIEST_TIME, |last| last.packed.min(last.taken));
        route.is_at_site.then_some(last)
    }

    /// Begins a bundle of a cell that holds `tags`. Returns its sequence, its `seen` and its inventory.
    ///
    /// The sequence is at least the wall clock, so that a restored cell does not repeat one.
    pub fn pack(
        &mut self,
        wall: UnixMillis,
        mut tags: Tags,
        away: Vec<NodeId>,
    ) -> (u64, u64, Inventory) {
        self.sequence = self.sequence.saturating_add(1).max(wall.0);
        tags.extend(&self.declined);
        let empty = Tags::new();
        let base = if self.has_their_base { &self.their_tags } else { &empty };
        let delta = TagDelta {
            base: self.has_their_base.then(|| hash(base)),
            added: tags.difference(base).copied().collect(),
            removed: base.difference(&tags).copied().collect(),
        };
        // The oldest stays, because the peer uses it for as long as no later bundle arrives.
        if self.sent.back() != Some(&tags) {
            if self.sent.len() >= MAX_SENT {
                self.sent.remove(1);
            }
            self.sent.push_back(tags);
        }
        self.advance();
        let seen = self.last.as_ref().map_or(0, |last| last.sequence);
        let inventory = Inventory { tags: delta, holdings: self.our_holdings.clone(), away };
        (self.sequence, seen.min(Index::MAX_SEQUENCE / 2), inventory)
    }

    /// Classifies the authenticated `index`, whose file has this digest. The bundle of a signer that has been revoked
    /// since holds no later one back.
    pub fn arrival(
        &self,
        index: &Index,
        digest: Digest,
        is_revoked: impl Fn(NodeId) -> bool,
    ) -> Arrival {
        match self.last.as_ref().filter(|last| !is_revoked(last.signer)) {
            Some(last) if last.index == digest && last.is_complete => Arrival::Repeated,
            Some(last) if last.index != digest && last.sequence >= index.sequence => {
                Arrival::Outdated { last: last.packed }
            }
            _ => Arrival::New,
        }
    }

    /// Accepts the inventory of a [new](Arrival::New) bundle. `declined` are its reports that were outdated here.
    pub fn take_inventory(&mut self, index: &Index, inventory: Inventory, declined: Tags) {
        self.sequence = self.sequence.max(index.seen);
        let TagDelta { base, added, removed } = inventory.tags;
        let base = match base {
            None => Some(Tags::new()),
            Some(base) => self.sent.iter().position(|tags| hash(tags) == base).and_then(|at| {
                self.sent.drain(..at);
                self.sent.front().cloned()
            }),
        };
        // Without the base, the previous tags are the best guess. The answer then has a whole inventory.
        self.has_their_base = base.is_some();
        if let Some(mut tags) = base {
            removed.iter().for_each(|tag| _ = tags.remove(tag));
            tags.extend(added);
            self.their_tags = tags;
        }
        self.declined.extend(declined);
        self.declined.retain(|tag| self.their_tags.contains(tag));
        (self.their_holdings, self.their_absent_nodes) = (inventory.holdings, inventory.away);
        self.advance();
    }

    /// Notes an [outdated](Arrival::Outdated) bundle, whose sender has `seen` this sequence.
    ///
    /// The sender may have been restored, and so have lost the base of this cell's inventory. The answer therefore has a
    /// whole one. If this cell was restored too, only `seen` keeps that answer from being outdated in turn.
    pub fn note_outdated(&mut self, seen: u64) {
        if self.has_their_base || self.sequence < seen {
            self.has_their_base = false;
            self.sequence = self.sequence.max(seen);
            self.advance();
        }
    }

    /// Forgets what the peer holds, so that bundles have everything until its next inventory arrives.
    pub fn forget_inventory(&mut self) {
        (self.their_tags, self.their_holdings, self.their_absent_nodes) = Default::default();
        (self.has_their_base, self.declined) = (false, Tags::new());
        self.advance();
    }

    /// Records that a bundle was taken. The counts of an earlier attempt at the same one are added.
    pub fn finish(&mut self, mut trip: Trip) {
        let earlier = self.last.take().filter(|last| last.index == trip.index);
        for (kind, items) in earlier.into_iter().flat_map(|last| last.items) {
            let count = trip.items.entry(kind).or_default();
            *count = count.saturating_add(items);
        }
        self.last = Some(trip);
        self.advance();
    }

    fn advance(&mut self) {
        self.revision = self.revision.saturating_add(1);
    }
}

fn hash(tags: &Tags) -> Tag {
    Tag::of(&Digest::of(&tags.iter().flat_map(|tag| tag.0).collect::<Vec<u8>>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_to_an_outdated_bundle_is_new_even_if_both_ends_were_restored() {
        // Each end has taken a bundle that the other packed with a clock far ahead, and has forgotten its own.
        const AHEAD: u64 = 1 << 50;
        let now = EARLIEST_TIME;
        let mut office = Exchange::default();
        office.finish(Trip {
            index: Digest::of(b"ahead"),
            sequence: AHEAD,
            signer: NodeId::from_bytes([1; 32]),
            packed: UnixMillis(AHEAD),
            taken: now,
            items: BTreeMap::new(),
            is_complete: true,
        });
        let mut ship = office.clone();

        let (sequence, seen, _) = office.pack(now, Tags::new(), Vec::new());
        assert!(sequence < AHEAD);
        ship.note_outdated(seen);

        let (answer, ..) = ship.pack(now, Tags::new(), Vec::new());
        assert!(answer > AHEAD);
    }
}
