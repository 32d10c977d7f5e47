//! The request handlers of the API.

use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::rejection::JsonRejection;
use axum::extract::{DefaultBodyLimit, FromRef, Path, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, patch, post, put};
use axum::{Extension, Json, Router};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use wattle_contracts::artifact::MAX_ARTIFACT;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{AppName, ComponentId, Digest, NodeId};
use wattle_contracts::record::RecordKey;
use wattle_contracts::redact::redact;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::authorization::operators::DataUse;
use wattle_node_api::{
    ApiError, ApplyReply, ApplyRequest, AppsReply, ArtifactReply, CallReply, CallRequest, CallWay,
    CallWayReply, LeaveReply, MetricsReply, SignedCall, SignedCallRequest,
};
use wattle_node_base::publishers::PublisherPolicy;
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_node_local::data_dir::DataDir;
use wattle_node_storage::state::{Database, StoreArtifactError};
use wattle_node_stores::admin::StoreAdmin;

use super::caller::Caller;
use crate::alerts::Alerts;
use crate::artifacts::ArtifactLoader;
use crate::bundles::Bundles;
use crate::calls::CallRouter;
use crate::deploy::{ApplyError, Deployer, Signer};
use crate::exporters::{self, MetricSources};
use crate::gateway::SiteGateway;
use crate::node::Node;
use crate::outbox::OutboxAdmin;
use crate::problems::Problems;
use crate::providers::ProviderHost;
use crate::questions::QuestionService;
use crate::secrets::SecretService;
use crate::snapshot::SnapshotSources;
use crate::telemetry::Logs;

mod alerts;
pub(super) mod backup;
mod bundles;
mod commands;
mod config;
pub(super) mod describe;
mod gateways;
mod hardening;
mod history;
mod lines;
mod link_warnings;
mod links;
mod members;
mod messages;
mod notice;
mod offline_sites;
mod operators;
mod publishers;
mod questions;
mod revocation;
mod secrets;
mod site_machines;
mod sites;
mod stores;
mod survive;
mod transfers;
mod trust;
mod upgrade;

/// The state of the API. A handler extracts only the services that it uses.
#[derive(Clone)]
pub(super) struct Shared {
    node: Arc<Node>,
    stop: CancellationToken,
}

/// Lets handlers extract these fields of the node with `State`.
macro_rules! extractable {
    ($($field:ident: $service:ty,)*) => {$(
        impl FromRef<Shared> for $service {
            fn from_ref(shared: &Shared) -> Self {
                shared.node.$field.clone()
            }
        }
    )*};
}

extractable! {
    state: Arc<NodeState>,
    refresher: Arc<StateRefresher>,
    policy: Arc<PublisherPolicy>,
    loader: Arc<ArtifactLoader>,
    secrets: Arc<SecretService>,
    providers: Arc<ProviderHost>,
    stores: Arc<StoreAdmin>,
    router: Arc<CallRouter>,
    site_gateway: Arc<SiteGateway>,
    outbox: OutboxAdmin,
    questions: Arc<QuestionService>,
    bundles: Arc<Bundles>,
    deployer: Arc<Deployer>,
    alerts: Arc<Alerts>,
    problems: Arc<Problems>,
    sources: Arc<MetricSources>,
    running: Arc<Running>,
    logs: Arc<Logs>,
    data_dir: DataDir,
    database: Database,
    leave: Arc<Notify>,
}

impl FromRef<Shared> for SnapshotSources {
    fn from_ref(shared: &Shared) -> Self {
        shared.node.sources.snapshots.clone()
    }
}

impl FromRef<Shared> for CancellationToken {
    fn from_ref(shared: &Shared) -> Self {
        shared.stop.clone()
    }
}

/// The API's routes, merged with `more`.
pub(super) fn router(node: Arc<Node>, stop: CancellationToken, more: Router<Shared>) -> Router {
    Router::new()
        .route("/v1/nodes", get(nodes))
        .route("/v1/traffic", get(lines::traffic))
        .route("/v1/diagnosis", post(lines::diagnosis))
        .route("/v1/apps", get(apps).post(apply))
        .route("/v1/apps/{name}", delete(remove))
        .route("/v1/apps/{name}/record", get(trust::record_of_app))
        .route("/v1/history/{*key}", get(changes))
        .route("/v1/links", get(links::list))
        .route(
            "/v1/links/{app}/{component}/{name}/{*contract}",
            put(links::put).delete(links::remove),
        )
        .route("/v1/config", get(config::list))
        .route("/v1/config/{app}/{component}", patch(config::change))
        .route("/v1/operators", get(operators::list).post(operators::accept))
        .route("/v1/publishers", get(publishers::list))
        .route("/v1/publishers/{key}", put(publishers::put).delete(publishers::remove))
        .route("/v1/publishers/{key}/uses", get(revocation::publisher_uses))
        .route("/v1/operators/{key}/records", get(revocation::signed_records))
        .route("/v1/offline-sites/{cell}", put(offline_sites::put).delete(offline_sites::remove))
        .route("/v1/artifacts/{digest}", put(artifact))
        .route("/v1/calls", post(call))
        .route("/v1/calls/{app}/{component}", get(call_way))
        .route("/v1/commands", post(commands::run))
        .route("/v1/logs", get(questions::logs))
        .route("/v1/questions", post(questions::ask))
        .route("/v1/questions/all", post(questions::ask_all))
        .route("/v1/stores", get(stores::list))
        .route("/v1/stores/{app}/{name}/home", post(stores::plan_move))
        .route("/v1/stores/{app}/{name}/copy", post(stores::plan_copy))
        .route("/v1/stores/{app}/{name}/restore", post(stores::order_restore))
        .route("/v1/stores/{app}/{name}/deletion", post(stores::record_deletion))
        .route("/v1/survive", get(survive::survive))
        .route("/v1/transfers", get(transfers::list))
        .route("/v1/upgrade", get(upgrade::status))
        .route("/v1/metrics", get(metrics))
        .route("/metrics", get(metrics_page))
        .route("/v1/leave", post(leave))
        .merge(more)
        .merge(alerts::routes())
        .merge(bundles::routes())
        .merge(gateways::routes())
        .merge(messages::routes())
        .merge(secrets::routes())
        .merge(sites::routes())
        .merge(trust::routes())
        .fallback(async || failure(StatusCode::NOT_FOUND, Reason::NoSuchPath))
        .layer(axum::middleware::from_fn_with_state(Arc::clone(&node.state), trust::draft))
        .layer(axum::middleware::from_fn_with_state(Arc::clone(&node.deployer), notice::downgrade))
        .layer(DefaultBodyLimit::max(MAX_ARTIFACT))
        .with_state(Shared { node, stop })
}

pub(super) fn failure(status: StatusCode, error: impl ToString) -> Response {
    let error = redact(&error.to_string()).into_owned();
    (status, Json(ApiError { error, kind: None, not_begun: false })).into_response()
}

async fn nodes(
    State(state): State<Arc<NodeState>>,
    Extension(caller): Extension<Caller>,
) -> Response {
    match describe::nodes(&state) {
        Some(reply) => Json(caller.filter_nodes(reply)).into_response(),
        None => failure(StatusCode::SERVICE_UNAVAILABLE, "this node is still starting"),
    }
}

async fn apps(
    State(snapshots): State<SnapshotSources>,
    State(loader): State<Arc<ArtifactLoader>>,
    State(running): State<Arc<Running>>,
    Extension(caller): Extension<Caller>,
) -> Json<AppsReply> {
    Json(describe::apps(&snapshots, &loader, &running, &caller))
}

async fn metrics(
    State(state): State<Arc<NodeState>>,
    State(loader): State<Arc<ArtifactLoader>>,
    State(sources): State<Arc<MetricSources>>,
    Extension(caller): Extension<Caller>,
) -> Json<MetricsReply> {
    Json(describe::metrics(&state, &loader, &sources, &caller))
}

/// The metrics in Prometheus's format.
async fn metrics_page(State(sources): State<Arc<MetricSources>>) -> impl IntoResponse {
    let page = exporters::page(&exporters::families(&sources));
    ([(CONTENT_TYPE, exporters::CONTENT_TYPE)], page)
}

async fn leave(
    State(state): State<Arc<NodeState>>,
    State(leave): State<Arc<Notify>>,
) -> Json<LeaveReply> {
    leave.notify_one();
    Json(LeaveReply { node: state.id() })
}

async fn artifact(
    State(loader): State<Arc<ArtifactLoader>>,
    State(state): State<Arc<NodeState>>,
    Path(digest): Path<String>,
    bytes: Bytes,
) -> Response {
    let digest: Digest = match digest.parse() {
        Ok(digest) => digest,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };
    let keep = move || loader.keep_upload(digest, &bytes);
    let kept = tokio::task::spawn_blocking(keep).await;
    match kept {
        Ok(Ok(publishers)) => {
            // Announces to other nodes that it can be fetched here.
            state.wake_scheduler();
            Json(ArtifactReply { digest, publishers }).into_response()
        }
        Ok(Err(error @ StoreArtifactError::Disk(_))) => {
            failure(StatusCode::INSUFFICIENT_STORAGE, error)
        }
        Ok(Err(error)) => failure(StatusCode::FORBIDDEN, error),
        Err(error) => failure(StatusCode::INTERNAL_SERVER_ERROR, error),
    }
}

async fn apply(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    State(providers): State<Arc<ProviderHost>>,
    State(state): State<Arc<NodeState>>,
    Extension(caller): Extension<Caller>,
    request: Result<Json<ApplyRequest>, JsonRejection>,
) -> Response {
    let request = match request {
        Ok(Json(request)) => request,
        Err(error) => return failure(error.status(), error.body_text()),
    };
    match deployer.apply(&signer, &request, |app| caller.has_role(|role| role.covers(app))).await {
        Ok((app, mut notes)) => {
            notes.extend(deployer.overrides_of(&app));
            // A draft is not signed yet, and connecting to its backends uses the app's secrets.
            if caller.has_role(|role| role.covers(&app.name)) {
                notes.extend(providers.unresponsive_backends(&app).await);
            }
            let clock_off = state.mesh().and_then(|mesh| mesh.wrong_clock());
            notes.extend(
                clock_off
                    .map(|off| format!("{off}: correct the clock; see: wattle help wrong-clock")),
            );
            Json(ApplyReply { app: app.name, notes }).into_response()
        }
        Err(error) => apply_failure(&error),
    }
}

async fn remove(
    State(deployer): State<Arc<Deployer>>,
    Extension(signer): Extension<Signer>,
    Path(name): Path<String>,
) -> Response {
    let name: AppName = match name.parse() {
        Ok(name) => name,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };
    match deployer.remove(&signer, &name).await {
        Ok(notes) => Json(ApplyReply { app: name, notes }).into_response(),
        Err(error) => apply_failure(&error),
    }
}

async fn changes(
    State(state): State<Arc<NodeState>>,
    State(deployer): State<Arc<Deployer>>,
    Extension(caller): Extension<Caller>,
    Path(key): Path<String>,
) -> Response {
    match key.parse::<RecordKey>() {
        // Even a sealed secret is hidden from viewers.
        Ok(RecordKey::Secret(about))
            if caller.is_viewer()
                || state
                    .authorize(caller.requester(), &about.component.app, &DataUse::AnySite)
                    .is_err() =>
        {
            let why =
                format!("this needs the key or token of a deployer of `{}`", about.component.app);
            failure(StatusCode::FORBIDDEN, why)
        }
        Ok(key) => {
            let reply = history::history(&state, &deployer, &key).await;
            Json(caller.filter_history(&key, reply)).into_response()
        }
        Err(error) => failure(StatusCode::BAD_REQUEST, error),
    }
}

fn apply_failure(error: &ApplyError) -> Response {
    let status = match error {
        ApplyError::Manifest(_) | ApplyError::Component { .. } | ApplyError::Provider { .. } => {
            StatusCode::UNPROCESSABLE_ENTITY
        }
        ApplyError::RouteTaken { .. }
        | ApplyError::Private(_)
        | ApplyError::Hubs(_)
        | ApplyError::Https(_)
        | ApplyError::Store(_)
        | ApplyError::Release(_)
        | ApplyError::Changed { .. }
        | ApplyError::Unguarded(_)
        | ApplyError::NoSuchSite(_)
        | ApplyError::SiteByName { .. }
        | ApplyError::OfflinePilot(_)
        | ApplyError::AwaitsSite(_)
        | ApplyError::NotCounted(_) => StatusCode::CONFLICT,
        ApplyError::NoSuchApp(_) => StatusCode::NOT_FOUND,
        ApplyError::Node(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    failure(status, error)
}

async fn call(
    State(state): State<Arc<NodeState>>,
    State(router): State<Arc<CallRouter>>,
    Extension(caller): Extension<Caller>,
    request: Result<Json<CallRequest>, JsonRejection>,
) -> Response {
    let signed =
        |request: &mut CallRequest| (request.target.clone(), request.node, request.signed.take());
    let (request, signed) = match read_call(&state, &router, &caller, request, signed) {
        Ok(read) => read,
        Err(refused) => return *refused,
    };
    match router.call_for_operator(request, signed).await {
        Ok(result) => Json(CallReply { result }).into_response(),
        Err(error) => call_failure(error),
    }
}

/// Reads and authorizes a call request, and returns it with the operator's signature. `parts` returns its target and
/// node, and extracts the signature.
fn read_call<R>(
    state: &NodeState,
    router: &CallRouter,
    caller: &Caller,
    request: Result<Json<R>, JsonRejection>,
    parts: impl FnOnce(&mut R) -> (ComponentId, Option<NodeId>, Option<SignedCallRequest>),
) -> Result<(R, Option<SignedCall>), Box<Response>> {
    let Json(mut request) =
        request.map_err(|error| Box::new(failure(error.status(), error.body_text())))?;
    let (target, node, signed) = parts(&mut request);
    check_call(router, caller, &target)?;
    // Another node checks the signature of a call itself.
    if node.is_none_or(|node| node == state.id()) {
        state
            .authorize(caller.requester(), &target.app, &DataUse::Call(&target.name))
            .map_err(call_failure)?;
    }

    let signed = signed.map(SignedCallRequest::read).transpose();
    let signed = signed.map_err(|error| Box::new(failure(StatusCode::BAD_REQUEST, error)))?;
    Ok((request, signed))
}

/// Whether `caller` may call components of the target's app through this node.
fn check_call(
    router: &CallRouter,
    caller: &Caller,
    target: &ComponentId,
) -> Result<(), Box<Response>> {
    if caller.signs() && !caller.has_role(|role| role.operates(&target.app)) {
        let why = format!("this token does not belong to a deployer of `{}`", target.app);
        return Err(Box::new(failure(StatusCode::FORBIDDEN, why)));
    }
    if caller.signs() && router.refuses_remote_operators(target) {
        let why = "this node accepts operators' calls only through its own socket (rule: operator)";
        return Err(Box::new(call_failure(CallError::new(ErrorKind::NotAllowed, why))));
    }
    Ok(())
}

fn call_failure(error: CallError) -> Response {
    let status = StatusCode::from_u16(error.kind.http_status()).unwrap_or_default();
    (status, Json(ApiError::from(error))).into_response()
}

/// The node for which an operator must sign a call so that it can be made now.
async fn call_way(
    State(router): State<Arc<CallRouter>>,
    Path((app, component)): Path<(String, String)>,
) -> Response {
    let target: ComponentId = match format!("{app}/{component}").parse() {
        Ok(target) => target,
        Err(error) => return failure(StatusCode::BAD_REQUEST, error),
    };
    match router.to_be_signed(&target).await {
        Ok(way) => {
            let sign = way.map(|(mesh, to)| CallWay { mesh, to });
            Json(CallWayReply { sign }).into_response()
        }
        Err(error) => call_failure(error),
    }
}

fn ndjson(body: Body) -> Response {
    ([("content-type", "application/x-ndjson")], body).into_response()
}
