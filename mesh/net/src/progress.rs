//! The registry of transfers in progress.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use wattle_contracts::id::NodeId;
use wattle_mesh_core::time::Time;
use wattle_mesh_core::transfers::{TransferKey, TransferProgress, Transfers};

/// [`Transfers`] with a clock.
#[derive(Debug)]
pub(super) struct TransferRegistry {
    started: Instant,
    transfers: Mutex<Transfers>,
}

/// Reports the progress of one attempt at a transfer, which ends when this is dropped.
#[derive(Debug)]
pub struct TransferHandle {
    registry: Arc<TransferRegistry>,
    key: (TransferKey, NodeId),
}

impl TransferRegistry {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { started: Instant::now(), transfers: Mutex::default() })
    }

    pub(super) fn begin(
        self: &Arc<Self>,
        what: TransferKey,
        peer: NodeId,
        total: u64,
    ) -> TransferHandle {
        let key = (what, peer);
        self.with(|transfers, now| transfers.begin(now, key.clone(), total));
        TransferHandle { registry: Arc::clone(self), key }
    }

    pub(super) fn all(&self) -> Vec<TransferProgress> {
        self.with(|transfers, now| transfers.progress(now))
    }

    fn with<T>(&self, work: impl FnOnce(&mut Transfers, Time) -> T) -> T {
        let mut transfers = self.transfers.lock().unwrap_or_else(PoisonError::into_inner);
        work(&mut transfers, Time::since_start(self.started.elapsed()))
    }
}

impl TransferHandle {
    /// Records the number of bytes so far. The first call gives the starting point: 0, or the
    /// offset at which the transfer resumes.
    pub fn set(&self, done: u64) {
        self.registry.with(|transfers, now| transfers.set(now, &self.key, done));
    }
}

impl Drop for TransferHandle {
    fn drop(&mut self) {
        self.registry.with(|transfers, now| transfers.end(now, &self.key));
    }
}
