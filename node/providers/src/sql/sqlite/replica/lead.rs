//! The state of one tenure, which the service and its views share.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::Shared;
use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;
use wattle_contracts::provider::{SqlError, SqlErrorKind};
use wattle_contracts::wire::reasons::Reason;

use super::recorder::Recorder;
use super::view::{View, closed};
use super::{Limits, Store};
use crate::replication::{Pending, Tenure};
use crate::sql::sqlite::check::damaged;

/// The interval at which a waiting transaction checks that its tenure and its view still exist.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(in crate::sql::sqlite) struct Lead {
    pub(super) tenure: Tenure,
    pub(super) limits: Limits,
    store: Weak<Store>,
    /// The number of proposals, and the last one.
    last: Mutex<(u64, Option<Shared<Pending>>)>,
    /// The number of those that are applied.
    applied: watch::Sender<u64>,
    /// The number of parts of large transactions that are proposed and not applied.
    parts: Mutex<usize>,
    part_applied: Condvar,
}

/// A moment in the sequence of proposals.
#[derive(Clone, Copy)]
pub(super) struct Mark(u64);

impl Lead {
    pub(super) fn new(store: &Arc<Store>, tenure: Tenure, limits: Limits) -> Arc<Self> {
        Arc::new(Self {
            tenure,
            limits,
            store: Arc::downgrade(store),
            last: Mutex::default(),
            applied: watch::Sender::default(),
            parts: Mutex::new(0),
            part_applied: Condvar::new(),
        })
    }

    /// A view whose commits are proposed. It replaces an earlier one of `database`, which must be closed.
    pub(in crate::sql::sqlite) fn view(
        self: &Arc<Self>,
        database: &str,
    ) -> Result<Arc<View>, SqlError> {
        let store = self.store.upgrade().ok_or_else(not_leading)?;
        let mut state = store.state.lock();
        if !state.lead.as_ref().is_some_and(|lead| Arc::ptr_eq(lead, self)) {
            return Err(not_leading());
        }
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::InvalidData => damaged(),
            _ => SqlError::new(
                SqlErrorKind::Unavailable,
                format!("the database can't be opened: {error}"),
            ),
        };
        let file = state.database(&store.folder, database).map_err(failed)?;
        // The new view must contain all that the earlier one has proposed.
        if !file.state.read().proposed.is_empty() {
            let why = "the database is being reopened after a failure of the disk: try again";
            return Err(SqlError::new(SqlErrorKind::Unavailable, why));
        }
        let view = View::new(file, Some(Recorder::new(Arc::clone(self)))).map_err(failed)?;
        state.views.insert(database.to_owned(), Arc::downgrade(&view));
        Ok(view)
    }

    pub(super) fn propose(&self, effect: Bytes) {
        let mut last = self.last.lock();
        *last = (last.0 + 1, Some(self.tenure.propose(effect).shared()));
    }

    /// Blocks until another part may be proposed. The log is in memory, and drops only what is applied.
    pub(super) fn wait_for_window(&self, view: &View) -> io::Result<()> {
        while !self.tenure.is_over() && !view.is_closed() {
            let mut parts = self.parts.lock();
            if *parts < self.limits.window {
                return Ok(());
            }
            self.part_applied.wait_for(&mut parts, POLL_INTERVAL);
        }
        Err(closed())
    }

    /// The number of pages in all databases of the store.
    pub(super) fn stored_pages(&self) -> usize {
        let databases = self.store.upgrade().map(|store| store.databases()).unwrap_or_default();
        databases.iter().map(|database| database.state.read().size as usize).sum()
    }

    pub(super) fn note_part_proposed(&self) {
        *self.parts.lock() += 1;
    }

    pub(super) fn note_part_applied(&self) {
        let mut parts = self.parts.lock();
        *parts = parts.saturating_sub(1);
        self.part_applied.notify_one();
    }

    pub(super) fn note_applied(&self) {
        self.applied.send_modify(|count| *count += 1);
    }

    /// Waits until the replica's files have all proposals so far.
    pub(super) async fn until_applied(&self) -> Result<(), SqlError> {
        let Mark(proposed) = self.mark();
        let mut applied = self.applied.subscribe();
        tokio::select! {
            _ = applied.wait_for(|count| *count >= proposed) => Ok(()),
            () = self.tenure.ended() => Err(not_leading()),
        }
    }

    pub(super) fn mark(&self) -> Mark {
        Mark(self.last.lock().0)
    }

    /// Whether a proposal is waiting for its commit.
    pub(super) fn has_pending_proposal(&self) -> bool {
        let last = self.last.lock().1.clone();
        last.is_some_and(|proposal| proposal.now_or_never().is_none())
    }

    /// The last proposal, if it is later than `mark`. Its commit proves all earlier ones, and the leadership since `mark`.
    pub(super) fn proposal_since(&self, mark: Mark) -> Option<Shared<Pending>> {
        let last = self.last.lock();
        last.1.clone().filter(|_| last.0 > mark.0)
    }

    /// Succeeds once work that has begun at `mark` and is done now may be replied to.
    pub(super) fn barrier(&self, mark: Mark) -> Shared<Pending> {
        self.proposal_since(mark).unwrap_or_else(|| self.tenure.confirm().shared())
    }
}

/// The error of a request that has not begun.
pub(super) fn not_leading() -> SqlError {
    SqlError::new(SqlErrorKind::Unavailable, Reason::NotLeading.to_string())
}
