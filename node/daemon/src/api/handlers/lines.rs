//! This node's lines to its peers: `/v1/traffic` and `/v1/diagnosis`.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use wattle_mesh_net::{ByteCount, Traffic, TrafficKind};
use wattle_node_api::{TrafficInfo, TrafficReply};
use wattle_node_base::state::NodeState;
use wattle_node_local::data_dir::DataDir;

use super::failure;
use crate::diagnosis::diagnose;

pub(super) async fn traffic(State(state): State<Arc<NodeState>>) -> Response {
    let Some(mesh) = state.mesh() else { return starting() };
    let by_kind = |traffic: Traffic| {
        TrafficKind::ALL.map(|kind| {
            let ByteCount { sent, received } = traffic.of(kind);
            (kind.name().to_owned(), TrafficInfo { sent, received })
        })
    };
    let peers = mesh.traffic().into_iter().map(|(peer, traffic)| (peer, by_kind(traffic).into()));
    let reply = TrafficReply { uptime_seconds: state.uptime().as_secs(), peers: peers.collect() };
    Json(reply).into_response()
}

pub(super) async fn diagnosis(
    State(state): State<Arc<NodeState>>,
    State(data_dir): State<DataDir>,
) -> Response {
    let Some(mesh) = state.mesh() else { return starting() };
    Json(diagnose(mesh, &data_dir).await).into_response()
}

fn starting() -> Response {
    failure(StatusCode::SERVICE_UNAVAILABLE, "this node is still starting")
}
