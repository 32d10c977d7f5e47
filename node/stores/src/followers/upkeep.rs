//! Trial restores, and the expiry of old segments.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::time::sleep;
use wattle_mesh_core::following::{Cleanup, Content, Progress, Purpose, Run, Segment, SegmentName};
use wattle_node_local::timestamp;
use wattle_node_providers::replication::Piece;

use super::FollowerHost;
use super::archive::Archive;
use super::follower::Follower;
use super::protocol::LOCAL_SEGMENT_BYTES;

/// The interval of trial restores, in milliseconds.
const TRIAL_INTERVAL_MILLIS: u64 = 24 * 3600 * 1000;

/// The bounds of the interval at which the upkeep is considered, which is this part of `keep`.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(3600);
const CHECKS_PER_KEEP: u32 = 16;

impl FollowerHost {
    /// Keeps the archive of `follower` proven and small for as long as it is polled.
    pub(super) async fn keep_up(&self, follower: &Follower) {
        let mut interval = MIN_INTERVAL;
        loop {
            sleep(interval).await;
            let keep = self.followers.keep(follower).map_or(Duration::MAX, Duration::from_millis);
            // A new history gets its first trial soon after it is complete.
            interval = (2 * interval).min(keep / CHECKS_PER_KEEP).clamp(MIN_INTERVAL, MAX_INTERVAL);

            let status = follower.with(|status| status.clone());
            let is_due = status
                .verified
                .is_none_or(|at| at.abs_diff(timestamp::now().0) >= TRIAL_INTERVAL_MILLIS);
            if is_due && !(status.periods.is_empty() && status.faults.names().is_empty()) {
                // The status has the failure.
                _ = self.verify(follower).await;
            }
            if let Err(error) = self.clean(follower).await {
                tracing::warn!(store = %follower.id.instance, "old segments can't be dropped: {error:#}");
            }
        }
    }

    /// Restores each run of `follower` to its end, and compares the result with its checksums.
    pub(super) async fn verify(&self, follower: &Follower) -> Result<()> {
        let _turn = self.upkeep.acquire().await?;
        let outcome =
            Box::pin(self.try_restore(follower)).await.context("its trial restore has failed");
        let problem = outcome.as_ref().err().map(|error| format!("{error:#}"));
        if let Some(problem) = &problem {
            tracing::error!(
                "the {} of {}: {problem}",
                follower.id.purpose.word(),
                follower.id.instance
            );
            // A source may still have what is lost.
            follower.wake.notify_one();
        }
        follower.with(|status| {
            status.verified = problem.is_none().then(|| timestamp::now().0);
            status.upkeep_problem = problem;
        });

        outcome.and(self.followers.save(follower).await)
    }

    async fn try_restore(&self, follower: &Follower) -> Result<()> {
        let mut archive = self.followers.archive(follower).await?;
        archive.relist().await?;

        // A fault that nothing can mend fails one trial. After that, it is a gap.
        let mut outcome = Ok(());
        for run in archive.faults().doubted_runs(archive.catalog()) {
            let known = archive.faults().names();
            match self.try_run(follower, &mut archive, &run).await {
                Ok(()) => archive.change_faults(|faults| faults.forget(|name| name.run == run.id)),
                Err(error) if !archive.faults().names().is_subset(&known) => outcome = Err(error),
                Err(_) => {}
            }
        }
        archive.load().await?;

        let catalog = archive.catalog().clone();
        let current = catalog.current();
        for run in catalog.whole_runs().filter(|run| catalog.owns(run)) {
            outcome = self.try_run(follower, &mut archive, run).await.and(outcome);
        }
        outcome?;
        if let Some(next) = current.and_then(|run| run.unreachable.first()) {
            bail!("a segment from before {} is damaged or missing", timestamp::rfc3339(next.end));
        }
        ensure!(catalog.newest_whole().is_some(), "its first copy of the data is not complete");

        if follower.id.purpose == Purpose::Copy
            && let Some(serving) = &mut *follower.restored.lock().await
            && !serving.machine.damaged_extents(Arc::new(|| false)).await?.is_empty()
        {
            serving.is_intact = false;
        }
        self.followers.update_copy(follower, &mut archive).await
    }

    async fn try_run(&self, follower: &Follower, archive: &mut Archive, run: &Run) -> Result<()> {
        let restored = self.followers.restore(&follower.id, archive, run, u64::MAX).await?;
        if restored.machine.damaged_extents(Arc::new(|| false)).await?.is_empty() {
            return Ok(());
        }

        // No single change was refused, so only the states that have passed the last trial are known to be right.
        let known = archive.faults().names();
        let verified = follower.with(|status| status.verified);
        let mut names = run.base.iter().chain(&run.changes);
        if !names.clone().any(|name| known.contains(name))
            && let Some(first) = names.find(|name| Some(name.end.max(name.received)) > verified)
        {
            archive.change_faults(|faults| faults.note_unfit(*first));
        }
        bail!("the restored data differs from its checksums")
    }

    pub(super) async fn clean(&self, follower: &Follower) -> Result<()> {
        let _turn = self.upkeep.acquire().await?;
        let mut archive = self.followers.archive(follower).await?;
        let plan = |archive: &Archive| {
            archive.catalog().cleanup(timestamp::now().0, self.followers.keep(follower))
        };
        if plan(&archive) == Cleanup::default() {
            return Ok(());
        }
        // Other nodes may have continued their runs.
        archive.relist().await?;

        let Cleanup { delete, fold } = plan(&archive);
        archive.delete(&delete).await?;
        if let Some((last, run)) =
            fold.and_then(|last| Some((last, archive.catalog().run(last.run)?.clone())))
        {
            Box::pin(self.fold(follower, &mut archive, &run, last)).await?;
            archive.load().await?;
            let replaced = plan(&archive).delete;
            archive.delete(&replaced).await?;
        }
        archive.load().await
    }

    /// Writes the state at the end of `last` as the new base of `run`. It counts once its last piece is stored.
    async fn fold(
        &self,
        follower: &Follower,
        archive: &mut Archive,
        run: &Run,
        last: SegmentName,
    ) -> Result<()> {
        let restored = self.followers.restore(&follower.id, archive, run, last.index).await?;
        let mut from = Progress::start(restored.point());
        while let Some((_, cursor)) = from.piece.clone() {
            let Piece { effect, next } = restored.machine.read(cursor, LOCAL_SEGMENT_BYTES).await?;
            let segment = Segment {
                from,
                content: Content::Piece { effect, read_at: restored.point(), next },
            };
            from = segment.end().context("a segment contradicts itself")?;

            let name = archive.write(run.id, segment, last.received, last.seal).await?;
            if let Err(error) = archive.read(name).await {
                archive.delete(&[name]).await?;
                return Err(error);
            }
        }
        Ok(())
    }
}
