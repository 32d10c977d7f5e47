//! Passes the steps of a write transaction to a blocking thread and back without waking either thread.
//!
//! A wake-up takes longer than most statements, and all other writers wait meanwhile. So the thread
//! goes on with a [portable](crate::sql::Portable) caller itself, and after the last step with the next writer. For any other
//! caller, both ends poll for a moment before they sleep, as long as that pays.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use wattle_node_storage::polling::poll_until;

use crate::sql::portable::{Woken, is_caller_portable};

/// After this many polls in vain, as for a caller on another node, the thread polls only once in so many steps.
const MAX_MISSES: u32 = 4;
const RETRY_INTERVAL: u32 = 32;

/// Returns the call that it has woken.
type Job = Box<dyn FnOnce() -> Option<Woken> + Send>;

thread_local! {
    /// Open while this thread polls a call, whose next step then needs no other thread.
    static OWN: RefCell<Slot> = const { RefCell::new(Slot::Closed) };
}

/// The slot in which the thread that did a database's last step looks for the next one.
#[derive(Default)]
pub(super) struct Handoff {
    slot: Mutex<Slot>,
    /// Mirrors the slot, so that polling does not contend for its lock.
    is_filled: AtomicBool,
    /// Number of steps since a poll has found one.
    misses: AtomicU32,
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
    /// Starts `work` on a blocking thread, which returns its result, and what to release before that is sent. The channel closes
    /// if it panics. With `is_quick`, waits a moment for the result, unless a thread must be woken: that may need this
    /// processor. A portable caller on its task's thread does not wait, since the blocking thread goes on with it.
    pub(super) fn start<T: Send + 'static, R>(
        self: &Arc<Self>,
        work: impl FnOnce() -> (T, R) + Send + 'static,
        is_quick: bool,
    ) -> oneshot::Receiver<T> {
        let (done, result) = oneshot::channel();
        let job: Job = Box::new(move || {
            let (outcome, released) = work();
            Woken::by(|| {
                drop(released);
                drop(done.send(outcome));
            })
        });
        let Err(job) = OWN.with_borrow_mut(|own| own.fill(job)) else { return result };

        let mut slot = self.slot.lock();
        match slot.fill(job) {
            Ok(()) => {
                self.is_filled.store(true, Ordering::Relaxed);
                drop(slot);
                poll_until(|| !is_quick || is_caller_portable() || !result.is_empty());
            }
            Err(job) => {
                drop(slot);
                let handoff = Arc::clone(self);
                spawn_blocking(move || handoff.run(job));
            }
        }
        result
    }

    /// Runs `job`, and those that follow it closely.
    fn run(&self, job: Job) {
        let mut next = Some(job);
        while let Some(job) = next {
            next = job().and_then(resume).or_else(|| self.next());
        }
    }

    /// The next job, if it comes soon and no other thread is polling for it.
    fn next(&self) -> Option<Job> {
        let misses = self.misses.fetch_add(1, Ordering::Relaxed);
        if misses >= MAX_MISSES && !misses.is_multiple_of(RETRY_INTERVAL) {
            return None;
        }
        match &mut *self.slot.lock() {
            slot @ Slot::Closed => *slot = Slot::Open,
            Slot::Open | Slot::Filled(_) => return None,
        }
        poll_until(|| self.is_filled.load(Ordering::Relaxed));
        let mut slot = self.slot.lock();
        self.is_filled.store(false, Ordering::Relaxed);
        slot.close().inspect(|_| self.misses.store(0, Ordering::Relaxed))
    }
}

impl Slot {
    /// Returns `job` unless the slot is open.
    fn fill(&mut self, job: Job) -> Result<(), Job> {
        if !matches!(self, Self::Open) {
            return Err(job);
        }
        *self = Self::Filled(job);
        Ok(())
    }

    fn close(&mut self) -> Option<Job> {
        match std::mem::take(self) {
            Self::Filled(job) => Some(job),
            Self::Open | Self::Closed => None,
        }
    }
}

/// Polls `call` on this thread, and returns the first step that it starts.
fn resume(call: Woken) -> Option<Job> {
    OWN.set(Slot::Open);
    call.resume();
    OWN.with_borrow_mut(Slot::close)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;
    use std::time::{Duration, Instant};

    use futures::FutureExt as _;

    use super::*;
    use crate::sql::Portable;

    #[tokio::test]
    async fn every_job_runs_whether_or_not_a_thread_is_polling() {
        let handoff = Arc::<Handoff>::default();
        for number in 0..2000_u64 {
            let results =
                [0, 1].map(|offset| handoff.start(move || (number + offset, ()), offset == 0));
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
        handoff.start(|| ((), ()), true).await.unwrap();
        handoff.start::<(), ()>(|| panic!("on purpose"), true).await.unwrap_err();
        assert_eq!(handoff.start(|| (7, ()), true).await, Ok(7));
    }

    #[tokio::test]
    async fn a_portable_caller_and_all_its_steps_stay_on_one_thread() {
        let handoff = Arc::<Handoff>::default();
        let (release, released) = mpsc::channel::<()>();
        let mut call = Portable::new(async move {
            let first =
                handoff.start(move || (released.recv().map(|()| thread::current().id()), ()), true);
            let mut threads = vec![first.await.unwrap().unwrap()];
            for _ in 0..10 {
                threads.push(thread::current().id());
                threads.push(handoff.start(|| (thread::current().id(), ()), true).await.unwrap());
            }
            threads
        });
        assert!((&mut call).now_or_never().is_none());

        // Only the end of the call wakes its task, which would otherwise poll it too.
        let task = tokio::spawn(call);
        tokio::task::yield_now().await;
        release.send(()).unwrap();
        let mut threads = task.await.unwrap();
        threads.dedup();
        assert_eq!(threads.len(), 1);
        assert_ne!(threads, [thread::current().id()]);
    }

    #[tokio::test]
    async fn a_portable_caller_times_out_while_its_step_hangs() {
        let handoff = Arc::<Handoff>::default();
        let (_release, released) = mpsc::channel::<()>();
        let call = Portable::new(async move {
            handoff.start(|| (thread::sleep(Duration::from_millis(5)), ()), true).await.unwrap();
            let hanging = handoff.start(move || (released.recv(), ()), true);
            tokio::time::timeout(Duration::from_millis(10), hanging).await
        });
        call.await.unwrap_err();
    }
}
