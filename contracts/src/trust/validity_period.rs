//! The validity period of a certificate.

use std::time::Duration;

use super::UnixMillis;

/// The start and end of a validity period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValidityPeriod {
    /// Valid from.
    pub from: UnixMillis,
    /// Valid until.
    pub until: UnixMillis,
}

impl ValidityPeriod {
    /// A period counts as expiring during its last `1 / EXPIRING_FRACTION`. Renewers start earlier than that.
    const EXPIRING_FRACTION: u32 = 4;

    /// The total duration.
    pub fn length(self) -> Duration {
        Duration::from_millis(self.until.0.saturating_sub(self.from.0))
    }

    /// The time remaining at `now`.
    pub fn left(self, now: UnixMillis) -> Duration {
        Duration::from_millis(self.until.0.saturating_sub(now.0))
    }

    /// Whether it expires soon enough to warn the operator.
    pub fn is_late(self, now: UnixMillis) -> bool {
        self.left(now) <= self.length() / Self::EXPIRING_FRACTION
    }
}
