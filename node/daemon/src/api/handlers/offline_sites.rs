//! Offline sites: `/v1/offline-sites`.

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use wattle_contracts::id::CellName;
use wattle_contracts::record::OfflineSite;
use wattle_node_api::ChangeReply;
use wattle_node_base::change_error::ChangeError;

use super::failure;
use super::links::change_failure;
use crate::deploy::{Deployer, Signer};

pub(super) async fn put(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    Path(cell): Path<String>,
    request: Result<Json<OfflineSite>, JsonRejection>,
) -> Response {
    let site = match request {
        Ok(Json(site)) => site,
        Err(error) => return failure(error.status(), error.body_text()),
    };
    match cell.parse::<CellName>() {
        Ok(cell) => respond(&cell, deployer.put_offline_site(&signer, &cell, &site).await),
        Err(error) => failure(StatusCode::BAD_REQUEST, error),
    }
}

pub(super) async fn remove(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    Path(cell): Path<String>,
) -> Response {
    match cell.parse::<CellName>() {
        Ok(cell) => respond(&cell, deployer.remove_offline_site(&signer, &cell).await),
        Err(error) => failure(StatusCode::BAD_REQUEST, error),
    }
}

fn respond(cell: &CellName, outcome: Result<Vec<String>, ChangeError>) -> Response {
    match outcome {
        Ok(notes) => Json(ChangeReply { changed: vec![cell.to_string()], notes }).into_response(),
        Err(error) => change_failure(&error),
    }
}
