//! The writer thread of the audit log.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;
use wattle_contracts::audit::{AuditEvent, Head};
use wattle_mesh_net::WallClock;

use super::WriterCommand;
use super::keep::Keep;
use super::member_throttle::{MemberThrottle, member_behind};
use super::throttle::Throttle;

/// Maximum number of entries in one write.
const MAX_BATCH: usize = 256;

/// Minimum interval between two syncs to disk.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// New entries are signed at this interval, or after a fixed number of entries.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(600);
const CHECKPOINT_ENTRIES: u64 = 1000;

/// Minimum interval between two log lines about a disk failure.
const COMPLAINT_INTERVAL: Duration = Duration::from_secs(60);

/// Writes queued events until it is told to end.
pub(super) struct Writer {
    keep: Keep,
    clock: WallClock,
    started: Instant,
    throttle: Throttle,
    /// The events of members have passed it before they were queued.
    members: Arc<Mutex<MemberThrottle>>,
    /// The number of events that did not fit in the queue.
    lost: Arc<AtomicU64>,
    /// The number of events that could not be written.
    unwritten: u64,
    shown: watch::Sender<Head>,
    /// The time of the oldest unsynced write.
    unsynced: Option<Instant>,
    /// The time and entry number of the last checkpoint.
    signed: (Instant, u64),
    complained: Option<Instant>,
    /// The caller that waits for the next sync.
    waiting: Option<SyncSender<()>>,
}

impl Writer {
    pub(super) fn new(
        keep: Keep,
        clock: WallClock,
        lost: Arc<AtomicU64>,
        members: Arc<Mutex<MemberThrottle>>,
        shown: watch::Sender<Head>,
    ) -> Self {
        let started = Instant::now();
        let signed = (started, keep.head().number);
        Self {
            keep,
            clock,
            started,
            throttle: Throttle::default(),
            members,
            lost,
            unwritten: 0,
            shown,
            unsynced: None,
            signed,
            complained: None,
            waiting: None,
        }
    }

    pub(super) fn run(mut self, told: &Receiver<WriterCommand>) {
        loop {
            let (batch, ends) = self.take(told);
            self.write(batch);
            self.settle(ends);
            if ends {
                return;
            }
        }
    }

    /// Takes the next batch of events. Also returns whether it is the last.
    fn take(&mut self, told: &Receiver<WriterCommand>) -> (Vec<AuditEvent>, bool) {
        let mut batch = Vec::new();
        let mut ends = false;
        let mut next = told.recv_timeout(SYNC_INTERVAL);
        loop {
            match next {
                Ok(WriterCommand::Happened(event)) => {
                    if member_behind(&event).is_some()
                        || self.throttle.admits(self.started.elapsed(), &event)
                    {
                        batch.push(event);
                    }
                }
                Ok(WriterCommand::Sync(caller)) => self.waiting = Some(caller),
                Ok(WriterCommand::End) | Err(RecvTimeoutError::Disconnected) => ends = true,
                Err(RecvTimeoutError::Timeout) => {}
            }
            if ends || self.waiting.is_some() || batch.len() >= MAX_BATCH {
                break;
            }
            match told.try_recv() {
                Ok(more) => next = Ok(more),
                Err(_) => break,
            }
        }
        batch.extend(self.throttle.counted(self.started.elapsed(), ends));
        batch.extend(self.members.lock().counted(Instant::now(), ends));
        (batch, ends)
    }

    fn write(&mut self, mut batch: Vec<AuditEvent>) {
        let lost = self.lost.swap(0, Ordering::Relaxed);
        self.unwritten = self.unwritten.saturating_add(lost);
        if self.unwritten > 0 {
            batch.insert(0, AuditEvent::Lost { entries: self.unwritten });
        }
        if batch.is_empty() {
            return;
        }
        match self.keep.add(self.clock.now(), &batch) {
            Ok(()) => {
                self.unwritten = 0;
                self.unsynced.get_or_insert_with(Instant::now);
                // Witness entries don't count as growth, or an idle mesh would witness its own witnessing forever.
                let is_witnessed = |one: &AuditEvent| matches!(one, AuditEvent::Witnessed { .. });
                if !batch.iter().all(is_witnessed) {
                    self.shown.send_replace(self.keep.head());
                }
            }
            Err(error) => {
                let told = usize::from(self.unwritten > 0);
                self.unwritten = self.unwritten.saturating_add((batch.len() - told) as u64);
                self.complain(&error);
            }
        }
    }

    /// Signs and syncs what is due; all of it, if the log ends.
    fn settle(&mut self, ends: bool) {
        let (at, number) = self.signed;
        let new = self.keep.head().number.saturating_sub(number);
        if new > 0 && (ends || new >= CHECKPOINT_ENTRIES || at.elapsed() >= CHECKPOINT_INTERVAL) {
            match self.keep.checkpoint(self.clock.now()) {
                Ok(()) => {
                    self.signed = (Instant::now(), self.keep.head().number);
                    self.unsynced.get_or_insert_with(Instant::now);
                }
                Err(error) => self.complain(&error),
            }
        }
        let waiting = self.waiting.take();
        let is_urgent = ends || waiting.is_some();
        if self.unsynced.is_some_and(|since| is_urgent || since.elapsed() >= SYNC_INTERVAL) {
            match self.keep.sync() {
                Ok(()) => self.unsynced = None,
                Err(error) => self.complain(&error),
            }
        }
    }

    fn complain(&mut self, error: &anyhow::Error) {
        if self.complained.is_none_or(|at| at.elapsed() >= COMPLAINT_INTERVAL) {
            self.complained = Some(Instant::now());
            tracing::error!(
                "the audit log can't be written, so events are only counted: {error:#}"
            );
        }
    }
}
