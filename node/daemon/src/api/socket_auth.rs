//! Authentication and authorization middleware of the sockets. Whoever can open one needs no key, unless the mesh is
//! hardened and the [route's rule](RouteRule) asks for one.

use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use futures::StreamExt as _;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::id::OperatorKey;
use wattle_contracts::trust::{Audience, KeyProof};
use wattle_mesh_core::authorization::operators::DataDenial;
use wattle_node_base::state::NodeState;
use wattle_node_storage::audit::Audit;

use super::auth::logged_request;
use super::caller::Caller;
use super::credentials::{CredentialError, ProvenKey};
use super::handlers::failure;
use super::hosts::check_no_origin;
use super::rules::{Needs, RouteRule};
use super::server::Peer;

/// The origin of a request on a socket, in the audit log.
pub(crate) const FROM_SOCKET: &str = "socket";

/// Admits the requests on one socket.
pub(super) struct SocketAuth {
    state: Arc<NodeState>,
    audit: Arc<Audit>,
    is_for_group: bool,
    /// The random text that a client signs, so that its proof is worthless anywhere else.
    challenge: String,
}

impl SocketAuth {
    pub(super) fn new(state: Arc<NodeState>, audit: Arc<Audit>, is_for_group: bool) -> Self {
        Self { state, audit, is_for_group, challenge: format!("{:032x}", rand::random::<u128>()) }
    }

    /// Wraps the routes of `app` in this middleware.
    pub(super) fn before(self, app: Router) -> Router {
        app.layer(from_fn_with_state(Arc::new(self), pass))
    }

    /// Returns the key that a request proves, if the mesh is hardened, or else the response that ends the request.
    fn admit(
        &self,
        user: &Caller,
        rule: RouteRule<'_>,
        request: &Request,
    ) -> Result<Option<ProvenKey>, Box<Response>> {
        check_no_origin(request.headers()).map_err(|why| failure(StatusCode::FORBIDDEN, why))?;
        if *user == Caller::Member {
            rule.network.check_member().map_err(|why| failure(StatusCode::FORBIDDEN, why))?;
        }

        let rights = match self.state.mesh().map(|mesh| mesh.rights()) {
            Some(rights) if rights.is_hardened() => rights,
            None if rule.socket.is_some() => {
                return Err(failure(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "this node is still starting",
                )
                .into());
            }
            _ => return Ok(None),
        };

        let audience = Audience::Socket(&self.challenge);
        let proven = match ProvenKey::of(
            request.headers(),
            rule.network,
            audience,
            self.state.id(),
            &rights,
        ) {
            Ok(proven) => Some(proven),
            Err(CredentialError::Missing) => None,
            Err(CredentialError::Proof) => return Err(self.challenge().into()),
            Err(why) => return Err(self.refuse(None, request, why).into()),
        };
        // The rule of a question goes by the key alone, which would lift the limit of a read-only token.
        let Some(needs) = rule.socket else { return Ok(proven.filter(|it| !it.is_read_only)) };

        let proven = proven.ok_or_else(|| self.refuse(None, request, DataDenial::NoKey))?;
        let key = Some(proven.key);
        let role = proven.role(&self.state).map_err(|why| self.refuse(key, request, why))?;
        needs.check(&role).map_err(|why| self.refuse(key, request, why))?;
        Ok(Some(proven))
    }

    fn challenge(&self) -> Response {
        let challenge = format!("{} {}", KeyProof::SCHEME, self.challenge);
        let body = failure(StatusCode::UNAUTHORIZED, CredentialError::Proof);
        ([(header::WWW_AUTHENTICATE, challenge)], body).into_response()
    }

    fn refuse(
        &self,
        operator: Option<OperatorKey>,
        request: &Request,
        why: impl ToString,
    ) -> Response {
        self.audit.note(AuditEvent::ApiRefused {
            operator,
            from: FROM_SOCKET.into(),
            request: logged_request(request),
            why: why.to_string(),
        });
        failure(StatusCode::FORBIDDEN, why)
    }
}

async fn pass(
    State(auth): State<Arc<SocketAuth>>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    mut request: Request,
    next: Next,
) -> Response {
    let user = if auth.is_for_group {
        Caller::on_this_machine(peer.user, rustix::process::geteuid().as_raw())
    } else {
        Caller::Owner
    };
    let rule = RouteRule::of(request.method(), request.uri().path());
    let is_logged = rule.socket.is_some_and(|needs| needs != Needs::Viewer);

    let admitted = auth.admit(&user, rule, &request);
    let proven = match admitted {
        Ok(Some(proven)) => proven,
        Ok(None) => {
            request.extensions_mut().insert(user);
            return next.run(request).await;
        }
        Err(response) => {
            // A client that is still sending would miss the response.
            let mut body = request.into_body().into_data_stream();
            while let Some(Ok(_)) = body.next().await {}
            return *response;
        }
    };

    let role = proven.role(&auth.state).ok();
    let asked = logged_request(&request);
    request.extensions_mut().insert(Caller::Named { key: proven.key, role: role.clone() });
    let response = next.run(request).await;

    // A draft changes nothing: the signed record arrives in a separate request.
    if is_logged && response.status() != StatusCode::ACCEPTED {
        auth.audit.note(AuditEvent::ApiUsed {
            operator: proven.key,
            from: FROM_SOCKET.into(),
            request: asked,
            status: response.status().as_u16(),
        });
    }
    match role {
        Some(role) => proven.limit(Arc::clone(&auth.state), role, response),
        None => response,
    }
}
