//! The periodic tick of a node. A real node checks at each interval whether anything is due. The simulator skips the ticks at
//! which nothing is, and runs the others at the same moments.

use std::time::Duration;

use wattle_mesh_core::time::Time;

use crate::machine::{Cx, Wake};

/// The ticks of one node.
#[derive(Debug)]
pub(crate) struct Ticks {
    /// The time of the first tick. The others follow at whole intervals.
    first: Time,
    every: Duration,
    /// The time and number of the next tick. If several were planned, the last one counts.
    next: Time,
    number: u64,
}

impl Ticks {
    pub(crate) fn new(first: Time, every: Duration) -> Self {
        Self { first, every, next: first, number: 0 }
    }

    /// The first tick after `now` and not before `due`.
    fn after(&self, now: Time, due: Time) -> Time {
        let every = self.every.as_micros().max(1);
        let gone = now.since(self.first).as_micros() / every + 1;
        let wanted = due.since(self.first).as_micros().div_ceil(every);
        let count = if now < self.first { wanted } else { gone.max(wanted) };
        let micros = u64::try_from(count.saturating_mul(every)).unwrap_or(u64::MAX);
        self.first.plus(Duration::from_micros(micros))
    }

    /// Whether tick `number` is still planned, and was not replaced by an earlier one.
    pub(crate) fn is_current(&self, number: u64) -> bool {
        self.number == number
    }

    /// The time by which the planned tick is late.
    pub(crate) fn lateness(&self, now: Time) -> Duration {
        now.since(self.next)
    }

    /// Plans the first tick at which the deadline `due` has passed.
    pub(crate) fn plan(&mut self, due: Time, cx: &mut Cx<'_>) {
        self.number += 1;
        self.next = self.after(cx.now, due);
        cx.wake(self.next, Wake::Tick(self.number));
    }

    /// Brings the planned tick forward if the deadline has moved.
    pub(crate) fn bring_forward(&mut self, deadline: impl FnOnce() -> Time, cx: &mut Cx<'_>) {
        if self.next <= cx.now.plus(self.every) {
            return;
        }
        let due = deadline();
        if due < self.next && self.after(cx.now, due) < self.next {
            self.plan(due, cx);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ticks_are_whole_intervals_apart_and_never_early(
            first in 0u64..300_000, now in 0u64..10_000_000, due in 0u64..10_000_000,
        ) {
            let at = |micros| Time::since_start(Duration::from_micros(micros));
            let ticks = Ticks::new(at(first), Duration::from_millis(200));
            let next = ticks.after(at(now), at(due));
            prop_assert!(next >= at(due) && next >= at(first) && (next > at(now)));
            prop_assert_eq!(next.since(at(first)).as_micros() % 200_000, 0);
            let latest = at(now.max(due).max(first)).plus(Duration::from_millis(200));
            prop_assert!(next <= latest);
        }
    }
}
