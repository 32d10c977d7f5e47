//! The calls of one handler since this node last switched versions, and what they show.

use std::time::Duration;

use crate::outcomes::{Baseline, Tally};
use crate::time::Time;

/// Number of failures, beyond those that the previous version's record explains, that show a regression.
const MIN_FAILURES: u64 = 3;

/// Number of failures of the previous version that show that it fails too.
const MIN_SHARED_FAILURES: u64 = 2;

/// The percentage of calls that may fail, unless the app sets a limit.
pub(super) const DEFAULT_TOLERANCE: u8 = 25;

/// Time for which the failures must last, so that a busy handler is not judged by one bad moment.
pub(super) const MIN_FAILING_TIME: Duration = Duration::from_secs(2);

/// The calls of one handler in one version.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    pub(super) tally: Tally,
    /// The latest sample with any calls.
    latest: Tally,
    record: Baseline,
    /// The number of successes since the last failure.
    unbroken: u64,
    /// The times of the first and the last failure.
    pub(super) failed: Option<(Time, Time)>,
}

impl Evidence {
    pub(super) fn add(&mut self, now: Time, sample: Tally) {
        if sample.calls() == 0 {
            return;
        }

        self.tally += sample;
        self.latest = sample;
        self.record.add(now, sample);

        if sample.failures == 0 {
            self.unbroken = self.unbroken.saturating_add(sample.successes);
        } else {
            self.unbroken = 0;
            self.failed = Some((self.failed.map_or(now, |(first, _)| first), now));
        }
    }

    /// The calls with which the next version is compared.
    pub(super) fn record(&self) -> Tally {
        self.record.calls()
    }

    /// Whether it still fails more than `tolerance` percent of its calls, however few they are.
    fn is_suspect(&self, tolerance: u8) -> bool {
        exceeds(self.tally, tolerance) && exceeds(self.latest, tolerance)
    }

    /// Whether it fails too often for a handler that had the record `before`.
    pub(super) fn is_worse_than(&self, before: Tally, tolerance: u8) -> bool {
        let by_chance =
            self.tally.calls().saturating_mul(excused(before)).div_ceil(before.calls().max(1));
        self.is_suspect(tolerance) && self.tally.failures >= by_chance.saturating_add(MIN_FAILURES)
    }

    /// Whether it will [be worse](Self::is_worse_than) if it goes on like this.
    pub(super) fn tends_to_be_worse_than(&self, before: Tally, tolerance: u8) -> bool {
        let is_above_chance = self.tally.failures.saturating_mul(before.calls().max(1))
            > self.tally.calls().saturating_mul(excused(before));
        self.is_suspect(tolerance) && self.tally.failures >= MIN_FAILURES && is_above_chance
    }

    /// Whether it [tends to be worse](Self::tends_to_be_worse_than), or is failing and has had too few calls to tell.
    pub(super) fn may_be_worse_than(&self, before: Tally, tolerance: u8) -> bool {
        (self.is_suspect(tolerance) && self.tally.failures < MIN_FAILURES)
            || self.tends_to_be_worse_than(before, tolerance)
    }

    /// Whether the previous version, whose calls these are, fails too.
    pub(super) fn fails_too(&self, tolerance: u8) -> bool {
        self.is_suspect(tolerance) && self.tally.failures >= MIN_SHARED_FAILURES
    }

    /// Whether it has had `needed` successes, in a row or with few failures.
    pub(super) fn has_succeeded(&self, needed: u64, tolerance: u8) -> bool {
        self.unbroken >= needed
            || (self.tally.successes >= needed && !exceeds(self.tally, tolerance))
    }

    /// Whether its last call has succeeded.
    pub(super) fn has_just_succeeded(&self) -> bool {
        self.unbroken > 0
    }
}

/// Whether `record` has more failures than chance and `tolerance` explain.
pub(super) fn is_unreliable(record: Tally, tolerance: u8) -> bool {
    record.failures >= MIN_FAILURES && exceeds(record, tolerance)
}

/// Whether `record` excuses a larger share of failures than `other`. A larger share of its own is not enough, because a
/// short record is rounded down.
pub(super) fn excuses_more(record: Tally, other: Tally) -> bool {
    excused(record).saturating_mul(other.calls()) > excused(other).saturating_mul(record.calls())
}

/// The failures among the calls of `record` that are taken for chance: twice its own, but at most half of its successes are
/// added.
fn excused(record: Tally) -> u64 {
    record.failures.saturating_add(record.failures.min(record.successes / 2))
}

fn exceeds(tally: Tally, percent: u8) -> bool {
    tally.failures.saturating_mul(100) > tally.calls().saturating_mul(percent.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_excuses_more_never_makes_calls_look_worse() {
        let tally = |(failures, successes)| Tally { successes, failures, repeats: 0 };
        let short = (0..6).flat_map(|failures| (1..6).map(move |successes| (failures, successes)));
        let records: Vec<Tally> = short.chain([(80, 120), (1, 200)]).map(tally).collect();
        assert!(excuses_more(tally((2, 3)), tally((1, 200))));

        let mut evidence = Evidence::default();
        for _ in 0..20 {
            evidence.add(Time::ZERO, Tally::of(false));
            for &latest in &records {
                for &all in records.iter().filter(|all| excuses_more(latest, **all)) {
                    let is_worse = |before| evidence.is_worse_than(before, DEFAULT_TOLERANCE);
                    assert!(is_worse(all) || !is_worse(latest), "{latest:?}, {all:?}");
                }
            }
        }
    }
}
