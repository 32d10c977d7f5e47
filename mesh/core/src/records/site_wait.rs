//! Tells a node that is new at its site when it has that site's records.
//!
//! Records arrive in any order, and a missing one looks like one that was never written. A node that acted on the first
//! of them would use default values, the shared secret, or a version that its site does not run yet. So it waits until it
//! has had all that a source had ([`super::peer_progress`]). A source is
//!
//! - a node of another cell that is a hub, unless it announces that it may lack records itself,
//! - a node of a relay that announces that it has those of a hub ([`super::relay_proof`]),
//! - a neighbour that does not wait itself, which it shows by sending its real root, or
//! - a bundle for the site, since each one has all records that are addressed to it.
//!
//! In a hardened mesh, another cell is a source only if it is central.
//!
//! There may be no source. After the loss of the office, a node of a hub is content with the records of any other cell,
//! once no member of a hub is left that could have more. It reaches only some nodes of another hub, so those tell it when
//! their own cell has no more.
//!
//! The founders of a mesh may all wait too. The first app then ends the wait of the node through which it is declared.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{OfflineSite, Record, RecordBody, RecordKey, Site, SiteRecord as _};

use super::peer_progress::{EAGER_ROUNDS, Parts, Standing};
use super::{RecordScope, Records};
use crate::cells::listing;
use crate::cells::role::CellRole;

/// The way in which a node has come to its site.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Arrival {
    /// It has an invitation, or the address of a member.
    Joining,
    /// It has only the mesh key, and so it is a founder unless its peers have an app.
    Unguided,
    /// It has had the records of this other site.
    From(CellName),
}

/// The state of a node that waits for the records of its site.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SiteWaitStatus {
    /// Whether nothing shows yet that the mesh existed before this node.
    pub may_be_founder: bool,
    /// The members that keep a node of a hub from being content with the records of another cell.
    pub awaited_members: BTreeSet<NodeId>,
    /// The connected peers that have no more records for this node.
    pub exhausted_peers: BTreeSet<NodeId>,
}

/// The progress of the wait.
#[derive(Debug, Default)]
pub(super) struct SiteWait {
    is_unguided: bool,
    /// The parts in which this node has had all that a source had.
    parts: Parts,
    /// The members whose records it has had, connected or not, and whether one of them is in another cell.
    fetched: BTreeSet<NodeId>,
    has_fetched_other_cell: bool,
    /// For other hubs that wait too: the parts in which it has had all that any of their members had.
    hub_parts: BTreeMap<CellName, Parts>,
    /// Whether it has had the records of all members of its own cell.
    has_fetched_own_cell: bool,
    status: SiteWaitStatus,
}

/// The members in the summaries of the cells that may have more records, and in those of the others.
#[derive(Default)]
struct ListedMembers {
    holding: BTreeSet<NodeId>,
    elsewhere: BTreeSet<NodeId>,
}

impl Records {
    /// Begins to wait for the records of this node's site, unless it has had those of all sites at its former one.
    pub fn await_site_records(&mut self, arrival: &Arrival) {
        // The only cell of a mesh has no summary that would say so.
        if let Arrival::From(former) = arrival
            && !self.is_confined(self.me)
            && !self.is_confined_cell(former)
            && (self.is_hub(former) || self.set.scopes.complete().all(|cell| cell == former))
        {
            return;
        }

        self.progress.clear();
        let is_unguided = *arrival == Arrival::Unguided;
        self.site_wait = Some(SiteWait { is_unguided, ..SiteWait::default() });
        self.review_site_wait();
    }

    /// The state of the wait as of the last tick; `None` unless this node may lack values, secrets or verdicts of its site.
    pub fn site_wait(&self) -> Option<&SiteWaitStatus> {
        self.site_wait.as_ref().map(|wait| &wait.status)
    }

    /// Whether there is such a wait.
    pub fn awaits_site_records(&self) -> bool {
        self.site_wait.is_some()
    }

    /// Whether this node waits, and has had the bulk of the records from some peer.
    pub(super) fn awaits_further_peers(&self) -> bool {
        self.site_wait.as_ref().is_some_and(|wait| !wait.fetched.is_empty())
    }

    /// Updates the status, and ends the wait once nothing is missing.
    pub(super) fn review_site_wait(&mut self) {
        let Some(wait) = &self.site_wait else { return };
        let may_do_without_source = self.is_hub(&self.leaves.cell) && wait.has_fetched_other_cell;
        let holders = may_do_without_source.then(|| self.possible_holders(wait));
        let has_fetched_own_cell = may_do_without_source
            && self.unfetched_members(wait, &[&self.leaves.cell].into()).is_empty();
        let has_no_holders = holders.as_ref().is_some_and(BTreeSet::is_empty);
        let status = SiteWaitStatus {
            may_be_founder: wait.is_unguided && !self.has_apps(),
            awaited_members: holders.unwrap_or_default(),
            exhausted_peers: self.exhausted_peers(),
        };

        let has_met_founders = status.may_be_founder
            && !status.exhausted_peers.is_empty()
            && self.all_peers().all(|peer| status.exhausted_peers.contains(&peer));
        // A bundle's records may be held back for their date.
        let is_over = (wait.parts.is_all() || has_no_holders || has_met_founders)
            && self.held_back.keys().all(|key| key.addressee().is_none());
        let wait = self.site_wait.take().filter(|_| !is_over);
        self.site_wait = wait.map(|wait| SiteWait { status, has_fetched_own_cell, ..wait });
    }

    /// The peers to ask in this round: those that may be sources, or may have more records.
    pub(super) fn next_to_fetch_from(&mut self) -> Vec<NodeId> {
        let Some(wait) = &self.site_wait else { return Vec::new() };
        let requests = |peer: &NodeId| self.progress.get(peer).map_or(0, |it| it.requests);
        let may_be_source = |peer: &NodeId| match self.leaves.cells.get(peer) {
            Some(cell) => self.scope_of(cell) == RecordScope::All && !self.is_confined(*peer),
            None => self.is_settled_peer(*peer),
        };
        let is_open = |peer: &NodeId| {
            requests(peer) < EAGER_ROUNDS
                && (may_be_source(peer) || !wait.status.exhausted_peers.contains(peer))
        };
        let mut open: Vec<NodeId> = self.all_peers().filter(is_open).collect();

        // Until the bulk of the records is here, each peer would send it again.
        let mut fetched = Parts::default();
        self.progress.values().for_each(|progress| fetched.add(progress.parts));
        if !fetched.is_all() {
            open.sort_by_key(|peer| (requests(peer), !may_be_source(peer)));
            open.truncate(1);
        }

        for peer in &open {
            self.progress.entry(*peer).or_default().requests += 1;
        }
        open
    }

    /// Counts the `parts` that this node has had from `peer`.
    pub(super) fn advance_site_wait(&mut self, peer: NodeId, standing: Standing, parts: Parts) {
        let cell = self.leaves.cells.get(&peer);
        let is_source = match standing {
            Standing::Unstated if cell.is_some() => self.is_in_other_hub(peer),
            Standing::Unstated => self.is_settled_peer(peer),
            Standing::Lacking | Standing::LackingWithCell => false,
            Standing::Complete => !self.is_confined(peer),
        };
        let has_fetched = self.has_fetched(peer);

        let Some(wait) = &mut self.site_wait else { return };
        if is_source {
            wait.parts.add(parts);
        }
        if has_fetched {
            wait.fetched.insert(peer);
            wait.has_fetched_other_cell |= cell.is_some();
        }
        if let Some(cell) = cell.filter(|_| standing == Standing::LackingWithCell) {
            wait.hub_parts.entry(cell.clone()).or_default().add(parts);
        }
    }

    /// The standing that keeps `peer` from taking this node for a source by the role of its cell, while this one waits.
    pub(super) fn standing_of_site_wait(&self, peer: NodeId) -> Standing {
        let wait = self.site_wait.as_ref().filter(|_| self.leaves.cells.contains_key(&peer));
        let Some(wait) = wait else { return Standing::Unstated };
        match self.own_role() {
            Some(CellRole::Leaf) => Standing::Unstated,
            // The founders of several cells end each other's wait.
            Some(CellRole::Plain) if !self.has_apps() => Standing::Unstated,
            _ if wait.has_fetched_own_cell => Standing::LackingWithCell,
            // Also without its summary, since it can't tell then what the peer takes it for.
            _ => Standing::Lacking,
        }
    }

    /// Notes the `records` of a bundle. One for this site has the site's declaration.
    pub(super) fn note_bundle(&mut self, records: &[Record]) {
        let declaration = OfflineSite::key(&self.leaves.cell);
        if records.iter().any(|record| record.key == declaration) {
            self.note_has_site_records();
        }
    }

    /// Whether writing `record` through this node shows that it is a founder, which has nothing to wait for.
    pub(super) fn is_founding_record(&self, record: &Record) -> bool {
        let Some(wait) = self.site_wait.as_ref().filter(|_| !self.has_apps()) else { return false };
        if wait.is_unguided {
            return record.app().is_some() || Site::site_of(&record.key).is_some();
        }
        let is_only_cell = self.set.scopes.complete().all(|cell| *cell == self.leaves.cell);
        record.app().is_some() && (is_only_cell || wait.has_fetched_other_cell)
    }

    /// Forgets what the sources so far had, since the hardening may show that they were none.
    pub(super) fn forget_sources(&mut self) {
        if let Some(wait) = self.site_wait.as_mut().filter(|wait| !wait.parts.is_all()) {
            wait.parts = Parts::default();
        }
    }

    /// Lets the next review end the wait.
    pub(super) fn note_has_site_records(&mut self) {
        if let Some(wait) = &mut self.site_wait {
            wait.parts = Parts::ALL;
        }
    }

    /// Whether any app was ever declared. Their keys sort first.
    fn has_apps(&self) -> bool {
        self.set.iter().next().is_some_and(|first| matches!(first.key, RecordKey::App(_)))
    }

    fn exhausted_peers(&self) -> BTreeSet<NodeId> {
        let is_remote = |peer: NodeId| self.leaves.cells.contains_key(&peer);
        // Any cell has the common records, so one leaf that is slow or has a wrong clock holds nothing up.
        let has_common_records = self
            .all_peers()
            .any(|peer| is_remote(peer) && self.has_fetched(peer) && self.is_settled_peer(peer));
        let is_in_leaf = |peer: NodeId| is_remote(peer) && !self.is_in_other_hub(peer);
        let is_exhausted =
            |peer: &NodeId| self.has_fetched(*peer) || (has_common_records && is_in_leaf(*peer));
        self.all_peers().filter(is_exhausted).collect()
    }

    /// The members of the hubs that may have more records than this node has had.
    fn possible_holders(&self, wait: &SiteWait) -> BTreeSet<NodeId> {
        let is_fetched = |cell: &CellName| wait.hub_parts.get(cell).is_some_and(|it| it.is_all());
        let hubs = self.set.scopes.complete().filter(|cell| self.is_hub(cell) && !is_fetched(cell));
        let hubs = hubs.filter(|cell| **cell == self.leaves.cell || !self.is_confined_cell(cell));
        self.unfetched_members(wait, &hubs.collect())
    }

    /// The other members that may be in one of `cells`, also those that are off, unless this node has had their records.
    fn unfetched_members(&self, wait: &SiteWait, cells: &BTreeSet<&CellName>) -> BTreeSet<NodeId> {
        let listed = self.listed_members(cells);
        let is_open = |node: &NodeId| {
            *node != self.me
                && !wait.fetched.contains(node)
                && self.leaves.cells.get(node).is_none_or(|cell| cells.contains(cell))
        };
        let Some(rights) = self.rights() else {
            return listed.holding.into_iter().filter(is_open).collect();
        };

        let is_elsewhere = |node: NodeId| {
            let bound = rights.bound_labels(node);
            match bound.site() {
                Some(site) if cells.contains(&site) => false,
                // Until its new site lists it, it may not have heard of its move.
                Some(_) if cells.iter().any(|cell| bound.is_moved_from(cell)) => {
                    listed.elsewhere.contains(&node)
                }
                Some(_) => true,
                // One that has come here may still be in the summary of its former site.
                None => listed.elsewhere.contains(&node) && !listed.holding.contains(&node),
            }
        };
        let members = rights.recorded().chain(listed.holding.iter().copied());
        let members = members.map(|node| rights.present(node)).filter(is_open);
        members.filter(|node| !rights.is_expelled(*node) && !is_elsewhere(*node)).collect()
    }

    fn listed_members(&self, cells: &BTreeSet<&CellName>) -> ListedMembers {
        let mut listed = ListedMembers::default();
        for record in self.set.iter() {
            if let RecordKey::Cell(cell) = &record.key
                && let RecordBody::Cell(summary) = &record.body
            {
                let is_holding = cells.contains(cell);
                let members = if is_holding { &mut listed.holding } else { &mut listed.elsewhere };
                let entries = listing::entries(summary, record.version.at.written());
                members.extend(entries.iter().map(|(member, _)| member.node));
            }
        }
        listed
    }
}
