//! The period in which a leader serves: its proposals and confirmations, and the handover that ends it.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};
use wattle_contracts::consensus::EntryKind;

use super::{Cause, Output, Replica, convert};
use crate::time::Time;

/// The size of the parts of a large effect, in bytes. With its key it fits into 64 KiB: the disk rounds it up to a power of two.
const PART_BYTES: usize = 63 << 10;

/// The time that the next leader gets to take over, and the pause before another attempt.
const HANDOVER_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Tenure {
    phase: Phase,
    /// Raft's term when it began.
    term: u64,
    /// The entries that Raft gets with the next poll, in one message.
    batch: Vec<Entry>,
    /// Pairs of an index and the ticket that succeeds when that is committed.
    proposals: VecDeque<(u64, u64)>,
    /// The same for confirmations, each after the number of its round of heartbeats.
    confirmations: VecDeque<(u64, u64, u64)>,
    last_round: u64,
    confirmed_round: u64,
    /// The voters in the order of their responses, since the last periodic heartbeat.
    responders: Vec<u64>,
    handover: Option<Handover>,
    next_handover: Time,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Following,
    Starting,
    Serving,
}

/// The end of a tenure that the leader has chosen.
#[derive(Debug, Clone, Copy)]
enum Handover {
    Draining(u64),
    Drained(u64),
    Transferring(Time),
}

impl Tenure {
    pub(super) fn is_serving(&self) -> bool {
        self.phase == Phase::Serving
    }

    pub(super) fn is_idle(&self) -> bool {
        self.proposals.is_empty() && self.confirmations.is_empty() && self.handover.is_none()
    }

    pub(super) fn is_handing_over(&self) -> bool {
        self.handover.is_some()
    }
}

impl Replica {
    /// Appends `effect` to the log. It is ignored outside a tenure.
    pub fn propose(&mut self, now: Time, ticket: u64, mut effect: Bytes) {
        if self.tenure.phase == Phase::Following {
            return;
        }
        self.note_use(now);
        self.verifier.note_write(now);
        while effect.len() > PART_BYTES {
            let part = effect.split_to(PART_BYTES);
            self.tenure.batch.push(convert::new_entry(&EntryKind::Part, part));
        }
        self.tenure.batch.push(convert::new_entry(&EntryKind::Effect, effect));
        self.tenure.proposals.push_back((self.last_proposed(), ticket));
    }

    /// Waits for the commit of all proposals so far, and for a majority to confirm the leadership.
    pub fn confirm(&mut self, now: Time, ticket: u64) {
        if self.tenure.phase != Phase::Following {
            self.note_use(now);
            let index = self.tenure.proposals.back().map_or(0, |(index, _)| *index);
            self.tenure.confirmations.push_back((self.tenure.last_round + 1, index, ticket));
        }
    }

    /// Reports the end of [`Output::Drain`].
    pub fn handle_drained(&mut self) {
        if let Some(Handover::Draining(to)) = self.tenure.handover {
            self.tenure.handover = Some(Handover::Drained(to));
        }
    }

    /// The node is about to stop: the replica hands its leadership over if it can, and seeks no other.
    pub fn stop(&mut self, now: Time) {
        self.data.note_stop(now);
        if self.is_leader() {
            self.wake(now);
            self.members.reconsider();
        }
    }

    /// Whether another replica should lead.
    pub(super) fn shuns_lead(&self) -> bool {
        self.why_shun_lead().is_some()
    }

    pub(super) fn why_shun_lead(&self) -> Option<Cause> {
        if self.meta.is_tiebreaker {
            Some(Cause::Tiebreaker)
        } else if self.data.is_stopping() {
            Some(Cause::Stopping)
        } else {
            self.data.problem().map(|_| Cause::FailingData)
        }
    }

    fn last_proposed(&self) -> u64 {
        self.raft.raft.raft_log.last_index() + self.tenure.batch.len() as u64
    }

    /// Passes the waiting proposals to Raft. Any other entry must be proposed after this.
    ///
    /// They wait for a change of members. Otherwise the old majority could commit them, and the survivor of two voters
    /// would take over without them.
    pub(super) fn propose_batch(&mut self) {
        if self.raft.raft.has_pending_conf() {
            return;
        }
        let batch = std::mem::take(&mut self.tenure.batch);
        if !batch.is_empty() && !self.append(batch) {
            self.depose();
        }
    }

    /// Appends entries to the leader's log.
    pub(super) fn append(&mut self, entries: Vec<Entry>) -> bool {
        self.batching.note_appended(&entries);
        let (msg_type, from, entries) = (MessageType::MsgPropose, self.meta.id, entries.into());
        let message = Message { msg_type, from, entries, ..Message::default() };
        self.is_leader() && self.raft.raft.step(message).is_ok()
    }

    /// Begins one round of heartbeats for all new confirmations.
    pub(super) fn begin_confirmation(&mut self) {
        let tenure = &mut self.tenure;
        if tenure.confirmations.back().is_some_and(|(round, ..)| *round > tenure.last_round) {
            tenure.last_round += 1;
            // The term keeps late responses from before a restart apart.
            let context = [tenure.term, tenure.last_round].map(u64::to_be_bytes).concat();
            let sent = self.raft.raft.msgs.len();
            self.raft.read_index(context);
            // Only the quickest majority is asked. If one of it fails, the next periodic heartbeat asks all.
            if let Some(asked) = self.tenure.responders.get(..self.membership.voters().count() / 2)
            {
                self.raft
                    .raft
                    .msgs
                    .extract_if(sent.., |message| !asked.contains(&message.to))
                    .for_each(drop);
            }
        }
    }

    /// Notes a response to a heartbeat.
    pub(super) fn note_responder(&mut self, id: u64) {
        if self.membership.get(id).is_some_and(|one| one.is_voter)
            && !self.tenure.responders.contains(&id)
        {
            self.tenure.responders.push(id);
        }
    }

    pub(super) fn forget_responders(&mut self) {
        self.tenure.responders.clear();
    }

    pub(super) fn handle_confirmed(&mut self, context: &[u8]) {
        if let Some(round) = context.last_chunk().map(|bytes| u64::from_be_bytes(*bytes)) {
            self.tenure.confirmed_round = self.tenure.confirmed_round.max(round);
        }
    }

    pub(super) fn complete_tickets(&mut self) {
        let (commit, tenure) = (self.raft.raft.raft_log.committed, &mut self.tenure);
        while let Some((_, ticket)) = tenure.proposals.pop_front_if(|(index, _)| *index <= commit) {
            self.out.push(Output::Done(ticket));
        }
        let confirmed = tenure.confirmed_round;
        let is_done =
            |(round, index, _): &mut (u64, u64, u64)| *round <= confirmed && *index <= commit;
        while let Some((.., ticket)) = tenure.confirmations.pop_front_if(is_done) {
            self.out.push(Output::Done(ticket));
        }
    }

    /// Whether a tenure can begin: this leader has committed and applied its whole log.
    pub(super) fn may_lead(&self) -> bool {
        let last = self.log().last();
        self.is_leader()
            && self.tenure.phase == Phase::Following
            && self.tenure.handover.is_none()
            && !self.meta.is_tiebreaker
            && last.term == self.raft.raft.term
            && last.index == self.data.applied()
    }

    pub(super) fn begin_tenure(&mut self) {
        (self.tenure.phase, self.tenure.term) = (Phase::Starting, self.raft.raft.term);
    }

    pub(super) fn handle_leading(&mut self) {
        if self.tenure.phase == Phase::Starting {
            self.tenure.phase = Phase::Serving;
            self.members.reconsider();
        }
    }

    /// Ends the tenure if Raft's leadership has ended.
    pub(super) fn check_tenure(&mut self) {
        let has_tenure = self.tenure.phase != Phase::Following;
        if !self.is_leader() || (has_tenure && self.tenure.term != self.raft.raft.term) {
            self.depose();
            self.members.forget();
            self.verifier.abort();
        }
    }

    pub(super) fn step_down(&mut self, cause: Cause) {
        self.note_step_down(cause);
        let term = self.raft.raft.term;
        self.raft.raft.become_follower(term, raft::INVALID_ID);
        self.check_tenure();
    }

    pub(super) fn depose(&mut self) {
        let tenure = &mut self.tenure;
        tenure.handover = None;
        tenure.responders.clear();
        if std::mem::take(&mut tenure.phase) != Phase::Following {
            tenure.batch.clear();
            tenure.proposals.clear();
            tenure.confirmations.clear();
            self.data.note_deposed();
            self.out.push(Output::Deposed);
        }
    }

    /// Begins to pass the leadership to the member `to`.
    pub(super) fn hand_over(&mut self, now: Time, to: u64, cause: Cause) {
        if now < self.tenure.next_handover {
            return;
        }
        self.tenure.handover = match self.tenure.phase {
            Phase::Following => Some(Handover::Drained(to)),
            Phase::Starting => None,
            Phase::Serving => {
                self.out.push(Output::Drain);
                Some(Handover::Draining(to))
            }
        };
        if self.tenure.is_handing_over() {
            self.note_handover(to, cause);
        }
        self.advance_tenure(now);
    }

    /// Passes the leadership to the member `to` without waiting for requests, which may never end.
    pub(super) fn abdicate(&mut self, now: Time, to: u64, cause: Cause) {
        let is_under_way = matches!(self.tenure.handover, Some(Handover::Transferring(_)));
        if !is_under_way && now >= self.tenure.next_handover {
            self.note_handover(to, cause);
            self.transfer(now, to);
        }
    }

    fn transfer(&mut self, now: Time, to: u64) {
        self.depose();
        self.tenure.handover = Some(Handover::Transferring(now.plus(HANDOVER_TIME)));
        self.raft.transfer_leader(to);
    }

    pub(super) fn advance_tenure(&mut self, now: Time) {
        let tenure = &self.tenure;
        match tenure.handover {
            Some(Handover::Drained(to))
                if tenure.proposals.is_empty() && tenure.confirmations.is_empty() =>
            {
                self.transfer(now, to);
            }
            Some(Handover::Transferring(until)) if until <= now => {
                self.raft.raft.abort_leader_transfer();
                (self.tenure.handover, self.tenure.next_handover) = (None, now.plus(HANDOVER_TIME));
            }
            _ => {}
        }
    }
}
