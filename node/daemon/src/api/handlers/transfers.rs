//! The progress of transfers: `/v1/transfers`.

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use wattle_node_api::TransfersQuery;

use super::failure;
use crate::snapshot::SnapshotSources;
use crate::transfers::TransferSearch;
use crate::upgrades;

pub(super) async fn list(
    State(snapshots): State<SnapshotSources>,
    Query(query): Query<TransfersQuery>,
) -> Response {
    let Some(mesh) = snapshots.state.mesh() else {
        return failure(StatusCode::SERVICE_UNAVAILABLE, "this node is still starting");
    };
    let Some(name) = &query.app else {
        let search = TransferSearch::of_upgrade(&upgrades::describe(mesh));
        return Json(search.run(mesh).await).into_response();
    };
    let search = snapshots.read(|snapshot| {
        let app = snapshot.apps.iter().find(|app| app.name == *name)?;
        let info = snapshot.describe_apps().into_iter().find(|info| info.name == *name)?;
        Some(TransferSearch::of_app(app, &info, snapshot.view, query.site.as_deref()))
    });
    match search {
        Some(search) => Json(search.run(mesh).await).into_response(),
        None => failure(StatusCode::NOT_FOUND, format!("no app `{name}` is declared")),
    }
}
