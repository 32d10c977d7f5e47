//! Publishing outside transactions, into the log on the first sender's disk.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use wattle_contracts::message::{Group, GroupSite};
use wattle_mesh_core::outbox::{
    Accepted, CopiedMessage, Epoch, NewMessage, PublishedFrom, Routes as _,
};

use crate::app::{Reader, SUBJECTS, Takes, WEEK};
use crate::disk::Disk;
use crate::messages::Message;
use crate::oracles::Oracle;
use crate::{Mutant, ON_NODE, Run};

pub(crate) struct OnNode {
    /// The writes of new messages that are under way.
    writes: Vec<Write>,
    /// The messages that this run of the node has accepted for a subscriber.
    accepted: Vec<usize>,
    backups: Vec<Disk>,
    /// The site to which new messages go.
    site: Option<GroupSite>,
}

struct Write {
    number: usize,
    copy: CopiedMessage,
    row: Option<(String, Vec<u8>)>,
    /// Whether it has reached the disk, once it has ended.
    is_stored: Option<bool>,
}

impl OnNode {
    pub(crate) fn new() -> Self {
        Self {
            writes: Vec::new(),
            accepted: Vec::new(),
            backups: vec![Disk::default()],
            site: None,
        }
    }

    /// Returns the messages whose writes are lost.
    pub(crate) fn crash(&mut self) -> Vec<usize> {
        self.accepted.clear();
        let lost = self.writes.drain(..).filter(|write| write.is_stored.is_none());
        lost.map(|write| write.number).collect()
    }

    pub(crate) fn unsynced_body(&self, sequence: u64) -> Option<&Vec<u8>> {
        let mut unsynced = self.writes.iter().filter(|write| write.is_stored.is_none());
        unsynced.find(|write| write.copy.sequence == sequence).map(|write| &write.copy.body)
    }

    pub(crate) fn back_up(&mut self, disk: &Disk) {
        self.backups.push(disk.clone());
    }
}

impl Run {
    /// Publishes `message`, unless its queue is full. It counts as undone until it is on the disk.
    pub(crate) fn publish_on_node(&mut self, from: &PublishedFrom, mut message: Message) {
        let number = self.messages.len();
        let subject = SUBJECTS[message.subject].parse().unwrap();
        let site = self.on_node.as_ref().unwrap().site.clone();
        let (taken, accepted) = self.with_context(0, |outbox, cx, view, _| {
            let groups = view.recipients(from, &subject).unwrap().into_iter();
            let groups = groups.map(|group| Group { site: site.clone(), ..group }).collect();
            let body = number.to_string().into_bytes();
            let new =
                NewMessage { from, subject: &subject, body, groups, time: cx.time, wall: cx.wall };
            (cx.time, outbox.accept_new(new, view))
        });
        let Ok(Accepted { sequence, body, through, groups, row, .. }) = accepted else {
            let is_limited = self.plan.max_messages.is_some();
            return self.ensure(is_limited, Oracle::Bounded, || "a message is refused".into());
        };

        message.is_undone = true;
        message.lacks_row = row.is_none();
        for reader in Reader::ALL.into_iter().filter(|_| message.lacks_row) {
            message.fates[reader as usize].is_due = self.plan.takes(reader, message.subject);
        }
        let has_taker = self.plan.has_taker(message.subject);
        self.messages.push(message);
        self.note(format!(
            "message {number} is {sequence}, for {groups:?}, with a row: {}",
            row.is_some()
        ));

        let sender = &mut self.senders[0];
        sender.log = sender.outbox.node_logs().first().copied();
        let node = self.on_node.as_mut().unwrap();
        node.accepted.extend(has_taker.then_some(number));
        if row.is_some() || !groups.is_empty() {
            let copy = CopiedMessage { sequence, subject, body, taken, through, groups };
            node.writes.push(Write { number, copy, row, is_stored: None });
            if self.is(Mutant::SendsBeforeSync) {
                self.tell_outbox(|outbox| outbox.written(sequence, true));
            }
        }
        self.check_limit();
    }

    /// Lets some writes end, or report their result. Returns whether any is left.
    pub(crate) fn turn_writes(&mut self) -> bool {
        let Some(node) = &mut self.on_node else { return false };
        let mut writes = std::mem::take(&mut node.writes);
        writes.shuffle(&mut self.rng);
        // A sync that takes longer than a delivery shows whether that waits for it.
        let is_syncing = self.shares_syncs && self.pace < 1.0 && self.rng.random_bool(0.8);
        writes.retain_mut(|write| is_syncing || !self.advances() || self.advance_write(write));

        let is_busy = !writes.is_empty();
        self.on_node.as_mut().unwrap().writes = writes;
        is_busy
    }

    /// Returns whether the write is still under way.
    fn advance_write(&mut self, write: &mut Write) -> bool {
        if let Some(is_stored) = write.is_stored {
            self.tell_outbox(|outbox| outbox.written(write.copy.sequence, is_stored));
            return false;
        }

        if *write.is_stored.insert(!self.fails()) {
            let disk = &mut self.senders[0].disk;
            disk.keep(write.copy.clone());
            disk.entries.extend(write.row.take());
            disk.published.insert(write.number);
            self.messages[write.number].is_undone = false;
        } else {
            self.note(format!("the write of message {} fails", write.number));
            self.on_node.as_mut().unwrap().accepted.retain(|number| *number != write.number);
        }
        true
    }

    /// Takes the node back to one of its last backups, and returns the messages that were published until then.
    pub(crate) fn restore_node(&mut self) -> BTreeSet<usize> {
        let wall = self.wall();
        let backups = &mut self.on_node.as_mut().unwrap().backups;
        backups.truncate(self.rng.random_range(backups.len().saturating_sub(3)..backups.len()) + 1);

        let mut disk = backups.last().unwrap().clone();
        disk.next =
            *Epoch::after_restore(disk.next, wall, false, &mut self.rng).sequences().start();
        self.senders[0].disk = disk;
        self.restart_sender(0);
        self.senders[0].disk.published.clone()
    }

    /// Checks the number of messages that have not reached any handler. A queue that is being put in order again does not count
    /// its own for a moment.
    fn check_limit(&mut self) {
        let Some(most) = self.plan.max_messages else { return };
        let accepted = self.on_node.iter().flat_map(|node| &node.accepted);
        let waiting = accepted.map(|number| &self.messages[*number]).filter(|message| {
            self.elapsed - message.committed < self.plan.keep
                && !message.was_unclaimed
                && message
                    .fates
                    .iter()
                    .all(|fate| fate.handled_by.is_none() && !fate.may_be_dropped)
        });
        let count = waiting.count();
        self.ensure(count <= 2 * most as usize, Oracle::Bounded, || {
            format!("{count} messages wait")
        });
    }
}

#[test]
fn a_row_that_gives_way_to_another_site_is_expired_in_its_log() {
    for restarts in [false, true] {
        let mut run = Run::new(ON_NODE.start, None);
        run.fault_rate = 0.0;
        run.older = None;
        run.plan.takes = [Takes::All, Takes::Removed, Takes::Removed];
        run.plan.keep = WEEK;
        run.plan.retain = WEEK;
        run.plan.max_messages = Some(6);
        run.declared = run.plan.declare();
        run.open_log();

        for (site, count) in [("south", 6), ("north", 2)] {
            run.on_node.as_mut().unwrap().site = Some(GroupSite::new("cell", site));
            run.sell(count..count + 1, 0, true);
            run.pass(100, Duration::from_millis(100));
            if restarts {
                run.restart_sender(0);
                run.pass(100, Duration::from_millis(100));
            }
        }

        let [unhandled, _] = run.stored_rows();
        assert_eq!(unhandled, [2, 3, 4, 5, 6, 7], "restarts: {restarts}");
        assert!(run.messages[..2].iter().all(|message| message.fates[0].has_expired));
        assert_eq!(run.status(0).iter().map(|queue| queue.waiting).sum::<usize>(), 6);
    }
}
