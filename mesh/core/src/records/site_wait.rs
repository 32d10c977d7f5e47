//! Tells a node that is new at its site when it has that site's records.
//!
//! Records arrive in any order, and a missing one looks like one that was never written. A node that acted on the first
//! of them would use default values, the shared secret, or a version that its site does not run yet. So it waits until it
//! has had all that a source had, which it finds out as a restored node does ([`super::catch_up`]). A source is
//!
//! - a node of another cell that holds all records, unless it announces that it may lack some itself,
//! - any leaf, if this node is in the only hub and no other member of that could have more,
//! - a neighbour that does not wait itself, which it shows by sending its real root, or
//! - a bundle for the site, since each one has all records that are addressed to it.
//!
//! In a mesh whose first nodes all wait, there may be no source. The first app then comes from an operator, through a
//! node that knows of no other cell to ask.

use std::collections::BTreeSet;

use rand::Rng;
use rand::seq::IteratorRandom as _;
use wattle_contracts::control::RangeHashes;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{OfflineSite, Record, RecordBody, RecordKey};

use super::catch_up::{EAGER_ROUNDS, NO_ROOT, RESTORED_ROOT};
use super::{RecordScope, Records, ranges};
use crate::cells::listing;

/// The progress of the wait.
#[derive(Debug, Default)]
pub(super) struct SiteWait {
    /// The parts in which this node has had all that a source had.
    parts: [bool; 16],
    /// The members that have shown that they don't wait.
    settled: BTreeSet<NodeId>,
    /// The members that have shown that they may lack records, each until it is asked again.
    lacking: BTreeSet<NodeId>,
    /// The members that have shown that at any time.
    waiting: BTreeSet<NodeId>,
    rounds: u8,
}

impl Records {
    /// Begins to wait for the records of this node's site, unless it has had those of all sites at its `former` one.
    pub fn await_site_records(&mut self, former: Option<&CellName>) {
        // The only cell of a mesh has no summary that would say so.
        let had_all = former.is_some_and(|cell| {
            self.scope_of(cell) == RecordScope::All || !self.set.scopes.has_complete_besides(cell)
        });
        if !had_all {
            self.site_wait = Some(SiteWait::default());
        }
    }

    /// Whether this node may still lack values, secrets or verdicts of its site.
    pub fn awaits_site_records(&self) -> bool {
        self.site_wait.is_some()
    }

    /// Ends the wait once nothing is missing. A bundle's records may be held back for their date.
    pub(super) fn review_site_wait(&mut self) {
        if self.site_wait.as_ref().is_some_and(|wait| !wait.parts.contains(&false))
            && self.held_back.keys().all(|key| key.addressee().is_none())
        {
            self.site_wait = None;
        }
    }

    /// The source to ask in this round.
    pub(super) fn next_source_to_ask(&mut self, rng: &mut impl Rng) -> Option<NodeId> {
        let wait = self.site_wait.as_ref().filter(|wait| wait.rounds < EAGER_ROUNDS)?;
        let takes_leaves = self.has_only_leaves(wait);
        let peers = self.peers.iter().chain(&self.remote_peers).chain(&self.leaves.peers).copied();
        let is_source = |peer: &NodeId| {
            self.has_site_records(wait, *peer)
                || (takes_leaves && self.leaves.cells.contains_key(peer))
        };
        let peer = peers.chain(self.metered.peers()).filter(is_source).choose(rng)?;
        self.site_wait.as_mut()?.rounds += 1;
        Some(peer)
    }

    /// Notes a root that `peer` has sent.
    pub(super) fn note_root(&mut self, peer: NodeId, root: [u8; 32]) {
        let Some(wait) = &mut self.site_wait else { return };
        if [NO_ROOT, RESTORED_ROOT].contains(&root) {
            wait.lacking.insert(peer);
            wait.waiting.insert(peer);
        } else {
            wait.lacking.remove(&peer);
            wait.settled.insert(peer);
        }
    }

    /// Notes that this node asks `peer`, whose response shows whether it still lacks records.
    pub(super) fn note_asked(&mut self, peer: NodeId) {
        if let Some(wait) = &mut self.site_wait {
            wait.lacking.remove(&peer);
        }
    }

    /// Whether this node may lack records that the leaf `peer` expects a hub to have.
    pub(super) fn may_lack_records_of(&self, peer: NodeId) -> bool {
        self.awaits_site_records() && self.is_leaf_peer(peer)
    }

    /// Notes that `peer` has no record that this node lacks.
    pub(super) fn note_has_all_of(&mut self, peer: NodeId) {
        if self.is_source(peer) {
            self.note_site_parts([true; 16]);
        }
    }

    /// Notes the parts in which this node's hashes equal those of `peer`.
    pub(super) fn note_has_parts_of(
        &mut self,
        peer: NodeId,
        ours: &RangeHashes,
        theirs: &RangeHashes,
    ) {
        if theirs.range == ranges::ALL && self.is_source(peer) {
            let parts = ours.parts.iter().zip(&theirs.parts);
            self.note_site_parts(parts.map(|(ours, theirs)| ours == theirs));
        }
    }

    /// Notes the `records` of a bundle. One for this site has the site's declaration.
    pub(super) fn note_bundle(&mut self, records: &[Record]) {
        let declaration = OfflineSite::key(&self.leaves.cell);
        if records.iter().any(|record| record.key == declaration) {
            self.note_site_parts([true; 16]);
        }
    }

    /// Notes that an app was declared through this node.
    pub(super) fn note_declared_app(&mut self) {
        if !self.set.scopes.has_complete_besides(&self.leaves.cell) {
            self.note_site_parts([true; 16]);
        }
    }

    fn is_source(&self, peer: NodeId) -> bool {
        let Some(wait) = &self.site_wait else { return false };
        let is_remote = self.leaves.cells.contains_key(&peer);
        // A leaf may be waiting for this hub, so it counts whatever it lacks.
        (!wait.lacking.contains(&peer) && self.has_site_records(wait, peer))
            || (is_remote && self.has_only_leaves(wait))
    }

    fn has_site_records(&self, wait: &SiteWait, peer: NodeId) -> bool {
        match self.leaves.cells.get(&peer) {
            Some(cell) => self.scope_of(cell) == RecordScope::All,
            None => wait.settled.contains(&peer),
        }
    }

    /// Whether this node is in the only hub, whose other members are all revoked or new too, as after the loss of the office.
    /// One that is merely away has the records.
    fn has_only_leaves(&self, wait: &SiteWait) -> bool {
        let own = &self.leaves.cell;
        if !self.is_hub(own) || self.set.scopes.has_complete_besides(own) {
            return false;
        }

        let Some(rights) = self.rights() else { return true };
        let listed = self.listed_only_by_other_cells();
        let is_elsewhere = |node: NodeId| match rights.bound_labels(node).site() {
            Some(site) => site != *own,
            None => listed.contains(&node),
        };
        rights.recorded().map(|node| rights.present(node)).all(|node| {
            node == self.me
                || rights.is_expelled(node)
                || self.leaves.cells.contains_key(&node)
                || is_elsewhere(node)
                || (wait.waiting.contains(&node) && !wait.settled.contains(&node))
        })
    }

    /// The members in the summaries of other cells, also those that are off. One that has moved here may be in both.
    fn listed_only_by_other_cells(&self) -> BTreeSet<NodeId> {
        let mut here = BTreeSet::new();
        let mut elsewhere = BTreeSet::new();
        for record in self.set.iter() {
            if let RecordKey::Cell(cell) = &record.key
                && let RecordBody::Cell(summary) = &record.body
            {
                let listed = if *cell == self.leaves.cell { &mut here } else { &mut elsewhere };
                let entries = listing::entries(summary, record.version.at.written());
                listed.extend(entries.iter().map(|(member, _)| member.node));
            }
        }
        &elsewhere - &here
    }

    fn note_site_parts(&mut self, parts: impl IntoIterator<Item = bool>) {
        let Some(wait) = &mut self.site_wait else { return };
        for (is_done, is_equal) in wait.parts.iter_mut().zip(parts) {
            *is_done |= is_equal;
        }
    }
}
