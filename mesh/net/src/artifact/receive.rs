//! Requests an artifact, and completes a partial file with it.

use std::io::{self, SeekFrom};
use std::path::PathBuf;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use tokio::fs::{self, File};
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::wire;
use wattle_mesh_core::pacer::MIN_GRANT_BYTES;
use wattle_mesh_core::patch::{Decoder, Segment};
use wattle_mesh_core::transfers::TransferKey;

use super::credit::CreditReader;
use super::messages::{MAX_OFFERED_BASES, Request, Response, Resume};
use super::{ArtifactExchange, ArtifactStream, CHUNK_BYTES, length, read_range, within};
use crate::error::{FetchError, WrongData};
use crate::progress::TransferHandle;
use crate::service::ArtifactSource;

/// Size of one read for hashing, in bytes.
const HASH_BYTES: usize = 512 * 1024;

/// An artifact to fetch.
#[derive(Debug, Clone)]
pub struct WantedArtifact {
    /// Its digest.
    pub digest: Digest,
    /// Its maximum size, in bytes.
    pub limit: u64,
    /// The file to write, in an existing folder. If an earlier attempt has left one, it is continued.
    pub partial: PathBuf,
    /// Artifacts of this node that may be similar, the most promising first.
    pub bases: Vec<Digest>,
}

/// An artifact that a node has agreed to send. Dropping it stops the transfer.
pub struct Artifact {
    exchange: Arc<ArtifactExchange>,
    stream: ArtifactStream,
    /// The node at the other end of the stream, and the holder.
    asked: NodeId,
    holder: NodeId,
    wanted: WantedArtifact,
    size: u64,
    /// The offset of the first segment; `None` if the file is sent as it is.
    offset: Option<u64>,
}

/// The reason why a transfer has ended early.
enum Failure {
    Line(io::Error),
    Disk(io::Error),
    Wrong(WrongData),
}

impl ArtifactExchange {
    /// Sends a request for an artifact of `holder` to the connected node `asked`.
    pub(crate) async fn request(
        self: &Arc<Self>,
        asked: NodeId,
        holder: NodeId,
        wanted: &WantedArtifact,
    ) -> Result<Artifact, FetchError> {
        let (node, digest, limit) = (holder, wanted.digest, wanted.limit);
        let mut wanted = wanted.clone();
        let may_patch = self.faults.check(digest, holder)?;
        wanted.bases.truncate(if may_patch { MAX_OFFERED_BASES } else { 0 });
        let mut stream = self.open(asked).await.map_err(|why| {
            tracing::debug!(%node, %asked, %why, "failed to open a stream for an artifact");
            FetchError::Unreachable(node)
        })?;
        let offset = fs::metadata(&wanted.partial).await.map_or(0, |file| file.len());
        let resume = Some(Resume { offset, bases: wanted.bases.clone() });
        let response = stream.request(&Request { digest, holder, resume }).await;
        let (size, offset) = match response.map_err(|source| FetchError::Io {
            node,
            digest,
            source,
        })? {
            Response::Whole { size } => (size, None),
            Response::Segments { size } => (size, Some(offset)),
            Response::NotHere => return Err(FetchError::NotFound { node, digest }),
            Response::Busy => return Err(FetchError::Overloaded(node)),
            Response::Unreachable => return Err(FetchError::Unreachable(node)),
            Response::Pending { done, total } => {
                return Err(FetchError::Pending { node, done: done.into(), total: total.into() });
            }
        };
        if size > limit {
            return Err(FetchError::TooLarge { digest, size, limit });
        }
        Ok(Artifact { exchange: Arc::clone(self), stream, asked, holder, wanted, size, offset })
    }
}

impl Artifact {
    /// Receives it, for as long as bytes arrive. On success, the partial file is complete and matches the digest. It
    /// stays after an interruption, and is deleted after wrong data.
    pub async fn receive(self) -> Result<(), FetchError> {
        let (exchange, partial) = (Arc::clone(&self.exchange), self.wanted.partial.clone());
        let (node, digest) = (self.holder, self.wanted.digest);
        match self.write().await {
            Ok(()) => {
                exchange.faults.forget(digest);
                exchange.metrics.artifacts_fetched.one();
                Ok(())
            }
            Err(Failure::Line(source)) => Err(FetchError::Io { node, digest, source }),
            Err(Failure::Disk(source)) => Err(FetchError::Disk { path: partial, source }),
            Err(Failure::Wrong(why)) => {
                let error = exchange.faults.note(digest, node, why);
                tracing::warn!("{error}");
                match fs::remove_file(&partial).await {
                    Ok(()) => Err(error),
                    Err(source) => Err(FetchError::Disk { path: partial, source }),
                }
            }
        }
    }

    async fn write(self) -> Result<(), Failure> {
        let Self { exchange, stream, asked, holder, wanted, size, offset } = self;
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(offset.is_none());
        let file = options.open(&wanted.partial).await.map_err(Failure::Disk)?;
        let progress = exchange.transfers.begin(TransferKey::Artifact(wanted.digest), holder, size);
        let mut partial = Partial { file, done: offset.unwrap_or(0), size, progress };
        partial.progress.set(partial.done);
        if offset.is_none() {
            partial.append_whole(stream).await?;
        } else if partial.done < size {
            let mut reader = CreditReader::new(stream, exchange.pacers.of(asked));
            let mut base = match read_message::<Option<Digest>>(&mut reader).await? {
                Some(base) if wanted.bases.contains(&base) => exchange.service.artifact(base).await,
                _ => None,
            };
            while partial.done < size {
                partial.append_segment(&mut reader, base.as_mut()).await?;
            }
        }
        let found = partial.digest().await.map_err(Failure::Disk)?;
        let is_right = found.as_ref() == wanted.digest.as_bytes();
        if is_right { Ok(()) } else { Err(Failure::Wrong(WrongData::Digest)) }
    }
}

impl std::fmt::Debug for Artifact {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Artifact").field("wanted", &self.wanted).finish_non_exhaustive()
    }
}

/// A file of which `done` of `size` bytes have arrived.
struct Partial {
    file: File,
    done: u64,
    size: u64,
    progress: TransferHandle,
}

impl Partial {
    async fn append_whole(&mut self, mut stream: ArtifactStream) -> Result<(), Failure> {
        let mut chunk = vec![0; CHUNK_BYTES];
        while self.done < self.size {
            let left = length(self.size - self.done);
            let space = chunk.get_mut(..left.min(CHUNK_BYTES)).unwrap_or_default();
            // At least a packet's worth, so that a peer that trickles single bytes times out.
            let reading = async {
                let mut read = 0;
                while read < left.min(MIN_GRANT_BYTES) {
                    let space = space.get_mut(read..).unwrap_or_default();
                    match futures::AsyncReadExt::read(&mut stream.io, space).await? {
                        0 => return Err(io::Error::from(io::ErrorKind::UnexpectedEof)),
                        more => read += more,
                    }
                }
                Ok(read)
            };
            let read = within(stream.timeout, reading).await.map_err(Failure::Line)?;
            self.append(chunk.get(..read).unwrap_or_default()).await?;
        }
        Ok(())
    }

    async fn append_segment(
        &mut self,
        reader: &mut CreditReader,
        base: Option<&mut ArtifactSource>,
    ) -> Result<(), Failure> {
        let segment: Segment = read_message(reader).await?;
        if !segment.is_valid(self.done, self.size, base.as_ref().map_or(0, |base| base.size)) {
            return Err(Failure::Wrong(WrongData::Header));
        }
        let mut known = Vec::new();
        if let Some(base) = base {
            let read = read_range(&mut *base.reader, segment.base.clone(), &mut known).await;
            read.map_err(Failure::Disk)?;
        }
        // This leaves the file's position at the start of the segment.
        read_range(&mut self.file, segment.preceding(), &mut known).await.map_err(Failure::Disk)?;

        let wrong = |error: io::Error| Failure::Wrong(WrongData::Patch(error.to_string()));
        let limit = length(segment.range.end - segment.range.start);
        let mut decoder = Decoder::new(&known, limit).map_err(wrong)?;
        let mut left = length(segment.packed);
        while left > 0 {
            let patch = reader.read(left).await.map_err(Failure::Line)?;
            left -= patch.len();
            let bytes = decoder.feed(patch).map_err(wrong)?;
            self.append(&bytes).await?;
        }
        decoder.finish().map_err(wrong)?;
        if self.done == segment.range.end { Ok(()) } else { Err(Failure::Wrong(WrongData::Header)) }
    }

    async fn append(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.file.write_all(bytes).await.map_err(Failure::Disk)?;
        self.file.flush().await.map_err(Failure::Disk)?;
        self.done += bytes.len() as u64;
        self.progress.set(self.done);
        Ok(())
    }

    async fn digest(&mut self) -> io::Result<ring::digest::Digest> {
        let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
        let mut chunk = vec![0; HASH_BYTES];
        self.file.seek(SeekFrom::Start(0)).await?;
        while let read @ 1.. = self.file.read(&mut chunk).await? {
            hash.update(chunk.get(..read).unwrap_or_default());
        }
        Ok(hash.finish())
    }
}

async fn read_message<T: DeserializeOwned>(reader: &mut CreditReader) -> Result<T, Failure> {
    let length = reader.read_exact(2).await.map_err(Failure::Line)?;
    let length = u16::from_le_bytes(length.try_into().unwrap_or_default());
    let bytes = reader.read_exact(length.into()).await.map_err(Failure::Line)?;
    wire::decode(&bytes).map_err(|_| Failure::Wrong(WrongData::Header))
}
