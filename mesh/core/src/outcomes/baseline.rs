//! The usual share of failures of a handler, with which its next version is compared.

use std::time::Duration;

use super::{MIN_FAILURES, Tally};
use crate::time::Time;

/// Number of failures in a row that are an outage. A handler that always fails half of its calls hardly ever has as many.
const OUTAGE_FAILURES: u64 = 12;

/// Time from which [`MIN_FAILURES`] in a row are one too. With calls this rare, a broken version could otherwise hide behind
/// them for as long as it is judged.
pub(crate) const OUTAGE_TIME: Duration = Duration::from_secs(3600);

/// Number of calls from which the older half is forgotten.
const RECENT_CALLS: u64 = 200;

/// The last calls of a handler since its last outage, whose failures must not excuse those of a later version.
#[derive(Debug, Default)]
pub(crate) struct Baseline {
    calls: Tally,
    /// The start and the failures of the last samples, if most calls have failed in each.
    row: Option<(Time, u64)>,
}

impl Baseline {
    pub(crate) fn add(&mut self, now: Time, sample: Tally) {
        self.calls += sample;
        while self.calls.calls() > RECENT_CALLS {
            self.calls.successes /= 2;
            self.calls.failures /= 2;
        }

        if sample.failures <= sample.successes {
            self.row = None;
            return;
        }
        let (since, failures) = self.row.get_or_insert((now, 0));
        *failures = failures.saturating_add(sample.failures);
        let needed = if now.since(*since) >= OUTAGE_TIME { MIN_FAILURES } else { OUTAGE_FAILURES };
        if *failures >= needed {
            self.calls = Tally::default();
        }
    }

    /// The calls without the last row of failures, which may be the start of an outage.
    pub(crate) fn calls(&self) -> Tally {
        let in_row = self.row.map_or(0, |(_, failures)| failures);
        Tally { failures: self.calls.failures.saturating_sub(in_row), ..self.calls }
    }

    pub(super) fn ends_with_lone_failure(&self) -> bool {
        self.calls.successes > 0 && self.row.is_some_and(|(_, failures)| failures == 1)
    }
}
