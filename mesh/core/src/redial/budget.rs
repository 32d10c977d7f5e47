//! Limits the rate of dials. The limit of concurrent attempts does not, if they end quickly.

use std::time::Duration;

use crate::time::Time;

/// Number of attempts that may begin without a pause. A node that joins a large cell needs them.
const BURST: u32 = 256;

/// Minimum interval between attempts after the burst: 50 a second.
const INTERVAL: Duration = Duration::from_millis(20);

/// A token bucket for attempts.
#[derive(Debug, Default)]
pub(crate) struct DialBudget {
    /// The time at which the bucket is full again.
    full_at: Time,
}

impl DialBudget {
    /// The earliest time of the next attempt.
    pub(crate) fn allowed_at(&self) -> Time {
        Time::since_start(self.full_at.elapsed().saturating_sub(INTERVAL * (BURST - 1)))
    }

    /// Whether an attempt may begin.
    pub(crate) fn allows(&self, now: Time) -> bool {
        self.allowed_at() <= now
    }

    /// Pays for an attempt.
    pub(crate) fn spend(&mut self, now: Time) {
        self.full_at = self.full_at.max(now).plus(INTERVAL);
    }
}
