//! Authentication and authorization middleware of the remote API.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::{Extension, Router};
use http_body_util::Limited;
use wattle_contracts::artifact::MAX_ARTIFACT;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::id::OperatorKey;
use wattle_contracts::trust::Audience;
use wattle_mesh_core::rights::Role;
use wattle_node_base::state::NodeState;
use wattle_node_storage::audit::Audit;

use super::caller::Caller;
use super::credentials::ProvenKey;
use super::handlers::failure;
use super::hosts::{Hosts, Misdirected};
use super::rules::{Needs, RouteRule};
use super::tcp::ConnectionSlot;
use super::uploads::{self, Uploads};

/// Maximum body size of a request without an artifact, in bytes.
const MAX_BODY: usize = 8 * 1024 * 1024;

/// Maximum body size of a command request, which carries standard input in Base64.
const MAX_COMMAND: usize = 24 * 1024 * 1024;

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

impl AuthMiddleware {
    pub(super) fn new(state: Arc<NodeState>, audit: Arc<Audit>, hosts: Hosts) -> Self {
        Self { state, audit, hosts, uploads: Uploads::new() }
    }

    /// Wraps the routes of `app` in this middleware.
    pub(super) fn before(self: &Arc<Self>, app: Router) -> Router {
        app.layer(from_fn_with_state(Arc::clone(self), pass))
    }

    /// Authenticates and authorizes the caller of a request.
    fn check(
        &self,
        slot: &ConnectionSlot,
        request: &Request,
    ) -> Result<(ProvenKey, Role), Refusal> {
        let headers = request.headers();
        self.hosts
            .check(request.uri(), headers)
            .map_err(|error| Refusal::new(status_of(&error), error))?;
        if slot.is_limited() {
            let why = "too many invalid tokens from this address; try again later";
            return Err(Refusal::new(StatusCode::TOO_MANY_REQUESTS, why));
        }
        let needs = RouteRule::of(request.method(), request.uri().path()).network;
        let (proven, role) = self.identify(headers, needs).inspect_err(|refusal| {
            if refusal.status == StatusCode::UNAUTHORIZED {
                slot.count_invalid_token();
            }
        })?;
        let of = |status, why: String| Refusal { status, operator: Some(proven.key), why };
        slot.mark_authenticated(proven.key)
            .map_err(|error| of(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
        needs.check(&role).map_err(|why| of(StatusCode::FORBIDDEN, why.to_string()))?;
        Ok((proven, role))
    }

    /// Verifies the token or the proof, and returns its key with the current role.
    fn identify(
        &self,
        headers: &HeaderMap,
        needs: Needs<'_>,
    ) -> Result<(ProvenKey, Role), Refusal> {
        let Some(mesh) = self.state.mesh() else {
            let why = "this node is still starting";
            return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, why));
        };
        let rights = mesh.rights();
        let node = self.state.id();
        let proven = ProvenKey::of(headers, needs, Audience::Network(node), node, &rights)
            .map_err(|error| Refusal::new(StatusCode::UNAUTHORIZED, error))?;

        let refuse = |why: String| Refusal {
            status: StatusCode::UNAUTHORIZED,
            operator: Some(proven.key),
            why,
        };
        let role = proven.role(&self.state).map_err(|why| refuse(why.to_string()))?;
        // Without operators any member can declare, so no record says who may read.
        if !self.state.has_operators() && rights.role(&proven.key) != Some(Role::Authority) {
            return Err(refuse(
                "this mesh has no admin yet, so only tokens signed by the mesh key are accepted; \
                 add an admin (wattle access operator add --admin)"
                    .into(),
            ));
        }
        Ok((proven, role))
    }
}

/// The method and path of a request, for the audit log.
pub(super) fn logged_request(request: &Request) -> String {
    let line = format!("{} {}", request.method(), request.uri().path());
    line.chars().take(MAX_LOGGED_REQUEST_CHARS).collect()
}

async fn pass(
    State(auth): State<Arc<AuthMiddleware>>,
    Extension(slot): Extension<Arc<ConnectionSlot>>,
    mut request: Request,
    next: Next,
) -> Response {
    let looks = matches!(*request.method(), Method::GET | Method::HEAD);
    let asked = logged_request(&request);
    let (proven, role) = match auth.check(&slot, &request) {
        Ok(caller) => caller,
        Err(Refusal { status, operator, why }) => {
            let response = rejection_response(status, &why);
            let from = slot.from().to_string();
            auth.audit.note(AuditEvent::ApiRefused { operator, from, request: asked, why });
            return response;
        }
    };
    let uploads = request.uri().path().starts_with("/v1/artifacts/");
    request.extensions_mut().insert(Caller::Operator { key: proven.key, role: role.clone() });
    let limit = match request.uri().path() {
        _ if uploads => MAX_ARTIFACT,
        "/v1/commands" => MAX_COMMAND,
        // Its signed index bounds a bundle, which is not held in memory.
        "/v1/bundles/check" | "/v1/bundles/take" => usize::MAX,
        _ => MAX_BODY,
    };
    let request = request.map(|body| Body::new(Limited::new(body, limit)));
    let response = if uploads {
        let upload = async {
            let _permit = auth.uploads.place(proven.key).await;
            next.run(request).await
        };
        tokio::select! {
            response = upload => response,
            () = tokio::time::sleep(uploads::UPLOAD_TIMEOUT) => {
                rejection_response(StatusCode::REQUEST_TIMEOUT, "the artifact upload timed out")
            }
            () = proven.lapsed(Arc::clone(&auth.state), role.clone()) => {
                rejection_response(StatusCode::UNAUTHORIZED, "this token is no longer valid")
            }
        }
    } else {
        next.run(request).await
    };
    // A draft changes nothing: the signed record arrives in a separate request.
    let status = response.status();
    if status == StatusCode::FORBIDDEN || (!looks && status != StatusCode::ACCEPTED) {
        auth.audit.note(AuditEvent::ApiUsed {
            operator: proven.key,
            from: slot.from().to_string(),
            request: asked,
            status: status.as_u16(),
        });
    }
    proven.limit(Arc::clone(&auth.state), role, response)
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
