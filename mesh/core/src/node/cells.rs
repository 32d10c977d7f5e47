//! Executes the plan that [`Cells`] computes for the other cells, and tracks their nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rand::Rng;
use wattle_contracts::id::{CellName, Labels, NodeId};
use wattle_contracts::record::{Record, RecordBody, RecordKey};
use wattle_contracts::trust::UnixMillis;

use super::remote_members::{RemoteMember, RemoteMembers, SplitCell};
use super::{Host, MeshNode, Output};
use crate::cells::listing::{self, Presence, Sighting};
use crate::cells::{CellPlan, Cells, Config, Near};
use crate::live_nodes::{LiveNode, LiveNodes};
use crate::membership::probe::Probed;
use crate::membership::{self, Evidence, NodeStatus, clones};
use crate::offline::OfflineSites;
use crate::redial::{DialTarget, HintSource};
use crate::statement::Runs;
use crate::time::Time;

/// Interval at which the plan is checked when no event triggers it.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// This node's knowledge of other cells.
#[derive(Debug)]
pub(super) struct RemoteCells {
    own: CellName,
    /// The nodes that this one has met, each with the cell that it announced on admission. Bounded
    /// by the number of signed certificates.
    pub(super) announced: BTreeMap<NodeId, CellName>,
    pub(super) cells: Cells,
    plan: Arc<CellPlan>,
    last_check: Time,
    /// The summary records, if they have changed since they were last read.
    news: Option<Vec<Arc<Record>>>,
    /// Nodes of other cells that were called since the last check.
    called: BTreeSet<NodeId>,
    /// Whether no node of another cell is known, so that there is nothing to do.
    is_alone: bool,
    members: RemoteMembers,
    /// The cell and the writer of each rejected summary.
    refused: Vec<(CellName, NodeId)>,
}

impl RemoteCells {
    pub(super) fn new(me: NodeId, own: CellName) -> Self {
        Self {
            announced: BTreeMap::new(),
            cells: Cells::new(me, own.clone(), Config::default()),
            own,
            plan: Arc::default(),
            last_check: Time::ZERO,
            news: None,
            called: BTreeSet::new(),
            is_alone: true,
            members: RemoteMembers::default(),
            refused: Vec::new(),
        }
    }

    /// Records the cell that a node has announced.
    pub(super) fn announced(&mut self, node: NodeId, cell: &CellName) {
        self.is_alone &= *cell == self.own;
        if self.announced.get(&node) != Some(cell) {
            self.announced.insert(node, cell.clone());
        }
    }

    /// Sets the offline sites. A cell at either end of a gap writes its summary, although it meets no other.
    pub(super) fn set_offline_sites(&mut self, sites: OfflineSites) {
        self.is_alone &= sites.is_empty() && !sites.exchanges_bundles(&self.own);
        self.cells.set_offline_sites(sites);
    }

    /// Whether unread summaries may show that a node is across an air gap.
    pub(super) fn delays_dialling(&self) -> bool {
        self.news.is_some() && !self.cells.offline_sites().is_empty()
    }

    pub(super) fn is_near(&self, node: NodeId) -> bool {
        self.announced.get(&node).is_none_or(|cell| *cell == self.own)
    }

    /// Whether two nodes have announced the same cell.
    pub(super) fn are_neighbours(&self, one: NodeId, other: NodeId) -> bool {
        self.announced.get(&one) == self.announced.get(&other)
    }

    pub(super) fn exchanges_records_with(&self, node: NodeId) -> bool {
        self.plan.remote_peers.contains(&node)
    }

    /// The relay for each node of another cell that is not connected.
    pub(super) fn gateways(&self) -> &Arc<BTreeMap<NodeId, NodeId>> {
        &self.plan.gateways
    }

    /// The time of the next check.
    pub(super) fn wake_at(&self) -> Time {
        match () {
            () if self.news.is_some() || !self.called.is_empty() => Time::ZERO,
            () if self.is_alone => Time::NEVER,
            () => self.last_check.plus(CHECK_INTERVAL),
        }
    }

    /// Updates the remote members from the summaries. Returns those that may have changed.
    fn merge_summaries(&mut self, wall: UnixMillis) -> Vec<NodeId> {
        let is_reached = |cell: &CellName| self.plan.cells.get(cell).copied().unwrap_or(false);
        self.members.merge(wall, self.cells.summaries(wall), is_reached)
    }
}

impl<C: Copy + Ord> MeshNode<C> {
    /// Whether a node is in this node's cell. A node that was never met counts as near, since such
    /// nodes are only heard of within a cell.
    pub fn is_near(&self, node: NodeId) -> bool {
        self.cells.is_near(node)
    }

    /// A node's entry in a summary, unless this node has a better, direct view of it in its own
    /// cell.
    pub fn remote_member(&self, node: NodeId) -> Option<&RemoteMember> {
        let member = self.cells.members.get(node).filter(|_| node != self.config.id)?;
        let is_seen = |known: &membership::MemberState| known.status() != NodeStatus::Unreachable;
        let is_seen = self.membership.node(node).is_some_and(is_seen);
        // The cell that it has moved here from may never write again.
        let is_newer = |own: Sighting| {
            !member.is_current() && (own.presence == Presence::Up, own.at) > member.weight()
        };
        let is_here = is_seen || self.own_summary.sighting(node).is_some_and(is_newer);
        (!is_here || !self.is_near(node)).then_some(member)
    }

    /// The nodes that the trusted summaries of other cells list as alive.
    pub fn remote_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        let current = self.cells.members.iter().filter(|(_, member)| member.is_current());
        current.map(|(node, _)| node).filter(|node| self.remote_member(*node).is_some())
    }

    /// Every node that this one knows of, of whatever cell.
    pub fn everybody(&self) -> impl Iterator<Item = NodeId> + '_ {
        let remote = self.cells.members.iter().filter(|(_, member)| !member.is_gone());
        let remote = remote.map(|(node, _)| node);
        let remote = remote.filter(|node| self.membership.node(*node).is_none());
        let met = self.membership.nodes().map(membership::MemberState::id);
        met.filter(|node| !self.is_hidden(*node)).chain(remote)
    }

    /// The nodes of other cells that left so long ago that they are no longer shown. [`Self::everybody`] includes those
    /// that this node has met.
    pub fn departed(&self) -> impl Iterator<Item = NodeId> + '_ {
        let gone = self.cells.members.iter().filter(|(_, member)| member.is_gone());
        let gone = gone.map(|(node, _)| node);
        gone.filter(|node| self.remote_member(*node).is_some() && !self.is_connected(*node))
    }

    /// The status of a node in any cell.
    pub fn status(&self, node: NodeId) -> Option<NodeStatus> {
        let known = || self.membership.node(node);
        let remote = self.remote_member(node).filter(|_| !self.is_connected(node));
        match remote.map(RemoteMember::status) {
            // Its cell needs a few seconds more to notice the failure, and to replace the summary.
            Some(NodeStatus::Alive)
                if known().is_some_and(membership::MemberState::has_fallen_silent) =>
            {
                Some(NodeStatus::Suspect)
            }
            Some(listed) => Some(listed),
            None => known().map(membership::MemberState::status),
        }
    }

    /// The other cells that consist of two parts which don't reach each other.
    pub fn split_cells(&self) -> impl Iterator<Item = SplitCell> + '_ {
        self.cells.members.split_cells()
    }

    /// The nodes of other cells whose keys are used twice, as the live nodes of their own cells report.
    pub fn remote_clones(&self) -> BTreeSet<NodeId> {
        let members = &self.cells.members;
        let mut cloned = BTreeSet::new();
        for (_, reporter) in members.iter().filter(|(_, member)| member.is_current()) {
            let is_neighbour =
                |node: &NodeId| members.get(*node).is_some_and(|it| it.cell() == reporter.cell());
            cloned.extend(
                reporter.labels().into_iter().flat_map(clones::reported).filter(is_neighbour),
            );
        }
        cloned
    }

    /// The labels of a node, as far as they are known.
    pub fn labels(&self, node: NodeId) -> &Labels {
        static NONE: Labels = Labels::new();
        let said = || self.statements(node).map(|said| &said.about.about.labels);
        self.remote_member(node).and_then(RemoteMember::labels).or_else(said).unwrap_or(&NONE)
    }

    /// The components that a node reports as running.
    pub fn runs(&self, node: NodeId) -> Option<&Runs> {
        let said = || self.statements(node).map(|said| &said.runs);
        self.remote_member(node).map(RemoteMember::runs).or_else(said)
    }

    /// The nodes that are alive on this side of any air gap, with their statements.
    pub fn live_nodes(&self) -> LiveNodes<'_> {
        static NOTHING: LazyLock<Runs> = LazyLock::new(Runs::default);
        let alive = self.everybody().filter(|id| self.status(*id) == Some(NodeStatus::Alive));
        let nodes = alive.filter(|id| !self.is_across_gap(*id)).map(|id| LiveNode {
            id,
            labels: self.labels(id),
            runs: self.runs(id).unwrap_or(&NOTHING),
            load: self.statements(id).and_then(|statements| statements.load.as_deref()),
            from_summary: self.remote_member(id).is_some(),
        });
        LiveNodes::new(self.config.id, nodes)
    }

    /// The current plan for the other cells.
    pub fn cell_plan(&self) -> &CellPlan {
        &self.cells.plan
    }

    /// Handles the current records, whose summaries may have changed.
    pub fn handle_summaries<'a>(&mut self, records: impl Iterator<Item = &'a Arc<Record>>) {
        let is_summary = |record: &&Arc<Record>| matches!(record.body, RecordBody::Cell(_));
        self.cells.news = Some(records.filter(is_summary).cloned().collect());
    }

    /// Records a call to a node. A node of another cell then gets a direct connection, unless the bridges are cheaper.
    pub fn handle_called(&mut self, node: NodeId) {
        if self.remote_member(node).is_some()
            && !self.is_across_gap(node)
            && !self.prefers_relay(node)
        {
            self.cells.called.insert(node);
        }
    }

    /// Updates the plan for the other cells, and executes it.
    pub(super) fn update_cells(
        &mut self,
        now: Time,
        wall: UnixMillis,
        rng: &mut impl Rng,
        host: &impl Host<C>,
    ) {
        if now < self.cells.wake_at() {
            return;
        }
        let has_news = self.read_pending_summaries(now);
        let called = std::mem::take(&mut self.cells.called);
        if self.cells.is_alone {
            return;
        }
        self.cells.last_check = now;
        for node in &called {
            self.cells.cells.called(now, *node);
        }
        self.update_role(now, host);
        let plan = self.plan_cells(now, wall);
        self.hint_members(now, &plan);
        self.dialling.leave_to_others(&plan.not_dialled);
        for node in called {
            self.dialling.need(now, node);
        }
        self.close_unwanted(now, host, &plan);
        if has_news || plan != self.cells.plan {
            let before = std::mem::replace(&mut self.cells.plan, plan);
            if before.remote_peers != self.cells.plan.remote_peers {
                self.out.push_back(Output::RecordPeers);
            }
            let after = &self.cells.plan;
            if (before.is_stranded, &before.leaves) != (after.is_stranded, &after.leaves) {
                self.dialling.remember_again();
            }
            self.has_changed = true;
        }
        // Also needed if the plan is unchanged: a summary expires under a clock that is ahead, and
        // is valid again once that is corrected.
        let changed = self.cells.merge_summaries(wall);
        self.has_changed |= !changed.is_empty();
        self.unobserved.extend(changed);
        self.follow_declared_addresses(now);
        self.confine_dialling(now, wall);
        if self.release_moved_neighbours(now) {
            // The plan has counted them among this cell's bridges and authors.
            self.has_changed = true;
            return;
        }
        self.observe_contacts();
        self.hurry_bridges(now, rng);
        self.write_summary(now, wall, host);
    }

    /// Assigns the neighbours that were restarted in another cell to that cell. They may never connect to announce it,
    /// but other nodes reach them. Returns whether there were any.
    fn release_moved_neighbours(&mut self, now: Time) -> bool {
        let indirect = self.membership.nodes().filter(|node| {
            !node.is_linked() && node.status() == NodeStatus::Alive && self.is_near(node.id())
        });
        let new_cell = |node: &membership::MemberState| {
            let member = self.cells.members.get(node.id()).filter(|member| member.is_current())?;
            // The cell that a node has moved here from may never write again.
            let is_later = member.sighting().at > Some(node.last_statement_at(now, self.wall));
            is_later.then(|| (node.id(), member.cell().clone()))
        };
        let moved: Vec<(NodeId, CellName)> = indirect.filter_map(new_cell).collect();
        for (node, cell) in &moved {
            self.cells.announced(*node, cell);
            // It is no longer probed, so its relay would stay its route.
            self.evidence(now, Evidence::Probed(*node, Probed::Silent));
            self.handle_verdicts(now, BTreeSet::new(), [*node].into());
        }
        !moved.is_empty()
    }

    /// Reads the summaries if they have changed. Returns whether they have.
    pub(super) fn read_pending_summaries(&mut self, now: Time) -> bool {
        let news = self.cells.news.take().or_else(|| self.summaries_to_reread());
        let Some(records) = news else { return false };
        let records = self.hide_leaves(records);
        self.read_summaries(now, records);
        true
    }

    fn read_summaries(&mut self, now: Time, records: Vec<Arc<Record>>) {
        let own = RecordKey::Cell(self.cells.own.clone());
        self.read_own_summary(now, records.iter().find(|record| record.key == own));
        let others = records.iter().any(|record| record.key != own);
        self.cells.is_alone &= !others;
        let summaries = records.iter().filter_map(|record| match (&record.key, &record.body) {
            (RecordKey::Cell(cell), RecordBody::Cell(summary)) => {
                Some((cell, record.version, summary))
            }
            _ => None,
        });
        let mut connected = self.cells.announced.clone();
        connected.retain(|node, _| self.is_connected(*node));
        let mut refused = self.cells.cells.hear(summaries.clone(), &connected);
        if !refused.is_empty() {
            // One of the new summaries may no longer list a writer that has moved.
            refused = self.cells.cells.hear(summaries, &connected);
        }
        for (cell, writer) in &refused {
            let (cell, writer) = (cell.clone(), *writer);
            // Report each only once.
            if !self.cells.refused.contains(&(cell.clone(), writer)) {
                self.out.push_back(Output::SummaryRefused { cell, writer });
            }
        }
        self.cells.refused = refused;
    }

    fn plan_cells(&mut self, now: Time, wall: UnixMillis) -> Arc<CellPlan> {
        let answers =
            |node: NodeId| self.membership.node(node).is_some_and(membership::MemberState::answers);
        let is_usable = |node: NodeId| self.is_connected(node) && answers(node);
        let linked: BTreeSet<NodeId> = self.remote_peers().filter(|node| answers(*node)).collect();
        let others = self.membership.nodes().filter(|node| node.id() != self.config.id);
        let live = others.filter(|node| node.status() == NodeStatus::Alive);
        let near: Vec<Near> = live
            .filter(|node| self.is_near(node.id()))
            .map(|node| Near {
                node: node.id(),
                linked: is_usable(node.id()),
                report: node.report().cloned(),
            })
            .collect();
        let RemoteCells { cells, announced, .. } = &mut self.cells;
        cells.look(now, wall, &near, &linked, announced)
    }

    /// Adds the addresses of the nodes that are to be dialled.
    fn hint_members(&mut self, now: Time, plan: &CellPlan) {
        // Most nodes need no connection to another cell.
        let all = (!plan.wanted.is_empty()).then(|| self.cells.cells.ever_listed());
        let remote = all.into_iter().flatten().filter(|member| plan.wanted.contains(&member.node));
        let own = self.own_summary.current().map(|current| current.summary.members.as_slice());
        let redial = self.addresses();
        let new: Vec<(NodeId, Vec<String>)> = remote
            .chain(own.unwrap_or_default())
            .map(|member| (member.node, listing::addresses(member)))
            .filter(|(node, addresses)| *node != self.config.id && !redial.knows(*node, addresses))
            .map(|(node, addresses)| (node, addresses.into_owned()))
            .collect();
        for (node, addresses) in new {
            self.add_hint(now, DialTarget::Node(node), addresses, HintSource::Told);
        }
    }
}
