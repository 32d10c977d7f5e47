//! Links: `/v1/links`.

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use wattle_contracts::record::LinkKey;
use wattle_node_api::{ChangeReply, LinkInfo, LinkRequest, LinksReply};
use wattle_node_base::change_error::ChangeError;
use wattle_node_base::state::NodeState;

use super::failure;
use crate::deploy::{Deployer, Signer};
use crate::snapshot::serving;

/// The path parameters of a link: app, component, name, contract.
type At = Path<(String, String, String, String)>;

pub(super) async fn list(State(state): State<Arc<NodeState>>) -> Json<LinksReply> {
    Json(all(&state))
}

pub(super) async fn put(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    at: At,
    request: Result<Json<LinkRequest>, JsonRejection>,
) -> Response {
    let request = match request {
        Ok(Json(request)) => request,
        Err(error) => return failure(error.status(), error.body_text()),
    };
    match key(at) {
        Ok(key) => answer(&key, deployer.put_link(&signer, key.clone(), request).await),
        Err(error) => failure(StatusCode::BAD_REQUEST, error),
    }
}

pub(super) async fn remove(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    at: At,
) -> Response {
    match key(at) {
        Ok(key) => answer(&key, deployer.remove_link(&signer, key.clone()).await),
        Err(error) => failure(StatusCode::BAD_REQUEST, error),
    }
}

fn key(Path((app, component, name, contract)): At) -> Result<LinkKey, impl ToString> {
    format!("{app}/{component}/{contract}/{name}").parse::<LinkKey>()
}

fn answer(key: &LinkKey, outcome: Result<Vec<String>, ChangeError>) -> Response {
    match outcome {
        Ok(notes) => Json(ChangeReply { changed: vec![key.to_string()], notes }).into_response(),
        Err(error) => change_failure(&error),
    }
}

pub(super) fn change_failure(error: &ChangeError) -> Response {
    let status = match error {
        ChangeError::Invalid(_) => StatusCode::UNPROCESSABLE_ENTITY,
        ChangeError::Unknown(_) => StatusCode::CONFLICT,
        ChangeError::NotThere(_) => StatusCode::NOT_FOUND,
        ChangeError::Node(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    failure(status, error)
}

fn all(state: &NodeState) -> LinksReply {
    let desired = state.desired();
    let view = state.mesh().map(|mesh| mesh.view()).unwrap_or_default();
    let links = desired.links().iter().map(|(from, contract, target)| LinkInfo {
        from: from.clone(),
        contract: contract.clone(),
        name: target.name.clone(),
        to: target.to.clone(),
        options: target.options.as_ref().clone(),
        origin: target.origin.into(),
        writer: target.version.writer,
        at: target.version.at.written().0,
        instead_of: target.instead_of.clone(),
        served_by: serving(&view, &desired, &target.to),
    });
    LinksReply { links: links.collect() }
}
