//! The leader's use of the log: it proposes changes, and waits until they are applied.

use parking_lot::Mutex;
use tokio::sync::watch;

use super::Progress;
use super::effect::Change;
use crate::error::BackendError;
use crate::replication::{Deposed, Pending, Tenure};

/// The log during one tenure.
pub(super) struct Proposer {
    pub(super) tenure: Tenure,
    /// Closed when the replica stops leading.
    progress: watch::Receiver<Progress>,
    /// The number of proposed effects.
    proposed: Mutex<u64>,
}

/// A proposed effect, and its number in the tenure.
pub(super) struct Proposal(Pending, u64);

impl Proposer {
    pub(super) fn new(tenure: Tenure, progress: watch::Receiver<Progress>) -> Self {
        Self { tenure, progress, proposed: Mutex::new(0) }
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
        committed.await.map_err(|error: Deposed| BackendError::Unreachable(error.into()))?;
        // If the tenure ends first, the write has succeeded all the same: the next leader applies it before it serves.
        _ = self.progress.clone().wait_for(|progress| progress.count >= number).await;
        Ok(())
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
}

pub(super) fn moved() -> BackendError {
    BackendError::Moved("the store's leader has changed, and nothing was done: try again".into())
}
