//! The rows of an app's own SQL, when their database continues in another store.

use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, Labels, MeshId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::message::{Delivery, DeliveryReply, InboxEntry, InboxVerdict, OutboxTag};
use wattle_contracts::provider::{SqlReply, SqlValue};
use wattle_contracts::record::{Hardening, Hlc, Record, RecordBody, RecordKey, SubscriptionSpec};
use wattle_contracts::trust::KeyRotationChain;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::outbox::{
    Action, Bodies, Conditions, Config, Handling, Inbox, LogContext, LogId, LogName, LogOutput,
    LogTask, MessagePeer, Next, OriginCheck, Outbox, OutboxTime, SendOutcome, Sending,
    SiteDirectory, Subscriptions, inbox_entry, mark_restored_outbox,
};
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::stores::EpochDirectory;
use wattle_mesh_core::time::Time;
use wattle_sim::rng::Seeded;

use crate::START;
use crate::app::{Declared, without_subscriptions};
use crate::database::Database;
use crate::network::{RECEIVER, View};

const OUTBOX: &str = "CREATE TABLE wattle_outbox (position integer PRIMARY KEY AUTOINCREMENT, writer text, \
    sequence integer, provider text, site text, subject text, body blob, UNIQUE (writer, sequence))";

/// The name of a store, and its site unless it is shared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Store(&'static str, &'static str);

const SHARED: Store = Store("shop", "");
const NORTH: Store = Store("shop", "north");
const SOUTH: Store = Store("shop", "south");

/// The store of a backup, and the one that gets it.
const MOVES: [(Store, Store); 8] = [
    (SHARED, SHARED),
    (SHARED, Store("kiosk", "")),
    (SHARED, NORTH),
    (NORTH, NORTH),
    (NORTH, Store("kiosk", "north")),
    (NORTH, SOUTH),
    (NORTH, Store("kiosk", "south")),
    (NORTH, SHARED),
];

/// The subscriber. Each message is the number that it books.
struct Office {
    books: Database,
    is_hardened: bool,
    /// Number of logs that have run.
    runs: u64,
}

impl Store {
    fn id(self) -> ComponentId {
        format!("chain/{}", self.0).parse().unwrap()
    }

    /// The app with this outbox, as its node reads it.
    fn declare(self, hardening: Option<&Record>) -> Declared {
        let name = self.id().name;
        let mut app = without_subscriptions();
        let mut spec = app.providers[&SHARED.id().name].clone();
        spec.per = (!self.1.is_empty()).then(|| "cell".into());
        // Any site could otherwise have written the ids of its former stores.
        spec.writers =
            self.1.is_empty().then(|| Labels::from([("cell".into(), "hq".into())]).into());
        app.providers.insert(name.clone(), spec);
        app.providers.values_mut().find(|it| it.outbox.is_some()).unwrap().outbox = Some(name);
        app.subscriptions.push(SubscriptionSpec {
            component: "office".parse().unwrap(),
            subjects: vec!["sales.>".parse().unwrap()],
            group: "ledger".parse().unwrap(),
            provider: None,
            inbox: Some("books".parse().unwrap()),
            retries: Default::default(),
        });

        let subscriptions = Subscriptions::with_offline_sites(&[&app], Default::default());
        let record = sign(RecordKey::App(app.name.clone()), RecordBody::of_app(app));
        let labels: Labels = [("cell".into(), self.1.into())].into();
        let desired =
            DesiredState::with_updates([&record].into_iter().chain(hardening), &labels, |_| None);
        Declared { desired, subscriptions, sites: SiteDirectory::default() }
    }

    /// Prepares a `backup` of this store as a restore into `target` does.
    fn restore(self, backup: &Database, target: Self) {
        if self != target {
            for statement in mark_restored_outbox(OutboxTag::new(&self.id().to_string(), self.1)) {
                backup.run(&statement).unwrap();
            }
        }
    }
}

impl Office {
    fn new(is_hardened: bool) -> Self {
        let books = Database::new("CREATE TABLE booked (number integer)");
        InboxEntry::install().for_each(|statement| _ = books.run(&statement).unwrap());
        Self { books, is_hardened, runs: 0 }
    }

    fn booked(&self) -> Vec<usize> {
        self.books.numbers("SELECT number FROM booked ORDER BY number")
    }

    /// Runs a log on `database` in `store`. It must deliver all rows, and find no gap.
    fn drain(&mut self, store: Store, database: &Database) {
        let declared = &store.declare(self.hardening().as_ref());
        let view =
            View { me: RECEIVER, declared, is_connected: true, is_on_ship: false, older: None };
        let epochs = &EpochDirectory::default();

        self.runs += 1;
        let mut outbox = Outbox::new(Config::default(), self.runs * 1000, [], []);
        outbox.set_limits(declared.router(RECEIVER));
        let log = outbox.open_log(LogName { store: store.id(), database: "default".into() });
        outbox.log_committed(log);

        for millis in (0..20_000).step_by(500) {
            let now = Time::ZERO.plus(Duration::from_millis(millis));
            let time = OutboxTime(millis);
            let cx = LogContext {
                now,
                time,
                wall: START,
                desired: &declared.desired,
                epochs,
                routes: &view,
            };
            let mut actions = run_tasks(&mut outbox, log, database, cx);
            outbox.step(now, time, &view, &mut actions);

            while let Some(action) = actions.pop() {
                let Action::Deliver(sending) = action else { continue };
                let reply = self.receive(declared, delivery(&mut outbox, &sending, database));
                outbox.outcome(
                    now,
                    &sending,
                    SendOutcome::Answered(reply),
                    &mut Seeded::new(0),
                    &mut actions,
                );
            }
        }
        assert!(
            database.numbers("SELECT sequence FROM wattle_outbox").is_empty(),
            "rows wait in {store:?}"
        );
    }

    fn hardening(&self) -> Option<Record> {
        let settings = Hardening::new(["hq".parse().unwrap()]);
        self.is_hardened.then(|| sign(Hardening::key(), settings.to_body()))
    }

    fn rights(&self) -> Rights {
        let records = Vec::from_iter(self.hardening());
        Rights::of(
            MeshId::from_bytes(authority().public()),
            KeyRotationChain::default(),
            records.as_slice(),
        )
    }

    fn receive(&self, declared: &Declared, mut delivery: Delivery) -> DeliveryReply {
        let target: ComponentId = "chain/office".parse().unwrap();
        let desired = &declared.desired;
        let rights = &self.rights();
        let peer = |node| Arc::new(MessagePeer::new(rights, node, None));
        let check = OriginCheck { desired, rights, router: declared.router(RECEIVER), peer: &peer };
        let mut origins = check.verify_delivery(&mut delivery, &target).unwrap();

        let mut inbox = Inbox::default();
        let mut handling = Handling::begin(Time::ZERO, delivery, &mut inbox).unwrap();
        let ready = Conditions { is_awaited: true, is_available: true };
        while let Next::Handle(id, body) = handling.next(Time::ZERO, &inbox, ready) {
            let scope = origins.remove(&id.sequence).unwrap_or_default().id_scope;
            let (arrival, body) = handling.open(id, body);
            let entry = inbox_entry(desired, &target, &arrival, &scope, START);
            match entry.and_then(|entry| self.book(&entry.unwrap(), &body)) {
                Ok(()) => _ = handling.handled(&mut inbox),
                Err(error) => _ = handling.not_handled(&error),
            }
        }
        handling.end(&mut inbox);
        handling.reply()
    }

    fn book(&self, entry: &InboxEntry, body: &[u8]) -> Result<(), CallError> {
        let Ok(SqlReply::Rows(found)) = self.books.run(&entry.look_up()) else { panic!("no rows") };
        let SqlValue::Text(digits) = &found.rows[0][0] else { panic!("no digits") };
        let verdict = entry.verdict(digits);
        if let InboxVerdict::Behind(digits) = verdict {
            return Err(CallError::new(ErrorKind::Overloaded, Reason::InboxBehind.with(digits)));
        }

        for statement in entry.record(&verdict) {
            self.books.run(&statement).unwrap();
        }
        if verdict == InboxVerdict::New {
            self.books
                .execute(&format!("INSERT INTO booked VALUES ({})", str::from_utf8(body).unwrap()));
        }
        Ok(())
    }
}

fn run_tasks(
    outbox: &mut Outbox,
    log: LogId,
    database: &Database,
    cx: LogContext<'_>,
) -> Vec<Action> {
    let mut out = LogOutput::default();
    while let Some(task) = outbox.next_log_task(log, cx, &mut out) {
        match task {
            LogTask::Reserve(below) => outbox.reserved(below),
            LogTask::Run(task) => {
                let replies = task.all.iter().map(|it| database.run(it)).collect();
                outbox.log_task_done(log, replies, cx, &mut out).unwrap();
            }
            LogTask::OnNode(_) => panic!("the log is in a database"),
        }
    }
    assert!(out.lost.is_empty() && out.skipped.is_none(), "{out:?}");
    out.actions
}

fn delivery(outbox: &mut Outbox, sending: &Sending, database: &Database) -> Delivery {
    let bodies = match outbox.bodies(sending) {
        Bodies::Ready(bodies) => bodies,
        Bodies::InLog(query) => {
            let result = database.run(&query.statement);
            outbox.bodies_read(query, result).unwrap()
        }
        Bodies::OnDisk(_) => panic!("no row is copied"),
    };
    sending.delivery(RECEIVER, RECEIVER, sending.sequences.iter().copied().zip(bodies).collect())
}

fn authority() -> SigningKey {
    SigningKey::from_seed([1; 32]).unwrap()
}

fn sign(key: RecordKey, body: RecordBody) -> Record {
    Record::sign(&authority(), key, Hlc { millis: START.0, counter: 0 }, body).unwrap()
}

fn insert(database: &Database, sequence: usize, number: usize) {
    database.execute(&format!(
        "INSERT INTO wattle_outbox VALUES (NULL, 'import', {sequence}, 'sales', '', 'sales.north', CAST('{number}' AS blob))"
    ));
}

/// Restores a backup with two rows, after its source has delivered them and pre-booked the next id. Unless its log `has_run`,
/// the backup has only the table of 0.3.
fn check_restore((source, target): (Store, Store), has_run: bool, was_hardened: bool) {
    let case =
        format!("{source:?} to {target:?}, has run: {has_run}, was hardened: {was_hardened}");
    let mut office = Office::new(was_hardened);
    let original = Database::new(OUTBOX);
    insert(&original, 1, 1);
    if has_run {
        office.drain(source, &original);
    }
    insert(&original, 2, 2);
    let backup = original.copy();
    office.drain(source, &original);

    office.is_hardened = true;
    insert(&original, 3, 30);
    office.drain(source, &original);
    let earlier_books = office.books.copy();

    source.restore(&backup, target);
    insert(&backup, 3, 3);
    office.drain(target, &backup);
    let expected = if source == target { vec![1, 2, 30] } else { vec![1, 2, 3, 30] };
    assert_eq!(office.booked(), expected, "{case}");

    // The source's entry does not hide that a restored inbox lacks the new row.
    office.books = earlier_books;
    office.drain(target, &backup);
    assert_eq!(office.booked(), expected, "{case}, after a restore of the inbox");

    let third = Store("stall", "west");
    target.restore(&backup, third);
    (1..=3).for_each(|sequence| insert(&backup, sequence, 99));
    office.drain(third, &backup);
    assert_eq!(office.booked(), expected, "{case}, in a third store");
}

#[test]
fn a_restored_database_shares_only_the_ids_of_its_backup_with_the_source() {
    for stores in MOVES {
        for has_run in [false, true] {
            for was_hardened in [false, true] {
                check_restore(stores, has_run, was_hardened);
            }
        }
    }
}

#[test]
fn a_database_that_is_assigned_to_another_store_keeps_its_ids() {
    for (source, target) in MOVES {
        let mut office = Office::new(true);
        let database = Database::new(OUTBOX);
        insert(&database, 1, 1);
        office.drain(source, &database);

        insert(&database, 1, 99);
        insert(&database, 2, 2);
        office.drain(target, &database);
        assert_eq!(office.booked(), [1, 2], "{source:?} to {target:?}");
    }
}

#[test]
fn a_waiting_row_is_booked_once_whichever_store_sends_it_first() {
    for (source, target) in MOVES {
        let mut office = Office::new(true);
        let original = Database::new(OUTBOX);
        insert(&original, 1, 1);
        let restored = original.copy();
        source.restore(&restored, target);

        // This backup is older than the first write of the target's log.
        insert(&restored, 2, 2);
        let third = Store("stall", "west");
        let again = restored.copy();
        target.restore(&again, third);

        office.drain(target, &restored);
        office.drain(source, &original);
        office.drain(third, &again);
        assert_eq!(office.booked(), [1, 2], "{source:?} to {target:?}");
    }
}
