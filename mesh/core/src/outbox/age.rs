//! Measures the age of messages with a clock that can't be set.
//!
//! A message may wait for days, across restarts, on a machine whose wall clock starts in 1970 and
//! is corrected hours later. By the wall clock, every waiting message would expire at that moment.
//! So age is measured in machine uptime: `CLOCK_BOOTTIME` (clock_gettime(2)), which keeps running
//! while the machine sleeps or the node restarts, and is never set. The time for which the machine
//! is off has no trustworthy source and does not count, nor does time that was not recorded before
//! a crash of the machine. A message may therefore be kept longer than its limit, but never expires
//! early.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A moment on the outbox's clock: the milliseconds of machine uptime since the outbox was created.
/// It stays valid across restarts.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct OutboxTime(pub u64);

impl OutboxTime {
    /// The time since `earlier`; zero if that is in the future.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }

    fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)))
    }
}

/// The machine's uptime.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootTime {
    /// The unique id of the current boot; `None` if the system does not provide one.
    pub boot: Option<String>,
    /// The time since the boot.
    pub elapsed: Duration,
}

/// A periodic checkpoint of the clock, from which it resumes after a restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockNote {
    /// The time on the outbox's clock.
    pub time: OutboxTime,
    /// The machine's uptime at that moment.
    pub machine: BootTime,
}

/// The outbox's clock while the node runs.
#[derive(Debug, Clone)]
pub struct AgeClock {
    /// The id of the boot in which it runs.
    boot: Option<String>,
    began: Duration,
    base: OutboxTime,
}

impl AgeClock {
    /// Resumes from the last checkpoint. `newest` is the time of the newest message on disk, which
    /// the clock must have reached. `machine` is the current uptime.
    pub fn resume(noted: Option<&ClockNote>, newest: OutboxTime, machine: BootTime) -> Self {
        let BootTime { boot, elapsed: began } = machine;
        let base = noted.map_or(OutboxTime::default(), |noted| {
            let same = boot.is_some() && boot == noted.machine.boot;
            let off = began.saturating_sub(noted.machine.elapsed);
            if same { noted.time.plus(off) } else { noted.time }
        });
        Self { boot, began, base: base.max(newest) }
    }

    /// The time at which the machine's uptime is `elapsed`.
    pub fn time(&self, elapsed: Duration) -> OutboxTime {
        self.base.plus(elapsed.saturating_sub(self.began))
    }

    /// The checkpoint to store at that uptime.
    pub fn note(&self, elapsed: Duration) -> ClockNote {
        let machine = BootTime { boot: self.boot.clone(), elapsed };
        ClockNote { time: self.time(elapsed), machine }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// An event in the life of a machine, with its duration in seconds.
    #[derive(Debug, Clone)]
    enum Event {
        Runs(u32),
        Notes,
        Takes,
        /// The node is stopped and started again.
        Restarts(u32),
        /// The machine was off for any time, and the node starts this long after the boot.
        Reboots(u32),
    }

    fn event() -> impl Strategy<Value = Event> {
        prop_oneof![
            4 => (0u32..100_000).prop_map(Event::Runs),
            2 => Just(Event::Notes),
            2 => Just(Event::Takes),
            1 => (0u32..100_000).prop_map(Event::Restarts),
            1 => (0u32..1000).prop_map(Event::Reboots),
        ]
    }

    fn machine(boot: u64, elapsed: u64) -> BootTime {
        BootTime { boot: Some(boot.to_string()), elapsed: Duration::from_secs(elapsed) }
    }

    proptest! {
        /// An age never exceeds the machine's uptime since the message was published. It falls
        /// short only by the time that was not recorded before a reboot, and by the time from the
        /// boot to the node's start.
        #[test]
        fn age_counts_only_the_uptime_of_the_machine(
            events in prop::collection::vec(event(), 0..60),
        ) {
            let (mut boot, mut elapsed) = (0, 50);
            let mut clock = AgeClock::resume(None, OutboxTime::default(), machine(boot, elapsed));
            // A node stores a checkpoint when it starts, and then periodically.
            let (mut noted, mut since_note) = (clock.note(Duration::from_secs(elapsed)), 0u64);
            // For each message: when it was published, the uptime since then, and how much of that
            // may be missing.
            let mut taken: Vec<(OutboxTime, u64, u64)> = Vec::new();
            for event in events {
                let (on, again) = match event {
                    Event::Runs(seconds) => (seconds, false),
                    Event::Restarts(seconds) | Event::Reboots(seconds) => (seconds, true),
                    Event::Notes | Event::Takes => (0, false),
                };
                if let Event::Reboots(..) = event {
                    (boot, elapsed) = (boot + 1, 0);
                }
                elapsed += u64::from(on);
                since_note += u64::from(on);
                for (_, age, missing) in &mut taken {
                    *age += u64::from(on);
                    if let Event::Reboots(..) = event {
                        *missing = (*missing + since_note).min(*age);
                    }
                }
                let now = Duration::from_secs(elapsed);
                if again {
                    let newest = taken.iter().map(|(time, ..)| *time).max().unwrap_or_default();
                    clock = AgeClock::resume(Some(&noted), newest, machine(boot, elapsed));
                }
                if again || matches!(event, Event::Notes) {
                    (noted, since_note) = (clock.note(now), 0);
                }
                if let Event::Takes = event {
                    taken.push((clock.time(now), 0, 0));
                }
                let now = clock.time(now);
                for (time, age, missing) in &taken {
                    let told = now.since(*time).as_secs();
                    prop_assert!(told <= *age, "{told} s, where {age} s have passed");
                    prop_assert!(told + missing >= *age, "{told} s of {age} s, {missing} s unknown");
                }
            }
        }
    }

    #[test]
    fn a_restart_of_the_node_counts_and_a_machine_that_was_off_does_not() {
        let noted = AgeClock::resume(None, OutboxTime(7000), machine(1, 100));
        let note = noted.note(Duration::from_secs(160));
        assert_eq!(note.time, OutboxTime(67_000));
        let again = AgeClock::resume(Some(&note), OutboxTime(0), machine(1, 460));
        assert_eq!(again.time(Duration::from_secs(461)), OutboxTime(368_000));
        let rebooted = AgeClock::resume(Some(&note), OutboxTime(0), machine(2, 460));
        assert_eq!(rebooted.time(Duration::from_secs(461)), OutboxTime(68_000));
        // A message published after the last checkpoint is not in the future.
        let rebooted = AgeClock::resume(Some(&note), OutboxTime(90_000), machine(2, 460));
        assert_eq!(rebooted.time(Duration::from_secs(460)), OutboxTime(90_000));
        // Without a boot id, two boots are never assumed to be the same.
        let unknown = BootTime { boot: None, elapsed: Duration::from_secs(900) };
        let note = ClockNote { time: OutboxTime(5), machine: unknown.clone() };
        let resumed = AgeClock::resume(Some(&note), OutboxTime(0), unknown);
        assert_eq!(resumed.time(Duration::from_secs(900)), OutboxTime(5));
    }
}
