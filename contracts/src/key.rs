//! Ed25519 keys (RFC 8032) and signing with `ring`. Every signed message starts with a prefix for
//! its purpose, so a signature made for one purpose is invalid for any other.

pub mod remembered;
mod weak;

use ring::rand::SystemRandom;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use serde::{Deserialize, Serialize};

use crate::credential::{Credential, CredentialError};

/// The purpose of a signature, which determines the prefix of the signed message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A node's certificate, signed by the mesh's authority.
    NodeCertificate,
    /// A replicated record, signed by its writer.
    Record,
    /// A statement that a node gossips about itself.
    SignedStatement,
    /// Relayed durable messages, signed by the publisher's node.
    Delivery,
    /// The receipt for such messages, signed by the node that handled them.
    Receipt,
    /// The head of a node's audit log.
    Audit,
    /// A relayed call, signed by the caller's node.
    Call,
    /// An invitation, signed by the mesh's authority.
    Invitation,
    /// An operator's access token for a node's API.
    Access,
    /// The proof that a client of a node's API holds a key.
    KeyProof,
    /// A call by an operator.
    OperatorCall,
    /// The right of a node to renew certificates, signed by the mesh's authority.
    Delegation,
    /// The renewal of a certificate, signed by a node that has that right.
    Renewal,
    /// A rotation of a node's key, signed by both keys.
    NodeKeyRotation,
    /// A rotation of the authority's key, signed by both keys.
    KeyRotation,
    /// A node's or operator's acceptance of an invitation, signed with its own key.
    Acceptance,
    /// The index of a bundle, signed by the node that has packed it.
    Bundle,
    /// A frame of durable messages in a bundle, signed by the node that holds them.
    CarriedMessages,
    /// The permission to deliver such messages, signed by the publisher's node.
    MessagePass,
}

impl Purpose {
    fn prefix(self) -> &'static [u8] {
        match self {
            Purpose::NodeCertificate => b"wattle paper v1\0",
            Purpose::Record => b"wattle record v1\0",
            Purpose::SignedStatement => b"wattle fact v1\0",
            Purpose::Delivery => b"wattle delivery v1\0",
            Purpose::Receipt => b"wattle receipt v1\0",
            Purpose::Audit => b"wattle audit v1\0",
            Purpose::Call => b"wattle call v1\0",
            Purpose::Invitation => b"wattle invitation v1\0",
            Purpose::Access => b"wattle access v1\0",
            Purpose::KeyProof => b"wattle key proof v1\0",
            Purpose::OperatorCall => b"wattle person v1\0",
            Purpose::Delegation => b"wattle delegation v1\0",
            Purpose::Renewal => b"wattle renewal v1\0",
            Purpose::NodeKeyRotation => b"wattle succession v1\0",
            Purpose::KeyRotation => b"wattle handover v1\0",
            Purpose::Acceptance => b"wattle acceptance v1\0",
            Purpose::Bundle => b"wattle bundle v1\0",
            Purpose::CarriedMessages => b"wattle carried messages v1\0",
            Purpose::MessagePass => b"wattle message pass v1\0",
        }
    }

    fn message(self, body: &[u8]) -> Vec<u8> {
        [self.prefix(), body].concat()
    }
}

/// An error from generating or parsing a key.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The operating system's random source failed.
    #[error("failed to generate a key: the system's random source is unavailable")]
    NoRandomness,
    /// The text or bytes are not a key.
    #[error("not a key: {0}")]
    Malformed(String),
    /// The text has no intact key.
    #[error(transparent)]
    Text(#[from] CredentialError),
}

/// A private Ed25519 key: a node's, a publisher's, an operator's, an invitation's or a mesh
/// authority's.
pub struct SigningKey {
    seed: [u8; 32],
    pair: Ed25519KeyPair,
}

impl SigningKey {
    /// A new key from the system's random source.
    pub fn generate() -> Result<Self, KeyError> {
        let mut seed = [0u8; 32];
        ring::rand::SecureRandom::fill(&SystemRandom::new(), &mut seed)
            .map_err(|_| KeyError::NoRandomness)?;
        Self::from_seed(seed)
    }

    /// The key with this 32-byte seed (RFC 8032, section 5.1.5).
    pub fn from_seed(seed: [u8; 32]) -> Result<Self, KeyError> {
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed)
            .map_err(|error| KeyError::Malformed(error.to_string()))?;
        Ok(Self { seed, pair })
    }

    /// Finds the form of [`SigningKey::to_text`] in `text`.
    pub fn from_text(text: &str) -> Result<Self, KeyError> {
        let line = Credential::PrivateKey.find(text)?;
        let encoded = line.trim_start_matches(Credential::PrivateKey.prefix());
        let bytes = bs58::decode(encoded)
            .with_check(None)
            .into_vec()
            .map_err(|error| KeyError::Malformed(format!("bad base58: {error}")))?;
        let seed = <[u8; 32]>::try_from(bytes.as_slice()).map_err(|_| {
            KeyError::Malformed(format!("expected 32 bytes, found {}", bytes.len()))
        })?;
        Self::from_seed(seed)
    }

    /// The text form that is kept in a file: base58 with a checksum, so that a damaged file is
    /// noticed when it is read and not when a signature fails.
    pub fn to_text(&self) -> String {
        let body = bs58::encode(self.seed).with_check().into_string();
        format!("{}{body}\n", Credential::PrivateKey.prefix())
    }

    /// The seed, for libraries that want the key in their own type.
    pub fn seed(&self) -> &[u8; 32] {
        &self.seed
    }

    /// The public half.
    pub fn public(&self) -> [u8; 32] {
        let mut bytes = [0u8; 32];
        for (to, from) in bytes.iter_mut().zip(self.pair.public_key().as_ref()) {
            *to = *from;
        }
        bytes
    }

    /// Signs `body` for `purpose`.
    pub fn sign(&self, purpose: Purpose, body: &[u8]) -> Signature {
        self.sign_raw(&purpose.message(body))
    }

    /// Signs bytes whose domain is fixed by another format.
    pub(crate) fn sign_raw(&self, message: &[u8]) -> Signature {
        let made = self.pair.sign(message);
        let mut bytes = [0u8; 64];
        for (to, from) in bytes.iter_mut().zip(made.as_ref()) {
            *to = *from;
        }
        Signature(bytes)
    }
}

impl std::fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SigningKey(private)")
    }
}

/// An Ed25519 signature.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Signature(pub [u8; 64]);

impl Signature {
    /// Whether `public` signed `body` for `purpose`.
    pub fn verifies(&self, public: &[u8; 32], purpose: Purpose, body: &[u8]) -> bool {
        self.verifies_raw(public, &purpose.message(body))
    }

    pub(crate) fn verifies_raw(&self, public: &[u8; 32], message: &[u8]) -> bool {
        let check = || {
            !weak::is_weak(public)
                && UnparsedPublicKey::new(&ED25519, public).verify(message, &self.0).is_ok()
        };
        remembered::or_check(public, message, &self.0, check)
    }
}

impl std::fmt::Debug for Signature {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Signature({}..)", hex::encode(self.0.first_chunk::<4>().unwrap_or(&[0; 4])))
    }
}

impl Serialize for Signature {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&hex::encode(self.0))
        } else {
            serializer.serialize_bytes(&self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Signature {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        use serde::de::Error as _;
        let bytes = if deserializer.is_human_readable() {
            hex::decode(String::deserialize(deserializer)?).map_err(D::Error::custom)?
        } else {
            Vec::<u8>::deserialize(deserializer)?
        };
        <[u8; 64]>::try_from(bytes.as_slice())
            .map(Signature)
            .map_err(|_| D::Error::custom("a signature must have 64 bytes"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_round_trips_through_text_and_a_damaged_one_is_refused() {
        let key = SigningKey::from_seed([7; 32]).unwrap();
        let text = key.to_text();
        assert_eq!(SigningKey::from_text(&text).unwrap().public(), key.public());
        let damaged = text.replacen('a', "b", 1).replacen('3', "4", 1);
        if damaged != text {
            assert!(SigningKey::from_text(&damaged).is_err());
        }
        assert!(SigningKey::from_text("").is_err());
        assert!(SigningKey::from_text("ssh-ed25519 AAAA").is_err());
    }

    #[test]
    fn a_signature_is_invalid_for_another_purpose() {
        let key = SigningKey::from_seed([1; 32]).unwrap();
        let signature = key.sign(Purpose::Record, b"body");
        assert!(signature.verifies(&key.public(), Purpose::Record, b"body"));
        assert!(!signature.verifies(&key.public(), Purpose::SignedStatement, b"body"));
        assert!(!signature.verifies(&key.public(), Purpose::Record, b"bodY"));
    }
}
