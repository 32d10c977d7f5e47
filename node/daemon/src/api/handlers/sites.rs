//! The roster: `/v1/sites`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{SiteRecord as _, SiteValues};
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::roster::closing::DrainProgress;
use wattle_mesh_core::roster::{Roster, RosterMember, SiteState};
use wattle_mesh_net::View;
use wattle_node_api::{
    ChangeReply, MemberInfo, RosterSiteInfo, SiteChanges, SiteCheckReply, SitesReply,
};
use wattle_node_base::state::NodeState;

use super::describe::member_status;
use super::links::change_failure;
use super::members::absent_status;
use super::{Shared, failure};
use crate::deploy::{Deployer, Signer};

/// The routes of the roster.
pub(super) fn routes() -> Router<Shared> {
    Router::new()
        .route("/v1/sites", get(list).patch(change))
        .route("/v1/sites/values", get(values))
        .route("/v1/sites/hardening", get(super::hardening::describe))
        .route("/v1/sites/hardening/check", post(super::hardening::stranded_stores))
        .route("/v1/sites/check", post(check))
        .route("/v1/sites/{id}/machines", get(super::site_machines::describe))
}

async fn list(State(state): State<Arc<NodeState>>) -> Response {
    let Some(mesh) = state.mesh() else {
        return failure(StatusCode::SERVICE_UNAVAILABLE, "this node is still starting");
    };
    let roster = mesh.roster();
    let rights = mesh.rights();
    let view = mesh.view();
    let desired = state.desired();

    let mut members: BTreeMap<CellName, Vec<MemberInfo>> = BTreeMap::new();
    for (node, member) in roster.members() {
        members
            .entry(member.site())
            .or_default()
            .push(describe_member(&view, &rights, &roster, node, member));
    }

    let records = mesh.records();
    let holds_all = state.holds_all_sites();
    let own = state.cell();
    let values_of = |id: &CellName| {
        let stored = records.get(&SiteValues::key(id)).and_then(SiteValues::of);
        stored.map(|(_, stored)| stored.values).unwrap_or_default()
    };

    let is_drained = |id: &CellName, members: &[MemberInfo]| {
        let nodes: Vec<NodeId> = members.iter().map(|member| member.id).collect();
        DrainProgress::of(id, &nodes, &rights, |key| records.get(key)).is_complete()
    };

    let sites = roster.sites().map(|(id, site)| {
        let (state, closed_at) = match site.state {
            SiteState::Planned => ("planned", None),
            SiteState::Open => ("open", None),
            SiteState::Closed(at) if members.contains_key(id) => ("closing", Some(at.0)),
            SiteState::Closed(at) => ("closed", Some(at.0)),
        };
        let members = members.remove(id).unwrap_or_default();
        let offline = desired.offline_sites().contains(id);
        // The second step also ends the exchange of bundles.
        let is_unfinished = closed_at.is_some() && (offline || !members.is_empty());

        RosterSiteInfo {
            id: id.clone(),
            name: site.name.clone(),
            state: state.into(),
            closed_at,
            is_closing_due: is_unfinished && is_drained(id, &members),
            offline,
            values: (holds_all || *id == own).then(|| values_of(id)),
            members,
        }
    });
    let sites = sites.collect();
    Json(SitesReply {
        mesh: mesh.mesh_id().to_string(),
        sites,
        partial: view.is_partial,
        hardening: rights.hardening().cloned(),
    })
    .into_response()
}

fn describe_member(
    view: &View,
    rights: &Rights,
    roster: &Roster,
    node: NodeId,
    member: &RosterMember,
) -> MemberInfo {
    let seen = view.node(node).or_else(|| view.departed.get(&node));
    let unseen = || (!view.is_partial).then(|| absent_status(view, &member.site()));
    let binding = rights.binding_to_change(node);
    let has_arrived = rights.is_hardened()
        && binding.former_sites != binding.barred_sites
        && seen.is_some_and(|seen| seen.cell == member.site() && seen.backlog.is_empty())
        && !roster.pending_moves().iter().any(|pending| pending.node == node);

    MemberInfo {
        id: node,
        name: member.name.clone(),
        status: seen.map(|seen| member_status(view, seen)).or_else(unseen),
        last_contact: seen.and_then(|seen| seen.last_contact).map(|at| at.0),
        labels: member.bound.clone(),
        claimed: member.claimed.clone(),
        ignored: member.ignored.clone(),
        has_arrived,
        binding,
    }
}

async fn values(State(deployer): State<Arc<Deployer>>) -> Response {
    match deployer.stored_values() {
        Ok(reply) => Json(reply).into_response(),
        Err(error) => change_failure(&error),
    }
}

async fn check(
    State(deployer): State<Arc<Deployer>>,
    request: Result<Json<SiteChanges>, JsonRejection>,
) -> Response {
    let changes = match request {
        Ok(Json(changes)) => changes,
        Err(error) => return failure(error.status(), error.body_text()),
    };
    match deployer.check_sites(&changes).await {
        Ok(problems) => Json(SiteCheckReply { problems }).into_response(),
        Err(error) => change_failure(&error),
    }
}

async fn change(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    request: Result<Json<SiteChanges>, JsonRejection>,
) -> Response {
    let changes = match request {
        Ok(Json(changes)) => changes,
        Err(error) => return failure(error.status(), error.body_text()),
    };
    match deployer.change_sites(&signer, &changes).await {
        Ok(notes) => {
            let changed = changes.sites.iter().map(|change| change.id.to_string()).collect();
            Json(ChangeReply { changed, notes }).into_response()
        }
        Err(error) => change_failure(&error),
    }
}
