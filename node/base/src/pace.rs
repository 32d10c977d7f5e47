//! Throttles reconciliation during bursts of changes.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// The pause after a run, as a multiple of the run's duration, up to a bound.
const REST_FACTOR: u32 = 30;
const MAX_REST: Duration = Duration::from_millis(100);

/// Throttles the runs of one task, which block the mesh thread.
pub struct Pace {
    rests_until: Instant,
}

impl Default for Pace {
    fn default() -> Self {
        Self::new()
    }
}

impl Pace {
    /// A throttle whose first run is immediate.
    pub fn new() -> Self {
        Self { rests_until: Instant::now() }
    }

    /// Runs `look` once the pause after the previous run is over.
    pub async fn run_throttled<T>(&mut self, look: impl FnOnce() -> T) -> T {
        if Instant::now() < self.rests_until {
            sleep_until(self.rests_until).await;
        }
        let begun = std::time::Instant::now();
        let seen = look();
        self.rests_until = Instant::now() + (begun.elapsed() * REST_FACTOR).min(MAX_REST);
        seen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_first_run_is_immediate_and_a_long_one_is_followed_by_the_maximum_pause() {
        let (mut pace, begun) = (Pace::new(), Instant::now());
        pace.run_throttled(|| std::thread::sleep(2 * MAX_REST / REST_FACTOR)).await;
        assert_eq!(begun.elapsed(), Duration::ZERO);
        assert_eq!(pace.run_throttled(|| begun.elapsed()).await, MAX_REST);
    }
}
