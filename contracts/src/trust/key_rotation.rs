//! Rotation of the authority's key. The old and the new key both sign the rotation. The mesh keeps
//! its id, which is the first key.
//!
//! Everything that a later key signs carries the chain that leads to that key, so a node can verify
//! it without having heard of the rotation.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{UnixMillis, retained_digest};
use crate::credential::{Credential, CredentialError};
use crate::id::{AuthorityKey, Digest, Fingerprint, MeshId};
use crate::key::{Purpose, Signature, SigningKey};
use crate::wire::{self, WireError};

/// The signed contents of a key rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRotationBody {
    /// The key that was the authority's.
    pub former: AuthorityKey,
    /// The key that is the authority's from now on.
    pub successor: AuthorityKey,
    /// The time of the rotation.
    pub issued: UnixMillis,
    /// The time until which certificates, invitations and renewal rights signed by the old key are accepted.
    pub until: UnixMillis,
    /// The digest of the list of the old key's retained records ([`retained_digest`]).
    #[serde(rename = "kept")]
    pub retained: Digest,
}

/// A self-certifying rotation of the authority's key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRotation {
    /// The signed contents of a key rotation.
    pub body: KeyRotationBody,
    by_former: Signature,
    by_successor: Signature,
}

/// The reason that a key is not the key of a mesh's authority.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyRotationError {
    /// One of the two keys did not sign the rotation for this mesh.
    #[error("{0} did not sign the key rotation from {2} to {1} for this mesh")]
    BadSignature(AuthorityKey, AuthorityKey, AuthorityKey),
    /// A rotation does not start from the key at which the previous one ended.
    #[error("{named} replaces {former}, which is not the authority's key at that point")]
    Broken {
        /// The claimed old key.
        former: AuthorityKey,
        /// The new key.
        named: AuthorityKey,
    },
    /// The chain has too many rotations.
    #[error("the key of a mesh's authority can be rotated at most {max} times", max = KeyRotationChain::MAX)]
    TooMany,
    /// The chain leads to a different key.
    #[error("this is not the key of the mesh's authority, which is {0}")]
    OtherKey(AuthorityKey),
    /// The chain can't be encoded or decoded.
    #[error("the key rotations of the mesh's authority can't be read: {0}")]
    Malformed(String),
}

impl From<WireError> for KeyRotationError {
    fn from(error: WireError) -> Self {
        Self::Malformed(error.to_string())
    }
}

impl KeyRotation {
    fn verify(&self, mesh: MeshId) -> Result<(), KeyRotationError> {
        let KeyRotationBody { former, successor, .. } = self.body;
        let bytes = signed_bytes(mesh, &self.body)?;
        for (who, signature) in [(former, &self.by_former), (successor, &self.by_successor)] {
            if !signature.verifies(who.as_bytes(), Purpose::KeyRotation, &bytes) {
                return Err(KeyRotationError::BadSignature(who, successor, former));
            }
        }
        Ok(())
    }
}

/// The rotations that lead from a mesh's first key to the authority's current one, in order. Usually empty.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KeyRotationChain(Vec<KeyRotation>);

impl KeyRotationChain {
    /// The empty chain.
    pub const NONE: &'static Self = &Self(Vec::new());

    /// The maximum number of rotations. Each one makes every certificate and invitation longer.
    pub const MAX: usize = 8;

    /// Verifies the chain and returns the key that it leads to.
    pub fn authority(&self, mesh: MeshId) -> Result<AuthorityKey, KeyRotationError> {
        if self.0.len() > Self::MAX {
            return Err(KeyRotationError::TooMany);
        }
        let mut known = BTreeSet::from([first(mesh)]);
        let mut at = first(mesh);
        for rotation in &self.0 {
            let KeyRotationBody { former, successor: named, .. } = rotation.body;
            if former != at || !known.insert(named) {
                return Err(KeyRotationError::Broken { former, named });
            }
            rotation.verify(mesh)?;
            at = named;
        }
        Ok(at)
    }

    /// The key that the chain leads to, without verifying it.
    pub fn leads_to(&self, mesh: MeshId) -> AuthorityKey {
        self.0.last().map_or(first(mesh), |last| last.body.successor)
    }

    /// Iterates over the rotations, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &KeyRotation> {
        self.0.iter()
    }

    /// The latest rotation.
    pub fn last(&self) -> Option<&KeyRotation> {
        self.0.last()
    }

    /// The number of rotations.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the authority's key is its first one.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Signs on behalf of a mesh: the holder of its first key, or an [`Authority`].
pub trait AuthoritySigner {
    /// The mesh.
    fn mesh(&self) -> MeshId;
    /// The key.
    fn key(&self) -> &SigningKey;
    /// The rotation chain that leads to the key.
    fn key_rotations(&self) -> &KeyRotationChain;
}

impl AuthoritySigner for SigningKey {
    fn mesh(&self) -> MeshId {
        MeshId::from_bytes(self.public())
    }

    fn key(&self) -> &SigningKey {
        self
    }

    fn key_rotations(&self) -> &KeyRotationChain {
        KeyRotationChain::NONE
    }
}

/// The authority of a mesh, with its current key.
pub struct Authority {
    mesh: MeshId,
    key: SigningKey,
    key_rotations: KeyRotationChain,
}

impl AuthoritySigner for Authority {
    fn mesh(&self) -> MeshId {
        self.mesh
    }

    fn key(&self) -> &SigningKey {
        &self.key
    }

    fn key_rotations(&self) -> &KeyRotationChain {
        &self.key_rotations
    }
}

impl Authority {
    const PREFIX: &'static str = Credential::KeyRotations.prefix();

    /// The authority of a mesh whose key was never rotated.
    pub fn first(key: SigningKey) -> Self {
        Self {
            mesh: MeshId::from_bytes(key.public()),
            key,
            key_rotations: KeyRotationChain::default(),
        }
    }

    /// Rotates the authority's key. Certificates, invitations and renewal rights signed by the old
    /// key are accepted until `until`. Of its records, those in `retained` stay valid.
    pub fn rotate_key(
        &self,
        successor: SigningKey,
        issued: UnixMillis,
        until: UnixMillis,
        retained: &BTreeSet<Fingerprint>,
    ) -> Result<Self, KeyRotationError> {
        let body = KeyRotationBody {
            former: AuthorityKey::from_bytes(self.key.public()),
            successor: AuthorityKey::from_bytes(successor.public()),
            issued,
            until,
            retained: retained_digest(retained)?,
        };
        let bytes = signed_bytes(self.mesh, &body)?;
        let [by_former, by_successor] =
            [&self.key, &successor].map(|key| key.sign(Purpose::KeyRotation, &bytes));
        let mut key_rotations = self.key_rotations.clone();
        key_rotations.0.push(KeyRotation { body, by_former, by_successor });
        key_rotations.authority(self.mesh)?;
        Ok(Self { mesh: self.mesh, key: successor, key_rotations })
    }

    /// The text of the key file: the key, followed by its rotation chain.
    pub fn to_text(&self) -> Result<String, KeyRotationError> {
        let key = self.key.to_text();
        if self.key_rotations.is_empty() {
            return Ok(key);
        }
        let bytes = wire::encode(&(self.mesh, &self.key_rotations))?;
        let prefix = Self::PREFIX;
        Ok(format!("{key}{prefix}{}\n", bs58::encode(bytes).with_check().into_string()))
    }

    /// Parses the rotation chain that [`Authority::to_text`] wrote after `key`.
    pub fn from_text(key: SigningKey, text: &str) -> Result<Self, KeyRotationError> {
        let malformed = |why: String| KeyRotationError::Malformed(why);
        let line = match Credential::KeyRotations.find(text) {
            Ok(line) => line,
            Err(CredentialError::Missing(_) | CredentialError::OtherKind { .. }) => {
                return Ok(Self::first(key));
            }
            Err(error) => return Err(malformed(error.to_string())),
        };
        let bytes = bs58::decode(line.trim_start_matches(Self::PREFIX)).with_check(None).into_vec();
        let bytes = bytes.map_err(|error| malformed(format!("bad base58: {error}")))?;
        let (mesh, key_rotations): (MeshId, KeyRotationChain) = wire::decode(&bytes)?;
        let leads_to = key_rotations.authority(mesh)?;
        if leads_to.as_bytes() == &key.public() {
            Ok(Self { mesh, key, key_rotations })
        } else {
            Err(KeyRotationError::OtherKey(leads_to))
        }
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { mesh, key_rotations, .. } = self;
        let mut shown = f.debug_struct("Authority");
        shown.field("mesh", mesh).field("handovers", &key_rotations.len()).finish_non_exhaustive()
    }
}

/// The key that names the mesh.
fn first(mesh: MeshId) -> AuthorityKey {
    AuthorityKey::from_bytes(*mesh.as_bytes())
}

fn signed_bytes(mesh: MeshId, body: &KeyRotationBody) -> Result<Vec<u8>, WireError> {
    wire::encode(&(mesh, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

    fn key(number: u8) -> SigningKey {
        SigningKey::from_seed([number; 32]).unwrap()
    }

    fn public(number: u8) -> AuthorityKey {
        AuthorityKey::from_bytes(key(number).public())
    }

    fn rotated(numbers: &[u8]) -> Authority {
        let first = Authority::first(key(numbers[0]));
        numbers[1..].iter().fold(first, |authority, number| {
            authority.rotate_key(key(*number), NOW, NOW, &BTreeSet::new()).unwrap()
        })
    }

    #[test]
    fn a_chain_leads_from_the_mesh_to_its_present_key() {
        let authority = rotated(&[1, 2, 3]);
        let mesh = MeshId::from_bytes(key(1).public());
        assert_eq!(authority.mesh(), mesh);
        assert_eq!(authority.key_rotations().authority(mesh), Ok(public(3)));
        assert_eq!(KeyRotationChain::NONE.authority(mesh), Ok(public(1)));
        let other = MeshId::from_bytes(key(2).public());
        assert!(authority.key_rotations().authority(other).is_err());
    }

    #[test]
    fn a_chain_that_was_changed_is_refused() {
        let mesh = MeshId::from_bytes(key(1).public());
        let good = rotated(&[1, 2, 3]).key_rotations;
        for change in [
            |all: &mut Vec<KeyRotation>| all.reverse(),
            |all: &mut Vec<KeyRotation>| {
                all.remove(0);
            },
            |all: &mut Vec<KeyRotation>| all[1].by_former = all[1].by_successor,
            |all: &mut Vec<KeyRotation>| all[1].by_successor = all[1].by_former,
            |all: &mut Vec<KeyRotation>| all[0].body.until = UnixMillis(u64::MAX),
            |all: &mut Vec<KeyRotation>| all[0].body.retained = Digest::of(b"more"),
            |all: &mut Vec<KeyRotation>| all[1].body.successor = public(9),
            |all: &mut Vec<KeyRotation>| {
                *all = std::iter::repeat_n(all.clone(), 5).flatten().collect()
            },
        ] {
            let mut forged = good.clone();
            change(&mut forged.0);
            assert!(forged.authority(mesh).is_err(), "{forged:?}");
        }
        // A chain can't return to an earlier key.
        let back = rotated(&[1, 2]).rotate_key(key(1), NOW, NOW, &BTreeSet::new());
        assert!(matches!(back, Err(KeyRotationError::Broken { .. })), "{back:?}");
        let itself = rotated(&[1]).rotate_key(key(1), NOW, NOW, &BTreeSet::new());
        assert!(itself.is_err());
    }

    #[test]
    fn the_number_of_key_rotations_is_limited() {
        let numbers: Vec<u8> = (1..=9).collect();
        let last = rotated(&numbers);
        let one_more = last.rotate_key(key(10), NOW, NOW, &BTreeSet::new());
        assert!(matches!(one_more, Err(KeyRotationError::TooMany)), "{one_more:?}");
    }

    #[test]
    fn a_file_holds_the_key_and_its_rotation_chain() {
        for numbers in [&[1][..], &[1, 2], &[1, 2, 3]] {
            let authority = rotated(numbers);
            let text = authority.to_text().unwrap();
            let key = SigningKey::from_text(&text).unwrap();
            let read = Authority::from_text(key, &text).unwrap();
            assert_eq!(read.mesh(), authority.mesh());
            assert_eq!(read.key_rotations(), authority.key_rotations());
            assert_eq!(read.key().public(), authority.key().public());
            assert!(!format!("{read:?}").contains("seed"));
        }
        let text = rotated(&[1, 2]).to_text().unwrap();
        let other = Authority::from_text(key(3), &text);
        assert!(matches!(other, Err(KeyRotationError::OtherKey(_))), "{other:?}");
        let cut: String = text.chars().take(text.len() - 5).collect();
        assert!(Authority::from_text(key(2), &cut).is_err());
    }
}
