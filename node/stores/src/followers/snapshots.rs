//! The snapshots that stand in for the log of an `each-side` store.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::StoreInstance;
use wattle_contracts::store_identity::Epoch;
use wattle_mesh_core::following::{Content, EffectStamp, Point, Progress, Segment, SourceRole};
use wattle_node_api::DataLine;
use wattle_node_base::lock;
use wattle_node_local::timestamp;
use wattle_node_storage::state::Reserve;
use xxhash_rust::xxh3::Xxh3;

use super::protocol::{Answer, Pull, Want};
use crate::data_access::{DataAccess, Section};

/// The time without a request after which a snapshot is dropped.
const IDLE_TIME: Duration = Duration::from_secs(600);

/// The records of a backup, and a point whose tenure is their checksum.
type Snapshot = (Section, Point);

/// A snapshot that may take longer than the request that has begun it.
type Taking = Shared<BoxFuture<'static, Result<Snapshot, String>>>;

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
        let (records, point) = taken.inspect_err(|_| forget()).map_err(|why| anyhow!(why))?;
        let from = match place {
            Some(place) if place.last.stamp.tenure == point.stamp.tenure => place,
            _ if matches!(pull.want, Want::Base) => {
                Progress { is_snapshot: true, ..Progress::start(point) }
            }
            _ => return answer(point, None),
        };

        let last = from.last;
        let Some((_, cursor)) = &from.piece else {
            forget();
            return answer(last, Some(Segment::of_changes(from, Vec::new(), point.stamp.time)));
        };
        let start =
            cursor.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)).min(records.size());
        let end = records.size().min(start + size as u64);
        let mut part = records.range(start, end - start)?;
        let read = move || {
            let mut bytes = Vec::new();
            part.read_to_end(&mut bytes).map(|_| bytes)
        };
        let effect = spawn_blocking(read).await??.into();

        let next = (end < records.size()).then(|| end.to_be_bytes().to_vec());
        if next.is_none() {
            forget();
        }
        answer(
            last,
            Some(Segment { from, content: Content::Piece { effect, read_at: last, next } }),
        )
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
            let task = spawn_blocking(move || {
                take(&data, &instance).map_err(|error| format!("{error:#}"))
            });
            task.map(|outcome| outcome.unwrap_or_else(|error| Err(error.to_string())))
                .boxed()
                .shared()
        });
        all.insert(key, Offer { confirmation, taking: taking.clone(), asked: Instant::now() });
        taking
    }
}

/// Blocks.
fn take(data: &DataAccess, instance: &StoreInstance) -> Result<Snapshot> {
    let scratch = data.uploads.scratch()?;
    let reserve = Reserve::of(scratch.path());
    let mut file = tempfile::tempfile_in(scratch.path())?;
    let mut checksum = Xxh3::new();

    let mut lines = data.records_of(&instance.store)?;
    let mut line = lines.blocking_recv();
    // By its first line the snapshot is fixed, so it has no write from after this time.
    let time = timestamp::now().0;
    while let Some(DataLine::Value(bytes)) = &line {
        reserve.check(bytes.0.len() as u64)?;
        checksum.update(&bytes.0);
        file.write_all(&bytes.0)?;
        line = lines.blocking_recv();
    }
    match line {
        Some(DataLine::Entries(_)) => {}
        Some(DataLine::Failed(why)) => bail!(why),
        _ => bail!("the reading of the store was interrupted"),
    }

    let epoch = Epoch::first(data.state.data_incarnation(instance)).0;
    Ok((
        Section::of(file)?,
        Point { index: 0, stamp: EffectStamp { tenure: checksum.digest(), epoch, term: 0, time } },
    ))
}
