//! The admission handshake, which two nodes complete before they exchange anything else.
//!
//! It has five messages. The dialler proves that it knows the mesh's id. If that proof is valid, the listener does
//! the same. If that one is valid too, the dialler presents its certificate. If it is valid, the listener presents
//! its own. Finally the dialler confirms the admission. Sending the next message implies that the previous one was
//! accepted. A refusal can replace any message, and ends the handshake.
//!
//! Certificates and other details of the mesh are therefore visible only to peers that know the
//! mesh's id. Any other peer gets one fixed response.

use ring::hmac;
use serde::{Deserialize, Serialize};

use super::reasons::Reason;
use crate::id::{CellName, MeshId, NodeId};
use crate::trust::NodeCertificate;

/// The maximum message length until the peer has proven that it knows the mesh's id, in bytes. A
/// proof takes 36 bytes and a refusal one line. An outsider can't make a node read more.
pub const MAX_PROOF_BYTES: usize = 256;

/// The maximum message length after that, in bytes. A peer without a certificate can't make a node read more.
pub const MAX_HELLO_BYTES: usize = 8192;

/// The domain separator of the proof.
const DOMAIN: &[u8] = b"wattle knock v1\0";

/// A message of the admission handshake.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdmissionMessage {
    /// The last message: the peer is a member of this mesh.
    Admitted,
    /// The peer is refused, and the connection is then closed. Versions before 5 can also read
    /// these first two variants.
    Refused {
        /// The reason, for the refused peer's log. It is [`Reason::NotOfThisMesh`] until the peer
        /// has proven that it knows the mesh's id, and never contains that id.
        reason: String,
    },
    /// The first message of each side.
    MeshIdProof(MeshIdProof),
    /// The sender's identity. Sent only to a peer whose proof was valid.
    Hello(Box<Hello>),
}

/// Proves that the sender knows the mesh's id, without revealing the id to a peer that does not.
///
/// The token is valid only between these two nodes and in this direction. It is not a credential: anyone with the
/// mesh's id can create one, and can test whether a node belongs to that mesh. Only the certificate admits a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshIdProof {
    /// [`super::VERSION`] of the sender.
    pub version: u16,
    /// HMAC-SHA-256 (RFC 2104) over the TLS-authenticated ids of sender and receiver, keyed with the mesh's id.
    pub token: [u8; 32],
}

/// A node's identity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Its certificate, which names the mesh.
    pub certificate: NodeCertificate,
    /// The cell that it is in: it must be known before anything is gossiped.
    pub cell: CellName,
}

impl MeshIdProof {
    /// Creates the proof that `from` sends to `to` in `mesh`.
    pub fn new(mesh: MeshId, from: NodeId, to: NodeId) -> Self {
        let tag = hmac::sign(&key(mesh), &proof_input(from, to));
        let token = tag.as_ref().first_chunk().copied().unwrap_or_default();
        Self { version: super::VERSION, token }
    }

    /// Whether this is a valid proof from `from` to `to` for `mesh`. Runs in constant time.
    pub fn is_of(&self, mesh: MeshId, from: NodeId, to: NodeId) -> bool {
        hmac::verify(&key(mesh), &proof_input(from, to), &self.token).is_ok()
    }
}

impl AdmissionMessage {
    /// A refusal that reveals nothing about the mesh.
    pub fn unknown_mesh() -> Self {
        AdmissionMessage::Refused { reason: Reason::NotOfThisMesh.to_string() }
    }
}

fn key(mesh: MeshId) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, mesh.as_bytes())
}

fn proof_input(from: NodeId, to: NodeId) -> Vec<u8> {
    [DOMAIN, from.as_bytes().as_slice(), to.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::super::{VERSION, decode, encode};
    use super::*;

    fn node(byte: u8) -> NodeId {
        NodeId::from_bytes([byte; 32])
    }

    #[test]
    fn a_proof_is_good_for_one_mesh_one_pair_of_nodes_and_one_direction() {
        let (mesh, other) = (MeshId::from_bytes([3; 32]), MeshId::from_bytes([4; 32]));
        let proof = MeshIdProof::new(mesh, node(1), node(2));
        assert!(proof.is_of(mesh, node(1), node(2)));
        assert!(!proof.is_of(other, node(1), node(2)));
        assert!(!proof.is_of(mesh, node(2), node(1)));
        assert!(!proof.is_of(mesh, node(5), node(2)));
        assert!(!proof.is_of(mesh, node(1), node(5)));
        let empty = MeshIdProof { token: [0; 32], ..proof.clone() };
        assert!(!empty.is_of(mesh, node(1), node(2)));
        // The token does not cover the version, so a member can be told about a version mismatch.
        assert!(MeshIdProof { version: 99, ..proof }.is_of(mesh, node(1), node(2)));
    }

    /// The format on the wire, in this version and every later one.
    #[test]
    fn the_encoding_of_proofs_and_refusals_is_stable() {
        let proof = MeshIdProof::new(MeshId::from_bytes([3; 32]), node(1), node(2));
        let token = "ecd5270f4a39a731178321a0bca18c52a5a8459ca6baf11283d84c33a92c5233";
        let bytes =
            encode(&AdmissionMessage::MeshIdProof(MeshIdProof { version: 5, ..proof })).unwrap();
        assert_eq!(hex::encode(&bytes), format!("0205{token}"));
        let bytes = encode(&AdmissionMessage::unknown_mesh()).unwrap();
        assert_eq!(hex::encode(&bytes), format!("0110{}", hex::encode("not of this mesh")));
        assert_eq!(encode(&AdmissionMessage::Admitted).unwrap(), [0]);
        assert_eq!(decode(&bytes), Ok(AdmissionMessage::unknown_mesh()));
    }

    #[test]
    fn a_proof_is_short_and_does_not_name_the_mesh() {
        let mesh = MeshId::from_bytes([3; 32]);
        let proof = MeshIdProof { version: u16::MAX, ..MeshIdProof::new(mesh, node(1), node(2)) };
        let bytes = encode(&AdmissionMessage::MeshIdProof(proof)).unwrap();
        assert!(bytes.len() <= MAX_PROOF_BYTES, "{}", bytes.len());
        assert!(!bytes.windows(32).any(|part| part == mesh.as_bytes()));
        assert_eq!(MeshIdProof::new(mesh, node(1), node(2)).version, VERSION);
    }
}
