//! The lines about restores in `wattle status` and `wattle bundle sync`.

use std::collections::BTreeSet;

use wattle_contracts::id::{CellName, ComponentId};
use wattle_contracts::record::{
    RestoreOrder, RestoreState, RestoreWarning, StoreInstance, StoreSite,
};
use wattle_mesh_core::restores::fits;
use wattle_node_api::{HistoryReply, NodesReply};

use super::overview::{advice, instances_of, repetition, reported, withdrawal};
use crate::output::rfc3339;
use crate::versions;

/// A line for each order of an app that is not in effect at a site, of all or `only` of one.
pub(crate) fn unfinished(
    history: &HistoryReply,
    nodes: &NodesReply,
    only: Option<&StoreSite>,
) -> Vec<String> {
    let Ok(Some(app)) = versions::current(history) else { return Vec::new() };
    let restores = history.restores();
    let mut lines = Vec::new();
    if restores.lacks_order(&app) {
        lines.push(
            "this version follows an undo that has not arrived here, so a site with other migrations keeps its version; if the \
             undo's signer was revoked, repeat the undo, and deploy again".into(),
        );
    }

    let mut unreverted = BTreeSet::new();
    for (name, spec) in app.providers.iter().filter(|(_, spec)| spec.kind.is_stateful()) {
        let store = ComponentId::new(app.name.clone(), name.clone());
        let mut unfitting = Vec::from_iter(restores.forbidding(&store, &app));
        for instance in
            instances_of(&store, spec, nodes).iter().filter(|one| is_selected(one, only))
        {
            for order in restores.open(instance) {
                match reported(history, order, instance) {
                    Some(state) if state.is_done() => {}
                    Some(state) if state.is_blocked() => {
                        lines.push(advice(instance, Some(&state), order))
                    }
                    _ if !fits(order, &app) => unfitting.push(order),
                    state => lines.push(advice(instance, state.as_ref(), order)),
                }
            }
        }

        for order in
            unfitting.into_iter().filter(|order| unreverted.insert((order.version, &order.site)))
        {
            lines.push(lacks_version(order));
        }
    }

    for (instance, warning) in warnings(history, only) {
        if let RestoreWarning::Returned { version } = warning {
            lines.push(format!(
                "{instance}: has a withdrawn migration again, probably from a backup; to undo it: {}",
                withdrawal(instance, *version)
            ));
        }
    }
    lines
}

/// A line for each change that was made without a restore point, at all sites or `only` at one.
pub(crate) fn unprotected(history: &HistoryReply, only: Option<&StoreSite>) -> Vec<String> {
    let mut lines = Vec::new();
    for (instance, warning) in warnings(history, only) {
        if let RestoreWarning::NotKept { at, migration, why } = warning {
            let change =
                migration.as_ref().map_or("replacement".into(), |path| format!("migration {path}"));
            lines.push(format!(
                "{instance}: the {change} at {} can't be undone: {why}",
                rfc3339(at.0)
            ));
        }
    }
    lines
}

/// The orders of an app that the stores of one cell have yet to carry out.
#[derive(Default)]
pub(crate) struct OpenRestores {
    /// Whether there are any.
    pub(crate) has_any: bool,
    /// Whether one waits until the next version can start, which the node checks again every few seconds.
    pub(crate) awaits_version: bool,
    /// A line for each that needs an operator, with the next step.
    pub(crate) obstacles: Vec<String>,
}

impl OpenRestores {
    /// Those of the app of `history` at `cell`.
    pub(crate) fn at(history: &HistoryReply, nodes: &NodesReply, cell: &CellName) -> Self {
        let mut open = Self::default();
        let Ok(Some(app)) = versions::current(history) else { return open };
        let restores = history.restores();
        let is_here = |instance: &StoreInstance| {
            let mut own = nodes.nodes.iter().filter(|node| node.cell == *cell);
            instance.site.is_some() && own.any(|node| instance.is_used_by(&node.labels))
        };
        let mut instances = Vec::new();
        for (name, spec) in app.providers.iter().filter(|(_, spec)| spec.kind.is_stateful()) {
            let store = ComponentId::new(app.name.clone(), name.clone());
            instances.extend(instances_of(&store, spec, nodes).into_iter().filter(is_here));
        }

        for instance in &instances {
            for order in restores.open(instance) {
                match reported(history, order, instance) {
                    Some(state) if state.is_done() || state == RestoreState::NoStore => continue,
                    Some(state) if state.is_blocked() => {
                        open.awaits_version |= matches!(state, RestoreState::Unstartable(_));
                        open.obstacles.push(advice(instance, Some(&state), order));
                    }
                    _ if !fits(order, &app) => open.obstacles.push(lacks_version(order)),
                    _ => {}
                }
                open.has_any = true;
            }
        }
        open
    }
}

fn lacks_version(order: &RestoreOrder) -> String {
    let scope = StoreInstance { store: order.store.clone(), site: order.site.clone() };
    format!(
        "{scope}: the restore waits for a version of the app that fits it; to declare that: {}",
        repetition(&scope, order)
    )
}

fn warnings<'a>(
    history: &'a HistoryReply,
    only: Option<&StoreSite>,
) -> impl Iterator<Item = (&'a StoreInstance, &'a RestoreWarning)> {
    let reports =
        history.restore_reports.iter().filter(move |report| is_selected(&report.instance, only));
    reports.flat_map(|report| {
        report.warnings.iter().flatten().map(|warning| (&report.instance, warning))
    })
}

pub(super) fn is_selected(instance: &StoreInstance, only: Option<&StoreSite>) -> bool {
    only.zip(instance.site.as_ref()).is_none_or(|(only, site)| only == site)
}
