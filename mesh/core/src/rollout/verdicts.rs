//! The verdicts of all nodes, indexed by unit, so that one site's work does not grow with the number of sites.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::id::{AppName, LabelSelector, NodeId};
use wattle_contracts::record::{
    Hardening, Hlc, PilotVerdicts, RolloutUnit, SiteVersion, TrialSubject, UpdateVerdict,
    UpdateVerdicts,
};

use super::unit::UnitVerdicts;

use crate::rights::Rights;
use crate::roster::ClosedSites;

/// The latest verdicts of each node.
#[derive(Debug, Default)]
pub(super) struct Verdicts {
    by_node: BTreeMap<NodeId, UpdateVerdicts>,
    indexes: BTreeMap<AppName, UnitIndex>,
    /// The stored reports of the pilots.
    pub(super) pilots: BTreeMap<NodeId, PilotVerdicts>,
    /// The sites that will give no verdict any more.
    pub(super) closed_sites: ClosedSites,
    /// The rights by which they are judged.
    pub(super) rights: Option<Arc<Rights>>,
}

/// The units that have a verdict on one app.
#[derive(Debug, Default)]
struct UnitIndex {
    units: BTreeMap<RolloutUnit, IndexedUnit>,
    /// The number of units with each mark.
    marks: BTreeMap<Mark, usize>,
}

#[derive(Debug, Default)]
struct IndexedUnit {
    nodes: BTreeSet<NodeId>,
    marks: BTreeSet<Mark>,
}

/// A fact about a unit, and the id of the version that it concerns.
type Mark = (Fact, String);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fact {
    /// The unit runs the version, or tries it.
    InUse,
    /// The version has proven itself at this site.
    Proven,
    /// The version has failed at this site.
    Failed,
    /// A node of the unit knows only failures of the version.
    Abandoned,
}

impl Verdicts {
    pub(super) fn hardening(&self) -> Option<&Hardening> {
        self.rights.as_ref()?.hardening()
    }

    /// Whether `node` speaks for the site of the node `me`, as every node does unless the mesh is hardened.
    pub(super) fn is_trusted_by(&self, me: NodeId, node: NodeId) -> bool {
        self.rights.as_ref().is_none_or(|it| !it.is_hardened() || it.speaks_for_site_of(node, me))
    }

    /// Whether `on` may select `node` by its bound labels.
    pub(super) fn may_select(&self, on: &LabelSelector, node: NodeId) -> bool {
        self.rights.as_ref().is_none_or(|rights| rights.bound_labels(node).may_match(on))
    }

    pub(super) fn get(&self, node: NodeId, app: &AppName) -> Option<&UpdateVerdict> {
        self.by_node.get(&node)?.apps.get(app)
    }

    pub(super) fn of_node(&self, node: NodeId) -> UpdateVerdicts {
        self.by_node.get(&node).cloned().unwrap_or_default()
    }

    /// Every node's verdict on any update of `app`.
    pub(super) fn of_app(&self, app: &AppName) -> impl Iterator<Item = (NodeId, &UpdateVerdict)> {
        self.by_node.iter().filter_map(move |(node, report)| Some((*node, report.apps.get(app)?)))
    }

    /// The verdicts on the update, or the trial in one unit, with this `id`.
    pub(super) fn on(
        &self,
        app: &AppName,
        id: &str,
    ) -> impl Iterator<Item = (NodeId, &UpdateVerdict)> {
        let unit = RolloutUnit::of_trial(id);
        let all = unit.is_none().then(|| self.of_app(app)).into_iter().flatten();
        let of_unit = unit.into_iter().flat_map(move |unit| self.in_unit(app, &unit));
        all.chain(of_unit).filter(move |(_, verdict)| verdict.update == id)
    }

    /// The verdicts of one unit on the versions since the app was last `removed`.
    pub(super) fn unit(&self, app: &AppName, unit: &RolloutUnit, removed: Hlc) -> UnitVerdicts<'_> {
        UnitVerdicts::new(unit.clone(), self.in_unit(app, unit), removed)
    }

    /// The units that have any verdict on `app`.
    pub(super) fn units(&self, app: &AppName) -> impl Iterator<Item = &RolloutUnit> {
        self.indexes.get(app).into_iter().flat_map(|index| index.units.keys())
    }

    /// The ids of the versions of `app` about which `fact` holds in any unit.
    pub(super) fn marked(&self, app: &AppName, fact: Fact) -> impl Iterator<Item = &str> {
        let marks = self.indexes.get(app).into_iter().flat_map(|index| index.marks.keys());
        marks.filter(move |(of, _)| *of == fact).map(|(_, id)| id.as_str())
    }

    /// Whether `fact` holds about the version `id` in any unit.
    pub(super) fn is_marked(&self, app: &AppName, fact: Fact, id: &str) -> bool {
        self.indexes.get(app).is_some_and(|index| index.marks.contains_key(&(fact, id.into())))
    }

    /// Sets or removes the verdict of `node` on `app`. Returns whether that matters to a node of the unit `own`.
    pub(super) fn set(
        &mut self,
        node: NodeId,
        app: &AppName,
        verdict: Option<UpdateVerdict>,
        own: Option<&RolloutUnit>,
    ) -> bool {
        if self.get(node, app) == verdict.as_ref() {
            return false;
        }
        let unit_of = |verdict: &UpdateVerdict| RolloutUnit::of_trial(&verdict.update);
        let joined = verdict.as_ref().map(unit_of);
        let report = self.by_node.entry(node).or_default();
        let left = match verdict {
            Some(verdict) => report.apps.insert(app.clone(), verdict),
            None => report.apps.remove(app),
        };
        if report.apps.is_empty() {
            self.by_node.remove(&node);
        }
        let mut matters = false;
        let units: BTreeSet<_> = left.as_ref().map(unit_of).into_iter().chain(joined).collect();
        for unit in units {
            matters |= match unit {
                Some(unit) => self.index(node, app, &unit) || own == Some(&unit),
                None => true,
            };
        }
        matters
    }

    fn in_unit(&self, app: &AppName, unit: &RolloutUnit) -> Vec<(NodeId, &UpdateVerdict)> {
        let indexed = self.indexes.get(app).and_then(|index| index.units.get(unit));
        let nodes = indexed.into_iter().flat_map(|unit| &unit.nodes);
        nodes.filter_map(|node| Some((*node, self.get(*node, app)?))).collect()
    }

    /// Updates the index of `unit` after a change of the verdict of `node`. Returns whether a mark has appeared in
    /// the mesh, or has disappeared from it.
    fn index(&mut self, node: NodeId, app: &AppName, unit: &RolloutUnit) -> bool {
        let of_verdict = self.get(node, app).and_then(|one| RolloutUnit::of_trial(&one.update));
        let index = self.indexes.entry(app.clone()).or_default();
        let nodes = &mut index.units.entry(unit.clone()).or_default().nodes;
        if of_verdict.as_ref() == Some(unit) {
            nodes.insert(node);
        } else {
            nodes.remove(&node);
        }
        let marks = marks(&self.unit(app, unit, Hlc::default()));
        let UnitIndex { units, marks: counts } = self.indexes.entry(app.clone()).or_default();
        let indexed = units.entry(unit.clone()).or_default();
        let mut is_news = false;
        for mark in marks.difference(&indexed.marks) {
            let count = counts.entry(mark.clone()).or_default();
            is_news |= *count == 0;
            *count += 1;
        }
        for mark in indexed.marks.difference(&marks) {
            match counts.get_mut(mark) {
                Some(count) if *count > 1 => *count -= 1,
                _ => is_news |= counts.remove(mark).is_some(),
            }
        }
        indexed.marks = marks;
        if indexed.nodes.is_empty() {
            units.remove(unit);
        }
        if units.is_empty() {
            self.indexes.remove(app);
        }
        is_news
    }
}

fn marks(verdicts: &UnitVerdicts<'_>) -> BTreeSet<Mark> {
    let mark = |fact, version: &SiteVersion| (fact, version.id.clone());
    let mut marks: BTreeSet<Mark> =
        verdicts.abandoned().map(|id| (Fact::Abandoned, id.into())).collect();
    marks.extend(verdicts.running().map(|version| mark(Fact::InUse, &version)));
    let Some(latest) = verdicts.latest() else { return marks };
    let trial = latest.trial(verdicts.unit());
    let is_site = verdicts.unit().site().is_some();
    // The failure of a value says nothing about the version.
    if latest.subject == TrialSubject::Version && verdicts.has_failed(&trial) {
        marks.extend(is_site.then(|| mark(Fact::Failed, latest)));
    } else {
        marks.insert(mark(Fact::InUse, latest));
        let is_proven = is_site && verdicts.has_proven_version(&trial);
        marks.extend(is_proven.then(|| mark(Fact::Proven, latest)));
    }
    let passed_over = verdicts.setbacks().filter(|(failed, _)| is_site && failed.id != latest.id);
    marks.extend(passed_over.map(|(failed, _)| mark(Fact::Failed, failed)));
    marks
}
