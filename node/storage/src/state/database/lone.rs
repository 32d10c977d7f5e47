//! Spares a lone writer on a fast disk the two thread wake-ups of each write: the caller polls for its commit, and the
//! writer thread for the next write.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::polling::{poll_until, yield_until};

/// A commit that takes longer gains too little from polling.
const MAX_COMMIT_TIME: Duration = Duration::from_micros(500);

/// The polling state that the writer thread and its callers share.
#[derive(Default)]
pub(super) struct LoneWrites {
    /// The last commit was quick, had one write, and no caller has polled since.
    may_poll: AtomicBool,
    /// A caller has polled for the running commit.
    has_polled: AtomicBool,
}

impl LoneWrites {
    /// Waits for the outcome of a queued write, if it is likely to come soon.
    pub(super) async fn poll_for_commit<T>(&self, outcome: &oneshot::Receiver<T>) {
        if self.may_poll.swap(false, Ordering::Relaxed) {
            self.has_polled.store(true, Ordering::Relaxed);
            yield_until(MAX_COMMIT_TIME, || !outcome.is_empty()).await;
        }
    }

    /// Records a commit, before its callers learn of it.
    pub(super) fn note_commit(&self, writes: usize, took: Duration) {
        self.may_poll.store(writes == 1 && took < MAX_COMMIT_TIME, Ordering::Relaxed);
    }

    /// The next write, if the last one was polled for and this one follows at once.
    pub(super) fn poll_for_write<T>(&self, queue: &Receiver<T>) -> Option<T> {
        let mut next = None;
        if self.has_polled.swap(false, Ordering::Relaxed) {
            poll_until(|| {
                next = queue.try_recv().ok();
                next.is_some()
            });
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn only_one_caller_polls_and_only_after_a_quick_commit_of_one_write() {
        let (_sender, outcome) = oneshot::channel::<()>();
        let (writes, queue) = std::sync::mpsc::channel();
        let polls = |lone: &LoneWrites| {
            lone.poll_for_commit(&outcome).now_or_never();
            writes.send(()).unwrap();
            lone.poll_for_write(&queue).is_some()
        };
        let (lone, quick) = (LoneWrites::default(), MAX_COMMIT_TIME / 2);
        for (count, took, expected) in [(1, quick, true), (2, quick, false), (1, quick * 2, false)]
        {
            lone.note_commit(count, took);
            assert_eq!([polls(&lone), polls(&lone)], [expected, false]);
        }
    }
}
