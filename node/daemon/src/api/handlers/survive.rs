//! `GET /v1/survive`.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use serde::Deserialize;
use wattle_contracts::id::{AppName, CellName};
use wattle_node_base::refresh::StateRefresher;

use super::failure;
use crate::snapshot::SnapshotSources;

#[derive(Deserialize)]
pub(super) struct SurviveQuery {
    /// One app; all of them if it is left out.
    app: Option<AppName>,
    /// The site that loses its line, as `LABEL=VALUE` or the name of a cell; each cell if it is left out.
    cut: Option<String>,
}

pub(super) async fn survive(
    State(snapshots): State<SnapshotSources>,
    State(refresher): State<Arc<StateRefresher>>,
    Query(SurviveQuery { app, cut }): Query<SurviveQuery>,
) -> Response {
    if snapshots.state.mesh().is_none() {
        return failure(StatusCode::SERVICE_UNAVAILABLE, "this node is still starting");
    }
    refresher.fresh_desired_state();
    let cut = cut.as_deref().map(|site| site.split_once('=').unwrap_or((CellName::LABEL, site)));
    match snapshots.read(|snapshot| snapshot.describe_survival(app.as_ref(), cut)) {
        Ok(reply) => Json(reply).into_response(),
        Err(error) => failure(StatusCode::NOT_FOUND, error),
    }
}
