//! The properties that every run must have.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::message::Group;
use wattle_mesh_core::outbox::{LostMessages, Order, Outbox, StoredMessage};

use crate::air_gap::CARRIER;
use crate::app::{Reader, Takes, WEEK};
use crate::messages::Message;
use crate::steps::groups;
use crate::{Mutant, Run};

/// The most turns that may pass before time must.
const MAX_TURNS: usize = 5000;

/// The most trips that a stick may need, and the number of those without a change after which it rests.
const MAX_TRIPS: usize = 1000;
const CALM_TRIPS: usize = 3;

/// The largest stored value of a log, in bytes.
const MAX_VALUE: usize = 16 << 10;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Oracle {
    /// No reader handles a message twice.
    Once,
    /// Each message is handled, or listed as waiting, parked, unclaimed, expired, dropped or in a gap.
    Accounted,
    /// Without faults, only messages without a subscriber wait, and the status counts exactly those.
    Drained,
    /// A reader handles the messages of a subject in the order of their commits.
    Order,
    /// A reported gap has a message that its inbox has lost, and that the log no longer has.
    TrueGap,
    /// No message expires before `keep`, or is deleted before `retain`.
    Kept,
    /// An idle log runs no statement, and no node works without a pause.
    Quiet,
    /// The log's tables stay within their bounds, and are empty in the end.
    Bounded,
    /// No reader handles a message that a power cut takes back.
    Durable,
}

#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) oracle: Oracle,
    #[allow(dead_code, reason = "a failed test prints it")]
    what: String,
}

/// A gap that a log has reported.
pub(crate) struct Gap {
    pub(crate) queue: Group,
    lost: LostMessages,
    /// Whether it was dismissed, or a restore of the shop may have taken back the report.
    pub(crate) may_be_unlisted: bool,
}

impl Message {
    fn is_in(&self, LostMessages { after, until }: LostMessages) -> bool {
        self.seen.iter().any(|seen| after.is_none_or(|after| after <= *seen) && *seen <= until)
    }

    /// Whether `reader` may handle it again, as `group`.
    fn may_repeat(&self, reader: Reader, group: &Group) -> bool {
        let fate = &self.fates[reader as usize];
        if reader.inbox().is_some() {
            // An inbox of 0.3 knows a message only by its group. A restored log or a former leader may use another name.
            let is_renamed = fate.handled_by.as_ref() != Some(group);
            return is_renamed
                && fate.came_to_older
                && (fate.is_forgotten || fate.came_as_leftover);
        }
        // Without an inbox, a node knows a message by its id only if that is neither a copy nor sent again on purpose.
        let is_sent_again = fate.was_replayed || fate.was_parked || self.was_unclaimed;
        is_sent_again || fate.is_forgotten || self.has_met_older
    }

    /// Whether later messages of its subject may overtake it at `reader`.
    fn may_be_late(&self, reader: Reader) -> bool {
        let fate = &self.fates[reader as usize];
        let was_set_aside =
            fate.was_parked || fate.has_expired || fate.was_overdue || fate.may_be_dropped;
        !fate.is_due
            || was_set_aside
            || fate.was_replayed
            || fate.may_have_heir
            || fate.was_in_gap
            || (fate.is_unattributed && fate.moves > 0)
            || (self.lacks_row && fate.was_resubscribed)
            || (fate.was_renamed && self.has_met_older)
            || (self.was_unclaimed && self.has_met_older)
    }
}

impl Run {
    pub(crate) fn ensure(&mut self, holds: bool, oracle: Oracle, what: impl FnOnce() -> String) {
        if !holds && self.violation.is_none() {
            self.violation = Some(Violation { oracle, what: what() });
        }
    }

    /// Checks a message that `group` has just booked.
    pub(crate) fn check_booking(&mut self, number: usize, group: &Group) {
        let reader = Reader::of(group).unwrap();
        let message = &self.messages[number];
        let was_handled = message.fates[reader as usize].handled_by.is_some();
        let is_repeated = was_handled
            && self.receiver.booked(reader).iter().filter(|it| **it == number).count() > 1;
        if !is_repeated {
            let was_overdue = self.elapsed - message.committed >= self.plan.keep;
            let fate = &mut self.messages[number].fates[reader as usize];
            fate.handled_by = Some(group.clone());
            fate.was_overdue = was_overdue;
            return self.check_durable(number);
        }

        let state = format!("{message:?}");
        // A node knows the first copy of a row on the sender's disk by a sequence, which ends when it leaves its queue.
        let has_left_queue =
            self.on_node.is_some() && message.fates[reader as usize].was_resubscribed;
        // It also knows a copy for a bundle only by its sequence.
        let is_copied_again = self.air_gap.is_some()
            && ((message.has_met_new_run && self.on_node.is_none())
                || message.is_from_backup
                || message.fates[reader as usize].was_resubscribed);
        // A message that is in no log gets a new id when it is retried, which an operator can do on both sides of an air gap.
        let is_retried_twice = self.air_gap.is_some()
            && message.lacks_row
            && message.fates[reader as usize].was_parked;
        // An inbox keeps two groups apart. Only the log can tell it that the other has had a message.
        let fate = &message.fates[reader as usize];
        let is_for_both = self.plan.division.is_some()
            && fate.handled_by.as_ref() != Some(group)
            && (fate.is_unattributed
                || ((fate.moves > 1 || message.has_met_older) && message.has_met_new_run));
        let may_repeat = message.may_repeat(reader, group)
            || is_for_both
            || is_retried_twice
            || ((has_left_queue || is_copied_again) && reader.inbox().is_none());
        self.ensure(may_repeat, Oracle::Once, || format!("{group} books {number} again: {state}"));
    }

    pub(crate) fn check_gap(&mut self, queue: Group, lost: LostMessages) {
        self.note(format!("{queue} has a gap: {lost:?}"));
        let reader = Reader::of(&queue).unwrap();
        // An answer can name messages that a restore of the sender has taken back since its question.
        let is_gone = |one: &Message| one.is_pruned || (one.is_undone && self.air_gap.is_some());
        let mut is_true = false;
        for message in self.messages.iter_mut().filter(|one| is_gone(one) && one.is_in(lost)) {
            let fate = &mut message.fates[reader as usize];
            fate.was_in_gap |= fate.was_taken_back;
            // An inbox may have forgotten that it had the message under another name, and then can't rule out its loss.
            let is_inherited = fate.handled_by.as_ref().is_some_and(|group| *group != queue);
            // Nor can a restored log, if the other one is a group that exists beside this one.
            let has_moved = fate.moves > 0 && message.is_from_backup;
            is_true |= fate.was_taken_back
                || (is_inherited && (self.receiver.was_restored[reader as usize] || has_moved));
        }
        self.ensure(is_true, Oracle::TrueGap, || format!("{queue} has lost nothing in {lost:?}"));
        self.gaps.push(Gap { queue, lost, may_be_unlisted: false });
    }

    /// Ends the faults and checks the run. Then repairs everything, and checks that nothing is left.
    pub(crate) fn check_end(&mut self) {
        self.note("== the faults end".into());
        self.fault_rate = 0.0;
        self.pace = 1.0;
        self.receiver.is_connected |= self.air_gap.is_none();
        self.set_older(None);
        self.settle(60);
        self.check_bounds();
        // A restore that nobody has recorded is found by the daily probe.
        self.idle(1, Duration::from_secs(25 * 3600));
        self.settle(120);
        self.check_messages();

        self.note("== the operator repairs everything".into());
        self.messages.iter_mut().flat_map(|one| &mut one.fates).for_each(|fate| fate.failures = 0);
        self.subscribe(self.plan.changing, Takes::All);
        self.settle(60);
        let to = self.plan.group(Reader::Office);
        let from = groups(Reader::Office).into_iter().find(|group| *group != to).unwrap();
        self.tell_outbox(|outbox| {
            outbox.order(&Order::Move { from: from.clone(), to: to.clone() })
        });
        if self.plan.division.is_some() {
            self.tell_outbox(|outbox| {
                outbox.order(&Order::Move { from: to.clone(), to: from.clone() })
            });
        }
        self.idle(1, SECOND);
        if self.air_gap.is_some() {
            Reader::ALL.into_iter().for_each(|reader| self.retry(reader, CARRIER..CARRIER + 1));
            self.settle(60);
        }
        Reader::ALL.into_iter().for_each(|reader| self.retry(reader, 0..CARRIER));
        self.settle(60);
        self.check_messages();
        self.check_order();
        self.check_carried();
        let keeps_orphans = self.plan.division.is_some() && self.air_gap.is_some();
        let is_rowless = |one: &Message| one.lacks_row || (keeps_orphans && one.has_met_new_run);
        if self.messages.iter().any(is_rowless) {
            // Those that are in no log, or no longer, wait for their former group until they are dropped.
            // Only one that was never in a log may hold up a row.
            let may_hold_up = self.messages.iter().any(|one| one.lacks_row);
            let is_open = |one: &Message| one.fates[Reader::Office as usize].is_open();
            let open = self.messages.iter().position(is_open).filter(|_| !may_hold_up);
            self.ensure(open.is_none(), Oracle::Drained, || {
                format!("{open:?} is still in the log")
            });
            self.drop_messages(self.leader, &from, true);
            if self.plan.division.is_some() {
                self.drop_messages(self.leader, &to, true);
                self.idle(20, SECOND);
            }
        }

        self.idle(1, WEEK * 2);
        self.idle(20, SECOND);
        self.check_empty();
        self.check_quiet();
    }

    /// Lets some `seconds` pass. Before, a stick travels until several trips have changed nothing.
    fn settle(&mut self, seconds: usize) {
        let mut calm_trips = 0;
        for _ in 0..MAX_TRIPS {
            if self.air_gap.is_none() || calm_trips == CALM_TRIPS {
                return self.idle(seconds, SECOND);
            }
            let state = |run: &Self| {
                run.senders.each_ref().map(|it| (it.disk.copies.clone(), it.disk.streams.clone()))
            };
            let before = state(self);
            self.carry(4);
            self.idle(5, SECOND);
            calm_trips = if state(self) == before { calm_trips + 1 } else { 0 };
        }
        self.ensure(false, Oracle::Quiet, || "the stick never stops carrying messages".into());
    }

    /// Lets `count` pauses pass. After each, the nodes work until they wait for a time.
    fn idle(&mut self, count: usize, pause: Duration) {
        for _ in 0..count {
            if self.violation.is_some() {
                return;
            }
            self.elapsed += pause;
            if self.is(Mutant::Polls) {
                self.tell_log(Outbox::log_committed);
            }
            let rests = (0..MAX_TURNS).any(|_| !self.turn() && !self.turn());
            self.ensure(rests, Oracle::Quiet, || "a node works without a pause".into());
        }
    }

    fn check_messages(&mut self) {
        let unwritten = self.messages.iter().flat_map(|one| &one.fates).filter(|it| it.is_open());
        let unwritten = unwritten.count();
        self.tell_outbox(|outbox| outbox.order(&Order::Record));
        self.idle(1, SECOND);
        let open =
            self.messages.iter().flat_map(|one| &one.fates).filter(|it| it.is_open()).count();
        self.ensure(open >= unwritten, Oracle::Drained, || "results were not written".into());

        let booked = Reader::ALL.map(|reader| BTreeSet::from_iter(self.receiver.booked(reader)));
        for reader in Reader::ALL {
            self.check_waiting(reader);
            let gaps = self.listed_gaps(reader);
            let missing = (0..self.messages.len()).find(|number| {
                let message = &self.messages[*number];
                let fate = &message.fates[reader as usize];
                let is_with = |reader: Reader, gaps: &[LostMessages]| {
                    booked[reader as usize].contains(number)
                        || self.is_listed(*number, reader, gaps)
                };
                let is_with_heir = || {
                    fate.may_have_heir
                        && is_with(Reader::Warehouse, &self.listed_gaps(Reader::Warehouse))
                };
                fate.is_due && !message.is_undone && !is_with(reader, &gaps) && !is_with_heir()
            });
            let what = missing.map(|it| format!("{reader:?} lacks {it}: {:?}", self.messages[it]));
            self.ensure(what.is_none(), Oracle::Accounted, || what.unwrap_or_default());
        }
    }

    fn is_listed(&self, number: usize, reader: Reader, gaps: &[LostMessages]) -> bool {
        let message = &self.messages[number];
        let fate = &message.fates[reader as usize];
        let is_unclaimed =
            self.shop.unclaimed.contains(&number) && !self.plan.has_taker(message.subject);
        let is_in_gap = message.is_pruned && gaps.iter().any(|gap| message.is_in(*gap));
        // The inbox of a removed group can be asked only when the group returns, which it does before the last check.
        let is_unasked = self.plan.takes[reader as usize] == Takes::Removed;
        // An inbox can be checked for a message without an envelope only while the log retains that.
        let is_unchecked =
            fate.came_bare && message.has_met_older && (message.is_pruned || message.lacks_row);
        // A node of 0.3 takes a copy from a backup for handled if it was taken out of its queue after that backup.
        let is_below_floor = message.is_from_backup
            && message.has_met_older
            && (reader.inbox().is_none() || message.lacks_row)
            && (fate.was_parked || fate.was_resubscribed);
        // If the line returns before the stick, a node of 0.3 acknowledges what it has parked. It stays listed there.
        let is_parked_across_gap = fate.was_parked
            && message.has_met_older
            && (reader.inbox().is_none() || message.lacks_row)
            && self.is_queued_on(CARRIER, number, reader);
        fate.is_open()
            || is_below_floor
            || is_parked_across_gap
            || (message.lacks_row && self.is_queued(number, reader))
            || fate.has_expired
            || fate.was_dropped
            || is_unclaimed
            || message.was_given_up
            || (fate.was_taken_back && (is_in_gap || is_unasked || is_unchecked))
    }

    /// Whether the leader's disk has a message in a queue of `reader`.
    fn is_queued(&self, number: usize, reader: Reader) -> bool {
        self.is_queued_on(self.leader, number, reader)
    }

    fn is_queued_on(&self, sender: usize, number: usize, reader: Reader) -> bool {
        let disk = &self.senders[sender].disk;
        let copies = disk.copies.values().filter(|it| disk.number(it.sequence) == Some(number));
        copies.flat_map(|it| &it.groups).any(|(queue, _)| Reader::of(queue) == Some(reader))
    }

    /// Whether messages that wait for an operator may have used up the space for copies.
    fn is_full(&self) -> bool {
        let is_stuck = |copy: &&StoredMessage| {
            let mut queues = copy.groups.iter();
            queues.any(|(queue, parked)| {
                parked.is_some() || !self.declared.subscriptions.takes(queue, &copy.subject)
            })
        };
        let stuck_on =
            |sender: usize| self.senders[sender].disk.copies.values().filter(is_stuck).count();
        // On a node, rows without a copy take that space too.
        let status = self.status(self.leader).into_iter().filter(|_| self.on_node.is_some());
        let is_served = |queue: &Group| {
            queue.site.is_none() && self.declared.subscriptions.component(queue).is_some()
        };
        let rows: usize =
            status.map(|it| it.parked + if is_served(&it.group) { 0 } else { it.waiting }).sum();
        let stuck = stuck_on(CARRIER).max(stuck_on(self.leader) + rows);
        self.plan.max_messages.is_some_and(|most| stuck >= most as usize)
    }

    fn listed_gaps(&self, reader: Reader) -> Vec<LostMessages> {
        let is_own = |queue: &Group| Reader::of(queue) == Some(reader);
        let listed = self.status(self.leader).into_iter().filter(|status| is_own(&status.group));
        let former = self.gaps.iter().filter(|gap| gap.may_be_unlisted && is_own(&gap.queue));
        listed.flat_map(|status| status.lost).chain(former.map(|gap| gap.lost)).collect()
    }

    fn check_waiting(&mut self, reader: Reader) {
        // As in 0.3, refused messages that are in no log can use up the window of their queue.
        let is_clogged = self.messages.iter().enumerate().any(|(number, message)| {
            let has_moved = message.fates[reader as usize].moves % 2 == 1;
            message.lacks_row
                && (has_moved || !self.plan.takes(reader, message.subject))
                && self.is_queued(number, reader)
        });
        // Copies for a bundle keep their space until they are confirmed.
        let is_clogged = is_clogged || (self.air_gap.is_some() && self.is_full());
        let stranded = self.messages.iter().position(|message| {
            let fate = &message.fates[reader as usize];
            let waits = fate.is_open() && fate.state.as_deref() != Some("parked");
            // A copy can wait for a group of which the restored log has never heard, until an operator moves it.
            let needs_move = (fate.is_unattributed && fate.moves > 0)
                || (fate.is_forgotten && message.has_met_older && reader == Reader::Office);
            waits && !needs_move && !is_clogged && self.plan.takes(reader, message.subject)
        });
        let status = self.status(self.leader);
        self.ensure(stranded.is_none(), Oracle::Drained, || {
            format!("message {stranded:?} still waits for {reader:?}: {status:?}")
        });

        let is_own = |queue: &Group| Reader::of(queue) == Some(reader);
        let mut open = self.stored_progress();
        open.retain(|it| is_own(&it.queue) && ["waiting", "again", "parked"].contains(&&*it.state));
        let open = open.len();
        let own = status.iter().filter(|status| is_own(&status.group));
        let listed: usize = own.map(|status| status.waiting + status.parked).sum();
        // The node's disk may also hold copies of messages that another leader has settled, or that a restore has undone.
        let has_strays = self
            .messages
            .iter()
            .any(|one| one.has_met_older || (one.has_met_new_run && self.air_gap.is_some()));
        self.ensure(listed == open || (has_strays && listed > open), Oracle::Drained, || {
            format!("{open} messages are open for {reader:?}, and {listed} listed: {status:?}")
        });

        let unclaimed: usize = status.iter().map(|status| status.unclaimed).sum();
        let stored = self.shop.unclaimed.len();
        self.ensure(unclaimed == stored, Oracle::Drained, || {
            format!("{stored} messages are unclaimed, and {unclaimed} listed")
        });
    }

    fn check_order(&mut self) {
        for reader in Reader::ALL {
            let was_restored = self.receiver.was_restored[reader as usize]
                || self.messages.iter().any(|message| message.is_from_backup);
            let mut seen = BTreeSet::new();
            let mut last = BTreeMap::new();
            for number in self.receiver.booked(reader).into_iter().filter(|it| seen.insert(*it)) {
                let message = &self.messages[number];
                let fate = &message.fates[reader as usize];
                if message.is_undone {
                    continue;
                }
                let (of_all, of_checked) = last.entry(message.subject).or_insert((0, 0));
                // Without an envelope, an inbox can't tell that it is behind, and takes a newer message.
                let highest = if fate.was_taken_back { *of_checked } else { *of_all };
                // A copy that has outlived the run of its log leaves without regard to the rows.
                let is_apart = message.lacks_row && (fate.was_resubscribed || was_restored);
                if !fate.came_as_leftover && !is_apart {
                    *of_all = number.max(*of_all);
                }
                if !fate.came_bare {
                    *of_checked = number.max(*of_checked);
                }
                if number < highest && !message.may_be_late(reader) {
                    let what = format!("{reader:?} books {number} after {highest}: {message:?}");
                    return self.ensure(false, Oracle::Order, || what);
                }
            }
        }
    }

    /// Checks that the office keeps no copy that its sender has handed to another group.
    fn check_carried(&mut self) {
        // The line can confirm a copy, and a restore can bring a confirmed one back. Neither was ever withdrawn.
        let has_line = self.air_gap.as_ref().is_some_and(|gap| gap.has_line);
        if has_line || self.receiver.was_restored[Reader::Office as usize] {
            return;
        }

        let disk = &self.senders[CARRIER].disk;
        let left = disk.copies.keys().filter_map(|sequence| disk.number(*sequence)).find(|it| {
            let message = &self.messages[*it];
            let fate = &message.fates[Reader::Office as usize];
            // Only the node that has withdrawn a copy recalls it, and a restore makes it forget that.
            let may_stay = (message.has_met_new_run && self.on_node.is_none())
                || message.is_from_backup
                || message.lacks_row;
            !may_stay && !fate.has_expired && !fate.may_be_dropped
        });
        self.ensure(left.is_none(), Oracle::Drained, || format!("the office keeps {left:?}"));
    }

    fn check_bounds(&mut self) {
        let [_, mut retained] = self.stored_rows();
        retained.retain(|number| !self.shop.unclaimed.contains(number));
        let sizes: Vec<usize> = self.stored_values().values().map(String::len).collect();
        let fits = self.plan.max_messages.is_none_or(|most| retained.len() <= most as usize);
        self.ensure(fits, Oracle::Bounded, || format!("{} are retained", retained.len()));
        let fits = sizes.iter().all(|size| *size <= MAX_VALUE);
        self.ensure(fits, Oracle::Bounded, || format!("the stored values have {sizes:?} bytes"));
    }

    fn check_empty(&mut self) {
        let left = self.stored_count();
        let copies = self.senders[self.leader].disk.copies.clone();
        self.ensure(left == 0, Oracle::Bounded, || {
            format!("{left} rows and bodies are left: {copies:?}")
        });
        let is_empty = self.senders[self.leader].outbox.is_empty();
        let status = self.status(self.leader);
        self.ensure(is_empty, Oracle::Bounded, || format!("the outbox keeps {status:?}"));
    }

    fn check_quiet(&mut self) {
        let before = self.shop.tasks;
        self.idle(50, Duration::from_secs(3600));
        let tasks = self.shop.tasks - before;
        self.ensure(tasks == 0, Oracle::Quiet, || format!("an idle log runs {tasks} tasks"));
    }
}
