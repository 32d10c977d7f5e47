//! Takes Raft's results: messages to send, entries to write, and entries that are committed.

use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, Message, MessageType};
use wattle_contracts::consensus::{Body, EntryKind, Member, Membership};

use super::{Output, Replica, convert};
use crate::time::Time;

impl Replica {
    /// Reports that all writes up to `number` are on disk.
    pub fn handle_written(&mut self, number: u64) {
        self.disk.written = self.disk.written.max(number);
        self.watchdog.note_written(number);
        while let Some((_, ready)) = self.disk.readies.pop_front_if(|(write, _)| *write <= number) {
            self.raft.on_persist_ready(ready);
        }
        let released = self.disk.held.extract_if(.., |(write, ..)| *write <= number);
        self.out.extend(released.map(|(_, node, message)| Output::Send(node, message)));
    }

    pub(super) fn process_ready(&mut self, now: Time) {
        // They could not be written before the current write ends, so they gather into one message.
        if self.is_saved() && self.release_proposals(now) {
            self.propose_batch();
        }
        while self.is_active() && self.raft.has_ready() {
            let mut ready = self.raft.ready();
            let is_new_vote = ready
                .hs()
                .is_some_and(|state| (state.term, state.vote) != (self.meta.term, self.meta.vote));
            if let Some(state) = ready.hs() {
                (self.meta.term, self.meta.vote) = (state.term, state.vote);
                self.meta.commit = state.commit;
            }
            if self.is_leader() {
                self.floor = self.needless_index(now);
            }
            // A leader's entries travel while it writes them.
            let mut early = ready.take_messages();
            if !is_new_vote {
                early.drain(..).for_each(|message| self.send_raft(self.disk.barrier, &message));
            }
            self.raft.mut_store().append(ready.entries());
            ready.entries().iter().for_each(|entry| self.meta.timeline.note(entry));
            if ready.must_sync() {
                self.write(ready.entries());
            }
            if is_new_vote {
                self.disk.barrier = self.disk.issued;
            }
            for message in early.into_iter().chain(ready.take_persisted_messages()) {
                let promises_entries = message.msg_type != MessageType::MsgHeartbeatResponse;
                let write = if promises_entries { self.disk.issued } else { self.disk.barrier };
                self.send_raft(write, &message);
            }
            let (committed, reads) = (ready.take_committed_entries(), ready.take_read_states());
            let number = ready.number();
            self.raft.advance_append_async(ready);
            if self.disk.written == self.disk.issued {
                self.raft.on_persist_ready(number);
            } else {
                self.disk.readies.pop_back_if(|(write, _)| *write == self.disk.issued);
                self.disk.readies.push_back((self.disk.issued, number));
            }
            self.check_tenure();
            reads.iter().for_each(|read| self.handle_confirmed(&read.request_ctx));
            self.handle_committed(now, &committed);
            self.complete_tickets();
        }
    }

    fn send_raft(&mut self, write: u64, message: &Message) {
        let is_tiebreaker = self.membership.get(message.to).is_some_and(|one| one.is_tiebreaker);
        if is_tiebreaker && !self.batching.admits(message) {
            return;
        }
        let converted = convert::message_from_raft(message, self.floor);
        if let Some((node, converted)) = self.node_of(message.to).zip(converted) {
            self.send_after(write, (node, message.to), Body::Raft(converted));
        }
    }

    fn handle_committed(&mut self, now: Time, entries: &[Entry]) {
        for entry in entries {
            if let EntryKind::Members(members) = convert::kind(entry) {
                let next = Membership { index: entry.index, members };
                let change = change(&self.membership, &next.members);
                let is_applied = match change.changes.len() {
                    0 => true,
                    1 => self.raft.apply_conf_change(&change).is_ok(),
                    _ => false,
                };
                if !is_applied {
                    return self.give_up(false);
                }
                self.handle_membership(now, next);
                if !self.is_active() {
                    return;
                }
            }
        }
        if let Some(last) = entries.last() {
            self.committed = last.index;
            self.raft.advance_apply_to(last.index);
        }
    }
}

/// Raft's description of the step from `before` to `after`.
pub(super) fn change(before: &Membership, after: &[Member]) -> ConfChangeV2 {
    let single = |change_type, member: &Member| ConfChangeSingle {
        change_type,
        node_id: member.id,
        ..ConfChangeSingle::default()
    };
    let removed = before.members.iter().filter(|one| after.iter().all(|other| other.id != one.id));
    let removed = removed.map(|member| single(ConfChangeType::RemoveNode, member));
    let changed = after.iter().filter(|one| before.get(one.id) != Some(one)).map(|member| {
        use ConfChangeType::{AddLearnerNode, AddNode};
        single(if member.is_voter { AddNode } else { AddLearnerNode }, member)
    });
    ConfChangeV2 { changes: removed.chain(changed).collect(), ..ConfChangeV2::default() }
}
