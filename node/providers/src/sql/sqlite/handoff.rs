//! Passes the steps of a write transaction to a blocking thread and back without waking either thread.
//!
//! A wake-up takes longer than most statements, and all other writers wait meanwhile. So both ends poll for a moment
//! before they sleep.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use wattle_node_storage::polling::poll_until;

type Job = Box<dyn FnOnce() + Send>;

/// The slot in which the thread that did a database's last step looks for the next one.
#[derive(Default)]
pub(super) struct Handoff {
    slot: Mutex<Slot>,
    /// Mirrors the slot, so that polling does not contend for its lock.
    is_filled: AtomicBool,
}

#[derive(Default)]
enum Slot {
    /// No thread is polling.
    #[default]
    Closed,
    Open,
    Filled(Job),
}

impl Handoff {
    /// Starts `work` on a blocking thread. The channel closes if it panics. With `is_quick`, waits a moment for the result,
    /// unless a thread must be woken: that may need this processor.
    pub(super) fn start<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce() -> T + Send + 'static,
        is_quick: bool,
    ) -> oneshot::Receiver<T> {
        let (done, result) = oneshot::channel();
        let job: Job = Box::new(move || drop(done.send(work())));
        let mut slot = self.slot.lock();
        if matches!(*slot, Slot::Open) {
            *slot = Slot::Filled(job);
            self.is_filled.store(true, Ordering::Relaxed);
            drop(slot);
            poll_until(|| !is_quick || !result.is_empty());
        } else {
            drop(slot);
            let handoff = Arc::clone(self);
            spawn_blocking(move || {
                let mut next = Some(job);
                while let Some(job) = next {
                    job();
                    next = handoff.next();
                }
            });
        }
        result
    }

    /// The next job, if it comes soon and no other thread is polling for it.
    fn next(&self) -> Option<Job> {
        match &mut *self.slot.lock() {
            slot @ Slot::Closed => *slot = Slot::Open,
            Slot::Open | Slot::Filled(_) => return None,
        }
        poll_until(|| self.is_filled.load(Ordering::Relaxed));
        let mut slot = self.slot.lock();
        self.is_filled.store(false, Ordering::Relaxed);
        match std::mem::take(&mut *slot) {
            Slot::Filled(job) => Some(job),
            Slot::Open | Slot::Closed => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    #[tokio::test]
    async fn every_job_runs_whether_or_not_a_thread_is_polling() {
        let handoff = Arc::<Handoff>::default();
        for number in 0..2000_u64 {
            let results = [0, 1].map(|offset| handoff.start(move || number + offset, offset == 0));
            for (result, offset) in results.into_iter().zip(0..) {
                assert_eq!(result.await, Ok(number + offset));
            }
            // Lands before, at and after the end of the polling.
            let pause = Instant::now() + Duration::from_micros(number % 100);
            while Instant::now() < pause {}
        }
    }

    #[tokio::test]
    async fn a_panic_fails_only_its_own_job() {
        let handoff = Arc::<Handoff>::default();
        handoff.start(|| (), true).await.unwrap();
        handoff.start(|| panic!("on purpose"), true).await.unwrap_err();
        assert_eq!(handoff.start(|| 7, true).await, Ok(7));
    }
}
