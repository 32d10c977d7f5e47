//! The admission handshake: the dialler's and the listener's side of the exchange that
//! [`wattle_contracts::wire::AdmissionMessage`] describes.
//!
//! Neither side reveals anything about the mesh before the peer has proven that it already knows
//! the mesh. The driver executes each [`Step`] and verifies certificates.

use wattle_contracts::id::{MeshId, NodeId};
use wattle_contracts::wire::reasons::Reason;
use wattle_contracts::wire::{
    AdmissionMessage, Hello, MAX_HELLO_BYTES, MAX_PROOF_BYTES, MeshIdProof, NEWEST, VERSION,
};

/// The side of the connection that this node is on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionSide {
    /// The side that connects, and sends its proof first.
    Dialler,
    /// The side that accepts the connection.
    Listener,
}

/// The message that is expected from the peer next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    MeshIdProof,
    Hello,
    /// No message is expected while the peer's certificate is being verified.
    Verifying,
    Outcome,
    Done,
}

/// The driver's next action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Send this, then receive.
    Send(AdmissionMessage),
    /// Send this node's own certificate, then receive.
    SendCertificate,
    /// Receive from the peer: at most [`Admission::limit`] bytes, for [`Admission::received`].
    Receive,
    /// Verify the peer's certificate, and call [`Admission::certificate_verified`] if it is valid.
    VerifyCertificate(Box<Hello>),
    /// Both nodes are members: send the confirmation, which ends the handshake.
    SendAccepted,
    /// Both nodes are members, and the peer has confirmed it.
    Accepted,
    /// The peer refuses, for this reason.
    Rejected(String),
}

/// A failure of the handshake before the peer's certificate is verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HandshakeError {
    /// The peer does not know the mesh.
    #[error(
        "it does not know the id of this node's mesh: it belongs to another mesh, or to none; if it \
         should belong to this one, compare what `wattle node ls` prints first on both"
    )]
    UnknownMesh,
    /// The peer knows the mesh, but speaks an incompatible protocol version.
    #[error(
        "it speaks version {theirs} of the protocol, this node version {ours}: update the older one"
    )]
    Version {
        /// The peer's version.
        theirs: u16,
        /// This node's version.
        ours: u16,
    },
    /// The peer sent a message out of order.
    #[error("it sent an unexpected handshake message")]
    UnexpectedMessage,
}

impl HandshakeError {
    /// The error text from the peer's point of view, with the versions swapped.
    fn text_for_peer(self) -> String {
        match self {
            HandshakeError::Version { theirs, ours } => {
                HandshakeError::Version { theirs: ours, ours: theirs }.to_string()
            }
            HandshakeError::UnknownMesh => Reason::NotOfThisMesh.to_string(),
            HandshakeError::UnexpectedMessage => self.to_string(),
        }
    }
}

/// One side of one admission.
#[derive(Debug)]
pub struct Admission {
    mesh: MeshId,
    me: NodeId,
    them: NodeId,
    role: ConnectionSide,
    stage: Stage,
    /// Whether the peer has shown that it knows the mesh.
    knows: bool,
    /// The protocol version that a node of this mesh needs.
    needs: u16,
}

impl Admission {
    /// Starts a handshake between `me` and `them`, both authenticated by TLS.
    pub fn new(role: ConnectionSide, mesh: MeshId, me: NodeId, them: NodeId) -> Self {
        Self { mesh, me, them, role, stage: Stage::MeshIdProof, knows: false, needs: VERSION }
    }

    /// Sets the version that the mesh's records need. A peer that can't read it ends the handshake,
    /// and can report why.
    #[must_use]
    pub fn needing(self, needs: u16) -> Self {
        Self { needs, ..self }
    }

    /// Returns the first step.
    pub fn begin(&self) -> Step {
        match self.role {
            ConnectionSide::Dialler => Step::Send(self.proof()),
            ConnectionSide::Listener => Step::Receive,
        }
    }

    /// Maximum size of the next message, in bytes.
    pub fn limit(&self) -> usize {
        if self.knows { MAX_HELLO_BYTES } else { MAX_PROOF_BYTES }
    }

    /// Whether the peer has proven that it knows the mesh. Anything it sends before that is
    /// untrusted.
    pub fn peer_knows_mesh(&self) -> bool {
        self.knows
    }

    /// Handles a message from the peer. After an error, no further message is read.
    pub fn received(&mut self, said: AdmissionMessage) -> Result<Step, HandshakeError> {
        let stage = std::mem::replace(&mut self.stage, Stage::Done);
        match (stage, said) {
            (Stage::MeshIdProof, AdmissionMessage::Refused { reason })
                if self.role == ConnectionSide::Dialler =>
            {
                Ok(Step::Rejected(reason))
            }
            (Stage::Hello | Stage::Outcome, AdmissionMessage::Refused { reason }) => {
                Ok(Step::Rejected(reason))
            }
            (Stage::MeshIdProof, AdmissionMessage::MeshIdProof(proof)) => {
                self.check_proof(&proof)?;
                self.stage = Stage::Hello;
                Ok(match self.role {
                    ConnectionSide::Dialler => Step::SendCertificate,
                    ConnectionSide::Listener => Step::Send(self.proof()),
                })
            }
            (Stage::Hello, AdmissionMessage::Hello(hello)) => {
                self.stage = Stage::Verifying;
                Ok(Step::VerifyCertificate(hello))
            }
            (Stage::Outcome, AdmissionMessage::Admitted) => Ok(Step::Accepted),
            // The peer missed its chance to prove that it knows the mesh.
            (Stage::MeshIdProof, _) => Err(HandshakeError::UnknownMesh),
            _ => Err(HandshakeError::UnexpectedMessage),
        }
    }

    /// Continues after the peer's certificate was found valid.
    pub fn certificate_verified(&mut self) -> Result<Step, HandshakeError> {
        match (std::mem::replace(&mut self.stage, Stage::Done), self.role) {
            (Stage::Verifying, ConnectionSide::Dialler) => Ok(Step::SendAccepted),
            (Stage::Verifying, ConnectionSide::Listener) => {
                self.stage = Stage::Outcome;
                Ok(Step::SendCertificate)
            }
            _ => Err(HandshakeError::UnexpectedMessage),
        }
    }

    /// The refusal to send to a rejected peer, where `why` is the reason in this node's log. The
    /// reason is withheld until the peer has proven that it knows the mesh.
    pub fn refusal(&self, why: &str) -> AdmissionMessage {
        if !self.knows {
            return AdmissionMessage::unknown_mesh();
        }
        // The peer knows the mesh's id, but the id should still not end up in an outsider's log.
        // The authority's first key is the same number.
        let id = self.mesh.to_string();
        let reason = why.replace(&id, "this mesh");
        let number = id.rsplit(':').next().unwrap_or(&id);
        AdmissionMessage::Refused { reason: reason.replace(number, "…") }
    }

    /// The refusal to send for a handshake error.
    pub fn refusal_for(&self, why: HandshakeError) -> AdmissionMessage {
        self.refusal(&why.text_for_peer())
    }

    fn proof(&self) -> AdmissionMessage {
        let proof = MeshIdProof::new(self.mesh, self.me, self.them);
        AdmissionMessage::MeshIdProof(MeshIdProof { version: self.needs, ..proof })
    }

    fn check_proof(&mut self, proof: &MeshIdProof) -> Result<(), HandshakeError> {
        if !proof.is_of(self.mesh, self.them, self.me) {
            return Err(HandshakeError::UnknownMesh);
        }
        self.knows = true;
        // The peer sends the version that it believes the mesh needs. It may support a newer one
        // without knowing yet that the mesh needs it: this node's own message says so, and a peer
        // that can't read it ends the handshake.
        match proof.version {
            VERSION..=NEWEST => Ok(()),
            theirs => Err(HandshakeError::Version { theirs, ours: NEWEST }),
        }
    }
}

#[cfg(test)]
mod tests;
