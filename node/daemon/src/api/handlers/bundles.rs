//! Bundles: `/v1/bundles`. The node never opens the stick; the command streams its files.

use std::convert::Infallible;
use std::io::{self, Read};
use std::sync::Arc;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::extract::rejection::JsonRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use futures::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use wattle_mesh_core::rights::Role;
use wattle_node_api::{PackOutcome, PackRequest};
use wattle_node_bundle::PackEvent;

use super::{Shared, failure};
use crate::api::caller::Caller;
use crate::bundles::{BundleError, Bundles, STALL_TIMEOUT};

pub(super) fn routes() -> Router<Shared> {
    Router::new()
        .route("/v1/bundles", get(status))
        .route("/v1/bundles/pack", post(pack))
        .route("/v1/bundles/check", post(check))
        .route("/v1/bundles/take", post(take))
}

#[derive(Deserialize)]
struct StatusQuery {
    #[serde(default)]
    waiting: bool,
}

async fn status(State(bundles): State<Arc<Bundles>>, Query(query): Query<StatusQuery>) -> Response {
    respond(bundles.status(query.waiting).await)
}

async fn pack(
    State(bundles): State<Arc<Bundles>>,
    Extension(caller): Extension<Caller>,
    request: Result<Json<PackRequest>, JsonRejection>,
) -> Response {
    let request = match request {
        Ok(Json(request)) => request,
        Err(error) => return failure(error.status(), error.body_text()),
    };
    let is_by_admin = caller.key().is_some() && caller.has_role(Role::covers_all);
    let (out, mut events) = mpsc::channel(2);
    spawn_blocking(move || {
        let outcome = match bundles.pack(&request, is_by_admin, &out) {
            Ok(report) => PackOutcome::Packed(report),
            Err(error) => PackOutcome::Failed(error.to_string()),
        };
        let end = PackEvent::End(serde_json::to_vec(&outcome).unwrap_or_default().into());
        // A command that has gone needs no report.
        let _ = Handle::current().block_on(out.send_timeout(end, STALL_TIMEOUT));
    });
    let events = stream::poll_fn(move |cx| events.poll_recv(cx));
    let pieces = events.flat_map(|event| stream::iter(event.encode().map(Ok::<_, Infallible>)));
    ([("content-type", "application/octet-stream")], Body::from_stream(pieces)).into_response()
}

async fn check(
    State(bundles): State<Arc<Bundles>>,
    State(stop): State<CancellationToken>,
    body: Body,
) -> Response {
    with_upload(body, stop, move |upload| bundles.check(upload)).await
}

async fn take(
    State(bundles): State<Arc<Bundles>>,
    State(stop): State<CancellationToken>,
    body: Body,
) -> Response {
    with_upload(body, stop, move |upload| bundles.take(upload)).await
}

async fn with_upload<T: Serialize + Send + 'static>(
    body: Body,
    stop: CancellationToken,
    work: impl FnOnce(&mut Upload) -> Result<T, BundleError> + Send + 'static,
) -> Response {
    let done = spawn_blocking(move || {
        let mut upload = Upload { parts: body.into_data_stream(), rest: Bytes::new(), stop };
        let outcome = work(&mut upload);
        // A client that is still sending would miss the response.
        let _ = io::copy(&mut upload, &mut io::sink());
        outcome
    });
    respond(done.await.unwrap_or(Err(BundleError::NotRunning)))
}

fn respond(outcome: Result<impl Serialize, BundleError>) -> Response {
    let error = match outcome {
        Ok(reply) => return Json(reply).into_response(),
        Err(error) => error,
    };
    let status = match error {
        BundleError::NotRunning | BundleError::Call(_) => StatusCode::SERVICE_UNAVAILABLE,
        BundleError::NoRoom { .. } | BundleError::Disk(_) | BundleError::Records(_) => {
            StatusCode::INSUFFICIENT_STORAGE
        }
        _ => StatusCode::UNPROCESSABLE_ENTITY,
    };
    failure(status, error)
}

/// The body of a request, for a blocking thread.
struct Upload {
    parts: BodyDataStream,
    rest: Bytes,
    stop: CancellationToken,
}

impl Read for Upload {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let next = self.stop.run_until_cancelled(timeout(STALL_TIMEOUT, self.parts.next()));
            let next =
                Handle::current().block_on(next).ok_or(io::ErrorKind::ConnectionAborted)??;
            let Some(part) = next else { return Ok(0) };
            self.rest = part.map_err(io::Error::other)?;
        }
        self.rest.split_to(buffer.len().min(self.rest.len())).as_ref().read(buffer)
    }
}
