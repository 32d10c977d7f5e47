//! Publishers: `/v1/publishers`.

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use wattle_contracts::id::PublisherKey;
use wattle_node_api::{ChangeReply, PublisherInfo, PublisherRequest, PublishersReply};
use wattle_node_base::change_error::ChangeError;
use wattle_node_base::publishers::PublisherPolicy;
use wattle_node_base::state::NodeState;

use super::failure;
use super::links::change_failure;
use crate::deploy::{Deployer, Signer};

pub(super) async fn list(
    State(state): State<Arc<NodeState>>,
    State(policy): State<Arc<PublisherPolicy>>,
) -> Json<PublishersReply> {
    let desired = state.desired();
    let publishers = desired.publishers().iter().map(|(key, publisher, version)| PublisherInfo {
        key: *key,
        publisher: publisher.clone(),
        writer: version.writer,
        at: version.at.written().0,
    });
    let (publishers, own) = (publishers.collect(), policy.trusted().to_vec());
    Json(PublishersReply { publishers, own })
}

pub(super) async fn put(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    Path(key): Path<String>,
    request: Result<Json<PublisherRequest>, JsonRejection>,
) -> Response {
    let request = match request {
        Ok(Json(request)) => request,
        Err(error) => return failure(error.status(), error.body_text()),
    };
    match key.parse::<PublisherKey>() {
        Ok(key) => answer(key, deployer.put_publisher(&signer, key, request).await),
        Err(error) => failure(StatusCode::BAD_REQUEST, error),
    }
}

pub(super) async fn remove(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    Path(key): Path<String>,
) -> Response {
    match key.parse::<PublisherKey>() {
        Ok(key) => answer(key, deployer.remove_publisher(&signer, key).await),
        Err(error) => failure(StatusCode::BAD_REQUEST, error),
    }
}

fn answer(key: PublisherKey, outcome: Result<Vec<String>, ChangeError>) -> Response {
    match outcome {
        Ok(notes) => Json(ChangeReply { changed: vec![key.to_string()], notes }).into_response(),
        Err(error) => change_failure(&error),
    }
}
