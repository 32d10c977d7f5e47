//! Replay protection for relayed calls: each is accepted once.
//!
//! A relay has the bytes of a call, including the caller's signature, and could send them again
//! later. So the callee's node remembers the calls that it has accepted: for each run of each
//! calling node, the highest number and which of the [`WINDOW`] numbers below it have arrived (as
//! in IPsec: RFC 4303, section 3.4.3). Calls that are older than that, or were signed too long ago,
//! are refused.
//!
//! Bounds: [`MAX_RUNS`] runs, and [`MAX_OF_ONE`] of one node. Beyond that, the same node's least
//! recently used run is evicted. Another node's run is never evicted while one of its calls could
//! be replayed; the newcomer is refused instead. Calls that this node forgets in a restart can be
//! replayed until their signatures are [`MAX_AGE`] old.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::NodeId;
use wattle_contracts::trust::UnixMillis;

/// Maximum distance of a call's number below the highest one.
pub const WINDOW: u64 = 1024;

/// Maximum age of a call's signature, and maximum difference between two clocks.
pub const MAX_AGE: Duration = Duration::from_secs(15 * 60);

/// Maximum number of remembered runs of nodes.
pub const MAX_RUNS: usize = 4096;

/// Maximum number of remembered runs of one node, which may restart several times within a call's
/// lifetime.
pub const MAX_OF_ONE: usize = 16;

/// Idle time after which all calls of a run are too old to be accepted. The last may have been
/// signed [`MAX_AGE`] ahead, and is valid for as long again.
const RUN_LIFETIME: Duration = Duration::from_secs(2 * MAX_AGE.as_secs());

/// The reason why a call is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayRefusal {
    /// It was received before, or might have been.
    #[error("it was already received")]
    Repeated,
    /// It was signed too long ago, or the clocks are apart.
    #[error("it was signed {0:?} ago by this node's clock; is a clock wrong?")]
    Old(Duration),
    /// It is from the future.
    #[error("it was signed {0:?} ahead of this node's clock; is a clock wrong?")]
    Ahead(Duration),
    /// It was signed before this node started.
    #[error(
        "it was signed before this node started, and may have been received before: sign it \
         again, and correct the clocks if that is refused too"
    )]
    BeforeStart,
    /// There is no room to remember more calls.
    #[error("too many recent calls to check for replays; try again later")]
    TooMany,
}

impl ReplayRefusal {
    /// Checks that a call signed at `at` is acceptable at `now`.
    pub(super) fn check_age(now: UnixMillis, at: UnixMillis) -> Result<(), Self> {
        let apart = Duration::from_millis(now.0.abs_diff(at.0));
        if apart <= MAX_AGE {
            Ok(())
        } else if at < now {
            Err(Self::Old(apart))
        } else {
            Err(Self::Ahead(apart))
        }
    }
}

/// The calls that were accepted.
#[derive(Debug, Default)]
pub struct Taken {
    runs: BTreeMap<(NodeId, u64), Window>,
}

#[derive(Debug)]
struct Window {
    highest: u64,
    /// One bit for each number, indexed modulo the window.
    came: [u64; (WINDOW / 64) as usize],
    used: UnixMillis,
}

impl Taken {
    /// Accepts, at `now`, the call `number` of the run `run` of `caller`, signed at `at`.
    pub fn take(
        &mut self,
        now: UnixMillis,
        caller: NodeId,
        run: u64,
        at: UnixMillis,
        number: u64,
    ) -> Result<(), ReplayRefusal> {
        ReplayRefusal::check_age(now, at)?;
        if !self.runs.contains_key(&(caller, run)) {
            self.make_room(now, caller)?;
        }
        let fresh = || Window { highest: number, came: [0; (WINDOW / 64) as usize], used: now };
        let window = self.runs.entry((caller, run)).or_insert_with(fresh);
        window.used = window.used.max(now);
        window.take(number)
    }

    fn make_room(&mut self, now: UnixMillis, caller: NodeId) -> Result<(), ReplayRefusal> {
        let own = self.runs.range((caller, 0)..=(caller, u64::MAX));
        let (count, oldest) = (own.clone().count(), own.min_by_key(|(_, window)| window.used));
        let oldest = oldest.filter(|_| count >= MAX_OF_ONE).map(|(run, _)| *run);
        oldest.and_then(|run| self.runs.remove(&run));
        if self.runs.len() >= MAX_RUNS {
            self.runs.retain(|_, window| window.used.plus(RUN_LIFETIME) >= now);
        }
        if self.runs.len() >= MAX_RUNS { Err(ReplayRefusal::TooMany) } else { Ok(()) }
    }
}

impl Window {
    fn take(&mut self, number: u64) -> Result<(), ReplayRefusal> {
        if self.highest.saturating_sub(number) >= WINDOW {
            return Err(ReplayRefusal::Repeated);
        }
        // The numbers that enter the window have not arrived yet.
        let moved = number.saturating_sub(self.highest).min(WINDOW);
        for step in 0..moved {
            self.set(number - step, false);
        }
        self.highest = self.highest.max(number);
        if self.set(number, true) { Err(ReplayRefusal::Repeated) } else { Ok(()) }
    }

    /// Sets whether `number` has arrived, and returns the previous value.
    fn set(&mut self, number: u64, came: bool) -> bool {
        let place = number % WINDOW;
        let mask = 1u64 << (place % 64);
        // The index is less than the window, so the word exists.
        let Some(word) = self.came.get_mut((place / 64) as usize) else { return true };
        let before = *word & mask != 0;
        *word = if came { *word | mask } else { *word & !mask };
        before
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

    fn node(byte: u8) -> NodeId {
        NodeId::from_bytes([byte; 32])
    }

    proptest! {
        #[test]
        fn no_call_is_accepted_twice_and_all_calls_in_order_are_accepted(
            start in prop::sample::select(vec![0u64, 1, 5_000, u64::MAX / 2]),
            steps in prop::collection::vec((0u64..3_000, any::<bool>()), 1..300),
        ) {
            let (mut taken, mut known) = (Taken::default(), BTreeSet::new());
            let mut highest = start;
            for (step, ahead) in steps {
                let number = if ahead {
                    highest + step % 50
                } else {
                    highest.saturating_sub(step)
                };
                let outcome = taken.take(NOW, node(1), 7, NOW, number);
                let fits = known.is_empty() || highest.saturating_sub(number) < WINDOW;
                let expected = fits && known.insert(number);
                prop_assert_eq!(outcome.is_ok(), expected, "{} of {}", number, highest);
                if outcome.is_ok() {
                    highest = highest.max(number);
                    if known.len() == 1 {
                        highest = number;
                    }
                }
            }
        }
    }

    #[test]
    fn runs_and_callers_are_distinguished_and_old_calls_are_refused() {
        let mut taken = Taken::default();
        taken.take(NOW, node(1), 7, NOW, 5).unwrap();
        taken.take(NOW, node(1), 8, NOW, 5).unwrap();
        taken.take(NOW, node(2), 7, NOW, 5).unwrap();
        assert_eq!(taken.take(NOW, node(1), 7, NOW, 5), Err(ReplayRefusal::Repeated));
        let minutes = |count: u64| UnixMillis(NOW.0 + count * 60_000);
        assert!(matches!(taken.take(minutes(16), node(1), 7, NOW, 6), Err(ReplayRefusal::Old(_))));
        assert!(matches!(
            taken.take(NOW, node(1), 7, minutes(16), 6),
            Err(ReplayRefusal::Ahead(_))
        ));
        taken.take(minutes(14), node(1), 7, NOW, 6).unwrap();
    }

    #[test]
    fn a_node_with_many_runs_evicts_only_its_own() {
        let mut taken = Taken::default();
        taken.take(NOW, node(2), 0, NOW, 1).unwrap();
        for run in 0..MAX_OF_ONE as u64 {
            taken.take(UnixMillis(NOW.0 + run), node(1), run, NOW, 1).unwrap();
        }
        let later = UnixMillis(NOW.0 + 1_000);
        taken.take(later, node(1), 0, NOW, 2).unwrap();
        taken.take(later, node(1), 99, NOW, 1).unwrap();
        assert_eq!(taken.runs.len(), 1 + MAX_OF_ONE);
        // The least recently used run is evicted, not the first.
        assert!(taken.runs.contains_key(&(node(1), 0)) && !taken.runs.contains_key(&(node(1), 1)));
        assert_eq!(taken.take(later, node(2), 0, NOW, 1), Err(ReplayRefusal::Repeated));
    }

    #[test]
    fn a_full_window_refuses_new_callers_and_evicts_nothing() {
        let mut taken = Taken::default();
        for number in 0..MAX_RUNS as u64 {
            let mut bytes = [9; 32];
            bytes[..8].copy_from_slice(&(number / 8).to_le_bytes());
            taken.take(NOW, NodeId::from_bytes(bytes), number % 8, NOW, 1).unwrap();
        }
        assert_eq!(taken.take(NOW, node(1), 0, NOW, 1), Err(ReplayRefusal::TooMany));
        let mut first = [9; 32];
        first[..8].copy_from_slice(&[0; 8]);
        let first = NodeId::from_bytes(first);
        assert_eq!(taken.take(NOW, first, 0, NOW, 1), Err(ReplayRefusal::Repeated));
        // Room is made once all their calls are too old to be accepted.
        let late = NOW.plus(RUN_LIFETIME).plus(Duration::from_millis(1));
        taken.take(late, node(1), 0, late, 1).unwrap();
        assert_eq!(taken.runs.len(), 1);
    }
}
