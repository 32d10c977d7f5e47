//! The replication of records between hubs and leaves.
//!
//! A leaf holds the common records, its own reports ([`super::leaf_mark`]), and the operators' records that are
//! [addressed](RecordKey::addressee) to it. Two nodes compare the smaller of their scopes. They read both from the
//! summaries of their cells, which lie within that scope, so a disagreement ends with the comparison that it causes.
//!
//! A hub has hundreds of *leaf peers*, which don't talk to each other. It offers each new common record to all of
//! them, and answers their comparisons without keeping any state. It starts none, except with a new peer.
//!
//! When a cell changes its role, its nodes sign their reports again with the right mark. A leaf accepts a report of
//! another leaf only if that replaces a record which it holds, and drops it once its neighbours have had the time to
//! learn of it. It drops a record that is addressed to another site only when a hub has it ([`super::hand_over`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::control::{ElementId, RecordMessage};
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{Hlc, OfflineSite, Record, RecordBody, RecordKey, Summary};

use super::hand_over::HandOver;
use super::leaf_mark::{is_scoped, leaf_of, set_mark};
use super::scopes::{self, RecordScope, Selection};
use super::set::{Report, current_id};
use super::{Output, Records, SYNC_INTERVAL, Write};
use crate::cells::role::{CellRole, Workloads};
use crate::time::Time;

/// Minimum interval between two offers to the leaf peers.
const OFFER_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum number of records in one offer. The leaves find the others by comparing.
const MAX_OFFERED: usize = 256;

/// Time for which a leaf keeps the reports of other leaves. It outlasts a summary by a wrong writer.
pub const FOREIGN_REPORT_LIFETIME: Duration = Duration::from_secs(120);

/// A node's state for the replication with leaves.
#[derive(Debug, Default)]
pub(super) struct LeafState {
    pub(super) cell: CellName,
    /// The cells of the peers in other cells.
    pub(super) cells: BTreeMap<NodeId, CellName>,
    /// The remote peers that hold less than this node.
    pub(super) peers: BTreeSet<NodeId>,
    /// The count of scope changes for which `peers` is valid.
    sorted: u64,
    offers: BTreeSet<ElementId>,
    next_offer: Time,
    next_check: Time,
    /// The time since which this node has held reports outside its scope.
    foreign_since: Option<Time>,
    pub(super) hand_over: HandOver,
    /// The hubs that get the private reports of all leaves, although they are not central.
    pub(super) working_hubs: BTreeSet<CellName>,
}

impl LeafState {
    pub(super) fn peer_down(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
        self.cells.remove(&peer);
    }

    /// The time of the next offer.
    pub(super) fn wake_at(&self) -> Time {
        if self.offers.is_empty() { Time::NEVER } else { self.next_offer }
    }
}

impl Records {
    /// Sets the cell of a node. This node's own must be set first.
    pub fn set_cell(&mut self, node: NodeId, cell: CellName) {
        if node == self.me {
            self.leaves.cell = cell;
        } else if cell == self.leaves.cell {
            self.leaves.cells.remove(&node);
        } else {
            self.leaves.cells.insert(node, cell);
        }
    }

    /// The records that the nodes of `cell` hold, as far as this node knows.
    pub fn scope_of(&self, cell: &CellName) -> RecordScope {
        self.set.scopes.of(cell)
    }

    /// Whether the summary of `cell` states that it is a hub.
    pub fn is_hub(&self, cell: &CellName) -> bool {
        self.role_of(cell).is_some_and(|role| !role.is_leaf())
    }

    /// A hash of the records within `scope`.
    pub fn root_within(&mut self, scope: &RecordScope) -> [u8; 32] {
        self.root_of(&Selection {
            reports: scope.clone(),
            private: scope.clone(),
            addressed: scope.clone(),
        })
    }

    pub(super) fn root_of(&mut self, selection: &Selection) -> [u8; 32] {
        self.set.select(selection);
        self.set.compared_mut().root()
    }

    /// Whether `record` belongs to another leaf, which this node need not hold.
    pub fn is_foreign(&self, record: &Record) -> bool {
        let own = &self.leaves.cell;
        record.version.writer != self.me
            && leaf_of(record).is_some_and(|leaf| leaf != *own)
            && (self.scope_of(own) != RecordScope::All
                || self.is_misplaced(record)
                || self.is_withheld_from(self.me, record))
    }

    /// The records that this node and `peer` both hold by the roles of their cells.
    pub(super) fn scope_with(&self, peer: NodeId) -> RecordScope {
        match (self.scope_of(&self.leaves.cell), self.leaves.cells.get(&peer)) {
            (RecordScope::All, Some(theirs)) => self.scope_of(theirs),
            // The only cell of a mesh has no summary, and holds the records of the sites that are planned.
            (_, None) if self.own_role().is_none() => RecordScope::All,
            (own, _) => own,
        }
    }

    /// Whether `peer` may get the records of `key`: it is not in a leaf other than their addressee.
    pub(super) fn may_send(&self, peer: NodeId, key: &RecordKey) -> bool {
        let Some(site) = key.addressee() else { return true };
        let theirs = self.leaves.cells.get(&peer);
        theirs.is_none_or(|theirs| self.scope_of(theirs).includes(&site))
            && self.is_cleared_for(peer, &site)
    }

    /// Whether `peer` is in another cell, which is a hub and may hold all records.
    pub(super) fn is_in_other_hub(&self, peer: NodeId) -> bool {
        self.leaves.cells.get(&peer).is_some_and(|cell| self.is_hub(cell))
            && !self.is_confined(peer)
    }

    /// Whether `peer` holds fewer records than this node.
    pub(super) fn is_leaf_peer(&self, peer: NodeId) -> bool {
        self.set.scopes.has_leaves()
            && self.scope_of(&self.leaves.cell) == RecordScope::All
            && self.scope_with(peer) != RecordScope::All
    }

    /// Separates the leaf peers from the other remote peers, after the role of a cell has changed.
    fn sort_remote_peers(&mut self) {
        let changes = self.set.scopes.changes();
        if std::mem::replace(&mut self.leaves.sorted, changes) == changes {
            return;
        }
        let all = self.remote_peers.iter().chain(&self.leaves.peers).copied();
        (self.leaves.peers, self.remote_peers) = all.partition(|peer| self.is_leaf_peer(*peer));
        self.fresh.retain(|peer| !self.leaves.peers.contains(peer));
    }

    /// Offers the common records among `news` to all leaf peers, together with any that were waiting for the interval.
    pub(super) fn offer_to_leaves(&mut self, now: Time, news: &[ElementId], out: &mut Vec<Output>) {
        self.sort_remote_peers();
        let (ranges, state) = (&self.set.ranges, &mut self.leaves);
        let common = |id: &ElementId| ranges.get(id).filter(|one| scopes::leaf(one).is_none());
        let room = if state.peers.is_empty() { 0 } else { MAX_OFFERED - state.offers.len() };
        state.offers.extend(news.iter().take(room).filter(|id| common(id).is_some()));
        if now < state.wake_at() {
            return;
        }
        state.next_offer = now.plus(OFFER_INTERVAL);
        let offers = std::mem::take(&mut state.offers).into_iter();
        let lines: Vec<(ElementId, Hlc)> =
            offers.filter_map(|id| Some((id, common(&id)?.record.version.at))).collect();
        for to in state.peers.iter().filter(|_| !lines.is_empty()) {
            out.push(Output::Send { to: *to, message: RecordMessage::Have(lines.clone()) });
        }
    }

    /// Offers each addressed record among `news` to the leaf peers at its site, and to no other.
    pub(super) fn offer_to_addressees(&self, news: &[ElementId], out: &mut Vec<Output>) {
        let mut by_site: BTreeMap<CellName, Vec<ElementId>> = BTreeMap::new();
        for id in news.iter().take(MAX_OFFERED) {
            if let Some(site) = self.set.ranges.get(id).and_then(|new| new.record.key.addressee()) {
                by_site.entry(site).or_default().push(*id);
            }
        }
        if by_site.is_empty() {
            return;
        }

        for (peer, cell) in &self.leaves.cells {
            if let Some(ids) = by_site.get(cell).filter(|_| self.leaves.peers.contains(peer)) {
                let message = RecordMessage::Have(self.lines_of(ids));
                out.push(Output::Send { to: *peer, message });
            }
        }
    }

    /// Marks a report that this node is about to sign, if its cell is a leaf.
    pub(super) fn mark(&self, key: &RecordKey, body: &mut RecordBody) {
        let RecordBody::Open(open) = body else { return };
        if !is_scoped(key) {
            return;
        }
        // A new site writes reports before its first summary. If it turns out to be a hub, it signs them again.
        let may_become_leaf = || {
            let apps = self.set.iter().take_while(|one| matches!(one.key, RecordKey::App(_)));
            Workloads::of(apps.map(|record| &**record)).has_per_cell()
        };
        let is_leaf = self.own_role().map_or_else(may_become_leaf, CellRole::is_leaf);
        set_mark(open, is_leaf.then_some(&self.leaves.cell));
    }

    /// Whether this node's cell is an offline site or serves one, so that its records leave it in bundles.
    pub(super) fn exchanges_bundles(&self) -> bool {
        let mut sites = self.set.iter().filter_map(|record| OfflineSite::offline_or_online(record));
        sites.any(|(site, declared)| [site, declared.via].contains(&self.leaves.cell))
    }

    pub(super) fn own_role(&self) -> Option<CellRole> {
        self.role_of(&self.leaves.cell)
    }

    fn role_of(&self, cell: &CellName) -> Option<CellRole> {
        self.summary_of(cell).map(CellRole::of)
    }

    pub(super) fn summary_of(&self, cell: &CellName) -> Option<&Summary> {
        match &self.set.get(&RecordKey::Cell(cell.clone()))?.body {
            RecordBody::Cell(summary) => Some(summary),
            _ => None,
        }
    }

    /// Follows the role of this node's cell: drops the reports outside its scope, and returns its own reports that
    /// had the wrong mark, signed again, for the caller to put. Call it before any other input of a batch.
    pub fn follow_role(
        &mut self,
        now: Time,
        signer: &SigningKey,
        out: &mut Vec<Output>,
    ) -> Vec<Record> {
        if now < self.leaves.next_check {
            return Vec::new();
        }
        self.leaves.next_check = now.plus(SYNC_INTERVAL);
        self.leaves.working_hubs = self.find_working_hubs();

        let Some(role) = self.own_role() else { return Vec::new() };
        self.drop_foreign(now, out);
        if role == CellRole::Leaf || self.is_confined(self.me) {
            self.hand_over(now, out);
        }
        self.offer_own_summary(role, out);
        let cell = &self.leaves.cell;
        let (wanted, wrong) = if role.is_leaf() { (Some(cell), None) } else { (None, Some(cell)) };
        let own = self.set.reports_by(self.me, Report::Other);
        let own = own.filter(|(_, key)| is_scoped(key)).filter_map(|(_, key)| self.set.get(key));
        let signed = own.filter(|old| leaf_of(old).as_ref() == wrong).filter_map(|old| {
            let mut body = old.body.clone();
            let RecordBody::Open(open) = &mut body else { return None };
            set_mark(open, wanted);
            // The report is not new, so it keeps its time.
            let at = Hlc { counter: old.version.at.counter.checked_add(1)?, ..old.version.at };
            let body = Some(body).filter(|body| *body != old.body)?;
            Record::sign_after(signer, old.key.clone(), at, Some(old), body).ok()
        });
        signed.collect()
    }

    /// Offers this cell's summary to the leaf peers that may hold all records too. If each of two such nodes took the
    /// other for a leaf, both would wait for the other to start a comparison.
    fn offer_own_summary(&self, role: CellRole, out: &mut Vec<Output>) {
        let is_unknown = |peer: &NodeId| {
            self.leaves.cells.get(peer).is_some_and(|cell| self.role_of(cell).is_none())
        };
        let key = RecordKey::Cell(self.leaves.cell.clone());
        for to in self.leaves.peers.iter().filter(|to| role == CellRole::Relay || is_unknown(to)) {
            let (Ok(id), Some(version)) = (current_id(&key), self.set.version(&key)) else {
                return;
            };
            out.push(Output::Send {
                to: *to,
                message: RecordMessage::Have(vec![(id, version.at)]),
            });
        }
    }

    fn drop_foreign(&mut self, now: Time, out: &mut Vec<Output>) {
        let may_have_any = self.own_role() == Some(CellRole::Leaf)
            || self.private_clearance(self.me) != RecordScope::All;
        let others = self.set.scopes.outside(&self.leaves.cell).take_while(|_| may_have_any);
        let reports = others.map(|(_, one)| &one.record).filter(|one| is_scoped(&one.key));
        let foreign = reports.filter(|record| self.is_foreign(record));
        let foreign: Vec<RecordKey> = foreign.map(|record| record.key.clone()).collect();
        let since = self.leaves.foreign_since.take().unwrap_or(now);
        if now.since(since) < FOREIGN_REPORT_LIFETIME {
            self.leaves.foreign_since = (!foreign.is_empty()).then_some(since);
            return;
        }
        for key in foreign {
            let previous = self.set.remove(&key);
            out.push(Output::Persist(Write::CurrentGone(key.clone())));
            out.push(Output::Changed { key, previous });
        }
    }
}
