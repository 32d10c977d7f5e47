//! The frames that bring another replica up to date.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use futures::TryStreamExt as _;
use tokio::task::spawn_blocking;
use wattle_mesh_core::merge::Vector;
use wattle_node_providers::each_side::{MergingBlobs, Stored};
use wattle_node_providers::error::BackendError;
use wattle_node_stores::each_side::LocalReplica;

use super::spool::{Spool, Spools, new_blobs};
use super::{Piece, Position, wait_for};
use crate::bundles::store_frames::{FRAME_BYTES, FrameSender};

/// Sends the blobs that were lost at `theirs`, the rest of the difference that it is receiving, and all later changes.
pub(super) async fn pack(
    replica: Arc<LocalReplica>,
    spools: Spools,
    theirs: Position,
    out: FrameSender,
) -> Result<()> {
    let Position { mut vector, receiving, missing } = theirs;
    let blobs = replica.blobs.as_deref();
    let (id, cursor) = receiving.unzip();
    let begun = spools.keep_only(id).filter(|Spool { difference, .. }| {
        difference.vector.incarnation() == replica.incarnation
            && lacks(vector.as_ref(), &difference.vector)
            && vector.clone().unwrap_or_default().includes(&difference.base)
    });
    send_blobs(blobs, missing, 1, &out).await?;
    if let Some((spool, cursor)) = begun.zip(cursor) {
        vector.get_or_insert_default().join(&spool.difference.vector);
        send(spool, cursor, blobs, &out).await?;
    }
    let id = rand::random();
    let offer = || {
        let (snapshot, base) = (replica.snapshot()?, vector.clone().unwrap_or_default());
        let difference = snapshot.read(|step| Ok(step.offer(id, base).ok()))?;
        Ok(difference.map(|difference| (snapshot, difference)))
    };
    let offer = wait_for(offer).await?;
    let (snapshot, difference) =
        offer.context("its replica is being copied or merged: pack again later")?;
    if lacks(vector.as_ref(), &difference.vector) {
        let has_blobs = blobs.is_some();
        let spool =
            spawn_blocking(move || spools.write(&snapshot, &difference, has_blobs)).await??;
        send(spool, String::new(), blobs, &out).await?;
    }
    Ok(())
}

/// A new replica waits for a difference even if the store is empty.
fn lacks(theirs: Option<&Vector>, ours: &Vector) -> bool {
    theirs.is_none_or(|theirs| !theirs.includes(ours))
}

/// Sends the parts of `spool` from `cursor` on.
async fn send(
    mut spool: Spool,
    cursor: String,
    blobs: Option<&MergingBlobs>,
    out: &FrameSender,
) -> Result<()> {
    let difference = spool.difference.clone();
    let writes = u32::try_from(difference.base.lacks(&difference.vector)).unwrap_or(u32::MAX);
    out.send(0, &Piece::Difference(difference.clone()), &[]).await?;
    let mut has_begun = false;
    loop {
        let part;
        (part, spool) =
            spawn_blocking(move || spool.next_part().map(|part| (part, spool))).await??;
        let is_last = part.next.is_none();
        has_begun |= part.from == cursor;
        if has_begun {
            if blobs.is_some() {
                send_blobs(blobs, new_blobs(&part, &difference)?, 0, out).await?;
            }
            for rows in part.rows.chunks(FRAME_BYTES) {
                out.send(0, &Piece::Rows, rows).await?;
            }
            let end = Piece::Part { from: part.from, next: part.next };
            out.send(if is_last { writes } else { 0 }, &end, &[]).await?;
        }
        if is_last {
            return Ok(());
        }
    }
}

/// Each counts as this many `items`. Skips those that are deleted or lost, which must not keep all others from merging.
async fn send_blobs(
    blobs: Option<&MergingBlobs>,
    wanted: Vec<Stored>,
    items: u32,
    out: &FrameSender,
) -> Result<()> {
    let Some(blobs) = blobs else { return Ok(()) };
    for stored in wanted {
        let mut data = match blobs.read_bytes(stored, (0, u64::MAX)).await {
            Err(BackendError::NotFound(_) | BackendError::Damaged(_)) => continue,
            found => found?.1,
        };
        out.send(items, &Piece::Blob(stored), &[]).await?;
        while let Some(part) = data.try_next().await.map_err(anyhow::Error::msg)? {
            for bytes in part.chunks(FRAME_BYTES) {
                out.send(0, &Piece::Bytes, bytes).await?;
            }
        }
    }
    Ok(())
}
