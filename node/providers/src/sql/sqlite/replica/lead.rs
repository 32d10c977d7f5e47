//! The state of one tenure, which the service and its views share.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::Shared;
use parking_lot::Mutex;
use wattle_contracts::provider::{SqlError, SqlErrorKind};
use wattle_contracts::wire::reasons::Reason;

use super::Store;
use super::recorder::Recorder;
use super::view::View;
use crate::replication::{Pending, Tenure};
use crate::sql::sqlite::check::damaged;

pub(in crate::sql::sqlite) struct Lead {
    pub(super) tenure: Tenure,
    /// Maximum number of pages that one transaction writes.
    pub(super) max_pages: u32,
    store: Weak<Store>,
    /// The number of proposals, and the last one.
    last: Mutex<(u64, Option<Shared<Pending>>)>,
}

/// A moment in the sequence of proposals.
#[derive(Clone, Copy)]
pub(super) struct Mark(u64);

impl Lead {
    pub(super) fn new(store: &Arc<Store>, tenure: Tenure, max_pages: u32) -> Arc<Self> {
        Arc::new(Self { tenure, max_pages, store: Arc::downgrade(store), last: Mutex::default() })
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
        let failed = |error: std::io::Error| match error.kind() {
            std::io::ErrorKind::InvalidData => damaged(),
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

    pub(super) fn mark(&self) -> Mark {
        Mark(self.last.lock().0)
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
