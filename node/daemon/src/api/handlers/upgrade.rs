//! Upgrades of Wattle itself: `/v1/upgrade`. An admin declares one through `/v1/records`.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use wattle_node_base::state::NodeState;

use super::failure;
use crate::upgrades;

pub(super) async fn status(State(state): State<Arc<NodeState>>) -> Response {
    match state.mesh() {
        Some(mesh) => Json(upgrades::describe(mesh)).into_response(),
        None => failure(StatusCode::SERVICE_UNAVAILABLE, "this node is still starting"),
    }
}
