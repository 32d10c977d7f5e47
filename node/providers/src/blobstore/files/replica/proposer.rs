//! The leader's use of the log: it proposes changes, and waits until they are applied.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::Progress;
use super::effect::Change;
use crate::error::BackendError;
use crate::replication::{Deposed, Pending, Tenure};

/// The number of effects that may be acknowledged and not applied. It bounds their memory, and the wait of a read.
const MAX_UNAPPLIED: u64 = 32;

/// The log during one tenure.
pub(super) struct Proposer {
    pub(super) tenure: Tenure,
    /// Closed when the replica stops leading.
    progress: watch::Receiver<Progress>,
    /// The number of proposed effects.
    proposed: Mutex<u64>,
    /// The number of the last effect that was acknowledged before it was applied.
    acknowledged: AtomicU64,
}

/// A proposed effect, and its number in the tenure.
pub(super) struct Proposal(Pending, u64);

impl Proposer {
    pub(super) fn new(tenure: Tenure, progress: watch::Receiver<Progress>) -> Self {
        Self { tenure, progress, proposed: Mutex::new(0), acknowledged: AtomicU64::new(0) }
    }

    pub(super) fn propose(&self, changes: &[Change]) -> Proposal {
        let mut effect = Vec::new();
        changes.iter().for_each(|change| change.encode(&mut effect));
        let mut proposed = self.proposed.lock();
        *proposed += 1;
        Proposal(self.tenure.propose(effect.into()), *proposed)
    }

    pub(super) async fn applied(
        &self,
        Proposal(committed, number): Proposal,
    ) -> Result<(), BackendError> {
        committed.await.map_err(unreachable)?;
        self.await_progress(number).await;
        Ok(())
    }

    /// The same, and calls `acknowledge` as soon as the effect is committed. Each later [`Self::read`] sees it.
    pub(super) async fn acknowledge_early(
        &self,
        Proposal(committed, number): Proposal,
        acknowledge: impl FnOnce(),
    ) -> Result<(), BackendError> {
        committed.await.map_err(unreachable)?;
        self.await_progress(number.saturating_sub(MAX_UNAPPLIED)).await;
        self.acknowledged.fetch_max(number, Ordering::SeqCst);
        acknowledge();

        self.await_progress(number).await;
        Ok(())
    }

    /// Runs the read of objects that `begin` returns, once the files have all acknowledged writes.
    pub(super) async fn read<T, F: Future<Output = Result<T, BackendError>>>(
        &self,
        begin: impl FnOnce() -> F,
    ) -> Result<T, BackendError> {
        self.await_progress(self.acknowledged.load(Ordering::SeqCst)).await;
        self.confirmed(begin().await).await
    }

    /// Returns the outcome of a read once it is known not to be stale.
    pub(super) async fn confirmed<T>(
        &self,
        outcome: Result<T, BackendError>,
    ) -> Result<T, BackendError> {
        self.check_leads()?;
        self.tenure.confirm().await.map_err(|_| moved())?;
        outcome
    }

    pub(super) fn check_leads(&self) -> Result<(), BackendError> {
        if self.tenure.is_over() || self.progress.has_changed().is_err() {
            Err(moved())
        } else {
            Ok(())
        }
    }

    /// If the tenure ends first, a write has succeeded all the same: the next leader applies it before it serves.
    async fn await_progress(&self, count: u64) {
        _ = self.progress.clone().wait_for(|progress| progress.count >= count).await;
    }
}

fn unreachable(error: Deposed) -> BackendError {
    BackendError::Unreachable(error.into())
}

pub(super) fn moved() -> BackendError {
    BackendError::Moved("the store's leader has changed, and nothing was done: try again".into())
}
