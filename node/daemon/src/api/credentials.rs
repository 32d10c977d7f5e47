//! Verification of the token or key that comes with a request.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::http::{HeaderMap, header};
use axum::response::Response;
use futures::StreamExt as _;
use wattle_contracts::id::{NodeId, OperatorKey};
use wattle_contracts::record::Revoked;
use wattle_contracts::trust::{
    AccessError, AccessToken, Audience, Invitation, Invited, KeyProof, NodeCertificate, UnixMillis,
};
use wattle_mesh_core::rights::{NoRole, Rights, Role};
use wattle_mesh_net::WallClock;
use wattle_node_api::read_key_proof;
use wattle_node_base::state::NodeState;

use super::rules::Needs;

/// Interval at which the caller of a streamed response is authorized again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A key whose holder has made a request, or has signed its token.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProvenKey {
    pub(super) key: OperatorKey,
    pub(super) is_read_only: bool,
    /// Whether it is the key of a valid invitation.
    is_invitation: bool,
    expires: Option<UnixMillis>,
}

/// The reason why a request proves no key.
#[derive(Debug, thiserror::Error)]
pub(super) enum CredentialError {
    #[error("no token was provided: create one (wattle access token) and pass it with --token")]
    Missing,
    #[error("invalid token: {0}")]
    Token(#[from] AccessError),
    #[error(
        "this mesh is hardened, so a token for all nodes can only read metrics: use your key without \
         --token, or create a token with: wattle access token --at {0}"
    )]
    ForAllNodes(NodeId),
    #[error("the proof of the key was not signed for this node")]
    Proof,
    #[error(
        "the clocks of this node and your machine differ too much; see: wattle help wrong-clock"
    )]
    Clock,
    #[error("the invitation has expired, was revoked, or is for another mesh: ask for a new one")]
    Invitation,
}

impl ProvenKey {
    /// Verifies the credential of a request that `needs` a role, and has reached the node `node` at `audience`.
    pub(super) fn of(
        headers: &HeaderMap,
        needs: Needs<'_>,
        audience: Audience<'_>,
        node: NodeId,
        rights: &Rights,
    ) -> Result<Self, CredentialError> {
        let now = WallClock::default().now();
        if let Some(text) = authorization(headers, "Bearer") {
            let token = AccessToken::from_text(text)?;
            token.verify(rights.mesh(), node, now)?;
            // Any node that has received such a token could present it here.
            if token.body.node.is_none() && rights.is_hardened() && needs != Needs::Monitor {
                return Err(CredentialError::ForAllNodes(node));
            }
            return Ok(Self {
                key: token.body.key,
                is_read_only: token.body.read_only,
                is_invitation: false,
                expires: Some(token.body.expires),
            });
        }

        let text = authorization(headers, KeyProof::SCHEME).ok_or(CredentialError::Missing)?;
        let proof = read_key_proof(text).filter(|proof| proof.is_for(audience));
        let proof = proof.ok_or(CredentialError::Proof)?;
        // A challenge needs no clock, so the socket works on a machine whose clock is wrong.
        if matches!(audience, Audience::Network(_)) && !proof.is_fresh(now) {
            return Err(CredentialError::Clock);
        }

        let invitation = proof.invitation.as_deref().filter(|_| needs == Needs::Invitation);
        if invitation.is_some_and(|it| !is_open_to(it, proof.key, rights, now)) {
            return Err(CredentialError::Invitation);
        }
        Ok(Self {
            key: proof.key,
            is_read_only: false,
            is_invitation: invitation.is_some(),
            expires: None,
        })
    }

    /// Its present role on this node.
    pub(super) fn role(&self, state: &NodeState) -> Result<Role, NoRole> {
        if self.is_invitation {
            return Ok(Role::Viewer);
        }
        let mesh = state.mesh().ok_or(NoRole::Unknown(self.key))?;
        let role = mesh.rights().role_at(self.key, &state.cell())?;
        Ok(if self.is_read_only { Role::Viewer } else { role })
    }

    /// Completes when its token expires, or it no longer has `role`.
    pub(super) async fn lapsed(self, state: Arc<NodeState>, role: Role) {
        while self.role(&state).is_ok_and(|present| present == role)
            && self.expires.is_none_or(|at| WallClock::default().now() < at)
        {
            tokio::time::sleep(RECHECK_INTERVAL).await;
        }
    }

    /// Makes a streamed response end once the right has [lapsed](Self::lapsed).
    pub(super) fn limit(self, state: Arc<NodeState>, role: Role, response: Response) -> Response {
        if response.body().size_hint().exact().is_some() {
            return response;
        }
        let lapsed = Box::pin(self.lapsed(state, role));
        response.map(|body| Body::from_stream(body.into_data_stream().take_until(lapsed)))
    }
}

/// Whether `invitation` has this `key`, and is valid for an operator. Its uses are counted when the record is checked.
fn is_open_to(invitation: &Invitation, key: OperatorKey, rights: &Rights, now: UnixMillis) -> bool {
    let body = &invitation.body;
    body.key.as_bytes() == key.as_bytes()
        && body.invited != Invited::Node
        && now <= body.expires.plus(NodeCertificate::CLOCK_TOLERANCE)
        && !rights.revoked(&Revoked::Invitation(body.key))
        && invitation.verify(rights.mesh()).is_ok()
}

/// The credential of a request, if there is exactly one, and it has this `scheme`.
fn authorization<'h>(headers: &'h HeaderMap, scheme: &str) -> Option<&'h str> {
    let mut all = headers.get_all(header::AUTHORIZATION).iter();
    let only = all.next()?;
    if all.next().is_some() {
        return None;
    }

    let (named, credential) = only.to_str().ok()?.split_once(' ')?;
    named.eq_ignore_ascii_case(scheme).then(|| credential.trim())
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn exactly_one_bearer_token_is_accepted() {
        let shown = |values: &[&'static str]| {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(header::AUTHORIZATION, HeaderValue::from_static(value));
            }
            authorization(&headers, "Bearer").map(str::to_owned)
        };
        assert_eq!(shown(&["Bearer abc"]).as_deref(), Some("abc"));
        assert_eq!(shown(&["bearer  abc "]).as_deref(), Some("abc"));
        for other in [&[][..], &["abc"], &["Basic abc"], &["Bearer a", "Bearer b"]] {
            assert_eq!(shown(other), None, "{other:?}");
        }
    }
}
