//! Fault tolerance: the machines that may fail, and the effect of losing the others.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use serde::Deserialize;
use wattle_contracts::id::{AppName, ComponentId, Digest, NodeId};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::fault_tolerance::{FaultTolerance, Member, Need};
use wattle_mesh_net::{NodeView, View};
use wattle_node_api::{FailureInfo, Loss, Names, SurviveReply};

use super::failure;
use crate::refresh::StateRefresher;
use crate::state::NodeState;

/// Maximum number of machines named in the summary.
const MAX_NAMED: usize = 3;

#[derive(Deserialize)]
pub(super) struct SurviveQuery {
    /// One app; all of them if it is left out.
    app: Option<AppName>,
}

pub(super) async fn survive(
    State(state): State<Arc<NodeState>>,
    State(refresher): State<Arc<StateRefresher>>,
    Query(SurviveQuery { app }): Query<SurviveQuery>,
) -> Response {
    let Some(mesh) = state.mesh() else {
        return failure(StatusCode::SERVICE_UNAVAILABLE, "this node is still starting");
    };
    let desired = refresher.fresh_desired_state();
    if let Some(app) = app.as_ref().filter(|app| desired.app(app).is_none()) {
        let why = format!("no app `{app}` is declared in this mesh");
        return failure(StatusCode::NOT_FOUND, why);
    }
    Json(describe(&mesh.view(), &desired, app.as_ref())).into_response()
}

fn describe(view: &View, desired: &DesiredState, only: Option<&AppName>) -> SurviveReply {
    let apps: Vec<_> =
        desired.apps().filter(|app| only.is_none_or(|name| app.name == *name)).collect();
    let members = view.alive().map(|node| Member {
        node: node.id,
        labels: &node.about.labels,
        serves_http: node.about.http.is_some(),
    });
    let members: Vec<Member<'_>> = members.collect();
    let holds = |node: NodeId, id: &ComponentId, digest: Digest| {
        // For nodes in other cells, only the running components are known.
        let holds = |node: &NodeView| {
            let runs = node.from_summary && node.runs.components.contains_key(id);
            runs || node.runs.artifacts.contains(&digest)
        };
        view.node(node).is_some_and(holds)
    };
    let tolerance = FaultTolerance::new(apps.iter().copied(), &members, holds);
    let named = |node: &NodeView| Some((node.id, node.name.clone()?));
    let names: Names = view.nodes.values().filter_map(named).collect();
    let summary = if apps.is_empty() {
        "No app is declared: nothing depends on a machine".into()
    } else {
        summary(&tolerance, members.len(), &names)
    };
    let single = tolerance.single.iter().map(|(node, needs)| (vec![*node], needs));
    let pairs = tolerance.pairs.iter().map(|((one, other), needs)| (vec![*one, *other], needs));
    let failures = single.chain(pairs).map(|(nodes, needs)| FailureInfo {
        breaks: losses(needs, if nodes.len() == 1 { "that machine" } else { "those two" }),
        nodes,
    });
    SurviveReply {
        summary,
        machines: members.len(),
        missing: tolerance.missing.iter().map(|need| loss(need, missing(need))).collect(),
        failures: failures.collect(),
        names,
    }
}

/// A one-sentence summary.
fn summary(tolerance: &FaultTolerance, machines: usize, names: &Names) -> String {
    let FaultTolerance { missing: lacking, single, pairs } = tolerance;
    let broken = match lacking.first() {
        Some(need) => format!(" (and {} already)", missing(need)),
        None => String::new(),
    };
    let first = |needs: &BTreeSet<Need>, there: &str| {
        needs.first().map(|need| dependence(need, there)).unwrap_or_default()
    };
    let rest = |count: usize| match count.saturating_sub(MAX_NAMED) {
        0 => String::new(),
        more => format!("; and {more} more"),
    };
    let said = match (single.len(), pairs.len()) {
        (0, 0) if machines > 2 => "Any two machines may fail at once".into(),
        (0, 0) => "No machine is needed".into(),
        (0, count) => {
            let named = pairs.iter().take(MAX_NAMED).map(|((one, other), needs)| {
                let (one, other) = (names.short(*one), names.short(*other));
                format!("{one} and {other}: {}", first(needs, "on those two"))
            });
            let named = named.collect::<Vec<_>>().join("; ");
            format!("Any one machine may fail, but not both of {named}{}", rest(count))
        }
        (count, _) => {
            let named = single
                .iter()
                .take(MAX_NAMED)
                .map(|(node, needs)| format!("{}: {}", names.short(*node), first(needs, "on it")));
            let named = named.collect::<Vec<_>>().join("; ");
            let all = match (machines, count) {
                (1, _) => "The only machine may not fail",
                (machines, count) if machines == count => "No machine may fail",
                _ => "Any one machine may fail, except",
            };
            let colon = if machines == count { ":" } else { "" };
            format!("{all}{colon} {named}{}", rest(count))
        }
    };
    said + &broken
}

fn losses(needs: &BTreeSet<Need>, there: &str) -> Vec<Loss> {
    let there = format!("on {there}");
    needs.iter().map(|need| loss(need, dependence(need, &there))).collect()
}

fn loss(need: &Need, why: String) -> Loss {
    let (kind, of) = match need {
        Need::Store(id) => ("store", id.to_string()),
        Need::Component(id) => ("component", id.to_string()),
        Need::Files(id) => ("files", id.to_string()),
        Need::Provider(id) => ("provider", id.to_string()),
        Need::Http(app) => ("http", app.to_string()),
    };
    Loss { kind: kind.into(), of, why }
}

/// Describes how `need` depends on the machines that `there` names.
fn dependence(need: &Need, there: &str) -> String {
    match need {
        Need::Store(id) => format!("{}'s store {} is {there}", id.app, id.name),
        Need::Component(id) => format!("{id} can only run {there}"),
        Need::Files(id) => format!("the files of {id} are only {there}"),
        Need::Provider(id) => format!("{id} is only served {there}"),
        Need::Http(app) => format!("{app} answers HTTP only {there}"),
    }
}

/// Describes a need that no machine meets.
fn missing(need: &Need) -> String {
    match need {
        Need::Store(id) => {
            format!("the machine with {}'s store {} is unreachable", id.app, id.name)
        }
        Need::Component(id) => format!("no machine carries the labels of {id}"),
        Need::Files(id) => format!("no machine has the files of {id}"),
        Need::Provider(id) => format!("no machine carries the labels of {id}"),
        Need::Http(app) => format!("no machine answers HTTP for {app}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_sentence_names_the_machine_that_must_not_fail_and_why() {
        let [one, other, third] = [1, 2, 3].map(|byte| NodeId::from_bytes([byte; 32]));
        let names: Names = [(one, "db-1".to_owned())].into_iter().collect();
        let (db, short) = (names.short(one), names.short(other));
        let store = BTreeSet::from([Need::Store("shop/carts".parse().unwrap())]);
        let web = BTreeSet::from([Need::Component("shop/web".parse().unwrap())]);
        let said = |tolerance: &FaultTolerance, machines| summary(tolerance, machines, &names);

        let mut tolerance = FaultTolerance::default();
        assert_eq!(said(&tolerance, 4), "Any two machines may fail at once");
        tolerance.pairs.insert((one, other), web.clone());
        assert_eq!(
            said(&tolerance, 4),
            format!(
                "Any one machine may fail, but not both of {db} and {short}: shop/web can only run on those two"
            )
        );
        tolerance.single.insert(one, store.clone());
        assert_eq!(
            said(&tolerance, 4),
            format!("Any one machine may fail, except {db}: shop's store carts is on it")
        );
        assert!(said(&tolerance, 1).starts_with("The only machine may not fail: db-1 "));
        tolerance.single.extend([(other, web.clone()), (third, web.clone())]);
        assert!(said(&tolerance, 3).starts_with("No machine may fail: db-1 "));
        tolerance.missing = web;
        let now = said(&tolerance, 3);
        assert!(now.ends_with("(and no machine carries the labels of shop/web already)"), "{now}");
    }
}
