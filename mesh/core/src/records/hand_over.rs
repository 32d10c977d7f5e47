//! Moves the records that are addressed to other sites out of a leaf.
//!
//! A cell that becomes a leaf still holds them, and may have the only copy: it may have been the only hub, or cut off.
//! Comparisons no longer cover them, so a node pushes them to a hub. The hub confirms what it has stored with a
//! *receipt*, which is an offer of the same records. Only then does the node drop them, and pass the receipt on to its
//! neighbours. A node without a connection to a hub pushes them to its neighbours instead.
//!
//! A node keeps the records that it has signed itself, since it must list them when it replaces its key.
//!
//! In a hardened mesh, every cell that is not central does this, and only the receipt of a central one counts.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::control::{ElementId, RecordMessage};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{Hlc, Record, RecordKey, Version};

use super::ranges::{Element, Kind};
use super::reconcile::LINE_BYTES;
use super::scopes::RecordScope;
use super::set::{current_id, lost_id};
use super::{Output, Records, Write};
use crate::time::Time;

/// The wait for a receipt. It doubles after each push that gets none.
const FIRST_WAIT: Duration = Duration::from_secs(5);

/// The longest wait, which bounds the traffic of a record that the hubs refuse.
const LONGEST_WAIT: Duration = Duration::from_secs(60 * 60);

/// The progress of handing records over.
#[derive(Debug, Default)]
pub(super) struct HandOver {
    due: Time,
    /// The number of pushes since the last receipt.
    unanswered: u32,
    /// The number of all pushes, by which the peers take turns.
    turn: usize,
    /// The versions of this node's own records that a hub has confirmed.
    confirmed: BTreeMap<ElementId, Hlc>,
}

impl HandOver {
    /// Makes the next push due at once.
    pub(super) fn restart(&mut self) {
        self.due = Time::ZERO;
        self.unanswered = 0;
    }

    fn is_confirmed(&self, id: &ElementId, at: Hlc) -> bool {
        self.confirmed.get(id).is_some_and(|confirmed| *confirmed >= at)
    }
}

/// An addressed record that a peer has pushed.
pub(super) struct Pushed {
    id: ElementId,
    key: RecordKey,
    version: Version,
}

impl Pushed {
    /// The addressed ones among the `current` and the `lost` records of a message.
    pub(super) fn addressed(current: &[Record], lost: &[Record]) -> Vec<Self> {
        let is_addressed = |record: &&Record| record.key.addressee().is_some();
        let current = current.iter().filter(is_addressed).map(|one| (current_id(&one.key), one));
        let lost =
            lost.iter().filter(is_addressed).map(|one| (lost_id(&one.key, one.version), one));
        let pushed = current.chain(lost).filter_map(|(id, record)| {
            Some(Self { id: id.ok()?, key: record.key.clone(), version: record.version })
        });
        pushed.collect()
    }
}

impl Records {
    /// Pushes the records of other sites to a peer, if that is due. Only a node that is not to hold them calls this.
    pub(super) fn hand_over(&mut self, now: Time, out: &mut Vec<Output>) {
        let state = &self.leaves.hand_over;
        let is_waiting = |(id, element): &(&ElementId, &Element)| {
            self.is_misplaced(&element.record) && !state.is_confirmed(id, element.record.version.at)
        };
        let waiting = self.set.scopes.outside(&self.leaves.cell).filter(is_waiting);
        let waiting: Vec<ElementId> = waiting.map(|(id, _)| *id).collect();
        if waiting.is_empty() {
            return self.leaves.hand_over.restart();
        }
        if now < state.due {
            return;
        }

        let remote = self.remote_peers.iter().copied().chain(self.metered.peers());
        let mut peers: Vec<NodeId> = remote.filter(|peer| self.holds_all(*peer)).collect();
        if peers.is_empty() {
            peers.extend(&self.peers);
        }
        let Some(to) = state.turn.checked_rem(peers.len()).and_then(|at| peers.get(at)) else {
            return;
        };
        self.send(*to, waiting, out);

        let state = &mut self.leaves.hand_over;
        let wait = FIRST_WAIT.saturating_mul(2u32.saturating_pow(state.unanswered));
        state.due = now.plus(wait.min(LONGEST_WAIT));
        state.unanswered = state.unanswered.saturating_add(1);
        state.turn = state.turn.wrapping_add(1);
    }

    /// Confirms those of the `pushed` records that `from` is handing over, and that a hub now holds.
    pub(super) fn send_receipts(&self, from: NodeId, pushed: Vec<Pushed>, out: &mut Vec<Output>) {
        let is_hub =
            self.scope_of(&self.leaves.cell) == RecordScope::All && !self.is_confined(self.me);
        let is_safe = |Pushed { id, key, version }: &Pushed| {
            if !is_hub {
                return self.leaves.hand_over.is_confirmed(id, version.at);
            }
            let is_held =
                self.set.version(key) >= Some(*version) || self.set.has_lost(key, *version);
            is_held && !self.may_send(from, key)
        };
        let lines = pushed.into_iter().filter(is_safe).map(|one| (one.id, one.version.at));
        self.send_receipt_lines(from, lines.collect(), out);
    }

    /// Takes the receipts out of the `lines` that `from` offers, and drops their records.
    pub(super) fn take_receipts(
        &mut self,
        from: NodeId,
        lines: &mut Vec<(ElementId, Hlc)>,
        out: &mut Vec<Output>,
    ) {
        if !self.peers.contains(&from) && !self.holds_all(from) {
            return;
        }

        let mut receipts = Vec::new();
        for (id, at) in std::mem::take(lines) {
            let held = self.set.ranges.get(&id);
            let is_leaving = |held: &&Element| {
                self.is_misplaced(&held.record) || self.is_replaced_in_private(&held.record, at)
            };
            match held.filter(is_leaving).cloned() {
                None => lines.push((id, at)),
                Some(held) if held.record.version.at > at => {}
                Some(_) if self.leaves.hand_over.is_confirmed(&id, at) => {}
                Some(held) => {
                    self.release_handed_over(id, &held, out);
                    receipts.push((id, at));
                }
            }
        }
        if receipts.is_empty() {
            return;
        }

        self.leaves.hand_over.restart();
        // The hub's receipt reaches every neighbour from here, so they don't pass it on.
        if !self.peers.contains(&from) {
            for to in &self.peers {
                self.send_receipt_lines(*to, receipts.clone(), out);
            }
        }
    }

    /// Whether `record` is addressed to another site, while this node's cell is a leaf, or is confined to its own.
    pub(super) fn is_misplaced(&self, record: &Record) -> bool {
        let own = &self.leaves.cell;
        record.key.addressee().is_some_and(|site| site != *own)
            && self.summary_of(own).is_some()
            && (self.scope_of(own) != RecordScope::All || self.is_confined(self.me))
    }

    /// Whether `peer` is in another cell, which states that it holds all records, and may do so.
    fn holds_all(&self, peer: NodeId) -> bool {
        self.leaves.cells.get(&peer).is_some_and(|cell| self.scope_of(cell) == RecordScope::All)
            && !self.is_confined(peer)
    }

    fn release_handed_over(&mut self, id: ElementId, held: &Element, out: &mut Vec<Output>) {
        let key = held.record.key.clone();
        let version = held.record.version;
        if version.writer == self.me {
            self.leaves.hand_over.confirmed.insert(id, version.at);
            return;
        }

        let previous = match held.kind {
            Kind::Current => {
                out.push(Output::Persist(Write::CurrentGone(key.clone())));
                self.set.remove(&key)
            }
            Kind::Lost => {
                out.push(Output::Persist(Write::LostGone(key.clone(), version)));
                self.set.remove_lost(&(key.clone(), version));
                None
            }
        };
        out.push(Output::Changed { key, previous });
    }

    pub(super) fn send_receipt_lines(
        &self,
        to: NodeId,
        lines: Vec<(ElementId, Hlc)>,
        out: &mut Vec<Output>,
    ) {
        for lines in self.batches(lines, |_| LINE_BYTES) {
            out.push(Output::Send { to, message: RecordMessage::Have(lines) });
        }
    }
}
