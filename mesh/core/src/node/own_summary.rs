//! The summary of this node's own cell: reading it, and writing it if that is this node's task.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::id::{Labels, NodeId};
use wattle_contracts::record::{CellMember, Record, RecordBody, Summary};
use wattle_contracts::trust::UnixMillis;

use super::{Host, MeshNode, Output, Statements};
use crate::cells::author::{self, Author, CellMate, Current};
use crate::cells::listing::{self, ListedNode, Presence, Sighting};
use crate::cells::metered;
use crate::cells::role::CellRole;
use crate::membership::MemberState;
use crate::membership::clones::SecondWriter;
use crate::statement::Topic;
use crate::time::Time;

/// Maximum size of the failures, and of the absent nodes, that a node adds to its own labels.
const MAX_OWN_LABEL_BYTES: usize = 4096;

/// Maximum number of neighbours of a node that writes a summary when it leaves. In a larger cell,
/// another node stays to report that.
const MAX_FAREWELL_NEIGHBOURS: usize = 3;

/// Age up to which another node's last summary shows that it is leaving at the same time.
const SAME_FAREWELL: Duration = Duration::from_secs(3);

/// The last summary of this node's cell.
#[derive(Debug)]
pub(super) struct OwnSummary {
    author: Author,
    record: Option<Arc<Record>>,
    sightings: BTreeMap<NodeId, Sighting>,
    for_older_author: Labels,
    second_writer: SecondWriter,
}

impl OwnSummary {
    pub(super) fn new(me: NodeId, now: Time) -> Self {
        Self {
            author: Author::new(me, now),
            record: None,
            sightings: BTreeMap::new(),
            for_older_author: Labels::new(),
            second_writer: SecondWriter::default(),
        }
    }

    pub(super) fn current(&self) -> Option<Current<'_>> {
        let record = self.record.as_ref()?;
        let RecordBody::Cell(summary) = &record.body else { return None };
        let at = UnixMillis(record.version.at.millis);
        Some(Current { writer: record.version.writer, at, summary })
    }

    pub(super) fn sighting(&self, node: NodeId) -> Option<Sighting> {
        self.sightings.get(&node).copied()
    }

    fn entries(&self) -> Vec<(Cow<'_, CellMember>, Sighting)> {
        let entries = self.current().map(|current| listing::entries(current.summary, current.at));
        entries.unwrap_or_default()
    }
}

impl<C: Copy + Ord> MeshNode<C> {
    /// The entry of a node in the summary of this node's own cell.
    pub fn listed_neighbour(&self, node: NodeId) -> Option<CellMember> {
        self.own_summary.sighting(node)?;
        let mut entries = self.own_summary.entries().into_iter();
        entries.find(|(member, _)| member.node == node).map(|(member, _)| member.into_owned())
    }

    /// Whether this node's cell has a summary. The only cell of a mesh needs none.
    pub fn has_own_summary(&self) -> bool {
        self.own_summary.record.is_some()
    }

    /// Whether another machine writes that summary with this node's key.
    pub fn has_second_writer(&self, now: Time) -> bool {
        self.own_summary.second_writer.exists(now)
    }

    /// The labels that this node adds to its own while an older release writes the summary, which
    /// copies only labels.
    pub fn labels_for_older_author(&self) -> &Labels {
        &self.own_summary.for_older_author
    }

    /// The summary to write before this node leaves, if it may be the last of its cell to do so and
    /// has not written one yet.
    pub fn farewell_summary(
        &mut self,
        now: Time,
        wall: UnixMillis,
        host: &impl Host<C>,
    ) -> Option<Summary> {
        self.read_pending_summaries(now);
        let (me, own) = (self.config.id, &self.own_summary);
        let is_leaving = |node| {
            own.sighting(node).is_some_and(|sighting| {
                let is_recent = sighting.at.is_some_and(|at| wall <= at.plus(SAME_FAREWELL));
                sighting.presence == Presence::Left && is_recent
            })
        };
        let is_needed =
            own.record.is_some() && self.near_peers().count() <= MAX_FAREWELL_NEIGHBOURS;
        if !is_needed || is_leaving(me) || !host.may_write_records() {
            return None;
        }
        let mut nodes = self.list_cell(now, wall, host);
        for ListedNode { member, sighting } in &mut nodes {
            if member.node == me || is_leaving(member.node) {
                *sighting = Sighting { presence: Presence::Left, at: Some(wall) };
            }
        }
        let (mut summary, _) = author::draft(&self.config.cell, me, nodes);
        CellRole::of(own.current()?.summary).mark(&mut summary);
        Some(summary)
    }

    /// Handles the record of this cell's summary, which may be unchanged.
    pub(super) fn read_own_summary(&mut self, now: Time, record: Option<&Arc<Record>>) {
        let own = &mut self.own_summary;
        if own.record.as_ref().map(|one| one.version) == record.map(|one| one.version) {
            return;
        }
        own.record = record.cloned();
        if let Some(record) = record {
            own.author.read(now, record.version.writer);
            if let RecordBody::Cell(summary) = &record.body
                && record.version.writer == self.config.id
            {
                own.second_writer.read(now, summary);
            }
        }
        let is_metered =
            own.current().is_some_and(|one| metered::nodes(one.summary).next().is_some());
        self.cells.cells.set_metered(is_metered);
        let entries = own.entries().into_iter();
        let sightings = entries.map(|(member, sighting)| (member.node, sighting)).collect();
        own.sightings = sightings;
        self.unobserved.extend(own.sightings.keys());
        self.has_changed = true;
    }

    /// Writes the summary of this node's cell, if that is this node's task and is due.
    pub(super) fn write_summary(&mut self, now: Time, wall: UnixMillis, host: &impl Host<C>) {
        self.own_summary.for_older_author = self.details_for_older_author(now, wall, host);
        let is_carried = self.cells.cells.offline_sites().exchanges_bundles(&self.config.cell);
        let is_author = self.cell_plan().is_author(is_carried || self.own_summary.record.is_some());
        if !is_author || !(is_carried || host.may_write_records()) {
            return;
        }
        let Some(role) = self.roles.decided() else { return };
        let nodes = self.list_cell(now, wall, host);
        let (mut mine, bytes) = author::draft(&self.config.cell, self.config.id, nodes);
        role.mark(&mut mine);
        let previous = self.own_summary.current().map(|current| current.summary);
        self.cells.cells.mark_transit(&mut mine, previous);
        if self.cells.cells.knows_metered() && !self.everybody().any(|node| host.is_older(node)) {
            metered::mark_quiet(&mut mine);
        }
        // Only connected cells take a recent summary for a sign of life.
        let is_same = || self.own_summary.current().is_some_and(|current| *current.summary == mine);
        if is_carried && self.cell_plan().cells.is_empty() && is_same() {
            return;
        }
        if self.own_summary.author.is_due(now, wall, self.own_summary.current(), &mine, bytes) {
            self.own_summary.author.wrote(now);
            self.own_summary.second_writer.wrote(&mine);
            self.out.push_back(Output::WriteSummary(mine));
        }
    }

    /// The nodes of this cell, alive or not.
    fn list_cell(&self, now: Time, wall: UnixMillis, host: &impl Host<C>) -> Vec<ListedNode> {
        let near = self.membership.nodes().filter(|node| self.is_near(node.id()));
        let mates = near.map(|node| CellMate {
            node: node.id(),
            status: node.status(),
            member: self.describe(node),
            last_contact: self.last_contact(node.id()),
        });
        let mut nodes =
            self.own_summary.author.list((now, wall), self.own_summary.current(), mates);
        nodes.retain(|ListedNode { member: CellMember { node, .. }, sighting }| {
            // A member that is locked out keeps its name, so that an operator can renew or replace it.
            let is_locked_out = || sighting.presence != Presence::Up && host.is_on_roster(*node);
            self.is_near(*node)
                && self.remote_member(*node).is_none()
                && (host.is_member(*node) || is_locked_out())
        });

        if self.roles.is_central(&self.config.cell) {
            nodes.iter_mut().for_each(|node| listing::withhold_failures(&mut node.member.labels));
        }
        nodes
    }

    fn describe(&self, node: &MemberState) -> Option<CellMember> {
        node.signed_statement(Topic::About.name())?;
        let said = self.statements(node.id())?;
        let mut labels = said.about.about.labels.clone();
        listing::add_details(&mut labels, &said.about.about, &said.runs);
        Some(CellMember {
            node: node.id(),
            addresses: listing::add_addresses(&mut labels, &said.about.addresses),
            labels,
            serves: said.runs.components.clone(),
        })
    }

    fn details_for_older_author(&self, now: Time, wall: UnixMillis, host: &impl Host<C>) -> Labels {
        let writer = self.own_summary.current().and_then(|current| self.statements(current.writer));
        let is_older = writer.is_some_and(Statements::is_before_0_3);
        let mut labels = Labels::new();
        if let Some(said) = self.statements(self.config.id).filter(|_| is_older) {
            listing::add_details(&mut labels, &said.about.about, &said.runs);
            listing::shorten_failures([&mut labels].into_iter(), MAX_OWN_LABEL_BYTES);
            let absent = author::absent(self.list_cell(now, wall, host), false);
            listing::add_absent(&mut labels, &absent, MAX_OWN_LABEL_BYTES);
        }
        labels
    }
}
