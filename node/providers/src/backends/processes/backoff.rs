//! The backoff before a failed process is restarted.

use std::time::Duration;

const FIRST: Duration = Duration::from_millis(100);
const LONGEST: Duration = Duration::from_secs(30);

/// A process that ran this long did not fail at startup, so it resets the backoff.
const STEADY: Duration = Duration::from_secs(60);

/// A delay that doubles with each failure.
#[derive(Debug)]
pub(super) struct Backoff {
    next: Duration,
}

impl Backoff {
    pub(crate) fn new() -> Self {
        Self { next: FIRST }
    }

    /// Returns the delay before restarting a process that ran for `ran`.
    pub(super) fn after(&mut self, ran: Duration) -> Duration {
        if ran >= STEADY {
            self.next = FIRST;
        }
        let wait = self.next;
        self.next = (wait * 2).min(LONGEST);
        wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_exits_increase_the_backoff_up_to_a_limit() {
        let mut backoff = Backoff::new();
        let waits: Vec<Duration> = (0..20).map(|_| backoff.after(Duration::ZERO)).collect();
        assert!(waits.is_sorted() && waits[0] == FIRST && waits[1] == FIRST * 2);
        assert_eq!(waits[19], LONGEST);
        assert_eq!(backoff.after(STEADY), FIRST);
    }
}
