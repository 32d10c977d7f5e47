//! QUIC, with the admission handshake on top.

use std::sync::Arc;

use libp2p::PeerId;
use libp2p::core::connection::ConnectedPoint;
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::{Boxed, Transport as _};
use libp2p::identity::Keypair;
use wattle_contracts::key::SigningKey;

use super::admission::AdmissionHandler;
use super::config::Timing;
use super::error::MeshError;
use super::line::Lines;
use super::quic::QuicTransport;

/// The node's key in libp2p's type.
pub(super) fn keypair(key: &SigningKey) -> Result<Keypair, MeshError> {
    let mut seed = *key.seed();
    Keypair::ed25519_from_bytes(&mut seed).map_err(|error| MeshError::Transport(error.to_string()))
}

/// Builds a transport that yields only admitted connections.
pub(super) fn build(
    keypair: &Keypair,
    timing: &Timing,
    admission: Arc<AdmissionHandler>,
    lines: Arc<Lines>,
) -> Result<Boxed<(PeerId, StreamMuxerBox)>, MeshError> {
    let quic = QuicTransport::new(keypair, timing)
        .map_err(|error| MeshError::Transport(error.to_string()))?;
    Ok(quic
        .and_then(move |(peer, connection), point: ConnectedPoint| {
            admission.admit(peer, connection, point)
        })
        .map(move |(peer, connection), point| {
            lines.arrive(peer, &point, connection.line());
            (peer, StreamMuxerBox::new(connection))
        })
        .boxed())
}
