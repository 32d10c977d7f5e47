//! The hybrid logical clock by which records are ordered (Kulkarni, Demirbas, Madappa, Avva and
//! Leone, "Logical Physical Clocks", 2014).
//!
//! A reading stays close to the wall clock, and a record is always after the one that it replaces. So
//! a change that was made knowing another one wins over it, whatever the wall clocks say.
//!
//! Unlike the paper's, this clock never runs more than [`MAX_AHEAD`] ahead of the wall clock. Otherwise one
//! node with its clock set to 2100 would drag all others there for good. Only the keys that were written
//! with such a date keep it ([`Clock::after_record`]).

mod agreed;
mod others;

use std::time::Duration;

pub use agreed::AgreedTime;
pub use others::{ClockOff, OtherClocks, WrongClock};
use wattle_contracts::record::Hlc;
use wattle_contracts::trust::UnixMillis;

/// Maximum lead of another node's reading over this node's wall clock. A minute is far more than
/// clocks differ under NTP, and short enough that a mistake passes soon.
pub const MAX_AHEAD: Duration = Duration::from_secs(60);

/// A reading from too far in the future.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("its clock is {by:?} ahead of this node's, where at most {MAX_AHEAD:?} are allowed")]
pub struct TooFarAhead {
    /// Its lead over this node's wall clock.
    pub by: Duration,
}

/// One node's hybrid logical clock.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    last: Hlc,
}

impl Clock {
    /// A clock that continues after `highest`, the highest reading in the node's store.
    pub fn after(highest: Option<Hlc>) -> Self {
        let last = highest.filter(|reading| !reading.has_time_in_counter());
        Self { last: last.unwrap_or_default() }
    }

    /// A new reading: after every earlier one and everything observed, unless the wall clock was set back by more than
    /// [`MAX_AHEAD`].
    pub fn now(&mut self, wall: UnixMillis) -> Hlc {
        self.last = if wall.0 > self.last.millis || check(wall, self.last).is_err() {
            Hlc { millis: wall.0, counter: 0 }
        } else {
            next(self.last)
        };
        self.last
    }

    /// The reading for a record that replaces one dated `previous`. If that date is in the future it is kept, and the
    /// counter takes the wall clock: concurrent changes of the key are still ordered by time.
    pub fn after_record(&mut self, wall: UnixMillis, previous: Option<Hlc>) -> Hlc {
        let reading = self.now(wall);
        let Some(previous) = previous.filter(|previous| *previous >= reading) else {
            return reading;
        };
        let mut reading = next(previous);
        if check(wall, previous).is_err() || previous.has_time_in_counter() {
            reading.counter = reading.counter.max(u32::try_from(wall.0 / 1000).unwrap_or(0));
        }
        reading
    }

    /// Observes a record's reading. Later readings are after it, unless it is too far ahead.
    pub fn observe(&mut self, wall: UnixMillis, reading: Hlc) {
        if check(wall, reading).is_ok() && !reading.has_time_in_counter() {
            self.last = self.last.max(reading);
        }
    }
}

/// Whether `reading` is no further ahead than [`Clock::after_record`] goes from `previous`.
pub fn is_within_a_step(previous: Hlc, reading: Hlc) -> bool {
    reading.millis <= next(previous).millis
}

/// Checks that `reading` is not too far ahead of `wall`.
pub fn check(wall: UnixMillis, reading: Hlc) -> Result<(), TooFarAhead> {
    let by = Duration::from_millis(reading.millis.saturating_sub(wall.0));
    if by > MAX_AHEAD { Err(TooFarAhead { by }) } else { Ok(()) }
}

fn next(reading: Hlc) -> Hlc {
    match reading.counter.checked_add(1) {
        Some(counter) => Hlc { counter, ..reading },
        None => Hlc { millis: reading.millis.saturating_add(1), counter: 0 },
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_timestamp_from_the_far_future_does_not_advance_the_clock() {
        let mut clock = Clock::after(None);
        let wall = UnixMillis(1_000_000);
        let far = Hlc { millis: 1_000_000 + 60_001, counter: 0 };
        let by = Duration::from_millis(60_001);
        assert_eq!(check(wall, far), Err(TooFarAhead { by }));
        clock.observe(wall, far);
        assert_eq!(clock.now(wall), Hlc { millis: 1_000_000, counter: 0 });
        let near = Hlc { millis: 1_000_000 + 60_000, counter: 7 };
        clock.observe(wall, near);
        assert_eq!(clock.now(wall), Hlc { millis: near.millis, counter: 8 });
    }

    #[test]
    fn a_full_counter_carries_over() {
        let full = Hlc { millis: 5, counter: u32::MAX };
        assert_eq!(next(full), Hlc { millis: 6, counter: 0 });
    }

    #[test]
    fn a_key_with_a_future_date_keeps_it_and_no_other_key_gets_it() {
        let (wall, future) = (UnixMillis(1_800_000_000_000), UnixMillis(4_000_000_000_000));
        let mut clock = Clock::after(None);
        let first = clock.after_record(future, None);
        let second = clock.after_record(wall, Some(first));
        assert_eq!((second.millis, second.written()), (future.0, wall));
        assert_eq!(clock.after_record(wall, None).millis, wall.0);
        // Of two nodes that replace it without knowing of each other, the later one wins.
        let later = wall.plus(Duration::from_secs(1));
        assert!(Clock::after(None).after_record(later, Some(first)) > second);
    }

    proptest! {
        #[test]
        fn a_record_follows_the_one_that_it_replaces_whatever_the_wall_clock_does(
            start in prop::option::of((0u64..10_000, any::<u32>())),
            steps in prop::collection::vec((0u8..3, 0u64..200_000, 0u64..200_000, any::<u32>()), 1..100),
        ) {
            let mut clock = Clock::after(start.map(|(millis, counter)| Hlc { millis, counter }));
            for (what, wall, millis, counter) in steps {
                let (wall, reading) = (UnixMillis(wall), Hlc { millis, counter });
                match what {
                    0 => clock.observe(wall, reading),
                    1 => {
                        let now = clock.now(wall);
                        prop_assert!(now.millis >= wall.0 && check(wall, now).is_ok());
                        prop_assert!(clock.now(wall) > now);
                    }
                    _ => {
                        let now = clock.after_record(wall, Some(reading));
                        prop_assert!(now > reading && now.millis >= wall.0);
                        prop_assert!(check(wall, now).is_ok() || is_within_a_step(reading, now));
                    }
                }
            }
        }
    }
}
