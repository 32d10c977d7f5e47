//! Artifact transfer. Each artifact has its own stream, so a large one never blocks a call.
//!
//! The fetcher names the digest, the holder, the number of bytes that it has already, and some files that may serve as
//! the base of a patch. The holder sends the rest as compressed segments, as fast as the fetcher grants credit. With
//! Wattle 0.1 or 0.2 anywhere on the way, the whole file is sent as it is.
//!
//! If the fetcher can't reach the holder, a common neighbour forwards the stream. It can't forge anything, because the
//! fetcher verifies the digest. A node of another cell does not know the holder, so the node at which its request
//! enters the cell forwards it to one.

mod credit;
mod faults;
mod forwarding;
mod messages;
mod receive;
mod send;
mod serve;
mod turns;

use std::io::{self, SeekFrom};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use libp2p::Stream;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
use tokio::sync::{mpsc, oneshot};
use wattle_contracts::id::NodeId;
use wattle_contracts::wire::RELEASE_0_3;
use wattle_mesh_core::line;

use super::bulk::Pacers;
use super::cell_directory::CellDirectory;
use super::driver::Command;
use super::line::{Counted, Line, TrafficKind};
use super::metrics::Metrics;
use super::peers::Peers;
use super::progress::TransferRegistry;
use super::service::{ArtifactReader, PeerService};
use super::streams::StreamError;
pub(super) use faults::Faults;
pub use receive::{Artifact, WantedArtifact};
pub(super) use send::Compressors;
pub(super) use serve::serve_busy;
pub use turns::ArtifactClaim;
pub(super) use turns::Fetches;

/// Size of one read or write, in bytes.
const CHUNK_BYTES: usize = 64 * 1024;

/// Timeout for a peer that neither reads nor writes, on a local network.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// Fetches, serves and forwards artifacts.
pub(super) struct ArtifactExchange {
    pub(super) me: NodeId,
    /// Weak, so that the mesh stops when its last handle is dropped.
    pub(super) commands: mpsc::WeakSender<Command>,
    pub(super) service: Arc<dyn PeerService>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) peers: Arc<Peers>,
    pub(super) cell_directory: Arc<CellDirectory>,
    pub(super) fetches: Arc<Fetches>,
    pub(super) transfers: Arc<TransferRegistry>,
    pub(super) pacers: Arc<Pacers>,
    pub(super) compressors: Compressors,
    pub(super) faults: Faults,
}

impl ArtifactExchange {
    /// Opens a new stream to a connected node.
    async fn open(&self, node: NodeId) -> Result<ArtifactStream, StreamError> {
        let (answer, opened) = oneshot::channel();
        let commands = self.commands.upgrade().ok_or(StreamError::ShuttingDown)?;
        let sent = commands.send(Command::OpenArtifact { node, answer }).await;
        drop(commands);
        sent.map_err(|_| StreamError::ShuttingDown)?;
        let (version, stream) = opened.await.map_err(|_| StreamError::ShuttingDown)??;
        let line = self.peers.line(node).ok_or(StreamError::NotConnected)?;
        Ok(ArtifactStream::new(stream, version, line))
    }
}

/// The stream of one artifact.
pub(super) struct ArtifactStream {
    io: Counted,
    /// Whether the peer knows segments.
    has_segments: bool,
    /// The timeout of each read and write.
    timeout: Duration,
}

impl ArtifactStream {
    pub(super) fn new(stream: Stream, version: u16, line: Arc<Line>) -> Self {
        Self {
            timeout: line::timeout(SILENCE_TIMEOUT, line.read().round_trip),
            io: Counted::new(stream, line, TrafficKind::Files),
            has_segments: version >= RELEASE_0_3,
        }
    }

    async fn read_exact(&mut self, into: &mut [u8]) -> io::Result<()> {
        within(self.timeout, futures::AsyncReadExt::read_exact(&mut self.io, into)).await
    }

    async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        write(&mut self.io, bytes, self.timeout).await
    }

    async fn close(&mut self) -> io::Result<()> {
        within(self.timeout, futures::AsyncWriteExt::close(&mut self.io)).await
    }
}

/// Writes and flushes `bytes`. Fails only if nothing at all is accepted for `timeout`.
async fn write(
    to: &mut (impl futures::AsyncWrite + Unpin),
    mut bytes: &[u8],
    timeout: Duration,
) -> io::Result<()> {
    use futures::AsyncWriteExt as _;
    while !bytes.is_empty() {
        match within(timeout, to.write(bytes)).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => bytes = bytes.get(written..).unwrap_or_default(),
        }
    }
    within(timeout, to.flush()).await
}

async fn within<T>(timeout: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(timeout, work).await.unwrap_or_else(|_| Err(stalled(timeout)))
}

fn stalled(timeout: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("the transfer has stalled for {timeout:.0?}"))
}

/// Appends a range of `file` to `bytes`.
async fn read_range(
    file: &mut dyn ArtifactReader,
    range: Range<u64>,
    bytes: &mut Vec<u8>,
) -> io::Result<()> {
    let start = bytes.len();
    bytes.resize(start + length(range.end.saturating_sub(range.start)), 0);
    file.seek(SeekFrom::Start(range.start)).await?;
    file.read_exact(bytes.get_mut(start..).unwrap_or_default()).await.map(drop)
}

fn length(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
