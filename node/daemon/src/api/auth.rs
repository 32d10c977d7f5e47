//! Authentication and authorization middleware of the API.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::Response;
use axum::{Extension, Router};
use futures::StreamExt as _;
use http_body_util::Limited;
use wattle_contracts::artifact::MAX_ARTIFACT;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::id::OperatorKey;
use wattle_contracts::trust::AccessToken;
use wattle_mesh_core::rights::Role;
use wattle_mesh_net::WallClock;
use wattle_node_base::state::NodeState;
use wattle_node_storage::audit::Audit;

use super::caller::{Caller, Needs};
use super::handlers::failure;
use super::hosts::{Hosts, Misdirected, check_no_origin};
use super::server::Peer;
use super::tcp::ConnectionSlot;
use super::uploads::{self, Uploads};

/// Maximum body size of a request without an artifact, in bytes.
const MAX_BODY: usize = 8 * 1024 * 1024;

/// Maximum body size of a command request, which carries standard input in Base64.
const MAX_COMMAND: usize = 24 * 1024 * 1024;

/// Interval at which the caller of a streamed response is authorized again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum logged length of a request, in characters.
const MAX_LOGGED_REQUEST_CHARS: usize = 120;

/// Rejects network requests that are not authenticated.
pub(super) struct AuthMiddleware {
    state: Arc<NodeState>,
    audit: Arc<Audit>,
    hosts: Hosts,
    uploads: Uploads,
}

/// The reason why a request is rejected.
struct Refusal {
    status: StatusCode,
    /// The operator whose token was presented, if that is proven.
    operator: Option<OperatorKey>,
    why: String,
}

impl Refusal {
    fn new(status: StatusCode, why: impl ToString) -> Self {
        Self { status, operator: None, why: why.to_string() }
    }
}

/// Admits the owner of the socket, and rejects requests from web pages.
pub(super) fn before_owner(app: Router) -> Router {
    app.layer(from_fn(pass_owner))
}

/// Admits members of the socket's group to the paths they may use, and rejects requests from web pages.
pub(super) fn before_group(app: Router) -> Router {
    app.layer(from_fn(pass_member))
}

impl AuthMiddleware {
    pub(super) fn new(state: Arc<NodeState>, audit: Arc<Audit>, hosts: Hosts) -> Self {
        Self { state, audit, hosts, uploads: Uploads::new() }
    }

    /// Wraps the routes of `app` in this middleware.
    pub(super) fn before(self: &Arc<Self>, app: Router) -> Router {
        app.layer(from_fn_with_state(Arc::clone(self), pass))
    }

    /// Authenticates and authorizes the caller of a request.
    fn check(&self, slot: &ConnectionSlot, request: &Request) -> Result<Caller, Refusal> {
        let headers = request.headers();
        self.hosts
            .check(request.uri(), headers)
            .map_err(|error| Refusal::new(status_of(&error), error))?;
        if slot.is_limited() {
            let why = "too many invalid tokens from this address; try again later";
            return Err(Refusal::new(StatusCode::TOO_MANY_REQUESTS, why));
        }
        let (key, role) = self.identify(headers).inspect_err(|refusal| {
            if refusal.status == StatusCode::UNAUTHORIZED {
                slot.count_invalid_token();
            }
        })?;
        let of = |status, why: String| Refusal { status, operator: Some(key), why };
        slot.mark_authenticated(key)
            .map_err(|error| of(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
        Needs::of(request.method(), request.uri().path())
            .check(&role)
            .map_err(|why| of(StatusCode::FORBIDDEN, why.to_string()))?;
        Ok(Caller::Operator { key, role })
    }

    /// Verifies the token, and returns its operator with their current role.
    fn identify(&self, headers: &HeaderMap) -> Result<(OperatorKey, Role), Refusal> {
        let refuse = |why: String| Refusal::new(StatusCode::UNAUTHORIZED, why);
        let Some(mesh) = self.state.mesh() else {
            let why = "this node is still starting";
            return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, why));
        };
        let token = bearer(headers).ok_or_else(|| {
            refuse(
                "no token was provided: create one (wattle access token) and pass it with --token"
                    .into(),
            )
        })?;
        let not_taken = |why: String| refuse(format!("invalid token: {why}"));
        let token = AccessToken::from_text(token).map_err(|error| not_taken(error.to_string()))?;
        token
            .verify(mesh.mesh_id(), self.state.id(), WallClock::default().now())
            .map_err(|error| not_taken(error.to_string()))?;
        let (key, rights) = (token.body.key, mesh.rights());
        let proven = |why: String| Refusal { operator: Some(key), ..not_taken(why) };
        let role = rights
            .role(&key)
            .ok_or_else(|| proven(format!("{key} is not an operator of this mesh (any more)")))?;
        // Without operators any member can declare, so no record says who may read.
        if !rights.has_operators() && role != Role::Authority {
            return Err(proven(
                "this mesh has no admin yet, so only tokens signed by the mesh key are accepted; \
                 add an admin (wattle access operator add --admin)"
                    .into(),
            ));
        }
        Ok((key, if token.body.read_only { Role::Viewer } else { role }))
    }

    /// Completes when the token of `caller` expires, or its operator's role is changed or removed.
    fn gone(
        self: &Arc<Self>,
        caller: Caller,
        token: Option<HeaderValue>,
    ) -> impl Future<Output = ()> + Send + 'static {
        let auth = Arc::clone(self);
        async move {
            let mut headers = HeaderMap::new();
            headers.extend(token.map(|token| (header::AUTHORIZATION, token)));
            let is_still = || match auth.identify(&headers) {
                Ok((key, role)) => Caller::Operator { key, role } == caller,
                Err(_) => false,
            };
            while is_still() {
                tokio::time::sleep(RECHECK_INTERVAL).await;
            }
        }
    }

    fn note_used(
        &self,
        caller: &Caller,
        slot: &ConnectionSlot,
        request: String,
        status: StatusCode,
    ) {
        let Caller::Operator { key, .. } = caller else { return };
        self.audit.note(AuditEvent::ApiUsed {
            operator: *key,
            from: slot.from().to_string(),
            request,
            status: status.as_u16(),
        });
    }
}

async fn pass_owner(mut request: Request, next: Next) -> Response {
    if let Err(error) = check_no_origin(request.headers()) {
        return failure(StatusCode::FORBIDDEN, error);
    }
    request.extensions_mut().insert(Caller::Owner);
    next.run(request).await
}

async fn pass_member(
    ConnectInfo(peer): ConnectInfo<Peer>,
    mut request: Request,
    next: Next,
) -> Response {
    if let Err(error) = check_no_origin(request.headers()) {
        return failure(StatusCode::FORBIDDEN, error);
    }
    let caller = Caller::on_this_machine(peer.user, rustix::process::geteuid().as_raw());
    if caller == Caller::Member {
        let needs = Needs::of(request.method(), request.uri().path());
        if let Err(why) = needs.check_member() {
            return failure(StatusCode::FORBIDDEN, why);
        }
    }
    request.extensions_mut().insert(caller);
    next.run(request).await
}

async fn pass(
    State(auth): State<Arc<AuthMiddleware>>,
    Extension(slot): Extension<Arc<ConnectionSlot>>,
    mut request: Request,
    next: Next,
) -> Response {
    let looks = matches!(*request.method(), Method::GET | Method::HEAD);
    let asked: String = format!("{} {}", request.method(), request.uri().path())
        .chars()
        .take(MAX_LOGGED_REQUEST_CHARS)
        .collect();
    let caller = match auth.check(&slot, &request) {
        Ok(caller) => caller,
        Err(Refusal { status, operator, why }) => {
            let response = rejection_response(status, &why);
            let from = slot.from().to_string();
            auth.audit.note(AuditEvent::ApiRefused { operator, from, request: asked, why });
            return response;
        }
    };
    let uploads = request.uri().path().starts_with("/v1/artifacts/");
    request.extensions_mut().insert(caller.clone());
    let token = request.headers().get(header::AUTHORIZATION).cloned();
    let limit = match request.uri().path() {
        _ if uploads => MAX_ARTIFACT,
        "/v1/commands" => MAX_COMMAND,
        // Its signed index bounds a bundle, which is not held in memory.
        "/v1/bundles/check" | "/v1/bundles/take" => usize::MAX,
        _ => MAX_BODY,
    };
    let request = request.map(|body| Body::new(Limited::new(body, limit)));
    let response = match (&caller, uploads) {
        (Caller::Operator { key, .. }, true) => {
            let upload = async {
                let _permit = auth.uploads.place(*key).await;
                next.run(request).await
            };
            tokio::select! {
                response = upload => response,
                () = tokio::time::sleep(uploads::UPLOAD_TIMEOUT) => {
                    rejection_response(StatusCode::REQUEST_TIMEOUT, "the artifact upload timed out")
                }
                () = auth.gone(caller.clone(), token.clone()) => {
                    rejection_response(StatusCode::UNAUTHORIZED, "this token is no longer valid")
                }
            }
        }
        _ => next.run(request).await,
    };
    // A draft changes nothing: the signed record arrives in a separate request.
    let status = response.status();
    if status == StatusCode::FORBIDDEN || (!looks && status != StatusCode::ACCEPTED) {
        auth.note_used(&caller, &slot, asked, status);
    }
    // A streamed response ends when the caller loses access.
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    let gone = auth.gone(caller, token);
    response.map(|body| Body::from_stream(body.into_data_stream().take_until(Box::pin(gone))))
}

fn status_of(error: &Misdirected) -> StatusCode {
    match error {
        Misdirected::NoHost => StatusCode::BAD_REQUEST,
        Misdirected::OtherHost(_) => StatusCode::MISDIRECTED_REQUEST,
        Misdirected::OtherOrigin(_) => StatusCode::FORBIDDEN,
    }
}

/// An error response that also closes the connection.
fn rejection_response(status: StatusCode, why: &str) -> Response {
    let mut response = failure(status, why);
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    if status == StatusCode::UNAUTHORIZED {
        headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

/// The bearer token of a request (RFC 6750, section 2.1), if there is exactly one.
fn bearer(headers: &HeaderMap) -> Option<&str> {
    let mut all = headers.get_all(header::AUTHORIZATION).iter();
    let (only, None) = (all.next()?, all.next()) else { return None };
    let (scheme, token) = only.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_bearer_token_is_accepted() {
        let shown = |values: &[&'static str]| {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(header::AUTHORIZATION, HeaderValue::from_static(value));
            }
            bearer(&headers).map(str::to_owned)
        };
        assert_eq!(shown(&["Bearer abc"]).as_deref(), Some("abc"));
        assert_eq!(shown(&["bearer  abc "]).as_deref(), Some("abc"));
        for other in [&[][..], &["abc"], &["Basic abc"], &["Bearer a", "Bearer b"]] {
            assert_eq!(shown(other), None, "{other:?}");
        }
    }
}
