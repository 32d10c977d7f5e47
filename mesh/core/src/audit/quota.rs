//! The keeper's limit on what one member sends, by line and on sticks. Without it, a thief could push the entries of the theft out of the copy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::NodeId;

use crate::time::Time;

/// The time after which all quotas begin anew.
const PERIOD: Duration = Duration::from_secs(24 * 3600);

/// Maximum size of one member's deliveries in a period, in bytes.
const MAX_BYTES: usize = 32 << 20;

/// Maximum number of periods whose quotas a silent member saves up. Together they are half of a copy's default size.
const MAX_SAVED_PERIODS: usize = 4;

/// Free space below which no log is taken, in bytes.
const SPARE_BYTES: u64 = 512 << 20;

/// The least that a delivery counts for, in bytes, since each one reads and writes the disk.
const MIN_CHARGE_BYTES: usize = 4 << 10;

/// The deliveries of the current period. It has at most one entry for each key of a member.
#[derive(Debug, Default)]
pub struct AuditQuota {
    period: u64,
    bytes_left: BTreeMap<NodeId, usize>,
    witnessed: BTreeSet<NodeId>,
}

/// The reason why the rest of a log waits at its site.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AuditLimit {
    /// The member has sent too much.
    #[error("the node has sent a day's quota of audit entries; the office takes more tomorrow")]
    Quota,
    /// The keeper has too little space.
    #[error("the office's disk is nearly full; it takes audit entries once {} MiB are free", SPARE_BYTES >> 20)]
    Disk,
}

impl AuditQuota {
    /// Checks that the keeper takes more from the member with the first id `member`, whose copy last grew `silence` ago.
    pub fn check(
        &mut self,
        now: Time,
        member: NodeId,
        silence: Duration,
        free_bytes: u64,
    ) -> Result<(), AuditLimit> {
        if free_bytes < SPARE_BYTES {
            return Err(AuditLimit::Disk);
        }

        let period = now.elapsed().as_secs() / PERIOD.as_secs();
        if period != self.period {
            *self = Self { period, ..Self::default() };
        }

        let saved = usize::try_from(silence.as_secs() / PERIOD.as_secs()).unwrap_or(usize::MAX);
        let left =
            self.bytes_left.entry(member).or_insert(MAX_BYTES * saved.clamp(1, MAX_SAVED_PERIODS));
        if *left == 0 { Err(AuditLimit::Quota) } else { Ok(()) }
    }

    /// Counts a delivery that has passed the check.
    pub fn charge(&mut self, member: NodeId, bytes: usize) {
        if let Some(left) = self.bytes_left.get_mut(&member) {
            *left = left.saturating_sub(bytes.max(MIN_CHARGE_BYTES));
        }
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

    /// Sends empty deliveries until one is refused, and returns the bytes that they count for.
    fn flood(quota: &mut AuditQuota, now: Time, member: NodeId, silence: Duration) -> usize {
        let mut bytes = 0;
        while quota.check(now, member, silence, SPARE_BYTES).is_ok() {
            quota.charge(member, 0);
            bytes += MIN_CHARGE_BYTES;
        }
        bytes
    }

    #[test]
    fn a_member_uses_up_only_its_own_quota_and_only_for_a_day() {
        let [thief, honest] = [1, 2].map(|byte| NodeId::from_bytes([byte; 32]));
        let mut quota = AuditQuota::default();

        assert_eq!(flood(&mut quota, Time::ZERO, thief, Duration::ZERO), MAX_BYTES);
        assert_eq!(flood(&mut quota, Time::ZERO, thief, Duration::MAX), 0);
        assert_eq!(flood(&mut quota, Time::ZERO, honest, Duration::ZERO), MAX_BYTES);
        assert_eq!(flood(&mut quota, Time::ZERO.plus(PERIOD), thief, PERIOD), MAX_BYTES);
    }

    #[test]
    fn a_stick_after_months_brings_more_unless_the_disk_is_nearly_full() {
        let ship = NodeId::from_bytes([1; 32]);
        let mut quota = AuditQuota::default();

        assert_eq!(
            quota.check(Time::ZERO, ship, PERIOD * 90, SPARE_BYTES - 1),
            Err(AuditLimit::Disk)
        );
        assert_eq!(flood(&mut quota, Time::ZERO, ship, PERIOD * 90), 128 << 20);
    }
}
