//! The smoothed load of a component on its node. Calls come and go within milliseconds, but
//! replicas don't.

use std::time::Duration;

use crate::time::Time;

/// Time constant of the smoothing.
const SMOOTHING: Duration = Duration::from_secs(5);

/// Time without calls after which a component is idle, however short its calls are.
const IDLE_AFTER: Duration = Duration::from_secs(10);

/// The value of the mean at full concurrency.
const FULL: u64 = 1_000_000;

/// The call counters of a component at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sample {
    /// Calls under way.
    pub calls: u32,
    /// Maximum number of concurrent calls.
    pub capacity: u32,
    /// Calls that it has begun so far.
    pub begun: u64,
    /// Calls that it has refused so far because it was at capacity.
    pub refused: u64,
}

/// Measures one component.
#[derive(Debug, Clone, Default)]
pub struct Meter {
    last: Option<(Time, Sample)>,
    called: Option<Time>,
    /// The mean load, in millionths of its capacity.
    mean: u64,
}

impl Meter {
    /// Adds a sample. The time since the previous sample counts at the new sample's level.
    pub fn handle(&mut self, now: Time, sample: Sample) {
        let (at, before) = self.last.unwrap_or((now, Sample { begun: 0, ..sample }));
        self.last = Some((now, sample));
        if sample.calls > 0 || sample.begun != before.begun {
            self.called = Some(now);
        }
        let mut level = u64::from(sample.calls) * FULL / u64::from(sample.capacity.max(1));
        if sample.refused > before.refused {
            // It was full in the meantime, whatever it is now.
            level = level.max(FULL);
        }
        let smoothing = SMOOTHING.as_micros();
        let weight = now.since(at).as_micros().min(smoothing);
        let mean = u128::from(self.mean) * (smoothing - weight) + u128::from(level) * weight;
        self.mean = u64::try_from(mean / smoothing).unwrap_or(u64::MAX);
    }

    /// The load in percent of its capacity. It exceeds 100 if more calls are in flight than that,
    /// and is 0 only if there were no recent calls.
    pub fn percent(&self, now: Time) -> u32 {
        let percent = u32::try_from((self.mean + FULL / 200) / (FULL / 100)).unwrap_or(u32::MAX);
        let is_idle = self.called.is_none_or(|at| now.since(at) >= IDLE_AFTER);
        percent.max(u32::from(!is_idle))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples every 200 ms, beginning at `from`.
    fn feed(meter: &mut Meter, from: u64, seconds: u64, sample: impl Fn(u64) -> Sample) -> Time {
        let mut now = Time::ZERO;
        for tick in 0..=seconds * 5 {
            now = Time::since_start(Duration::from_millis(from * 1000 + tick * 200));
            meter.handle(now, sample(tick));
        }
        now
    }

    #[test]
    fn the_mean_follows_the_load_within_seconds_and_a_moment_changes_little() {
        let mut meter = Meter::default();
        let busy = |calls| move |_| Sample { calls, capacity: 4, ..Sample::default() };
        let now = feed(&mut meter, 0, 30, busy(2));
        assert_eq!(meter.percent(now), 50);
        let now = feed(&mut meter, 31, 0, busy(4));
        assert!((50..65).contains(&meter.percent(now)), "{}", meter.percent(now));
        let now = feed(&mut meter, 32, 30, busy(4));
        assert_eq!(meter.percent(now), 100);
        let now = feed(&mut meter, 63, 60, busy(0));
        assert_eq!(meter.percent(now), 0);
    }

    #[test]
    fn a_component_that_refuses_calls_is_full_between_the_samples() {
        let mut meter = Meter::default();
        let refuses =
            |tick| Sample { capacity: 1, begun: tick, refused: tick, ..Sample::default() };
        let now = feed(&mut meter, 0, 30, refuses);
        assert!(meter.percent(now) >= 99, "{}", meter.percent(now));
    }

    #[test]
    fn a_component_whose_calls_are_too_short_to_be_seen_is_not_idle_until_they_end() {
        let mut meter = Meter::default();
        let now = feed(&mut meter, 0, 30, |tick| Sample {
            capacity: 256,
            begun: tick / 25,
            ..Sample::default()
        });
        assert_eq!(meter.percent(now), 1);
        let idle = Sample { capacity: 256, begun: 6, ..Sample::default() };
        let now = feed(&mut meter, 31, 20, |_| idle);
        assert_eq!(meter.percent(now), 0);
    }
}
