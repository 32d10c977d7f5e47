//! The nodes' reports on an upgrade, and what follows from them for a site: whether it may begin, and with whom its nodes
//! take turns.
//!
//! A leaf holds no reports of other leaves. So the hubs state a rollback, and the success of the pilots, in an
//! [`UpgradeOutcome`], which every node holds.
//!
//! In a hardened mesh only central nodes state that. A rollback there stops its own site, and the others only if it is at a pilot
//! or at enough sites.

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
    /// The version of each of them.
    versions: BTreeMap<NodeId, Hlc>,
    /// The nodes whose reports reach only their own leaf and the hubs.
    in_leaves: BTreeSet<NodeId>,
    /// The nodes that were moved away from the site in their report. Their next report may be held up at the new site.
    moved: BTreeSet<NodeId>,
    /// The time of each site's latest report.
    last_reported: BTreeMap<CellName, UnixMillis>,
    outcomes: BTreeMap<NodeId, UpgradeOutcome>,
    closed: ClosedSites,
    hardened: Option<Hardened>,
}

/// The facts that limit the say of one site in a hardened mesh.
#[derive(Debug, Clone)]
struct Hardened {
    central_nodes: BTreeSet<NodeId>,
    /// The pilots of the declared upgrade.
    pilots: BTreeSet<CellName>,
    stop_after: usize,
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
    /// A rollback has stopped the upgrade, everywhere or at this site.
    Failed,
}

impl Reports {
    /// The reports among `records`, without those of revoked nodes, former ids and closed sites, or in another site's name.
    pub fn of<'a>(
        records: impl IntoIterator<Item = &'a Record>,
        rights: &Rights,
        closed: &ClosedSites,
    ) -> Self {
        let is_member = |node: NodeId| !rights.is_revoked(node) && rights.present(node) == node;
        let counts = |node, report: &UpgradeReport| {
            is_member(node) && !closed.contains(&report.cell) && rights.is_at(node, &report.cell)
        };

        let mut reports = Self { closed: closed.clone(), ..Self::default() };
        let mut pilots = BTreeSet::new();
        for record in records {
            let writer = record.version.writer;
            if let Some(report) = UpgradeReport::of(record).filter(|it| counts(writer, it)) {
                if rights.binding(writer).is_some_and(|it| it.former_sites.contains(&report.cell)) {
                    reports.moved.insert(writer);
                }
                let written = record.version.at.written();
                let last = reports.last_reported.entry(report.cell.clone()).or_insert(written);
                *last = written.max(*last);

                reports.add_report(writer, record.version.at, report, leaf_of(record).is_some());
            } else if let Some(mut outcome) = UpgradeOutcome::of(record)
                && is_member(writer)
                && !rights.is_confined(writer)
                // A leaf can't know the results of the others.
                && leaf_of(record).is_none()
            {
                outcome.failure.take_if(|(node, report)| !counts(*node, report));
                reports.add_outcome(writer, outcome);
            } else if let Some(upgrade) = Upgrade::of(record) {
                pilots = upgrade.pilots;
            }
        }

        reports.hardened = rights.hardening().map(|hardening| Hardened {
            central_nodes: rights.roster().filter(|node| rights.is_central(*node)).collect(),
            pilots,
            stop_after: hardening.stop_after as usize,
        });
        reports
    }

    /// Adds the report of `node`, with the version `at`.
    pub fn add_report(&mut self, node: NodeId, at: Hlc, report: UpgradeReport, is_in_leaf: bool) {
        self.nodes.insert(node, report);
        self.versions.insert(node, at);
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

    /// A node whose rollback stops the upgrade `id` at all sites, with its report.
    pub fn failure(&self, id: Hlc) -> Option<(NodeId, &UpgradeReport)> {
        let mut restated = self.outcomes_of(id).filter_map(|(_, it)| self.stated_failure(it));
        self.decisive_rollbacks(id).next().or_else(|| restated.next())
    }

    /// The sites at which a node has rolled the upgrade `id` back.
    pub fn failed_sites(&self, id: Hlc) -> BTreeSet<CellName> {
        self.rollbacks(id).map(|(_, report)| report.cell.clone()).collect()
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
        if self.failure(id).is_some() || self.failed_sites(id).contains(cell) {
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
                is_confined: one.cell != cell && self.is_confined(one.node),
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
        if self.is_confined(me) {
            return None;
        }

        let blank =
            UpgradeOutcome { upgrade: id, piloted_at: None, failure: None, failed_at: None };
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

        outcome
            .failure
            .take_if(|(node, _)| self.decisive_rollbacks(id).all(|(other, _)| other != *node));
        let mut others = self.outcomes_of(id).filter(|(node, _)| *node != me);
        let is_stated = outcome.failure.is_some()
            || others.any(|(_, other)| self.stated_failure(other).is_some());
        if !is_stated {
            let failure =
                self.decisive_rollbacks(id).find(|(node, _)| self.in_leaves.contains(node));
            outcome.failure = failure.map(|(node, report)| {
                // All sites get the outcome, and the reason may quote a component.
                let reason = report.reason.clone().filter(|_| self.hardened.is_none());
                (node, UpgradeReport { reason, ..report.clone() })
            });
        }
        let failed_node = outcome.failure.as_ref().map(|(node, _)| node);
        outcome.failed_at = failed_node.and_then(|node| self.versions.get(node).copied());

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

    /// The rollback that `outcome` states, unless its node has withdrawn it.
    fn stated_failure<'a>(
        &self,
        outcome: &'a UpgradeOutcome,
    ) -> Option<(NodeId, &'a UpgradeReport)> {
        let (node, report) = outcome.failure.as_ref()?;
        // A cell that has just become a leaf still holds reports of other leaves, and gets no newer ones.
        let is_withdrawn = self.versions.get(node).copied() > outcome.failed_at
            && self.rollbacks(outcome.upgrade).all(|(other, _)| other != *node);
        (!is_withdrawn).then_some((*node, report))
    }

    fn piloted_at(&self, id: Hlc) -> Option<UnixMillis> {
        self.outcomes_of(id).filter_map(|(_, outcome)| outcome.piloted_at).min()
    }

    fn is_confined(&self, node: NodeId) -> bool {
        self.hardened.as_ref().is_some_and(|it| !it.central_nodes.contains(&node))
    }

    /// The rollbacks that stop the upgrade `id` at all sites.
    fn decisive_rollbacks(&self, id: Hlc) -> impl Iterator<Item = (NodeId, &UpgradeReport)> {
        let too_few =
            self.hardened.as_ref().filter(|it| self.failed_sites(id).len() < it.stop_after);
        self.rollbacks(id)
            .filter(move |(_, report)| too_few.is_none_or(|it| it.pilots.contains(&report.cell)))
    }

    fn rollbacks(&self, id: Hlc) -> impl Iterator<Item = (NodeId, &UpgradeReport)> {
        self.iter().filter(move |(_, it)| it.upgrade == id && it.state == UpgradeState::RolledBack)
    }

    fn outcomes_of(&self, id: Hlc) -> impl Iterator<Item = (NodeId, &UpgradeOutcome)> {
        let outcomes = self.outcomes.iter().map(|(node, outcome)| (*node, outcome));
        outcomes.filter(move |(_, outcome)| outcome.upgrade == id)
    }
}
