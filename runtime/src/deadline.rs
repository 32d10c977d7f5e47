//! Call deadlines. The deadline of an HTTP request is extended while its bodies make progress.

use std::future::Future;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};

/// The deadline of a call.
#[derive(Debug, Clone)]
pub(crate) enum Deadline {
    Fixed(Instant),
    /// The deadline of an HTTP request.
    Moving(Arc<MovingDeadline>),
}

impl Deadline {
    pub(crate) fn at(&self) -> Instant {
        match self {
            Self::Fixed(at) => *at,
            Self::Moving(deadline) => deadline.at(),
        }
    }

    /// Runs `work` until the deadline.
    pub(crate) async fn limit<T>(&self, work: impl Future<Output = T>) -> Result<T, Elapsed> {
        match self {
            Self::Fixed(at) => timeout_at(*at, work).await,
            Self::Moving(deadline) => deadline.limit(work).await,
        }
    }
}

/// An idle timeout: whenever part of a body is transferred, the deadline is reset to the request's
/// initial time limit.
#[derive(Debug)]
pub struct MovingDeadline {
    at: Mutex<Instant>,
    patience: Duration,
    /// The deadline is never extended beyond this.
    latest: Option<Instant>,
}

impl MovingDeadline {
    /// Creates a deadline at `at`, which is never extended to more than `longest` from now.
    pub(crate) fn new(at: Instant, longest: Option<Duration>) -> Self {
        let now = Instant::now();
        let latest = longest.and_then(|longest| now.checked_add(longest));
        Self { at: Mutex::new(at), patience: at.saturating_duration_since(now), latest }
    }

    /// Creates an idle timeout of `patience`, with no limit on the total time.
    pub fn after(patience: Duration) -> Self {
        Self::new(Instant::now() + patience, None)
    }

    /// The deadline if there is no further progress.
    pub fn at(&self) -> Instant {
        *self.at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Extends the deadline after part of a body was transferred.
    pub fn put_off(&self) {
        let Some(next) = Instant::now().checked_add(self.patience) else { return };
        let next = self.latest.map_or(next, |latest| next.min(latest));
        let mut at = self.at.lock().unwrap_or_else(PoisonError::into_inner);
        *at = next.max(*at);
    }

    /// Runs `work` until the deadline, following its extensions.
    pub async fn limit<T>(&self, work: impl Future<Output = T>) -> Result<T, Elapsed> {
        let mut work = pin!(work);
        loop {
            let at = self.at();
            match timeout_at(at, &mut work).await {
                Err(_) if self.at() > at => {}
                outcome => return outcome,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The time in seconds until a transfer that makes progress every second times out.
    async fn lasts(longest: Option<Duration>) -> u64 {
        let begun = Instant::now();
        let deadline = MovingDeadline::new(begun + 3 * SECOND, longest);
        let moves = async {
            for _ in 0..20 {
                tokio::time::sleep(SECOND).await;
                deadline.put_off();
            }
            std::future::pending::<()>().await
        };
        deadline.limit(moves).await.unwrap_err();
        begun.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_streaming_call_is_not_cut_off_until_it_stalls_or_reaches_its_time_limit() {
        assert_eq!(lasts(None).await, 23);
        assert_eq!(lasts(Some(10 * SECOND)).await, 10);
        assert_eq!(lasts(Some(SECOND)).await, 3);
    }
}
