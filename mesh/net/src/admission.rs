//! The admission handshake: two nodes exchange certificates before any other traffic.
//!
//! It runs in the transport's upgrade, on the first substream of a QUIC connection or on the bare
//! TLS stream of a TCP connection, so the swarm and the layers above never see a peer that is not
//! admitted. [`Admission`] decides the order of the messages: neither side reveals anything until
//! the other has proved that it knows the mesh, and a listener sends its certificate only to a peer
//! that has presented a valid one.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::{Duration, Instant};

use futures::future::poll_fn;
use futures::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use libp2p::PeerId;
use libp2p::core::connection::ConnectedPoint;
use libp2p::core::muxing::{StreamMuxer, StreamMuxerExt as _};
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::id::{CellName, MeshId, NodeId};
use wattle_contracts::trust::NodeCertificateError;
use wattle_contracts::wire::reasons::Reason;
use wattle_contracts::wire::{self, AdmissionMessage, Hello, NEWEST, WireError};
use wattle_mesh_core::admission::{Admission, ConnectionSide, HandshakeError, Step};
use wattle_mesh_core::rights::NotAMember;

use super::audit::AuditSink;
use super::cell_directory::CellDirectory;
use super::config::WallClock;
use super::discovery::node_of;
use super::member_registry::MemberRegistry;
use super::metrics::Metrics;
use super::refusals::Refusals;

/// Time that a refused peer has to read the reason before its connection is closed.
const REJECTION_LINGER: Duration = Duration::from_millis(500);

/// Minimum interval between warnings about the same peer's refusal.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum number of peers whose refusal is logged as a warning per [`LOG_INTERVAL`].
const MAX_LOGGED: usize = 256;

/// Maximum length of a peer's reason in the log, in characters.
const MAX_REASON: usize = 300;

/// The explanation of a refusal with [`Reason::NotOfThisMesh`].
const OTHER_MESH: &str = "the two nodes belong to different meshes: that node is not of this mesh, \
     or this node has another mesh's certificate; compare what `wattle node ls` \
     prints first on both";

/// The shared state of admission handshakes.
#[derive(Debug)]
pub(super) struct AdmissionHandler {
    pub(super) mesh: MeshId,
    pub(super) registry: Arc<MemberRegistry>,
    /// The cell of each admitted node.
    pub(super) cell_directory: Arc<CellDirectory>,
    pub(super) clock: WallClock,
    pub(super) timeout: Duration,
    pub(super) metrics: Arc<Metrics>,
    pub(super) audit: Arc<dyn AuditSink>,
    /// The peers that refuse this node.
    pub(super) refusals: Arc<Refusals>,
    /// Peers whose refusal was logged recently.
    pub(super) logged: Mutex<BTreeMap<PeerId, Instant>>,
}

/// Why a connection was not admitted.
#[derive(Debug, thiserror::Error)]
pub(super) enum AdmissionError {
    #[error("refused peer {peer}: {why}")]
    Refused { peer: PeerId, why: Box<PeerRejection> },
    #[error("peer {peer} refused this node: {reason}")]
    RefusedByPeer {
        peer: PeerId,
        reason: String,
        /// Whether the peer has proved that it knows the mesh.
        knows_mesh: bool,
    },
    #[error("peer {peer} did not present its certificate within {within:?}")]
    TooSlow { peer: PeerId, within: Duration },
    #[error("admission of peer {peer} was interrupted: {why}")]
    BrokeOff { peer: PeerId, why: String },
}

/// The reason for rejecting a peer.
#[derive(Debug, thiserror::Error)]
pub(super) enum PeerRejection {
    #[error("its key is not an Ed25519 key")]
    Key,
    #[error(transparent)]
    HandshakeError(#[from] HandshakeError),
    #[error(transparent)]
    NodeCertificate(#[from] NodeCertificateError),
    #[error(transparent)]
    NotAMember(#[from] NotAMember),
    #[error("its {word} is for a different cell than `{0}`", word = Reason::Invitation)]
    Cell(CellName),
    #[error(
        "the mesh is hardened, so the site `{0}` must be in the node's {word} (--labels cell={0})",
        word = Reason::Invitation
    )]
    UnboundCell(CellName),
    #[error(
        "it sent an invalid admission message for version {ours} of the protocol: {0}",
        ours = NEWEST
    )]
    AdmissionMessage(#[from] WireError),
}

impl AdmissionHandler {
    /// Admits the peer at the other end of `connection`, which was established via `point`.
    pub(super) async fn admit<M>(
        self: Arc<Self>,
        peer: PeerId,
        mut connection: M,
        point: ConnectedPoint,
        round_trip: Duration,
    ) -> Result<(PeerId, M), AdmissionError>
    where
        M: StreamMuxer + Unpin,
        M::Substream: Unpin,
    {
        let role = side(&point);
        let admission = async {
            let stream = match role {
                ConnectionSide::Dialler => poll_fn(|cx| connection.poll_outbound_unpin(cx)).await,
                ConnectionSide::Listener => poll_fn(|cx| connection.poll_inbound_unpin(cx)).await,
            };
            let why = |error: M::Error| AdmissionError::BrokeOff { peer, why: error.to_string() };
            let mut stream = stream.map_err(why)?;
            // Incoming data is buffered per stream until it is read, so a peer is limited to this
            // one stream until it has presented a valid certificate.
            let is_good = AtomicBool::new(false);
            let another = poll_fn(|cx| {
                if is_good.load(Ordering::Relaxed) {
                    Poll::Pending
                } else {
                    // A lost connection is reported by the stream.
                    match connection.poll_inbound_unpin(cx) {
                        Poll::Ready(Ok(_)) => Poll::Ready(()),
                        Poll::Ready(Err(_)) | Poll::Pending => Poll::Pending,
                    }
                }
            });
            tokio::select! {
                biased;
                outcome = self.run_handshake(peer, role, &mut stream, &is_good) => outcome,
                () = another => Err(AdmissionError::BrokeOff {
                    peer,
                    why: "it opened another stream before it was admitted".into(),
                }),
            }
        };
        let within = self.timeout_for(round_trip);
        let outcome = tokio::time::timeout(within, admission).await;
        let outcome = outcome.unwrap_or(Err(AdmissionError::TooSlow { peer, within }));
        self.conclude(peer, &point, outcome).map(|()| (peer, connection))
    }

    /// Admits the peer at the other end of a connection that has no substreams yet.
    pub(super) async fn admit_stream<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        peer: PeerId,
        stream: &mut S,
        point: &ConnectedPoint,
        round_trip: Duration,
    ) -> Result<(), AdmissionError> {
        let within = self.timeout_for(round_trip);
        let is_good = AtomicBool::new(false);
        let admission = self.run_handshake(peer, side(point), stream, &is_good);
        let outcome = tokio::time::timeout(within, admission).await;
        self.conclude(peer, point, outcome.unwrap_or(Err(AdmissionError::TooSlow { peer, within })))
    }

    /// The timeout of a handshake, which consists of two exchanges.
    fn timeout_for(&self, round_trip: Duration) -> Duration {
        wattle_mesh_core::line::timeout(self.timeout, round_trip.saturating_mul(2))
    }

    /// Records the outcome of a handshake.
    fn conclude(
        &self,
        peer: PeerId,
        point: &ConnectedPoint,
        outcome: Result<(), AdmissionError>,
    ) -> Result<(), AdmissionError> {
        let dialled = point.is_dialer().then(|| point.get_remote_address());
        match outcome {
            Ok(()) => {
                self.refusals.admitted(&peer);
                Ok(())
            }
            Err(error) => {
                if let AdmissionError::RefusedByPeer { peer, reason, knows_mesh } = &error {
                    self.refusals.refused(peer, dialled, *knows_mesh, reason);
                }
                self.note(&error);
                Err(error)
            }
        }
    }

    /// Runs the handshake. Sets `is_good` once the peer has presented a valid certificate.
    async fn run_handshake<S>(
        &self,
        peer: PeerId,
        role: ConnectionSide,
        stream: &mut S,
        is_good: &AtomicBool,
    ) -> Result<(), AdmissionError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let broke = |error: io::Error| interrupted(peer, &error);
        // The TLS handshake proves the peer id. Everything else must belong to exactly that key.
        let Some(them) = node_of(&peer) else {
            send_rejection(stream, &AdmissionMessage::unknown_mesh()).await;
            return Err(AdmissionError::Refused { peer, why: Box::new(PeerRejection::Key) });
        };
        let admission = Admission::new(role, self.mesh, self.registry.me(), them);
        let mut admission = admission.needing(self.registry.needs());
        let mut step = Ok(admission.begin());
        loop {
            step = match step {
                Ok(Step::Send(message)) => {
                    send(stream, &message).await.map_err(broke)?;
                    Ok(Step::Receive)
                }
                Ok(Step::SendCertificate) => {
                    send(stream, &self.hello()).await.map_err(broke)?;
                    Ok(Step::Receive)
                }
                Ok(Step::Receive) => {
                    let said = receive(stream, admission.limit()).await.map_err(broke)?;
                    said.map_err(PeerRejection::from).and_then(|said| Ok(admission.received(said)?))
                }
                Ok(Step::VerifyCertificate(hello)) => self.check(them, &hello).and_then(|()| {
                    is_good.store(true, Ordering::Relaxed);
                    Ok(admission.certificate_verified()?)
                }),
                Ok(Step::SendAccepted) => {
                    return send(stream, &AdmissionMessage::Admitted).await.map_err(broke);
                }
                Ok(Step::Accepted) => return Ok(()),
                Ok(Step::Rejected(reason)) => {
                    return Err(refused_by(peer, &reason, admission.peer_knows_mesh()));
                }
                Err(why) => {
                    let rejection = match &why {
                        PeerRejection::HandshakeError(why) => admission.refusal_for(*why),
                        why => admission.refusal(&why.to_string()),
                    };
                    send_rejection(stream, &rejection).await;
                    return Err(AdmissionError::Refused { peer, why: Box::new(why) });
                }
            };
        }
    }

    /// Checks whether `hello` admits the node `bearer`.
    fn check(&self, bearer: NodeId, hello: &Hello) -> Result<(), PeerRejection> {
        let now = self.clock.now();
        hello.certificate.prove(self.mesh, bearer)?;
        // The peer may have been issued a newer certificate that it has not received yet.
        let certificate = self.registry.newest(bearer, &hello.certificate);
        self.registry.check_expiry(&certificate, now)?;
        let rights = self.registry.rights();
        for certificate in [&hello.certificate, &certificate] {
            let bound = rights.bound_labels_by(certificate);
            if !bound.may_connect_as(&hello.cell) {
                let has_site = bound.labels().contains_key(CellName::LABEL);
                let rejection =
                    if has_site { PeerRejection::Cell } else { PeerRejection::UnboundCell };
                return Err(rejection(hello.cell.clone()));
            }
        }
        self.registry.admit(bearer, &hello.certificate, now)?;
        self.cell_directory.note(bearer, hello.cell.clone());
        Ok(())
    }

    fn hello(&self) -> AdmissionMessage {
        let (certificate, cell) = (self.registry.own(), self.cell_directory.own().clone());
        AdmissionMessage::Hello(Box::new(Hello { certificate, cell }))
    }

    fn note(&self, error: &AdmissionError) {
        match error {
            AdmissionError::Refused { peer, why } => {
                self.audit
                    .note(AuditEvent::Refused { peer: peer.to_string(), why: why.to_string() });
                self.metrics.papers_refused.one();
                if self.should_warn(*peer) {
                    tracing::warn!(expected = %self.mesh, "{error}");
                } else {
                    tracing::debug!(expected = %self.mesh, "{error}");
                }
            }
            AdmissionError::RefusedByPeer { peer, reason, .. } => {
                let (peer_named, why) = (peer.to_string(), reason.clone());
                self.audit.note(AuditEvent::RefusedByPeer { peer: peer_named, why });
                self.metrics.refused_by_peers.one();
                if self.should_warn(*peer) {
                    tracing::warn!(shown = %self.mesh, "{error}");
                } else {
                    tracing::debug!(shown = %self.mesh, "{error}");
                }
            }
            AdmissionError::TooSlow { .. } | AdmissionError::BrokeOff { .. } => {
                self.metrics.admissions_failed.one();
                tracing::debug!("{error}");
            }
        }
    }
}

impl AdmissionHandler {
    /// Whether this peer has not been logged recently. A node of another mesh on the same network
    /// keeps reconnecting.
    fn should_warn(&self, peer: PeerId) -> bool {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        logged.retain(|_, at| at.elapsed() < LOG_INTERVAL);
        if logged.contains_key(&peer) || logged.len() >= MAX_LOGGED {
            return false;
        }
        logged.insert(peer, Instant::now());
        true
    }
}

fn side(point: &ConnectedPoint) -> ConnectionSide {
    if point.is_dialer() { ConnectionSide::Dialler } else { ConnectionSide::Listener }
}

fn interrupted(peer: PeerId, error: &io::Error) -> AdmissionError {
    AdmissionError::BrokeOff { peer, why: error.to_string() }
}

fn refused_by(peer: PeerId, reason: &str, knows_mesh: bool) -> AdmissionError {
    if Reason::NotOfThisMesh.matches(reason) {
        return AdmissionError::RefusedByPeer { peer, reason: OTHER_MESH.into(), knows_mesh };
    }
    // The reason comes from an untrusted peer and is logged, so limit it to one line of bounded length.
    let reason = reason.chars().take(MAX_REASON).map(|c| if c.is_control() { ' ' } else { c });
    AdmissionError::RefusedByPeer { peer, reason: reason.collect(), knows_mesh }
}

/// Sends the rejection and briefly waits for the peer to read it. Dropping the connection at once
/// would discard unsent data.
async fn send_rejection<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    rejection: &AdmissionMessage,
) {
    let wait = async {
        send(stream, rejection).await?;
        stream.close().await?;
        let mut rest = [0; 64];
        while stream.read(&mut rest).await? > 0 {}
        io::Result::Ok(())
    };
    let _ = tokio::time::timeout(REJECTION_LINGER, wait).await;
}

async fn send<S>(stream: &mut S, message: &AdmissionMessage) -> io::Result<()>
where
    S: AsyncWrite + Unpin,
{
    let body = wire::encode(message).map_err(io::Error::other)?;
    let length = u32::try_from(body.len()).map_err(io::Error::other)?;
    stream.write_all(&[length.to_le_bytes().as_slice(), &body].concat()).await?;
    stream.flush().await
}

/// Reads a message of at most `limit` bytes.
async fn receive<S>(stream: &mut S, limit: usize) -> io::Result<Result<AdmissionMessage, WireError>>
where
    S: AsyncRead + Unpin,
{
    let mut length = [0; 4];
    stream.read_exact(&mut length).await?;
    let length = u32::from_le_bytes(length) as usize;
    if length > limit {
        return Ok(Err(WireError::TooLong { length, limit }));
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    Ok(wire::decode(&body))
}
