//! Adds the contents of a bundle to a follower.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use tempfile::TempDir;
use tokio::task::spawn_blocking;
use wattle_contracts::id::Digest;
use wattle_contracts::record::StoreInstance;
use wattle_contracts::store_identity::Incarnation;
use wattle_mesh_core::following::{EffectStamp, Point, Progress, Purpose, Run, Segment};
use wattle_node_local::timestamp;

use super::follower::{Follower, Identity};
use super::protocol::{LOCAL_SEGMENT_BYTES, Want};
use super::snapshots::{Snapshot, snapshot_tag};
use super::{FollowerHost, Restored};
use crate::data_access::{Section, read_records};
use crate::office_copies::{Draft, Records};

/// A section that does not continue the follower's data.
#[derive(Debug, thiserror::Error)]
#[error(
    "it has only the changes since a copy that this node no longer has: carry this side's answer back, and the next \
     bundle has all that is missing"
)]
pub struct MissingBase;

/// Adds the segments or the snapshot of one section to a follower.
#[derive(Clone)]
pub struct Taker {
    host: Arc<FollowerHost>,
    follower: Arc<Follower>,
    /// The end of the last segment.
    end: Option<Progress>,
}

impl FollowerHost {
    /// Begins to take segments; `None` if this node does not follow `instance`.
    pub fn taker(self: &Arc<Self>, purpose: Purpose, instance: &StoreInstance) -> Option<Taker> {
        let follower = self.followers.ensure(purpose, instance)?;
        Some(Taker { host: Arc::clone(self), follower, end: None })
    }

    /// The same for the office's copy, whose archive is in `folder`. Only one taker may use that at a time.
    pub fn office_taker(
        self: &Arc<Self>,
        instance: StoreInstance,
        contract: String,
        folder: PathBuf,
    ) -> Taker {
        let id = Identity { purpose: Purpose::OfficeCopy, instance, contract, to: None };
        Taker { host: Arc::clone(self), follower: Arc::new(Follower::new(id, folder)), end: None }
    }
}

impl Taker {
    /// Stores the part of `segment` that is new. Returns whether there was one.
    pub async fn take(&mut self, segment: Segment) -> Result<bool> {
        self.end = segment.end();
        // A bundle may be taken twice, or be packed before the answer to the previous one has arrived.
        if segment.from.is_start() && self.has(&segment.from).await? {
            return Ok(false);
        }
        let followers = &self.host.followers;
        let mut archive = followers.archive(&self.follower).await?;
        archive.append(segment, followers.keep(&self.follower)).await
    }

    /// The state after the last segment, whether or not that was stored.
    pub fn end(&self) -> Option<Point> {
        self.end.as_ref().map(|end| end.last)
    }

    /// Whether the last segment ends with a whole state.
    pub fn is_whole(&self) -> bool {
        self.end.as_ref().is_some_and(|end| end.is_whole())
    }

    /// Puts the segments to use. Fails if they did not continue the archive.
    pub async fn finish(&self) -> Result<()> {
        let followers = &self.host.followers;
        let mut archive = followers.archive(&self.follower).await?;
        Box::pin(followers.update_copy(&self.follower, &mut archive)).await?;
        drop(archive);
        self.host.news().tell_all(&self.follower.id.instance);

        let Some(end) = self.end.as_ref().filter(|end| end.is_whole()) else { return Ok(()) };
        ensure!(self.has(end).await?, MissingBase);
        Ok(())
    }

    /// A draft for [`Self::take_snapshot`], with the folder that must outlast it.
    pub fn draft(&self) -> Result<(Draft, TempDir)> {
        let scratch = self.host.data.uploads.scratch()?;
        Ok((Draft::new(scratch.path())?, scratch))
    }

    /// The records of the snapshot with this `id`, if the archive has it.
    pub async fn snapshot(&self, id: Digest) -> Result<Option<Section>> {
        let followers = &self.host.followers;
        let mut archive = followers.archive(&self.follower).await?;
        let catalog = archive.catalog().clone();
        let snapshots: Vec<_> =
            catalog.whole_runs().rev().filter(|run| run.is_snapshot()).collect();
        for run in snapshots {
            let Some(last) = run.last() else { continue };
            if archive.read(*last).await?.from.last.stamp.tenure == snapshot_tag(id.as_bytes()) {
                return followers
                    .restore(&self.follower.id, &mut archive, run, 0)
                    .await?
                    .snapshot();
            }
        }
        Ok(None)
    }

    /// Stores the `records` that a store without a log had at `time`. Returns whether they differ from the last ones.
    pub async fn take_snapshot(
        &self,
        records: Records,
        incarnation: Incarnation,
        time: u64,
    ) -> Result<bool> {
        let snapshot = Snapshot::new(records, incarnation, time)?;
        let followers = &self.host.followers;
        let mut archive = followers.archive(&self.follower).await?;
        // In port, the line may have overtaken the bundle.
        if archive.head().is_some_and(|head| (time..=timestamp::now().0).contains(&head.stamp.time))
        {
            return Ok(false);
        }

        let is_same = |place: &Progress| {
            let stamp = EffectStamp { time, ..place.last.stamp };
            place.is_whole() && stamp == snapshot.point.stamp
        };
        let mut place =
            archive.progress().cloned().filter(is_same).unwrap_or_else(|| snapshot.start());
        let is_new = place.is_start();
        loop {
            let segment = snapshot.segment(place, LOCAL_SEGMENT_BYTES).await?;
            place = segment.end().context("a segment contradicts itself")?;
            archive.append(segment, followers.keep(&self.follower)).await?;
            if place.is_whole() {
                return Ok(is_new);
            }
        }
    }

    /// Writes the state at `point` to `draft`, without the keys that had expired at `time`. Also returns its number of
    /// entries.
    pub async fn write_state(
        &self,
        point: Point,
        time: u64,
        mut draft: Draft,
    ) -> Result<(Records, u64)> {
        let restored = Box::pin(self.restore(point)).await?;
        let lines = self.host.data.records_of_restored(restored, time);

        let write = move || {
            let entries = read_records(lines, |bytes| draft.write(bytes))?;
            Ok((draft.finish()?, entries))
        };
        spawn_blocking(write).await?
    }

    /// Drops the segments that are no longer needed. The follower of an office's copy has no task that does so.
    pub async fn clean(&self) -> Result<()> {
        Box::pin(self.host.clean(&self.follower)).await
    }

    async fn restore(&self, point: Point) -> Result<Restored> {
        let followers = &self.host.followers;
        let mut archive = followers.archive(&self.follower).await?;
        let catalog = archive.catalog().clone();
        let may_pass = |run: &&Run| {
            let ends = run.base.last().zip(run.last());
            ends.is_some_and(|(base, last)| (base.index..=last.index).contains(&point.index))
        };

        // Indexes repeat after the site was restored.
        let candidates: Vec<_> = catalog.whole_runs().rev().filter(may_pass).collect();
        for run in candidates {
            let restored =
                followers.restore(&self.follower.id, &mut archive, run, point.index).await?;
            if restored.point() == point {
                return Ok(restored);
            }
        }
        bail!(MissingBase)
    }

    /// Whether the archive has the whole state after which `place` continues.
    async fn has(&self, place: &Progress) -> Result<bool> {
        let mut archive = self.host.followers.archive(&self.follower).await?;
        let whole = Progress { pending: None, piece: None, ..*place };
        Ok(archive.head() == Some(place.last) || archive.next(&Want::After(whole)).await?.is_some())
    }
}
