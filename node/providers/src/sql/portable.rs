//! A call that can go on on the thread that has run its SQL statement.
//!
//! A component holds the write lock across several statements, each of which runs on a blocking thread. Waking a thread takes
//! longer than a statement, and all other writers wait meanwhile. So the blocking thread polls the call itself, between two
//! statements. No statement runs within a poll, so the call's own task can still time it out, or drop it, while a statement is
//! slow or the disk hangs.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;

use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::runtime::Handle;

thread_local! {
    static CAPTURE: Cell<Capture> = const { Cell::new(Capture::Off) };
    /// Whether a task on this thread is polling its portable call.
    static IS_POLLED: Cell<bool> = const { Cell::new(false) };
}

/// This thread's handling of a portable call that it wakes.
#[derive(Default)]
enum Capture {
    /// Wakes its task.
    #[default]
    Off,
    /// Takes it.
    Waiting,
    /// Has taken this one, and wakes the tasks of others.
    Taken(Woken),
}

/// A call that the thread which wakes it may poll. It must not use the task-local values of its task. Dropping it drops the
/// call, after a poll that is under way.
pub struct Portable<T>(Arc<Call<T>>);

struct Call<T> {
    state: Mutex<State<T>>,
    task: AtomicWaker,
    /// Its task has tried to poll it, and may have found it locked.
    is_due: AtomicBool,
}

enum State<T> {
    /// With the runtime of its task, to which its timers and its own tasks belong.
    Pending(BoxFuture<'static, T>, Option<Handle>),
    /// Another thread has seen it end, or panic.
    Ready(thread::Result<T>),
    Over,
}

/// A call that was woken, and that this thread must now [resume](Self::resume).
#[must_use]
pub(super) struct Woken(Arc<dyn Resume>);

trait Resume {
    fn resume(self: Arc<Self>);
}

/// Whether the caller is a portable call on the thread of its task. It is a hint, which a panic may leave set.
pub(super) fn is_caller_portable() -> bool {
    IS_POLLED.get()
}

impl<T> Portable<T> {
    /// Makes `call` portable.
    pub fn new(call: impl Future<Output = T> + Send + 'static) -> Self {
        let state = Mutex::new(State::Pending(Box::pin(call), None));
        Self(Arc::new(Call { state, task: AtomicWaker::new(), is_due: AtomicBool::new(false) }))
    }
}

impl<T: Send + 'static> Future for Portable<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        self.0.task.register(context.waker());
        // The task may be on the mesh thread, which must not wait for another one. That one wakes it again.
        self.0.is_due.swap(true, Ordering::AcqRel);
        let Some(mut state) = self.0.state.try_lock() else { return Poll::Pending };
        self.0.is_due.store(false, Ordering::Relaxed);

        if let State::Pending(call, runtime) = &mut *state {
            let waker = Waker::from(Arc::clone(&self.0));
            let was_polled = IS_POLLED.replace(true);
            let polled = call.as_mut().poll(&mut Context::from_waker(&waker));
            IS_POLLED.set(was_polled);
            match polled {
                Poll::Ready(_) => *state = State::Over,
                // The call may have moved to another runtime.
                Poll::Pending => *runtime = Handle::try_current().ok(),
            }
            return polled;
        }

        match std::mem::replace(&mut *state, State::Over) {
            State::Ready(Ok(outcome)) => Poll::Ready(outcome),
            State::Ready(Err(panic)) => resume_unwind(panic),
            State::Pending(..) | State::Over => Poll::Pending,
        }
    }
}

impl<T> Drop for Portable<T> {
    fn drop(&mut self) {
        let call = std::mem::replace(&mut *self.0.state.lock(), State::Over);
        drop(call);
    }
}

impl<T: Send + 'static> Wake for Call<T> {
    fn wake(self: Arc<Self>) {
        // The slot is gone while its thread ends.
        let taken = CAPTURE.try_with(|capture| match capture.take() {
            Capture::Waiting => {
                capture.set(Capture::Taken(Woken(self.clone())));
                true
            }
            other => {
                capture.set(other);
                false
            }
        });
        if taken != Ok(true) {
            self.task.wake();
        }
    }
}

impl<T: Send + 'static> Resume for Call<T> {
    fn resume(self: Arc<Self>) {
        // Its task may be about to return from the poll in which it began to wait.
        let mut state = self.state.lock();
        if let State::Pending(call, runtime) = &mut *state {
            let runtime = runtime.clone();
            let _entered = runtime.as_ref().map(Handle::enter);
            let waker = Waker::from(Arc::clone(&self));
            let poll = || call.as_mut().poll(&mut Context::from_waker(&waker));
            match catch_unwind(AssertUnwindSafe(poll)) {
                Ok(Poll::Pending) => {}
                Ok(Poll::Ready(outcome)) => *state = State::Ready(Ok(outcome)),
                Err(panic) => *state = State::Ready(Err(panic)),
            }
        }

        let has_ended = matches!(*state, State::Ready(_));
        drop(state);
        if self.is_due.swap(false, Ordering::AcqRel) || has_ended {
            self.task.wake();
        }
    }
}

impl Woken {
    /// Runs `wake`, and takes the first portable call that it wakes. It must not block after that.
    pub(super) fn by(wake: impl FnOnce()) -> Option<Self> {
        CAPTURE.set(Capture::Waiting);
        let outcome = catch_unwind(AssertUnwindSafe(wake));
        let woken = match CAPTURE.take() {
            Capture::Taken(woken) => Some(woken),
            Capture::Off | Capture::Waiting => None,
        };

        if let Err(panic) = outcome {
            woken.into_iter().for_each(Self::resume);
            resume_unwind(panic);
        }
        woken
    }

    /// Polls the call on this thread, until it waits again or ends.
    pub(super) fn resume(self) {
        self.0.resume();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use futures::FutureExt as _;
    use futures::channel::oneshot;

    use super::*;

    /// A call that has begun to wait, and that then runs `rest`.
    fn waiting<T: Send + 'static>(
        rest: impl FnOnce() -> T + Send + 'static,
    ) -> (Portable<T>, oneshot::Sender<()>) {
        let (wake, woken) = oneshot::channel();
        let mut call = Portable::new(woken.map(|_| rest()));
        assert!((&mut call).now_or_never().is_none());
        (call, wake)
    }

    #[tokio::test]
    async fn only_the_first_call_that_a_thread_wakes_goes_on_there() {
        let (first, wake_first) = waiting(|| thread::current().id());
        let (second, wake_second) = waiting(|| thread::current().id());
        let other =
            thread::spawn(|| Woken::by(|| drop((wake_first, wake_second))).unwrap().resume());

        let other_id = other.thread().id();
        other.join().unwrap();
        assert_eq!((first.await, second.await), (other_id, thread::current().id()));
    }

    #[tokio::test]
    async fn a_call_keeps_its_runtime_and_wakes_its_task_from_the_other_thread() {
        let (call, wake) = waiting(|| tokio::spawn(async { thread::current().id() }));
        let task = tokio::spawn(async { call.await.await.unwrap() });
        tokio::task::yield_now().await;

        thread::spawn(|| Woken::by(|| drop(wake)).unwrap().resume()).join().unwrap();
        assert_eq!(task.await.unwrap(), thread::current().id());
    }

    #[tokio::test]
    async fn a_panic_on_the_other_thread_is_that_of_the_task() {
        let (call, wake) = waiting(|| panic!("on purpose"));
        Woken::by(|| drop(wake)).unwrap().resume();
        assert!(tokio::spawn(call).await.unwrap_err().is_panic());
    }

    #[tokio::test]
    async fn a_task_does_not_wait_for_the_other_thread_and_misses_no_wake_meanwhile() {
        let (wake, woken) = oneshot::channel::<()>();
        let (wake_again, woken_again) = oneshot::channel::<()>();
        let steps = Arc::new(Barrier::new(2));
        let own_steps = Arc::clone(&steps);
        let task = tokio::spawn(Portable::new(async move {
            _ = woken.await;
            let mut woken_again = woken_again;
            assert!(futures::poll!(&mut woken_again).is_pending());
            own_steps.wait();
            own_steps.wait();
            futures::pending!();
        }));
        tokio::task::yield_now().await;

        let other = thread::spawn(|| Woken::by(|| drop(wake)).unwrap().resume());
        steps.wait();
        drop(wake_again);
        tokio::task::yield_now().await;
        steps.wait();

        task.await.unwrap();
        other.join().unwrap();
    }

    #[test]
    fn a_dropped_call_releases_all_that_it_holds_and_is_not_resumed() {
        let held = Arc::new(());
        let holder = Arc::clone(&held);
        let (call, wake) = waiting(move || panic!("resumed with {holder:?}"));
        let woken = Woken::by(|| drop(wake)).unwrap();

        drop(call);
        assert_eq!(Arc::strong_count(&held), 1);
        woken.resume();
    }
}
