//! A node's estimate of its own overload, after the local health of Lifeguard (Dadgar, Phillips, Currey, 2018).
//!
//! A node whose timers fire late also reads its sockets late, and its peers often share the cause: the same machine, or the
//! same burst of work. Silence then says little about a peer or a line, and acting on it adds handshakes to the load. So
//! the timeouts of failure detection grow with the worst recent delay, and shrink again while the timers are punctual.
//!
//! A punctual node can't tell a late peer from a dead one. So a late node announces its delay, and its peers then judge it
//! as if that delay were their own.

use std::time::Duration;

use wattle_contracts::control::Probe;

use crate::time::Time;

/// Maximum delay of a timer that still counts as punctual.
pub const TOLERANCE: Duration = Duration::from_millis(100);

/// The delay that adds its base to a timeout once more.
const LATENESS_PER_STEP_MILLIS: u32 = 500;

/// Maximum delay that counts. It makes timeouts four times as long.
const MAX_LATENESS: Duration = Duration::from_millis(1500);

/// A delay is forgotten after the node has run for this many times as long.
const RECOVERY_FACTOR: u32 = 10;

/// The interval at which an announcement is repeated while the node is late, and the time for which one counts.
const ANNOUNCEMENT_INTERVAL: Duration = Duration::from_secs(4);
const ANNOUNCEMENT_LIFETIME: Duration = Duration::from_secs(10);

/// The worst recent delay of this node's timers.
#[derive(Debug, Clone, Copy, Default)]
pub struct LocalHealth {
    lateness: Duration,
    updated: Time,
}

impl LocalHealth {
    /// Records the delay with which a timer has fired at `now`.
    pub fn record(&mut self, now: Time, delay: Duration) {
        let has_run = now.since(self.updated).saturating_sub(delay);
        self.updated = now;
        self.lateness = self.lateness.saturating_sub(has_run / RECOVERY_FACTOR);

        if delay > TOLERANCE {
            self.lateness = self.lateness.max(delay.min(MAX_LATENESS));
        }
    }

    /// Whether this node has recently been late.
    pub fn is_late(self) -> bool {
        !self.lateness.is_zero()
    }

    /// The timeout that is `base` on a punctual node.
    pub fn stretch(self, base: Duration) -> Duration {
        let millis = u32::try_from(self.lateness.as_millis()).unwrap_or(u32::MAX);
        base.saturating_add(base.saturating_mul(millis) / LATENESS_PER_STEP_MILLIS)
    }

    /// The one with the longer delay.
    pub fn or_worse(self, other: Self) -> Self {
        if other.lateness > self.lateness { other } else { self }
    }
}

/// The last delay that was announced in one direction of a connection.
///
/// It travels as the acknowledgement of a probe that was never sent, with the delay in milliseconds as its nonce. Earlier
/// versions ignore that, and real nonces are random.
#[derive(Debug, Clone, Copy, Default)]
pub struct Announcement(LocalHealth);

impl Announcement {
    /// The announcement that a peer makes with `probe`, if that is one.
    pub fn read(now: Time, probe: Probe) -> Option<Self> {
        let Probe::Ack { nonce } = probe else { return None };
        let lateness = Duration::from_millis(nonce);
        (TOLERANCE..=MAX_LATENESS)
            .contains(&lateness)
            .then_some(Self(LocalHealth { lateness, updated: now }))
    }

    /// The time at which a node with `health` announces it, if this was its last announcement.
    pub fn next_at(self, health: LocalHealth) -> Time {
        let told = self.0.lateness;
        if health.lateness < TOLERANCE {
            Time::NEVER
        } else if health.lateness > told && health.lateness >= MAX_LATENESS.min(2 * told) {
            Time::ZERO
        } else {
            self.0.updated.plus(ANNOUNCEMENT_INTERVAL)
        }
    }

    /// Replaces it with an announcement of `health`, and returns the probe that carries that.
    pub fn renew(&mut self, now: Time, health: LocalHealth) -> Probe {
        self.0 = LocalHealth { updated: now, ..health };
        Probe::Ack { nonce: u64::try_from(health.lateness.as_millis()).unwrap_or(0) }
    }

    /// Forgets it, if it was not repeated in time.
    pub fn expire(&mut self, now: Time) {
        if now.since(self.0.updated) >= ANNOUNCEMENT_LIFETIME {
            *self = Self::default();
        }
    }

    /// The announced health.
    pub fn health(self) -> LocalHealth {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const TICK: Duration = Duration::from_millis(200);

    proptest! {
        #[test]
        fn timeouts_grow_at_most_fourfold_and_are_exact_again_after_15_punctual_seconds(
            delays in prop::collection::vec(0u64..3000, 1..20),
        ) {
            let mut health = LocalHealth::default();
            let mut now = Time::ZERO;
            for delay in delays.into_iter().map(Duration::from_millis) {
                now = now.plus(TICK + delay);
                health.record(now, delay);
                prop_assert!(health.stretch(SECOND) <= 4 * SECOND);
                prop_assert!(delay <= TOLERANCE || health.stretch(SECOND) > SECOND);
            }

            for _ in 0..75 {
                now = now.plus(TICK + TOLERANCE);
                health.record(now, TOLERANCE);
            }
            prop_assert!(!health.is_late());
            prop_assert_eq!(health.stretch(SECOND), SECOND);
        }
    }
}
