//! Sales. A till writes each into its site's store, and its outbox sends a receipt to the office's books.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;
use wattle_contracts::id::{CellName, NodeId, Subject};
use wattle_contracts::message::{Delivery, DeliveryReply, Group, GroupSite};
use wattle_contracts::record::DrainReport;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::outbox::{
    Action, Conditions, Config, Handling, Inbox, Next, Outbox, OutboxTime, Reach, SendOutcome,
    StoredMessage,
};
use wattle_mesh_core::roster::closing::DrainFacts;
use wattle_mesh_core::time::Time;

use super::oracles::Oracle;
use super::store::instance_at;
use super::{Mutant, OFFICE, Run};

/// No message expires.
const TIME: OutboxTime = OutboxTime(0);

/// A sale that a till has acknowledged.
#[derive(Debug)]
pub(super) struct Sale {
    pub(super) site: CellName,
    pub(super) till: usize,
    /// Whether a fire or the operator may have taken it out of its site's store.
    pub(super) may_leave_store: bool,
}

/// A till's outbox, with its disk.
pub(super) struct Receipts {
    outbox: Outbox,
    next: u64,
    /// The messages by sequence, each with the number of its sale.
    pub(super) waiting: BTreeMap<u64, (StoredMessage, usize)>,
}

impl Receipts {
    pub(super) fn new() -> Self {
        Self {
            outbox: Outbox::new(Config::default(), 0, [], []),
            next: 0,
            waiting: BTreeMap::new(),
        }
    }

    pub(super) fn restart(&mut self, wall: UnixMillis) {
        let stored = self.waiting.values().map(|(message, _)| message.clone());
        self.outbox =
            Outbox::new(Config::default(), Outbox::next_sequence(self.next, wall), stored, []);
    }

    fn publish(&mut self, site: &CellName, sale: usize) {
        let subject: Subject = subject_of(site).parse().unwrap();
        let group: Group = "chain/books".parse().unwrap();
        let size = size_of::<usize>();
        let groups = BTreeSet::from([group.clone()]);
        let sequence = self.outbox.publish(TIME, &subject, size, &groups, None).unwrap();

        let groups = vec![(group, None)];
        let message = StoredMessage {
            sequence,
            subject,
            size,
            taken: TIME,
            through: None,
            origin: None,
            groups,
        };
        self.waiting.insert(sequence, (message, sale));
        self.next = sequence + 1;
        self.outbox.written(sequence, true);
    }
}

pub(super) fn subject_of(site: &CellName) -> String {
    format!("sales.{site}")
}

/// The office, if a till reaches it.
struct Line(Option<NodeId>);

impl Reach for Line {
    fn connected(&self, node: NodeId) -> bool {
        self.0 == Some(node)
    }

    fn serving(&self, _: &Group) -> Vec<NodeId> {
        self.0.into_iter().collect()
    }

    fn vacated(&self, _: &GroupSite) -> Option<OutboxTime> {
        None
    }
}

impl Run {
    /// Lets some of the tills that can sell do so.
    pub(super) fn sell(&mut self) {
        for till in self.running() {
            let machine = &self.machines[till];
            let site = machine.cell.clone();
            let Some((_, tax)) = machine.app.serving.clone() else { continue };
            let Some(leader) = self.leader(&site).filter(|it| self.reaches(till, *it)) else {
                continue;
            };
            if machine.knows_closing_of(&site) || self.rng.random_bool(0.5) {
                continue;
            }

            if !tax.starts_with(&format!("{site}:")) {
                self.fail(Oracle::OwnSite, format!("{till} sells at {site} with the tax {tax}"));
            }
            let sale = self.sales.len();
            self.log.push(format!("{till} sells {sale}"));
            self.shop(&site).store.log.push(sale);
            self.replicate(&site, leader);
            self.machines[till].receipts.publish(&site, sale);
            self.sales.push(Sale { site, till, may_leave_store: false });
        }
    }

    pub(super) fn deliver_receipts(&mut self, till: usize) {
        let line = Line(self.reaches(till, OFFICE).then_some(self.machines[OFFICE].id));
        let mut actions = Vec::new();
        let machine = &mut self.machines[till];
        machine.receipts.outbox.step(machine.now, TIME, &line, &mut actions);

        while !actions.is_empty() {
            let machine = &mut self.machines[till];
            match actions.remove(0) {
                Action::Settle { group, sequence, how } => {
                    machine.receipts.waiting.remove(&sequence);
                    machine.receipts.outbox.settled(&group, sequence, how);
                }
                Action::Deliver(sending) => {
                    let waiting = &machine.receipts.waiting;
                    let body = |it: &u64| (*it, waiting[it].1.to_le_bytes().to_vec());
                    let bodies = sending.sequences.iter().map(body).collect();
                    let delivery = sending.delivery(machine.id, machine.id, bodies);

                    let mut outcome = SendOutcome::Answered(self.book(delivery));
                    if self.rng.random_bool(self.loss) {
                        outcome = SendOutcome::Lost("timeout".into());
                    }
                    let machine = &mut self.machines[till];
                    let outbox = &mut machine.receipts.outbox;
                    outbox.outcome(machine.now, &sending, outcome, &mut self.rng, &mut actions);
                }
                // Only the office subscribes, and no receipt travels by stick.
                Action::Assign { .. } | Action::Save(_) => {}
            }
        }
    }

    /// Handles a delivery at the office, whose inbox and books are one durable transaction.
    fn book(&mut self, delivery: Delivery) -> DeliveryReply {
        if self.is_broken(Mutant::ForgetsHandled) {
            self.inbox = Inbox::default();
        }

        let subject = delivery.subject.to_string();
        let mut handling = Handling::begin(Time::ZERO, delivery, &mut self.inbox).unwrap();
        let conditions = Conditions { is_awaited: true, is_available: true };
        loop {
            match handling.next(Time::ZERO, &self.inbox, conditions) {
                Next::Handle(_, body) => {
                    handling.handled(&mut self.inbox).unwrap();
                    self.books
                        .push((usize::from_le_bytes(body.try_into().unwrap()), subject.clone()));
                    handling.written(Ok::<(), &str>(()));
                }
                Next::Repeated => {}
                Next::End => break,
            }
        }
        handling.end(&mut self.inbox);
        handling.reply()
    }

    /// Keeps the report of a machine in a closed site current.
    pub(super) fn report_drain(&mut self, number: usize) {
        let machine = &self.machines[number];
        let site = &machine.cell;
        if !machine.knows_closing_of(site) {
            return;
        }

        let shop = &self.shops[site];
        let is_copied = self.store_status(site, number).serves()
            && (shop.is_ship || shop.store.copied().len() == shop.store.log.len());
        let has_replica = shop.store.lengths.contains_key(&number);
        let facts = DrainFacts {
            has_messages: !machine.receipts.waiting.is_empty(),
            uncopied: (has_replica && !is_copied).then(|| instance_at(site).store),
            has_contact: self.reaches(number, OFFICE),
            is_offline: shop.is_ship,
            ..DrainFacts::default()
        };

        let key = DrainReport::key(machine.id);
        let report = facts.report(site.clone());
        if machine.get(&key).and_then(|it| DrainReport::of(it, site)).as_ref() != Some(&report) {
            self.log.push(format!("{number} reports {report:?}"));
            self.report(number, (key, report.to_body()));
        }
    }
}
