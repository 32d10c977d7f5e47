//! The control stream of one connection: gossip, records, peer addresses and leave messages.

use std::io;
use std::pin::pin;
use std::sync::Arc;

use futures::io::{ReadHalf, WriteHalf};
use futures::{AsyncReadExt as _, AsyncWriteExt as _};
use libp2p::Stream;
use libp2p::swarm::ConnectionId;
use tokio::sync::mpsc;
use tokio::time::timeout;
use wattle_contracts::control::{Control, HolePunch, MAX_CONTROL, PeerHint, Probe, RecordMessage};
use wattle_contracts::id::NodeId;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire::{self, WireError};
use wattle_mesh_core::drain::GOODBYE_TIMEOUT;

use super::line::{Line, TrafficKind};
use super::metrics::{Counter, Metrics};

/// Capacity of one peer's send queue. Excess messages are dropped: gossip is repeated, and record
/// synchronization finds whatever a push missed.
pub(super) const QUEUE: usize = 64;

/// Maximum number of messages per write.
const MESSAGES_PER_WRITE: usize = 16;

/// Why a control stream ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum Ended {
    #[error("the peer closed it")]
    Closed,
    #[error("this node closed it")]
    Here,
    #[error("{0}")]
    Lost(#[from] io::Error),
    #[error("the peer closed it in the middle of a message")]
    CutShort,
    #[error("{0}")]
    Malformed(#[from] WireError),
}

impl Ended {
    /// Whether the peer sent something that no honest peer sends.
    pub(super) fn is_fault(&self) -> bool {
        matches!(self, Ended::CutShort | Ended::Malformed(_))
    }
}

/// A peer's message to the driver.
#[derive(Debug)]
pub(super) enum PeerMessage {
    Peers(Vec<PeerHint>),
    Goodbye(Box<SignedStatement>),
    Statements(Vec<SignedStatement>),
    Probe(ConnectionId, Probe),
    HolePunch(HolePunch),
    Clock(UnixMillis),
    Metered(ConnectionId),
}

/// The channels to which incoming messages are dispatched.
#[derive(Debug, Clone)]
pub(super) struct Inbound {
    pub(super) gossip: mpsc::Sender<(NodeId, Vec<u8>)>,
    pub(super) records: mpsc::Sender<(NodeId, RecordMessage)>,
    pub(super) driver: mpsc::Sender<(NodeId, PeerMessage)>,
    pub(super) metrics: Arc<Metrics>,
}

/// The peer at the other end of a control stream.
#[derive(Debug)]
pub(super) struct ControlPeer {
    pub(super) node: NodeId,
    pub(super) connection: ConnectionId,
    pub(super) line: Arc<Line>,
    /// Whether it is in this node's cell.
    pub(super) near: bool,
    /// The negotiated protocol version.
    pub(super) version: u16,
}

/// Reads and writes a control stream until it ends. Traffic with nodes of other cells is counted.
pub(super) async fn run(
    peer: ControlPeer,
    stream: Stream,
    queue: mpsc::Receiver<Control>,
    inbound: Inbound,
) -> Ended {
    let (reader, writer) = stream.split();
    let metrics = (!peer.near).then_some(&*inbound.metrics);
    let mut reading = pin!(read(&peer, reader, &inbound, metrics.map(|m| &m.cell_bytes_received)));
    tokio::select! {
        ended = &mut reading => ended,
        ended = write(&peer, writer, queue, metrics.map(|m| &m.cell_bytes_sent)) => match ended {
            // A peer that leaves stops reading, so a write can fail before its goodbye has been read.
            Ended::Lost(_) => timeout(GOODBYE_TIMEOUT, reading).await.unwrap_or(ended),
            _ => ended,
        },
    }
}

async fn read(
    &ControlPeer { node: peer, connection, version, ref line, .. }: &ControlPeer,
    mut stream: ReadHalf<Stream>,
    inbound: &Inbound,
    counter: Option<&Counter>,
) -> Ended {
    loop {
        let (message, bytes) = match next(version, &mut stream).await {
            Ok(next) => next,
            Err(ended) => return ended,
        };
        if let Some(counter) = counter {
            counter.add(bytes as u64);
        }
        // Ignore messages of a future version.
        let Some(message) = message else { continue };
        line.count(TrafficKind::of_control(&message), 0, bytes);
        let full = match message {
            // A full gossip queue must not block records.
            Control::Gossip(bytes) => inbound.gossip.try_send((peer, bytes)).is_err(),
            // Apply backpressure: a lost response costs a whole round of synchronization.
            Control::Records(message) => inbound.records.send((peer, message)).await.is_err(),
            Control::Peers(hints) => {
                inbound.driver.try_send((peer, PeerMessage::Peers(hints))).is_err()
            }
            Control::Goodbye(statement) => {
                inbound.driver.send((peer, PeerMessage::Goodbye(statement))).await.is_err()
            }
            Control::Statements(statements) => {
                inbound.driver.send((peer, PeerMessage::Statements(statements))).await.is_err()
            }
            Control::Probe(probe) => {
                inbound.driver.try_send((peer, PeerMessage::Probe(connection, probe))).is_err()
            }
            Control::HolePunch(message) => {
                inbound.driver.try_send((peer, PeerMessage::HolePunch(message))).is_err()
            }
            Control::Clock(time) => {
                inbound.driver.try_send((peer, PeerMessage::Clock(time))).is_err()
            }
            Control::Metered => {
                inbound.driver.send((peer, PeerMessage::Metered(connection))).await.is_err()
            }
            // A known kind that is reserved for a future version. An unknown number would be malformed.
            _ => false,
        };
        if full {
            inbound.metrics.control_dropped.one();
        }
    }
}

/// Reads the next message and its size in bytes. The message is `None` if its kind is unknown.
async fn next(
    version: u16,
    stream: &mut ReadHalf<Stream>,
) -> Result<(Option<Control>, usize), Ended> {
    let mut length = [0; 4];
    let mut read = 0;
    while let Some(rest) = length.get_mut(read..).filter(|rest| !rest.is_empty()) {
        match (stream.read(rest).await?, read) {
            (0, 0) => return Err(Ended::Closed),
            (0, _) => return Err(Ended::CutShort),
            (more, _) => read += more,
        }
    }
    let length = u32::from_le_bytes(length) as usize;
    if length > MAX_CONTROL {
        return Err(WireError::TooLong { length, limit: MAX_CONTROL }.into());
    }
    let mut body = Vec::new();
    // The buffer grows with the data received, not with the claimed length.
    (&mut *stream).take(length as u64).read_to_end(&mut body).await?;
    if body.len() < length {
        return Err(Ended::CutShort);
    }
    let message = match version {
        wire::VERSION => Some(wire::decode(&body)?),
        _ => wire::decode_known(&body, Control::KINDS)?,
    };
    Ok((message, 4 + length))
}

async fn write(
    &ControlPeer { version, ref line, .. }: &ControlPeer,
    mut stream: WriteHalf<Stream>,
    mut queue: mpsc::Receiver<Control>,
    counter: Option<&Counter>,
) -> Ended {
    let mut due = Vec::with_capacity(MESSAGES_PER_WRITE);
    loop {
        if queue.recv_many(&mut due, MESSAGES_PER_WRITE).await == 0 {
            // The last messages are written. Close the stream so that the peer sees its end.
            let _ = stream.close().await;
            return Ended::Here;
        }
        let mut bytes = Vec::new();
        for message in due.drain(..).filter(|message| message.is_known_to(version)) {
            let (kind, before) = (TrafficKind::of_control(&message), bytes.len());
            if let Err(error) = append(&message.readable_by(version), &mut bytes) {
                tracing::error!(%error, "failed to encode a control message");
            }
            line.count(kind, bytes.len() - before, 0);
        }
        if let Some(counter) = counter {
            counter.add(bytes.len() as u64);
        }
        let written = async {
            stream.write_all(&bytes).await?;
            stream.flush().await
        };
        if let Err(error) = written.await {
            return Ended::Lost(error);
        }
    }
}

fn append(message: &Control, bytes: &mut Vec<u8>) -> Result<(), WireError> {
    let body = wire::encode(message)?;
    if body.len() > MAX_CONTROL {
        return Err(WireError::TooLong { length: body.len(), limit: MAX_CONTROL });
    }
    bytes.extend_from_slice(&(body.len() as u32).to_le_bytes());
    bytes.extend_from_slice(&body);
    Ok(())
}
