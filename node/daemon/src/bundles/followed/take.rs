//! Takes a section: adds its segments to a follower, or builds its snapshot.

use anyhow::{Context as _, Result, bail, ensure};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use wattle_contracts::id::Digest;
use wattle_contracts::record::StoreInstance;
use wattle_contracts::wire;
use wattle_mesh_core::following::Purpose;
use wattle_node_stores::data_access::Section;
use wattle_node_stores::followers::{MAX_SEGMENT_BYTES, MissingBase, Taker};
use wattle_node_stores::office_copies::{Draft, Records};

use super::{Carrier, Preface, Reached, Step};
use crate::bundles::cargo::{Frames, Taken, Turn};
use crate::bundles::store_frames::receive;

pub(super) const INCOMPLETE: &str = "the copy is incomplete";

/// The part of a section that follows its segments.
pub(super) enum Rest {
    Nothing,
    Reached(Reached, Preface),
    /// It replaces the segments, if there were any.
    Snapshot(Snapshot, Preface),
}

/// A snapshot whose steps are not read yet.
pub(super) struct Snapshot {
    pub(super) taken_ms: u64,
    pub(super) base: Option<Digest>,
    frames: Frames,
}

impl Carrier {
    /// Takes the section of a history or a read-only copy.
    pub(super) async fn take_for_follower(
        &self,
        turn: &Turn,
        purpose: Purpose,
        instance: &StoreInstance,
        mut taker: Taker,
        frames: Frames,
    ) -> Result<Taken> {
        let _turn = self.taking.lock().await;
        let (items, rest) = take_segments(&mut taker, frames).await?;
        let mut taken = Taken { items, ..Taken::default() };
        match rest {
            Rest::Nothing => {
                let finished = taker.finish().await;
                if finished.as_ref().is_err_and(anyhow::Error::is::<MissingBase>)
                    && let Some(end) = taker.end()
                {
                    self.refused.lock().await.insert((purpose, instance.clone()), end);
                }
                finished?;
            }
            Rest::Reached(reached, preface) => {
                taker.finish().await?;
                taken.warnings =
                    self.renew_copy_from_history(turn, instance, &taker, reached, preface).await?;
            }
            Rest::Snapshot(snapshot, preface) => {
                taken.items += u64::from(snapshot.add_to(&taker, preface).await?);
                taker.finish().await?;
            }
        }

        // If the sender's clock is set back, the old refusal would also rule out newer bases.
        if items > 0 && taker.is_whole() {
            self.refused.lock().await.remove(&(purpose, instance.clone()));
        }
        Ok(taken)
    }
}

/// Gives the segments at the start of `frames` to `taker`. Returns the number of new ones, and the rest.
pub(super) async fn take_segments(taker: &mut Taker, mut frames: Frames) -> Result<(u64, Rest)> {
    let mut count = 0;
    let mut segment = Vec::new();
    while let Some((step, bytes)) = receive::<Step>(&mut frames).await? {
        let preface = || serde_json::from_slice(&bytes).unwrap_or_default();
        let is_last = match step {
            Step::Segment { is_last } => is_last,
            Step::Reached(reached) => return Ok((count, Rest::Reached(reached, preface()))),
            Step::Begin { taken_ms, base } => {
                return Ok((count, Rest::Snapshot(Snapshot { taken_ms, base, frames }, preface())));
            }
            Step::Keep { .. } | Step::Add | Step::End { .. } => bail!("the copy has no beginning"),
        };

        ensure!(segment.len() + bytes.len() <= MAX_SEGMENT_BYTES, "a segment is too large");
        segment.extend_from_slice(&bytes);
        if is_last {
            count += u64::from(taker.take(wire::decode_large(&segment)?).await?);
            segment.clear();
        }
    }
    Ok((count, Rest::Nothing))
}

impl Snapshot {
    /// Builds its records from those of its `base`, and counts their entries. Blocks.
    pub(super) fn build(
        mut self,
        base: Option<&Section>,
        mut draft: Draft,
    ) -> Result<(Records, u64)> {
        while let Some((step, bytes)) = Handle::current().block_on(receive(&mut self.frames))? {
            match step {
                Step::Keep { start, length } => {
                    draft.copy(base.ok_or(MissingBase)?.range(start, length)?)?
                }
                Step::Add => draft.write(&bytes)?,
                Step::End { id, entries } => {
                    let records = draft.finish()?;
                    ensure!(
                        records.id == id,
                        "the copy differs from its checksum, and was not kept"
                    );
                    return Ok((records, entries));
                }
                Step::Begin { .. } | Step::Segment { .. } | Step::Reached(_) => {
                    bail!("the copy has two beginnings")
                }
            }
        }
        bail!(INCOMPLETE)
    }

    /// Adds it to a history. Returns whether it was new.
    async fn add_to(self, taker: &Taker, preface: Preface) -> Result<bool> {
        let incarnation =
            preface.origin.context("the snapshot does not name its store")?.incarnation;
        let taken_ms = self.taken_ms;
        let base = match self.base {
            Some(id) => taker.snapshot(id).await?,
            None => None,
        };

        let (draft, _scratch) = taker.draft()?;
        let (records, _) = spawn_blocking(move || self.build(base.as_ref(), draft)).await??;
        taker.take_snapshot(records, incarnation, taken_ms).await
    }
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt as _, stream};

    use super::*;

    #[tokio::test]
    async fn a_snapshot_without_an_end_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let draft = Draft::new(folder.path()).unwrap();
        let snapshot = Snapshot { taken_ms: 0, base: None, frames: stream::empty().boxed() };

        let built = spawn_blocking(move || snapshot.build(None, draft).map(drop)).await.unwrap();
        assert_eq!(built.unwrap_err().to_string(), INCOMPLETE);
    }
}
