//! The node of the subscribers, with their databases.

use std::collections::BTreeSet;

use rand::RngExt as _;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_contracts::message::{Delivery, Group, InboxEntry, InboxVerdict};
use wattle_contracts::provider::{SqlReply, SqlStatement, SqlValue};
use wattle_contracts::record::{StoreEvent, StoreEventKind, StoreInstance};
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::outbox::{
    Arrival, Conditions, Handling, IdScope, Inbox, Next, Refused, Remembered, SendOutcome,
    check_delivery, inbox_entry,
};

use crate::air_gap::CARRIER;
use crate::app::Reader;
use crate::database::Database;
use crate::disk::Disk;
use crate::network::{OlderNode, RECEIVER, Stage};
use crate::{Mutant, Run};

const BOOKS: &str = "CREATE TABLE booked (number integer NOT NULL)";

/// The inbox of Wattle 0.3.
const RELEASED_TABLE: &str = "CREATE TABLE IF NOT EXISTS wattle_inbox (stream text NOT NULL, \
     sequence integer NOT NULL, floor integer NOT NULL, PRIMARY KEY (stream, sequence), \
     UNIQUE (stream, floor, sequence)) WITHOUT ROWID";
const RELEASED_CLAIM: &str = "INSERT INTO wattle_inbox (stream, sequence, floor) SELECT $1, $2, $3 \
     WHERE $2 >= coalesce((SELECT max(floor) FROM wattle_inbox WHERE stream = $1), 0) \
     ON CONFLICT DO NOTHING";
const RELEASED_PRUNE: &str = "DELETE FROM wattle_inbox WHERE stream = $1 AND sequence < $3";

pub(crate) struct Receiver {
    pub(crate) is_connected: bool,
    /// Whether the warehouse has subscribed after the start.
    pub(crate) has_late_warehouse: bool,
    /// Whether each reader's database has ever been restored.
    pub(crate) was_restored: [bool; 3],
    /// By reader. The auditor's is no inbox, and is never restored.
    pub(crate) databases: [Database; 3],
    inbox: Inbox,
    /// The node's disk.
    remembered: Vec<(Group, Remembered)>,
    /// Its length at each backup of the office's database, and the node's outbox.
    backups: Vec<(usize, Disk)>,
}

impl Receiver {
    pub(crate) fn new() -> Self {
        Self {
            is_connected: true,
            has_late_warehouse: false,
            was_restored: [false; 3],
            databases: Reader::ALL.map(|_| Database::new(BOOKS)),
            inbox: Inbox::default(),
            remembered: Vec::new(),
            backups: vec![(0, Disk::default())],
        }
    }

    pub(crate) fn back_up(&mut self, outbox: &Disk) {
        self.databases[Reader::Office as usize].back_up();
        self.databases[Reader::Warehouse as usize].back_up();
        self.backups.push((self.remembered.len(), outbox.clone()));
    }

    /// The messages that `reader` has handled, in order.
    pub(crate) fn booked(&self, reader: Reader) -> Vec<usize> {
        self.databases[reader as usize].numbers("SELECT number FROM booked ORDER BY rowid")
    }
}

impl Run {
    pub(crate) fn restart_receiver(&mut self) {
        let mut inbox = Inbox::default();
        for (group, Remembered { id, floor, run_from, .. }) in self.receiver.remembered.clone() {
            let single = run_from.is_none().then_some(id.sequence);
            inbox.load(group.clone(), id.publisher, floor, single.into_iter().collect());
            if let Some(first) = run_from {
                inbox.load_run(group, id.publisher, first, id.sequence);
            }
        }
        self.receiver.inbox = inbox;
        self.flights
            .retain(|flight| flight.sender != Some(CARRIER) && flight.sending.on_behalf.is_none());
        self.restart_sender(CARRIER);

        for flight in self.flights.iter_mut().filter(|it| matches!(it.stage, Stage::Handling(_))) {
            flight.stage = Stage::Ended(SendOutcome::Lost("connection reset".into()));
        }
    }

    /// Restores the database of `reader`. The office's may take its node's disk along.
    pub(crate) fn restore_receiver(&mut self, reader: Reader) {
        self.receiver.was_restored[reader as usize] = true;
        let before = self.receiver.booked(reader);
        let backup = self.receiver.databases[reader as usize].restore(&mut self.rng);
        let kept: BTreeSet<usize> = self.receiver.booked(reader).into_iter().collect();
        let lost: Vec<usize> = before.into_iter().filter(|it| !kept.contains(it)).collect();
        self.note(format!("{reader:?} is restored to backup {backup}, and loses {lost:?}"));
        for number in lost {
            self.messages[number].fates[reader as usize].was_taken_back = true;
        }

        if reader == Reader::Office {
            self.receiver.backups.truncate(backup + 1);
            if self.rng.random_bool(0.4) {
                self.restore_receivers_disk(backup);
            }
        }

        // Nobody records that a file was copied back by hand.
        if self.rng.random_bool(0.8) {
            self.record_restore(reader.inbox().unwrap());
        }
    }

    pub(crate) fn record_restore(&mut self, store: &str) {
        let event = StoreEvent {
            instance: StoreInstance {
                store: format!("chain/{store}").parse().unwrap(),
                site: None,
            },
            incarnation: Default::default(),
            kind: StoreEventKind::Restored { at: self.wall() },
        };
        self.epochs.add(RECEIVER, event);
        self.review();
    }

    fn restore_receivers_disk(&mut self, backup: usize) {
        let (length, outbox) = self.receiver.backups[backup].clone();
        let carrier = &mut self.senders[CARRIER];
        carrier.disk = Disk { next: carrier.disk.next, ..outbox };
        self.note("the receiver's own disk is restored too".into());
        self.receiver.remembered.truncate(length);
        self.restart_receiver();
        for number in self.receiver.booked(Reader::Auditor) {
            self.messages[number].fates[Reader::Auditor as usize].is_forgotten = true;
        }
    }

    pub(crate) fn begin_handling(&mut self, mut delivery: Delivery) -> Stage {
        if self.is(Mutant::ReversesDelivery) {
            delivery.messages.reverse();
        }
        let router = self.declared.router(RECEIVER);
        let Some(target) = router.handler(&delivery.group, RECEIVER) else {
            return Stage::Ended(Refused::Unsubscribed.into());
        };

        let now = self.now();
        let checked = check_delivery(&delivery, target, Some(delivery.remembered_as()), router);
        match checked.and_then(|()| Handling::begin(now, delivery, &mut self.receiver.inbox)) {
            Ok(handling) => Stage::Handling(Box::new(handling)),
            Err(refused) => Stage::Ended(refused.into()),
        }
    }

    /// Handles the next few messages of a delivery.
    pub(crate) fn handle_next(&mut self, mut handling: Box<Handling>) -> Stage {
        let component = self.declared.subscriptions.component(handling.group()).cloned();
        let conditions = Conditions { is_awaited: true, is_available: component.is_some() };
        loop {
            let (id, body) = match handling.next(self.now(), &self.receiver.inbox, conditions) {
                Next::Handle(id, body) => (id, body),
                Next::Repeated => continue,
                Next::End => break,
            };
            let (arrival, body) = handling.open(id, body);
            match self.handle(component.as_ref().unwrap(), &arrival, &body) {
                Err(error) => _ = handling.not_handled(&error),
                Ok(()) => {
                    if let Some(remembered) = handling.handled(&mut self.receiver.inbox) {
                        self.receiver.remembered.push((arrival.group, remembered));
                        handling.written(Ok::<(), &str>(()));
                    }
                }
            }
            if !self.advances() {
                return Stage::Handling(handling);
            }
        }

        handling.end(&mut self.receiver.inbox);
        Stage::Ended(SendOutcome::Answered(handling.reply()))
    }

    /// Handles a message in one transaction with its entry in the inbox.
    fn handle(
        &mut self,
        component: &ComponentId,
        arrival: &Arrival,
        body: &[u8],
    ) -> Result<(), CallError> {
        let reader = Reader::of(&arrival.group).unwrap();
        let entry = inbox_entry(
            &self.declared.desired,
            component,
            arrival,
            &IdScope::default(),
            self.wall(),
        )?;
        assert!(entry.is_some() || !arrival.is_question(), "a question has reached a handler");
        let number = str::from_utf8(body).unwrap().parse::<usize>().ok();
        if let Some(number) = number {
            let fate = &mut self.messages[number].fates[reader as usize];
            fate.came_bare |= arrival.log.is_none();
            fate.came_to_older |= self.older == Some(OlderNode::Receiver);
        }

        self.receiver.databases[reader as usize].execute("BEGIN");
        let handled = match entry.map_or(InboxVerdict::New, |entry| self.claim(reader, entry)) {
            InboxVerdict::Behind(digits) => {
                Err(CallError::new(ErrorKind::Overloaded, Reason::InboxBehind.with(digits)))
            }
            InboxVerdict::Recorded | InboxVerdict::Inherited => Ok(()),
            InboxVerdict::New => number.map_or(Ok(()), |it| self.book(it, &arrival.group)),
        };
        self.receiver.databases[reader as usize].end(handled.is_ok());
        handled
    }

    fn claim(&self, reader: Reader, mut entry: InboxEntry) -> InboxVerdict {
        let database = &self.receiver.databases[reader as usize];
        if self.older == Some(OlderNode::Receiver) {
            return claim_as_released(database, entry);
        }
        if self.is(Mutant::IgnoresHeads) {
            entry.after.clear();
        }
        if self.is(Mutant::DeniesEverything) && entry.key.is_none() && !entry.after.is_empty() {
            return InboxVerdict::Behind("0".repeat(entry.after.len()));
        }

        let value = |statement| match database.run(&statement).unwrap() {
            SqlReply::Rows(found) => found.rows.into_iter().flatten().next(),
            _ => None,
        };
        if value(InboxEntry::is_installed()).is_none() {
            InboxEntry::install().for_each(|statement| _ = value(statement));
        }
        let Some(SqlValue::Text(digits)) = value(entry.look_up()) else { panic!("no digits") };
        let verdict = entry.verdict(&digits);
        if self.is(Mutant::RecordsNothing) {
            return InboxVerdict::New;
        }
        entry.record(&verdict).into_iter().for_each(|statement| _ = value(statement));
        verdict
    }

    /// The handler.
    fn book(&mut self, number: usize, group: &Group) -> Result<(), CallError> {
        let reader = Reader::of(group).unwrap();
        let fate = &mut self.messages[number].fates[reader as usize];
        if fate.failures > 0 {
            fate.failures -= 1;
            return Err(CallError::new(ErrorKind::Trapped, number.to_string()));
        }

        let database = &self.receiver.databases[reader as usize];
        let insert = "INSERT INTO booked VALUES ($1)";
        database
            .run(&SqlStatement::change(insert, vec![SqlValue::Integer(number as i64)]))
            .unwrap();
        self.note(format!("{group} books message {number}"));
        self.check_booking(number, group);
        Ok(())
    }
}

fn claim_as_released(database: &Database, entry: InboxEntry) -> InboxVerdict {
    let key = entry.key.unwrap();
    let [sequence, floor] = [key.sequence, entry.floor].map(SqlValue::Integer);
    let parameters = vec![SqlValue::Text(key.stream), sequence, floor];
    let run = |text| database.run(&SqlStatement::change(text, parameters.clone())).unwrap();

    run(RELEASED_TABLE);
    if run(RELEASED_CLAIM) == SqlReply::Changed(0) {
        return InboxVerdict::Recorded;
    }
    run(RELEASED_PRUNE);
    InboxVerdict::New
}
