//! A rate limiter for connections that are not admitted yet, by source address.
//!
//! Such a connection costs memory and a handshake, so there are only a few slots for them. To keep
//! one client from taking all slots, each address gets a few, and a token bucket limits how often
//! it may connect. An address is forgotten once it has been quiet long enough for its bucket to
//! refill.

use std::collections::BTreeMap;
use std::time::Duration;

use super::time::Time;
use super::token_bucket::{Rate, TokenBucket};

/// The limits for each address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Config {
    /// Maximum number of connections from one address that are not admitted yet.
    pub pending: usize,
    /// Maximum number of connections from one address in a burst.
    pub burst: u32,
    /// Minimum interval between connections after the burst.
    pub every: Duration,
    /// Maximum number of tracked addresses.
    pub addresses: usize,
}

impl Config {
    fn rate(&self) -> Rate {
        Rate { burst: self.burst, every: self.every }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self { pending: 16, burst: 128, every: Duration::from_millis(30), addresses: 4096 }
    }
}

/// Why a connection is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RateLimited {
    /// This address has too many pending connections.
    #[error("too many connections from this address are waiting for admission")]
    TooManyPending,
    /// This address connects too often.
    #[error("this address has exceeded its connection rate")]
    TooOften,
    /// Too many addresses connect.
    #[error("too many addresses are connecting at once")]
    Full,
}

#[derive(Debug, Default, Clone, Copy)]
struct Known {
    pending: usize,
    bucket: TokenBucket,
}

/// Counts connections by addresses of type `A`. Addresses that should share a limit must compare
/// equal.
#[derive(Debug)]
pub struct ConnectionRateLimiter<A> {
    config: Config,
    known: BTreeMap<A, Known>,
}

impl<A: Ord> ConnectionRateLimiter<A> {
    /// A limiter without connections.
    pub fn new(config: Config) -> Self {
        Self { config, known: BTreeMap::new() }
    }

    /// Checks whether a new connection from `address` may proceed. If so, the caller must later
    /// call [`ConnectionRateLimiter::done`].
    pub fn check(&mut self, now: Time, address: A) -> Result<(), RateLimited> {
        if !self.known.contains_key(&address) && self.known.len() >= self.config.addresses {
            self.known.retain(|_, known| known.pending > 0 || !known.bucket.is_full(now));
            if self.known.len() >= self.config.addresses {
                return Err(RateLimited::Full);
            }
        }
        let known = self.known.entry(address).or_default();
        if known.pending >= self.config.pending {
            return Err(RateLimited::TooManyPending);
        }
        if !known.bucket.allows(self.config.rate(), now) {
            return Err(RateLimited::TooOften);
        }
        known.bucket.spend(self.config.rate(), now);
        known.pending += 1;
        Ok(())
    }

    /// Whether a connection from `address` would be one too many, without counting it.
    pub fn is_limited(&self, now: Time, address: &A) -> bool {
        self.known.get(address).is_some_and(|known| !known.bucket.allows(self.config.rate(), now))
    }

    /// Releases the slot of a connection that was admitted or closed.
    pub fn done(&mut self, address: &A) {
        if let Some(known) = self.known.get_mut(address) {
            known.pending = known.pending.saturating_sub(1);
        }
    }

    /// Number of tracked addresses.
    pub fn len(&self) -> usize {
        self.known.len()
    }

    /// Whether no address is tracked.
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(millis: u64) -> Time {
        Time::since_start(Duration::from_millis(millis))
    }

    fn small() -> ConnectionRateLimiter<u8> {
        let every = Duration::from_millis(100);
        ConnectionRateLimiter::new(Config { pending: 2, burst: 4, every, addresses: 8 })
    }

    #[test]
    fn one_address_is_limited_in_pending_connections_and_in_rate() {
        let mut rate_limiter = small();
        assert_eq!(rate_limiter.check(at(0), 1), Ok(()));
        assert_eq!(rate_limiter.check(at(0), 1), Ok(()));
        assert_eq!(rate_limiter.check(at(0), 1), Err(RateLimited::TooManyPending));
        assert_eq!(rate_limiter.check(at(0), 2), Ok(()));
        rate_limiter.done(&1);
        assert_eq!(rate_limiter.check(at(0), 1), Ok(()));
        rate_limiter.done(&1);
        rate_limiter.done(&1);
        assert_eq!(rate_limiter.check(at(0), 1), Ok(()));
        rate_limiter.done(&1);
        assert_eq!(rate_limiter.check(at(0), 1), Err(RateLimited::TooOften));
        assert_eq!(rate_limiter.check(at(100), 1), Ok(()));
    }

    proptest! {
        #[test]
        fn state_stays_bounded_and_limits_expire(
            connections in prop::collection::vec((0u8..20, 0u64..50, any::<bool>()), 1..400),
        ) {
            let mut rate_limiter = small();
            let mut pending = BTreeMap::<u8, usize>::new();
            let mut now = 0;
            for (from, later, ends) in connections {
                now += later;
                let barred = rate_limiter.is_limited(at(now), &from);
                let checked = rate_limiter.check(at(now), from);
                match checked {
                    Ok(()) => *pending.entry(from).or_default() += 1,
                    Err(RateLimited::TooOften) => prop_assert!(barred),
                    Err(RateLimited::TooManyPending | RateLimited::Full) => {}
                }
                prop_assert!(!(barred && checked.is_ok()));
                if ends && pending.get(&from).is_some_and(|count| *count > 0) {
                    rate_limiter.done(&from);
                    *pending.entry(from).or_default() -= 1;
                }
                prop_assert!(rate_limiter.len() <= 8);
                prop_assert!(pending.values().all(|count| *count <= 2));
            }
            for (from, count) in pending {
                (0..count).for_each(|_| rate_limiter.done(&from));
            }
            prop_assert_eq!(rate_limiter.check(at(now + 1000), 200), Ok(()));
        }
    }
}
