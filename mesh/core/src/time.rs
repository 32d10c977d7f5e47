//! The monotonic time that the state machines use. It is always passed in.

use std::fmt;
use std::time::Duration;

/// A moment on one node's monotonic clock, in microseconds since that node started. It is
/// meaningless on another node or after a restart; for those, use
/// [`wattle_contracts::trust::UnixMillis`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Time(u64);

impl Time {
    /// When the node started.
    pub const ZERO: Self = Self(0);
    /// A moment later than any other, for things that are never due.
    pub const NEVER: Self = Self(u64::MAX);

    /// The moment at which the node has run for `elapsed`.
    pub fn since_start(elapsed: Duration) -> Self {
        Self(micros(elapsed))
    }

    /// The node's uptime at this moment.
    pub fn elapsed(self) -> Duration {
        Duration::from_micros(self.0)
    }

    /// This moment plus `duration`; at most [`Time::NEVER`].
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(micros(duration)))
    }

    /// The time since `earlier`; zero if that is in the future.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::NEVER => f.write_str("never"),
            time => write!(f, "{:?}", time.elapsed()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_never_wraps() {
        let late = Time::NEVER.plus(Duration::from_secs(1));
        assert_eq!(late, Time::NEVER);
        assert_eq!(Time::ZERO.since(late), Duration::ZERO);
        assert_eq!(Time::ZERO.plus(Duration::MAX), Time::NEVER);
        let second = Duration::from_secs(1);
        assert_eq!(Time::since_start(second).plus(second).elapsed(), 2 * second);
    }
}
