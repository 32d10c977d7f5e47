//! QUIC and TCP, with the admission handshake on top.

use std::sync::Arc;

use libp2p::PeerId;
use libp2p::core::connection::ConnectedPoint;
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::{Boxed, Transport as _};
use libp2p::identity::Keypair;
use wattle_contracts::key::SigningKey;

use super::admission::{AdmissionError, AdmissionHandler};
use super::config::{MeshConfig, Timing};
use super::error::MeshError;
use super::line::{Gauge as _, Lines};
use super::quic::QuicTransport;
use super::tcp::{Dialler, Muxer, Secured, TcpTransport};

/// The node's key in libp2p's type.
pub(super) fn keypair(key: &SigningKey) -> Result<Keypair, MeshError> {
    let mut seed = *key.seed();
    Keypair::ed25519_from_bytes(&mut seed).map_err(|error| MeshError::Transport(error.to_string()))
}

/// The dialler of TCP addresses.
pub(super) fn dialler(config: &MeshConfig) -> Result<Arc<Dialler>, MeshError> {
    let dialler = Dialler::new(&keypair(&config.key)?, config);
    dialler.map(Arc::new).map_err(|error| MeshError::Transport(error.to_string()))
}

/// Builds a transport that yields only admitted connections.
pub(super) fn build(
    keypair: &Keypair,
    timing: &Timing,
    admission: Arc<AdmissionHandler>,
    lines: Arc<Lines>,
    dialler: Arc<Dialler>,
) -> Result<Boxed<(PeerId, StreamMuxerBox)>, MeshError> {
    let quic = QuicTransport::new(keypair, timing)
        .map_err(|error| MeshError::Transport(error.to_string()))?;
    let tcp = tcp(dialler, admission.clone(), lines.clone());
    let dialled = lines.clone();
    Ok(quic
        .and_then(move |(peer, connection), point: ConnectedPoint| {
            let round_trip = connection.line().read().round_trip;
            dialled.secured(&point, round_trip);
            admission.admit(peer, connection, point, round_trip)
        })
        .map(move |(peer, connection), point| {
            lines.arrive(peer, &point, connection.line());
            (peer, StreamMuxerBox::new(connection))
        })
        .or_transport(tcp)
        .map(|either, _| either.into_inner())
        .boxed())
}

fn tcp(
    dialler: Arc<Dialler>,
    admission: Arc<AdmissionHandler>,
    lines: Arc<Lines>,
) -> Boxed<(PeerId, StreamMuxerBox)> {
    let admit = move |mut secured: Secured, point: ConnectedPoint| async move {
        let (peer, round_trip) = (secured.peer, secured.meter.read().round_trip);
        lines.secured(&point, round_trip);
        admission.admit_stream(peer, &mut secured.stream, &point, round_trip).await?;
        let muxer = Muxer::new(secured, point.is_dialer());
        lines.arrive(peer, &point, &muxer.line);
        Ok::<_, AdmissionError>((peer, StreamMuxerBox::new(muxer)))
    };
    TcpTransport::new(dialler).and_then(admit).boxed()
}
