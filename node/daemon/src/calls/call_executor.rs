//! Chooses the thread of a call: the one that received it, or the worker pool.
//!
//! A short call finishes before another thread could wake up, but a long one would block the mesh thread. So each
//! component's calls are timed. Those of a component that is usually slow go straight to the pool. A call that is
//! unexpectedly slow moves there at its next yield point, which the runtime's tick guarantees. Between the statements of a write
//! transaction, a call is on neither, but on the database's thread ([`Portable`]).

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_node_providers::sql::Portable;

/// Mean compute time between yields above which a component's calls run in the worker pool. Beyond it, the cost of
/// waking another thread is comparatively small.
const MAX_INLINE_COMPUTE_TIME: Duration = Duration::from_micros(100);

/// Mean compute time below which a component's calls run inline again.
const INLINE_AGAIN_BELOW: Duration = Duration::from_micros(50);

/// A call that computes for this long without yielding moves to the pool, regardless of the mean.
const MAX_TIME_ON_CALLERS_THREAD: Duration = Duration::from_millis(2);

/// Tracks the latency of each component's calls, and runs slow ones in the worker pool.
pub(crate) struct CallExecutor {
    work: Handle,
    known: RwLock<HashMap<ComponentId, Arc<CallLatency>>>,
}

impl CallExecutor {
    pub(crate) fn new(work: Handle) -> Self {
        Self { work, known: RwLock::default() }
    }

    /// The worker pool.
    pub(crate) fn work(&self) -> Handle {
        self.work.clone()
    }

    /// Makes a call of `target`, and measures it. Dropping the future drops `call`.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        target: &ComponentId,
        call: impl Future<Output = Result<T, CallError>> + Send + 'static,
    ) -> Result<T, CallError> {
        let mut call = Timed::new(call, self.of(target));
        match call.while_quick().await {
            Some(outcome) => outcome,
            None => joined(target, self.work.spawn(call)).await?,
        }
    }

    /// The same for a caller that is costly to poll, such as an API request. The caller is not woken each time the
    /// component is.
    pub(crate) async fn run_in_task<T: Send + 'static>(
        &self,
        target: &ComponentId,
        call: impl Future<Output = Result<T, CallError>> + Send + 'static,
    ) -> Result<T, CallError> {
        let mut call = Timed::new(call, self.of(target));
        let quick = tokio::spawn(async move { call.while_quick().await.ok_or(call) });
        match joined(target, quick).await? {
            Ok(outcome) => outcome,
            Err(call) => joined(target, self.work.spawn(call)).await?,
        }
    }

    /// Makes a rare call of `target` in the worker pool, without measuring it.
    pub(crate) async fn run_in_pool<T: Send + 'static>(
        &self,
        target: &ComponentId,
        call: impl Future<Output = Result<T, CallError>> + Send + 'static,
    ) -> Result<T, CallError> {
        joined(target, self.work.spawn(call)).await?
    }

    /// Forgets the components that no longer run here.
    pub(crate) fn retain(&self, keep: impl Fn(&ComponentId) -> bool) {
        self.known.write().unwrap_or_else(PoisonError::into_inner).retain(|id, _| keep(id));
    }

    fn of(&self, target: &ComponentId) -> Arc<CallLatency> {
        if let Some(latency) = self.known.read().unwrap_or_else(PoisonError::into_inner).get(target)
        {
            return Arc::clone(latency);
        }
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(known.entry(target.clone()).or_default())
    }
}

/// The result of the task of a call of `target`. Dropping the future aborts the task.
async fn joined<T>(target: &ComponentId, task: JoinHandle<T>) -> Result<T, CallError> {
    AbortOnDropHandle::new(task).await.map_err(|error| {
        CallError::new(ErrorKind::Internal, format!("the call of `{target}` was aborted: {error}"))
    })
}

/// The time for which one component's calls hold their thread between yields.
#[derive(Debug, Default)]
struct CallLatency {
    /// An exponentially weighted mean, in nanoseconds, with a weight of 1/8 per call. Concurrent updates may lose a
    /// sample, which is acceptable for an estimate.
    mean: AtomicU64,
    slow: AtomicBool,
}

impl CallLatency {
    fn took(&self, spent: Duration) {
        let spent = u64::try_from(spent.as_nanos()).unwrap_or(u64::MAX);
        let old = self.mean.load(Ordering::Relaxed);
        let mean = (old - old / 8).saturating_add(spent / 8);
        self.mean.store(mean, Ordering::Relaxed);
        let was_slow = self.slow.load(Ordering::Relaxed);
        let limit = if was_slow { INLINE_AGAIN_BELOW } else { MAX_INLINE_COMPUTE_TIME };
        let slow = u128::from(mean) > limit.as_nanos();
        if slow != was_slow {
            self.slow.store(slow, Ordering::Relaxed);
        }
    }
}

/// A call, with its accumulated poll time and number of polls.
struct Timed<T> {
    call: Portable<T>,
    latency: Arc<CallLatency>,
    spent: Duration,
    turns: u32,
}

impl<T: Send + 'static> Timed<T> {
    fn new(call: impl Future<Output = T> + Send + 'static, latency: Arc<CallLatency>) -> Self {
        Self { call: Portable::new(call), latency, spent: Duration::ZERO, turns: 0 }
    }

    /// Polls the call inline. Returns `None` as soon as it should move to the worker pool.
    async fn while_quick(&mut self) -> Option<T> {
        if self.latency.slow.load(Ordering::Relaxed) {
            None
        } else {
            poll_fn(|cx| self.poll_while_quick(cx)).await
        }
    }

    /// Like `poll`; ready with `None` when it has just held its thread for too long.
    fn poll_while_quick(&mut self, cx: &mut Context<'_>) -> Poll<Option<T>> {
        let before = self.spent;
        match Pin::new(&mut *self).poll(cx) {
            Poll::Ready(outcome) => Poll::Ready(Some(outcome)),
            Poll::Pending if self.spent - before > MAX_TIME_ON_CALLERS_THREAD => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl<T: Send + 'static> Future for Timed<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let begun = Instant::now();
        let polled = Pin::new(&mut self.call).poll(cx);
        self.spent += begun.elapsed();
        self.turns = self.turns.saturating_add(1);
        if polled.is_ready() {
            self.latency.took(self.spent / self.turns);
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    fn id() -> ComponentId {
        "app/component".parse().unwrap()
    }

    async fn thread_of(call_executor: &CallExecutor, compute: Duration) -> thread::ThreadId {
        let call = async move {
            thread::sleep(compute);
            Ok(thread::current().id())
        };
        call_executor.run(&id(), call).await.unwrap()
    }

    #[tokio::test]
    async fn short_calls_run_inline_and_long_ones_are_offloaded_until_they_are_short_again() {
        let work = tokio::runtime::Runtime::new().unwrap();
        let call_executor = CallExecutor::new(work.handle().clone());
        let here = thread::current().id();
        assert_eq!(thread_of(&call_executor, Duration::ZERO).await, here);
        // The first slow call is unexpected.
        assert_eq!(thread_of(&call_executor, Duration::from_millis(5)).await, here);
        assert_ne!(thread_of(&call_executor, Duration::ZERO).await, here);
        // After many fast calls, it runs inline again.
        for _ in 0..100 {
            thread_of(&call_executor, Duration::ZERO).await;
        }
        assert_eq!(thread_of(&call_executor, Duration::ZERO).await, here);
        work.shutdown_background();
    }

    #[tokio::test]
    async fn a_long_computation_is_offloaded_when_it_yields() {
        let work = tokio::runtime::Runtime::new().unwrap();
        let call_executor = CallExecutor::new(work.handle().clone());
        let call = async {
            let before = thread::current().id();
            thread::sleep(MAX_TIME_ON_CALLERS_THREAD * 2);
            tokio::task::yield_now().await;
            Ok((before, thread::current().id()))
        };
        let (before, after) = call_executor.run(&id(), call).await.unwrap();
        assert_eq!(before, thread::current().id());
        assert_ne!(after, before);
        work.shutdown_background();
    }

    #[tokio::test]
    async fn a_call_that_mostly_waits_stays_inline_however_long_it_is() {
        let work = tokio::runtime::Runtime::new().unwrap();
        let call_executor = CallExecutor::new(work.handle().clone());
        for _ in 0..3 {
            let call = async {
                for _ in 0..100_000 {
                    tokio::task::yield_now().await;
                }
                Ok(())
            };
            call_executor.run(&id(), call).await.unwrap();
        }
        assert_eq!(thread_of(&call_executor, Duration::ZERO).await, thread::current().id());
        work.shutdown_background();
    }

    #[tokio::test]
    async fn a_panic_in_an_offloaded_call_becomes_an_error() {
        let work = tokio::runtime::Runtime::new().unwrap();
        let call_executor = CallExecutor::new(work.handle().clone());
        thread_of(&call_executor, Duration::from_millis(5)).await;
        let call = async { if true { panic!("on purpose") } else { Ok(()) } };
        let error = call_executor.run(&id(), call).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Internal);
        work.shutdown_background();
    }
}
