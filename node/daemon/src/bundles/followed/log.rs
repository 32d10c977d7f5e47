//! Packs the segments of a store that has a log.

use anyhow::{Context as _, Result, ensure};
use wattle_contracts::wire;
use wattle_mesh_core::following::{Point, Progress, Purpose, Segment, SourceRole};
use wattle_node_local::timestamp;
use wattle_node_stores::followers::Packer;

use super::{Packing, Reached, Step};
use crate::bundles::store_frames::{FRAME_BYTES, FrameSender};

/// The number of a history's earlier bases of which any may be the last that has arrived.
const UNANSWERED_BASES: usize = 8;

const NO_LEADER: &str = "the store has no leader now: pack the bundle again";

/// The changes that wait for a follower.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Backlog {
    Empty,
    /// They are larger than all data, as if a few values change all the time.
    TooLarge,
    /// Any others, including those that the journal no longer has.
    Other,
}

impl Packing {
    /// Sends the changes after `progress`, or all data if they are lost or have more than `max_bytes`.
    pub(super) async fn send_log(
        &self,
        progress: Option<Progress>,
        max_bytes: Option<u64>,
        refused: Option<Point>,
        out: &FrameSender,
    ) -> Result<()> {
        let taken_ms = timestamp::now().0;
        let backlog = match progress.clone().zip(max_bytes) {
            Some((progress, max_bytes)) => self.backlog(progress, max_bytes).await?,
            None => Backlog::Other,
        };
        if backlog == Backlog::Empty && self.may_skip() {
            return Ok(());
        }

        let was_whole = progress.as_ref().is_some_and(Progress::is_whole);
        let mut continued = None;
        if progress.is_some() && backlog != Backlog::TooLarge {
            continued = self.send_all(self.packer(progress), out).await?;
        }

        // The changes come first all the same, since a base needs a leader and room on its disk.
        let (point, role) = match continued {
            Some(reached) if !self.repeats_base => reached,
            _ => self.send_base(continued.map(|(point, _)| point), refused, out).await?,
        };

        if self.renews_copy {
            // Another replica may lack acknowledged writes.
            ensure!(role == SourceRole::Leader, NO_LEADER);
            let is_item = self.purpose == Purpose::OfficeCopy;
            let is_continuation =
                was_whole && (continued.is_some() || backlog == Backlog::TooLarge);
            let step = Step::Reached(Reached { point, taken_ms, is_continuation });
            out.send(is_item.into(), &step, &serde_json::to_vec(&self.preface)?).await?;
        }
        Ok(())
    }

    async fn backlog(&self, progress: Progress, max_bytes: u64) -> Result<Backlog> {
        let last = progress.last;
        let mut packer = self.packer(Some(progress));
        let mut bytes = 0;
        while let Some(segment) = packer.next().await? {
            let sizes =
                segment.changes().iter().map(|change| size_of::<Point>() + change.effect.len());
            bytes += sizes.sum::<usize>() as u64;
            if bytes > max_bytes {
                return Ok(Backlog::TooLarge);
            }
        }

        let is_empty = packer.reached() == Some((last, SourceRole::Leader));
        Ok(if is_empty { Backlog::Empty } else { Backlog::Other })
    }

    /// Sends all data. A history may still have the `unconfirmed` state.
    async fn send_base(
        &self,
        unconfirmed: Option<Point>,
        refused: Option<Point>,
        out: &FrameSender,
    ) -> Result<(Point, SourceRole)> {
        // Under a size limit, the changes that were refused would crowd the base out again.
        let mut earlier = self.earlier_bases().await?;
        earlier.retain(|base| refused.is_none_or(|end| base.rank() > end.rank()));

        let mut base = self.packer(None);
        let first = base.next().await?.context(NO_LEADER)?;

        // An earlier base may have arrived without an answer. The changes since then keep a gap out of its history.
        for &last in unconfirmed.iter().chain(&earlier) {
            let changes = self.packer(Some(Progress { last, ..Progress::default() }));
            if self.send_all(changes, out).await?.is_some() {
                break;
            }
        }

        self.send_segment(&first, out).await?;
        self.send_all(base, out).await?.context(NO_LEADER)
    }

    async fn earlier_bases(&self) -> Result<Vec<Point>> {
        if self.purpose != Purpose::History {
            return Ok(Vec::new());
        }
        self.carrier.host.last_bases(&self.instance, UNANSWERED_BASES).await
    }

    fn packer(&self, progress: Option<Progress>) -> Packer {
        self.carrier.host.packer(&self.instance, self.purpose, progress)
    }

    /// Sends the segments of `packer`, and returns [`Packer::reached`].
    async fn send_all(
        &self,
        mut packer: Packer,
        out: &FrameSender,
    ) -> Result<Option<(Point, SourceRole)>> {
        while let Some(segment) = packer.next().await? {
            self.send_segment(&segment, out).await?;
        }
        Ok(packer.reached())
    }

    async fn send_segment(&self, segment: &Segment, out: &FrameSender) -> Result<()> {
        let has_data = segment.from.piece.is_some() || !segment.changes().is_empty();
        // The office's copy counts as one item.
        let is_item = has_data && self.purpose != Purpose::OfficeCopy;

        let bytes = wire::encode(segment)?;
        let mut parts = bytes.chunks(FRAME_BYTES).peekable();
        while let Some(part) = parts.next() {
            let is_last = parts.peek().is_none();
            out.send((is_last && is_item).into(), &Step::Segment { is_last }, part).await?;
        }
        Ok(())
    }
}
