//! A token bucket, which allows a burst of events and then a steady rate (the leaky bucket as a meter, ITU-T I.371).

use std::time::Duration;

use crate::time::Time;

/// The size of a bucket, and the speed at which it refills.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rate {
    /// Number of tokens in a full bucket.
    pub(crate) burst: u32,
    /// Time in which the bucket gains one token.
    pub(crate) every: Duration,
}

/// The state of one bucket, which is full at first. All its calls must get the same [`Rate`].
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct TokenBucket {
    full_at: Time,
}

impl TokenBucket {
    /// The time from which it has this many tokens.
    pub(crate) fn available_at(&self, rate: Rate, tokens: u32) -> Time {
        let Some(spare) = rate.burst.checked_sub(tokens) else { return Time::NEVER };
        Time::since_start(self.full_at.elapsed().saturating_sub(rate.every * spare))
    }

    /// Whether it has a token.
    pub(crate) fn allows(&self, rate: Rate, now: Time) -> bool {
        self.available_at(rate, 1) <= now
    }

    /// Takes a token. An empty bucket stays empty, and runs up no debt.
    pub(crate) fn spend(&mut self, rate: Rate, now: Time) {
        let empty = now.plus(rate.every * rate.burst);
        self.full_at = self.full_at.max(now).plus(rate.every).min(empty);
    }

    /// Whether it has regained all tokens.
    pub(crate) fn is_full(&self, now: Time) -> bool {
        self.full_at <= now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_allows_its_burst_and_then_its_rate_without_debt() {
        let rate = Rate { burst: 3, every: Duration::from_secs(10) };
        let at = |seconds| Time::since_start(Duration::from_secs(seconds));
        let mut bucket = TokenBucket::default();

        for is_allowed in [true, true, true, false, false] {
            assert_eq!(bucket.allows(rate, at(100)), is_allowed);
            bucket.spend(rate, at(100));
        }

        let times = [1, 2, 3, 4].map(|tokens| bucket.available_at(rate, tokens));
        assert_eq!(times, [at(110), at(120), at(130), Time::NEVER]);
        assert_eq!([129, 130].map(|now| bucket.is_full(at(now))), [false, true]);
    }
}
