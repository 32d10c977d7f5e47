//! Pilots and `--only` in an app without sites. All its nodes are one unit, so they only order the turns.

use wattle_contracts::id::{ComponentId, LabelSelector, NodeId};
use wattle_contracts::record::{App, ComponentSpec, Update};

use super::trial::Placed;
use super::{RolloutProgress, Rollouts};

impl Rollouts {
    /// The only nodes that may take the new version now; `None` if all may, in their waves.
    pub fn confinement<'a>(&self, app: &App, update: &'a Update) -> Option<&'a LabelSelector> {
        if !update.only.is_empty() {
            return Some(&update.only);
        }
        let may_release = |node: NodeId| {
            self.hardening().is_none() || self.verdicts.may_select(&update.pilots, node)
        };
        let is_piloted = || {
            self.verdicts
                .on(&app.name, &update.id)
                .any(|(node, one)| one.is_piloted && may_release(node))
        };
        let closed = &self.verdicts.closed_sites;
        let names_closed = |(label, value, _): (&String, &String, _)| closed.names(label, value);
        let has_pilots =
            !update.pilots.is_empty() && !update.pilots.alternatives().any(names_closed);
        (has_pilots && !is_piloted()).then_some(&update.pilots)
    }

    /// The progress of the update of `app` on the nodes to which it is confined. `unplaced` counts the listed values
    /// for which no reachable node can run the new version.
    pub fn confined_progress(
        &self,
        app: &App,
        placed: impl Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
    ) -> Option<RolloutProgress> {
        let update = app.update.as_deref()?;
        let within = self.confinement(app, update)?;
        let progress = self.count_proven(app, update, confined(app, update, within, &placed));
        Some(RolloutProgress { unplaced: absent(app, update, within, &placed), ..progress })
    }
}

/// The components on trial with their nodes among those of `within`. A component that is merely added runs wherever
/// it is placed, since those nodes may need it.
pub(super) fn confined<'a>(
    app: &'a App,
    update: &'a Update,
    within: &LabelSelector,
    placed: &impl Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
) -> Vec<Placed<'a>> {
    let pairs = Placed::all(app, update, placed).zip(among(app, update, within, placed));
    let chosen =
        pairs.map(|(anywhere, within)| if anywhere.skips_waves { anywhere } else { within });
    chosen.filter(|one| !one.nodes.is_empty()).collect()
}

/// The number of values in `within` for which no reachable node can run a component on trial.
pub(super) fn absent(
    app: &App,
    update: &Update,
    within: &LabelSelector,
    placed: &impl Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
) -> usize {
    let is_absent = |one: &LabelSelector| {
        among(app, update, one, placed).iter().all(|placed| placed.nodes.is_empty())
    };
    within.alternatives().filter(|(_, _, one)| is_absent(one)).count()
}

/// The components on trial, each on the nodes of `within` that would run it if there were no others. Each listed
/// value gets its own, so that every pilot has a trial.
fn among<'a>(
    app: &'a App,
    update: &'a Update,
    within: &LabelSelector,
    placed: &impl Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
) -> Vec<Placed<'a>> {
    let placed = |id: &ComponentId, spec: &ComponentSpec| {
        let mut nodes = Vec::new();
        for (_, _, one) in within.alternatives() {
            let mut more = placed(id, &ComponentSpec { on: spec.on.and(&one), ..spec.clone() });
            more.retain(|node| !nodes.contains(node));
            nodes.extend(more);
        }
        nodes
    };
    Placed::all(app, update, placed).collect()
}
