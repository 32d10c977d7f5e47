//! The writer thread: commits the queued changes in batches, and maintains the file between them.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use parking_lot::MutexGuard;
use redb::WriteTransaction;
use tokio::sync::oneshot;
use wattle_contracts::id::ComponentId;
use wattle_node_local::data_dir::DataDirLock;

use super::batch::{self, Queued};
use super::file::DatabaseFile;
use super::lone::LoneWrites;
use super::tail::{Routine, Tail};
use super::verified::{DamagedPage, catch_damage};
use crate::cost::DiskMeter;
use crate::state::reserve::Reserve;

/// Idle time after which the allocator state is saved for a quick repair.
const IDLE_TIME: Duration = Duration::from_secs(1);

/// A task of the writer thread.
pub(super) enum Job {
    Change(Change),
    /// A write that may wait in the tail, with the room that it needs on the disk.
    Routine(Routine, Option<u64>, oneshot::Sender<anyhow::Result<()>>),
    AllowTail(Weak<DataDirLock>),
    CloseTail(oneshot::Sender<anyhow::Result<()>>),
}

/// A change to the database. Its own channel reports whether it was committed.
pub(super) type Change = Box<dyn FnOnce(Result<&WriteTransaction, &str>) -> Completion + Send>;
/// Run once the transaction that holds the change is on disk, or has failed.
type Completion = Box<dyn FnOnce(Result<(), String>) + Send>;

/// The change that runs `change`, and passes its result to `done` once that is on disk.
pub(super) fn job<T, F, D>(change: F, done: D) -> Change
where
    T: Send + 'static,
    F: FnOnce(&WriteTransaction) -> anyhow::Result<T> + Send + 'static,
    D: FnOnce(anyhow::Result<T>) + Send + 'static,
{
    Box::new(move |transaction| {
        let outcome = transaction.map_err(|error| anyhow!("{error}")).and_then(change);
        Box::new(move |committed: Result<(), String>| {
            done(match committed {
                Ok(()) => outcome,
                Err(error) => outcome.and(Err(anyhow!(error))),
            });
        })
    })
}

/// A job in the queue.
pub(super) struct ChargedJob {
    pub(super) job: Job,
    /// The store that pays for its writes.
    pub(super) store: Option<ComponentId>,
}

/// Runs until the queue is closed.
pub(super) fn write_batches(
    file: &DatabaseFile,
    tail: &mut Tail,
    reserve: &Arc<Reserve>,
    lone: &LoneWrites,
    queue: &Receiver<Queued<ChargedJob>>,
) {
    let mut is_settled = true;
    // The stores of the last transaction, which also pay for the allocator state.
    let mut last_stores = Vec::new();
    loop {
        let first = if let Some(first) = lone.poll_for_write(queue) {
            Ok(first)
        } else if is_settled {
            queue.recv().map_err(|_| RecvTimeoutError::Disconnected)
        } else {
            queue.recv_timeout(IDLE_TIME)
        };
        let first = match first {
            Ok(first) => first,
            Err(RecvTimeoutError::Timeout) => {
                let _meter = DiskMeter::start(std::mem::take(&mut last_stores));
                if let Err(error) = file.save_allocator_state() {
                    tracing::debug!(%error, "a start after a crash would check the whole database");
                }
                is_settled = true;
                continue;
            }
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let batch = batch::gather(first, queue, batch::MAX_DELAY).into_iter();
        let (batch, stores): (_, Vec<_>) = batch.map(|one| (one.job, one.store)).unzip();
        let _meter = DiskMeter::start(stores.clone());
        let batch = changes_of(batch, file, tail, reserve);
        if batch.is_empty() {
            continue;
        }

        is_settled = false;
        last_stores = stores;
        if reserve.needs_compaction(|| file.size().unwrap_or(0)) {
            compact_if_needed(file, reserve);
        }
        let writing = file.lock_writes();
        // If a change unwinds, the writers of its batch learn from their closed channels that it failed.
        match catch_damage(|| Ok(write_batch(file, tail, lone, batch))) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!(%error, "can't write to the database"),
            Err(error) => recover(file, &writing, &error),
        }
        // A busy writer would take the lock again before a waiting thread has woken.
        MutexGuard::unlock_fair(writing);
    }
}

/// Completes a batch of routine writes in the tail. Otherwise returns the changes for a transaction, which costs no more
/// with those writes than without.
fn changes_of(
    batch: Vec<Job>,
    file: &DatabaseFile,
    tail: &mut Tail,
    reserve: &Arc<Reserve>,
) -> Vec<Change> {
    let routine = batch.iter().filter_map(|job| match job {
        Job::Routine(write, ..) => Some(write),
        _ => None,
    });
    let routine: Vec<&Routine> = routine.collect();
    let is_appended = routine.len() == batch.len() && tail.append(&routine, file, reserve);

    let mut changes = Vec::new();
    for next in batch {
        match next {
            Job::Change(change) => changes.push(change),
            Job::Routine(write, _, done) if is_appended => {
                tail.note_appended(write);
                _ = done.send(Ok(()));
            }
            Job::Routine(write, room, done) => {
                let reserve = Arc::clone(reserve);
                let change = move |transaction: &WriteTransaction| {
                    room.map_or(Ok(()), |bytes| reserve.check(bytes))?;
                    write.apply(transaction)
                };
                changes.push(job(change, move |outcome| drop(done.send(outcome))));
            }
            Job::AllowTail(lock) => tail.allow(lock),
            Job::CloseTail(done) => {
                if tail.forbid() {
                    changes.push(job(|_| Ok(()), move |outcome| drop(done.send(outcome))));
                } else {
                    _ = done.send(Ok(()));
                }
            }
        }
    }
    changes
}

/// Makes the file writable again after a change has unwound with `error`.
pub(super) fn recover(file: &DatabaseFile, writing: &MutexGuard<'_, ()>, error: &anyhow::Error) {
    tracing::error!(%error, "can't write to the database");
    // The next write to that page would fail its whole batch again.
    if !error.is::<DamagedPage>() {
        file.close();
    } else if let Err(error) = file.rebuild(writing, &|| false) {
        tracing::error!(error = format!("{error:#}"), "can't rebuild the database");
        file.close();
    }
}

/// Compacts the file. That is slow, so it is only done when the disk needs the space.
fn compact_if_needed(file: &DatabaseFile, reserve: &Reserve) {
    let begun = Instant::now();
    match catch_damage(|| file.compact()) {
        Ok((before, after)) => {
            reserve.note_compacted();
            let (before, after) = (before >> 20, after >> 20);
            tracing::info!(before, after, took = ?begun.elapsed(), "the disk was nearly full: compacted the database (sizes in MiB)");
        }
        // It is tried again after the next write.
        Err(error) => tracing::debug!(%error, "can't compact the database"),
    }
}

/// Runs a batch in one transaction, and tells each of its writers.
fn write_batch(
    file: &DatabaseFile,
    tail: &mut Tail,
    lone: &LoneWrites,
    batch: Vec<Change>,
) -> Result<(), String> {
    let start = Instant::now();
    let begun = file.begin_write().and_then(|begun| Ok((tail.move_into(file, &begun)?, begun)));
    let (moved, transaction) =
        match begun.map_err(|error| format!("can't write to the database: {error:#}")) {
            Ok(begun) => begun,
            Err(error) => {
                file.close();
                for job in batch {
                    job(Err(&error))(Err(error.clone()));
                }
                return Err(error);
            }
        };
    let completions: Vec<Completion> = batch.into_iter().map(|job| job(Ok(&transaction))).collect();
    let committed =
        transaction.commit().map_err(|error| format!("can't write to the database: {error}"));
    if committed.is_err() {
        // Close before notifying the writers, so that their next read uses a reopened database.
        file.close();
    } else {
        tail.note_committed(moved);
    }
    lone.note_commit(completions.len(), start.elapsed());
    for completion in completions {
        completion(committed.clone());
    }
    committed
}
