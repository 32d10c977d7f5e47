//! Tells a node that is new at its site when it has that site's records.
//!
//! Records arrive in any order, and a missing one looks like one that was never written. A node that acted on the first
//! of them would use default values, the shared secret, or a version that its site does not run yet. So it waits until it
//! has had all that a source had, which it finds out as a restored node does ([`super::catch_up`]). A source is
//!
//! - a node of another cell that holds all records, unless it announces that it may lack some itself. A hub takes only
//!   other hubs, since leaves become relays when their hub is away, and then lack its records,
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
    /// The parts in which it has had all that a node of another cell had, although that is no source by itself.
    remote_parts: [bool; 16],
    /// The parts in which it has had all that any peer had.
    peer_parts: [bool; 16],
    /// The members that have shown that they don't wait.
    settled: BTreeSet<NodeId>,
    /// The members that have shown that they may lack records, each until it is asked again.
    lacking: BTreeSet<NodeId>,
    /// The members that have shown that at any time.
    waiting: BTreeSet<NodeId>,
    rounds: u8,
}

impl SiteWait {
    fn has_all_of_another_cell(&self) -> bool {
        !self.remote_parts.contains(&false)
    }

    /// Whether `node` has only ever shown that it waits too.
    fn is_new(&self, node: NodeId) -> bool {
        self.waiting.contains(&node) && !self.settled.contains(&node)
    }
}

/// The members in the summary of this node's cell, and in those of the others.
#[derive(Default)]
struct ListedMembers {
    here: BTreeSet<NodeId>,
    elsewhere: BTreeSet<NodeId>,
}

impl Records {
    /// Begins to wait for the records of this node's site, unless it has had those of all sites at its `former` one.
    pub fn await_site_records(&mut self, former: Option<&CellName>) {
        // The only cell of a mesh has no summary that would say so.
        let had_all = former
            .is_some_and(|cell| self.is_hub(cell) || !self.set.scopes.has_complete_besides(cell));
        if !had_all {
            self.site_wait = Some(SiteWait::default());
        }
    }

    /// Whether this node may still lack values, secrets or verdicts of its site.
    pub fn awaits_site_records(&self) -> bool {
        self.site_wait.is_some()
    }

    /// The members that keep a new machine of the only hub from taking a leaf as its source.
    pub fn awaited_members(&self) -> BTreeSet<NodeId> {
        let wait = self.site_wait.as_ref().filter(|_| self.is_in_only_hub());
        wait.map(|wait| self.possible_holders(wait)).unwrap_or_default()
    }

    /// Whether this node waits although it has peers, because none of them has more records for it.
    pub fn has_exhausted_peers(&self) -> bool {
        let Some(wait) = &self.site_wait else { return false };
        let may_have_more = |peer: NodeId| match self.leaves.cells.get(&peer) {
            Some(_) if self.has_site_records(wait, peer) && !wait.is_new(peer) => true,
            Some(_) => !wait.has_all_of_another_cell(),
            // The founders of a mesh may all wait, and comparing with each of them takes long.
            None => wait.settled.contains(&peer) || wait.peer_parts.contains(&false),
        };
        self.all_peers().next().is_some() && !self.all_peers().any(may_have_more)
    }

    /// Ends the wait once nothing is missing. A bundle's records may be held back for their date.
    pub(super) fn review_site_wait(&mut self) {
        let is_over = |wait: &SiteWait| {
            !wait.parts.contains(&false)
                || (wait.has_all_of_another_cell() && self.has_only_leaves(wait))
        };
        if self.site_wait.as_ref().is_some_and(is_over)
            && self.held_back.keys().all(|key| key.addressee().is_none())
        {
            self.site_wait = None;
        }
    }

    /// The source to ask in this round.
    pub(super) fn next_source_to_ask(&mut self, rng: &mut impl Rng) -> Option<NodeId> {
        let wait = self.site_wait.as_ref().filter(|wait| wait.rounds < EAGER_ROUNDS)?;
        let takes_leaves = self.is_hub(&self.leaves.cell) && !wait.has_all_of_another_cell();
        let is_source = |peer: &NodeId| {
            self.has_site_records(wait, *peer)
                || (takes_leaves && self.leaves.cells.contains_key(peer))
        };
        let peer = self.all_peers().filter(is_source).choose(rng)?;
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
        self.note_parts_of(peer, [true; 16]);
    }

    /// Notes the parts in which this node's hashes equal those of `peer`.
    pub(super) fn note_has_parts_of(
        &mut self,
        peer: NodeId,
        ours: &RangeHashes,
        theirs: &RangeHashes,
    ) {
        if theirs.range == ranges::ALL {
            let is_equal = |part: usize| ours.parts.get(part) == theirs.parts.get(part);
            self.note_parts_of(peer, std::array::from_fn(is_equal));
        }
    }

    /// Notes the `records` of a bundle. One for this site has the site's declaration.
    pub(super) fn note_bundle(&mut self, records: &[Record]) {
        let declaration = OfflineSite::key(&self.leaves.cell);
        if records.iter().any(|record| record.key == declaration) {
            self.note_has_site_records();
        }
    }

    /// Notes that an app was declared through this node.
    pub(super) fn note_declared_app(&mut self) {
        if !self.set.scopes.has_complete_besides(&self.leaves.cell) {
            self.note_has_site_records();
        }
    }

    fn all_peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        let peers = self.peers.iter().chain(&self.remote_peers).chain(&self.leaves.peers);
        peers.copied().chain(self.metered.peers())
    }

    fn note_parts_of(&mut self, peer: NodeId, parts: [bool; 16]) {
        let Some(wait) = &self.site_wait else { return };
        let is_source = !wait.lacking.contains(&peer) && self.has_site_records(wait, peer);
        let is_remote = self.leaves.cells.contains_key(&peer);

        let Some(wait) = &mut self.site_wait else { return };
        add_parts(&mut wait.peer_parts, parts);
        if is_source {
            add_parts(&mut wait.parts, parts);
        } else if is_remote {
            // A leaf may be waiting for this hub, so it counts whatever it lacks.
            add_parts(&mut wait.remote_parts, parts);
        }
    }

    fn has_site_records(&self, wait: &SiteWait, peer: NodeId) -> bool {
        match self.leaves.cells.get(&peer) {
            Some(cell) if self.is_hub(&self.leaves.cell) => self.is_hub(cell),
            Some(cell) => self.scope_of(cell) == RecordScope::All,
            None => wait.settled.contains(&peer),
        }
    }

    /// Whether this node is in the only hub, whose other members are all revoked or new too, as after the loss of the office.
    fn has_only_leaves(&self, wait: &SiteWait) -> bool {
        self.is_in_only_hub() && self.possible_holders(wait).is_empty()
    }

    fn is_in_only_hub(&self) -> bool {
        let own = &self.leaves.cell;
        self.is_hub(own) && !self.set.scopes.complete().any(|cell| cell != own && self.is_hub(cell))
    }

    /// The other members that may have the records of this node's site, also those that are off.
    fn possible_holders(&self, wait: &SiteWait) -> BTreeSet<NodeId> {
        let Some(rights) = self.rights() else { return BTreeSet::new() };
        let own = &self.leaves.cell;
        let listed = self.listed_members();
        let is_elsewhere = |node: NodeId| {
            let bound = rights.bound_labels(node);
            match bound.site() {
                // Until its new site lists it, it may not have heard of its move.
                Some(_) if bound.is_moved_from(own) => listed.elsewhere.contains(&node),
                Some(site) => site != *own,
                // One that has come here may still be in the summary of its former site.
                None => listed.elsewhere.contains(&node) && !listed.here.contains(&node),
            }
        };
        let has_no_more = |node: NodeId| {
            node == self.me
                || rights.is_expelled(node)
                || self.leaves.cells.contains_key(&node)
                || is_elsewhere(node)
                || wait.is_new(node)
        };
        let members = rights.recorded().map(|node| rights.present(node));
        members.filter(|node| !has_no_more(*node)).collect()
    }

    fn listed_members(&self) -> ListedMembers {
        let mut listed = ListedMembers::default();
        for record in self.set.iter() {
            if let RecordKey::Cell(cell) = &record.key
                && let RecordBody::Cell(summary) = &record.body
            {
                let is_own = *cell == self.leaves.cell;
                let members = if is_own { &mut listed.here } else { &mut listed.elsewhere };
                let entries = listing::entries(summary, record.version.at.written());
                members.extend(entries.iter().map(|(member, _)| member.node));
            }
        }
        listed
    }

    fn note_has_site_records(&mut self) {
        if let Some(wait) = &mut self.site_wait {
            wait.parts = [true; 16];
        }
    }
}

fn add_parts(done: &mut [bool; 16], equal: [bool; 16]) {
    for (is_done, is_equal) in done.iter_mut().zip(equal) {
        *is_done |= is_equal;
    }
}
