//! Sends the rows and files of a moving store to its new home, except for those that an interrupted move has left there.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::wire::reasons::Reason;
use wattle_contracts::wire::{self, RELEASE_0_3};
use wattle_node_api::MoveStatus;
use wattle_node_base::bulk::BulkTransfer;
use wattle_node_base::lock;
use wattle_node_local::store_report::StoreSize;
use wattle_node_storage::state::{FilePiece, FileProbe, KeyOf, Row, RowRange};

use super::StoreAdmin;
use super::transfer_protocol::{Answer, Transfer, ask_node};

/// Maximum size of one message in bytes, unless a single value is larger.
const MESSAGE_BYTES: usize = 512 << 10;

/// Maximum number of messages in flight. Pipelining lets them share the other node's disk syncs.
pub(super) const MESSAGES_AT_ONCE: usize = 4;

/// The size of the ranges in which rows and files are compared with an earlier copy, in bytes.
const ROW_RANGE_BYTES: usize = 8 << 10;
const FILE_RANGE_BYTES: usize = 32 << 10;

/// The age from which an interrupted move leaves its copy for the next one.
const KEEP_AFTER: Duration = Duration::from_secs(5);

/// The sending end of one move.
pub(super) struct MoveSender {
    stores: Arc<StoreAdmin>,
    store: ComponentId,
    to: NodeId,
    attempt: u64,
    /// `None` for a node before Wattle 0.3.
    bulk: Option<BulkTransfer>,
    /// Whether the receiver has an earlier copy that was not compared yet.
    is_resuming: AtomicBool,
    /// Whether the receiver keeps its copy if this move is interrupted.
    is_kept: AtomicBool,
    sent: Mutex<StoreSize>,
    of: StoreSize,
    status: mpsc::Sender<MoveStatus>,
}

impl MoveSender {
    /// A sender of a store of the size `of`.
    pub(super) async fn new(
        stores: Arc<StoreAdmin>,
        store: ComponentId,
        (to, attempt): (NodeId, u64),
        of: StoreSize,
        status: mpsc::Sender<MoveStatus>,
    ) -> Result<Self> {
        let mesh = stores.state.mesh_started()?;
        let is_new = mesh.needs() >= RELEASE_0_3
            || mesh.view().node(to).is_some_and(|node| node.reads >= RELEASE_0_3)
            || !mesh.behind_once_reported(RELEASE_0_3).await.contains(&to);
        let bulk = is_new.then(|| BulkTransfer::begin(&stores.state, &store, to, of.bytes));
        let (bulk, (is_resuming, is_kept, sent)) = (bulk.transpose()?, Default::default());
        Ok(Self { stores, store, to, attempt, bulk, is_resuming, is_kept, sent, of, status })
    }

    /// Sends the request that begins the move.
    pub(super) async fn prepare(&self, request: &Transfer) -> Result<()> {
        let is_resuming = match self.ask(request).await? {
            Answer::Done => false,
            Answer::Is(true) => true,
            other => bail!(self.unexpected(&other)),
        };
        self.is_resuming.store(is_resuming, Ordering::Relaxed);
        self.is_kept.store(is_resuming, Ordering::Relaxed);
        Ok(())
    }

    pub(super) fn is_kept(&self) -> bool {
        self.is_kept.load(Ordering::Relaxed)
    }

    /// Ends the comparison with an earlier copy, after the first round.
    pub(super) fn end_first_round(&self) {
        self.is_resuming.store(false, Ordering::Relaxed);
    }

    /// Sends all rows of the store.
    pub(super) async fn send_all_rows(&self) -> Result<()> {
        let (name, mut after) = (self.store.to_string(), None);
        loop {
            let mut rows = self.stores.keyvalue.rows_after(&name, after.clone()).await?;
            let last = rows.last().map(Row::name);
            if self.is_resuming.load(Ordering::Relaxed) {
                rows = self.missing_rows(after, rows).await?;
            }
            if last.is_none() {
                return Ok(());
            }
            self.send_rows(rows).await?;
            after = last;
        }
    }

    pub(super) async fn send_rows(&self, rows: Vec<Row>) -> Result<()> {
        let mut rows = rows.into_iter();
        let messages = std::iter::from_fn(|| take(&mut rows, self.message_bytes(), row_bytes));
        // Each key is in only one message, so their order does not matter.
        let sending = stream::iter(messages).map(|rows| self.send_message(rows)).boxed();
        sending.buffer_unordered(MESSAGES_AT_ONCE).try_collect().await
    }

    pub(super) async fn send_files(&self, mut pieces: Vec<FilePiece>) -> Result<()> {
        let is_resuming = self.is_resuming.load(Ordering::Relaxed);
        if is_resuming || self.message_bytes() < MESSAGE_BYTES {
            pieces = pieces.into_iter().flat_map(|piece| piece.split(FILE_RANGE_BYTES)).collect();
        }
        if is_resuming {
            let probes = pieces.iter().map(FileProbe::of).collect();
            let request = Transfer::KeepFiles { attempt: self.attempt, probes };
            let kept;
            (kept, pieces) = self.partition(&request, pieces).await?;
            self.count_kept(file_size(&kept));
        }
        let mut pieces = pieces.into_iter();
        while let Some(pieces) = take(&mut pieces, self.message_bytes(), |it| it.bytes.len()) {
            let size = file_size(&pieces);
            self.write(&Transfer::Files { attempt: self.attempt, pieces }, size).await?;
        }
        Ok(())
    }

    /// Those of `rows`, which follow the key `after`, that the receiver lacks. It deletes the others of their range,
    /// which has no end if there are none.
    async fn missing_rows(&self, after: Option<KeyOf>, rows: Vec<Row>) -> Result<Vec<Row>> {
        let mut rows = rows.into_iter();
        let mut groups: Vec<_> =
            std::iter::from_fn(|| take(&mut rows, ROW_RANGE_BYTES, row_bytes)).collect();
        if groups.is_empty() {
            groups.push(Vec::new());
        }
        let ranges = groups.iter().map(|rows| RowRange::of(rows)).collect();
        let request = Transfer::KeepRows { attempt: self.attempt, after, ranges };
        let (kept, missing) = self.partition(&request, groups).await?;
        self.count_kept(row_size(&kept.into_iter().flatten().collect::<Vec<_>>()));
        Ok(missing.into_iter().flatten().collect())
    }

    /// Divides `items` into those that the receiver has and those that it lacks, according to its answer to `request`.
    async fn partition<T>(&self, request: &Transfer, items: Vec<T>) -> Result<(Vec<T>, Vec<T>)> {
        match self.ask(request).await? {
            Answer::Kept(kept) if kept.len() == items.len() => {
                let mut kept = kept.into_iter();
                Ok(items.into_iter().partition(|_| kept.next() == Some(true)))
            }
            other => bail!(self.unexpected(&other)),
        }
    }

    async fn send_message(&self, rows: Vec<Row>) -> Result<()> {
        let (attempt, size) = (self.attempt, row_size(&rows));
        if rows.iter().all(|row| row.expires_at_millis.is_none()) {
            return self.write(&Transfer::Rows { attempt, rows }, size).await;
        }
        ensure!(
            self.bulk.is_some(),
            "it has keys that expire, which needs Wattle 0.3 on node {}: update that node",
            self.to.short()
        );
        let rows = rows.into_iter().map(|row| (row.expires_at_millis, row)).collect();
        self.write(&Transfer::ExpiringRows { attempt, rows }, size).await
    }

    /// Sends a part of the store, which has this `size`.
    async fn write(&self, part: &Transfer, size: StoreSize) -> Result<()> {
        let answer = self.ask(part).await?;
        ensure!(answer == Answer::Done, self.unexpected(&answer));
        self.count(size);
        let is_long = self.bulk.as_ref().is_some_and(|bulk| bulk.age() >= KEEP_AFTER);
        if is_long && !self.is_kept.swap(true, Ordering::Relaxed) {
            self.ask(&Transfer::Keep { attempt: self.attempt }).await?;
        }
        Ok(())
    }

    async fn ask(&self, request: &Transfer) -> Result<Answer> {
        let (stores, store, to) = (&self.stores, &self.store, self.to);
        let Some(bulk) = &self.bulk else { return stores.ask_node_again(to, store, request).await };
        let deliver =
            |id| async move { ask_node(&stores.state, to, store, &Transfer::Parcel { id }).await };
        let answer = bulk.send(wire::encode(request)?, deliver).await;
        answer.map_err(|error| anyhow!(Reason::NodeFailed(to).with(error.message)))
    }

    fn count_kept(&self, size: StoreSize) {
        self.bulk.iter().for_each(|bulk| bulk.advance(size.bytes));
        self.count(size);
    }

    fn count(&self, size: StoreSize) {
        let mut sent = lock(&self.sent);
        *sent = StoreSize { entries: sent.entries + size.entries, bytes: sent.bytes + size.bytes };
        // A slow reader misses some progress updates.
        let _ = self.status.try_send(MoveStatus::Copying { sent: *sent, of: self.of });
    }

    fn message_bytes(&self) -> usize {
        self.bulk.as_ref().map_or(MESSAGE_BYTES, |bulk| {
            bulk.packing().size_among(MESSAGES_AT_ONCE).min(MESSAGE_BYTES)
        })
    }

    fn unexpected(&self, answer: &Answer) -> String {
        format!("unexpected response from node {}: {answer:?}", self.to.short())
    }
}

/// The next items, until they have `bytes`; `None` if there are none.
fn take<T>(
    items: &mut std::vec::IntoIter<T>,
    bytes: usize,
    size: fn(&T) -> usize,
) -> Option<Vec<T>> {
    let (mut taken, mut sum) = (Vec::new(), 0);
    while sum < bytes
        && let Some(item) = items.next()
    {
        sum += size(&item);
        taken.push(item);
    }
    (!taken.is_empty()).then_some(taken)
}

fn row_bytes(row: &Row) -> usize {
    row.bucket.len() + row.key.len() + row.value.as_ref().map_or(0, Vec::len)
}

fn row_size(rows: &[Row]) -> StoreSize {
    StoreSize { entries: rows.len() as u64, bytes: rows.iter().map(Row::stored).sum() }
}

fn file_size(pieces: &[FilePiece]) -> StoreSize {
    StoreSize { entries: 0, bytes: pieces.iter().map(|piece| piece.bytes.len() as u64).sum() }
}
