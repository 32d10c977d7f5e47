//! The snapshots that stand in for the log of an `each-side` store.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Error, Result, anyhow};
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt as _, TryFutureExt as _};
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::StoreInstance;
use wattle_contracts::store_identity::{Epoch, Incarnation};
use wattle_mesh_core::following::{Content, EffectStamp, Point, Progress, Segment, SourceRole};
use wattle_node_base::lock;
use wattle_node_local::timestamp;

use super::protocol::{Answer, Pull, Want};
use crate::data_access::{DataAccess, Section, read_records};
use crate::office_copies::{Draft, Records};

/// The time without a request after which a snapshot is dropped.
const IDLE_TIME: Duration = Duration::from_secs(600);

/// The data of a store at one time.
#[derive(Clone)]
pub(super) struct Snapshot {
    /// The records of its backup.
    records: Section,
    /// Its tenure is the [`snapshot_tag`] of the records.
    pub(super) point: Point,
}

/// A snapshot that may take longer than the request that has begun it.
type Taking = Shared<BoxFuture<'static, Result<Snapshot, Arc<Error>>>>;

/// The snapshots that followers are fetching, by store and follower.
#[derive(Default)]
pub(super) struct Snapshots(Mutex<BTreeMap<(StoreInstance, NodeId), Offer>>);

struct Offer {
    confirmation: Option<u64>,
    taking: Taking,
    asked: Instant,
}

impl Snapshots {
    /// Answers the follower on `node`. Each new confirmation takes a snapshot, which travels only if it differs.
    pub(super) async fn answer(
        &self,
        data: &DataAccess,
        node: NodeId,
        instance: &StoreInstance,
        pull: &Pull,
        size: usize,
    ) -> Result<Answer> {
        let answer =
            |head, segment| Ok(Answer { role: SourceRole::Leader, head: Some(head), segment });
        let place = match &pull.want {
            Want::After(place) if place.is_snapshot => Some(place.clone()),
            _ => None,
        };
        if let Some(place) =
            place.as_ref().filter(|it| it.is_whole() && pull.confirmation.is_none())
        {
            return answer(place.last, None);
        }

        let key = (instance.clone(), node);
        let forget = || drop(lock(&self.0).remove(&key));
        let taken = self.taking(data, key.clone(), pull.confirmation).await;
        let snapshot = taken.inspect_err(|_| forget()).map_err(|why| anyhow!("{why:#}"))?;
        let point = snapshot.point;
        let from = match place {
            Some(place) if place.last.stamp.tenure == point.stamp.tenure => place,
            _ if matches!(pull.want, Want::Base) => snapshot.start(),
            _ => return answer(point, None),
        };

        let last = from.last;
        let segment = snapshot.segment(from, size).await?;
        if segment.end().is_some_and(|end| end.is_whole()) {
            forget();
        }
        answer(last, Some(segment))
    }

    /// Drops the snapshots that nobody fetches.
    pub(super) fn expire(&self) {
        lock(&self.0).retain(|_, offer| offer.asked.elapsed() < IDLE_TIME);
    }

    fn taking(
        &self,
        data: &DataAccess,
        key: (StoreInstance, NodeId),
        confirmation: Option<u64>,
    ) -> Taking {
        let mut all = lock(&self.0);
        let known = all.remove(&key).filter(|offer| offer.confirmation == confirmation);
        let taking = known.map(|offer| offer.taking).unwrap_or_else(|| {
            let data = data.clone();
            let instance = key.0.clone();
            let task = spawn_blocking(move || Snapshot::take(&data, &instance));
            async move { task.await? }.map_err(Arc::new).boxed().shared()
        });
        all.insert(key, Offer { confirmation, taking: taking.clone(), asked: Instant::now() });
        taking
    }
}

impl Snapshot {
    /// The snapshot with the `records` that a store of this `incarnation` had at `time`.
    pub(super) fn new(records: Records, incarnation: Incarnation, time: u64) -> Result<Self> {
        let epoch = Epoch::first(incarnation).0;
        let stamp =
            EffectStamp { tenure: snapshot_tag(records.id.as_bytes()), epoch, term: 0, time };
        Ok(Self { records: records.into_section()?, point: Point { index: 0, stamp } })
    }

    /// Blocks.
    fn take(data: &DataAccess, instance: &StoreInstance) -> Result<Self> {
        let scratch = data.uploads.scratch()?;
        let mut draft = Draft::new(scratch.path())?;
        let mut time = None;
        read_records(data.records_of(&instance.store)?, |bytes| {
            // By its first bytes the snapshot is fixed, so it has no write from after this time.
            time.get_or_insert_with(timestamp::now);
            draft.write(bytes)
        })?;

        let time = time.unwrap_or_else(timestamp::now).0;
        Self::new(draft.finish()?, data.state.data_incarnation(instance), time)
    }

    /// The place before its first piece.
    pub(super) fn start(&self) -> Progress {
        Progress { is_snapshot: true, ..Progress::start(self.point) }
    }

    /// The piece of `size` bytes that follows `from`. After the last one, it confirms that the data is still the same.
    pub(super) async fn segment(&self, from: Progress, size: usize) -> Result<Segment> {
        let Some((_, cursor)) = &from.piece else {
            return Ok(Segment::of_changes(from, Vec::new(), self.point.stamp.time));
        };
        let total = self.records.size();
        let start = cursor.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)).min(total);
        let end = total.min(start + size as u64);

        let mut part = self.records.range(start, end - start)?;
        let read = move || {
            let mut bytes = Vec::new();
            part.read_to_end(&mut bytes).map(|_| bytes)
        };
        let effect = spawn_blocking(read).await??.into();

        let next = (end < total).then(|| end.to_be_bytes().to_vec());
        let content = Content::Piece { effect, read_at: from.last, next };
        Ok(Segment { from, content })
    }
}

/// The number by which a follower names the snapshot whose records have this `id`.
pub fn snapshot_tag(id: &[u8; 32]) -> u64 {
    u64::from_be_bytes(id.first_chunk().copied().unwrap_or_default())
}
