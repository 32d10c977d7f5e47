//! Ranges of message sequences that subscribers track separately.
//!
//! A node that is restored from a backup can't know which sequences it used after the backup was
//! made, and its clock may be wrong. So it continues in an epoch of its own, and a subscriber
//! applies a floor only within the floor's epoch. Epochs must differ; they need not be in order.

use std::ops::RangeInclusive;

use rand::{Rng, RngExt as _};
use wattle_contracts::trust::UnixMillis;

/// Number of low bits of a sequence that count within its epoch.
const COUNTER_BITS: u32 = 28;

/// The first sequence after [`Epoch::INITIAL`]. A clock in microseconds reaches it in the year 4253.
const FIRST_RESTORED_SEQUENCE: u64 = 1 << 56;

/// The start of 2025. An earlier clock is wrong.
const CLOCK_ORIGIN: UnixMillis = UnixMillis(1_735_689_600_000);

/// The clock advances by one epoch in this time.
const MILLIS_PER_EPOCH: u64 = 64;

/// A clock that is further past its origin (35 years) is ignored, so that sequences fit into an `i64`.
const MAX_CLOCK_EPOCHS: u64 = 1 << 34;

/// Number of epochs among which one is drawn at random.
const RANDOM_EPOCHS: u64 = 1 << 24;

/// A range of sequences. A node that exhausts its epoch continues in the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Epoch(u64);

impl Epoch {
    /// The sequences of a node that was never restored.
    pub const INITIAL: Self = Self(0);

    /// Number of epochs besides the initial one that a subscriber remembers per publisher and group.
    pub const MAX_REMEMBERED: usize = 32;

    /// The epoch that contains `sequence`.
    pub fn of(sequence: u64) -> Self {
        if sequence < FIRST_RESTORED_SEQUENCE {
            return Self::INITIAL;
        }
        Self(sequence >> COUNTER_BITS)
    }

    /// All sequences of this epoch.
    pub fn sequences(self) -> RangeInclusive<u64> {
        if self == Self::INITIAL {
            return 0..=FIRST_RESTORED_SEQUENCE - 1;
        }
        let first = self.0 << COUNTER_BITS;
        first..=first | ((1 << COUNTER_BITS) - 1)
    }

    /// The epoch of a node that is restored from a backup whose next sequence is `next`.
    ///
    /// Subscribers older than 0.3 have one floor for all epochs. If there may be any, and the clock is plausible, the
    /// clock alone decides, so that a later restore gets a higher epoch.
    pub fn after_restore(
        next: u64,
        wall: UnixMillis,
        has_older_peers: bool,
        random: &mut impl Rng,
    ) -> Self {
        let first = Self::of(FIRST_RESTORED_SEQUENCE).0;
        let lowest = first.max(Self::of(next).0 + 1);
        let elapsed = wall.0.checked_sub(CLOCK_ORIGIN.0).map(|millis| millis / MILLIS_PER_EPOCH);
        let by_clock = elapsed.filter(|epochs| *epochs < MAX_CLOCK_EPOCHS);
        let by_clock = by_clock.map(|epochs| first + epochs).filter(|epoch| *epoch >= lowest);
        let epoch = match by_clock {
            Some(epoch) if has_older_peers => epoch,
            _ => by_clock.unwrap_or(lowest) + random.random_range(0..RANDOM_EPOCHS),
        };
        Self(epoch.min(u64::MAX >> COUNTER_BITS))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rand::SeedableRng as _;
    use rand::rngs::SmallRng;

    use super::*;

    proptest! {
        #[test]
        fn a_sequence_is_in_its_own_epoch(sequence in any::<u64>(), shift in 0u32..20) {
            let sequence = sequence >> shift;
            let all = Epoch::of(sequence).sequences();
            prop_assert!(all.contains(&sequence));
            prop_assert_eq!(Epoch::of(*all.start()), Epoch::of(*all.end()));
        }

        #[test]
        fn a_restored_node_continues_above_its_backup_whatever_the_clock_says(
            next in 0u64..1 << 62,
            shift in 0u32..20,
            wall in prop_oneof![0u64..5_000_000_000_000, any::<u64>()],
            has_older_peers in any::<bool>(),
            seed in any::<u64>(),
        ) {
            let (next, mut random) = (next >> shift, SmallRng::seed_from_u64(seed));
            let epoch = Epoch::after_restore(next, UnixMillis(wall), has_older_peers, &mut random);
            prop_assert!(epoch > Epoch::of(next) && *epoch.sequences().start() > next);
            prop_assert!(i64::try_from(*epoch.sequences().end()).is_ok());
        }
    }

    #[test]
    fn among_older_peers_a_later_restore_gets_a_higher_epoch() {
        let mut random = SmallRng::seed_from_u64(1);
        let epochs = (0..100).map(|second| {
            let wall = UnixMillis(1_800_000_000_000 + second * 1000);
            Epoch::after_restore(7, wall, true, &mut random)
        });
        assert!(epochs.is_sorted_by(|earlier, later| earlier < later));
    }
}
