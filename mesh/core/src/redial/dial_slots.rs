//! Shares the slots for concurrent attempts between trusted targets and hints.
//!
//! A target is trusted ("sure") if it was admitted before, or if an operator or this machine named
//! it. The others are hints, which any member or any host on the same network can forge in any
//! number. So trusted targets go first, and hints never get more than half of the slots: false
//! hints, which each run into a timeout, can't keep this node from the nodes that it knows. A mesh
//! may also have many trusted members that are gone for good, so a quarter of the slots is reserved
//! for hints, if there are any.

/// The total number of slots, and those in use.
#[derive(Debug, Clone, Copy)]
pub(super) struct DialSlots {
    pub(super) all: usize,
    /// Slots in use for trusted targets.
    pub(super) sure: usize,
    /// Slots in use for hints.
    pub(super) hints: usize,
}

impl DialSlots {
    /// The numbers of due trusted targets and hints that may be dialled now.
    pub(super) fn share(self, sure: usize, hints: usize) -> (usize, usize) {
        let free = self.all.saturating_sub(self.sure + self.hints);
        let at_most = self.all.div_ceil(2).saturating_sub(self.hints);
        let at_least = (self.all / 4).saturating_sub(self.hints);
        let sure = sure.min(free - hints.min(at_least).min(free));
        (sure, hints.min(at_most).min(free - sure))
    }

    /// Whether another hint may be dialled if no trusted target is due.
    pub(super) fn has_room_for_hints(self) -> bool {
        self.share(0, 1) == (0, 1)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn hints_get_at_most_half_of_the_slots_and_at_least_a_quarter() {
        let dial_slots = |all, sure, hints| DialSlots { all, sure, hints };
        assert_eq!(dial_slots(16, 0, 0).share(0, 100), (0, 8));
        assert_eq!(dial_slots(16, 0, 8).share(100, 100), (8, 0));
        assert_eq!(dial_slots(16, 0, 0).share(100, 100), (12, 4));
        assert_eq!(dial_slots(16, 0, 0).share(100, 0), (16, 0));
        assert_eq!(dial_slots(16, 0, 0).share(3, 100), (3, 8));
        assert_eq!(dial_slots(16, 15, 0).share(100, 100), (0, 1));
        // A late node has one slot: trusted targets go first, and without them a hint is tried.
        assert_eq!(dial_slots(1, 0, 0).share(1, 1), (1, 0));
        assert_eq!(dial_slots(1, 0, 0).share(0, 1), (0, 1));
        // It had more under way when it became late.
        assert_eq!(dial_slots(1, 5, 5).share(1, 1), (0, 0));
    }

    proptest! {
        #[test]
        fn slots_are_never_oversubscribed_and_only_hints_take_them_from_known_peers(
            all in 1usize..40, sure in 0usize..40, hints in 0usize..40,
            sure_due in 0usize..40, hints_due in 0usize..40,
        ) {
            let (gets, hints_get) = DialSlots { all, sure, hints }.share(sure_due, hints_due);
            let free = all.saturating_sub(sure + hints);
            prop_assert!(gets <= sure_due && hints_get <= hints_due);
            prop_assert!(gets + hints_get <= free);
            prop_assert!(hints_get == 0 || hints + hints_get <= all.div_ceil(2));
            // A target is left over only if no slot is free, or if hints have used up their share.
            prop_assert!(gets == sure_due || gets + hints_get == free);
            prop_assert!(hints_get == hints_due || gets + hints_get == free
                || hints + hints_get >= all.div_ceil(2));
        }
    }
}
