//! Passes the frames of a section to the local replica. The section may end after any frame.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use wattle_contracts::id::NodeId;
use wattle_mesh_core::merge::{Difference, Head, Part, Stage};
use wattle_mesh_core::stores::Refusal;
use wattle_node_base::lock;
use wattle_node_providers::each_side::{MergingBlobs, Stored};
use wattle_node_providers::error::BackendError;
use wattle_node_stores::each_side::{LocalReplica, MAX_PART_BYTES, enter};

use super::{Piece, wait_for};
use crate::bundles::cargo::{Frames, Taken};
use crate::bundles::store_frames::receive;

/// Maximum number of blobs that are being written at once, so that their syncs overlap.
const MAX_WRITES: usize = 8;

type Writes = JoinSet<Result<(), BackendError>>;

pub(super) async fn take(
    replica: Arc<LocalReplica>,
    source: NodeId,
    mut frames: Frames,
) -> Result<Taken> {
    let _staging = replica.staging.lock().await;
    let (mut taken, mut writes, mut rows) = (Taken::default(), Writes::new(), Vec::new());
    // The difference whose parts are wanted. Blobs before the first difference replace lost ones.
    let (mut current, mut wants_blobs) = (None::<Difference>, true);
    let (mut lost, mut found) = (lock(&replica.missing).clone(), Vec::new());
    while let Some((piece, data)) = receive(&mut frames).await? {
        match piece {
            Piece::Difference(difference) => {
                match replica.check_source(source, &difference.vector) {
                    // No later bundle could do better, so this is not a failure.
                    Err(error) if error.downcast_ref::<Refusal>() == Some(&Refusal::Deleted) => {
                        taken.warnings.push(format!(
                            "the changes of {} from node {} are not merged: {error}",
                            replica.instance,
                            source.short()
                        ));
                        current = None;
                        wants_blobs = false;
                        continue;
                    }
                    checked => checked?,
                }
                let head = prepare(&replica, &difference).await?;
                wants_blobs =
                    head.stage != Stage::Ready || !head.vector.includes(&difference.vector);
                current = wants_blobs.then_some(difference);
            }
            Piece::Blob(stored) => {
                let blobs = replica.blobs.as_ref().context("it has blobs for a key-value store")?;
                if wants_blobs && !blobs.has_bytes(stored).await? {
                    finish(&mut writes, MAX_WRITES - 1).await?;
                    if !keep(blobs, stored, &mut frames, &mut writes).await? {
                        // The bundle was cut here, so this write fails. Its part comes again.
                        while writes.join_next().await.is_some() {}
                        break;
                    }
                    found.extend(lost.extract_if(.., |one| *one == stored));
                }
            }
            // They belong to a blob that this replica has.
            Piece::Bytes => {}
            Piece::Rows => {
                ensure!(
                    rows.len() + data.len() <= MAX_PART_BYTES,
                    "a part of the changes is too large"
                );
                rows.extend_from_slice(&data);
            }
            Piece::Part { from, next } => {
                let part = Part { from, next, rows: std::mem::take(&mut rows).into() };
                let Some(difference) = &current else { continue };
                let (receiving, new) = replica.snapshot()?.read(|step| {
                    Ok((step.receiving()?, step.head().vector.lacks(&difference.vector)))
                })?;
                // An earlier bundle may have brought it already.
                if receiving.is_some_and(|(id, next)| id == difference.id && next != part.from) {
                    continue;
                }
                finish(&mut writes, 0).await?;
                let is_last = part.next.is_none();
                replica.store.receive(difference.clone(), part).await?;
                if is_last {
                    (current, taken.items) = (None, taken.items + new);
                }
            }
        }
    }
    finish(&mut writes, 0).await?;
    lock(&replica.missing).retain(|one| !found.contains(one));
    taken.items += found.len() as u64;
    replica.blobs.iter().for_each(|blobs| blobs.request_audit());
    let store = &replica.instance.store;
    taken.warnings.extend(current.map(|_| {
        format!("the changes of `{store}` are incomplete, and are merged once later bundles have brought the rest")
    }));
    Ok(taken)
}

/// Waits until the replica can receive `difference`, and returns its state.
async fn prepare(replica: &LocalReplica, difference: &Difference) -> Result<Head> {
    let head = || replica.snapshot()?.read(|step| Ok(step.exists().then(|| step.head().clone())));
    match head()? {
        // Like a sound peer, a bundle with everything replaces a replica that has lost keys.
        Some(Head { stage: Stage::Incomplete, .. }) if difference.base.total() == 0 => {
            enter(&replica.store, Stage::Erasing).await?;
        }
        Some(Head { is_merging: true, .. }) => replica.store.merge().await?,
        _ => {}
    }
    let is_open = |head: &Head| matches!(head.stage, Stage::Copying | Stage::Ready);
    let open = wait_for(|| Ok(head()?.filter(is_open))).await?;
    let open = open.context("its replica on this node is not ready: see wattle store ls")?;
    let fits = |head: &Head| head.vector.includes(&difference.base);
    // Another replica of this end may have the writes, and be passing them on.
    let fitting = match replica.plan().eligible.len() {
        0 | 1 => Some(open).filter(fits),
        _ => wait_for(|| Ok(head()?.filter(fits))).await?,
    };
    fitting.context(
        "the changes build on writes that its replica no longer has, as after a restore: carry this side's answer \
         back, and the next bundle has them all",
    )
}

/// Begins to write the blob whose bytes come next. Returns false if the section ends before the last of them.
async fn keep(
    blobs: &Arc<MergingBlobs>,
    stored: Stored,
    frames: &mut Frames,
    writes: &mut Writes,
) -> Result<bool> {
    let (sender, parts) = mpsc::channel::<Bytes>(2);
    let data = stream::try_unfold((parts, stored.info.size), |(mut parts, left)| async move {
        if left == 0 {
            return Ok::<_, String>(None);
        }
        let part = parts.recv().await.ok_or("the blob is incomplete")?;
        let left = left.saturating_sub(part.len() as u64);
        Ok(Some((part, (parts, left))))
    });
    let blobs = Arc::clone(blobs);
    writes.spawn(async move { blobs.keep_bytes(stored, data.boxed()).await });
    let mut left = stored.info.size;
    while left > 0 {
        let Some((piece, part)) = receive(frames).await? else { return Ok(false) };
        let rest = left.checked_sub(part.len() as u64).filter(|_| matches!(piece, Piece::Bytes));
        left = rest.context("a blob differs from its announced size")?;
        // If the write has failed, its task has the reason.
        _ = sender.send(part).await;
    }
    Ok(true)
}

/// Waits until at most `left` blobs are being written.
async fn finish(writes: &mut Writes, left: usize) -> Result<()> {
    while writes.len() > left {
        writes.join_next().await.transpose()?.transpose()?;
    }
    Ok(())
}
