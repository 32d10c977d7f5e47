//! The facts that an admin needs before hardening the mesh: `/v1/sites/hardening`.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use wattle_contracts::record::{Hardening, OfflineSite};
use wattle_contracts::wire::RELEASE_0_4;
use wattle_mesh_core::homes::{HomeDirectory, HomeDirectoryBuilder};
use wattle_node_api::HardeningFacts;
use wattle_node_base::state::NodeState;

use super::failure;

/// New settings would replace any that the backup lacks, and with them the confirmed labels of later members.
const RESTORED: &str = "this node was restored from a backup, and has not caught up with another \
    node, so it may not know the mesh's hardening; connect it to a node that you trust, and try again";

pub(super) async fn describe(State(state): State<Arc<NodeState>>) -> Response {
    let Some(mesh) = state.mesh() else {
        return failure(StatusCode::SERVICE_UNAVAILABLE, "this node is still starting");
    };
    if !mesh.rights().is_hardened() && !state.has_current_records() {
        return failure(StatusCode::CONFLICT, RESTORED);
    }

    let outdated = mesh.behind_once_reported(RELEASE_0_4).await;

    let roster = mesh.roster();
    let records = mesh.records();
    let apps = records.iter().filter_map(|record| record.app());
    let offline = records.iter().filter_map(OfflineSite::offline_or_online);
    let facts = HardeningFacts {
        site: state.cell(),
        has_operators: state.has_operators(),
        outdated: outdated.into_iter().map(|node| state.node_name(node)).collect(),
        stick_offices: offline.map(|(_, site)| site.via).collect(),
        shared: apps.flat_map(|app| roster.shared_parts(app)).collect(),
        revoked_claims: HomeDirectory::read(records.iter()).claims_of_revoked(&mesh.rights()),
    };
    Json(facts).into_response()
}

/// The stores that would start empty under `settings`, each with the node that has its data.
pub(super) async fn stranded_stores(
    State(state): State<Arc<NodeState>>,
    Json(settings): Json<Hardening>,
) -> Response {
    let Some(mesh) = state.mesh() else {
        return failure(StatusCode::SERVICE_UNAVAILABLE, "this node is still starting");
    };

    let records = mesh.records();
    let stranded = HomeDirectoryBuilder::of(records.iter()).stranded_by_hardening(settings);
    Json(stranded).into_response()
}
