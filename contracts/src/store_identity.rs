//! The identity of a store, and the order of its histories. See `docs/internals/decisions/0067`.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::id::Digest;
use crate::record::StoreInstance;
use crate::trust::UnixMillis;

/// Tells apart the stores that have had one name at one site. It is 0 at first, and each recorded deletion raises it.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Incarnation(pub u16);

impl Incarnation {
    /// The incarnation after a deletion; `None` if the name is used up.
    pub fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }
}

/// The id of a store. Every node derives the same one, so a store of an earlier release needs no signature to get it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreId(u64);

impl StoreId {
    /// The id of one incarnation of `instance`.
    pub fn new(instance: &StoreInstance, incarnation: Incarnation) -> Self {
        let site = instance.site.as_ref().map(ToString::to_string).unwrap_or_default();
        let digest =
            Digest::of(format!("{}\n{}\n{site}", instance.store, incarnation.0).as_bytes());
        Self(u64::from_be_bytes(digest.as_bytes().first_chunk().copied().unwrap_or_default()))
    }
}

impl fmt::Display for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The rank of one history of a store. The greater one serves.
///
/// From the highest bits down, it has the [`Incarnation`], an operator's last choice, and the number of take-overs. A choice
/// is a hybrid logical clock in seconds: it is greater than every choice that its node knew, whatever the time is there.
/// The time only orders choices that were made without knowledge of each other.
///
/// It is one number because Wattle 0.3 compares that number, and so agrees with later versions on the order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Epoch(pub u64);

const COUNT_BITS: u32 = 12;
const CHOICE_BITS: u32 = 34;
const MAX_COUNT: u64 = (1 << COUNT_BITS) - 1;
const MAX_CHOICE: u64 = (1 << CHOICE_BITS) - 1;

impl Epoch {
    /// The epoch with which a store is created. Every choice of an operator outranks it.
    pub fn first(incarnation: Incarnation) -> Self {
        Self(u64::from(incarnation.0) << (COUNT_BITS + CHOICE_BITS))
    }

    /// The incarnation. It is 0 in a history that Wattle 0.3 has created.
    pub fn incarnation(self) -> Incarnation {
        Incarnation(u16::try_from(self.0 >> (COUNT_BITS + CHOICE_BITS)).unwrap_or(u16::MAX))
    }

    /// The number of take-overs.
    pub fn take_overs(self) -> u64 {
        self.0 & MAX_COUNT
    }

    /// Whether an operator has chosen this history, or one that it continues.
    pub fn is_chosen(self) -> bool {
        self.choice() > 0
    }

    /// Whether enough choices can follow it. No clock leads to another one, only a false record.
    pub fn has_room(self) -> bool {
        self.choice() < MAX_CHOICE / 4 * 3
    }

    /// The next epoch of a store that continues by itself. It outranks no later choice of an operator.
    pub fn continued(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The next epoch of a store whose history an operator chooses at the time `wall`.
    pub fn chosen(self, wall: UnixMillis) -> Self {
        let count = (self.take_overs() + 1).min(MAX_COUNT);
        Self(self.renewed(wall).0 | count).max(self.continued())
    }

    /// Like [`Self::chosen`], for a store that starts anew and so has had no take-over.
    pub fn renewed(self, wall: UnixMillis) -> Self {
        // Half of the range stays free for the choices that follow one with an absurd clock.
        let seconds = (wall.0 / 1000).min(MAX_CHOICE / 2);
        let choice = (self.choice() + 1).max(seconds).min(MAX_CHOICE);
        Self(Self::first(self.incarnation()).0 | choice << COUNT_BITS)
    }

    fn choice(self) -> u64 {
        (self.0 >> COUNT_BITS) & MAX_CHOICE
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_epoch_outranks_those_that_it_knew_whatever_the_clocks_say(
            incarnation in 0..u16::MAX,
            steps in prop::collection::vec(prop::option::of(prop_oneof![0..1u64 << 42, any::<u64>()]), 1..40),
        ) {
            let mut epoch = Epoch::first(Incarnation(incarnation));
            for (count, wall) in (1..).zip(steps) {
                let next = wall.map_or(epoch.continued(), |wall| epoch.chosen(UnixMillis(wall)));
                prop_assert!(next > epoch && next < Epoch::first(Incarnation(incarnation + 1)));
                prop_assert_eq!(next.take_overs(), count);
                epoch = next;
            }
        }
    }

    #[test]
    fn the_later_of_two_independent_choices_wins_over_any_number_of_take_overs() {
        let first = Epoch::default();
        let earlier = first.chosen(UnixMillis(10_000)).chosen(UnixMillis(20_000)).continued();
        assert!(first.chosen(UnixMillis(30_000)) > earlier);
    }

    #[test]
    fn a_store_of_the_same_name_has_another_id_after_a_deletion() {
        let instance = StoreInstance { store: "shop/data".parse().unwrap(), site: None };
        let id = |number| StoreId::new(&instance, Incarnation(number));
        assert_ne!(id(0), id(1));
    }
}
