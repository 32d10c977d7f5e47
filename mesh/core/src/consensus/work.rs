//! Chooses the next work on the replica's data, and follows up on its result.

use std::time::Duration;

use bytes::Bytes;
use wattle_contracts::consensus::{Body, EntryKind};

use super::copy::PieceRequest;
use super::{Aside, Meta, Output, Replica, Standing, convert};
use crate::time::Time;

/// The size of one batch of effects in bytes, unless it has only one, and its maximum number of entries.
const BATCH_BYTES: usize = 4 << 20;
const BATCH_ENTRIES: usize = 4096;

/// Applied effects are flushed after this time, or this many bytes. Until then, they stay in the log. Most commits change
/// the same few pages, which then reach the disk once for all of them.
const FLUSH_DELAY: Duration = Duration::from_secs(15);
const FLUSH_BYTES: usize = 8 << 20;

/// The delay for data that was not flushed since it was opened or copied.
const SHORT_FLUSH_DELAY: Duration = Duration::from_millis(500);

/// The delay while the node stops, or somebody waits for the flush, and of a flush that has to wait for a write.
const HURRIED_FLUSH_DELAY: Duration = Duration::from_millis(50);

/// The pause after failed work.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The size of the applied log that is kept for a member that lags, in bytes. Beyond it, that member needs a copy.
const MAX_LOG_BYTES: usize = 64 << 20;

/// The factor by which that grows while a lagging member responds, so that its copy can end.
const LOG_FACTOR_FOR_COPY: usize = 4;

/// Work on the data. See `Machine` in the crate `wattle-node-providers`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Work {
    /// Take the data from the embedded backend, and prepare it.
    Open {
        /// Whether the data has no log yet.
        is_new: bool,
    },
    /// Apply these effects, each with its index; 0 for a piece of a copy.
    Apply(Vec<(u64, Bytes)>),
    /// Report that the replay after a restart or a copy is complete.
    CaughtUp,
    /// Make the applied effects durable. The result is [`Worked::Flushed`].
    Flush,
    /// Read about this many bytes from the cursor. The result is [`Worked::Piece`].
    Read(Vec<u8>, usize),
    /// The same, with the result [`Worked::Checksum`].
    Checksum(Vec<u8>, usize),
    /// Keep the data, if there is any, as an undeclared store, unless one [covers](Aside::covers) it. `Clear` follows.
    SetAside(Box<Aside>),
    /// Copy the data for which [`Replica::resume`] was called into place, durably.
    Restore,
    /// Delete the data.
    Clear,
    /// Begin to serve, after the entry with this index. Requests count from now until [`Output::Deposed`].
    Lead(u64),
    /// Forget the effects of the last tenure that were not applied.
    Follow,
}

/// The result of [`Work`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Worked {
    /// Success, without a value.
    Done,
    /// The applied effects are durable, except those from this index on.
    Flushed(Option<u64>),
    /// A piece, and the cursor of the next.
    Piece(Bytes, Option<Vec<u8>>),
    /// The checksum of a piece, and the cursor of the next.
    Checksum(u64, Option<Vec<u8>>),
    /// The data is damaged.
    Damaged(String),
    /// An effect was made for other data than this, which is sound. Nothing of that effect was written.
    Mismatch(String),
    /// The data that the log counts on is not there: the files are gone, older, or another replica's. Nothing was opened.
    Missing(String),
    /// The work has failed, and may succeed later.
    Failed(String),
}

/// The purpose of the work in progress.
enum Job {
    Open,
    Apply {
        upto: u64,
        bytes: usize,
    },
    WritePiece,
    CaughtUp,
    Flush,
    Read(PieceRequest),
    Checksum(u64),
    SetAside,
    Restore,
    Clear,
    Lead,
    Follow,
    /// The replica's standing has changed since it began.
    Obsolete,
}

/// The state of the data.
#[derive(Default)]
pub(super) struct Data {
    job: Option<Job>,
    is_open: bool,
    is_new: bool,
    is_missing: bool,
    needs_follow: bool,
    /// Whether it has been told that its replay is complete.
    has_caught_up: bool,
    /// Whether the last work was on the log, so that a copy has its turn.
    has_applied: bool,
    applied: u64,
    /// The index up to which the data may have effects from before a restart.
    replayed_until: u64,
    max_log_bytes: usize,
    /// Whether it was flushed whole since it was opened or cleared.
    has_flushed: bool,
    is_stopping: bool,
    /// The index for whose flush somebody waits.
    hurried_until: Option<u64>,
    unflushed_bytes: usize,
    flush_at: Option<Time>,
    retry_at: Option<Time>,
    problem: Option<String>,
    /// The reason for an objection that waits for a flush.
    mismatch: Option<String>,
}

impl Data {
    pub(super) fn new(meta: &Meta, last: u64) -> Self {
        let applied = meta.applied.max(meta.base.position.index);
        Self { applied, replayed_until: last, max_log_bytes: MAX_LOG_BYTES, ..Self::default() }
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(super) fn is_busy(&self) -> bool {
        self.job.is_some()
    }

    /// Whether it has no log yet, and is still to be opened.
    pub(super) fn is_new(&self) -> bool {
        self.is_new
    }

    /// Whether it can't be opened, since it is [`Worked::Missing`].
    pub(super) fn is_missing(&self) -> bool {
        self.is_missing && !self.is_open
    }

    /// Whether the node is about to stop.
    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    pub(super) fn applied(&self) -> u64 {
        self.applied
    }

    pub(super) fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    pub(super) fn deadline(&self) -> Time {
        self.retry_at.or(self.flush_at).filter(|_| self.job.is_none()).unwrap_or(Time::NEVER)
    }

    pub(super) fn open_new(&mut self) {
        (self.is_open, self.is_new) = (false, true);
    }

    pub(super) fn note_deposed(&mut self) {
        self.needs_follow = true;
    }

    pub(super) fn rewind(&mut self, applied: u64, last: u64) {
        (self.applied, self.replayed_until) = (applied, last);
    }

    pub(super) fn interrupt(&mut self) {
        if !matches!(self.job, None | Some(Job::Open | Job::Follow)) {
            self.job = Some(Job::Obsolete);
        }
        self.flush_at = None;
        self.retry_at = None;
        self.mismatch = None;
    }

    pub(super) fn flush_now(&mut self, now: Time) {
        self.flush_at = Some(now);
    }

    fn note_unflushed(&mut self, now: Time, bytes: usize) {
        self.unflushed_bytes += bytes;
        let due = now.plus(self.flush_delay());
        self.flush_at = Some(self.flush_at.map_or(due, |earlier| earlier.min(due)));
    }

    fn flush_delay(&self) -> Duration {
        if self.unflushed_bytes >= FLUSH_BYTES {
            Duration::ZERO
        } else if self.is_stopping || self.hurried_until.is_some() {
            HURRIED_FLUSH_DELAY
        } else if !self.has_flushed {
            SHORT_FLUSH_DELAY
        } else {
            FLUSH_DELAY
        }
    }

    /// Flushes soon from now on, so that the node leaves little to replay.
    pub(super) fn note_stop(&mut self, now: Time) {
        self.is_stopping = true;
        self.flush_at = self.flush_at.map(|_| now);
    }
}

impl Replica {
    /// The index up to which the data has all effects.
    pub fn applied(&self) -> u64 {
        self.data.applied
    }

    /// The index of the last applied entry that has an effect, or that stands for a copy of the data.
    pub fn last_applied_effect(&self) -> u64 {
        let last = self.log().after(0).rfind(|entry| {
            entry.index <= self.data.applied && convert::kind(entry) == EntryKind::Effect
        });
        last.map_or(self.meta.last_effect, |entry| entry.index)
    }

    /// Flushes all that is committed soon. That is complete once [`Self::has_flushed`] the result.
    pub fn hurry_flush(&mut self, now: Time) -> u64 {
        self.data.flush_at = self.data.flush_at.map(|_| now);
        self.data.hurried_until = Some(self.committed).filter(|index| *index > self.meta.applied);
        self.committed
    }

    /// Whether the log on disk knows that the data has all effects up to `index`, or is no member's.
    pub fn has_flushed(&self, index: u64) -> bool {
        self.meta.standing != Standing::Member
            || self.meta.applied >= index && self.disk.written >= self.disk.flush
    }

    /// Whether applied effects may stay in memory until the next [`Work::Flush`].
    ///
    /// After a crash, only the log has them then. An only voter has no other copy if that log is damaged, so it writes at once.
    pub fn may_defer_writes(&self) -> bool {
        self.meta.standing == Standing::Member
            && self.data.has_flushed
            && self.membership.voters().count() > 1
    }

    /// Whether the log can stand in for writes that the disk has lost. It does not have the pieces of a copy.
    pub fn can_replay_lost_writes(&self) -> bool {
        !matches!(self.meta.standing, Standing::Copying { .. }) && !self.is_log_too_long()
    }

    /// Whether the log, which is in memory too, has outgrown all that is kept for a purpose.
    fn is_log_too_long(&self) -> bool {
        self.meta.standing == Standing::Member
            && self.log().bytes() > self.data.max_log_bytes * LOG_FACTOR_FOR_COPY
    }

    /// Whether its log is too long, and the work that would shorten it keeps failing. Further entries would use up the memory.
    ///
    /// It ignores heartbeats too. A leader that got responses to those would send the same entries again after each.
    pub(super) fn is_overfilled(&self) -> bool {
        // Only work that succeeds ends the problem, so some must be left.
        let has_work = self.data.is_busy()
            || self.data.flush_at.is_some()
            || self.data.applied < self.committed;
        self.data.problem.is_some() && has_work && self.is_log_too_long()
    }

    /// Lowers the size of the log that is kept for a member that lags, so that a simulation needs copies with little data.
    pub fn limit_log(&mut self, bytes: usize) {
        self.data.max_log_bytes = bytes.min(MAX_LOG_BYTES);
    }

    /// Reports the result of the last [`Output::Work`].
    pub fn handle_worked(&mut self, now: Time, result: Worked) {
        let Some(job) = self.data.job.take() else { return };
        self.watchdog.note_worked();
        let is_leaving = matches!(self.meta.standing, Standing::Leaving { .. });
        if matches!(job, Job::Open) {
            self.data.is_missing = matches!(result, Worked::Missing(_));
        }
        match (job, result) {
            (Job::Obsolete, _) => {}
            (Job::Restore, Worked::Damaged(why) | Worked::Mismatch(why) | Worked::Failed(why)) => {
                self.resumption = None;
                self.handle_failed(now, &Job::Restore, why);
            }
            (job, Worked::Damaged(_) | Worked::Mismatch(_))
                if is_leaving && !matches!(job, Job::Clear) =>
            {
                self.data.is_open = true;
                self.data.is_new = false;
                self.data.needs_follow = false;
                if matches!(job, Job::SetAside) && !self.aside().is_whole {
                    // None of it can be read.
                    self.discard();
                } else {
                    self.mark_unsound();
                    self.save();
                }
            }
            (Job::Read(_), Worked::Failed(_)) => {}
            // A comparison must not cost a vote: the rest of this data may be the only sound copy of it.
            (Job::Checksum(index), Worked::Damaged(_)) => self.data.applied = index,
            (_, Worked::Mismatch(why))
                if self.meta.standing == Standing::Member && !self.is_only_voter() =>
            {
                // An objector drops its log, so the effects before this one must be on disk first.
                self.data.mismatch = Some(why);
                self.data.flush_now(now);
            }
            (job, Worked::Damaged(why) | Worked::Mismatch(why)) => {
                self.detach();
                // Only replacing it helps, which needs no preparation.
                self.data.is_open |= matches!(self.meta.standing, Standing::Detached { .. });
                self.handle_failed(now, &job, why);
            }
            // The replica takes no part, but keeps its place: its disk may yet be mounted, and no other copy may be left.
            (job, Worked::Missing(why)) => {
                self.handle_failed(now, &job, why);
                // A sleeping leader would not notice.
                self.ping_members();
            }
            (job, Worked::Failed(why)) => self.handle_failed(now, &job, why),
            (job, result) => {
                if !matches!(job, Job::Follow | Job::Read(_)) {
                    self.data.problem = None;
                }
                self.handle_succeeded(now, job, result);
            }
        }
    }

    fn handle_failed(&mut self, now: Time, job: &Job, why: String) {
        (self.data.problem, self.data.retry_at) = (Some(why), Some(now.plus(RETRY_DELAY)));
        match job {
            Job::Flush => {
                self.data.flush_at = Some(now);
                // Nothing is applied until it succeeds, so the leader's memory would grow with each commit.
                let is_growing = self.may_defer_writes() && self.data.applied < self.committed;
                if is_growing || self.is_log_too_long() {
                    self.depose();
                }
            }
            // The next checksum would fail as well, and stop the log.
            Job::Checksum(index) => self.data.applied = *index,
            Job::Read(_) => {}
            _ => self.depose(),
        }
        self.wake(now);
    }

    fn handle_succeeded(&mut self, now: Time, job: Job, result: Worked) {
        match (job, result) {
            (Job::Open, _) => {
                self.data.is_open = true;
                self.timing.interrupt();
                if std::mem::take(&mut self.data.is_new) {
                    self.save();
                }
            }
            (Job::Apply { upto, bytes }, _) => {
                self.data.applied = upto;
                self.data.note_unflushed(now, bytes);
            }
            (Job::WritePiece, _) => {
                if let Some((effect, next)) = self.copy.pieces.pop_front() {
                    let is_last = next.is_none();
                    self.data.note_unflushed(now, if is_last { FLUSH_BYTES } else { effect.len() });
                    self.copy.written = Some(next);
                }
            }
            (Job::CaughtUp, _) => self.data.has_caught_up = true,
            (Job::Flush, Worked::Flushed(first_left)) => self.handle_flushed(now, first_left),
            (Job::Read(PieceRequest { from, index, cursor, .. }), Worked::Piece(effect, next)) => {
                let newest = self.newest_in_data();
                self.copy.owes_timeline |= next.is_none();
                self.copy.reported.retain(|id, _| self.membership.get(*id).is_some());
                self.copy.reported.insert(from.1, newest);
                self.send(from, Body::Piece { index, cursor, effect, next, newest });
            }
            (Job::Checksum(index), Worked::Checksum(sum, next)) => {
                self.data.applied = index;
                self.data.note_unflushed(now, 0);
                self.report_checksum(index, sum, next);
            }
            (Job::SetAside, _) if self.has_old_data() => {
                self.forget_old_data();
                self.data.flush_at = None;
                self.save();
            }
            (Job::SetAside, _) => self.discard(),
            (Job::Restore, _) => {
                self.data.is_missing = false;
                self.handle_restored(now);
            }
            (Job::Clear, _) if let Some(resumption) = &mut self.resumption => {
                resumption.is_cleared = true;
            }
            (Job::Clear, _) => match &mut self.meta.standing {
                Standing::Copying { cursor, .. } => {
                    (*cursor, self.meta.whole_from) = (Some(Vec::new()), 0);
                    self.write(&[]);
                }
                _ => {
                    self.retire();
                    self.data.is_missing = false;
                    self.data.is_open = false;
                }
            },
            (Job::Lead, _) => self.handle_leading(),
            (Job::Follow, _) => self.data.needs_follow = false,
            _ => {}
        }
    }

    fn handle_flushed(&mut self, now: Time, first_left: Option<u64>) {
        match self.meta.standing {
            Standing::Copying { .. } => self.save_copy(now),
            Standing::Member => {
                let durable = first_left.map_or(self.data.applied, |index| index.saturating_sub(1));
                let before = (self.meta.applied, self.log().base());
                self.meta.applied = self.meta.applied.max(durable.min(self.data.applied));
                self.data.has_flushed = self.meta.applied >= self.meta.whole_from;
                let lags = |id| self.matched(id) < self.meta.applied && self.is_responsive(now, id);
                let is_needed = self.is_leader() && self.others().iter().any(|one| lags(one.id));
                let max_bytes =
                    self.data.max_log_bytes * if is_needed { LOG_FACTOR_FOR_COPY } else { 1 };
                self.raft.mut_store().compact(&mut self.meta, self.floor, max_bytes);
                if before != (self.meta.applied, self.log().base()) {
                    self.write(&[]);
                    self.disk.flush = self.disk.issued;
                }
                self.data.hurried_until.take_if(|index| *index <= self.data.applied);
                if let Some(why) = self.data.mismatch.take() {
                    self.object(now);
                    self.data.problem = Some(why);
                } else if first_left.is_some() {
                    self.data.note_unflushed(now, 0);
                }
            }
            _ => {}
        }
    }

    pub(super) fn advance_work(&mut self, now: Time) {
        self.data.retry_at.take_if(|at| *at <= now);
        if self.data.job.is_some() || self.data.retry_at.is_some() {
            return;
        }
        if self.disk.written < self.disk.barrier {
            // The end of the write brings the next poll.
            self.data.flush_at = self.data.flush_at.map(|at| at.max(now.plus(HURRIED_FLUSH_DELAY)));
        } else if let Some((job, work)) = self.next_work(now) {
            self.data.has_applied = matches!(job, Job::Apply { .. });
            self.data.has_caught_up &= !matches!(job, Job::Open | Job::Clear);
            self.data.has_flushed &= !matches!(job, Job::Open | Job::Clear);
            self.data.job = Some(job);
            self.out.push(Output::Work(work));
        }
    }

    fn next_work(&mut self, now: Time) -> Option<(Job, Work)> {
        if self.data.needs_follow {
            return Some((Job::Follow, Work::Follow));
        }
        if self.meta.standing.owns_data() && !self.data.is_open {
            return Some((Job::Open, Work::Open { is_new: self.data.is_new }));
        }
        if self.data.flush_at.take_if(|at| *at <= now).is_some() {
            self.data.unflushed_bytes = 0;
            return Some((Job::Flush, Work::Flush));
        }
        match &self.meta.standing {
            Standing::Member => self.next_member_work(now),
            _ if self.resumption.is_some_and(|it| it.is_cleared) => {
                Some((Job::Restore, Work::Restore))
            }
            _ if self.has_old_data() => self.next_aside_work(now),
            Standing::Copying { cursor: None, .. } | Standing::Leaving { sets_aside: false } => {
                Some((Job::Clear, Work::Clear))
            }
            Standing::Copying { .. } => {
                let (effect, _) = self.copy.pieces.front()?;
                let effects = (!effect.is_empty()).then(|| (0, effect.clone()));
                Some((Job::WritePiece, Work::Apply(effects.into_iter().collect())))
            }
            Standing::Leaving { sets_aside: true } => self.next_aside_work(now),
            _ => None,
        }
    }

    /// The whole log is applied first. An entry that this replica does not know to be committed may have been acknowledged.
    fn next_aside_work(&mut self, now: Time) -> Option<(Job, Work)> {
        let batch = self.next_batch(now, self.log().last().index);
        batch.or_else(|| Some((Job::SetAside, Work::SetAside(Box::new(self.aside())))))
    }

    fn next_member_work(&mut self, now: Time) -> Option<(Job, Work)> {
        if !self.data.has_caught_up && self.data.applied >= self.newest_in_data() {
            return Some((Job::CaughtUp, Work::CaughtUp));
        }
        if (!self.data.has_applied || self.copy.requests.is_empty())
            && let Some(batch) = self.next_batch(now, self.committed)
        {
            return Some(batch);
        }
        if self.may_lead() {
            self.begin_tenure();
            return Some((Job::Lead, Work::Lead(self.data.applied)));
        }
        let request = self.copy.requests.pop_front()?;
        let work = Work::Read(request.cursor.clone(), request.size);
        Some((Job::Read(request), work))
    }

    /// The last index of which the data may have effects.
    fn newest_in_data(&self) -> u64 {
        let replayed_until = self.data.replayed_until.min(self.log().last().index);
        self.data.applied.max(self.meta.whole_from).max(replayed_until)
    }

    /// The work for the entries up to `end` that are not applied. Entries that need none count as applied at once.
    fn next_batch(&mut self, now: Time, end: u64) -> Option<(Job, Work)> {
        let (mut effects, mut parts, mut bytes) = (Vec::new(), Vec::new(), 0);
        let (mut upto, mut checksum) = (self.data.applied, None);
        let exact_from = self.data.replayed_until.max(self.meta.whole_from);
        for entry in self.log().after(upto).take_while(|entry| entry.index <= end) {
            match convert::kind(entry) {
                EntryKind::Part => {
                    parts.push(&*entry.data);
                    continue;
                }
                EntryKind::Effect => {
                    let effect = joined(&mut parts, &entry.data);
                    bytes += effect.len();
                    effects.push((entry.index, effect));
                }
                EntryKind::Verify
                    if entry.index > exact_from && self.meta.standing == Standing::Member =>
                {
                    checksum = Some((entry.index, entry.data.to_vec()));
                    break;
                }
                _ => parts.clear(),
            }
            upto = entry.index;
            if bytes >= BATCH_BYTES || effects.len() >= BATCH_ENTRIES {
                break;
            }
        }
        if !effects.is_empty() {
            return Some((Job::Apply { upto, bytes }, Work::Apply(effects)));
        }
        if std::mem::replace(&mut self.data.applied, upto) != upto {
            self.data.note_unflushed(now, 0);
        }
        let (index, cursor) = checksum?;
        Some((Job::Checksum(index), Work::Checksum(cursor, super::verify::PIECE_BYTES)))
    }
}

/// Joins the parts of an effect.
pub(super) fn joined<'a>(parts: &mut Vec<&'a [u8]>, last: &'a Bytes) -> Bytes {
    if parts.is_empty() {
        return last.clone();
    }
    parts.push(last);
    std::mem::take(parts).concat().into()
}
