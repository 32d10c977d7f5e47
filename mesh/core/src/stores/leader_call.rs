//! Decides whether a call that a store's leader has failed is sent again.
//!
//! A call that may have been executed is repeated only if that is harmless, or if the next leader can recognise it by its
//! [receipt](crate::consensus::Receipts).

use std::time::Duration;

use wattle_contracts::call::{CallError, ErrorKind};

use crate::invoke::retry;

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(5);

/// The attempts of one call.
#[derive(Debug, Clone, Copy)]
pub struct LeaderCall {
    repeat: Repeat,
    may_have_written: bool,
    after: u64,
}

/// The reason why an attempt has no result, if another attempt might have one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttemptFailure {
    /// The node has not executed it.
    Unprocessed,
    /// The node may have executed it, and has been lost or succeeded.
    Uncertain,
    /// The leader's receipts don't reach back far enough, so it has not executed it. With an index that is committed.
    Forgotten(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Repeat {
    Never,
    Freely,
    WithReceipt,
}

impl LeaderCall {
    /// The time after which a response is overdue, and the search for a successor begins.
    pub const OVERDUE: Duration = Duration::from_millis(150);

    /// The time that the response of a former leader may still take.
    pub const GRACE: Duration = Duration::from_millis(500);

    /// A call that must not run twice.
    pub const ONCE: Self = Self { repeat: Repeat::Never, may_have_written: false, after: 0 };

    /// A call of `function` of an SQL database or a blob store.
    pub fn of_function(function: &str) -> Self {
        let repeat = if retry::is_repeatable(function) { Repeat::Freely } else { Repeat::Never };
        Self { repeat, ..Self::ONCE }
    }

    /// A request to a key-value store.
    pub fn of_keys(is_write: bool) -> Self {
        Self { repeat: if is_write { Repeat::WithReceipt } else { Repeat::Freely }, ..Self::ONCE }
    }

    /// The time for which a response is still awaited once its node has a successor.
    pub fn grace(&self) -> Duration {
        if self.repeat == Repeat::Never { Self::GRACE } else { Duration::ZERO }
    }

    /// Whether an earlier attempt may have changed the store.
    pub fn may_have_written(&self) -> bool {
        self.may_have_written
    }

    /// Begins an attempt at a leader that has `committed` this index. Returns the index after which it looks for a receipt.
    pub fn begin_attempt(&mut self, committed: u64) -> u64 {
        // After a take-over, the leader's log may end before the index that the first attempt knew.
        self.after = if self.may_have_written { self.after.min(committed) } else { committed };
        self.after
    }

    /// Returns the pause before the next attempt; `None` if the call fails.
    pub fn handle_failure(&mut self, failure: AttemptFailure) -> Option<Duration> {
        match failure {
            AttemptFailure::Unprocessed => Some(PAUSE),
            AttemptFailure::Uncertain => {
                self.may_have_written |= self.repeat != Repeat::Freely;
                (self.repeat != Repeat::Never).then_some(PAUSE)
            }
            AttemptFailure::Forgotten(_) => (!self.may_have_written).then_some(Duration::ZERO),
        }
    }
}

impl AttemptFailure {
    /// The meaning of `error`; `None` if it is the call's result.
    pub fn of(error: &CallError) -> Option<Self> {
        let failure = if error.is_unprocessed() { Self::Unprocessed } else { Self::Uncertain };
        (error.kind == ErrorKind::Unreachable).then_some(failure)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::AttemptFailure::{Forgotten, Uncertain, Unprocessed};
    use super::*;

    proptest! {
        #[test]
        fn a_write_that_may_have_run_is_repeated_only_where_its_receipt_would_be_found(
            has_receipt in any::<bool>(),
            attempts in prop::collection::vec((0..100u64, 0..3usize), 1..20),
        ) {
            let mut read = LeaderCall::of_keys(false);
            let mut write = if has_receipt { LeaderCall::of_keys(true) } else { LeaderCall::of_function("commit") };
            let mut ran_after = Vec::new();
            for (committed, kind) in attempts {
                let after = write.begin_attempt(committed);
                prop_assert!(has_receipt || ran_after.is_empty());
                prop_assert!(after <= committed && ran_after.iter().all(|index| after <= *index));

                let failure = [Unprocessed, Uncertain, Forgotten(committed)][kind];
                ran_after.extend((failure == Uncertain).then_some(committed));
                prop_assert!(read.handle_failure(failure).is_some());
                if write.handle_failure(failure).is_none() {
                    prop_assert!(!ran_after.is_empty());
                    break;
                }
                prop_assert!(failure != Forgotten(committed) || ran_after.is_empty());
            }
        }
    }
}
