//! The part of a move that concerns the files of SQL databases and blobs.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use wattle_contracts::id::ComponentId;
use wattle_node_providers::backends::FileSender;
use wattle_node_storage::state::{FilePiece, GateSeal, ProviderFiles, StoreGate};

use super::move_sender::MESSAGES_AT_ONCE;

/// Maximum wait for the transactions and uploads in progress, during which new requests wait too.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The bytes that count as one row when the changes of a round are judged.
const BYTES_PER_ROW: usize = 4096;

/// The files of a store that is leaving. Dropping it lets requests use them again, unless the store has left.
pub(super) struct FileDeparture {
    gate: Arc<StoreGate>,
    /// `None` during a round, and after one was cancelled.
    sender: Option<FileSender>,
    seal: Option<GateSeal>,
}

impl FileDeparture {
    /// Starts tracking the changes to the files of `store`.
    pub(super) async fn begin(files: &ProviderFiles, store: &ComponentId) -> Result<Self> {
        let folder = files.of(store);
        let gate = StoreGate::of(&folder);
        let sender = spawn_blocking(move || FileSender::new(&folder)).await?;
        Ok(Self { gate, sender: Some(sender), seal: None })
    }

    /// Passes the changes since the last round to `send`. Returns their size in rows.
    pub(super) async fn round<F: Future<Output = Result<()>>>(
        &mut self,
        mut send: impl FnMut(Vec<FilePiece>) -> F,
    ) -> Result<usize> {
        let mut sender = self.sender.take().context("an earlier round was cancelled")?;
        let ((batches, mut received), is_sealed) = (mpsc::channel(1), self.seal.is_some());
        let reading = spawn_blocking(move || {
            let mut pass_on =
                |batch| batches.blocking_send(batch).ok().context("the move has ended");
            sender.round(is_sealed, &mut pass_on).map(|()| sender)
        });
        let mut rows = 0;
        let sending =
            stream::poll_fn(move |cx| received.poll_recv(cx)).map(|batch: Vec<FilePiece>| {
                rows +=
                    batch.iter().map(|piece| 1 + piece.bytes.len() / BYTES_PER_ROW).sum::<usize>();
                send(batch)
            });
        sending.buffer_unordered(MESSAGES_AT_ONCE).try_collect::<()>().await?;
        self.sender = Some(reading.await??);
        Ok(rows)
    }

    /// Stops all use of the files. Returns false, and lets requests go on, if those in progress don't end in time.
    pub(super) async fn seal(&mut self) -> bool {
        self.seal = self.gate.seal(DRAIN_TIMEOUT).await;
        self.seal.is_some()
    }

    /// Records that the store has left.
    pub(super) fn leave(&mut self) {
        self.seal.iter_mut().for_each(GateSeal::leave);
    }
}
