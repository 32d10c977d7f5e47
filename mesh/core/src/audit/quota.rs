//! The keeper's limit on what one member sends. Without it, a thief could push the entries of the theft out of the copy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::NodeId;

use crate::time::Time;

/// The time after which all quotas begin anew.
const PERIOD: Duration = Duration::from_secs(24 * 3600);

/// Maximum size of one member's deliveries in a period, in bytes.
const MAX_BYTES: usize = 32 << 20;

/// The least that a delivery counts for, in bytes, since each one reads and writes the disk.
const MIN_CHARGE_BYTES: usize = 4 << 10;

/// The deliveries of the current period. It has at most one entry for each key of a member.
#[derive(Debug, Default)]
pub struct AuditQuota {
    period: u64,
    bytes: BTreeMap<NodeId, usize>,
    witnessed: BTreeSet<NodeId>,
}

impl AuditQuota {
    /// Counts a delivery of the member with the first id `member`, and returns whether it is within its quota.
    pub fn admits(&mut self, now: Time, member: NodeId, bytes: usize) -> bool {
        let period = now.elapsed().as_secs() / PERIOD.as_secs();
        if period != self.period {
            *self = Self { period, ..Self::default() };
        }

        let used = self.bytes.entry(member).or_default();
        *used = used.saturating_add(bytes.max(MIN_CHARGE_BYTES));
        *used <= MAX_BYTES
    }

    /// Whether the keeper records the head of `log` in its own log. It does so once in a period: an entry for each
    /// delivery of a thousand sites would push out its own history.
    pub fn witnesses(&mut self, log: NodeId) -> bool {
        self.witnessed.insert(log)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_uses_up_only_its_own_quota_and_only_for_a_day() {
        let [thief, honest] = [1, 2].map(|byte| NodeId::from_bytes([byte; 32]));
        let mut quota = AuditQuota::default();

        let admitted = (0..10_000).filter(|_| quota.admits(Time::ZERO, thief, 0)).count();
        assert_eq!(admitted, MAX_BYTES / MIN_CHARGE_BYTES);
        assert!(quota.admits(Time::ZERO, honest, MAX_BYTES));
        assert!(quota.admits(Time::ZERO.plus(PERIOD), thief, 1));
    }
}
