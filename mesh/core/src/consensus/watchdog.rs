//! Notices a disk that hangs. A hang is no error, and heartbeats need no disk, so Raft would keep such a leader forever.
//!
//! Each write has a deadline. A request may hang before it has proposed anything, so a leader whose callers keep waiting
//! makes a write of its own. A node that lacks the processor is slow to learn that a write has ended, so it waits longer.

use std::collections::VecDeque;
use std::time::Duration;

use super::{Cause, Output, Replica, Work};
use crate::time::Time;

/// The time for a write, and the rate in bytes per second at which a large one gets more.
const TIMEOUT: Duration = Duration::from_secs(5);
const SLOWEST_DISK: usize = 2 << 20;

/// The further time for a write while this node is late, and the interval at which a slow write has that measured.
const OVERLOAD_GRACE: Duration = Duration::from_secs(25);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The time for which callers wait, and nothing is written, before the disk is probed.
const PROBE_DELAY: Duration = Duration::from_secs(2);

/// The pause between two signs of waiting callers from which they count as unrelated.
const DOUBT_GAP: Duration = Duration::from_millis(1500);

#[derive(Default)]
pub(super) struct Watchdog {
    /// The number and the deadline of each write in progress.
    writes: VecDeque<(u64, Time)>,
    work: Option<Time>,
    unflushed_bytes: usize,
    /// The first and the last sign of waiting callers since the last write.
    doubt: Option<(Time, Time)>,
    checked: Time,
    is_stalled: bool,
}

impl Watchdog {
    pub(super) fn problem(&self) -> Option<&'static str> {
        self.is_stalled.then_some("its disk does not respond: check or replace it")
    }

    /// The time of the next check. A few precede the deadline of a write, since one punctual timer may be luck.
    pub(super) fn deadline(&self) -> Time {
        let due = self.due();
        if self.is_stalled || due == Time::NEVER {
            return Time::NEVER;
        }
        let left = due.since(self.checked);
        let pause = left.saturating_sub(3 * CHECK_INTERVAL).max(CHECK_INTERVAL);
        self.checked.plus(if left.is_zero() { pause } else { pause.min(left) })
    }

    pub(super) fn note_written(&mut self, number: u64) {
        while self.writes.pop_front_if(|(write, _)| *write <= number).is_some() {
            self.doubt = None;
        }
    }

    pub(super) fn note_worked(&mut self) {
        self.work = None;
    }

    /// Gives the writes among `outputs` their deadlines.
    pub(super) fn note_outputs(&mut self, now: Time, outputs: &[Output]) {
        let due = |bytes| now.plus(TIMEOUT + Duration::from_secs((bytes / SLOWEST_DISK) as u64));
        for output in outputs {
            match output {
                Output::Write(write) => {
                    let bytes: usize = write.entries.iter().map(|entry| entry.data.len()).sum();
                    let earlier = self.writes.back().map_or(now, |(_, due)| *due);
                    self.writes.push_back((write.number, due(bytes).max(earlier)));
                }
                Output::Work(Work::Apply(effects)) => {
                    self.unflushed_bytes += effects.iter().map(|(_, it)| it.len()).sum::<usize>();
                    self.work = Some(due(self.unflushed_bytes));
                }
                Output::Work(Work::Flush) => {
                    self.work = Some(due(std::mem::take(&mut self.unflushed_bytes)));
                }
                _ => {}
            }
        }
    }

    fn due(&self) -> Time {
        let write = self.writes.front().map_or(Time::NEVER, |(_, due)| *due);
        write.min(self.work.unwrap_or(Time::NEVER))
    }
}

impl Replica {
    /// Reports that a caller waits for the store. It also ends the sleep.
    pub fn doubt(&mut self, now: Time) {
        self.wake(now);
        self.note_callers(now);
    }

    /// Reports that a request is in progress, which may hang.
    pub fn note_callers(&mut self, now: Time) {
        self.note_use(now);
        if !self.is_leader() || self.membership.voters().count() < 3 || !self.is_saved() {
            return;
        }

        let recent = self.watchdog.doubt.filter(|(_, last)| now.since(*last) < DOUBT_GAP);
        let since = recent.map_or(now, |(since, _)| since);
        self.watchdog.doubt = Some((since, now));
        if now.since(since) >= PROBE_DELAY {
            // The log and the data may be on different disks.
            self.write(&[]);
            self.data.flush_now(now);
        }
    }

    /// Reports that the work in progress has advanced. One small effect may write a whole streamed transaction.
    pub fn note_progress(&mut self, now: Time) {
        self.watchdog.work = self.watchdog.work.map(|due| due.max(now.plus(TIMEOUT)));
    }

    /// Passes the leadership on if a write is overdue, and the other voters can do without this one.
    pub(super) fn watch_disk(&mut self, now: Time) {
        let is_excused = self.timing.is_late(now) && !self.watchdog.is_stalled;
        let grace = if is_excused { OVERLOAD_GRACE } else { Duration::ZERO };
        let is_stalled = self.watchdog.due().plus(grace) <= now;
        self.watchdog.checked = now;
        let was_stalled = std::mem::replace(&mut self.watchdog.is_stalled, is_stalled);
        if !is_stalled || !self.is_leader() {
            return;
        }
        if !was_stalled {
            self.wake(now);
        }

        let last = self.log().last().index;
        let mut able = self.others();
        able.retain(|one| {
            one.is_voter && self.is_responsive(now, one.id) && self.matched(one.id) == last
        });
        if 2 * able.len() > self.membership.voters().count()
            && let Some(successor) = able.iter().find(|one| !one.is_tiebreaker)
        {
            self.abdicate(now, successor.id, Cause::HungDisk);
        }
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.watchdog.is_stalled
    }
}
