//! The verdicts that count: those of a node on the trial of its own unit, by its bound labels.
//!
//! A verdict may arrive before the binding or the declaration that makes it count. So the others are set aside, and are looked at
//! again when either changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use wattle_contracts::id::{AppName, CellName, NodeId};
use wattle_contracts::record::{
    App, Hardening, RolloutUnit, Update, UpdateVerdict, UpdateVerdicts, Version,
};

use super::unit::{is_isolated, site_label, unit_of};
use super::{Outcome, Rollouts};
use crate::rights::Rights;

/// The apps by which verdicts were last judged, and the verdicts that don't count.
#[derive(Debug, Default)]
pub(super) struct Screen {
    apps: BTreeMap<AppName, (Version, App)>,
    ignored: BTreeMap<NodeId, UpdateVerdicts>,
}

impl Rights {
    /// Whether `node` is `me`, or may act for the site of `me`.
    pub(super) fn speaks_for_site_of(&self, node: NodeId, me: NodeId) -> bool {
        node == me || self.site_of(me).is_some_and(|own| self.speaks_for(node, &own))
    }

    /// Whether the verdict of `node` counts for the update of `app`, or the trial in one unit, with this `id`.
    pub fn may_judge(&self, node: NodeId, app: &App, id: &str) -> bool {
        if self.is_central(node) {
            return true;
        }

        let bound = self.bound_labels(node);
        let unit = RolloutUnit::of_trial(id);
        if let Some(site) = unit.as_ref().and_then(RolloutUnit::site) {
            let mut labels = app.with_previous().filter_map(site_label);
            return bound.may_have(CellName::LABEL, site)
                || (!is_isolated(app) && labels.any(|label| bound.may_have(label, site)));
        }
        if !self.is_hardened() {
            return true;
        }

        let mut components = app.components.values();
        let is_in_unit = site_label(app)
            .is_none_or(|label| unit_of(app, label, bound.labels()) == RolloutUnit::SHARED);
        is_in_unit && components.any(|spec| bound.may_match(&spec.on))
    }
}

impl Outcome {
    /// Like [`Outcome::of`], on the node `me`. A unit can span several sites of a hardened mesh, if it was planned before the
    /// hardening or before a site joined. Once the own site or a central one has seen it finish, no other rolls it back.
    pub fn on_node<'a>(
        me: NodeId,
        rights: Option<&Rights>,
        update: &Update,
        verdicts: impl Iterator<Item = (NodeId, &'a UpdateVerdict)>,
    ) -> Self {
        let Some(rights) = rights.filter(|rights| rights.is_hardened()) else {
            return Self::of(update, verdicts.map(|(_, verdict)| verdict));
        };

        let all: Vec<_> = verdicts.collect();
        let trusted = all.iter().filter(|(node, _)| rights.speaks_for_site_of(*node, me));
        match Self::of(update, trusted.map(|(_, verdict)| *verdict)) {
            Self::Done => Self::Done,
            // No other site withdraws a failure.
            failed if failed.failure().is_some_and(|it| it.is_from_outcomes) => failed,
            _ => Self::of(update, all.iter().map(|(_, verdict)| *verdict)),
        }
    }
}

impl Rollouts {
    /// Handles the present rights. Without any, every verdict counts.
    pub fn handle_rights(&mut self, rights: &Arc<Rights>) {
        if self.verdicts.rights.as_ref().is_some_and(|known| Arc::ptr_eq(known, rights)) {
            return;
        }

        self.verdicts.rights = Some(Arc::clone(rights));
        for app in self.screen.apps.keys().cloned().collect::<Vec<_>>() {
            self.screen_again(&app);
        }
    }

    /// The settings of the mesh, if it is hardened.
    pub fn hardening(&self) -> Option<&Hardening> {
        self.verdicts.hardening()
    }

    /// Judges the verdicts on `app` by its record of this `version`.
    pub(super) fn screen_app(&mut self, app: &App, version: Version) {
        if self.screen.apps.get(&app.name).is_none_or(|(known, _)| *known != version) {
            self.screen.apps.insert(app.name.clone(), (version, app.clone()));
            self.screen_again(&app.name);
        }
    }

    /// Takes the verdicts that don't count out of the new `report` of `node`.
    pub(super) fn screen_report(&mut self, node: NodeId, report: &mut UpdateVerdicts) {
        let ignored = report.apps.extract_if(.., |app, verdict| !self.counts(node, app, verdict));
        let apps: BTreeMap<_, _> = ignored.collect();
        if apps.is_empty() {
            self.screen.ignored.remove(&node);
        } else {
            self.screen.ignored.insert(node, UpdateVerdicts { apps });
        }
    }

    fn screen_again(&mut self, app: &AppName) {
        let lapsed = self.verdicts.of_app(app).filter(|(node, it)| !self.counts(*node, app, it));
        let mut doubtful: Vec<_> = lapsed.map(|(node, verdict)| (node, verdict.clone())).collect();
        for (node, report) in &mut self.screen.ignored {
            doubtful.extend(report.apps.remove(app).map(|verdict| (*node, verdict)));
        }

        for (node, verdict) in doubtful {
            if self.counts(node, app, &verdict) {
                self.verdicts.set(node, app, Some(verdict), None);
            } else {
                self.verdicts.set(node, app, None, None);
                self.screen.ignored.entry(node).or_default().apps.insert(app.clone(), verdict);
            }
        }
    }

    fn counts(&self, node: NodeId, app: &AppName, verdict: &UpdateVerdict) -> bool {
        let known = self.verdicts.rights.as_ref().zip(self.screen.apps.get(app));
        node == self.me
            || known.is_none_or(|(rights, (_, app))| rights.may_judge(node, app, &verdict.update))
    }
}
