//! Backups of the data folder. Restricted to the socket's owner: a backup contains the node's key, and is written to a
//! path from the request.

use std::path::Path;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::post;
use axum::{Extension, Json, Router};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use wattle_mesh_core::authorization::operators::DataUse;
use wattle_node_api::{BackupLine, BackupRequest};
use wattle_node_base::state::NodeState;
use wattle_node_local::data_dir::DataDir;
use wattle_node_storage::state::Database;
use wattle_node_stores::{ProviderAccess as _, backup};

use super::{Shared, call_failure, ndjson};
use crate::api::caller::Caller;
use crate::providers::ProviderHost;

pub(in crate::api) fn routes() -> Router<Shared> {
    Router::new().route("/v1/backup", post(make))
}

async fn make(
    State(data_dir): State<DataDir>,
    State(database): State<Database>,
    State(state): State<Arc<NodeState>>,
    State(providers): State<Arc<ProviderHost>>,
    State(stop): State<CancellationToken>,
    Extension(caller): Extension<Caller>,
    Json(request): Json<BackupRequest>,
) -> Response {
    for app in state.desired().apps() {
        if let Err(error) = state.authorize(caller.requester(), &app.name, &DataUse::ReadNode) {
            return call_failure(error);
        }
    }

    providers.replicas().flush_all().await;
    let (lines, answer) = mpsc::channel(64);
    tokio::task::spawn_blocking(move || {
        let line = match copy(&data_dir, &database, &stop, &request.to, &lines) {
            Ok(()) => BackupLine::Done { node: state.id(), verified: true },
            Err(error) => BackupLine::Failed { why: format!("{error:#}") },
        };
        let _ = lines.blocking_send(line);
    });
    let answer = futures::stream::unfold(answer, |mut answer| async move {
        let line: BackupLine = answer.recv().await?;
        let text = serde_json::to_string(&line).unwrap_or_default() + "\n";
        Some((Ok::<_, std::convert::Infallible>(text), answer))
    });
    ndjson(Body::from_stream(answer))
}

fn copy(
    data_dir: &DataDir,
    database: &Database,
    stop: &CancellationToken,
    to: &Path,
    lines: &mpsc::Sender<BackupLine>,
) -> anyhow::Result<()> {
    backup::make(data_dir, database, to, &mut |progress| {
        anyhow::ensure!(!lines.is_closed(), "the client has disconnected");
        anyhow::ensure!(!stop.is_cancelled(), "the node is stopping");
        let _ = lines.try_send(BackupLine::Copied(progress));
        Ok(())
    })
}
