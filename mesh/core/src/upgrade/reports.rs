//! The nodes' reports on an upgrade, and what follows from them for a site: whether it may begin, and with whom its nodes
//! take turns.
//!
//! A leaf holds no reports of other leaves. So the hubs state a rollback, and the success of the pilots, in an
//! [`UpgradeOutcome`], which every node holds.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{Hlc, Record, Upgrade, UpgradeOutcome, UpgradeReport, UpgradeState};
use wattle_contracts::trust::UnixMillis;

use super::turns::{Peer, Vote, trial_time};
use crate::records::leaf_of;
use crate::rights::Rights;
use crate::roster::ClosedSites;

/// The reports that one node holds.
#[derive(Debug, Clone, Default)]
pub struct Reports {
    nodes: BTreeMap<NodeId, UpgradeReport>,
    /// The nodes whose reports reach only their own leaf and the hubs.
    in_leaves: BTreeSet<NodeId>,
    /// The nodes that were moved away from the site in their report. Their next report may be held up at the new site.
    moved: BTreeSet<NodeId>,
    /// The time of each site's latest report.
    last_reported: BTreeMap<CellName, UnixMillis>,
    outcomes: BTreeMap<NodeId, UpgradeOutcome>,
    closed: ClosedSites,
}

/// A member in a node's view of the mesh.
#[derive(Debug, Clone, Copy)]
pub struct Seen<'a> {
    /// Its id.
    pub node: NodeId,
    /// Its site.
    pub cell: &'a CellName,
    /// Whether it is alive.
    pub is_alive: bool,
    /// The time of the last contact, if it is not alive and that is known.
    pub last_contact: Option<UnixMillis>,
}

/// Whether the results at other sites let a site begin.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Gate {
    /// They do.
    #[default]
    Open,
    /// A pilot has yet to prove the release.
    Pilots,
    /// A node has rolled the upgrade back.
    Failed,
}

impl Reports {
    /// The reports among `records`, without those of revoked nodes, former ids and closed sites.
    pub fn of<'a>(
        records: impl IntoIterator<Item = &'a Record>,
        rights: &Rights,
        closed: &ClosedSites,
    ) -> Self {
        let is_member = |node: NodeId| !rights.is_revoked(node) && rights.present(node) == node;
        let counts =
            |node, report: &UpgradeReport| is_member(node) && !closed.contains(&report.cell);

        let mut reports = Self { closed: closed.clone(), ..Self::default() };
        for record in records {
            let writer = record.version.writer;
            if let Some(report) = UpgradeReport::of(record).filter(|it| counts(writer, it)) {
                if rights.binding(writer).is_some_and(|it| it.former_sites.contains(&report.cell)) {
                    reports.moved.insert(writer);
                }
                let written = record.version.at.written();
                let last = reports.last_reported.entry(report.cell.clone()).or_insert(written);
                *last = written.max(*last);

                reports.add_report(writer, report, leaf_of(record).is_some());
            } else if let Some(mut outcome) = UpgradeOutcome::of(record)
                && is_member(writer)
                // A leaf can't know the results of the others.
                && leaf_of(record).is_none()
            {
                outcome.failure.take_if(|(node, report)| !counts(*node, report));
                reports.add_outcome(writer, outcome);
            }
        }
        reports
    }

    /// Adds the report of `node`.
    pub fn add_report(&mut self, node: NodeId, report: UpgradeReport, is_in_leaf: bool) {
        self.nodes.insert(node, report);
        self.in_leaves.extend(is_in_leaf.then_some(node));
    }

    /// Adds the statement of `node`, which is in a hub.
    pub fn add_outcome(&mut self, node: NodeId, outcome: UpgradeOutcome) {
        self.outcomes.insert(node, outcome);
    }

    /// The last report of each node.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &UpgradeReport)> {
        self.nodes.iter().map(|(node, report)| (*node, report))
    }

    /// A node that has rolled the upgrade `id` back, with its report.
    pub fn failure(&self, id: Hlc) -> Option<(NodeId, &UpgradeReport)> {
        let restated = self.outcomes_of(id).filter_map(|(_, outcome)| outcome.failure.as_ref());
        // A node's own report is never older than a hub's copy of it.
        let mut restated = restated.filter(|(node, _)| !self.nodes.contains_key(node));
        self.rollbacks(id).next().or_else(|| restated.next().map(|(node, report)| (*node, report)))
    }

    /// Whether a hub has stated that all pilots have proven the upgrade `id`.
    pub fn is_piloted(&self, id: Hlc) -> bool {
        self.piloted_at(id).is_some()
    }

    /// The time since which only its window holds the site `cell` back, or else `wall`. A window's `latest` counts from it:
    /// otherwise a late pilot would use that time up, and all other sites would switch at noon.
    pub fn admitted_at(
        &self,
        id: Hlc,
        upgrade: &Upgrade,
        cell: &CellName,
        wall: UnixMillis,
    ) -> UnixMillis {
        if upgrade.pilots.is_empty() || upgrade.pilots.contains(cell) {
            return id.written();
        }
        self.piloted_at(id).unwrap_or(wall).max(id.written())
    }

    /// Whether the site `cell` may begin the upgrade `id`.
    pub fn gate(&self, id: Hlc, upgrade: &Upgrade, cell: &CellName) -> Gate {
        if self.failure(id).is_some() {
            Gate::Failed
        } else if upgrade.pilots.is_empty() || upgrade.pilots.contains(cell) || self.is_piloted(id)
        {
            Gate::Open
        } else {
            Gate::Pilots
        }
    }

    /// The nodes with which `me` takes turns: those of its `cell`, and those that share a store with it.
    pub fn peers(
        &self,
        me: NodeId,
        cell: &CellName,
        upgrade: &Upgrade,
        seen: &[Seen<'_>],
        votes: &[Vote],
    ) -> Vec<Peer> {
        let partners: BTreeSet<NodeId> = votes.iter().flat_map(|it| it.status.voters()).collect();
        // A peer that is having its turn may be missing from the view.
        let reporters = self.iter().map(|(node, report)| Seen {
            node,
            cell: &report.cell,
            is_alive: false,
            last_contact: None,
        });
        let mut known: BTreeMap<NodeId, Seen<'_>> = reporters.map(|one| (one.node, one)).collect();
        known.extend(seen.iter().map(|one| (one.node, *one)));

        let is_peer = |one: &Seen<'_>| {
            one.node != me
                && (one.cell == cell || partners.contains(&one.node))
                && upgrade.covers(one.cell)
        };
        let peer = |one: Seen<'_>| {
            let report = self.nodes.get(&one.node);
            Peer {
                node: one.node,
                is_alive: one.is_alive,
                is_neighbour: one.cell == cell && (one.is_alive || !self.moved.contains(&one.node)),
                report: report.map(|report| (report.upgrade, report.state)),
                place: report.and_then(|report| report.place.clone()),
            }
        };
        known.into_values().filter(is_peer).map(peer).collect()
    }

    /// The statement that `me`, a node of a hub, has to write about the upgrade `id`; `None` if nothing is missing or outdated.
    pub fn outcome_to_state(
        &self,
        me: NodeId,
        id: Hlc,
        upgrade: &Upgrade,
        seen: &[Seen<'_>],
        wall: UnixMillis,
    ) -> Option<UpgradeOutcome> {
        let blank = UpgradeOutcome { upgrade: id, piloted_at: None, failure: None };
        let own = self.outcomes.get(&me).filter(|own| own.upgrade == id).unwrap_or(&blank);
        let mut outcome = own.clone();

        // The success stays stated, so that a pilot's node that returns later holds nobody up.
        let mut pilots = upgrade.pilots.iter().filter(|it| !self.closed.contains(it)).peekable();
        if pilots.peek().is_some()
            && !self.is_piloted(id)
            && self.failure(id).is_none()
            && pilots.all(|pilot| self.has_proven(id, upgrade, pilot, seen, wall))
        {
            outcome.piloted_at = Some(wall);
        }

        outcome.failure.take_if(|(node, _)| self.rollbacks(id).all(|(other, _)| other != *node));
        let is_stated = outcome.failure.is_some()
            || self.outcomes_of(id).any(|(node, other)| node != me && other.failure.is_some());
        if !is_stated {
            let failure = self.rollbacks(id).find(|(node, _)| self.in_leaves.contains(node));
            outcome.failure = failure.map(|(node, report)| (node, report.clone()));
        }

        (outcome != *own).then_some(outcome)
    }

    /// Whether a node of the site `cell` runs the release, and no other is still to switch. One that is off does not
    /// count, unless it may be hanging in its trial.
    fn has_proven(
        &self,
        id: Hlc,
        upgrade: &Upgrade,
        cell: &CellName,
        seen: &[Seen<'_>],
        wall: UnixMillis,
    ) -> bool {
        let of_site = self.iter().filter(|(_, it)| it.upgrade == id && it.cell == *cell);
        let reports: BTreeMap<NodeId, &UpgradeReport> = of_site.collect();
        let has_ticket =
            |report: &UpgradeReport| report.place.as_ref().is_some_and(|it| it.ticket.is_some());
        let is_recent = |at: UnixMillis| wall <= at.plus(trial_time(upgrade));
        let last_reported = self.last_reported.get(cell).copied().unwrap_or(id.written());
        let is_pending = |one: &Seen<'_>| {
            let report = reports.get(&one.node).copied();
            if one.is_alive {
                return report.is_none_or(|report| !report.state.is_final());
            }
            // Its claim may not have arrived.
            report.is_some_and(|report| match one.last_contact {
                Some(at) => !report.state.is_final() && is_recent(at),
                None => has_ticket(report) && is_recent(last_reported),
            })
        };
        let is_on_trial = |(node, report): (&NodeId, &&UpgradeReport)| {
            report.state.has_turn() && (!self.moved.contains(node) || is_recent(last_reported))
        };

        reports.values().any(|report| report.state == UpgradeState::Done)
            && !reports.iter().any(is_on_trial)
            && !seen.iter().filter(|one| one.cell == cell).any(is_pending)
    }

    fn piloted_at(&self, id: Hlc) -> Option<UnixMillis> {
        self.outcomes_of(id).filter_map(|(_, outcome)| outcome.piloted_at).min()
    }

    fn rollbacks(&self, id: Hlc) -> impl Iterator<Item = (NodeId, &UpgradeReport)> {
        self.iter().filter(move |(_, it)| it.upgrade == id && it.state == UpgradeState::RolledBack)
    }

    fn outcomes_of(&self, id: Hlc) -> impl Iterator<Item = (NodeId, &UpgradeOutcome)> {
        let outcomes = self.outcomes.iter().map(|(node, outcome)| (*node, outcome));
        outcomes.filter(move |(_, outcome)| outcome.upgrade == id)
    }
}
