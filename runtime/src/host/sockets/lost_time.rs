//! The part of a service's run that says nothing about its stability.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The time that an instance has spent in attempts that failed. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct LostTime(Arc<Mutex<Tally>>);

#[derive(Default)]
struct Tally {
    total: Duration,
    /// The end of the last attempt, so that concurrent ones count once.
    until: Option<Instant>,
}

impl LostTime {
    /// Adds an attempt that has just failed.
    pub(crate) fn add(&self, begun: Instant, now: Instant) {
        let mut tally = self.tally();
        let from = tally.until.replace(now).map_or(begun, |until| until.max(begun));
        tally.total += now.saturating_duration_since(from);
    }

    pub(crate) fn total(&self) -> Duration {
        self.tally().total
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_attempts_count_once_and_the_time_between_attempts_not_at_all() {
        let (lost, start) = (LostTime::default(), Instant::now());
        for (begun, failed) in [(0, 10), (5, 15), (100, 101)] {
            lost.add(start + Duration::from_secs(begun), start + Duration::from_secs(failed));
        }
        assert_eq!(lost.total(), Duration::from_secs(16));
    }
}
