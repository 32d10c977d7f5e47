//! A machine's fitness for a floating address, judged from outside of its node.

use std::time::Duration;

use crate::time::Time;

/// The silence after which a node counts as hung. With VRRP's own timeout, the address has moved within three seconds.
const SILENT_AFTER: Duration = Duration::from_millis(1500);

/// The silence after which a machine gives the address up, even if no other takes it. Its node may have left for good, and
/// the address may since belong to something else.
const GONE_AFTER: Duration = Duration::from_secs(60);

/// The claim of one machine to an address. The best one holds it, so the address moves only if that helps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    /// Its node has not responded for long.
    Gone,
    /// Its node does not respond.
    Silent,
    /// Its node responds, but can't serve every request.
    Unready,
    /// Its node is ready.
    Ready,
}

/// The last response of a node.
#[derive(Debug, Default)]
pub struct FitnessTracker {
    heard: Option<Time>,
    is_dead: bool,
}

impl FitnessTracker {
    /// Notes a response.
    pub fn heard(&mut self, now: Time) {
        *self = Self { heard: Some(now), is_dead: false };
    }

    /// Notes that the node's socket refuses connections, which needs no timeout.
    pub fn refused(&mut self) {
        self.is_dead = true;
    }

    /// The fitness at `now` for an address for which the node last said `is_ready`.
    pub fn fitness(&self, now: Time, is_ready: bool) -> Fitness {
        match self.heard.map(|heard| now.since(heard)) {
            None => Fitness::Gone,
            Some(silence) if silence >= GONE_AFTER => Fitness::Gone,
            Some(silence) if silence >= SILENT_AFTER || self.is_dead => Fitness::Silent,
            Some(_) if is_ready => Fitness::Ready,
            Some(_) => Fitness::Unready,
        }
    }
}
