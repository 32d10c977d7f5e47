//! The lines about restores in `wattle status` and `wattle bundle sync`.

use std::collections::BTreeSet;

use wattle_contracts::id::{ComponentId, Labels};
use wattle_contracts::record::{RestoreState, RestoreWarning, StoreInstance, StoreSite};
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
            let scope = StoreInstance { store: store.clone(), site: order.site.clone() };
            lines.push(format!(
                "{scope}: the restore waits for a version of the app that fits it; to declare that: {}",
                repetition(&scope, order)
            ));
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

/// The reason why the site of a node with `labels` does not carry out an order, if it has reported one.
pub(crate) fn obstacle(history: &HistoryReply, labels: &Labels) -> Option<String> {
    let restores = history.restores();
    let instances = history.restore_reports.iter().map(|report| &report.instance);
    instances.filter(|instance| instance.is_used_by(labels)).find_map(|instance| {
        restores.open(instance).into_iter().find_map(|order| {
            let state = reported(history, order, instance).filter(RestoreState::is_blocked)?;
            Some(advice(instance, Some(&state), order))
        })
    })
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

fn is_selected(instance: &StoreInstance, only: Option<&StoreSite>) -> bool {
    only.zip(instance.site.as_ref()).is_none_or(|(only, site)| only == site)
}
