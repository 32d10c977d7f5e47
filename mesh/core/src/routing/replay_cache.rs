//! Replay protection for operators' signed calls: each is accepted once.
//!
//! An operator has no connection and no sequence numbers, since each `wattle call` is a separate
//! process. So a call carries a random nonce, which the callee's node remembers for as long as the
//! signature is valid. Calls that were signed before the node started are refused, so that nothing
//! is accepted twice across a restart.
//!
//! Bounds: [`MAX`] calls in all and [`MAX_OF_ONE`] of one operator. Beyond that, calls are refused
//! until older ones have expired; nothing is evicted to make room.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::OperatorKey;
use wattle_contracts::trust::UnixMillis;

use super::replay_window::{MAX_AGE, ReplayRefusal};

/// Maximum number of remembered calls.
pub const MAX: usize = 1 << 18;

/// Maximum number of remembered calls of one operator.
pub const MAX_OF_ONE: usize = 1 << 16;

/// One in this many slots may keep an expired call. Forgetting a call refuses all that are signed
/// earlier, so the calls of a clock that was ahead are kept for as long as possible.
const EXPIRED_FRACTION: usize = 64;

/// The calls that were accepted.
#[derive(Debug)]
pub struct ReplayCache {
    /// The node's start. Calls that were signed earlier are refused.
    started: UnixMillis,
    /// Calls that were signed earlier may have been forgotten, and are refused.
    since: UnixMillis,
    taken: BTreeSet<(UnixMillis, OperatorKey, [u8; 16])>,
    of: BTreeMap<OperatorKey, usize>,
    max: usize,
    max_of_one: usize,
}

impl ReplayCache {
    /// A cache that remembers the calls signed from `since` on.
    pub fn new(since: UnixMillis) -> Self {
        Self::bounded(since, MAX, MAX_OF_ONE)
    }

    fn bounded(started: UnixMillis, max: usize, max_of_one: usize) -> Self {
        let since = UnixMillis(0);
        Self { started, since, taken: BTreeSet::new(), of: BTreeMap::new(), max, max_of_one }
    }

    /// Sets the time of the node's start, by the clock as it is now: it may have been wrong then.
    pub fn set_start(&mut self, started: UnixMillis) {
        self.started = started;
    }

    /// Accepts, at `now`, the call that `key` signed at `at` with this nonce.
    pub fn take(
        &mut self,
        now: UnixMillis,
        key: OperatorKey,
        at: UnixMillis,
        nonce: [u8; 16],
    ) -> Result<(), ReplayRefusal> {
        ReplayRefusal::check_age(now, at)?;
        if at < self.since.max(self.started) {
            return Err(ReplayRefusal::BeforeStart);
        }
        self.forget(now);
        let call = (at, key, nonce);
        if self.taken.contains(&call) {
            return Err(ReplayRefusal::Repeated);
        }
        if self.taken.len() >= self.max || self.of.get(&key).is_some_and(|n| *n >= self.max_of_one)
        {
            return Err(ReplayRefusal::TooMany);
        }
        self.taken.insert(call);
        *self.of.entry(key).or_default() += 1;
        Ok(())
    }

    /// Forgets the calls that are too old to be accepted. They stay refused even if the clock is
    /// set back later.
    fn forget(&mut self, now: UnixMillis) {
        while let Some((at, key, _)) = self.taken.first().copied()
            && at.plus(MAX_AGE) < now
            && self.taken.len() > self.max / EXPIRED_FRACTION
        {
            self.taken.pop_first();
            self.since = self.since.max(UnixMillis(at.0.saturating_add(1)));
            if let Some(count) = self.of.get_mut(&key) {
                *count = count.saturating_sub(1);
                if *count == 0 {
                    self.of.remove(&key);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use proptest::prelude::*;

    use super::*;

    const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

    fn person(byte: u8) -> OperatorKey {
        OperatorKey::from_bytes([byte; 32])
    }

    fn minutes(count: u64) -> UnixMillis {
        UnixMillis(NOW.0 + count * 60_000)
    }

    #[test]
    fn a_call_signed_before_startup_or_too_long_ago_is_refused() {
        let mut once = ReplayCache::new(NOW);
        once.take(minutes(1), person(1), NOW, [1; 16]).unwrap();
        let again = once.take(minutes(1), person(1), NOW, [1; 16]);
        assert_eq!(again, Err(ReplayRefusal::Repeated));
        let before = UnixMillis(NOW.0 - 1);
        assert_eq!(once.take(NOW, person(1), before, [2; 16]), Err(ReplayRefusal::BeforeStart));
        let old = once.take(minutes(16), person(1), NOW, [2; 16]);
        assert!(matches!(old, Err(ReplayRefusal::Old(_))), "{old:?}");
        let ahead = once.take(NOW, person(1), minutes(16), [2; 16]);
        assert!(matches!(ahead, Err(ReplayRefusal::Ahead(_))), "{ahead:?}");
    }

    #[test]
    fn one_operator_cannot_fill_the_cache_or_evict_entries_of_another() {
        let mut once = ReplayCache::bounded(NOW, 5, 3);
        for nonce in 0..3 {
            once.take(NOW, person(1), NOW, [nonce; 16]).unwrap();
        }
        assert_eq!(once.take(NOW, person(1), NOW, [9; 16]), Err(ReplayRefusal::TooMany));
        once.take(NOW, person(2), NOW, [0; 16]).unwrap();
        once.take(NOW, person(3), NOW, [0; 16]).unwrap();
        assert_eq!(once.take(NOW, person(4), NOW, [0; 16]), Err(ReplayRefusal::TooMany));
        assert_eq!(once.take(NOW, person(1), NOW, [0; 16]), Err(ReplayRefusal::Repeated));
        once.take(minutes(16), person(4), minutes(16), [0; 16]).unwrap();
        assert_eq!((once.taken.len(), once.of.len()), (1, 1));
    }

    #[test]
    fn calls_are_accepted_again_once_a_fast_clock_is_corrected() {
        let mut once = ReplayCache::new(minutes(120));
        for at in [minutes(120), minutes(140)] {
            once.take(at, person(1), at, [1; 16]).unwrap();
        }
        once.set_start(NOW);
        once.take(minutes(21), person(1), minutes(21), [2; 16]).unwrap();
        let again = once.take(minutes(120), person(1), minutes(120), [1; 16]);
        assert_eq!(again, Err(ReplayRefusal::Repeated));
    }

    proptest! {
        #[test]
        fn no_call_is_accepted_twice_whatever_the_clock_does(
            calls in prop::collection::vec((0u8..3, 0u8..4, 0u64..40, 0u64..40), 1..200),
        ) {
            let (mut once, mut known) = (ReplayCache::bounded(NOW, 20, 10), HashSet::new());
            for (who, nonce, at, now) in calls {
                let call = (who, nonce, at);
                if once.take(minutes(now), person(who), minutes(at), [nonce; 16]).is_ok() {
                    prop_assert!(known.insert(call), "{:?} was taken twice", call);
                }
                prop_assert!(once.taken.len() <= 20);
                prop_assert!(once.of.values().all(|count| (1..=10).contains(count)));
                prop_assert_eq!(once.of.values().sum::<usize>(), once.taken.len());
            }
        }
    }
}
