//! A node with its disk, and the model of the daemon's driver of a replica.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use wattle_contracts::consensus::{EntryKind, Message};
use wattle_contracts::id::{Labels, NodeId};
use wattle_contracts::record::ProviderSpec;
use wattle_contracts::wire;
use wattle_mesh_core::consensus::{
    Aside, DiskWrite, Meta, Output, Receipts, Replica, Saved, Standing, Work, Worked,
};
use wattle_mesh_core::time::Time;

use super::clients::{Request, Service};
use super::data::{Data, Effect, List, Values, checksum};
use super::ledger::writes_in;
use super::operator::{ROLE, first_labels};
use super::records::Records;
use super::{Checked, Event, Mutant, World};

pub(super) struct Node {
    pub(super) id: NodeId,
    /// Counts the ends of its processes.
    pub(super) life: u64,
    pub(super) saved: Saved,
    pub(super) data: Data,
    pub(super) labels: Labels,
    pub(super) records: Records,
    /// The data that it has set aside.
    pub(super) kept: Vec<(Aside, Values)>,
    pub(super) backup: Backup,
    pub(super) process: Option<Process>,
    pub(super) paused_until: Time,
    pub(super) full_until: Time,
    pub(super) hung_until: Time,
    /// Whether its own group has removed its replica, so that it need not keep the data.
    is_dismissed: bool,
    /// Whether it may not start.
    pub(super) is_off: bool,
}

/// A copy of a node's disk.
#[derive(Clone, Default)]
pub(super) struct Backup {
    pub(super) saved: Saved,
    pub(super) data: Data,
    pub(super) records: Records,
    pub(super) kept: Vec<(Aside, Values)>,
}

pub(super) struct Process {
    pub(super) replica: Replica,
    pub(super) service: Option<Service>,
    pub(super) receipts: Receipts<List>,
    /// The index of the last applied entry that the driver knows of.
    pub(super) applied: u64,
    /// The declaration that it has read last.
    pub(super) spec: Option<ProviderSpec>,
    /// The copy to which it returns.
    pub(super) resumed: Option<Aside>,
    /// The index of the membership for which it has a placement.
    placed: u64,
    /// The writes that are not synced, and the time at which the last one will be.
    pub(super) unsynced: VecDeque<DiskWrite>,
    synced_at: Time,
    deadline: Time,
    is_stopping: bool,
}

pub(super) enum Input {
    Message(usize, Box<Message>),
    Request(Request),
    /// A caller waits for the store.
    Wake,
    Poll,
    Deadline,
    Synced(u64),
    Worked(Work),
    /// The node reads the store's declaration and its view of the mesh.
    Reconcile,
    Stop,
    Exit,
}

pub(super) fn id_of(number: usize) -> NodeId {
    NodeId::from_bytes([number as u8; 32])
}

pub(super) fn number_of(id: NodeId) -> usize {
    id.as_bytes()[0].into()
}

impl Node {
    pub(super) fn new(number: usize) -> Self {
        Self {
            id: id_of(number),
            life: 0,
            saved: Saved::default(),
            data: if number == 0 { Data::initial() } else { Data::default() },
            labels: first_labels(number),
            records: Records::default(),
            kept: Vec::new(),
            backup: Backup::default(),
            hung_until: Time::ZERO,
            process: None,
            paused_until: Time::ZERO,
            full_until: Time::ZERO,
            is_dismissed: false,
            is_off: false,
        }
    }

    pub(super) fn replica(&self) -> Option<&Replica> {
        self.process.as_ref().map(|process| &process.replica)
    }

    pub(super) fn is_serving(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.service.is_some())
    }

    pub(super) fn describe(&self) -> Option<String> {
        let meta = &self.saved.meta;
        let status = self.replica().map_or(Some("down".into()), |replica| {
            let status = replica.status()?;
            let members = replica.membership().members.iter().map(|one| {
                format!("{}{}", number_of(one.node), if one.is_voter { "" } else { " (learner)" })
            });
            let (members, leader) = (members.collect::<Vec<_>>(), status.leader.map(number_of));
            let (state, last, commit) = (status.state, status.last, status.commit);
            Some(format!("{state:?}, leader {leader:?} of {members:?}, {last:?}, commit {commit}"))
        })?;
        let Meta { standing, lineage, term, .. } = meta;
        let role = &self.labels[ROLE];
        Some(format!("{role}, {status}; saved {standing:?}, {:?}, term {term}", lineage.epoch()))
    }
}

impl World {
    pub(super) fn start(&mut self, number: usize) -> Checked {
        let node = &mut self.nodes[number];
        if node.process.is_some() || node.is_off {
            return Ok(());
        }
        let replica = Replica::new(self.now, node.id, node.saved.clone(), self.rng.random());
        let mut replica = replica.map_err(|error| format!("node {number}: {error}"))?;
        replica.limit_log(self.conditions.log_bytes);
        node.process = Some(Process {
            replica,
            service: None,
            receipts: Receipts::default(),
            applied: 0,
            spec: self.operator.spec(),
            resumed: None,
            placed: 0,
            unsynced: VecDeque::new(),
            synced_at: self.now,
            deadline: Time::NEVER,
            is_stopping: false,
        });
        self.spread_news();
        self.handle(number, Input::Reconcile)
    }

    /// Ends the process of a node, of whose pending writes the first `synced` reach the disk. It starts after `downtime`.
    pub(super) fn end(&mut self, number: usize, synced: usize, downtime: Duration) {
        let node = &mut self.nodes[number];
        let Some(process) = node.process.take() else { return };
        process.unsynced.into_iter().take(synced).for_each(|write| node.saved.apply(write));
        (node.life, node.paused_until) = (node.life + 1, Time::ZERO);
        self.after(downtime, Event::Start(number));
        self.spread_news();
    }

    pub(super) fn handle(&mut self, number: usize, input: Input) -> Checked {
        let (now, node) = (self.now, &mut self.nodes[number]);
        if now < node.paused_until {
            let until = node.paused_until;
            self.input_at(until, number, input);
            return Ok(());
        }
        let Some(process) = &mut node.process else { return Ok(()) };
        match input {
            Input::Message(from, message) => self.receive(number, from, *message),
            input @ (Input::Synced(_) | Input::Worked(_)) if now < node.hung_until => {
                let until = node.hung_until;
                self.input_at(until, number, input);
            }
            // It hangs before it has proposed anything.
            Input::Request(_) if now < node.hung_until => {}
            Input::Request(request) => self.serve(number, request)?,
            Input::Wake if self.mutant == Some(Mutant::IgnoreHang) => process.replica.wake(now),
            Input::Wake => process.replica.doubt(now),
            Input::Poll => {}
            Input::Deadline if now < process.deadline => return Ok(()),
            Input::Deadline => process.deadline = Time::NEVER,
            Input::Synced(_) if now < node.full_until => {
                self.count("failed writes of a log");
                self.end(number, 0, Duration::from_secs(1));
            }
            Input::Synced(last) => {
                while let Some(write) = process.unsynced.pop_front_if(|it| it.number <= last) {
                    node.saved.apply(write);
                }
                process.replica.handle_written(last);
            }
            Input::Worked(work) => {
                let result = self.work(number, work)?;
                self.with_replica(number, |replica| replica.handle_worked(now, result));
            }
            Input::Reconcile => {
                process.spec = self.operator.spec();
                self.reconcile(number);
            }
            Input::Stop => {
                process.is_stopping = true;
                process.replica.stop(now);
                self.input_at(now.plus(Duration::from_secs(3)), number, Input::Exit);
            }
            Input::Exit => {
                let downtime = self.up_to(3000);
                self.end(number, usize::MAX, downtime);
            }
        }
        self.poll(number)
    }

    pub(super) fn with_replica<T>(
        &mut self,
        number: usize,
        act: impl FnOnce(&mut Replica) -> T,
    ) -> Option<T> {
        self.nodes[number].process.as_mut().map(|process| act(&mut process.replica))
    }

    pub(super) fn poll(&mut self, number: usize) -> Checked {
        let now = self.now;
        while let Some(process) = &mut self.nodes[number].process {
            if process.service.as_ref().is_some_and(|it| it.is_draining && it.tickets.is_empty()) {
                process.replica.handle_drained();
            }
            let outputs = process.replica.poll(now);
            self.history.note_lineage(process.replica.meta().lineage, false);
            if outputs.is_empty() {
                let (deadline, is_leader) =
                    (process.replica.next_deadline(), process.replica.is_leader());
                let exits = process.is_stopping && !is_leader;
                let members = process.replica.membership().index;
                let has_new_members = std::mem::replace(&mut process.placed, members) != members;
                if deadline < process.deadline {
                    process.deadline = deadline;
                    self.input_at(deadline.max(now), number, Input::Deadline);
                }
                if exits {
                    self.input_at(now.plus(Duration::from_millis(10)), number, Input::Exit);
                }
                if has_new_members {
                    self.plan_reconciliation(number);
                }
                self.record_lineage(number);
                break;
            }
            outputs.into_iter().try_for_each(|output| self.perform(number, output))?;
        }
        Ok(())
    }

    fn perform(&mut self, number: usize, output: Output) -> Checked {
        let (now, node) = (self.now, &mut self.nodes[number]);
        let Some(process) = &mut node.process else { return Ok(()) };
        let disk_time = Duration::from_millis(self.conditions.disk_millis);
        match output {
            Output::Send(to, message) => self.send(number, number_of(to), message),
            Output::Write(write) => {
                let (write_number, at) = (write.number, now.plus(self.rng.up_to(disk_time)));
                process.synced_at = process.synced_at.max(at);
                let changes_members =
                    write.entries.iter().any(|it| matches!(it.kind, EntryKind::Members(_)));
                node.is_dismissed |= write.meta.fenced_by.is_none()
                    && write.meta.standing == Standing::Leaving { sets_aside: false };
                process.unsynced.push_back(*write);
                if self.mutant == Some(Mutant::AcknowledgeBeforeSync) {
                    process.replica.handle_written(write_number);
                }
                let at = process.synced_at;
                self.input_at(at, number, Input::Synced(write_number));
                self.last_activity = now;
                // The moments around a change of members are the most delicate ones.
                if changes_members && self.rng.random_ratio(1, 8) {
                    let delay = self.rng.up_to(4 * disk_time);
                    self.after(delay, Event::Fault { recurs: false });
                }
            }
            Output::Work(work) => {
                if let Work::Lead(index) = work {
                    process.receipts.begin_after(index);
                    process.applied = index;
                    process.service = Some(Service::new(node.data.values.clone()));
                    self.count("tenures");
                    self.spread_news();
                }
                let at = now.plus(self.rng.up_to(disk_time));
                self.input_at(at, number, Input::Worked(work));
            }
            Output::Done(ticket) => self.reply(number, ticket)?,
            Output::Drain => process.service.iter_mut().for_each(|it| it.is_draining = true),
            Output::Deposed => process.service = None,
        }
        Ok(())
    }

    fn work(&mut self, number: usize, work: Work) -> Result<Worked, String> {
        let (mutant, node) = (self.mutant, &mut self.nodes[number]);
        let (is_full, data) = (self.now < node.full_until, &mut node.data);
        match work {
            Work::Follow => {}
            Work::Clear => {
                node.process.iter_mut().for_each(|it| it.receipts = Receipts::default());
                if mutant != Some(Mutant::CopyOverOldData) || data.is_damaged {
                    *data = Data::default();
                }
                if std::mem::take(&mut node.is_dismissed) {
                    self.write_off();
                }
            }
            Work::Open { .. } if data.is_missing && mutant == Some(Mutant::OpenLostFolder) => {
                *data = Data::default();
            }
            Work::Open { .. } if data.is_missing && node.saved.meta.standing.relies_on_data() => {
                return Ok(Worked::Missing("missing".into()));
            }
            _ if data.is_damaged => return Ok(Worked::Damaged("damaged".into())),
            Work::Apply(_) | Work::Flush | Work::SetAside(_) | Work::Restore if is_full => {
                return Ok(Worked::Failed("the disk is full".into()));
            }
            Work::Open { is_new: true } => data.flushed.clone_from(&data.values),
            Work::Open { .. } | Work::CaughtUp | Work::Lead(_) => {}
            Work::Apply(effects) => {
                effects.iter().try_for_each(|(index, bytes)| self.apply(number, *index, bytes))?;
            }
            Work::Flush => {
                if mutant != Some(Mutant::SkipFlush) {
                    data.flushed.clone_from(&data.values);
                }
                return Ok(Worked::Flushed(None));
            }
            // A copy of a flipped bit would make a majority for it, which no comparison can correct.
            Work::Read(..) if data.has_flipped_bit() => {
                return Ok(Worked::Damaged("flipped".into()));
            }
            Work::Read(cursor, _) => {
                let (piece, next) = data.piece(&cursor);
                self.count("pieces of copies");
                return Ok(Worked::Piece(piece, next));
            }
            Work::Checksum(cursor, _) => {
                let (piece, next) = data.piece(&cursor);
                let is_constant = mutant == Some(Mutant::ConstantChecksum);
                return Ok(Worked::Checksum(if is_constant { 0 } else { checksum(&piece) }, next));
            }
            Work::SetAside(aside) => self.set_aside(number, *aside),
            Work::Restore => {
                let chosen = node.process.as_ref().and_then(|process| process.resumed);
                let Some((_, values)) = node.kept.iter().find(|(it, _)| Some(*it) == chosen) else {
                    return Ok(Worked::Failed("the copy is gone".into()));
                };
                data.values.clone_from(values);
                data.flushed.clone_from(values);
            }
        }
        Ok(Worked::Done)
    }

    fn set_aside(&mut self, number: usize, aside: Aside) {
        let node = &mut self.nodes[number];
        let is_skipped = match self.mutant {
            Some(Mutant::SkipSetAside) => true,
            Some(Mutant::DeleteBeforeCopy) => !aside.is_fork(&[]),
            _ => false,
        };
        if is_skipped {
            self.ledger.owed.entry(number).or_default().extend(writes_in(&node.data.values));
        } else if !node.data.values.is_empty() && !node.kept.iter().any(|(it, _)| it.covers(&aside))
        {
            node.kept.push((aside, node.data.values.clone()));
            self.history.set_aside.extend(aside.is_fork(&[]).then(|| node.data.values.clone()));
            self.count("copies set aside");
        }
    }

    fn apply(&mut self, number: usize, index: u64, bytes: &Bytes) -> Checked {
        let node = &mut self.nodes[number];
        let Some(process) = &mut node.process else { return Ok(()) };
        let effect: Effect = wire::decode(bytes).map_err(|why| format!("a torn effect: {why}"))?;
        effect.apply(&mut node.data.values);
        if index == 0 {
            return Ok(());
        }
        if process.service.as_mut().is_some_and(|it| it.proposed.pop_front() != Some(bytes.clone()))
        {
            return Err(format!("node {number} applies an effect that it has not proposed"));
        }
        process.applied = index;
        process.receipts.record(index, effect.receipt.map(|(write, reply)| (write.into(), reply)));
        // A replica that leaves also applies entries that are not committed.
        let meta = process.replica.meta();
        if meta.standing != Standing::Member {
            return Ok(());
        }
        self.history.check_applied(meta.lineage.id, index, checksum(&bytes[..bytes.len().min(256)]))
    }
}
