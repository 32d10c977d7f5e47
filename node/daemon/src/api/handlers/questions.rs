//! Operators' queries about nodes. Responses are streamed, one JSON object per line.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::rejection::JsonRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Extension, Json};
use futures::StreamExt as _;
use futures::stream::{BoxStream, iter, once};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{AppName, ComponentId};
use wattle_mesh_core::authorization::operators::{DataUse, Requester};
use wattle_mesh_net::BodyStream;
use wattle_node_api::{AnswerLine, LogLine, LogQuery, MAX_QUESTIONS, QuestionRequest, json_lines};
use wattle_node_base::question::Question;
use wattle_node_base::state::NodeState;

use super::{call_failure, failure, ndjson};
use crate::api::caller::Caller;
use crate::questions::QuestionService;
use crate::telemetry::Logs;

/// Maximum number of nodes of one request that have been queried and have not begun to respond.
const MAX_FAN_OUT: usize = 64;

/// Queries any node through this one.
pub(super) async fn ask(
    State(questions): State<Arc<QuestionService>>,
    Extension(caller): Extension<Caller>,
    request: Result<Json<QuestionRequest>, JsonRejection>,
) -> Response {
    let request = match request {
        Ok(Json(request)) => request,
        Err(error) => return failure(error.status(), error.body_text()),
    };
    if let Err(why) = check(&caller, &request) {
        return failure(StatusCode::FORBIDDEN, why);
    }
    match answer(&questions, caller.requester(), request).await {
        Ok(answer) => ndjson(Body::from_stream(answer)),
        Err(error) => call_failure(error),
    }
}

/// Queries several nodes at once. Lines are streamed as they arrive, each tagged with its node.
pub(super) async fn ask_all(
    State(questions): State<Arc<QuestionService>>,
    Extension(caller): Extension<Caller>,
    requests: Result<Json<Vec<QuestionRequest>>, JsonRejection>,
) -> Response {
    let requests = match requests {
        Ok(Json(requests)) if requests.len() <= MAX_QUESTIONS => requests,
        Ok(_) => {
            let why = format!("more than {MAX_QUESTIONS} questions at once");
            return failure(StatusCode::BAD_REQUEST, why);
        }
        Err(error) => return failure(error.status(), error.body_text()),
    };
    if let Err(why) = requests.iter().try_for_each(|request| check(&caller, request)) {
        return failure(StatusCode::FORBIDDEN, why);
    }

    let fan_out = Arc::new(Semaphore::new(MAX_FAN_OUT));
    let answers = iter(requests).map(move |request| {
        lines_of(Arc::clone(&questions), Arc::clone(&fan_out), caller.requester(), request)
    });
    ndjson(Body::from_stream(answers.flatten_unordered(None).map(Ok::<_, Infallible>)))
}

fn check(caller: &Caller, request: &QuestionRequest) -> Result<(), String> {
    let app = &request.target.app;
    if !caller.signs() || caller.has_role(|role| role.operates(app)) {
        Ok(())
    } else {
        Err(format!("this token does not belong to a deployer of `{app}`"))
    }
}

async fn answer(
    questions: &QuestionService,
    Requester { operator, on_socket }: Requester,
    request: QuestionRequest,
) -> Result<BodyStream, CallError> {
    let QuestionRequest { node: to, target, question, arguments, proof } = request;
    let proof = proof.map(|proof| proof.read()).transpose();
    let proof = proof.map_err(|why| CallError::new(ErrorKind::NotAllowed, why.to_string()))?;
    questions
        .ask(
            to,
            Question { target, name: question, arguments, operator, from: None, on_socket },
            proof,
        )
        .await
}

/// The response lines of one node, followed by an end marker.
fn lines_of(
    questions: Arc<QuestionService>,
    fan_out: Arc<Semaphore>,
    requester: Requester,
    request: QuestionRequest,
) -> BoxStream<'static, String> {
    let from = request.node;
    let text = move |line, error: Option<CallError>| {
        let refused = error.as_ref().is_some_and(|error| error.kind == ErrorKind::NotAllowed);
        let failed = error.map(|error| error.message);
        json_line(&AnswerLine { node: from, line, failed, refused })
    };
    let broken = |why: String| {
        CallError::new(ErrorKind::Internal, format!("its response can't be read: {why}"))
    };
    let begun = async move {
        let _permit = fan_out.acquire().await;
        answer(&questions, requester, request).await
    };
    let values = once(begun).flat_map(move |answer| {
        // Parse and serialize again, so that one node can't forge the response of another.
        match answer {
            Ok(answer) => json_lines::<Value, _>(answer, broken).boxed(),
            Err(error) => iter([Err(error)]).boxed(),
        }
    });
    let lines = values.map(move |value: Result<Value, CallError>| match value {
        Ok(value) => text(Some(value), None),
        Err(error) => text(None, Some(error)),
    });
    lines.chain(iter([text(None, None)])).boxed()
}

/// [`LogQuery`] as URL query parameters.
#[derive(Deserialize)]
pub(super) struct LogsQuery {
    lines: Option<usize>,
    #[serde(default)]
    follow: bool,
    after: Option<u64>,
    /// An app or a component; everything if it is left out.
    of: Option<String>,
}

/// The logs of this node's components.
pub(super) async fn logs(
    State(state): State<Arc<NodeState>>,
    State(logs): State<Arc<Logs>>,
    State(stop): State<CancellationToken>,
    Extension(caller): Extension<Caller>,
    Query(LogsQuery { lines, follow, after, of }): Query<LogsQuery>,
) -> Response {
    let is_hardened = state.mesh().is_some_and(|mesh| mesh.rights().is_hardened());
    let check = move |app: &AppName| state.authorize(caller.requester(), app, &DataUse::ReadNode);
    let named = of.as_deref().and_then(|of| of.split('/').next()?.parse::<AppName>().ok());
    if let Some(Err(error)) = named.filter(|_| is_hardened).map(|app| check(&app)) {
        return call_failure(error);
    }

    let mut query = LogQuery { follow, after, ..LogQuery::default() };
    query.lines = lines.unwrap_or(query.lines);
    let asked = move |component: &ComponentId| match &of {
        None => true,
        Some(of) => component.app.as_str() == of || component.to_string() == *of,
    };
    let wanted = move |component: &ComponentId| asked(component) && check(&component.app).is_ok();
    let lines = logs.read(&query, wanted).take_until(stop.cancelled_owned());
    let text = |lines: Vec<Arc<LogLine>>| -> String {
        lines.iter().map(|line| json_line(&**line)).collect()
    };
    ndjson(Body::from_stream(lines.map(move |lines| Ok::<_, Infallible>(text(lines)))))
}

fn json_line(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default() + "\n"
}
