//! A replica of a blob store in `majority` mode, on the files of the embedded backend.
//!
//! An object travels through the log in parts, which each replica collects in a *staged* file and publishes with the
//! last. A replay or a copy may begin between two parts, when that file is already published. The rest is then ignored,
//! which is correct because of two rules:
//!
//! - The leader proposes nothing else about an object between the first part and the last of the transfer that
//!   publishes it.
//! - A copy reads the staged files before the objects, and no piece is older than the one before it. So it finds a
//!   file in one place or the other.
//!
//! If the object is not the one of that last part, it is replaced by a damaged one. Either its staged file was lost, or
//! the object has changed since, and the rest of the replay changes it again.

mod data;
mod effect;
mod leader;
mod mend;
mod pieces;
mod proposer;
mod staging;
mod syncs;
mod transfer;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use wattle_node_storage::cost::DiskMeter;
use wattle_node_storage::state::IsCancelled;

use self::data::Data;
use self::effect::Change;
use self::leader::Leader;
use self::pieces::Reader;
use self::proposer::Proposer;
use super::header::Header;
use super::joined;
use crate::backends::Service;
use crate::error::BackendError;
use crate::replication::{Extent, Machine, Piece, Tenure};

/// The replica in one provider's folder.
pub(crate) struct Replica {
    root: PathBuf,
    state: Arc<Mutex<State>>,
}

struct State {
    data: Data,
    reader: Reader,
    /// Present during a tenure.
    progress: Option<watch::Sender<Progress>>,
}

/// The effects that were applied during a tenure.
#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    count: u64,
    /// The index of the last.
    index: u64,
}

impl Replica {
    pub(crate) fn new(root: &Path) -> Self {
        let state = State { data: Data::new(root), reader: Reader::new(root), progress: None };
        Self { root: root.to_owned(), state: Arc::new(Mutex::new(state)) }
    }

    /// Runs `work` on a thread that may block.
    fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut State) -> Result<T, BackendError> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, BackendError>> {
        let state = Arc::clone(&self.state);
        let root = self.root.clone();
        let work = move || {
            let _meter = DiskMeter::of_folder(&root);
            work(&mut state.lock())
        };
        Box::pin(async move { joined(tokio::task::spawn_blocking(work)).await })
    }

    /// The same for work on the folder, which does not hold back effects.
    fn beside<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> std::io::Result<T> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, BackendError>> {
        let root = self.root.clone();
        let work = move || work(&root).map_err(BackendError::other);
        Box::pin(async move { joined(tokio::task::spawn_blocking(work)).await })
    }
}

impl Machine for Replica {
    fn open(&self, is_new: bool) -> BoxFuture<'_, Result<(), BackendError>> {
        self.with(move |state| state.data.open(is_new))
    }

    fn apply(&self, mut effects: Vec<(u64, Bytes)>) -> BoxFuture<'_, Result<(), BackendError>> {
        self.with(move |State { data, progress, .. }| {
            let Some(progress) = progress else { return data.apply(&effects, &mut |_| ()) };
            // Readers must not see old data again when a failed call is repeated.
            let applied = progress.borrow().index;
            effects.retain(|(index, _)| *index > applied);
            data.apply(&effects, &mut |index| {
                progress.send_modify(|done| *done = Progress { count: done.count + 1, index });
            })
        })
    }

    fn caught_up(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        self.with(|state| {
            state.data.caught_up();
            Ok(())
        })
    }

    fn flush(&self) -> BoxFuture<'_, Result<Option<u64>, BackendError>> {
        self.with(|state| {
            state.reader.close();
            state.data.flush().map(|()| state.data.syncs.has_failed().then_some(0))
        })
    }

    fn lasting_files(&self) -> Option<Vec<String>> {
        Some(Vec::new())
    }

    fn read(&self, cursor: Vec<u8>, size: usize) -> BoxFuture<'_, Result<Piece, BackendError>> {
        self.with(move |state| state.reader.read(&cursor, size))
    }

    fn damaged_extents(
        &self,
        is_cancelled: IsCancelled,
    ) -> BoxFuture<'_, Result<Vec<Extent>, BackendError>> {
        self.beside(move |root| mend::find_damaged(root, &*is_cancelled))
    }

    fn read_extent(
        &self,
        extent: Extent,
        skipped: u64,
    ) -> BoxFuture<'_, Result<Vec<u8>, BackendError>> {
        self.beside(move |root| mend::read(root, &extent, skipped))
    }

    fn mend(&self, extent: Extent, bytes: Vec<u8>) -> BoxFuture<'_, Result<bool, BackendError>> {
        self.beside(move |root| mend::write(root, &extent, &bytes))
    }

    fn clear(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        self.with(|state| {
            state.reader.close();
            state.data.clear()
        })
    }

    fn lead(&self, tenure: Tenure) -> BoxFuture<'_, Result<Service, BackendError>> {
        let root = self.root.clone();
        self.with(move |state| {
            let has_leftovers = state.data.prepare_to_lead()?;
            let (sender, progress) = watch::channel(Progress::default());
            state.progress = Some(sender);
            let log = Proposer::new(tenure, progress);
            if has_leftovers {
                log.propose(&[Change::Discard(None)]);
            }
            Ok(Service::Blobs(Arc::new(Leader::new(&root, log))))
        })
    }

    fn follow(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        self.with(|state| {
            state.progress = None;
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests;
