//! The URLs of sites: `/v1/https-root` and `/v1/floating-addresses`. The root's key arrives sealed.

use std::sync::Arc;

use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use wattle_contracts::record::HttpsRoot;
use wattle_mesh_core::gateways::{RootHistory, is_issuer};
use wattle_node_api::{ChangeReply, HttpsRootReply, KeeperReport};
use wattle_node_base::state::NodeState;

use super::links::change_failure;
use super::{Shared, failure};
use crate::deploy::{Deployer, Signer, root_recipients};
use crate::gateway::SiteGateway;

pub(super) fn routes() -> Router<Shared> {
    Router::new()
        .route("/v1/https-root", get(root).put(put_root))
        .route("/v1/floating-addresses", post(floating_addresses))
}

async fn root(
    State(state): State<Arc<NodeState>>,
    State(gateway): State<Arc<SiteGateway>>,
) -> Response {
    let Some(mesh) = state.mesh() else {
        return failure(StatusCode::SERVICE_UNAVAILABLE, "this node is still starting");
    };
    let (root, roster, rights) = (gateway.root(), mesh.roster(), mesh.rights());
    let members = roster.members().map(|(node, _)| node);
    let issuers: Vec<_> = members
        .filter(|node| root.as_ref().is_some_and(|it| is_issuer(it, &rights, *node)))
        .collect();
    let recipients = root_recipients(mesh, state.id(), &state.cell());
    let history = RootHistory::of(mesh.records().iter());

    let named = issuers.iter().chain(&recipients);
    let names =
        named.filter_map(|node| Some((*node, roster.member(*node)?.name.clone()?))).collect();
    Json(HttpsRootReply { root, history, issuers, recipients, names }).into_response()
}

async fn put_root(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    request: Result<Json<HttpsRoot>, JsonRejection>,
) -> Response {
    let root = match request {
        Ok(Json(root)) => root,
        Err(error) => return failure(error.status(), error.body_text()),
    };
    match deployer.put_https_root(&signer, &root).await {
        Ok(notes) => {
            Json(ChangeReply { changed: vec!["https-root".into()], notes }).into_response()
        }
        Err(error) => change_failure(&error),
    }
}

async fn floating_addresses(
    State(gateway): State<Arc<SiteGateway>>,
    request: Result<Json<KeeperReport>, JsonRejection>,
) -> Response {
    match request {
        Ok(Json(report)) => Json(gateway.answer_keeper(report)).into_response(),
        Err(error) => failure(error.status(), error.body_text()),
    }
}
