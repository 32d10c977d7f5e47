//! The time by which the leader of a store expires keys. Its replies count on all nodes, so its own clock is not enough.

use std::time::Duration;

use wattle_contracts::provider::{KeyValueOperation, KeyValueReply, StoredValue, ValueChange};
use wattle_contracts::trust::UnixMillis;

use super::MAX_AHEAD;

/// A reading of several clocks. Its two times differ only if half of the clocks are behind this node's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AgreedTime {
    reached: u64,
    /// The start of a new time to live. If that came from a slow peer, the key would expire when its clock is corrected.
    start: u64,
}

impl AgreedTime {
    /// Compares this node's clock, which reads `wall`, with the `others`.
    pub fn new(wall: UnixMillis, others: impl IntoIterator<Item = UnixMillis>) -> Self {
        // A peer's reading is late by the delay of its line, so small differences don't count.
        let reading = |other: UnixMillis| {
            if Duration::from_millis(other.0.abs_diff(wall.0)) > MAX_AHEAD {
                other.0
            } else {
                wall.0
            }
        };
        let mut all: Vec<u64> = others.into_iter().map(reading).chain([wall.0]).collect();
        all.sort_unstable();

        let lower = all.get((all.len() - 1) / 2).copied().unwrap_or(wall.0);
        let upper = all.get(all.len() / 2).copied().unwrap_or(wall.0);
        Self { reached: lower, start: wall.0.clamp(lower, upper) }
    }

    /// This node's time, unless the other clocks outvote it.
    pub fn own(self) -> UnixMillis {
        UnixMillis(self.start)
    }

    /// The time that more than half of the clocks have reached.
    pub fn reached(self) -> UnixMillis {
        UnixMillis(self.reached)
    }

    /// [`KeyValueOperation::apply`] at this time.
    pub fn apply(
        self,
        operation: KeyValueOperation,
        current: Option<StoredValue>,
    ) -> (KeyValueReply, ValueChange) {
        let sets_deadline = matches!(
            operation,
            KeyValueOperation::SetExpiring { .. } | KeyValueOperation::Expire { .. }
        );
        let (reply, mut change) = operation.apply(current, self.reached);
        if sets_deadline
            && let ValueChange::Put(StoredValue { expires_at_millis: Some(at), .. }) = &mut change
        {
            *at = at.saturating_add(self.start - self.reached);
        }
        (reply, change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR: u64 = 365 * 24 * 3_600_000;
    const NOW: u64 = 50 * YEAR;

    fn read(wall: u64, others: &[u64]) -> AgreedTime {
        AgreedTime::new(UnixMillis(wall), others.iter().copied().map(UnixMillis))
    }

    #[test]
    fn one_wrong_clock_of_three_has_no_effect() {
        for wrong in [NOW - YEAR, NOW + YEAR] {
            assert_eq!(read(wrong, &[NOW, NOW]), read(NOW, &[]));
            assert_eq!(read(NOW, &[wrong, NOW - 300]), read(NOW, &[]));
        }
    }

    #[test]
    fn the_earlier_of_two_clocks_expires_keys_and_a_slow_peer_shortens_no_deadline() {
        assert_eq!(read(NOW + YEAR, &[NOW]).reached(), UnixMillis(NOW));
        assert_eq!(read(NOW, &[NOW + YEAR]), read(NOW, &[]));

        let until = |at| StoredValue { value: Vec::new(), expires_at_millis: Some(at) };
        let renew = KeyValueOperation::Expire { key: "k".into(), ttl_millis: Some(5) };
        let (_, change) = read(NOW, &[NOW - YEAR]).apply(renew, Some(until(NOW)));
        assert_eq!(change, ValueChange::Put(until(NOW + 5)));
    }
}
