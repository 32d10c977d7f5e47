//! The homes and replicas of stores, and the planning of moves and copies: `/v1/stores`. An operation itself is requested from
//! the nodes that serve the stores.

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use serde::Serialize;
use wattle_contracts::id::{ComponentId, IdError};
use wattle_contracts::record::RestoreOrder;
use wattle_node_api::{DeclaredStore, PlanCopy, PlanMove, RecordDeletion, StoresQuery};
use wattle_node_base::change_error::ChangeError;
use wattle_node_stores::admin::StoreAdmin;

use super::links::change_failure;
use super::{apply_failure, failure};
use crate::api::caller::Caller;
use crate::deploy::{Deployer, Signer};

pub(super) async fn list(
    State(stores): State<Arc<StoreAdmin>>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<StoresQuery>,
) -> Json<Vec<DeclaredStore>> {
    let mut all = stores.declared_stores(&query).await;
    all.iter_mut().for_each(|store| caller.filter_store(store));
    Json(all)
}

pub(super) async fn plan_move(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    path: Path<(String, String)>,
    request: Result<Json<PlanMove>, JsonRejection>,
) -> Response {
    let (store, request) = match asked(path, request) {
        Ok(asked) => asked,
        Err(refused) => return *refused,
    };
    answer(deployer.plan_move(&signer, &store, request.to).await)
}

pub(super) async fn plan_copy(
    State(stores): State<Arc<StoreAdmin>>,
    path: Path<(String, String)>,
    request: Result<Json<PlanCopy>, JsonRejection>,
) -> Response {
    let (store, request) = match asked(path, request) {
        Ok(asked) => asked,
        Err(refused) => return *refused,
    };
    answer(stores.plan_copy(&store, &request).await)
}

pub(super) async fn record_deletion(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    path: Path<(String, String)>,
    request: Result<Json<RecordDeletion>, JsonRejection>,
) -> Response {
    let (store, request) = match asked(path, request) {
        Ok(asked) => asked,
        Err(refused) => return *refused,
    };
    let plan = deployer.record_deletion(&signer, &store, &request).await;
    plan.map_or_else(|error| apply_failure(&error), |plan| Json(plan).into_response())
}

pub(super) async fn order_restore(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    path: Path<(String, String)>,
    request: Result<Json<RestoreOrder>, JsonRejection>,
) -> Response {
    let order = match asked(path, request) {
        Ok((store, order)) => RestoreOrder { store, ..order },
        Err(refused) => return *refused,
    };
    let written = deployer.order_restore(&signer, &order).await;
    written.map_or_else(|error| apply_failure(&error), |()| Json(order).into_response())
}

/// Extracts the store from the path, and the request from the body.
fn asked<T>(
    Path((app, name)): Path<(String, String)>,
    request: Result<Json<T>, JsonRejection>,
) -> Result<(ComponentId, T), Box<Response>> {
    let Json(request) = request.map_err(|error| failure(error.status(), error.body_text()))?;
    let store = format!("{app}/{name}").parse();
    Ok((store.map_err(|error: IdError| failure(StatusCode::BAD_REQUEST, error))?, request))
}

fn answer(plan: Result<impl Serialize, ChangeError>) -> Response {
    plan.map_or_else(|error| change_failure(&error), |plan| Json(plan).into_response())
}
