//! The `Authorization` header: a token, or the proof of a key.
//!
//! On a socket, the client first only offers its key. A node of a hardened mesh responds with a challenge, and the client
//! repeats the request with the proof. Any other node ignores the offer.

use std::sync::{MutexGuard, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Response, StatusCode, header};
use hyper::body::Incoming;
use wattle_contracts::trust::{Audience, KeyProof, Token};
use wattle_contracts::wire;
use wattle_node_local::{data_dir, timestamp};

use super::{ApiTransport, Client, ClientError};

/// Decodes the part of an `Authorization` header that follows [`KeyProof::SCHEME`], without verifying it.
pub fn read_key_proof(text: &str) -> Option<KeyProof> {
    wire::decode(&STANDARD.decode(text).ok()?).ok()
}

impl Client {
    /// A client for somebody who has only an invitation. The node lets it do nothing but accept that.
    pub fn invited(transport: ApiTransport, invitation: Token) -> Self {
        Self { invitation: Some(Box::new(invitation)), ..Self::through(transport, None) }
    }

    /// The header's value. Only a request that `can_repeat` may provoke a challenge.
    pub(super) fn authorization(&self, can_repeat: bool) -> Result<Option<String>, ClientError> {
        match &self.transport {
            ApiTransport::Socket(_) => {
                Ok(self.socket_authorization().clone().filter(|_| can_repeat))
            }
            ApiTransport::Network { token: Some(token), .. } => Ok(Some(format!("Bearer {token}"))),
            ApiTransport::Network { node, .. } => self
                .prove(Audience::Network(*node))
                .map_err(|error| ClientError::Unsigned(format!("{error:#}"))),
        }
    }

    /// Signs the challenge in `response`. Returns whether there was one, so that the request is to be repeated.
    pub(super) fn meet_challenge(&self, response: &Response<Incoming>) -> bool {
        let is_socket = matches!(self.transport, ApiTransport::Socket(_));
        if !is_socket || response.status() != StatusCode::UNAUTHORIZED {
            return false;
        }
        let value = response.headers().get(header::WWW_AUTHENTICATE);
        let challenge = value.and_then(|it| it.to_str().ok()?.strip_prefix(KeyProof::SCHEME));
        let Some(challenge) = challenge else { return false };

        // Many requests need no key, so an unreadable one must not fail them.
        let proof = self.prove(Audience::Socket(challenge.trim())).unwrap_or_else(|error| {
            Self::notices().insert(format!("{error:#}"));
            None
        });
        *self.socket_authorization() = proof;
        true
    }

    fn prove(&self, audience: Audience<'_>) -> anyhow::Result<Option<String>> {
        let key = match (&self.invitation, &self.operator_key) {
            (Some(token), _) => token.key()?,
            (None, Some(path)) => data_dir::read_key(path)?,
            (None, None) => return Ok(None),
        };

        let mut proof = KeyProof::sign(&key, audience, timestamp::now())?;
        proof.invitation = self.invitation.as_ref().map(|token| Box::new(token.invitation.clone()));
        Ok(Some(format!("{} {}", KeyProof::SCHEME, STANDARD.encode(wire::encode(&proof)?))))
    }

    fn socket_authorization(&self) -> MutexGuard<'_, Option<String>> {
        self.socket_authorization.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
