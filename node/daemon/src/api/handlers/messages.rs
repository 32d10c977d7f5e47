//! Messages: publishing, and the backlog of each group.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use axum::{Extension, Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use wattle_contracts::call::{CallError, ErrorKind, TraceContext};
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::message::Group;
use wattle_contracts::wire;
use wattle_mesh_core::authorization::operators::DataUse;
use wattle_mesh_core::rights::Role;
use wattle_mesh_net::WallClock;
use wattle_node_api::{
    ApiError, Covered, OutboxChange, OutboxChangeRequest, OutboxHolder, OutboxReply, ParkedQuery,
    ParkedReply, PublishMessageReply, PublishMessageRequest,
};
use wattle_node_base::state::NodeState;
use wattle_runtime::PublishError;

use super::{Shared, call_failure, failure};
use crate::api::caller::Caller;
use crate::calls::CallRouter;
use crate::calls::messaging::Publication;
use crate::outbox::OutboxAdmin;

/// The routes for messages.
pub(super) fn routes() -> Router<Shared> {
    let apply = |what| move |state, outbox, caller, path| change(what, state, outbox, caller, path);
    Router::new()
        .route("/v1/messages", post(publish))
        .route("/v1/outbox", get(outbox))
        .route("/v1/outbox/holders", get(holders))
        .route("/v1/outbox/parked", get(parked))
        .route("/v1/outbox/parked/{app}/{group}", delete(apply(OutboxChange::DropParked)))
        .route("/v1/outbox/parked/{app}/{group}/retry", post(apply(OutboxChange::Retry)))
        .route("/v1/outbox/waiting/{app}/{group}", delete(apply(OutboxChange::DropAll)))
}

async fn publish(
    State(router): State<Arc<CallRouter>>,
    request: Result<Json<PublishMessageRequest>, JsonRejection>,
) -> Response {
    let request = match request {
        Ok(Json(request)) => request,
        Err(error) => return failure(error.status(), error.body_text()),
    };
    let body = match STANDARD.decode(&request.body) {
        Ok(body) => body,
        Err(error) => {
            return failure(StatusCode::BAD_REQUEST, format!("the body is not base64: {error}"));
        }
    };
    let PublishMessageRequest { subject, durable, site, .. } = request;
    let publication = Publication { subject, body, durable, trace: TraceContext::default() };
    match router.publish_for_operator(site, publication).await {
        Ok(id) => Json(PublishMessageReply { id: id.map(|id| id.to_string()) }).into_response(),
        Err(error) => refused(&error),
    }
}

fn refused(error: &PublishError) -> Response {
    let (status, kind) = match error {
        PublishError::BadSubject(_) => (StatusCode::BAD_REQUEST, None),
        PublishError::NotAllowed(_) => (StatusCode::FORBIDDEN, Some(ErrorKind::NotAllowed)),
        PublishError::TooLarge(_) => (StatusCode::PAYLOAD_TOO_LARGE, None),
        PublishError::Full(_) => (StatusCode::SERVICE_UNAVAILABLE, Some(ErrorKind::Overloaded)),
        PublishError::Other(_) => (StatusCode::INTERNAL_SERVER_ERROR, Some(ErrorKind::Internal)),
    };
    (status, Json(ApiError { error: error.to_string(), kind, not_begun: false })).into_response()
}

async fn outbox(
    State(outbox): State<OutboxAdmin>,
    Extension(caller): Extension<Caller>,
) -> Response {
    match outbox.groups().await {
        Ok(Covered { answer: OutboxReply { groups }, unread_stores }) => {
            let groups = groups.into_iter().map(|group| caller.filter_outbox(group)).collect();
            Json(Covered { answer: OutboxReply { groups }, unread_stores }).into_response()
        }
        Err(error) => failed(error),
    }
}

async fn parked(
    State(state): State<Arc<NodeState>>,
    State(outbox): State<OutboxAdmin>,
    Extension(caller): Extension<Caller>,
) -> Response {
    match outbox.parked(&ParkedQuery::default(), usize::MAX).await {
        Ok(Covered { answer: ParkedReply { mut messages, omitted }, unread_stores }) => {
            // A viewer sees the list for all sites, but the operator of one site must not.
            if !caller.has_role(|role| !matches!(role, Role::SiteOperator { .. })) {
                messages.retain(|one| {
                    state.authorize(caller.requester(), &one.group.app, &DataUse::ReadNode).is_ok()
                });
            }

            let messages = messages.into_iter().map(|one| caller.filter_parked(one)).collect();
            Json(Covered { answer: ParkedReply { messages, omitted }, unread_stores })
                .into_response()
        }
        Err(error) => failed(error),
    }
}

/// All members that may hold messages. Those that are down may be missing from the view.
async fn holders(State(state): State<Arc<NodeState>>) -> Response {
    let (Some(mesh), Some(messenger)) = (state.mesh(), state.messenger()) else {
        return failure(StatusCode::SERVICE_UNAVAILABLE, "this node is still starting");
    };
    let (view, sites) = (mesh.view(), messenger.sites());
    let mut members: BTreeSet<NodeId> = view.nodes.keys().copied().collect();
    if !view.is_partial {
        // Also those whose certificates have expired while they were cut off.
        members.extend(mesh.certificates(WallClock::default().now()).iter().map(|one| one.node()));
    }
    let holder = |node: NodeId| {
        let seen = view.node(node);
        let heard = seen.filter(|seen| seen.from_summary || !seen.about.version.is_empty());
        let labels = heard.map(|seen| &seen.about.labels).or_else(|| sites.labels(node));
        let labels = labels.cloned().unwrap_or_default();
        let cell = seen.map(|seen| seen.cell.clone());
        let cell = cell.or_else(|| labels.get(CellName::LABEL)?.parse().ok());
        let reports = heard.filter(|seen| seen.reads >= wire::RELEASE_0_3);
        let is_own_leaf = |cell: &CellName| {
            view.is_partial && view.node(state.id()).is_some_and(|own| own.cell == *cell)
        };
        OutboxHolder {
            node,
            name: seen.and_then(|seen| seen.name.clone()),
            in_leaf: cell
                .as_ref()
                .is_some_and(|cell| view.leaves.contains(cell) || is_own_leaf(cell)),
            across_gap: seen.is_some_and(|seen| view.is_offline(seen)),
            cell,
            labels,
            backlog: reports.map(|seen| seen.backlog.clone()),
            last_contact_millis: seen.and_then(|seen| seen.last_contact).map(|at| at.0),
        }
    };
    Json(members.into_iter().map(holder).collect::<Vec<_>>()).into_response()
}

async fn change(
    change: OutboxChange,
    State(state): State<Arc<NodeState>>,
    State(outbox): State<OutboxAdmin>,
    Extension(caller): Extension<Caller>,
    Path((app, group)): Path<(String, String)>,
) -> Response {
    let group: Group = match format!("{app}/{group}").parse() {
        Ok(group) => group,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };
    if let Err(error) = state.authorize(caller.requester(), &group.app, &DataUse::ChangeMessages) {
        return call_failure(error);
    }

    match outbox.change(caller.key(), OutboxChangeRequest { group, change }).await {
        Ok(done) => Json(done).into_response(),
        Err(error) => failed(error),
    }
}

fn failed(error: CallError) -> Response {
    let status = match error.kind {
        ErrorKind::Unreachable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INSUFFICIENT_STORAGE,
    };
    failure(status, error.message)
}
