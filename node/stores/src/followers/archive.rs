//! The segments of one follower, as the objects of a container: on the node's disk, or in an external blob provider.
//!
//! An object is a segment in the wire format, compressed with zstd, followed by the XXH3 checksum of that.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, future, stream};
use tokio::task::spawn_blocking;
use wattle_contracts::wire;
use wattle_mesh_core::following::{
    Catalog, Content, Faults, Point, Progress, Run, RunId, Seal, Segment, SegmentName,
};
use wattle_node_local::timestamp;
use wattle_node_providers::blobstore::{Containers, PAGE};
use wattle_node_providers::error::BackendError;
use xxhash_rust::xxh3::xxh3_64;

use super::Want;
use super::protocol::MAX_SEGMENT_BYTES;
use crate::compression::{compress, decompress};

/// The size of the effects up to which two segments are joined, in bytes. They may compress to almost nothing.
const MAX_JOINED_BYTES: usize = 256 << 10;

/// The number of reads after which an error in an object's data counts as damage, and not as a broken connection.
const READ_ATTEMPTS: usize = 3;

/// The number of segments that a restore reads at once.
const CONCURRENT_READS: usize = 2;

/// A segment that can't be used.
#[derive(Debug, thiserror::Error)]
#[error("its segment with the data up to {} is damaged or missing", timestamp::rfc3339(.0.end))]
pub(super) struct LostSegment(pub(super) SegmentName);

pub(super) struct Archive {
    containers: Arc<dyn Containers>,
    container: String,
    writer: u64,
    catalog: Catalog,
    faults: Faults,
    /// The end of the current run, and that of the newest whole one.
    progress: Option<Progress>,
    head: Option<Point>,
    latest: Option<(SegmentName, Point)>,
    /// False while a change is under way, so that the objects are listed again if that is interrupted.
    is_loaded: bool,
    /// Whether new segments get a [`Seal`].
    pub(super) is_sealing: bool,
}

impl Archive {
    pub(super) fn new(
        containers: Arc<dyn Containers>,
        container: String,
        writer: u64,
        faults: Faults,
    ) -> Self {
        Self {
            containers,
            container,
            writer,
            catalog: Catalog::default(),
            faults,
            progress: None,
            head: None,
            latest: None,
            is_loaded: false,
            is_sealing: false,
        }
    }

    pub(super) fn use_containers(&mut self, containers: Arc<dyn Containers>) {
        self.is_loaded &= Arc::ptr_eq(&self.containers, &containers);
        self.containers = containers;
    }

    pub(super) fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    pub(super) fn faults(&self) -> &Faults {
        &self.faults
    }

    /// The place at which it continues.
    pub(super) fn progress(&self) -> Option<&Progress> {
        self.progress.as_ref()
    }

    /// Its newest whole state.
    pub(super) fn head(&self) -> Option<Point> {
        self.head
    }

    /// The last known state of the store, whoever wrote it, with the segment that ends there.
    pub(super) fn latest(&self) -> Option<(SegmentName, Point)> {
        self.latest
    }

    /// Lists the objects, unless they are known.
    pub(super) async fn load(&mut self) -> Result<()> {
        while !self.is_loaded {
            self.catalog = Catalog::new(self.writer, self.list().await?, &self.faults.names());
            match self.read_ends().await {
                Ok(()) => self.is_loaded = true,
                Err(error) if error.is::<LostSegment>() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Lists the objects again.
    pub(super) async fn relist(&mut self) -> Result<()> {
        self.is_loaded = false;
        self.load().await
    }

    /// Adds the part of `segment` that continues the archive, or begins a run with it. Returns whether it had anything new.
    pub(super) async fn append(&mut self, segment: Segment, keep: Option<u64>) -> Result<bool> {
        let now = timestamp::now().0;
        let (id, mut segment, open) = if segment.from.is_start() {
            (self.catalog.next_run(), segment, None)
        } else {
            let rest = self.progress.as_ref().and_then(|place| segment.rest_after(place));
            let Some((rest, run)) = rest.zip(self.catalog.current()) else { return Ok(false) };
            if !adds_to(&rest, run) {
                return Ok(false);
            }
            (run.id, rest, run.open_segment(now, keep).copied())
        };
        let end = segment.end().context("a segment contradicts itself")?;

        let mut seal = self.seal_of(id, &segment, now);
        let mut received = now;
        if let Some(name) = open.filter(|last| seal.may_join(last.seal)) {
            let mut last = self.read(name).await?;
            if size(&last) + size(&segment) <= MAX_JOINED_BYTES {
                last.extend(segment);
                segment = last;
                received = name.received;
            }
        }

        let last = self.catalog.run(id).and_then(|run| run.changes.last());
        if let Some(last) = last.filter(|last| last.start == segment.from.last.index) {
            seal = seal.over(last.seal);
        }
        let name = self.write(id, segment, received, seal).await?;
        let run = self.catalog.run(id);
        let has_hole = run.is_some_and(|run| !run.unreachable.is_empty());
        let replaced =
            run.and_then(|run| run.changes.last().copied()).filter(|last| name.replaces(last));
        self.delete(replaced.as_slice()).await?;
        if has_hole {
            // The segments after it may count again.
            return self.load().await.map(|()| true);
        }

        self.catalog.push(name);
        if end.is_whole() {
            self.head = Some(end.last);
            self.latest = Some((name, end.last));
        }
        self.progress = Some(end);
        self.is_loaded = true;
        Ok(true)
    }

    /// The segment that another follower wants, if this archive has it.
    pub(super) async fn next(&mut self, want: &Want) -> Result<Option<Segment>> {
        let place = match want {
            Want::Nothing => return Ok(None),
            Want::Base => {
                let run = self.catalog.newest_whole().filter(|_| self.head.is_some());
                let Some(first) = run.and_then(|run| run.base.first().copied()) else {
                    return Ok(None);
                };
                return self.read(first).await.map(Some);
            }
            Want::After(place) => place,
        };

        let candidate = |run: &Run| {
            let indexes = run.base.first()?.index..=run.last()?.index;
            let name = match &place.piece {
                Some((number, _)) => run.base.get(usize::try_from(*number).ok()?),
                None => run.changes_after(place.last.index),
            };
            name.copied().filter(|_| indexes.contains(&place.last.index))
        };
        let candidates: Vec<_> = self.catalog.whole_runs().rev().filter_map(candidate).collect();
        for name in candidates {
            if let Some(rest) = self.read(name).await?.rest_after(place) {
                return Ok(Some(rest));
            }
        }
        Ok(None)
    }

    /// Reads a segment. It fails with [`LostSegment`] unless another attempt may succeed.
    pub(super) async fn read(&mut self, name: SegmentName) -> Result<Segment> {
        let segment = fetch(&*self.containers, &self.container, name).await?;
        segment.ok_or_else(|| self.lose(name).into())
    }

    /// Reads segments in order, each while the caller works on the previous one. `None` is one to [lose](Self::lose).
    pub(super) fn read_ahead(
        &self,
        names: Vec<SegmentName>,
    ) -> BoxStream<'static, Result<(SegmentName, Option<Segment>)>> {
        let containers = Arc::clone(&self.containers);
        let container = self.container.clone();
        let reads = stream::iter(names).map(move |name| {
            let containers = Arc::clone(&containers);
            let container = container.clone();
            let task = tokio::spawn(async move { fetch(&*containers, &container, name).await });
            task.map(move |outcome| anyhow::Ok((name, outcome??)))
        });
        reads.buffered(CONCURRENT_READS).boxed()
    }

    /// Notes that the segment `name` is damaged or missing.
    pub(super) fn lose(&mut self, name: SegmentName) -> LostSegment {
        self.change_faults(|faults| faults.note_damaged(name));
        LostSegment(name)
    }

    /// Changes the known faults, and with them the restorable periods.
    pub(super) fn change_faults(&mut self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.faults);
        self.catalog = self.catalog.with_damage(&self.faults.names());
        self.is_loaded = false;
    }

    /// Stores a segment. The catalog has it after the next [`Self::load`].
    pub(super) async fn write(
        &mut self,
        run: RunId,
        segment: Segment,
        received: u64,
        seal: Seal,
    ) -> Result<SegmentName> {
        self.is_loaded = false;
        let name =
            SegmentName::new(run, &segment, received).context("a segment contradicts itself")?;
        let bytes = spawn_blocking(move || pack(&segment)).await??;
        let name = SegmentName { bytes: bytes.len() as u64, seal, ..name };

        let stored = async {
            if name.piece == Some(0) {
                self.containers.create(&self.container).await?;
            }
            let data = stream::iter([Ok(bytes.into())]).boxed();
            self.containers.write(&self.container, &name.to_string(), data).await
        };
        stored.await.context("its archive can't be written")?;
        Ok(name)
    }

    /// Deletes segments. The catalog has them until the next [`Self::load`].
    pub(super) async fn delete(&mut self, names: &[SegmentName]) -> Result<()> {
        for some in names.chunks(PAGE) {
            self.is_loaded = false;
            let objects: Vec<String> = some.iter().map(ToString::to_string).collect();
            self.containers
                .delete(&self.container, &objects)
                .await
                .context("its old segments can't be deleted")?;
            self.faults.forget(|name| some.contains(name));
        }
        Ok(())
    }

    /// Deletes the segments that this node has written.
    pub(super) async fn delete_all(&mut self) -> Result<()> {
        let mut names = self.list().await?;
        names.retain(|name| name.run.writer == self.writer);
        self.delete(&names).await
    }

    fn seal_of(&self, run: RunId, segment: &Segment, now: u64) -> Seal {
        let sealed = self.is_sealing.then(|| self.catalog.sealed_until(run, now));
        sealed.and_then(|sealed| Seal::new(segment, sealed, now)).unwrap_or_default()
    }

    async fn list(&self) -> Result<Vec<SegmentName>> {
        let mut names = Vec::new();
        let mut cursor = None;
        loop {
            let (page, next) = match self.containers.list(&self.container, cursor).await {
                Err(BackendError::NotFound(_)) => return Ok(Vec::new()),
                page => page.context("its archive can't be listed")?,
            };
            names.extend(page.iter().filter_map(|name| SegmentName::parse(name)));
            cursor = next;
            if cursor.is_none() {
                return Ok(names);
            }
        }
    }

    async fn read_ends(&mut self) -> Result<()> {
        let last = |run: Option<&Run>| {
            run.filter(|run| !self.faults.is_unfit(run) && !run.has_lost_base())?.last().copied()
        };
        let current = last(self.catalog.current());
        let whole = last(self.catalog.newest_whole());
        self.progress = self.end_of(current).await?;
        self.head = self.end_of(whole).await?.map(|end| end.last);

        let latest = self.catalog.latest().and_then(|run| run.last().copied());
        self.latest = latest.zip(self.end_of(latest).await?.map(|end| end.last));
        Ok(())
    }

    async fn end_of(&mut self, name: Option<SegmentName>) -> Result<Option<Progress>> {
        let Some(name) = name else { return Ok(None) };
        Ok(self.read(name).await?.end())
    }
}

/// Reads a segment; `None` if it is damaged or missing.
async fn fetch(
    containers: &dyn Containers,
    container: &str,
    name: SegmentName,
) -> Result<Option<Segment>> {
    let object =
        download(containers, container, name).await.context("its archive can't be read")?;
    let is_named = |segment: &Segment| {
        SegmentName::new(name.run, segment, name.received)
            == Some(SegmentName { bytes: 0, seal: Seal::default(), ..name })
    };
    Ok(spawn_blocking(move || unpack(object)).await?.filter(is_named))
}

/// The bytes of an object; none if it is damaged or missing.
async fn download(
    containers: &dyn Containers,
    container: &str,
    name: SegmentName,
) -> Result<Vec<u8>, BackendError> {
    for _ in 0..READ_ATTEMPTS {
        let data = match containers.read(container, &name.to_string(), (0, name.bytes)).await {
            Err(BackendError::NotFound(_) | BackendError::Damaged(_)) => break,
            found => found?.1,
        };

        let mut object = Vec::with_capacity(name.bytes.min(MAX_SEGMENT_BYTES as u64) as usize);
        let read = data.try_for_each(|part| {
            object.extend_from_slice(&part);
            future::ok(())
        });
        if read.await.is_ok() {
            return Ok(object);
        }
    }
    Ok(Vec::new())
}

/// Whether `segment`, which continues `run`, has data or a later time.
fn adds_to(segment: &Segment, run: &Run) -> bool {
    match &segment.content {
        Content::Changes { changes, until } if changes.is_empty() => {
            run.last().is_some_and(|last| last.end < *until)
        }
        _ => true,
    }
}

fn size(segment: &Segment) -> usize {
    segment.changes().iter().map(|change| size_of::<Point>() + change.effect.len()).sum()
}

fn pack(segment: &Segment) -> Result<Vec<u8>> {
    let mut bytes = compress(&wire::encode(segment)?)?;
    bytes.extend(xxh3_64(&bytes).to_be_bytes());
    Ok(bytes)
}

fn unpack(object: Vec<u8>) -> Option<Segment> {
    let (compressed, _) =
        object.split_last_chunk().filter(|(bytes, sum)| xxh3_64(bytes).to_be_bytes() == **sum)?;
    let bytes = decompress(compressed, MAX_SEGMENT_BYTES)?;

    // Decoding makes another copy.
    drop(object);
    wire::decode_large(&bytes).ok()
}
