//! Flow control of segments. The holder sends only as many bytes as the fetcher has granted, and the fetcher grants what
//! its pacer permits. So the line's queue stays short, and is all that is left to arrive when a transfer is cancelled.
//!
//! A grant is a 4-byte number of further bytes (little-endian).

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use futures::AsyncReadExt as _;
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout_at};
use wattle_mesh_core::pacer::Pacing;

use super::{ArtifactStream, CHUNK_BYTES, length, stalled, within};
use crate::bulk::{BulkPermit, SharedPacer};

/// The holder's end of a stream.
pub(super) struct CreditWriter {
    stream: ArtifactStream,
    credit: usize,
}

impl CreditWriter {
    pub(super) fn new(stream: ArtifactStream) -> Self {
        Self { stream, credit: 0 }
    }

    pub(super) async fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            if self.credit == 0 {
                let mut grant = [0; 4];
                self.stream.read_exact(&mut grant).await?;
                self.credit = length(u32::from_le_bytes(grant).max(1).into());
            }
            let (now, later) = bytes.split_at(self.credit.min(bytes.len()));
            self.stream.write(now).await?;
            (self.credit, bytes) = (self.credit - now.len(), later);
        }
        Ok(())
    }

    /// Closes the stream, and discards further grants until the fetcher has closed it too.
    pub(super) async fn finish(mut self) {
        // The fetcher may have left with the last byte.
        let _ = self.stream.close().await;
        let mut sink = futures::io::sink();
        let _ = within(self.stream.timeout, futures::io::copy(self.stream.io, &mut sink)).await;
    }
}

/// The fetcher's end of a stream.
pub(super) struct CreditReader {
    stream: ArtifactStream,
    pacer: Arc<SharedPacer>,
    next_permit: BoxFuture<'static, BulkPermit>,
    /// The grants in flight, the bytes of the first that have arrived, and the deadline for the rest of it.
    permits: VecDeque<BulkPermit>,
    arrived: usize,
    deadline: Instant,
    buffer: Vec<u8>,
}

impl CreditReader {
    pub(super) fn new(stream: ArtifactStream, pacer: Arc<SharedPacer>) -> Self {
        Self {
            stream,
            next_permit: Box::pin(pacer.clone().permit(Pacing::Pipelined)),
            pacer,
            permits: VecDeque::new(),
            arrived: 0,
            deadline: Instant::now(),
            buffer: vec![0; CHUNK_BYTES],
        }
    }

    /// Reads between one and `most` bytes.
    pub(super) async fn read(&mut self, most: usize) -> io::Result<&[u8]> {
        loop {
            let expected = self.permits.front().map_or(0, BulkPermit::bytes) - self.arrived;
            let space = self.buffer.get_mut(..expected.min(most).min(CHUNK_BYTES));
            let reading = timeout_at(self.deadline, self.stream.io.read(space.unwrap_or_default()));
            tokio::select! {
                biased;
                permit = &mut self.next_permit => self.grant(permit).await?,
                read = reading, if expected > 0 => {
                    let read = read.map_err(|_| stalled(self.stream.timeout))??;
                    self.count(read)?;
                    return Ok(self.buffer.get(..read).unwrap_or_default());
                }
            }
        }
    }

    pub(super) async fn read_exact(&mut self, count: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while bytes.len() < count {
            let read = self.read(count - bytes.len()).await?;
            bytes.extend_from_slice(read);
        }
        Ok(bytes)
    }

    async fn grant(&mut self, permit: BulkPermit) -> io::Result<()> {
        self.next_permit = Box::pin(self.pacer.clone().permit(Pacing::Pipelined));
        if self.permits.is_empty() {
            self.deadline = Instant::now() + self.stream.timeout;
        }
        let grant = u32::try_from(permit.bytes()).map_err(io::Error::other)?;
        self.permits.push_back(permit);
        match self.stream.write(&grant.to_le_bytes()).await {
            Err(error) if error.kind() == io::ErrorKind::TimedOut => Err(error),
            // A holder that has sent everything may be gone. Otherwise the next read fails.
            _ => Ok(()),
        }
    }

    fn count(&mut self, read: usize) -> io::Result<()> {
        if read == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the stream has ended early"));
        }
        self.arrived += read;
        // A permit is about one packet on a thin line, so a peer that trickles single bytes times out.
        if let Some(permit) = self.permits.pop_front_if(|permit| permit.bytes() == self.arrived) {
            permit.done(std::mem::take(&mut self.arrived));
            self.deadline = Instant::now() + self.stream.timeout;
        }
        Ok(())
    }
}
