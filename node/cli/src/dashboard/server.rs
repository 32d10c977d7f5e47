//! The dashboard's HTTP server. It listens only on loopback, for a few browsers.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use axum::body::Body;
use axum::extract::{Path, Query, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::{Stream, StreamExt as _};
use http::{HeaderName, HeaderValue, StatusCode, Uri, header};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use wattle_contracts::id::{AppName, ComponentId};

use super::files::{self, PageFile};
use super::guard::Guard;
use super::merge_patch::difference;
use super::sites::site_of;
use super::source::{MeshSource, SiteTopic, SourceError, in_time};
use super::watcher::Watcher;

/// Maximum number of connections; further ones wait. A browser opens six per server.
const MAX_CONNECTIONS: usize = 64;

/// Timeout for the head of each request. It also closes idle connections.
const REQUEST_HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Pause after a failure to accept a connection, which usually means a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Forbids resources from other origins, inline scripts and styles, and framing.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                                       connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                                       require-trusted-types-for 'script'; trusted-types 'none'";

/// The read-only API paths that the dashboard may query.
const QUESTIONS: &[&str] = &["/v1/links", "/v1/outbox", "/v1/outbox/parked", "/v1/sites"];

/// The prefix of the path of an app's history, which the dashboard may query too.
const APP_HISTORY: &str = "/v1/history/app/";

/// Serves the dashboard.
pub(crate) struct PageServer {
    listener: TcpListener,
    address: SocketAddr,
    shared: Arc<Shared>,
}

struct Shared {
    source: Arc<dyn MeshSource>,
    guard: Guard,
    watcher: Watcher,
}

impl PageServer {
    /// Listens on `address`, for a dashboard that shows the data of `source`.
    pub(crate) async fn bind(address: SocketAddr, source: Arc<dyn MeshSource>) -> Result<Self> {
        let listener = TcpListener::bind(address).await.with_context(|| {
            format!("can't serve the dashboard on {address}; choose another port with --port")
        })?;
        let address = listener.local_addr()?;
        let (guard, watcher) = (Guard::new(address)?, Watcher::new(Arc::clone(&source)));
        Ok(Self { listener, address, shared: Arc::new(Shared { source, guard, watcher }) })
    }

    /// The links that open the dashboard. Each works once, and is followed by a new one.
    pub(crate) fn links(&self) -> impl Stream<Item = String> + Send + use<> {
        let (address, tokens) = (self.address, self.shared.guard.links());
        futures::stream::unfold((tokens, true), move |(mut tokens, is_first)| async move {
            if !is_first {
                tokens.changed().await.ok()?;
            }
            // A URL fragment is not sent to the server, and so appears in no log.
            let link = format!("http://{address}/#link={}", *tokens.borrow_and_update());
            Some((link, (tokens, false)))
        })
    }

    /// Serves until the future is dropped.
    pub(crate) async fn serve(self) {
        let Self { listener, shared, .. } = self;
        tokio::join!(accept(listener, router(Arc::clone(&shared))), shared.watcher.run());
    }
}

async fn accept(listener: TcpListener, app: Router) {
    let places = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let place = Arc::clone(&places).acquire_owned().await;
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let app = app.clone();
        tokio::spawn(async move {
            let _held = place;
            if let Err(error) = converse(stream, app).await {
                tracing::debug!(%error, "a dashboard connection failed");
            }
        });
    }
}

async fn converse(stream: TcpStream, app: Router) -> Result<(), hyper::Error> {
    // Send small responses without delay.
    let _ = stream.set_nodelay(true);
    http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_HEAD_TIMEOUT)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(app))
        .await
}

fn router(shared: Arc<Shared>) -> Router {
    let questions = Router::new()
        .route("/summary", get(summary))
        .route("/logs", get(logs_here))
        .route("/logs/{app}", get(logs))
        .route("/audit", get(audit))
        .route("/site/{topic}", get(site))
        .route("/v1/{*path}", get(ask))
        .layer(from_fn_with_state(Arc::clone(&shared), check_session));
    Router::new()
        .merge(questions)
        .route("/session", post(begin_session))
        .fallback(file)
        .layer(from_fn_with_state(Arc::clone(&shared), check_origin))
        .with_state(shared)
}

async fn check_origin(State(shared): State<Arc<Shared>>, request: Request, next: Next) -> Response {
    let mut response = match shared.guard.check_origin(request.headers()) {
        Ok(()) => next.run(request).await,
        Err(error) => error.into_response(),
    };
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn check_session(
    State(shared): State<Arc<Shared>>,
    request: Request,
    next: Next,
) -> Response {
    match shared.guard.check_session(request.headers()) {
        Ok(()) => next.run(request).await,
        Err(error) => error.into_response(),
    }
}

async fn file(uri: Uri) -> Response {
    match files::find(uri.path().trim_start_matches('/')) {
        Some(PageFile { content_type, bytes, .. }) => {
            ([(header::CONTENT_TYPE, *content_type)], *bytes).into_response()
        }
        None => not_found(),
    }
}

fn not_found() -> Response {
    SourceError { status: StatusCode::NOT_FOUND, why: "the dashboard has no such path".into() }
        .into_response()
}

async fn begin_session(State(shared): State<Arc<Shared>>, request: Request) -> Response {
    match shared.guard.begin_session(request.headers()) {
        Ok(session) => Json(json!({ "session": session })).into_response(),
        Err(error) => error.into_response(),
    }
}

async fn summary(State(shared): State<Arc<Shared>>) -> Response {
    lines(changes(shared.watcher.subscribe()).map(Ok))
}

/// The whole summary, followed by a patch for each change.
fn changes(summary: watch::Receiver<Arc<Value>>) -> impl Stream<Item = Value> + Send {
    futures::stream::unfold((summary, Arc::new(Value::Null)), |(mut summary, sent)| async move {
        loop {
            let now = Arc::clone(&summary.borrow_and_update());
            if let Some(change) = difference(&sent, &now) {
                return Some((change, (summary, now)));
            }
            summary.changed().await.ok()?;
        }
    })
}

async fn logs_here(State(shared): State<Arc<Shared>>) -> Response {
    lines(shared.source.logs(None))
}

async fn logs(State(shared): State<Arc<Shared>>, Path(app): Path<String>) -> Response {
    match app.parse::<AppName>() {
        Ok(app) => lines(shared.source.logs(Some(app))),
        Err(error) => {
            SourceError { status: StatusCode::BAD_REQUEST, why: error.to_string() }.into_response()
        }
    }
}

async fn audit(State(shared): State<Arc<Shared>>) -> Response {
    answer(shared.source.audit().await)
}

/// The query of a request about a site. Its key may be any text, such as `..`, so it is not part of the path.
#[derive(Deserialize)]
struct SiteQuery {
    key: String,
}

async fn site(
    State(shared): State<Arc<Shared>>,
    Path(topic): Path<SiteTopic>,
    Query(SiteQuery { key }): Query<SiteQuery>,
) -> Response {
    answer(in_time(shared.source.site(site_of(&key), topic)).await)
}

async fn ask(State(shared): State<Arc<Shared>>, uri: Uri) -> Response {
    let path = uri.path();
    let is_app = |name: &str| name.parse::<AppName>().is_ok();
    if QUESTIONS.contains(&path) || path.strip_prefix(APP_HISTORY).is_some_and(is_app) {
        answer(in_time(shared.source.ask(path)).await)
    } else if let Some(store) = uri.query().and_then(|query| query.strip_prefix("store="))
        && path == "/v1/stores"
        && store.parse::<ComponentId>().is_ok()
    {
        answer(in_time(shared.source.ask(&format!("{path}?store={store}"))).await)
    } else {
        not_found()
    }
}

fn answer(answer: Result<Value, SourceError>) -> Response {
    answer.map(Json).into_response()
}

/// Streams the values as JSON lines. An error is the last line.
fn lines(values: impl Stream<Item = Result<Value, SourceError>> + Send + 'static) -> Response {
    let line = |value: Result<Value, SourceError>| {
        let value = value.unwrap_or_else(|error| json!({ "error": error.why }));
        Ok::<_, Infallible>(format!("{value}\n"))
    };
    let body = Body::from_stream(values.map(line));
    ([(header::CONTENT_TYPE, "application/x-ndjson")], body).into_response()
}

impl IntoResponse for SourceError {
    fn into_response(self) -> Response {
        #[derive(Serialize)]
        struct Refusal {
            error: String,
        }
        (self.status, Json(Refusal { error: self.why })).into_response()
    }
}
