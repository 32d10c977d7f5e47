//! Sequence numbers for a node's statements. An older statement never replaces a newer one, so the
//! numbers must grow, also across restarts.
//!
//! They follow the wall clock, and grow by one if it stands still or was set back. A machine that
//! boots with an earlier time than it shut down with (many have no clock battery) would be ignored
//! until its clock catches up. So numbers are reserved on disk some minutes ahead, and a restart
//! continues from there.
//!
//! A backup has an outdated reservation. A restored node skips ahead by its clock, and peers that
//! still hold a higher number return that statement to it.

use wattle_contracts::trust::UnixMillis;

/// Size of a reservation, in milliseconds and therefore in numbers.
const RESERVED_AHEAD_MILLIS: u64 = 10 * 60 * 1000;

/// Numbers that a restore skips per millisecond of the clock: more than a node uses that restarts every second.
const RESTORE_NUMBERS_PER_MILLI: u64 = 1024;

/// The numbers of one node.
#[derive(Debug)]
pub struct Sequence {
    last: u64,
    reserved: u64,
}

impl Sequence {
    /// Continues after the last stored reservation, which is zero if there never was one.
    pub fn after(reserved: u64) -> Self {
        Self { last: reserved, reserved }
    }

    /// The record for a node that is restored at `wall` from a backup that has `reserved`. With a
    /// correct clock it is above every number used before, also by earlier restores, so peers older
    /// than 0.3 believe the node too.
    pub fn reserved_after_restore(reserved: u64, wall: UnixMillis) -> u64 {
        reserved.max(wall.0.saturating_mul(RESTORE_NUMBERS_PER_MILLI))
    }

    /// Continues above `used`, a number that this node has signed before.
    pub fn skip_past(&mut self, used: u64) {
        self.last = self.last.max(used);
    }

    /// Returns the next number, and possibly a new reservation, which must be stored at once in
    /// place of the previous one.
    pub fn next(&mut self, wall: UnixMillis) -> (u64, Option<u64>) {
        self.last = wall.0.max(self.last.saturating_add(1));
        // Renew early, since the write takes a moment to reach the disk.
        let is_due = self.reserved < self.last.saturating_add(RESERVED_AHEAD_MILLIS / 2);
        if is_due {
            self.reserved = self.last.saturating_add(RESERVED_AHEAD_MILLIS);
        }
        (self.last, is_due.then_some(self.reserved))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn numbers_grow_across_clock_changes_and_restarts(
            steps in prop::collection::vec((prop::bool::weighted(0.1), 0u64..10_000_000_000), 1..200),
        ) {
            let (mut kept, mut sequence, mut before) = (0, Sequence::after(0), None);
            for (restarts, wall) in steps {
                if restarts {
                    sequence = Sequence::after(kept);
                }
                let (number, reserve) = sequence.next(UnixMillis(wall));
                prop_assert!(Some(number) > before, "{number} after {before:?}");
                kept = reserve.unwrap_or(kept);
                prop_assert!(kept >= number);
                before = Some(number);
            }
        }
    }

    #[test]
    fn each_restore_outnumbers_a_node_that_restarted_every_second() {
        let (backup, mut wall, mut highest) = (1_800_000_600_000, 1_800_000_000_000, 0);
        for _ in 0..3 {
            let mut kept = Sequence::reserved_after_restore(backup, UnixMillis(wall));
            for _ in 0..100 {
                let (number, reserve) = Sequence::after(kept).next(UnixMillis(wall));
                assert!(number > highest);
                (highest, kept, wall) = (number, reserve.unwrap(), wall + 1000);
            }
        }
    }

    #[test]
    fn a_number_that_a_peer_returns_is_skipped_and_recorded() {
        let mut sequence = Sequence::after(10);
        sequence.skip_past(1 << 50);
        sequence.skip_past(5);
        let (number, reserve) = sequence.next(UnixMillis(0));
        assert_eq!(number, (1 << 50) + 1);
        assert!(reserve > Some(number));
    }

    #[test]
    fn the_sequence_is_seldom_persisted() {
        let mut sequence = Sequence::after(0);
        let seconds = 0..3600u64;
        let written = seconds.filter_map(|s| sequence.next(UnixMillis(1 + s * 1000)).1).count();
        assert!((6..=13).contains(&written), "{written} times in an hour");
    }
}
