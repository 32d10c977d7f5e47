//! Components that are run as commands.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Extension, Json};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::StreamExt as _;
use tokio::time::Instant;
use wattle_contracts::call::{CallHeader, Source};
use wattle_node_api::{CommandLine, CommandRequest, CommandStart, MAX_STDIN};
use wattle_node_base::state::NodeState;
use wattle_runtime::CallContext;

use super::{call_failure, failure, ndjson, read_call};
use crate::api::caller::Caller;
use crate::calls::CallRouter;

pub(super) async fn run(
    State(state): State<Arc<NodeState>>,
    State(router): State<Arc<CallRouter>>,
    Extension(caller): Extension<Caller>,
    request: Result<Json<CommandRequest>, JsonRejection>,
) -> Response {
    let signed = |request: &mut CommandRequest| {
        (request.target.clone(), request.node, request.signed.take())
    };
    let (request, signed) = match read_call(&state, &router, &caller, request, signed) {
        Ok(read) => read,
        Err(refused) => return *refused,
    };
    let CommandRequest { target, arguments, environment, stdin, timeout_millis, node, .. } =
        request;
    let stdin = match STANDARD.decode(stdin) {
        Ok(stdin) if stdin.len() <= MAX_STDIN => stdin,
        Ok(stdin) => {
            let (size, most) = (stdin.len(), MAX_STDIN >> 20);
            let why = format!(
                "{size} bytes of standard input exceed the limit of {most} MiB for a command"
            );
            return failure(StatusCode::PAYLOAD_TOO_LARGE, why);
        }
        Err(error) => {
            return failure(StatusCode::BAD_REQUEST, format!("stdin is not base64: {error}"));
        }
    };
    let time = timeout_millis.map_or(CallHeader::MAX_TIME_LEFT, Duration::from_millis);
    let deadline = Instant::now() + time.min(CallHeader::MAX_TIME_LEFT);
    let context = CallContext::new(Source::Operator, deadline);
    let start = CommandStart::new(arguments, environment, &stdin);
    match router.run_command(context, &target, start, stdin.into(), node, signed).await {
        // The response head is already sent, so a later failure becomes the last line.
        Ok(lines) => ndjson(Body::from_stream(lines.map(|line| {
            Ok::<_, Infallible>(line.unwrap_or_else(|error| CommandLine::Failed(error).to_bytes()))
        }))),
        Err(error) => call_failure(error),
    }
}
