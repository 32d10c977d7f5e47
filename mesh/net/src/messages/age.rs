//! The clock that measures the age of messages, and its checkpoints on disk.

use std::fs;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use wattle_mesh_core::outbox::{BootTime, OutboxTime};

use super::Messenger;

/// Interval between checkpoints of the clock while messages are queued. A crash of the machine
/// loses at most this much of their age.
const CLOCK_NOTE_INTERVAL: Duration = Duration::from_secs(60);

/// This clock keeps running while the machine is suspended.
#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// The time since boot, and the id of this boot.
pub(super) fn machine_time() -> BootTime {
    // See proc_sys_kernel(5). In a time namespace (time_namespaces(7)) the clock has a different origin.
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
    let space = fs::read_link("/proc/self/ns/time").unwrap_or_default();
    let boot = boot.map(|boot| format!("{} {}", boot.trim(), space.display()));
    BootTime { boot, elapsed: since_boot() }
}

fn since_boot() -> Duration {
    let time = clock_gettime(CLOCK);
    let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
    Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or_default())
}

impl Messenger {
    /// The time by the outbox's own clock.
    pub(super) fn time(&self) -> OutboxTime {
        self.inner.ages.time(since_boot())
    }

    /// Whether a checkpoint of the clock is due.
    pub(super) fn note_is_due(&self) -> bool {
        let noted = *self.inner.noted.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        self.time().since(noted) >= CLOCK_NOTE_INTERVAL
    }

    /// Saves a checkpoint of the clock.
    pub(super) async fn note_clock(&self) {
        let note = self.inner.ages.note(since_boot());
        // Update this first, so that a failed write is not retried on every step.
        *self.inner.noted.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = note.time;
        if let Err(error) = self.inner.store.note_clock(note).await {
            tracing::warn!(%error, "failed to save the age of messages; they will be kept longer");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_reports_its_uptime() {
        let (before, after) = (machine_time(), machine_time());
        assert_eq!(before.boot, after.boot);
        assert!(Duration::ZERO < before.elapsed && before.elapsed <= after.elapsed);
    }
}
