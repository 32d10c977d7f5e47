//! The progress of the files and stores that a node transfers.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use wattle_contracts::id::{Digest, NodeId};

use crate::time::Time;

/// The time without new bytes after which a transfer has stalled.
pub const STALL_TIME: Duration = Duration::from_secs(20);

/// The rate is the average over this many samples, which are at least [`SAMPLE_INTERVAL`] apart.
const MAX_SAMPLES: usize = 30;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The time for which an interrupted transfer is remembered, so that its next attempt continues it.
const RETENTION: Duration = Duration::from_secs(10 * 60);

/// The number of transfers above which interrupted ones are forgotten early.
const MAX_REMEMBERED: usize = 256;

/// The subject of a transfer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TransferKey {
    /// A file.
    Artifact(Digest),
    /// The data of the store with this name.
    Store(String),
}

/// The state of a transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransferProgress {
    /// Its subject.
    pub what: TransferKey,
    /// The node at the other end.
    pub peer: NodeId,
    /// The number of bytes so far.
    pub done: u64,
    /// The number of bytes in all; 0 if unknown.
    pub total: u64,
    /// The recent rate, in bytes per second.
    pub rate: u64,
    /// The time since it last got further than ever before; `None` if it never did.
    pub idle: Option<Duration>,
}

impl TransferProgress {
    /// Whether it advances. Bytes that an earlier attempt had received already don't count.
    pub fn is_arriving(&self) -> bool {
        self.idle.is_some_and(|idle| idle < STALL_TIME)
    }

    /// The estimated time until it is complete.
    pub fn time_left(&self) -> Option<Duration> {
        let left = self.total.checked_sub(self.done).filter(|_| self.total > 0)?;
        (self.is_arriving() && self.rate > 0).then(|| Duration::from_secs(left.div_ceil(self.rate)))
    }
}

/// The transfers of a node.
#[derive(Debug, Default)]
pub struct Transfers(BTreeMap<(TransferKey, NodeId), Meter>);

#[derive(Debug, Default)]
struct Meter {
    /// The number of attempts in progress, and the time at which the last one ended.
    attempts: usize,
    ended: Time,
    total: u64,
    /// `None` until the attempt has reported its starting point.
    done: Option<u64>,
    furthest: u64,
    advanced: Option<Time>,
    /// The bytes that all attempts have moved, and earlier values of it.
    moved: u64,
    samples: VecDeque<(Time, u64)>,
}

impl Transfers {
    /// Begins an attempt.
    pub fn begin(&mut self, now: Time, key: (TransferKey, NodeId), total: u64) {
        let is_full = self.0.len() >= MAX_REMEMBERED;
        self.0.retain(|_, it| it.attempts > 0 || (!is_full && now.since(it.ended) < RETENTION));
        let meter = self.0.entry(key).or_default();
        if meter.total != total {
            *meter = Meter { attempts: meter.attempts, total, ..Meter::default() };
        }
        meter.attempts += 1;
        meter.done = None;
    }

    /// Records the bytes so far. The first value of an attempt is its starting point.
    pub fn set(&mut self, now: Time, key: &(TransferKey, NodeId), done: u64) {
        let Some(meter) = self.0.get_mut(key) else { return };
        if let Some(before) = meter.done.replace(done) {
            meter.moved = meter.moved.saturating_add(done.saturating_sub(before));
            if done > meter.furthest {
                meter.advanced = Some(now);
            }
        }
        meter.furthest = meter.furthest.max(done);
        if meter.samples.back().is_none_or(|(at, _)| now.since(*at) >= SAMPLE_INTERVAL) {
            if meter.samples.len() >= MAX_SAMPLES {
                meter.samples.pop_front();
            }
            meter.samples.push_back((now, meter.moved));
        }
    }

    /// Ends an attempt.
    pub fn end(&mut self, now: Time, key: &(TransferKey, NodeId)) {
        let Some(meter) = self.0.get_mut(key) else { return };
        (meter.attempts, meter.ended) = (meter.attempts.saturating_sub(1), now);
        if meter.attempts == 0 && meter.furthest >= meter.total {
            self.0.remove(key);
        }
    }

    /// The transfers in progress.
    pub fn progress(&self, now: Time) -> Vec<TransferProgress> {
        let open = self.0.iter().filter(|(_, meter)| meter.attempts > 0);
        open.map(|((what, peer), meter)| {
            let (since, before) = meter.samples.front().copied().unwrap_or((now, meter.moved));
            let rate =
                u128::from(meter.moved - before) * 1000 / now.since(since).as_millis().max(1);
            TransferProgress {
                what: what.clone(),
                peer: *peer,
                done: meter.done.unwrap_or(meter.furthest),
                total: meter.total,
                rate: u64::try_from(rate).unwrap_or(u64::MAX),
                idle: meter.advanced.map(|at| now.since(at)),
            }
        })
        .collect()
    }
}
