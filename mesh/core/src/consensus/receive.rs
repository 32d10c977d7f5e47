//! Checks and dispatches the messages of other replicas.

use wattle_contracts::consensus::{Body, Message, RaftKind, RaftMessage};
use wattle_contracts::id::NodeId;

use super::convert::{self, MAX_NUMBER};
use super::{Action, Cause, Replica, Standing};
use crate::time::Time;

/// The maximum number of senders that are remembered.
const MAX_HEARD: usize = 64;

impl Replica {
    /// Handles a message from `node`, which is [admitted](crate::stores::StoreFacts::admit).
    pub fn handle_message(&mut self, now: Time, node: NodeId, message: Message) {
        let Message { lineage, from, to, body } = message;
        let sender = (node, from);
        if node == self.node || lineage.generation > MAX_NUMBER || self.is_resuming() {
            return;
        }
        let known = self.known_lineage();
        if known.is_some_and(|known| known.fences(&lineage)) {
            // The lineage that has fenced this replica may be lost, and the serving one may not listen to this node.
            let is_stray = self.meta.fenced_by.is_some()
                && matches!(self.meta.standing, Standing::Detached { .. })
                && self.is_orphaned(now);
            if is_stray && matches!(body, Body::Removed(_)) {
                self.leave();
            }
            return self.send(sender, Body::Ping);
        }
        self.handle_lineage(lineage);
        match body {
            Body::Invite { is_tiebreaker } => {
                return self.handle_invite(now, sender, (lineage, is_tiebreaker));
            }
            Body::Removed(index) => return self.handle_removed(now, from, to, index),
            _ => {}
        }
        let is_gone = !self.meta.standing.owns_data()
            || matches!(self.meta.standing, Standing::Detached { .. } | Standing::Leaving { .. });
        if self.meta.standing == Standing::Dissolved && known == Some(lineage) && from != 0 {
            return self.send(sender, Body::Removed(self.membership.index));
        }
        if to != 0 && (is_gone || to != self.meta.id) {
            if matches!(body, Body::Raft(_)) {
                let body = if now < self.objects_until { Body::Diverged } else { Body::Lost };
                let lost = Message { lineage, from: to, to: from, body };
                self.disk.held.push((self.disk.barrier, node, lost));
                self.handle_written(self.disk.written);
            }
            return;
        }
        if let Body::Raft(message) = &body
            && self.data.is_missing()
            && to != 0
        {
            return self.detach_if_replaceable(from, message);
        }
        if !self.is_active() {
            return;
        }
        if body == Body::Join {
            return self.handle_join(now, sender);
        }
        match self.membership.get(from) {
            Some(member) if member.node != node => return,
            Some(_) if body == Body::Ping && self.is_leader() && !self.is_suspended(from) => {
                return self.wake(now);
            }
            // A leader that pings has ceased to lead, which a sleeping follower would not notice.
            Some(_) if body == Body::Ping && from == self.raft.raft.leader_id => {
                self.timing.note_vacancy();
                return self.wake(now);
            }
            None if body != Body::Lost && from != 0 => self.turn_away(now, sender),
            _ => {}
        }
        if from != 0 && from != self.meta.id && to != 0 && !self.is_suspended(from) {
            self.handle_from_replica(now, sender, body);
        }
    }

    fn handle_from_replica(&mut self, now: Time, sender: (NodeId, u64), body: Body) {
        let (node, from) = sender;
        let is_member = self.membership.get(from).is_some();
        match body {
            Body::Raft(message) => {
                if self.heard.len() >= MAX_HEARD {
                    self.heard.retain(|id, _| self.membership.get(*id).is_some());
                }
                self.heard.insert(from, (node, now));
                self.handle_raft(now, from, message);
            }
            Body::Offer { term, base, floor } => self.handle_offer(now, sender, term, base, floor),
            Body::Fetch { index, cursor, size } if is_member => {
                self.handle_fetch(sender, index, cursor, size);
            }
            Body::Piece { index, cursor, effect, next, newest } => {
                self.handle_piece(now, (index, &cursor), (effect, next), newest);
            }
            Body::Sleep { term, commit } => self.handle_sleep(now, from, term, commit),
            Body::Rest { term, commit, is_idle } if from == self.raft.raft.leader_id => {
                self.handle_rest(term, commit, is_idle);
            }
            Body::Lost if is_member => self.handle_lost(now, from),
            Body::Checksum(index, sum) if is_member => self.handle_checksum(from, index, sum),
            Body::Diverged if is_member && self.is_leader() => self.handle_objection(from),
            Body::Diverged if from == self.raft.raft.leader_id => self.detach(),
            _ => {}
        }
    }

    pub(super) fn handle_raft(&mut self, now: Time, from: u64, message: RaftMessage) {
        let RaftMessage { kind, term, position, commit, .. } = message;
        let numbers = [term, position.index, commit.index, message.rejection.unwrap_or(0)];
        if term == 0 || numbers.iter().any(|number| *number > MAX_NUMBER) {
            return;
        }
        if self.is_contradicted_by(&message) {
            return self.diverge();
        }
        let (raft, is_member) = (&self.raft.raft, self.meta.standing == Standing::Member);
        let (last, is_current) = (raft.raft_log.last_index(), term >= raft.term);
        let is_valid = match kind {
            RaftKind::Append | RaftKind::Heartbeat if self.is_overfilled() => false,
            RaftKind::Append => {
                position.index > 0
                    && !self.is_swamped_by(&message)
                    && (1..=term).contains(&position.term)
                    && convert::is_contiguous(position, &message.entries, term)
                    // The log of a replica without data stays as it is. Its refusal makes the leader offer a copy.
                    && (is_member || !raft.raft_log.match_term(position.index, position.term))
            }
            RaftKind::AppendResponse => position.index <= last,
            // The leader knows that this replica had more entries, so its disk has gone back in time.
            RaftKind::Heartbeat if is_current && commit.index > last => return self.give_up(true),
            RaftKind::TimeoutNow => {
                is_member && !self.shuns_lead() && !self.is_stalled() && self.is_log_synced()
            }
            _ => true,
        };
        if !is_valid {
            return;
        }
        if is_current && self.is_copy_superseded_by(&message.entries) {
            return self.give_up(false);
        }
        if is_current && matches!(kind, RaftKind::Append | RaftKind::Heartbeat) {
            self.floor = message.floor;
        }
        if kind == RaftKind::TimeoutNow {
            self.members.predecessor = from;
        }
        if kind == RaftKind::HeartbeatResponse && !self.timing.is_asleep() {
            self.note_responder(from);
        }
        if !is_current && !message.entries.is_empty() {
            self.timing.note_needless_election(now);
        }
        self.note_message(now, from, &message);

        let was_leader = self.is_leader();
        let term_before = self.raft.raft.term;
        if let Some(message) = convert::message_to_raft(message, from, self.meta.id) {
            // Raft refuses responses from replicas that are no members.
            _ = self.raft.step(message);
        }
        if was_leader && !self.is_leader() {
            self.note_decision_in(term_before, Action::StepDown, Cause::LaterTerm);
            if self.committed < last {
                self.timing.note_needless_election(now);
            }
        }
        // Raft ignores a handover that comes late.
        if kind == RaftKind::TimeoutNow && self.raft.raft.term > term_before {
            self.decisions.candidacy = Some(Cause::HandedOver);
        }
        self.check_tenure();
    }
}
