//! Artifact transfer. Each artifact has its own stream, so a large one never blocks a call.
//!
//! The request is the 32-byte digest followed by the 32-byte id of the node that holds the
//! artifact. The response is a status byte, an 8-byte size (little-endian), and the artifact. If
//! the fetcher can't reach the holder, a common neighbour forwards the request and the response. It
//! can't forge anything, because the fetcher verifies the digest. A node of another cell does not
//! know the holder, so the node at which its request enters the cell forwards it to one.

mod forwarding;
mod turns;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::{AsyncRead as _, AsyncReadExt as _, AsyncWriteExt as _};
use libp2p::Stream;
use tokio::io::{AsyncRead, AsyncReadExt as _, ReadBuf};
use tokio::sync::{mpsc, oneshot};
use wattle_contracts::id::{Digest, NodeId};

use super::driver::Command;
use super::error::FetchError;
use super::metrics::Metrics;
use super::service::{ArtifactSource, PeerService};
use super::streams::{Opened, StreamError};
pub(super) use forwarding::ArtifactForwarder;
pub use turns::ArtifactClaim;
pub(super) use turns::Fetches;

const HERE: u8 = 0;
const NOT_HERE: u8 = 1;
const BUSY: u8 = 2;
/// Sent by a forwarding node that can't reach the holder either.
const UNREACHABLE: u8 = 3;
/// Sent to a neighbour by a node that is fetching the artifact itself.
const PENDING: u8 = 4;

const FORGED: &str = "the received data does not match the digest";

/// Size of one read or write, in bytes.
const CHUNK_BYTES: usize = 64 * 1024;

/// Timeout for a peer that neither reads nor writes.
const ARTIFACT_RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// An artifact that is being fetched. The last read fails if the content does not match the digest.
pub struct Artifact {
    size: u64,
    left: u64,
    digest: Digest,
    hash: ring::digest::Context,
    stream: Stream,
    metrics: Arc<Metrics>,
    silence: Pin<Box<tokio::time::Sleep>>,
}

impl Artifact {
    /// Its size, in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }
}

impl std::fmt::Debug for Artifact {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Artifact")
            .field("digest", &self.digest)
            .field("size", &self.size)
            .finish_non_exhaustive()
    }
}

impl AsyncRead for Artifact {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.left == 0 {
            return Poll::Ready(Ok(()));
        }
        let wanted = into.remaining().min(usize::try_from(self.left).unwrap_or(usize::MAX));
        let space = into.initialize_unfilled_to(wanted);
        let Poll::Ready(read) = Pin::new(&mut self.stream).poll_read(cx, space) else {
            ready!(self.silence.as_mut().poll(cx));
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        };
        let read = read?;
        if read == 0 {
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        self.silence.as_mut().reset(tokio::time::Instant::now() + ARTIFACT_RESPONSE_TIMEOUT);
        self.hash.update(space.get(..read).unwrap_or_default());
        self.left = self.left.saturating_sub(read as u64);
        if self.left == 0 {
            let found = self.hash.clone().finish();
            if found.as_ref() != self.digest.as_bytes() {
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, FORGED)));
            }
            self.metrics.artifacts_fetched.one();
        }
        into.advance(read);
        Poll::Ready(Ok(()))
    }
}

/// Opens a new stream to a connected node.
pub(super) async fn open(commands: &mpsc::Sender<Command>, node: NodeId) -> Opened {
    let (answer, opened) = oneshot::channel();
    let command = Command::OpenArtifact { node, answer };
    commands.send(command).await.map_err(|_| StreamError::ShuttingDown)?;
    opened.await.map_err(|_| StreamError::ShuttingDown)?
}

/// Requests an artifact of at most `limit` bytes from `node`, on a new stream to that node or to
/// one of its neighbours.
pub(super) async fn fetch(
    node: NodeId,
    mut stream: Stream,
    digest: Digest,
    limit: u64,
    metrics: Arc<Metrics>,
) -> Result<Artifact, FetchError> {
    let asked = with_timeout(send_request(&mut stream, digest, node));
    let (status, size) = asked.await.map_err(|source| FetchError::Io { node, digest, source })?;
    match status {
        // An empty artifact is never read, so verify its digest here.
        HERE if size == 0 && digest != Digest::of(b"") => {
            let source = io::Error::new(io::ErrorKind::InvalidData, FORGED);
            Err(FetchError::Io { node, digest, source })
        }
        HERE if size > limit => Err(FetchError::TooLarge { digest, size, limit }),
        HERE => Ok(Artifact {
            size,
            left: size,
            digest,
            hash: ring::digest::Context::new(&ring::digest::SHA256),
            stream,
            metrics,
            silence: Box::pin(tokio::time::sleep(ARTIFACT_RESPONSE_TIMEOUT)),
        }),
        BUSY => Err(FetchError::Overloaded(node)),
        PENDING => Err(FetchError::Pending(node)),
        UNREACHABLE => Err(FetchError::Unreachable(node)),
        _ => Err(FetchError::NotFound { node, digest }),
    }
}

/// Sends the request, and reads the status and size of the response.
async fn send_request(
    stream: &mut Stream,
    digest: Digest,
    holder: NodeId,
) -> io::Result<(u8, u64)> {
    stream.write_all(&[digest.as_bytes().as_slice(), holder.as_bytes()].concat()).await?;
    stream.flush().await?;
    let mut answer = [0; 9];
    stream.read_exact(&mut answer).await?;
    let [status, size @ ..] = answer;
    Ok((status, u64::from_le_bytes(size)))
}

/// Reads a peer's request.
async fn read_request(stream: &mut Stream) -> io::Result<(Digest, NodeId)> {
    let (mut digest, mut holder) = ([0; 32], [0; 32]);
    stream.read_exact(&mut digest).await?;
    stream.read_exact(&mut holder).await?;
    Ok((Digest::from_bytes(digest), NodeId::from_bytes(holder)))
}

/// Serves the artifact that the peer requests on this stream, locally or by forwarding to its holder.
pub(super) async fn serve(
    peer: NodeId,
    mut stream: Stream,
    service: Arc<dyn PeerService>,
    artifact_forwarder: ArtifactForwarder,
) {
    let served = async {
        let (digest, holder) = with_timeout(read_request(&mut stream)).await?;
        let is_for_me = holder == artifact_forwarder.me;
        // Before the disk is checked, since a fetch may end in between.
        let is_pending = is_for_me
            && artifact_forwarder.cell_directory.is_near(peer)
            && artifact_forwarder.fetches.handle_request(peer, digest);
        match service.artifact(digest).await {
            Some(ArtifactSource { size, reader }) => {
                with_timeout(stream.write_all(&head(HERE, size))).await?;
                send(&mut stream, reader.take(size)).await?;
                with_timeout(stream.close()).await?;
                artifact_forwarder.metrics.artifacts_served.one();
            }
            None if is_pending => refuse(&mut stream, PENDING).await?,
            None => {
                match service.artifact_holder(peer, digest).or((!is_for_me).then_some(holder)) {
                    Some(holder) => {
                        artifact_forwarder.pass_on(peer, &mut stream, digest, holder).await?;
                    }
                    None => refuse(&mut stream, NOT_HERE).await?,
                }
            }
        }
        io::Result::Ok(())
    };
    if let Err(error) = served.await {
        tracing::debug!(%peer, %error, "failed to serve an artifact completely");
    }
}

/// Tells the peer that it has too many concurrent fetches.
pub(super) async fn serve_busy(mut stream: Stream) {
    let refused = async {
        with_timeout(read_request(&mut stream)).await?;
        refuse(&mut stream, BUSY).await
    };
    let _ = refused.await;
}

async fn refuse(stream: &mut Stream, status: u8) -> io::Result<()> {
    with_timeout(stream.write_all(&head(status, 0))).await?;
    with_timeout(stream.close()).await
}

fn head(status: u8, size: u64) -> Vec<u8> {
    [&[status], size.to_le_bytes().as_slice()].concat()
}

async fn send(stream: &mut Stream, mut reader: impl AsyncRead + Unpin) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let read = reader.read(&mut chunk).await?;
        if read == 0 {
            return Ok(());
        }
        with_timeout(stream.write_all(chunk.get(..read).unwrap_or_default())).await?;
    }
}

async fn with_timeout<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(ARTIFACT_RESPONSE_TIMEOUT, work)
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}
