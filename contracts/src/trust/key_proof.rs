//! The proof that a client of a node's API holds a key. The command line creates it by itself, for one recipient.
//!
//! A compromised node must gain nothing by receiving one. Over the network, TLS proves the node's id, so the proof names
//! that id. On a socket, a node could state any id. There the proof names a random challenge instead, which an honest node
//! reveals only on its own socket.

use serde::{Deserialize, Serialize};

use super::{Invitation, NodeCertificate, UnixMillis};
use crate::id::{NodeId, OperatorKey};
use crate::key::{Purpose, Signature, SigningKey};
use crate::wire::{self, WireError};

/// The only place at which a [`KeyProof`] is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Audience<'a> {
    /// The socket that has issued this challenge.
    Socket(&'a str),
    /// The remote API of this node.
    Network(NodeId),
}

/// A key's signature of an [`Audience`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyProof {
    /// The public key.
    pub key: OperatorKey,
    /// The invitation that the key belongs to, for somebody who is not an operator yet.
    pub invitation: Option<Box<Invitation>>,
    at: UnixMillis,
    signature: Signature,
}

impl KeyProof {
    /// Its scheme in the `Authorization` and `WWW-Authenticate` headers.
    pub const SCHEME: &str = "Wattle-Key";

    /// Signs a proof at the time `at`.
    pub fn sign(
        key: &SigningKey,
        audience: Audience<'_>,
        at: UnixMillis,
    ) -> Result<Self, WireError> {
        let signature = key.sign(Purpose::KeyProof, &wire::encode(&(audience, at))?);
        Ok(Self { key: OperatorKey::from_bytes(key.public()), invitation: None, at, signature })
    }

    /// Whether its key has signed it for `audience`.
    pub fn is_for(&self, audience: Audience<'_>) -> bool {
        wire::encode(&(audience, self.at)).is_ok_and(|bytes| {
            self.signature.verifies(self.key.as_bytes(), Purpose::KeyProof, &bytes)
        })
    }

    /// Whether it was signed at about the time `now`.
    pub fn is_fresh(&self, now: UnixMillis) -> bool {
        u128::from(now.0.abs_diff(self.at.0)) <= NodeCertificate::CLOCK_TOLERANCE.as_millis()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_is_valid_only_for_its_audience_key_and_time() {
        let key = SigningKey::from_seed([3; 32]).unwrap();
        let node = |byte| Audience::Network(NodeId::from_bytes([byte; 32]));
        let audiences = [Audience::Socket("a"), Audience::Socket("b"), node(1), node(2)];

        for signed in audiences {
            let proof = KeyProof::sign(&key, signed, UnixMillis(0)).unwrap();
            for shown in audiences {
                assert_eq!(proof.is_for(shown), shown == signed);
            }

            assert!(proof.is_fresh(UnixMillis(60_000)) && !proof.is_fresh(UnixMillis(3_600_000)));
            assert!(!KeyProof { at: UnixMillis(1), ..proof.clone() }.is_for(signed));
            assert!(!KeyProof { key: OperatorKey::from_bytes([8; 32]), ..proof }.is_for(signed));
        }
    }
}
