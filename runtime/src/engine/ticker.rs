//! The thread that preempts CPU-bound components by advancing the engine's epoch while a call is
//! running. It is parked on an idle node.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, Thread};
use std::time::Duration;

use wasmtime::Engine;

/// Interval at which a CPU-bound component yields and has its deadline checked.
const TICK: Duration = Duration::from_millis(10);

/// Number of idle ticks after which the thread parks until the next call. Unparking costs a call
/// some microseconds, which calls in quick succession avoid.
const IDLE_TICKS: u32 = 100;

/// The ticker thread, which stops when this is dropped.
pub(super) struct Ticker {
    shared: Arc<Shared>,
    thread: Thread,
}

#[derive(Default)]
struct Shared {
    /// The number of running calls.
    busy: AtomicUsize,
    is_parked: AtomicBool,
    is_stopped: AtomicBool,
}

/// Keeps the ticker running until it is dropped.
pub(crate) struct Ticking(Arc<Shared>);

impl Ticker {
    pub(super) fn start(engine: &Engine) -> io::Result<Self> {
        let engine = engine.weak();
        Self::start_with(move || engine.upgrade().map(|engine| engine.increment_epoch()).is_some())
    }

    /// Calls `tick` repeatedly, until it returns false.
    fn start_with(tick: impl Fn() -> bool + Send + 'static) -> io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let own = Arc::clone(&shared);
        let thread = thread::Builder::new().name("wasm-epoch".into()).spawn(move || {
            let mut idle = 0;
            while !own.is_stopped.load(Ordering::SeqCst) {
                if idle < IDLE_TICKS {
                    thread::sleep(TICK);
                } else {
                    own.rest();
                    idle = 0;
                }
                if !tick() {
                    return;
                }
                idle = if own.busy.load(Ordering::Relaxed) == 0 { idle + 1 } else { 0 };
            }
        })?;
        Ok(Self { shared, thread: thread.thread().clone() })
    }

    /// Marks a call as running. It yields and observes its deadline until the returned guard is dropped.
    pub(super) fn tick_on(&self) -> Ticking {
        // Both sides write before they read, with sequential consistency, so either this sees that
        // the thread is parked, or the thread sees this call.
        self.shared.busy.fetch_add(1, Ordering::SeqCst);
        if self.shared.is_parked.load(Ordering::SeqCst) {
            self.thread.unpark();
        }
        Ticking(Arc::clone(&self.shared))
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::SeqCst);
        self.thread.unpark();
    }
}

impl Drop for Ticking {
    fn drop(&mut self) {
        self.0.busy.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Shared {
    /// Parks until a call is running or the ticker is dropped.
    fn rest(&self) {
        self.is_parked.store(true, Ordering::SeqCst);
        while self.busy.load(Ordering::SeqCst) == 0 && !self.is_stopped.load(Ordering::SeqCst) {
            thread::park();
        }
        self.is_parked.store(false, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counting() -> (Ticker, Arc<AtomicUsize>) {
        let ticks = Arc::<AtomicUsize>::default();
        let counted = Arc::clone(&ticks);
        let tick = move || counted.fetch_add(1, Ordering::SeqCst) < usize::MAX;
        (Ticker::start_with(tick).unwrap(), ticks)
    }

    fn wait_until(condition: impl Fn() -> bool) {
        while !condition() {
            thread::sleep(Duration::from_millis(1));
        }
    }

    #[test]
    fn the_ticker_pauses_when_idle_and_resumes_with_the_next_call() {
        let (ticker, ticks) = counting();
        for _ in 0..3 {
            wait_until(|| ticker.shared.is_parked.load(Ordering::SeqCst));
            let rested = ticks.load(Ordering::SeqCst);
            let call = ticker.tick_on();
            // Wait longer than the idle limit: a long call keeps the ticker awake.
            wait_until(|| ticks.load(Ordering::SeqCst) > rested + 2 * IDLE_TICKS as usize);
            drop(call);
        }
    }

    #[test]
    fn the_ticker_stops_whether_paused_or_running() {
        for rests in [true, false] {
            let (ticker, _) = counting();
            let shared = Arc::downgrade(&ticker.shared);
            wait_until(|| !rests || ticker.shared.is_parked.load(Ordering::SeqCst));
            drop(ticker);
            // The thread holds the last reference.
            wait_until(|| shared.upgrade().is_none());
        }
    }
}
