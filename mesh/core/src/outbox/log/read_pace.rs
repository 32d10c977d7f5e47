//! Decides how soon a log reads new rows again. The commits of that time share one read, one delivery and one deletion.

use std::time::Duration;

use crate::time::Time;

/// The interval on a line that costs nothing.
const INTERVAL: Duration = Duration::from_millis(10);

/// The intervals if each read sends a batch to a tiebreaker over a metered line: after a pause, and in a lasting stream.
const FIRST_METERED_INTERVAL: Duration = Duration::from_secs(1);
const LAST_METERED_INTERVAL: Duration = Duration::from_secs(3);

/// The growth of the interval with each read of a stream. A short burst thus delays little that follows.
const STEP: Duration = Duration::from_millis(250);

/// A read belongs to a stream if it comes at most this long after it was allowed.
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// The pace of one database's reads. A commit that follows a pause is read at once.
#[derive(Debug, Default)]
pub struct ReadPace {
    interval: Duration,
    next_read: Time,
}

impl ReadPace {
    /// Notes a read, and returns the time until the next one may begin.
    pub fn handle_read(&mut self, now: Time, is_metered: bool) -> Duration {
        let is_stream = now <= self.next_read.plus(MAX_PAUSE);
        self.interval = match (is_metered, is_stream) {
            (false, _) => INTERVAL,
            (true, false) => FIRST_METERED_INTERVAL,
            (true, true) => {
                (self.interval + STEP).clamp(FIRST_METERED_INTERVAL, LAST_METERED_INTERVAL)
            }
        };
        self.next_read = now.plus(self.interval);
        self.interval
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn only_a_lasting_stream_on_a_metered_line_is_read_rarely(
            reads in prop::collection::vec((prop_oneof![9 => 0..250_u64, 1 => 251..9000_u64], prop::bool::weighted(0.95)), 1..60),
        ) {
            let mut pace = ReadPace::default();
            let mut now = Time::ZERO;
            let mut streak = 0;
            for (pause, is_metered) in reads {
                now = now.plus(Duration::from_millis(pause));
                streak = if pause > 250 { 0 } else { streak };
                let expected = if is_metered { (1000 + 250 * streak).min(3000) } else { 10 };
                let interval = pace.handle_read(now, is_metered);

                prop_assert_eq!(interval, Duration::from_millis(expected));
                streak = if is_metered { streak + 1 } else { 0 };
                now = now.plus(interval);
            }
        }
    }
}
