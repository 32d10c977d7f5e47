//! Problems and alerts: `/v1/problems`, `/v1/alerts` and `/v1/silences`. The URL of a webhook arrives sealed, and is never
//! returned.

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Extension, Json, Router};
use tokio::task::spawn_blocking;
use wattle_contracts::id::LocalName;
use wattle_contracts::record::{AlertDestination, AlertSilence};
use wattle_mesh_core::problems::ProblemId;
use wattle_node_api::ChangeReply;
use wattle_node_base::change_error::{ChangeError, Notes};
use wattle_node_base::state::NodeState;

use super::links::change_failure;
use super::{Shared, failure};
use crate::alerts::Alerts;
use crate::deploy::{Deployer, Signer};
use crate::problems::Problems;

pub(super) fn routes() -> Router<Shared> {
    Router::new()
        .route("/v1/problems", get(problems))
        .route("/v1/alerts", get(list))
        .route("/v1/alerts/{name}", put(add).delete(remove))
        .route("/v1/alerts/{name}/test", post(test))
        .route("/v1/silences/{*id}", put(silence).delete(unsilence))
}

async fn problems(State(problems): State<Arc<Problems>>) -> Response {
    match spawn_blocking(move || problems.list()).await {
        Ok(Some(reply)) => Json(reply).into_response(),
        Ok(None) => starting(),
        Err(error) => failure(StatusCode::INTERNAL_SERVER_ERROR, error),
    }
}

async fn list(State(state): State<Arc<NodeState>>, State(alerts): State<Arc<Alerts>>) -> Response {
    state.mesh().map_or_else(starting, |mesh| Json(alerts.describe(mesh)).into_response())
}

async fn add(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    Path(name): Path<LocalName>,
    request: Result<Json<AlertDestination>, JsonRejection>,
) -> Response {
    match request {
        Ok(Json(it)) => respond(&name, deployer.add_destination(&signer, &name, &it).await),
        Err(error) => failure(error.status(), error.body_text()),
    }
}

async fn remove(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    Path(name): Path<LocalName>,
) -> Response {
    respond(&name, deployer.remove_destination(&signer, &name).await)
}

async fn test(
    State(state): State<Arc<NodeState>>,
    State(alerts): State<Arc<Alerts>>,
    Path(name): Path<LocalName>,
) -> Response {
    let Some(mesh) = state.mesh() else { return starting() };
    respond(&name, alerts.test(mesh, &name).await.map(|()| Notes::new()))
}

async fn silence(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    Path(id): Path<ProblemId>,
    request: Result<Json<AlertSilence>, JsonRejection>,
) -> Response {
    match request {
        Ok(Json(silence)) => respond(&id, deployer.put_silence(&signer, &id, Some(silence)).await),
        Err(error) => failure(error.status(), error.body_text()),
    }
}

async fn unsilence(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    Path(id): Path<ProblemId>,
) -> Response {
    respond(&id, deployer.put_silence(&signer, &id, None).await)
}

fn respond(changed: &impl ToString, outcome: Result<Notes, ChangeError>) -> Response {
    match outcome {
        Ok(notes) => {
            Json(ChangeReply { changed: vec![changed.to_string()], notes }).into_response()
        }
        Err(error) => change_failure(&error),
    }
}

fn starting() -> Response {
    failure(StatusCode::SERVICE_UNAVAILABLE, "this node is still starting")
}
