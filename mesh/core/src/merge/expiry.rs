//! Decides up to which time a replica deletes expired keys.
//!
//! A deletion reaches all replicas and can't be undone, so one clock is not enough for it. Waiting only costs space, since
//! reads hide expired keys anyway.

use std::time::Duration;

use super::Layout;
use crate::time::Time;

/// The time for which a replica waits for other clocks, before it relies on what its own read at the start of the wait.
const UNCONFIRMED_WAIT: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The clock by which the root of a [`Layout`] deletes expired keys.
#[derive(Debug, Default)]
pub struct ExpiryClock {
    /// The start of the wait for other clocks, and the lowest reading of the wall clock since.
    waiting: Option<(Time, u64)>,
    /// The reading of the last wait that has ended, or 0.
    aged_millis: u64,
}

impl ExpiryClock {
    /// The time for [`clean`](super::Replica::clean), which is at most `wall_millis`. The `offsets` are the milliseconds by
    /// which the clocks of the connected nodes are ahead of that.
    pub fn read(
        &mut self,
        now: Time,
        wall_millis: u64,
        mut offsets: Vec<i64>,
        layout: &Layout,
        has_holder_across_gap: bool,
    ) -> u64 {
        let is_unshared = layout.is_only && !has_holder_across_gap;
        // The nodes of a site that is cut off may share one wrong time server.
        let is_confirmed = is_unshared || (!offsets.is_empty() && !layout.is_cut_off);
        offsets.push(0);
        offsets.sort_unstable();
        // More than half of the clocks have reached this one.
        let median = offsets.get((offsets.len() - 1) / 2).copied().unwrap_or(0);
        let agreed = wall_millis.saturating_add_signed(median.min(0));
        if is_confirmed {
            self.reset();
            return agreed;
        }
        let (since, lowest) = self.waiting.get_or_insert((now, agreed));
        *lowest = agreed.min(*lowest);
        if now.since(*since) >= UNCONFIRMED_WAIT {
            self.aged_millis = *lowest;
            self.waiting = Some((now, agreed));
        }
        self.aged_millis.min(agreed)
    }

    /// Ends the wait, because the replica has no keys to delete.
    pub fn reset(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(wall_millis: u64, offsets: &[i64], layout: &Layout) -> u64 {
        ExpiryClock::default().read(Time::ZERO, wall_millis, offsets.to_vec(), layout, false)
    }

    #[test]
    fn one_wrong_clock_expires_no_key_early() {
        let layout = Layout::default();
        assert_eq!(read(900, &[], &layout), 0);
        assert_eq!(read(900, &[-800], &layout), 100);
        assert_eq!(read(900, &[-800, -800], &layout), 100);
        assert_eq!(read(100, &[800], &layout), 100);
        assert_eq!(read(100, &[-90, 0], &layout), 100, "a slow clock is outvoted");
        assert_eq!(read(900, &[0], &Layout { is_cut_off: true, ..layout }), 0);
    }

    #[test]
    fn a_single_node_relies_on_its_clock_unless_it_exchanges_bundles() {
        let layout = Layout { is_only: true, ..Layout::default() };
        assert_eq!(read(100, &[], &layout), 100);
        assert_eq!(ExpiryClock::default().read(Time::ZERO, 100, Vec::new(), &layout, true), 0);
    }

    #[test]
    fn a_replica_that_stays_alone_deletes_the_keys_that_were_expired_for_a_whole_week() {
        let (mut clock, layout) = (ExpiryClock::default(), Layout::default());
        let mut after = |weeks: u32, wall_millis: u64| {
            let now = Time::ZERO.plus(UNCONFIRMED_WAIT * weeks);
            clock.read(now, wall_millis, Vec::new(), &layout, false)
        };
        assert_eq!([after(0, 900), after(0, 100)], [0, 0]);
        assert_eq!([after(1, 200), after(1, 900), after(2, 900)], [100, 100, 200]);
    }
}
