//! Limits the bulk bytes in flight to or from one peer, so that calls, gossip and messages never wait behind a long
//! queue.
//!
//! The window is the measured rate times a target delay, which is the empty line's round trip plus a short queue. It
//! at most doubles in each round trip. Only delays are measured, so this works over any transport or relay.

use std::time::Duration;

use crate::time::Time;

/// The smallest grant, in bytes: the payload of one packet. Every grant is a multiple of it.
pub const MIN_GRANT_BYTES: usize = 1400;

/// The first and smallest window, in bytes.
const MIN_WINDOW_BYTES: usize = 2 * MIN_GRANT_BYTES;

/// The largest window, in bytes.
pub const MAX_WINDOW_BYTES: usize = 4 * 1024 * 1024;

/// Target length of the queue on the line. A quarter of the round trip is added.
pub const TARGET_QUEUE: Duration = Duration::from_millis(200);

/// Idle time after which the measurements are discarded.
pub const MAX_IDLE: Duration = Duration::from_secs(30);

/// Number of pipelined grants in a large window. A small one has fewer, because each request may be lost.
const GRANTS_PER_WINDOW: usize = 8;

/// Number of target delays after which the round trip is measured again.
const PROBE_INTERVAL: u32 = 64;

/// The way in which a transfer uses the window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pacing {
    /// One grant at a time, which gets all of the free window.
    StopAndWait,
    /// Several smaller grants at a time, which keeps a long line full.
    Pipelined,
}

/// Permission to have some bytes in flight. It must be returned to its pacer.
#[derive(Debug)]
pub struct Grant {
    bytes: usize,
    at: Time,
    /// The pacer's count of delivered bytes at that time.
    delivered: u64,
    /// The bytes in flight at that time, including these, and at most the window.
    in_flight: usize,
    is_probe: bool,
    /// Whether it was given during or just after a stall.
    follows_stall: bool,
}

impl Grant {
    /// The number of bytes that may be requested or sent.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

/// The window of bulk bytes for one peer.
#[derive(Debug)]
pub struct Pacer {
    window: usize,
    in_flight: usize,
    delivered: u64,
    /// The shortest time that a grant has taken since the last probe.
    round_trip: Option<Duration>,
    next_probe: Time,
    /// The largest window that a grant of this period has justified, and the period's end.
    best: usize,
    period_end: Time,
    /// The time from which the next grant is overdue at the measured rate.
    next_due: Time,
    /// The time at which the effects of the last stall are over.
    recovered: Time,
    last_used: Time,
}

impl Default for Pacer {
    fn default() -> Self {
        Self {
            window: MIN_WINDOW_BYTES,
            in_flight: 0,
            delivered: 0,
            round_trip: None,
            next_probe: Time::NEVER,
            best: 0,
            period_end: Time::ZERO,
            next_due: Time::NEVER,
            recovered: Time::ZERO,
            last_used: Time::ZERO,
        }
    }
}

impl Pacer {
    /// Grants some bytes. Otherwise returns when to ask again, unless a grant is returned earlier.
    pub fn request(&mut self, now: Time, pacing: Pacing) -> Result<Grant, Time> {
        if self.is_idle(now) {
            *self = Self::default();
        }
        let share = (self.window / 3).min(2 * MIN_GRANT_BYTES);
        let share = whole_packets(share.max(self.window / GRANTS_PER_WINDOW));
        // A round trip that has grown looks like a queue. One packet on an empty line tells them apart.
        let is_probe = now >= self.next_probe;
        if is_probe && self.in_flight > 0 {
            return Err(Time::NEVER);
        }
        let bytes = match pacing {
            _ if is_probe => MIN_GRANT_BYTES,
            Pacing::StopAndWait => {
                share.max(whole_packets(self.window.saturating_sub(self.in_flight)))
            }
            Pacing::Pipelined => share,
        };
        let is_overdrawn = self.in_flight + bytes / 2 > self.window;
        if is_overdrawn {
            // One lost packet holds back all later ones for a round trip, although they have left the line. So a full
            // window is overdrawn, at a little less than the measured rate.
            if pacing == Pacing::StopAndWait || self.in_flight + bytes > 2 * self.window {
                return Err(Time::NEVER);
            }
            if now < self.next_due {
                return Err(self.next_due);
            }
        }
        self.in_flight += bytes;
        if let Some(round_trip) = self.round_trip {
            let share = bytes as f64 / self.window as f64;
            self.next_due = now.plus(target_delay(round_trip).mul_f64(share * 1.125));
        }
        let in_flight = self.in_flight.min(self.window);
        let follows_stall = is_overdrawn || now < self.recovered;
        Ok(Grant { bytes, at: now, delivered: self.delivered, in_flight, is_probe, follows_stall })
    }

    /// Returns a grant of which `bytes` have arrived or were acknowledged.
    pub fn complete(&mut self, now: Time, grant: Grant, bytes: usize) {
        let delay = now.since(grant.at).max(Duration::from_micros(1));
        let known = self.round_trip.filter(|_| !grant.is_probe);
        let shortest = known.map_or(delay, |known| known.min(delay));
        let target = target_delay(shortest);
        self.round_trip = Some(shortest);
        if known.is_none() {
            self.next_probe = now.plus(target * PROBE_INTERVAL);
        }

        self.delivered += bytes.min(grant.bytes) as u64;
        let delivered = (self.delivered - grant.delivered).min(grant.in_flight as u64);
        // A stall empties the line, which is no sign of a faster one.
        let gain = target.div_duration_f64(delay).min(if grant.follows_stall { 0.9 } else { 2.0 });
        if delay > target + target / 2 {
            self.recovered = now.plus(target);
        }
        let justified = (delivered as f64 * gain) as usize;
        self.best = self.best.max(justified.clamp(MIN_WINDOW_BYTES, MAX_WINDOW_BYTES));
        self.window = self.window.max(self.best);
        // A single late grant means a lost packet. Only a whole period of them means a slower line.
        if now >= self.period_end {
            if self.period_end != Time::ZERO {
                self.window = std::mem::take(&mut self.best);
            }
            self.period_end = now.plus(2 * target);
        }
        self.cancel(now, grant);
    }

    /// Returns a grant that was not used, or whose transfer has failed.
    pub fn cancel(&mut self, now: Time, grant: Grant) {
        self.in_flight = self.in_flight.saturating_sub(grant.bytes);
        self.last_used = now;
    }

    /// Whether the pacer has been unused for so long that it can be dropped.
    pub fn is_idle(&self, now: Time) -> bool {
        self.in_flight == 0 && now.since(self.last_used) >= MAX_IDLE
    }
}

/// The time that a grant should take.
fn target_delay(round_trip: Duration) -> Duration {
    round_trip + round_trip / 4 + TARGET_QUEUE
}

fn whole_packets(bytes: usize) -> usize {
    (bytes / MIN_GRANT_BYTES).max(1) * MIN_GRANT_BYTES
}
