//! Routes one external request to the component for its host and path, or returns an error.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, stream};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, ORIGIN};
use http::uri::Authority;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::Incoming;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, ErrorKind, Source, TraceContext};
use wattle_contracts::http::DirectClient;
use wattle_contracts::id::{ComponentId, LabelCondition as _, LabelSelector};
use wattle_contracts::record::HttpRoute;
use wattle_node_base::state::NodeState;
use wattle_node_providers::http::http_message::error_response;
use wattle_node_providers::http::{grpc, http_client};
use wattle_runtime::{CallContext, HttpBody};

use super::forwarded::{self, Proxies};
use super::websocket::{self, WebSocketServer};
use super::{SiteGateway, request_head, well_known};
use crate::calls::CallRouter;
use crate::telemetry::{ActiveSpan, SpanKind, SpanStart, Tracer, http_method, trace_context};

/// Time after the start during which a request waits for its route, since the node may not have the declarations yet.
const STARTUP_ROUTE_WAIT: Duration = Duration::from_secs(3);

/// The handles with which the gateway answers a request.
pub(crate) struct RequestHandler {
    pub(crate) state: Arc<NodeState>,
    pub(crate) router: Arc<CallRouter>,
    pub(crate) site: Arc<SiteGateway>,
    pub(crate) tracer: Tracer,
    pub(crate) websockets: Arc<WebSocketServer>,
}

/// Answers a request, within `timeout` until the answer begins.
pub(super) async fn handle(
    handler: &RequestHandler,
    timeout: Duration,
    proxies: &Proxies,
    mut request: Request<Incoming>,
    client: DirectClient,
) -> Response<HttpBody> {
    let (is_head, version) = (request.method() == Method::HEAD, request.version());
    let is_grpc = version == Version::HTTP_2 && grpc::is_grpc(request.headers());
    let mut traced = TracedRequest::begin(&handler.tracer, proxies, &mut request, client);
    let mut response = respond(handler, timeout, proxies, request, client, &mut traced).await;
    let status = response.status();
    traced.end(status);
    if is_grpc {
        response = Box::pin(grpc::with_final_status(response)).await;
    } else if version != Version::HTTP_2 && grpc::is_grpc(response.headers()) {
        // A gRPC response has no idle timeout of its own, and HTTP/1 has no pings that would find a dead client.
        response = http_client::in_pace(response, Some(timeout));
    }
    let has_no_body =
        is_head || [StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&status);
    // Components may send a body anyway. Hyper drops it for HTTP/1, but an HTTP/2 client would abort.
    if has_no_body && version == Version::HTTP_2 {
        *response.body_mut() = HttpBody::empty();
        if status == StatusCode::NO_CONTENT {
            response.headers_mut().remove(CONTENT_LENGTH);
        }
    }
    response
}

async fn respond(
    handler: &RequestHandler,
    timeout: Duration,
    proxies: &Proxies,
    mut request: Request<Incoming>,
    client: DirectClient,
    traced: &mut TracedRequest,
) -> Response<HttpBody> {
    if let Some(request_head::Answer { status, text }) = request_head::answer(&request) {
        return text_response(status, text);
    }
    request_head::normalize(&mut request);
    let is_own = proxies.set_forwarded_headers(&mut request, client);
    if let Some(response) = well_known::answer(&handler.site, &request, is_own) {
        return response;
    }
    let outcome = match request_head::target(&request, forwarded::scheme(&request)) {
        Ok(target) => {
            *request.uri_mut() = target;
            let address =
                Some(client.address).filter(|address| !proxies.is_trusted_proxy(*address));
            route(handler, timeout, request, address, traced).await
        }
        Err(_) => Err(CallError::new(ErrorKind::NotLinked, "the request's target is malformed")),
    };
    outcome.unwrap_or_else(|error| {
        if is_own {
            tracing::debug!(%error, "a request failed");
            return error_response(&error);
        }
        // Hide from remote clients what runs here and why it fails.
        let id = format!("{:08x}", rand::random::<u32>());
        let trace_id = traced.id();
        match error.kind {
            ErrorKind::NotLinked => tracing::debug!(id, trace_id, %error, "a request failed"),
            _ => tracing::info!(id, trace_id, %error, "a request failed"),
        }
        error_response(&CallError::new(error.kind, format!("see the node's log for {id}")))
    })
}

/// A response with one line of text, or none.
pub(super) fn text_response(status: StatusCode, text: &str) -> Response<HttpBody> {
    let mut response = Response::new(HttpBody::empty());
    *response.status_mut() = status;
    if !text.is_empty() {
        *response.body_mut() = HttpBody::full(format!("{text}\n"));
        let plain = HeaderValue::from_static("text/plain; charset=utf-8");
        response.headers_mut().insert(CONTENT_TYPE, plain);
    }
    response
}

/// Passes a request to its component. `address` is the client's, unless it is a trusted proxy.
async fn route(
    handler: &RequestHandler,
    timeout: Duration,
    request: Request<Incoming>,
    address: Option<IpAddr>,
    traced: &mut TracedRequest,
) -> Result<Response<HttpBody>, CallError> {
    let host = request.uri().host().unwrap_or("");
    let path = request.uri().path();
    let mut desired = handler.state.desired();
    let any_node = |on: &LabelSelector| {
        let view = handler.state.view();
        view.is_ok_and(|view| view.nodes.values().any(|node| on.matches(&node.about.labels)))
    };
    while handler.state.uptime() < STARTUP_ROUTE_WAIT
        && desired.route(host, path, any_node).is_none()
    {
        tokio::time::sleep(Duration::from_millis(50)).await;
        desired = handler.state.desired();
    }
    let Some((route, target)) = desired.declared_route(host, path, any_node) else {
        let message = if desired.is_in_closed_site() {
            "this site is closed".into()
        } else {
            format!("no route for `{host}{path}`")
        };
        return Err(CallError::new(ErrorKind::NotLinked, message));
    };
    let mut context = CallContext::new(Source::Gateway, Instant::now() + timeout);
    context.trace = traced.context;
    traced.leads_to(target);
    if websocket::is_requested(request.headers()) {
        // Browsers always send the header. Any other client could forge it, so its absence is no reason to refuse.
        let own = origin_of(request.uri());
        let is_allowed =
            |origin: &HeaderValue| route.allows_origin(origin.to_str().unwrap_or_default(), &own);
        if !request.headers().get_all(ORIGIN).iter().all(is_allowed) {
            let text =
                "this page may not open a WebSocket here: it is not among the route's `origins`";
            return Ok(text_response(StatusCode::FORBIDDEN, text));
        }

        // Boxed, to keep the futures of other requests small.
        return Box::pin(handler.websockets.open(context, target, request, address)).await;
    }
    let (head, body) = request.into_parts();
    let body =
        if head.headers.contains_key(EXPECT) { invite(body).await } else { HttpBody::new(body) };
    let request = Request::from_parts(head, body);
    handler.router.http(context, target, request).await
}

/// The origin of a page at `target`, as browsers write it.
fn origin_of(target: &http::Uri) -> String {
    let scheme = target.scheme_str().unwrap_or("http");
    HttpRoute::format_origin(scheme, target.host().unwrap_or_default(), target.port_u16())
}

/// Triggers the `100 Continue` response for `expect: 100-continue`. Hyper sends it when the body is first polled, but
/// not once the response has begun, and some components respond first.
async fn invite(mut body: Incoming) -> HttpBody {
    let first = body.frame().now_or_never();
    // Let the connection run before the component, which may respond at once.
    tokio::task::yield_now().await;
    match first {
        None => HttpBody::new(body),
        Some(None) => HttpBody::empty(),
        Some(Some(first)) => {
            let frames = stream::iter([first]).chain(BodyStream::new(body));
            HttpBody::new(StreamBody::new(frames))
        }
    }
}

/// The trace of one request.
#[derive(Debug)]
struct TracedRequest {
    /// The context of the calls that are made for it.
    context: TraceContext,
    span: Option<ActiveSpan>,
}

impl TracedRequest {
    /// Decides whether the request is sampled, and passes the trace to the component in the headers.
    fn begin<B>(
        tracer: &Tracer,
        proxies: &Proxies,
        request: &mut Request<B>,
        client: DirectClient,
    ) -> Self {
        let mut said = trace_context::of(request.headers());
        // Otherwise any client could have all of its requests sampled.
        if !tracer.follows_proxies() || !proxies.is_trusted_proxy(client.address) {
            said.is_sampled = None;
        }
        let (context, span) = tracer.begin_trace(said, || span_start(request, client));
        trace_context::put(request.headers_mut(), &context);
        Self { context, span }
    }

    /// Records the component that serves the request.
    fn leads_to(&mut self, component: &ComponentId) {
        if let Some(span) = &mut self.span {
            span.set("wattle.app", component.app.to_string());
            span.set("wattle.component", component.to_string());
        }
    }

    /// The trace's id as text, if there is one.
    fn id(&self) -> Option<String> {
        let id = self.context.trace_id;
        (id != 0).then(|| format!("{id:032x}"))
    }

    /// Ends the span when the response head is ready.
    fn end(self, status: StatusCode) {
        let Some(mut span) = self.span else { return };
        span.set("http.response.status_code", status.as_u16());
        if status.is_server_error() {
            span.fail(status.as_str(), &status);
        }
        span.end();
    }
}

/// Starts the span of a request. The query is omitted, since it may contain secrets.
fn span_start<B>(request: &Request<B>, client: DirectClient) -> SpanStart {
    let method = http_method(request.method());
    let start = SpanStart::new(SpanKind::Server, method)
        .with("http.request.method", method)
        .with("url.scheme", if client.is_https { "https" } else { "http" })
        .with("url.path", request.uri().path())
        .with("client.address", client.address.to_string());
    let named = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    let named = named.and_then(|host| host.parse::<Authority>().ok());
    let host = named.as_ref().map(Authority::host).or(request.uri().host());
    match host {
        Some(host) => start.with("server.address", host),
        None => start,
    }
}
