//! The schedule of a run: sales, faults, restores and an operator's commands.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use wattle_contracts::id::ComponentId;
use wattle_contracts::message::{Group, Published};
use wattle_mesh_core::outbox::{MessageOrigin, Order, Outbox, OutboxWriter, PublishedFrom, Replay};

use crate::Run;
use crate::air_gap::CARRIER;
use crate::app::{Reader, SUBJECTS, Takes};
use crate::messages::{Fate, Message};
use crate::network::OlderNode;

const STEPS: usize = 80;

/// The most turns for which the operator waits for an order.
const PATIENCE: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Sell,
    SellMany,
    SellPoison,
    RollBack,
    RestartTill,
    Wait,
    Partition,
    RestartSender,
    ChangeLeader,
    LeadBriefly,
    Reload,
    RestartReceiver,
    BackUp,
    RestoreReceiver,
    RestoreShop,
    Resubscribe,
    Rename,
    AddWarehouse,
    Retry,
    DropParked,
    DropAll,
    DropUnsubscribed,
    Move,
    Replay,
    Dismiss,
    Upgrade,
    AddOlderNode,
    Carry,
    CutPower,
}

/// Each step with its weight, and the share of the runs that have it. Faults that are always together can hide each other.
const WEIGHTS: [(Step, u32, f64); 26] = [
    (Step::Sell, 30, 1.0),
    (Step::SellMany, 1, 0.15),
    (Step::SellPoison, 4, 0.5),
    (Step::RollBack, 3, 0.5),
    (Step::RestartTill, 2, 0.5),
    (Step::Wait, 8, 1.0),
    (Step::Partition, 3, 0.5),
    (Step::RestartSender, 3, 0.6),
    (Step::ChangeLeader, 3, 0.6),
    (Step::LeadBriefly, 2, 0.3),
    (Step::Reload, 2, 0.4),
    (Step::RestartReceiver, 2, 0.5),
    (Step::BackUp, 8, 1.0),
    (Step::RestoreReceiver, 4, 0.7),
    (Step::RestoreShop, 2, 0.4),
    (Step::Resubscribe, 5, 0.6),
    (Step::Rename, 2, 0.35),
    (Step::AddWarehouse, 1, 0.3),
    (Step::Retry, 3, 0.6),
    (Step::DropParked, 1, 0.3),
    (Step::DropAll, 1, 0.2),
    (Step::Move, 2, 0.25),
    (Step::Replay, 2, 0.35),
    (Step::Dismiss, 1, 0.2),
    (Step::Upgrade, 2, 1.0),
    (Step::AddOlderNode, 1, 0.15),
];

impl Run {
    pub(crate) fn take_steps(&mut self) {
        let mut steps = WEIGHTS.to_vec();
        steps.retain(|(.., share)| self.rng.random_bool(*share));
        steps.extend(self.air_gap.is_some().then_some((Step::Carry, 25, 1.0)));
        steps.extend(self.shares_syncs.then_some((Step::CutPower, 15, 1.0)));
        for _ in 0..STEPS {
            let (step, ..) =
                *steps.choose_weighted(&mut self.rng, |(_, weight, _)| *weight).unwrap();
            let step = self.substitute.filter(|(old, _)| *old == step).map_or(step, |(_, new)| new);
            self.note(format!("== {step:?}"));
            self.take(step);

            let turns = *[0, 1, 3, 8, 25].choose(&mut self.rng).unwrap();
            self.pass(turns, Duration::from_millis(100));
        }
    }

    /// Lets `turns` pass, each of at most `longest`.
    pub(crate) fn pass(&mut self, turns: usize, longest: Duration) {
        for _ in 0..turns {
            self.elapsed += Duration::from_millis(self.rng.up_to(longest).as_millis() as u64 + 1);
            self.turn();
        }
    }

    fn take(&mut self, step: Step) {
        let reader = *Reader::ALL.choose(&mut self.rng).unwrap();
        let reader = if self.rng.random_bool(0.6) { self.plan.changing } else { reader };
        let sender = self.rng.random_range(0..2);
        // Any other step takes longer than a sync.
        if !matches!(step, Step::Sell | Step::SellMany | Step::SellPoison | Step::CutPower) {
            self.shop.unsynced = None;
        }
        match step {
            Step::RollBack | Step::RestartTill | Step::Reload if self.on_node.is_some() => {}
            Step::RestartSender | Step::ChangeLeader | Step::LeadBriefly
                if self.on_node.is_some() =>
            {
                self.restart_sender(self.leader);
            }
            Step::Resubscribe | Step::Rename | Step::Move if self.plan.division.is_some() => {
                self.divide()
            }
            Step::Sell => self.sell(1..4, 0, true),
            Step::SellMany => self.sell(20..300, 0, true),
            Step::SellPoison => self.sell(1..2, 6, true),
            Step::RollBack => self.sell(1..4, 0, false),
            Step::RestartTill => self.shop.writers[sender] = OutboxWriter::new(self.rng.random()),
            Step::Wait => self.pass(20, Duration::from_secs(1)),
            Step::Partition => {
                self.receiver.is_connected ^= self.air_gap.as_ref().is_none_or(|gap| gap.has_line);
                self.review();
            }
            Step::RestartSender => self.restart_sender(sender),
            Step::ChangeLeader => {
                self.close_log();
                self.leader = 1 - self.leader;
                self.open_log();
            }
            Step::LeadBriefly => self.lead_briefly(),
            Step::Reload => self.tell_log(Outbox::reload_log),
            Step::RestartReceiver => self.restart_receiver(),
            Step::BackUp => {
                self.shop.database.back_up();
                self.on_node.iter_mut().for_each(|node| node.back_up(&self.senders[0].disk));
                self.receiver.back_up(&self.senders[CARRIER].disk);
            }
            Step::RestoreReceiver if reader == Reader::Warehouse => self.restore_receiver(reader),
            Step::RestoreReceiver => self.restore_receiver(Reader::Office),
            Step::RestoreShop => self.restore_shop(),
            Step::Resubscribe => {
                let all = [Takes::All, Takes::All, Takes::Narrowed, Takes::Typo, Takes::Removed];
                let takes = *all.choose(&mut self.rng).unwrap();
                self.subscribe(self.plan.changing, takes);
            }
            Step::Rename => self.rename(),
            Step::AddWarehouse => self.add_warehouse(),
            Step::Retry => {
                let nodes = self.operated();
                self.retry(reader, nodes);
            }
            Step::DropParked => self.drop(reader, false),
            Step::DropAll => self.drop(reader, true),
            Step::DropUnsubscribed => {
                self.end_wait(reader);
                for Message { subject, fates, .. } in &mut self.messages {
                    let fate = &mut fates[reader as usize];
                    fate.may_be_dropped |=
                        fate.was_resubscribed || !self.plan.takes(reader, *subject);
                }
                self.drop_unsubscribed(&self.plan.group(reader));
            }
            Step::Move => self.hand_over(),
            Step::Replay => self.replay(reader),
            Step::Dismiss => self.dismiss(reader),
            Step::Carry => {
                let legs = self.rng.random_range(1..=5);
                self.carry(legs);
            }
            Step::CutPower => self.cut_power(),
            Step::Upgrade => self.set_older(None),
            Step::AddOlderNode => self.set_older(self.older.or(Some(OlderNode::Bystander))),
        }
    }

    /// Publishes messages in one transaction. Each handler fails up to `failures` times.
    pub(crate) fn sell(&mut self, count: Range<usize>, failures: u32, commits: bool) {
        let [till, sales]: [ComponentId; 2] =
            ["chain/till", "chain/sales"].map(|id| id.parse().unwrap());
        let desired = &self.declared.desired;
        let from = PublishedFrom::of(desired, MessageOrigin::Mesh, &till, &sales).unwrap();
        if self.on_node.is_some() {
            for _ in 0..self.rng.random_range(count) {
                let message = self.draw_message(failures);
                self.publish_on_node(&from, message);
            }
            return self.release_unawaited();
        }

        let writer = *[0, 1].choose(&mut self.rng).unwrap();
        let first = self.messages.len();
        self.defer_sync();
        self.shop.database.execute("BEGIN");
        for number in first..first + self.rng.random_range(count) {
            let message = self.draw_message(failures);
            let (database, desired) = (&self.shop.database, &self.declared.desired);
            let writer: &OutboxWriter = &self.shop.writers[writer];
            // A handler that got such a body would find no such message.
            let body = if commits { number } else { usize::MAX }.to_string();
            let name = SUBJECTS[message.subject].parse().unwrap();
            let staged =
                writer.stage(desired, (&till, &["shop".into()]), &from, &name, body.as_bytes());
            let Some(Published::Staged { statements, .. }) = staged else { panic!("not staged") };
            statements.iter().for_each(|statement| _ = database.run(statement).unwrap());
            database.execute(&format!("INSERT INTO sold VALUES ({number})"));
            self.messages.extend(commits.then_some(message));
        }
        self.shop.database.end(commits);
        if !commits {
            // A cached statement would outlive a table that this transaction has created.
            self.shop.database.forget_statements();
        }

        let subjects = self.messages.iter().map(|message| message.subject).enumerate().skip(first);
        self.note(format!("messages and their subjects: {:?}", Vec::from_iter(subjects)));
        self.release_unawaited();
        self.tell_log(Outbox::log_committed);
    }

    fn draw_message(&mut self, failures: u32) -> Message {
        let subject = self.rng.random_range(0..SUBJECTS.len());
        let fates = Reader::ALL.map(|reader| Fate {
            is_due: reader == self.plan.changing || self.plan.takes(reader, subject),
            failures: self.rng.random_range(0..=failures),
            ..Fate::default()
        });
        let has_met_older = self.older.is_some();
        Message { subject, committed: self.elapsed, has_met_older, fates, ..Message::default() }
    }

    /// Lets the other node lead for a moment, which is too short for this one to close its log.
    fn lead_briefly(&mut self) {
        self.leader = 1 - self.leader;
        self.open_log();
        self.pass(30, Duration::from_millis(100));
        self.close_log();
        self.leader = 1 - self.leader;
        self.senders[self.leader].end_run();
        self.tell_log(Outbox::reload_log);
    }

    fn restore_shop(&mut self) {
        let sold = if self.on_node.is_some() {
            self.restore_node()
        } else {
            self.close_log();
            self.shop.database.restore(&mut self.rng);
            self.record_restore("shop");
            self.open_log();
            BTreeSet::from_iter(self.shop.database.numbers("SELECT number FROM sold"))
        };
        self.note(format!("the shop is restored, up to {:?}", sold.last()));
        for (number, message) in self.messages.iter_mut().enumerate() {
            message.is_undone |= !sold.contains(&number);
            message.is_from_backup = self.on_node.is_some();
            message.has_met_older |= self.older.is_some();
        }
        self.observe();
        self.find_unattributed();

        // The log may no longer know a name under which the office has had these.
        let names = if self.plan.was_renamed {
            groups(Reader::Office)
        } else {
            vec![self.plan.group(Reader::Office)]
        };
        // A row whose recipients were not stored goes to the present name, and only an inbox of 0.4 knows the others.
        let knows_names = names.iter().all(|name| self.log_has_seen(name))
            && self.older != Some(OlderNode::Receiver);
        for message in self.messages.iter_mut().filter(|message| !message.is_pruned) {
            let fate = &mut message.fates[Reader::Office as usize];
            let may_come_again = fate.state.is_none() || fate.is_open() || fate.was_taken_back;
            fate.is_forgotten |= !knows_names && may_come_again;
        }
        self.gaps.iter_mut().for_each(|gap| gap.may_be_unlisted = true);
        self.release_unawaited();
    }

    pub(crate) fn subscribe(&mut self, reader: Reader, takes: Takes) {
        self.note(format!("{reader:?} takes {takes:?}"));
        self.plan.takes[reader as usize] = takes;
        self.fates(reader).for_each(|fate| fate.was_resubscribed = true);
        self.declare();
    }

    fn declare(&mut self) {
        self.declared = self.plan.declare();
        self.release_unawaited();
        self.review();
    }

    fn rename(&mut self) {
        if self.plan.changing != Reader::Office {
            return;
        }
        self.plan.is_renamed ^= true;
        self.plan.was_renamed = true;
        self.fates(Reader::Office).for_each(|fate| fate.was_renamed = true);
        self.subscribe(Reader::Office, Takes::All);
        // Beside other subscribers, a new name that arrives together with a typo looks like a removal.
        self.order(&Order::Record);
    }

    /// Divides the subjects anew between the office's groups. One without any is removed.
    fn divide(&mut self) {
        let division = SUBJECTS.map(|_| self.rng.random_range(0..2));
        self.note(format!(
            "the subjects go to {:?}",
            division.map(|it| Reader::Office.groups()[it])
        ));
        let before = self.plan.division.replace(division).unwrap();
        for Message { subject, fates, .. } in &mut self.messages {
            fates[Reader::Office as usize].moves +=
                usize::from(before[*subject] != division[*subject]);
        }
        self.rename();
    }

    fn add_warehouse(&mut self) {
        if self.plan.takes[Reader::Warehouse as usize] == Takes::Removed {
            self.receiver.has_late_warehouse = true;
            self.subscribe(Reader::Warehouse, Takes::All);
        }
    }

    pub(crate) fn set_older(&mut self, older: Option<OlderNode>) {
        self.older = older;
        for message in self.messages.iter_mut().filter(|message| !message.is_pruned) {
            message.has_met_older |= older.is_some();
        }
        self.review();
    }

    /// The senders that an operator's command reaches: those on one side of an air gap.
    fn operated(&mut self) -> Range<usize> {
        let is_at_office = self.air_gap.is_some() && self.rng.random_bool(0.7);
        if is_at_office { CARRIER..CARRIER + 1 } else { 0..CARRIER }
    }

    pub(crate) fn retry(&mut self, reader: Reader, nodes: Range<usize>) {
        for group in groups(reader) {
            nodes.clone().for_each(|sender| self.retry_parked(sender, &group));
        }
    }

    fn drop(&mut self, reader: Reader, drops_waiting: bool) {
        let group = groups(reader).choose(&mut self.rng).unwrap().clone();
        let nodes = self.operated();
        self.note(format!("dropping for {group} on {nodes:?}"));
        if drops_waiting {
            self.end_wait(reader);
            self.fates(reader).for_each(|fate| fate.may_be_dropped = true);
            if nodes.contains(&self.leader) {
                self.order(&Order::Drop(group.clone()));
            }
        }
        self.fates(reader).for_each(|fate| fate.may_be_dropped |= fate.was_parked);
        nodes.for_each(|sender| self.drop_messages(sender, &group, drops_waiting));
        self.order(&Order::Record);
    }

    fn drop_unsubscribed(&mut self, group: &Group) {
        self.order(&Order::Drop(format!("{group}:subscription=none").parse().unwrap()));
    }

    /// Moves the changing reader's messages to the warehouse, or those of the office's former group to its present one.
    fn hand_over(&mut self) {
        let reader = self.plan.changing;
        let from = groups(reader).choose(&mut self.rng).unwrap().clone();
        let mut to = self.plan.group(reader);
        if to == from {
            to = self.plan.group(Reader::Warehouse);
            self.fates(reader).for_each(|fate| fate.may_have_heir = true);
        }
        self.note(format!("moving from {from} to {to}"));
        self.end_wait(reader);
        self.order(&Order::Move { from, to });
    }

    fn end_wait(&mut self, reader: Reader) {
        self.shop.has_ended_wait |= reader == self.plan.changing;
        self.release_unawaited();
    }

    fn replay(&mut self, reader: Reader) {
        let subject = self.rng.random_range(0..SUBJECTS.len() + 1);
        let subjects = SUBJECTS.get(subject).map(|subject| subject.parse().unwrap());
        for message in &mut self.messages {
            let is_selected = subjects.is_none() || message.subject == subject;
            message.fates[reader as usize].was_replayed |= is_selected;
        }
        let group = self.plan.group(reader);
        self.note(format!("replaying {subjects:?} to {group}"));
        self.order(&Order::Replay(Replay { group, since: None, until: None, subjects }));
    }

    fn dismiss(&mut self, reader: Reader) {
        let group = self.plan.group(reader);
        self.order(&Order::Dismiss(group.clone()));
        for gap in self.gaps.iter_mut().filter(|gap| gap.queue == group) {
            gap.may_be_unlisted = true;
        }
    }

    /// Gives an order, and waits for its result. An order that takes too long ends with its log, and returns false.
    pub(crate) fn order(&mut self, order: &Order) -> bool {
        let ticket = self.tell_outbox(|outbox| outbox.order(order));
        for _ in 0..PATIENCE {
            if self.senders[self.leader].outbox.order_result(ticket).is_some() {
                return true;
            }
            self.pass(1, Duration::from_millis(100));
        }
        self.note("the order takes too long".into());
        self.restart_sender(self.leader);
        false
    }

    fn fates(&mut self, reader: Reader) -> impl Iterator<Item = &mut Fate> {
        self.messages.iter_mut().map(move |message| &mut message.fates[reader as usize])
    }
}

/// All names that the group of `reader` can have.
pub(crate) fn groups(reader: Reader) -> Vec<Group> {
    reader.groups().iter().map(|name| format!("chain/{name}").parse().unwrap()).collect()
}

#[test]
fn a_logs_session_ends_whenever_it_forgets_its_changes() {
    let mut run = Run::new(0, None);
    run.fault_rate = 0.0;
    run.older = None;
    run.receiver.is_connected = false;
    run.plan.takes = [Takes::All, Takes::Removed, Takes::Removed];
    run.declared = run.plan.declare();
    run.open_log();
    run.sell(1..2, 0, true);
    run.pass(100, Duration::from_millis(100));
    let sessions = |run: &Run| run.senders[0].outbox.log_sessions();
    let first = sessions(&run);

    run.tell_log(Outbox::reload_log);
    run.pass(100, Duration::from_millis(100));
    assert_eq!(sessions(&run), first);

    // The other node writes, and this one does not close its log.
    run.leader = 1;
    run.open_log();
    run.sell(1..2, 0, true);
    run.order(&Order::Drop(run.plan.group(Reader::Office)));
    run.close_log();
    run.leader = 0;
    run.senders[0].end_run();
    run.tell_log(Outbox::reload_log);
    run.pass(100, Duration::from_millis(100));
    let second = sessions(&run);
    assert_ne!(second, first);

    run.close_log();
    run.open_log();
    let third = sessions(&run);
    assert!(third != first && third != second && third[0].name == first[0].name);
}

#[test]
fn ending_a_wait_drops_no_message_that_is_on_its_way_to_another_group() {
    for turns in 0..15 {
        let mut run = Run::with_two_groups(3, None);
        run.fault_rate = 0.0;
        run.older = None;
        run.plan.keep = Duration::MAX;
        run.plan.max_messages = None;
        run.declare();
        run.open_log();
        run.sell(20..21, 0, true);
        run.pass(100, Duration::from_millis(100));

        run.plan.division = Some([0, 1, 1]);
        run.declare();
        run.pass(turns, Duration::from_millis(100));
        run.drop_unsubscribed(&groups(Reader::Office)[0]);
        run.check_end();
        assert!(run.violation.is_none(), "{:?}", run.violation);
        assert_eq!(run.receiver.booked(Reader::Office).len(), 20);
    }
}
