//! Sends an artifact as compressed segments.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wattle_contracts::id::Digest;
use wattle_mesh_core::patch::{self, Effort, MAX_BASES, Segment};

use super::credit::CreditWriter;
use super::messages::{MAX_OFFERED_BASES, Response, Resume, message};
use super::{ArtifactExchange, ArtifactStream, read_range};
use crate::service::ArtifactSource;

/// Maximum numbers of concurrent compressions, which bound the memory and CPU for any number of fetchers.
const MAX_FAST_COMPRESSIONS: usize = 2;
const MAX_THOROUGH_COMPRESSIONS: usize = 1;

/// A line is slow, and worth thorough compression, if a segment takes this much longer than at this rate.
const SLOW_DELAY: Duration = Duration::from_millis(500);
const SLOW_BYTES_PER_SECOND: f64 = 256_000.0;

/// Limits concurrent compressions.
#[derive(Debug)]
pub(crate) struct Compressors {
    fast: Arc<Semaphore>,
    thorough: Arc<Semaphore>,
}

impl Default for Compressors {
    fn default() -> Self {
        let limit = |count| Arc::new(Semaphore::new(count));
        Self { fast: limit(MAX_FAST_COMPRESSIONS), thorough: limit(MAX_THOROUGH_COMPRESSIONS) }
    }
}

impl Compressors {
    async fn turn(&self, effort: Effort) -> io::Result<Turn> {
        let limit = if effort == Effort::Fast { &self.fast } else { &self.thorough };
        let _permit = Arc::clone(limit).acquire_owned().await.map_err(io::Error::other)?;
        Ok(Turn { effort, _permit })
    }
}

/// Permission for one compression.
struct Turn {
    effort: Effort,
    _permit: OwnedSemaphorePermit,
}

impl Turn {
    async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce(Effort) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let work = move || {
            let turn = self;
            work(turn.effort)
        };
        tokio::task::spawn_blocking(work).await?
    }
}

impl ArtifactExchange {
    /// Sends the part of `file` that the fetcher lacks.
    pub(super) async fn send_segments(
        &self,
        mut stream: ArtifactStream,
        mut file: ArtifactSource,
        resume: Resume,
    ) -> io::Result<()> {
        stream.respond(Response::Segments { size: file.size }).await?;
        let mut writer = CreditWriter::new(stream);
        if resume.offset >= file.size {
            writer.finish().await;
            return Ok(());
        }
        let (name, base) = self.choose_base(&mut file, &resume).await?.unzip();
        let mut packer = Packer { file, base, start: resume.offset, offset: resume.offset };
        let mut packed = message(&name)?;
        packed.extend(packer.next(self.compressors.turn(Effort::Fast).await?).await?);
        while packer.offset < packer.file.size {
            packed = self.send_and_pack(&mut writer, &packed, &mut packer).await?;
        }
        writer.write(&packed).await?;
        writer.finish().await;
        Ok(())
    }

    /// Sends one segment, and returns the next. That is compressed thoroughly if the line leaves time for it.
    async fn send_and_pack(
        &self,
        writer: &mut CreditWriter,
        packed: &[u8],
        packer: &mut Packer,
    ) -> io::Result<Vec<u8>> {
        let at_slow_rate = Duration::from_secs_f64(packed.len() as f64 / SLOW_BYTES_PER_SECOND);
        let spare_time = async {
            tokio::time::sleep(SLOW_DELAY + at_slow_rate).await;
            self.compressors.turn(Effort::Thorough).await
        };
        let mut sending = pin!(writer.write(packed));
        let turn = tokio::select! {
            sent = &mut sending => sent.map(|()| None)?,
            turn = spare_time => Some(turn?),
        };
        match turn {
            Some(turn) => Ok(futures::future::try_join(sending, packer.next(turn)).await?.1),
            None => packer.next(self.compressors.turn(Effort::Fast).await?).await,
        }
    }

    /// The offered file that gives the smallest patch for a sample from the middle of the missing part.
    async fn choose_base(
        &self,
        file: &mut ArtifactSource,
        resume: &Resume,
    ) -> io::Result<Option<(Digest, ArtifactSource)>> {
        let mut held = Vec::new();
        for digest in resume.bases.iter().take(MAX_OFFERED_BASES) {
            held.extend(self.service.artifact(*digest).await.map(|base| (*digest, base)));
        }
        // The fetcher's favourite, and those of the most similar size.
        let Some((_, others)) = held.split_first_mut() else { return Ok(None) };
        others.sort_by_key(|(_, base)| base.size.abs_diff(file.size));
        held.truncate(MAX_BASES);

        let turn = self.compressors.turn(Effort::Fast).await?;
        let (size, third) = (file.size, (file.size - resume.offset) / 3);
        let sample = |base_size| Segment::plan(resume.offset + third, third / 4, size, base_size);
        let (mut bytes, mut bases) = (Vec::new(), Vec::new());
        read_range(&mut *file.reader, sample(0).range, &mut bytes).await?;
        for (digest, mut base) in held {
            let mut part = Vec::new();
            if read_range(&mut *base.reader, sample(base.size).base, &mut part).await.is_ok() {
                bases.push(((digest, base), part));
            }
        }
        Ok(turn.run(move |_| patch::best_base(&bytes, bases)).await?.map(|(best, _)| best))
    }
}

/// Makes the segments of one transfer.
struct Packer {
    file: ArtifactSource,
    base: Option<ArtifactSource>,
    /// The offsets of the first segment and of the next.
    start: u64,
    offset: u64,
}

impl Packer {
    /// The header and the patch of the next segment.
    async fn next(&mut self, turn: Turn) -> io::Result<Vec<u8>> {
        let base_size = self.base.as_ref().map_or(0, |base| base.size);
        let segment =
            Segment::plan(self.offset, self.offset - self.start, self.file.size, base_size);
        let (mut known, mut bytes) = (Vec::new(), Vec::new());
        if let Some(base) = &mut self.base {
            read_range(&mut *base.reader, segment.base.clone(), &mut known).await?;
        }
        read_range(&mut *self.file.reader, segment.preceding(), &mut known).await?;
        read_range(&mut *self.file.reader, segment.range.clone(), &mut bytes).await?;
        self.offset = segment.range.end;
        let patch = turn.run(move |effort| patch::make(&known, &bytes, effort)).await?;
        Ok([message(&Segment { packed: patch.len() as u64, ..segment })?, patch].concat())
    }
}
