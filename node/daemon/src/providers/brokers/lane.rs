//! Flow control of a broker's live messages for one group: they start in order, as many at once as the subscriber accepts.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// Number of messages in flight: at first, and at most.
const FIRST_WINDOW: usize = 16;
const MAX_WINDOW: usize = 256;
/// Pause after a refusal while no message is in flight.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Time after a refusal during which the window does not grow.
const HOLD_TIME: Duration = Duration::from_secs(1);
/// Time for which a subscriber may accept nothing before its live messages are dropped. They would otherwise hold up
/// all other messages of the provider, and arrive long after they were current.
const MAX_STALL: Duration = Duration::from_secs(30);

/// The queue of one group. Messages are numbered in their order of arrival.
pub(super) struct Lane<T> {
    waiting: BTreeMap<u64, T>,
    in_flight: usize,
    window: usize,
    last_refusal: Option<Instant>,
    /// The start of an unbroken series of refusals with nothing in flight.
    stalled_since: Option<Instant>,
}

impl<T> Default for Lane<T> {
    fn default() -> Self {
        Self {
            waiting: BTreeMap::new(),
            in_flight: 0,
            window: FIRST_WINDOW,
            last_refusal: None,
            stalled_since: None,
        }
    }
}

impl<T> Lane<T> {
    pub(super) fn push(&mut self, number: u64, message: T) {
        self.waiting.insert(number, message);
    }

    /// The next message to offer, if one may start now.
    pub(super) fn start(&mut self, now: Instant) -> Option<(u64, T)> {
        if self.in_flight >= self.window || self.retry_at().is_some_and(|at| now < at) {
            return None;
        }
        let next = self.waiting.pop_first()?;
        self.in_flight += 1;
        Some(next)
    }

    /// The time of the next offer to a stalled subscriber, if messages wait for it.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        let is_paused = self.in_flight == 0 && !self.waiting.is_empty();
        self.stalled_since.and(self.last_refusal).filter(|_| is_paused).map(|at| at + RETRY_DELAY)
    }

    /// The subscriber has accepted a message, and is done with it.
    pub(super) fn finished(&mut self, now: Instant) {
        self.in_flight -= 1;
        self.stalled_since = None;
        if self.last_refusal.is_none_or(|at| now >= at + HOLD_TIME) {
            self.window = (self.window + 1).min(MAX_WINDOW);
        }
    }

    /// The subscriber has not accepted `message`. Returns the messages to drop. The time for which it `is_starting` does
    /// not count as a stall, since compiling may take minutes.
    pub(super) fn refused(
        &mut self,
        now: Instant,
        (number, message): (u64, T),
        is_starting: bool,
    ) -> Vec<T> {
        self.in_flight -= 1;
        self.window = self.in_flight.max(1);
        self.waiting.insert(number, message);
        let is_new = self.last_refusal.replace(now).is_none_or(|at| now >= at + MAX_STALL);
        if is_new || is_starting {
            self.stalled_since = None;
        }
        if self.in_flight > 0 || now < *self.stalled_since.get_or_insert(now) + MAX_STALL {
            return Vec::new();
        }
        std::mem::take(&mut self.waiting).into_values().collect()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight == 0 && self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Offers to a subscriber that refuses everything, from `now` for `time`. Returns the dropped messages.
    fn refuse(
        lane: &mut Lane<u64>,
        now: &mut Instant,
        time: Duration,
        is_starting: bool,
    ) -> Vec<u64> {
        let (end, mut dropped) = (*now + time, Vec::new());
        while *now < end {
            while let Some(next) = lane.start(*now) {
                dropped.extend(lane.refused(*now, next, is_starting));
            }
            *now += RETRY_DELAY;
        }
        dropped
    }

    #[test]
    fn messages_are_dropped_only_after_a_stall_of_a_subscriber_that_is_not_starting() {
        let (mut lane, mut now) = (Lane::default(), Instant::now());
        (0..3).for_each(|number| lane.push(number, number));
        assert!(refuse(&mut lane, &mut now, 3 * MAX_STALL, true).is_empty());
        assert!(refuse(&mut lane, &mut now, MAX_STALL / 2, false).is_empty());
        assert_eq!(refuse(&mut lane, &mut now, MAX_STALL, false), [0, 1, 2]);
        // While the stall lasts, further messages hold up nothing.
        lane.push(3, 3);
        assert_eq!(refuse(&mut lane, &mut now, 2 * RETRY_DELAY, false), [3]);
        now += MAX_STALL;
        lane.push(4, 4);
        assert!(refuse(&mut lane, &mut now, MAX_STALL / 2, false).is_empty());
    }

    proptest! {
        #[test]
        fn a_busy_subscriber_gets_every_message_once_and_in_order(
            count in 1..600_u64,
            concurrency in 1..40_usize,
            millis in 1..5_000_u64,
        ) {
            let (mut lane, mut now) = (Lane::default(), Instant::now());
            (0..count).for_each(|number| lane.push(number, number));
            let (mut running, mut accepted) = (0, Vec::new());
            while !lane.is_idle() {
                let offered: Vec<_> = std::iter::from_fn(|| lane.start(now)).collect();
                for next in offered {
                    if running < concurrency {
                        running += 1;
                        accepted.push(next.1);
                    } else {
                        prop_assert!(lane.refused(now, next, false).is_empty());
                    }
                }
                now += Duration::from_millis(millis);
                running -= 1;
                lane.finished(now);
            }
            prop_assert!(accepted.into_iter().eq(0..count));
        }
    }
}
