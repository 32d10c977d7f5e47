//! [Mends](super::mend) a key-value replica. Its pages differ from those of the other members, so it asks for ranges of keys.
//!
//! A member supplies a range if it has applied at least as much of the same log. Its rows may be newer, which is safe as in
//! a copy: effects overwrite, and the replica applies the same ones later. If all members are stopped by their damage, the
//! one that is furthest behind can be helped first, and then catches up to help the others.

use std::sync::Arc;

use anyhow::{Result, bail};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use wattle_contracts::consensus::Lineage;
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::record::StoreInstance;
use wattle_contracts::wire;
use wattle_node_storage::state::{Change, IsCancelled, KeyGap, ReplicaRows};

use super::ReplicaHost;
use super::group::Group;
use super::mend::{APPLY_TIME, Question, works};

/// The size of the rows that one query returns, in bytes, without the last one.
const PIECE_BYTES: usize = 32 << 10;

/// Maximum size of one reply, in bytes. A large value needs several.
const CHUNK_BYTES: usize = 256 << 10;

/// Maximum number of replies to one query. It allows for the largest value.
const MAX_CHUNKS: usize = 128;

/// The number of times that each member is asked. It may lag for a moment.
const ATTEMPTS: usize = 3;

/// A request for the first rows in a range.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct RowQuery {
    range: KeyGap,
    lineage: Lineage,
    /// The index that the member must have applied.
    applied: u64,
}

impl ReplicaHost {
    /// Replaces the damaged rows of this node's replica of `instance`, if the other members have them all.
    pub(crate) async fn mend_rows(&self, instance: &StoreInstance) -> Result<()> {
        let Some(group) = self.group(instance) else { return Ok(()) };
        let rows = self.rows_of(&group);
        let cancel = self.state.stopping().child_token();
        let _cancel_on_drop = cancel.clone().drop_guard();
        let is_cancelled: IsCancelled = Arc::new(move || cancel.is_cancelled());

        let gaps = rows.find_gaps(Arc::clone(&is_cancelled)).await?;
        if gaps.is_empty() {
            return Ok(());
        }
        // A trial comes first, since a store with an open gap refuses its sound keys too.
        for gap in &gaps {
            self.fetch_gap(&group, gap, None).await?;
        }

        for gap in rows.open_gaps(is_cancelled).await? {
            self.fetch_gap(&group, &gap, Some(&rows)).await?;
            rows.close_gap(gap).await?;
        }
        tracing::warn!(
            parts = gaps.len(),
            "repaired damage in {instance} from the other replicas; check this node's disk"
        );
        Ok(())
    }

    /// A chunk of the reply to `query`. Each chunk is read anew, so the reply ends with its digest.
    pub(super) async fn rows_for(
        &self,
        group: &Group,
        query: RowQuery,
        skipped: u64,
    ) -> Option<Bytes> {
        let RowQuery { range, lineage, applied } = query;
        let is_current = || progress(group).is_some_and(|own| own.0 == lineage && own.1 >= applied);
        is_current().then_some(())?;
        let piece = self.rows_of(group).within(range, PIECE_BYTES).await.ok()?;
        // A replica that has begun to delete its rows must not report them as absent.
        is_current().then_some(())?;

        let mut bytes = wire::encode(&piece).ok()?;
        let digest = Digest::of(&bytes);
        bytes.extend_from_slice(digest.as_bytes());
        let rest = bytes.get(usize::try_from(skipped).ok()?..)?;
        rest.chunks(CHUNK_BYTES).next().map(Bytes::copy_from_slice)
    }

    /// Fetches all rows of `gap`, and writes them `into` the replica if that is given.
    async fn fetch_gap(
        &self,
        group: &Group,
        gap: &KeyGap,
        into: Option<&ReplicaRows>,
    ) -> Result<()> {
        let Some((lineage, applied)) = progress(group) else {
            bail!("it is not a working member");
        };
        let mut query = RowQuery { range: gap.clone(), lineage, applied };
        loop {
            let (changes, has_more) = self.fetch_rows(group, &query).await?;
            query.range.after = changes.last().map(|(key, _)| key.clone());
            if let Some(rows) = into {
                rows.fill(gap.clone(), changes).await?;
            }
            if !has_more {
                return Ok(());
            }
        }
    }

    async fn fetch_rows(&self, group: &Group, query: &RowQuery) -> Result<(Vec<Change>, bool)> {
        for _ in 0..ATTEMPTS {
            for donor in self.donors(group) {
                if let Some(piece) = self.fetch_rows_from(donor, group, query).await {
                    return Ok(piece);
                }
            }
            sleep(APPLY_TIME).await;
        }
        bail!("no reachable member has a sound and current copy of the damaged keys")
    }

    async fn fetch_rows_from(
        &self,
        donor: NodeId,
        group: &Group,
        query: &RowQuery,
    ) -> Option<(Vec<Change>, bool)> {
        let mut bytes = Vec::<u8>::new();
        for _ in 0..MAX_CHUNKS {
            let question = Question::Rows(query.clone(), bytes.len() as u64);
            let chunk = self.ask_member(donor, &group.instance, question).await.ok()?;
            bytes.extend_from_slice(&chunk);
            if chunk.len() < CHUNK_BYTES {
                break;
            }
        }
        let (piece, digest) = bytes.split_last_chunk::<32>()?;
        (Digest::of(piece).as_bytes() == digest).then_some(())?;

        let newest = self.status_of(donor, &group.instance).await.ok()??.last.index;
        group.with(|shared| shared.mended_until = shared.mended_until.max(newest));
        wire::decode_large(piece).ok()
    }

    fn rows_of(&self, group: &Group) -> ReplicaRows {
        ReplicaRows::new(self.tables.clone(), &group.name.storage.to_string())
    }
}

/// The lineage and the applied index of a replica, if it is a working member.
fn progress(group: &Group) -> Option<(Lineage, u64)> {
    group.with(|shared| {
        let status = shared.status.as_ref()?;
        works(status).then_some((status.lineage, shared.applied))
    })
}
