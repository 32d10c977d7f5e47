//! The shop's database, and the nodes that drive its log and their outboxes.

use std::collections::{BTreeSet, VecDeque};

use rand::RngExt as _;
use wattle_contracts::id::NodeId;
use wattle_contracts::message::{DeliveryReply, DeliveryStop, Group};
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply};
use wattle_mesh_core::outbox::{
    Action, Bodies, Config, CopiedMessage, GroupStatus, LogContext, LogId, LogName, LogOutput,
    LogTask, NodeReply, NodeTask, Order, Origin, Outbox, OutboxTime, OutboxWriter, Routes as _,
    SendOutcome, Sending, Settled, Statements, StoredMessage, logged_providers,
};
use wattle_mesh_core::time::Time;

use crate::air_gap::CARRIER;
use crate::app::Reader;
use crate::database::Database;
use crate::disk::Disk;
use crate::network::{Flight, RECEIVER, Stage, View};
use crate::on_node::OnNode;
use crate::power_cuts::Unsynced;
use crate::{Mutant, Run};

/// The replicated database with the log.
pub(crate) struct Shop {
    pub(crate) database: Database,
    pub(crate) unsynced: Option<Unsynced>,
    /// The processes that publish into it.
    pub(crate) writers: [OutboxWriter; 2],
    /// The messages that its tables list as unclaimed.
    pub(crate) unclaimed: BTreeSet<usize>,
    /// Whether an operator has ended the wait for the changing reader's former subscriptions.
    pub(crate) has_ended_wait: bool,
    /// Number of tasks that logs have run on it.
    pub(crate) tasks: usize,
}

/// A node that can serve the shop's database, or the [`CARRIER`].
pub(crate) struct Sender {
    id: NodeId,
    pub(crate) outbox: Outbox,
    pub(crate) log: Option<LogId>,
    task: Option<Task>,
    /// The time at which the log is asked for its next task.
    pub(crate) log_wakes: Time,
    has_new_reach: bool,
    /// The last copy that an earlier run of its log has made.
    last_leftover: u64,
    /// The settlements on their way to the disk.
    settling: VecDeque<(Group, u64, Settled)>,
    pub(crate) disk: Disk,
}

enum Task {
    Running(Statements),
    Done(Result<Vec<SqlReply>, SqlError>),
    RunningOnNode(NodeTask),
    DoneOnNode(Result<NodeReply, SqlError>),
}

impl Shop {
    pub(crate) fn new() -> Self {
        Self {
            database: Database::new("CREATE TABLE sold (number integer NOT NULL)"),
            unsynced: None,
            writers: [0, 1].map(OutboxWriter::new),
            unclaimed: BTreeSet::new(),
            has_ended_wait: false,
            tasks: 0,
        }
    }
}

impl Sender {
    pub(crate) fn new(index: u8, config: &Config) -> Self {
        let id = if usize::from(index) == CARRIER {
            RECEIVER
        } else {
            NodeId::from_bytes([index + 1; 32])
        };
        Self::start(id, Disk::default(), config)
    }

    fn start(id: NodeId, disk: Disk, config: &Config) -> Self {
        let stored = disk.copies.values().cloned();
        let mut outbox = Outbox::new(config.clone(), disk.next.max(1), stored, disk.groups.clone());
        outbox.load_streams(disk.streams.values());
        Self {
            id,
            outbox,
            log: None,
            task: None,
            log_wakes: Time::ZERO,
            has_new_reach: true,
            last_leftover: disk.copies.keys().last().copied().unwrap_or(0),
            settling: VecDeque::new(),
            disk,
        }
    }

    fn settle(&mut self, mut settled: Vec<(Group, u64, Settled)>) {
        if !self.outbox.settle_in_logs(&mut settled).is_empty() {
            self.log_wakes = Time::ZERO;
        }
        self.prepare_settling(&settled);
        self.settling.extend(settled);
    }

    fn prepare_settling(&mut self, settled: &[(Group, u64, Settled)]) {
        self.outbox.rows_before_settling(settled).into_iter().for_each(|row| self.disk.save(row));
    }

    /// Records that its copies are no longer tied to their rows.
    pub(crate) fn end_run(&mut self) {
        self.last_leftover = self.disk.copies.keys().last().copied().unwrap_or(0);
    }
}

impl Run {
    pub(crate) fn open_log(&mut self) {
        self.messages.iter_mut().for_each(|message| message.has_met_new_run = true);
        self.find_unattributed();
        let sender = &mut self.senders[self.leader];
        if self.on_node.is_some() {
            let Ok(providers) = logged_providers(&sender.disk);
            sender.outbox.open_node_logs(providers);
            sender.log = sender.outbox.node_logs().first().copied();
            return;
        }

        let name = LogName { store: "chain/shop".parse().unwrap(), database: "default".into() };
        let log = sender.outbox.open_log(name);
        sender.outbox.log_committed(log);
        sender.log = Some(log);
        sender.log_wakes = Time::ZERO;
    }

    pub(crate) fn close_log(&mut self) {
        let sender = &mut self.senders[self.leader];
        sender.task = None;
        sender.end_run();
        sender.outbox.close_log(sender.log.take().unwrap());
    }

    pub(crate) fn restart_sender(&mut self, index: usize) {
        let sender = &mut self.senders[index];
        *sender = Sender::start(sender.id, std::mem::take(&mut sender.disk), &self.plan.config);
        for flight in &mut self.flights {
            flight.sender.take_if(|sender| *sender == index);
        }
        if index == self.leader {
            let unwritten = self.on_node.as_mut().map(OnNode::crash).unwrap_or_default();
            unwritten.into_iter().for_each(|number| self.lose(number));
            self.open_log();
        }
    }

    /// Tells the senders that the records or the reachable nodes have changed.
    pub(crate) fn review(&mut self) {
        for sender in &mut self.senders {
            sender.outbox.review_logs();
            sender.has_new_reach = true;
            sender.log_wakes = Time::ZERO;
        }
    }

    /// Calls `tell` for the open log, and wakes it.
    pub(crate) fn tell_log(&mut self, tell: impl FnOnce(&mut Outbox, LogId)) {
        let log = self.senders[self.leader].log.unwrap();
        self.tell_outbox(|outbox| tell(outbox, log));
    }

    /// Calls `tell` for the leader's outbox, and wakes its log.
    pub(crate) fn tell_outbox<T>(&mut self, tell: impl FnOnce(&mut Outbox) -> T) -> T {
        let sender = &mut self.senders[self.leader];
        sender.log_wakes = Time::ZERO;
        tell(&mut sender.outbox)
    }

    pub(crate) fn status(&self, index: usize) -> Vec<GroupStatus> {
        self.senders[index].outbox.status(self.outbox_time(index))
    }

    /// Lets a sender advance. Returns whether it has more to do at once.
    pub(crate) fn turn_sender(&mut self, index: usize) -> bool {
        while !self.senders[index].settling.is_empty() && self.advances() {
            self.write_settled(index);
        }
        if let Some(log) = self.senders[index].log {
            self.turn_log(index, log);
        }

        if !self.senders[index].outbox.opening_node_logs().is_empty() {
            let sender = &self.senders[index];
            return sender.task.is_some() || sender.log_wakes <= self.now();
        }

        let has_new_reach = std::mem::take(&mut self.senders[index].has_new_reach);
        self.with_context(index, |outbox, cx, view, out| {
            outbox.set_limits(view.router());
            if has_new_reach {
                outbox.step(cx.now, cx.time, view, &mut out.actions);
            } else {
                outbox.step_changed(cx.now, cx.time, view, &mut out.actions);
            }
        });

        let sender = &self.senders[index];
        let is_woken = sender.log.is_some() && sender.log_wakes <= self.now();
        is_woken || sender.task.is_some() || !sender.settling.is_empty()
    }

    /// Waits until the results so far are on a sender's disk. Returns false if it has restarted instead.
    pub(crate) fn await_settled(&mut self, index: usize) -> bool {
        while !self.senders[index].settling.is_empty() {
            self.write_settled(index);
        }
        self.on_node.is_none() || self.order(&Order::Record)
    }

    fn write_settled(&mut self, index: usize) {
        let (group, sequence, how) = self.senders[index].settling.pop_front().unwrap();
        let copied = self.senders[index].disk.number(sequence);
        if how != Settled::Handled {
            self.note(format!("sender {index} settles {sequence} for {group}: {how:?}"));
        }
        if let (Settled::Expired, Some(reader), Some(number)) = (&how, Reader::of(&group), copied) {
            self.expired(number, reader);
        }

        let sender = &mut self.senders[index];
        sender.disk.settle(&group, sequence, &how);
        sender.outbox.settled(&group, sequence, how);
        sender.log_wakes = Time::ZERO;
    }

    fn turn_log(&mut self, index: usize, log: LogId) {
        match self.senders[index].task.take() {
            Some(task) if !self.advances() => self.senders[index].task = Some(task),
            Some(Task::Running(statements)) => {
                self.senders[index].task = Some(Task::Done(self.run_statements(index, statements)));
            }
            Some(Task::Done(result)) => {
                // The log tries again by itself.
                _ = self.with_context(index, |outbox, cx, _, out| {
                    outbox.log_task_done(log, result, cx, out)
                });
            }
            Some(Task::RunningOnNode(task)) => {
                self.senders[index].task = Some(Task::DoneOnNode(self.run_on_node(task)));
            }
            Some(Task::DoneOnNode(result)) => {
                _ = self.with_context(index, |outbox, cx, _, out| {
                    outbox.node_task_done(log, result, cx, out)
                });
            }
            None if self.senders[index].log_wakes <= self.now() => self.begin_task(index, log),
            None => {}
        }
    }

    fn begin_task(&mut self, index: usize, log: LogId) {
        let (task, wakes) = self.with_context(index, |outbox, cx, _, out| {
            (outbox.next_log_task(log, cx, out), outbox.log_wake_at(log, cx))
        });
        let wakes = if self.is(Mutant::MissesWakeUps) { Time::NEVER } else { wakes };

        let sender = &mut self.senders[index];
        match task {
            None => sender.log_wakes = wakes,
            Some(LogTask::Reserve(below)) => {
                sender.disk.next = sender.disk.next.max(below);
                sender.outbox.reserved(below);
            }
            Some(LogTask::Run(statements)) => sender.task = Some(Task::Running(statements)),
            Some(LogTask::OnNode(task)) => sender.task = Some(Task::RunningOnNode(task)),
        }
    }

    /// Runs the statements of a task. It may fail before its commit, or after it.
    fn run_statements(
        &mut self,
        index: usize,
        mut task: Statements,
    ) -> Result<Vec<SqlReply>, SqlError> {
        self.shop.tasks += 1;
        if index != self.leader {
            return Err(SqlError::new(SqlErrorKind::Unavailable, "another node leads"));
        }
        if self.fails() {
            let kind = [SqlErrorKind::Busy, SqlErrorKind::Unavailable][self.rng.random_range(0..2)];
            self.note(format!("the log's task fails: {kind:?}"));
            return Err(SqlError::new(kind, "the database has failed"));
        }
        if self.is(Mutant::NeverPrunes) {
            task.all.retain(|it| !it.text.starts_with("DELETE FROM wattle_outbox_retained WHERE"));
        }

        let database = &self.shop.database;
        database.execute("BEGIN");
        let replies: Result<Vec<_>, _> = task.all.iter().map(|it| database.run(it)).collect();
        database.end(replies.is_ok());
        self.await_sync();
        if task.is_transaction {
            let values = task.all.iter().flat_map(|statement| statement.parameters.first());
            self.note(format!("the log writes {:?}", Vec::from_iter(values)).replace("\\", ""));
            self.observe();
        }
        if self.fails() {
            self.note("the result of the log's task is lost".into());
            return Err(SqlError::new(SqlErrorKind::Unavailable, "no response"));
        }
        replies
    }

    /// Like [`Run::run_statements`], for the log on the node.
    fn run_on_node(&mut self, task: NodeTask) -> Result<NodeReply, SqlError> {
        self.shop.tasks += 1;
        let failure = SqlError::new(SqlErrorKind::Unavailable, "the disk has failed");
        if self.fails() {
            self.note("the log's task fails".into());
            return Err(failure);
        }

        let is_write = task.is_write();
        let reply = self.senders[self.leader].disk.run(task);
        if is_write {
            self.note("the log writes".into());
            self.observe();
        }
        if is_write && self.fails() {
            self.note("the log's write is reported as failed".into());
            return Err(failure);
        }
        Ok(reply)
    }

    /// Builds a delivery.
    pub(crate) fn load_bodies(&mut self, index: usize, sending: &Sending) -> Stage {
        let is_readable = index == self.leader && !self.fails();
        let sender = &mut self.senders[index];
        if let Err(refused) = self.declared.router(sender.id).destination(sending, RECEIVER) {
            return Stage::Ended(refused.into());
        }

        let sequences = sending.sequences.iter().copied();
        for (at, sequence) in sequences.clone().enumerate() {
            let is_bare = sending.envelopes.get(at).is_none_or(|envelope| envelope.log.is_none());
            let is_leftover = self.on_node.is_none()
                && index != CARRIER
                && (sequence <= sender.last_leftover || index != self.leader);
            if let Some(number) = sender.disk.number(sequence).filter(|_| is_bare && is_leftover) {
                let reader = Reader::of(&sending.group).unwrap();
                self.messages[number].fates[reader as usize].came_as_leftover = true;
            }
        }

        let bodies = match sender.outbox.bodies(sending) {
            Bodies::Ready(bodies) => Ok(bodies),
            Bodies::InLog(query) if is_readable => {
                let result = self.shop.database.run(&query.statement);
                sender.outbox.bodies_read(query, result)
            }
            Bodies::InLog(query) => {
                let error = SqlError::new(SqlErrorKind::Unavailable, "the database has failed");
                sender.outbox.bodies_read(query, Err(error))
            }
            Bodies::OnDisk(stored) => {
                // A read also finds what the disk has not synced yet.
                let unsynced = |sequence| self.on_node.as_ref()?.unsynced_body(sequence);
                let copies =
                    stored.iter().map_while(|it| sender.disk.bodies.get(it).or(unsynced(*it)));
                let bodies: Vec<Vec<u8>> = copies.cloned().collect();
                let stopped = Some(DeliveryStop::Failed("its body is not on the disk".into()));
                if bodies.is_empty() {
                    Err(DeliveryReply { handled: 0, stopped })
                } else {
                    Ok(bodies)
                }
            }
        };
        match bodies {
            Ok(bodies) => {
                let messages = sequences.zip(bodies).collect();
                Stage::Sent(Box::new(sending.delivery(sender.id, sender.id, messages)))
            }
            Err(reply) => Stage::Ended(SendOutcome::Answered(reply)),
        }
    }

    /// Gives a sender the result of its delivery.
    pub(crate) fn report(&mut self, index: usize, sending: &Sending, outcome: SendOutcome) {
        let Sending { group, subject, sequences, .. } = sending;
        self.note(format!("sender {index} sent {group} {subject} {sequences:?}: {outcome:?}"));

        let (now, mut actions) = (self.now(), Vec::new());
        self.senders[index].outbox.outcome(now, sending, outcome, &mut self.rng, &mut actions);
        self.senders[index].log_wakes = Time::ZERO;
        self.act(index, actions);
    }

    /// Does what `wattle message outbox retry` does on one node.
    pub(crate) fn retry_parked(&mut self, index: usize, group: &Group) {
        let taken = self.outbox_time(index);
        for queue in self.senders[index].outbox.queues_of(group) {
            let moved =
                self.with_context(index, |outbox, _, view, _| outbox.unpark(taken, &queue, view));
            let sender = &mut self.senders[index];
            for (old, new) in &moved {
                let Some(message) = sender.disk.copies.get(old).cloned() else { continue };
                let body = sender.disk.bodies[old].clone();
                let StoredMessage { subject, through, origin, .. } = message;
                let groups = [queue.clone()].into();
                sender.disk.settle(&queue, *old, &Settled::Handled);
                let copy = CopiedMessage { sequence: *new, subject, body, taken, through, groups };
                sender
                    .disk
                    .keep_carried(copy, origin.map(|origin| Origin { is_retried: true, ..origin }));
            }
            sender.outbox.unparked(&queue, &moved, true);
        }
        self.senders[index].log_wakes = Time::ZERO;
    }

    /// Does what `wattle message outbox drop` does to the queues of one node.
    pub(crate) fn drop_messages(&mut self, index: usize, group: &Group, drops_waiting: bool) {
        let reader = Reader::of(group).unwrap();
        let sender = &mut self.senders[index];
        for queue in sender.outbox.queues_of(group) {
            let parked = sender.outbox.take_parked(&queue);
            let waiting =
                if drops_waiting { sender.outbox.drop_waiting(&queue) } else { Vec::new() };
            for number in parked.iter().chain(&waiting).filter_map(|it| sender.disk.number(*it)) {
                self.messages[number].fates[reader as usize].was_dropped = true;
            }

            sender.prepare_settling(&Vec::from_iter(
                parked.iter().map(|it| (queue.clone(), *it, Settled::Handled)),
            ));
            parked.iter().for_each(|it| sender.disk.settle(&queue, *it, &Settled::Handled));
            sender.outbox.dropped(&queue, &parked, true);
            sender
                .settle(waiting.iter().map(|it| (queue.clone(), *it, Settled::Handled)).collect());
        }
        sender.log_wakes = Time::ZERO;
    }

    /// Runs `work` on a sender's outbox, and performs its output.
    pub(crate) fn with_context<T>(
        &mut self,
        index: usize,
        work: impl FnOnce(&mut Outbox, LogContext<'_>, &View<'_>, &mut LogOutput) -> T,
    ) -> T {
        let view = View {
            me: self.senders[index].id,
            declared: &self.declared,
            is_connected: self.receiver.is_connected || index == CARRIER,
            is_on_ship: self.air_gap.is_some() && index != CARRIER,
            older: self.older,
        };
        let cx = LogContext {
            now: self.now(),
            time: self.outbox_time(index),
            wall: self.wall(),
            desired: &self.declared.desired,
            epochs: &self.epochs,
            routes: &view,
        };
        let mut out = LogOutput::default();
        let result = work(&mut self.senders[index].outbox, cx, &view, &mut out);

        assert_eq!(out.skipped, None);
        out.lost.into_iter().for_each(|(queue, lost)| self.check_gap(queue, lost));
        self.act(index, out.actions);
        let is_written = out.copies.is_empty() || !self.fails();
        for copy in out.copies {
            let sequence = copy.sequence;
            if is_written {
                self.senders[index].disk.keep(copy);
            } else {
                self.note(format!("sender {index} fails to write the copy {sequence}"));
            }
            self.senders[index].outbox.written(sequence, is_written);
        }
        result
    }

    fn act(&mut self, index: usize, actions: Vec<Action>) {
        let sender = &mut self.senders[index];
        for action in actions {
            match action {
                Action::Deliver(sending) => {
                    self.flights.push(Flight {
                        sender: Some(index),
                        sending,
                        stage: Stage::Planned,
                    });
                }
                Action::Settle { group, sequence, how } => {
                    // Later messages go on at once, even if a crash keeps this from being written.
                    if let (Settled::Parked(why), Some(reader)) = (&how, Reader::of(&group))
                        && let Some(Ok(number)) = why.rsplit(' ').next().map(str::parse::<usize>)
                    {
                        self.messages[number].fates[reader as usize].was_parked = true;
                    }
                    sender.settle(vec![(group, sequence, how)]);
                }
                Action::Assign { group, node } => {
                    sender.disk.groups.entry(group).or_default().node = Some(node);
                }
                Action::Save(row) => sender.disk.save(row),
            }
        }
    }

    /// The clocks of the two outboxes are far apart.
    fn outbox_time(&self, index: usize) -> OutboxTime {
        let speed = if self.is(Mutant::ClockRaces) { 10 } else { 1 };
        OutboxTime((index as u64 + 1) * 5_000_000_000 + self.elapsed.as_millis() as u64 * speed)
    }
}
