//! A histogram of call latencies with fixed buckets. Lock-free, because every call updates it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The upper bounds of the buckets, in microseconds. A call between two components takes tens of
/// microseconds, and one that waits for an external host takes seconds.
const LIMITS_MICROS: [u64; 16] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 5_000_000, 30_000_000,
];

/// A snapshot of call latencies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LatencyHistogram {
    /// The upper bound and the non-cumulative count of each bucket.
    pub buckets: Vec<(Duration, u64)>,
    /// The number of calls above the last bound.
    pub longer: u64,
    /// The total duration of all calls.
    pub sum: Duration,
}

impl LatencyHistogram {
    /// The total number of calls.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|(_, count)| count).sum::<u64>() + self.longer
    }
}

/// The live counters behind a [`LatencyHistogram`].
#[derive(Default)]
pub(super) struct Latencies {
    buckets: [AtomicU64; LIMITS_MICROS.len()],
    longer: AtomicU64,
    /// In nanoseconds, enough for six hundred years of calls.
    sum: AtomicU64,
}

impl Latencies {
    pub(super) fn add(&self, time: Duration) {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let place = LIMITS_MICROS.iter().position(|limit| nanos <= limit * 1000);
        let bucket = place.and_then(|place| self.buckets.get(place)).unwrap_or(&self.longer);
        bucket.fetch_add(1, Ordering::Relaxed);
        self.sum.fetch_add(nanos, Ordering::Relaxed);
    }

    pub(super) fn read(&self) -> LatencyHistogram {
        let counts = self.buckets.iter().map(|count| count.load(Ordering::Relaxed));
        LatencyHistogram {
            buckets: LIMITS_MICROS.into_iter().map(Duration::from_micros).zip(counts).collect(),
            longer: self.longer.load(Ordering::Relaxed),
            sum: Duration::from_nanos(self.sum.load(Ordering::Relaxed)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_in_the_smallest_bucket_that_it_fits_into() {
        let latencies = Latencies::default();
        for micros in [50, 51, 60_000_000] {
            latencies.add(Duration::from_micros(micros));
        }
        let read = latencies.read();
        assert_eq!(read.buckets[..2], [50, 100].map(|micros| (Duration::from_micros(micros), 1)));
        assert_eq!((read.longer, read.count()), (1, 3));
        assert_eq!(read.sum, Duration::from_micros(60_000_101));
    }
}
