//! Spares the line to a tiebreaker while the other voters are a majority without it.
//!
//! The leader then sends it no heartbeats, and its entries in batches. Each batch ends with [`Body::Rest`], after which the
//! tiebreaker expects nothing. That only delays messages, which Raft allows: every commit is still on a majority.
//!
//! The leader returns to *direct* replication as soon as it may need the tiebreaker, or has to know whether it is there:
//! when another voter is slow, a batch is lost, or anything but a request wakes the store.
//!
//! A late acknowledgement brings only reminders. The tiebreaker's node may be overloaded, and the heartbeats of a hundred
//! stores would keep it so.

use std::time::Duration;

use raft::eraftpb::{Entry, Message, MessageType};
use raft::{Progress, ProgressState};
use wattle_contracts::consensus::{Body, Member, Position};

use super::log::{MAX_IN_FLIGHT, MESSAGE_BYTES};
use super::{FULL_LINE_SILENCE, Replica};
use crate::time::Time;

/// The time for which an entry waits for a batch. The rest of five seconds is for the line.
pub const BATCH_DELAY: Duration = Duration::from_millis(4500);

/// The time for which a commit or a heartbeat may wait for the other voters, before the tiebreaker is asked too.
const PATIENCE: Duration = Duration::from_millis(250);

/// The wait for an acknowledgement before the first reminder. Each further one comes when that wait has doubled.
const FIRST_REMINDER: Duration = Duration::from_secs(2);

/// The time of direct replication after a wake-up, and after batches have had to end.
const DIRECT_AFTER_WAKE: Duration = Duration::from_secs(2);
const DIRECT_AFTER_TROUBLE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Batching {
    batches: Option<Batches>,
    direct_until: Time,
    /// The commit index with which the tiebreaker was told that the store is idle, if it has heard nothing since.
    slept_at: Option<u64>,
    /// The tiebreaker that was last sent entries, unless a heartbeat for it was due since. One may be replacing another.
    appended_to: Option<u64>,
}

/// One period of batches.
struct Batches {
    to: Member,
    /// The time at which the next one leaves.
    due: Time,
    /// The size of the effects that wait for it, in bytes.
    bytes: u64,
    /// The commit index that the tiebreaker knows.
    told_commit: u64,
    /// Whether one is among Raft's messages, and still lacks its [`Body::Rest`].
    is_leaving: bool,
    /// The last index of the oldest one that is not acknowledged, and its time.
    unacknowledged: Option<(u64, Time)>,
    /// The time of the last reminder.
    reminded: Time,
    /// The next index to commit, and the time since which it has waited.
    uncommitted: Option<(u64, Time)>,
}

impl Batching {
    /// Whether the member `id` gets batches.
    pub(super) fn is_for(&self, id: u64) -> bool {
        self.receiver() == Some(id)
    }

    /// The id of the member that gets batches.
    fn receiver(&self) -> Option<u64> {
        self.batches.as_ref().map(|batches| batches.to.id)
    }

    pub(super) fn note_wake(&mut self, now: Time) {
        self.direct_until = self.direct_until.max(now.plus(DIRECT_AFTER_WAKE));
    }

    pub(super) fn note_appended(&mut self, entries: &[Entry]) {
        if let Some(batches) = &mut self.batches {
            batches.bytes += entries.iter().map(|entry| entry.data.len() as u64).sum::<u64>();
        }
    }

    /// Whether one of Raft's messages to a tiebreaker is to be sent. Entries stand in for a heartbeat that confirms no read.
    pub(super) fn admits(&mut self, message: &Message) -> bool {
        if message.msg_type == MessageType::MsgAppend && !message.entries.is_empty() {
            self.appended_to = Some(message.to);
        }
        if message.msg_type != MessageType::MsgHeartbeat {
            return true;
        }
        let is_replaced = message.context.is_empty()
            && self.appended_to.take_if(|to| *to == message.to).is_some();
        !is_replaced && !self.is_for(message.to)
    }

    pub(super) fn deadline(&self) -> Time {
        self.batches.as_ref().map_or(Time::NEVER, |batches| batches.due.min(batches.reminder()))
    }
}

impl Replica {
    /// Makes the next poll send the entries that wait for a batch. Call it before their effects become known elsewhere.
    pub fn hurry_batch(&mut self, now: Time) {
        if let Some(batches) = &mut self.batching.batches
            && batches.due != Time::NEVER
        {
            batches.due = now;
        }
    }

    /// Begins or ends batches, and passes one that is due to Raft. It precedes [`Self::process_ready`].
    pub(super) fn advance_batches(&mut self, now: Time) {
        self.forget_acknowledged();
        let spare = self.spare_tiebreaker(now);
        match (&self.batching.batches, spare) {
            (Some(batches), Some(to)) if batches.to == to && !batches.is_overdue(now) => {}
            (Some(_), _) => return self.end_batches(now),
            (None, Some(to)) if self.may_begin_batches(now, to.id) => self.begin_batches(now, to),
            (None, _) => {
                self.batching.slept_at.take_if(|_| !self.timing.is_asleep());
                return;
            }
        }

        let is_due = self.batching.deadline() <= now;
        let Some(batches) = self.batching.batches.as_mut().filter(|_| is_due) else { return };
        let is_reminder = batches.reminder() <= now;
        if is_reminder {
            batches.reminded = now;
        }
        batches.due = Time::NEVER;
        batches.bytes = 0;
        batches.is_leaving = true;

        let to = batches.to.id;
        self.send_waiting_entries(to);
        if is_reminder {
            // Only responses to heartbeats make room among the messages in flight, if all of those are lost.
            if self.raft.raft.prs().get(to).is_none_or(Progress::is_paused) {
                return self.end_batches(now);
            }
            // It has no entries. A tiebreaker that lacks earlier ones refuses it, which ends the batches.
            self.raft.raft.send_append(to);
        }
        self.raft.raft.adjust_max_inflight_msgs(to, 0);
    }

    /// Tells the other members that the store is idle. A tiebreaker for which entries wait learns that from their batch.
    pub(super) fn announce_sleep(&mut self) {
        let Position { term, index: commit } = self.log().last();
        let batched = self.batching.receiver();
        let is_waiting = batched.is_some_and(|id| self.last_sent(id) != Some(commit));
        let is_told = self.batching.slept_at == Some(commit);
        for member in self.others() {
            if batched != Some(member.id) {
                self.send((member.node, member.id), Body::Sleep { term, commit });
            } else if !is_waiting && !is_told {
                // A late node would ignore `Sleep`, if it reads that together with the last batch.
                self.send((member.node, member.id), Body::Rest { term, commit, is_idle: true });
            }
        }

        if !is_waiting {
            self.batching.slept_at = Some(commit);
            self.batching.batches.iter_mut().for_each(|batches| batches.told_commit = commit);
        }
    }

    /// Follows up on [`Self::process_ready`]: ends a batch that has left, and starts the clocks of what waits now.
    pub(super) fn finish_batches(&mut self, now: Time) {
        let Some(to) = self.batching.batches.as_ref().map(|batches| batches.to) else { return };
        let Some(sent) = self.last_sent(to.id).filter(|_| self.is_leader()) else {
            return self.end_batches(now);
        };
        let matched = self.matched(to.id);
        let log = &self.raft.raft.raft_log;
        let last = log.last_index();
        let commit = log.committed;
        let is_idle = self.is_idle(now) && sent == last && commit == last;
        let Some(batches) = &mut self.batching.batches else { return };

        batches.unacknowledged = batches.unacknowledged.or((sent > matched).then_some((sent, now)));
        let oldest = batches.uncommitted.filter(|(index, _)| *index > commit);
        batches.uncommitted = oldest.or((last > commit).then_some((commit + 1, now)));

        let has_left = std::mem::take(&mut batches.is_leaving);
        if has_left {
            batches.told_commit = commit.min(sent);
        }
        // A full message gains nothing by waiting, and takes its own time on the line.
        let delay = if batches.bytes < MESSAGE_BYTES { BATCH_DELAY } else { Duration::ZERO };
        let has_news = sent < last || batches.told_commit < commit;
        batches.due = if has_news { batches.due.min(now.plus(delay)) } else { Time::NEVER };

        if has_left {
            self.batching.slept_at = is_idle.then_some(commit);
            let term = self.raft.raft.term;
            self.send((to.node, to.id), Body::Rest { term, commit: commit.min(sent), is_idle });
        }
    }

    fn forget_acknowledged(&mut self) {
        let Some(to) = self.batching.receiver() else { return };
        let matched = self.matched(to);
        if let Some(batches) = &mut self.batching.batches {
            batches.unacknowledged.take_if(|(index, _)| *index <= matched);
        }
    }

    /// The only tiebreaker, if nothing needs it now.
    fn spare_tiebreaker(&self, now: Time) -> Option<Member> {
        let mut tiebreakers = self.membership.members.iter().filter(|one| one.is_tiebreaker);
        let tiebreaker = *tiebreakers.next().filter(|_| tiebreakers.next().is_none())?;
        let placement = self.members.placement()?;

        let is_calm = now >= self.batching.direct_until
            && self.tenure.is_serving()
            && !self.tenure.is_handing_over()
            && self.members.is_settled()
            && self.verifier.is_idle()
            && !self.raft.raft.has_pending_conf();
        let follows = placement.takes_batches(tiebreaker.node)
            && self.last_sent(tiebreaker.id).is_some_and(|sent| sent >= self.log().base().index);
        let is_prompt = |one: &Member| {
            one.id == self.meta.id
                || placement.is_alive(one.node) && self.wait_for(now, one.id) < PATIENCE
        };
        (is_calm && follows && self.has_majority_of_replicas(is_prompt)).then_some(tiebreaker)
    }

    fn may_begin_batches(&self, now: Time, id: u64) -> bool {
        (self.is_responsive(now, id) || self.matched(id) == self.log().last().index)
            && self.has_majority_of_replicas(|one| self.matched(one.id) >= self.committed)
    }

    /// Whether those voters that `count`, without the tiebreaker, are a majority.
    fn has_majority_of_replicas(&self, counts: impl Fn(&Member) -> bool) -> bool {
        let counted = self.membership.voters().filter(|one| !one.is_tiebreaker && counts(one));
        2 * counted.count() > self.membership.voters().count()
    }

    fn begin_batches(&mut self, now: Time, to: Member) {
        self.raft.raft.adjust_max_inflight_msgs(to.id, 0);
        self.forget_responders();
        self.batching.batches = Some(Batches {
            to,
            // One that is awake would miss its heartbeats.
            due: if self.batching.slept_at.is_some() { Time::NEVER } else { now },
            bytes: 0,
            told_commit: self.batching.slept_at.unwrap_or(0),
            is_leaving: false,
            unacknowledged: None,
            reminded: Time::ZERO,
            uncommitted: None,
        });
    }

    fn end_batches(&mut self, now: Time) {
        let Some(Batches { to, .. }) = self.batching.batches.take() else { return };
        if self.batching.direct_until <= now {
            self.batching.direct_until = now.plus(DIRECT_AFTER_TROUBLE);
        }

        // Raft keeps the limit for later terms.
        self.raft.raft.adjust_max_inflight_msgs(to.id, MAX_IN_FLIGHT);
        if !self.is_leader() {
            return;
        }
        // The store may have gone to sleep before the tiebreaker had all entries.
        if self.timing.is_asleep() && self.matched(to.id) < self.log().last().index {
            self.note_use(now);
        }
        if !self.timing.is_asleep() {
            self.batching.appended_to = None;
            self.raft.ping();
            self.send_waiting_entries(to.id);
            self.listen_anew();
            self.members.restart_silences(now);
        }
    }

    fn send_waiting_entries(&mut self, to: u64) {
        self.raft.raft.adjust_max_inflight_msgs(to, MAX_IN_FLIGHT);
        while let Some(sent) = self.last_sent(to).filter(|sent| *sent < self.log().last().index) {
            self.raft.raft.send_append(to);
            if self.last_sent(to) == Some(sent) {
                break;
            }
        }
    }

    /// The last index that was sent to the member `id`; `None` while Raft searches for the end of its log.
    fn last_sent(&self, id: u64) -> Option<u64> {
        let progress = self.raft.raft.prs().get(id)?;
        (progress.state == ProgressState::Replicate).then(|| progress.next_idx.saturating_sub(1))
    }
}

impl Batches {
    /// The time of the next reminder, or at which the batches end for lack of an acknowledgement.
    fn reminder(&self) -> Time {
        let Some((_, since)) = self.unacknowledged else { return Time::NEVER };
        since.plus((2 * self.reminded.since(since)).clamp(FIRST_REMINDER, FULL_LINE_SILENCE))
    }

    fn is_overdue(&self, now: Time) -> bool {
        let has_waited = |wait: Option<(u64, Time)>, limit| {
            wait.is_some_and(|(_, since)| now.since(since) >= limit)
        };
        has_waited(self.unacknowledged, FULL_LINE_SILENCE)
            || self.to.is_voter && has_waited(self.uncommitted, PATIENCE)
    }
}
