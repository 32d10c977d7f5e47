//! Executes the plan that [`Cells`] computes for the other cells, and tracks their nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use wattle_contracts::id::{CellName, Labels, NodeId};
use wattle_contracts::record::{CellMember, Record, RecordBody, RecordKey, Summary};
use wattle_contracts::trust::UnixMillis;

use super::{Host, MeshNode, Output};
use crate::cells::author::{Author, Current, draft};
use crate::cells::{CellPlan, Cells, Config, Near};
use crate::live_nodes::{LiveNode, LiveNodes};
use crate::membership::{self, NodeStatus};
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
    announced: BTreeMap<NodeId, CellName>,
    cells: Cells,
    author: Author,
    plan: Arc<CellPlan>,
    last_check: Time,
    /// The summary records, if they have changed since they were last read.
    news: Option<Vec<Arc<Record>>>,
    /// The summary of this node's own cell.
    summary: Option<Arc<Record>>,
    /// Nodes of other cells that were called since the last check.
    called: BTreeSet<NodeId>,
    /// Whether no node of another cell is known, so that there is nothing to do.
    is_alone: bool,
    members: BTreeMap<NodeId, RemoteMember>,
    /// The summaries from which `members` was built, each with whether its cell is reached.
    merged: Vec<(Arc<Summary>, bool)>,
    /// The cell and the writer of each rejected summary.
    refused: Vec<(CellName, NodeId)>,
}

/// A node of another cell, as that cell's summary describes it.
#[derive(Debug)]
pub struct RemoteMember {
    cell: CellName,
    summary: Arc<Summary>,
    /// Its index in the summary.
    place: usize,
    /// The components that it serves; `None` if it serves nothing, as most nodes do.
    runs: Option<Box<Runs>>,
    is_reached: bool,
}

impl RemoteMember {
    /// The cell that it is in.
    pub fn cell(&self) -> &CellName {
        &self.cell
    }

    /// Whether this cell reaches that one.
    pub fn is_reached(&self) -> bool {
        self.is_reached
    }

    /// Its labels.
    pub fn labels(&self) -> Option<&Labels> {
        self.member().map(|member| &member.labels)
    }

    /// Its addresses.
    pub fn addresses(&self) -> &[String] {
        self.member().map(|member| member.addresses.as_slice()).unwrap_or_default()
    }

    /// The components that it serves.
    pub fn runs(&self) -> &Runs {
        static NOTHING: LazyLock<Runs> = LazyLock::new(Runs::default);
        self.runs.as_deref().unwrap_or(&NOTHING)
    }

    fn member(&self) -> Option<&CellMember> {
        self.summary.members.get(self.place)
    }
}

impl RemoteCells {
    pub(super) fn new(me: NodeId, own: CellName, now: Time) -> Self {
        Self {
            announced: BTreeMap::new(),
            cells: Cells::new(me, own.clone(), Config::default()),
            own,
            author: Author::new(me, now),
            plan: Arc::default(),
            last_check: Time::ZERO,
            news: None,
            summary: None,
            called: BTreeSet::new(),
            is_alone: true,
            members: BTreeMap::new(),
            merged: Vec::new(),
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

    pub(super) fn is_near(&self, node: NodeId) -> bool {
        self.announced.get(&node).is_none_or(|cell| *cell == self.own)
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

    /// Rebuilds the remote members from the summaries. Returns whether they have changed.
    fn merge_summaries(&mut self, wall: UnixMillis) -> bool {
        let Self { cells, plan, members, merged, .. } = self;
        let is_reached = |cell: &CellName| plan.cells.get(cell).copied().unwrap_or(false);
        let young: Vec<(&CellName, Arc<Summary>, bool)> = cells
            .young(wall)
            .map(|(cell, summary)| (cell, Arc::clone(summary), is_reached(cell)))
            .collect();
        let mut pairs = young.iter().zip(&*merged);
        let are_same = pairs.all(|((_, summary, is_reached), (before, was_reached))| {
            Arc::ptr_eq(summary, before) && is_reached == was_reached
        });
        if young.len() == merged.len() && are_same {
            return false;
        }
        members.clear();
        for (cell, summary, is_reached) in &young {
            for (place, member) in summary.members.iter().enumerate() {
                let runs = Runs { components: member.serves.clone(), ..Runs::default() };
                let runs = (!runs.components.is_empty()).then(|| Box::new(runs));
                let (cell, summary) = (CellName::clone(cell), Arc::clone(summary));
                let remote = RemoteMember { cell, summary, place, runs, is_reached: *is_reached };
                members.insert(member.node, remote);
            }
        }
        *merged = young.into_iter().map(|(_, summary, reached)| (summary, reached)).collect();
        true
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
        let member = self.cells.members.get(&node).filter(|_| node != self.config.id)?;
        let is_seen = |known: &membership::MemberState| known.status() != NodeStatus::Unreachable;
        let is_seen = self.membership.node(node).is_some_and(is_seen);
        (!self.is_near(node) || !is_seen).then_some(member)
    }

    /// The nodes of other cells of which this one knows by their summaries alone.
    pub fn remote_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.cells.members.keys().copied().filter(|node| self.remote_member(*node).is_some())
    }

    /// Every node that this one knows of, of whatever cell.
    pub fn everybody(&self) -> impl Iterator<Item = NodeId> + '_ {
        let remote = self.cells.members.keys();
        let remote = remote.filter(|node| self.membership.node(**node).is_none());
        self.membership.nodes().map(membership::MemberState::id).chain(remote.copied())
    }

    /// The status of a node in any cell.
    pub fn status(&self, node: NodeId) -> Option<NodeStatus> {
        match self.remote_member(node).filter(|_| !self.is_connected(node)) {
            Some(remote) if remote.is_reached => Some(NodeStatus::Alive),
            Some(_) => Some(NodeStatus::Unreachable),
            None => self.membership.node(node).map(membership::MemberState::status),
        }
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

    /// The nodes that are alive, of whatever cell, with their statements.
    pub fn live_nodes(&self) -> LiveNodes<'_> {
        static NOTHING: LazyLock<Runs> = LazyLock::new(Runs::default);
        let alive = self.everybody().filter(|id| self.status(*id) == Some(NodeStatus::Alive));
        let nodes = alive.map(|id| LiveNode {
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

    /// Records a call to a node. A node of another cell then gets a direct connection.
    pub fn handle_called(&mut self, node: NodeId) {
        if self.remote_member(node).is_some() {
            self.cells.called.insert(node);
        }
    }

    /// Updates the plan for the other cells, and executes it.
    pub(super) fn update_cells(&mut self, now: Time, wall: UnixMillis, host: &impl Host<C>) {
        if now < self.cells.wake_at() {
            return;
        }
        let news = self.cells.news.take();
        let has_news = news.is_some();
        if let Some(summaries) = news {
            self.read_summaries(summaries);
        }
        let called = std::mem::take(&mut self.cells.called);
        if self.cells.is_alone {
            return;
        }
        self.cells.last_check = now;
        for node in &called {
            self.cells.cells.called(now, *node);
        }
        let plan = self.plan_cells(now, wall);
        self.hint_members(now, &plan);
        self.dialling.leave_to_others(&plan.not_dialled);
        for node in called {
            self.dialling.need(now, node);
        }
        self.close_unwanted(now, host, &plan.wanted);
        if has_news || plan != self.cells.plan {
            let before = std::mem::replace(&mut self.cells.plan, plan);
            if before.remote_peers != self.cells.plan.remote_peers {
                self.out.push_back(Output::RecordPeers);
            }
            self.has_changed = true;
        }
        // Also needed if the plan is unchanged: a summary expires under a clock that is ahead, and
        // is valid again once that is corrected.
        self.has_changed |= self.cells.merge_summaries(wall);
        self.write_summary(now, wall, host);
    }

    fn read_summaries(&mut self, records: Vec<Arc<Record>>) {
        let own = RecordKey::Cell(self.cells.own.clone());
        self.cells.summary = records.iter().find(|record| record.key == own).cloned();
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
        let refused = self.cells.cells.hear(summaries, &connected);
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
        let all = (!plan.wanted.is_empty()).then(|| self.cells.cells.addresses());
        let remote = all.into_iter().flatten().filter(|(node, _)| plan.wanted.contains(node));
        let own = match self.cells.summary.as_ref().map(|record| &record.body) {
            Some(RecordBody::Cell(summary)) => summary.members.as_slice(),
            _ => &[],
        };
        let own = own.iter().map(|member| (member.node, member.addresses.as_slice()));
        let redial = self.addresses();
        let is_new = |(node, addresses): &(NodeId, &[String])| {
            *node != self.config.id && !redial.knows(*node, addresses)
        };
        let new: Vec<(NodeId, Vec<String>)> = remote
            .chain(own)
            .filter(is_new)
            .map(|(node, addresses)| (node, addresses.to_vec()))
            .collect();
        for (node, addresses) in new {
            self.add_hint(now, DialTarget::Node(node), addresses, HintSource::Told);
        }
    }

    /// Writes the summary of this node's cell, if that is this node's task and is due.
    fn write_summary(&mut self, now: Time, wall: UnixMillis, host: &impl Host<C>) {
        let is_author = self.cells.plan.is_author(self.cells.summary.is_some());
        if !is_author || !host.may_write_records() {
            return;
        }
        let is_there = |node: &&membership::MemberState| {
            matches!(node.status(), NodeStatus::Alive | NodeStatus::Suspect)
                && self.is_near(node.id())
                && host.is_member(node.id())
        };
        let member = |node: &membership::MemberState| {
            let said = self.statements(node.id());
            let addresses = said.map(|said| said.about.addresses.as_slice()).unwrap_or_default();
            CellMember {
                node: node.id(),
                addresses: addresses.iter().take(Summary::MAX_ADDRESSES).cloned().collect(),
                labels: said.map(|said| said.about.about.labels.clone()).unwrap_or_default(),
                serves: said.map(|said| said.runs.components.clone()).unwrap_or_default(),
            }
        };
        let members = self.membership.nodes().filter(is_there).map(member).collect();
        let (mine, bytes) = draft(&self.cells.own, members);
        let current = self.cells.summary.as_ref().and_then(|record| match &record.body {
            RecordBody::Cell(summary) => {
                let at = UnixMillis(record.version.at.millis);
                Some(Current { writer: record.version.writer, at, summary })
            }
            _ => None,
        });
        if self.cells.author.is_due(now, wall, current, &mine, bytes) {
            self.cells.author.wrote(now);
            self.out.push_back(Output::WriteSummary(mine));
        }
    }
}
