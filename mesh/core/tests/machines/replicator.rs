//! The order of writes, acknowledgements and replication.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use wattle_contracts::control::RecordMessage;
use wattle_contracts::id::NodeId;
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{App, Hlc, Open, Record, RecordBody, RecordKey, Version};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire;
use wattle_mesh_core::records;
use wattle_mesh_core::records::{Limits, Records, Stored, Write};
use wattle_mesh_core::replicator::*;
use wattle_mesh_core::time::Time;

const WALL: UnixMillis = UnixMillis(1_800_000_000_000);

fn signer(seed: u8) -> SigningKey {
    SigningKey::from_seed([seed; 32]).unwrap()
}

fn node(seed: u8) -> NodeId {
    NodeId::from_bytes(signer(seed).public())
}

fn app(number: u8) -> (RecordKey, RecordBody) {
    let name: wattle_contracts::id::AppName = format!("app-{number}").parse().unwrap();
    (RecordKey::App(name.clone()), RecordBody::App(Box::new(App::new(name))))
}

/// Something that only the newest version of the wire knows.
fn newer() -> (RecordKey, RecordBody) {
    let open = Open { kind: "rollout".parse().unwrap(), also: Vec::new(), bytes: b"{}".into() };
    ("other/rollout/mesh/latest/shop".parse().unwrap(), RecordBody::Open(Box::new(open)))
}

/// These members read only the oldest version of the wire.
struct Behind(Vec<NodeId>);

impl Host for Behind {
    fn behind(&self, _: u16, _: UnixMillis) -> Vec<NodeId> {
        self.0.clone()
    }
}

/// A driver with a disk of its own, which checks whatever the machine wants done.
struct Driver {
    machine: Replicator<usize, ()>,
    now: Time,
    rng: SmallRng,
    behind: Behind,
    disk: BTreeMap<RecordKey, Arc<Record>>,
    /// Every record that was ever on the disk.
    written: BTreeSet<(RecordKey, Version)>,
    writing: Option<Vec<Write>>,
    is_broken: bool,
    loads: usize,
    /// The result of each declaration, once it is known.
    answers: Vec<Option<Result<(RecordKey, Version), PutError>>>,
}

impl Driver {
    fn new() -> Self {
        let mut driver = Self {
            machine: Replicator::new(Arc::new(signer(1))),
            now: Time::ZERO,
            rng: SmallRng::seed_from_u64(1),
            behind: Behind(Vec::new()),
            disk: BTreeMap::new(),
            written: BTreeSet::new(),
            writing: None,
            is_broken: false,
            loads: 0,
            answers: Vec::new(),
        };
        driver.advance();
        driver
    }

    fn wait(&mut self, duration: Duration) {
        self.now = self.now.plus(duration);
        self.advance();
    }

    fn put(&mut self, (key, body): (RecordKey, RecordBody)) {
        self.machine.handle_put(Put::Sign { key, body, answer: self.answers.len() });
        self.answers.push(None);
    }

    /// A peer sends a record that it has written a moment ago.
    fn receive(&mut self, (key, body): (RecordKey, RecordBody)) {
        let at = Hlc { millis: WALL.0 + self.now.elapsed().as_millis() as u64, counter: 0 };
        let record = Record::sign(&signer(2), key, at, body).unwrap();
        let message = RecordMessage::Push { current: vec![record], lost: Vec::new() };
        self.machine.handle_message(node(2), message);
    }

    fn advance(&mut self) {
        let wall = UnixMillis(WALL.0 + self.now.elapsed().as_millis() as u64);
        self.perform();
        self.machine.handle_timeout(self.now, wall, &mut self.rng, &self.behind);
        self.perform();
    }

    fn end_write(&mut self) {
        let Some(writes) = self.writing.take() else { return };
        let written = if self.is_broken {
            Err(StoreError("no space left on device".into()))
        } else {
            writes.into_iter().for_each(|write| self.write(write));
            Ok(())
        };
        self.machine.handle_written(self.now, written);
        self.perform();
    }

    fn write(&mut self, write: Write) {
        match write {
            Write::Current(record) => {
                self.written.insert((record.key.clone(), record.version));
                self.disk.insert(record.key.clone(), record);
            }
            Write::Lost(record) => _ = self.written.insert((record.key.clone(), record.version)),
            Write::LostGone(..) => {}
            Write::CurrentGone(key) => _ = self.disk.remove(&key),
        }
    }

    fn perform(&mut self) {
        while let Some(output) = self.machine.poll_output() {
            match output {
                Output::Load => {
                    assert!(self.machine.records().is_none());
                    self.loads += 1;
                    let set = (!self.is_broken).then(|| self.load());
                    self.machine.handle_loaded(self.now, set);
                }
                Output::Write(writes) => {
                    assert!(self.writing.replace(writes).is_none(), "two writes at once");
                }
                Output::Publish(batch) => self.publish(batch),
                Output::Refuse { to, why } => self.answer(to, Err(why)),
                Output::CausalContext { .. } | Output::Imported { .. } => {}
            }
        }
    }

    /// The records as they are on the disk.
    fn load(&self) -> Records {
        let stored = self.disk.values().map(|record| Stored {
            record: Record::clone(record),
            is_lost: false,
            is_verified: true,
        });
        Records::load(node(1), Limits::default(), stored, &mut Vec::new())
    }

    /// Nothing is shown, sent or acknowledged that is not on the disk.
    fn publish(&mut self, batch: Batch<usize>) {
        assert!(self.writing.is_none(), "a batch goes on during its write");
        for output in batch.outputs {
            match output {
                records::Output::Persist(write) => panic!("{write:?} is left to be written"),
                records::Output::Changed { key, .. } => {
                    let current = self.machine.records().and_then(|set| set.get(&key));
                    assert_eq!(current, self.disk.get(&key));
                }
                records::Output::Send {
                    message:
                        RecordMessage::Push { current, lost }
                        | RecordMessage::Differ { current, lost, .. },
                    ..
                } => {
                    for record in current.into_iter().chain(lost) {
                        assert!(self.written.contains(&(record.key, record.version)));
                    }
                }
                _ => {}
            }
        }
        for (to, record) in batch.taken {
            assert!(self.written.contains(&(record.key.clone(), record.version)));
            self.answer(to, Ok((record.key, record.version)));
        }
    }

    fn answer(&mut self, to: usize, answer: Result<(RecordKey, Version), PutError>) {
        assert!(self.answers[to].replace(answer).is_none(), "answered twice");
    }

    /// Checks that every acknowledged record, or its replacement, is on the disk.
    fn check(&self) {
        for (key, version) in self.answers.iter().flatten().flatten() {
            assert!(self.disk.get(key).is_some_and(|record| record.version >= *version));
        }
    }

    fn refusals(&self) -> Vec<&PutError> {
        self.answers.iter().flatten().filter_map(|answer| answer.as_ref().err()).collect()
    }
}

#[derive(Debug, Clone)]
enum Step {
    Put(u8),
    Receive(u8),
    Peers(Vec<(u8, bool)>),
    EndWrite,
    Break(bool),
    Wait(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let peers = prop::collection::vec((2u8..6, any::<bool>()), 0..4);
    prop_oneof![
        4 => (0u8..5).prop_map(Step::Put),
        4 => (0u8..5).prop_map(Step::Receive),
        1 => peers.prop_map(Step::Peers),
        6 => Just(Step::EndWrite),
        1 => any::<bool>().prop_map(Step::Break),
        3 => (0u64..1500).prop_map(Step::Wait),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn nothing_is_sent_before_it_is_on_disk_and_no_failure_loses_an_acknowledged_record(
        steps in prop::collection::vec(step(), 1..80),
    ) {
        let mut driver = Driver::new();
        for step in steps {
            match step {
                Step::Put(number) => driver.put(app(number)),
                Step::Receive(number) => driver.receive(app(number)),
                Step::Peers(peers) => {
                    let peers: BTreeMap<u8, bool> = peers.into_iter().collect();
                    let peers = peers.into_iter().map(|(peer, is_near)| (node(peer), is_near));
                    driver.machine.handle_peers(peers.collect());
                }
                Step::EndWrite => driver.end_write(),
                Step::Break(is_broken) => driver.is_broken = is_broken,
                Step::Wait(millis) => driver.now = driver.now.plus(Duration::from_millis(millis)),
            }
            driver.advance();
            driver.check();
        }
        // With a disk that works, everybody is answered soon.
        driver.is_broken = false;
        for _ in 0..4 {
            driver.end_write();
            driver.wait(DISK_RETRY_DELAY);
        }
        driver.end_write();
        driver.check();
        prop_assert!(driver.answers.iter().all(Option::is_some), "{:?}", driver.answers);
        let held = driver.machine.records().map(|set| set.iter().cloned().collect::<Vec<_>>());
        prop_assert_eq!(held, Some(driver.disk.into_values().collect()));
    }
}

#[test]
fn records_that_arrive_during_a_write_share_the_next_one() {
    let mut driver = Driver::new();
    driver.put(app(0));
    driver.advance();
    for number in 1..=MAX_BATCH {
        driver.put(app(u8::try_from(number).unwrap()));
        driver.advance();
    }
    assert_eq!(driver.machine.unacknowledged().count(), 1);
    assert_eq!((driver.machine.next_deadline(), driver.machine.has_input()), (Time::NEVER, false));
    driver.end_write();
    assert_eq!((driver.machine.next_deadline(), driver.machine.has_input()), (Time::ZERO, true));
    driver.advance();
    assert_eq!(driver.machine.unacknowledged().count(), MAX_BATCH);
    driver.end_write();
    assert_eq!(driver.answers.iter().flatten().flatten().count(), 1 + MAX_BATCH);
}

#[test]
fn a_disk_that_has_failed_is_left_alone_for_a_while_and_declarations_wait_for_it() {
    let mut driver = Driver::new();
    driver.is_broken = true;
    driver.put(app(0));
    driver.advance();
    driver.end_write();
    assert!(driver.refusals()[0].to_string().contains("no space left"));
    assert_eq!(driver.machine.next_deadline(), driver.now.plus(DISK_RETRY_DELAY));
    for _ in 0..=MAX_POSTPONED_PUTS {
        driver.put(app(1));
        driver.receive(app(2));
        driver.advance();
    }
    assert_eq!((driver.loads, driver.refusals().len()), (1, 2));
    // Reading fails too, which is reported to the waiting requests.
    driver.wait(DISK_RETRY_DELAY);
    assert_eq!((driver.loads, driver.refusals().len()), (2, 2 + MAX_POSTPONED_PUTS));
    driver.put(app(3));
    driver.advance();
    driver.is_broken = false;
    driver.wait(DISK_RETRY_DELAY);
    driver.advance();
    driver.end_write();
    assert_eq!(driver.loads, 3);
    assert!(matches!(driver.answers.last(), Some(Some(Ok(_)))));
}

#[test]
fn a_format_that_a_member_cannot_read_is_refused_until_a_record_already_uses_it() {
    let mut driver = Driver::new();
    driver.behind = Behind(vec![node(3)]);
    driver.put(newer());
    driver.put(app(1));
    driver.advance();
    driver.end_write();
    assert!(matches!(driver.refusals()[..], [PutError::Behind(nodes, _)] if *nodes == [node(3)]));
    assert_eq!(driver.machine.needs(), wire::VERSION);
    driver.receive(newer());
    driver.advance();
    driver.end_write();
    assert_eq!(driver.machine.needs(), wire::OPEN_RECORDS);
    driver.put(newer());
    driver.advance();
    driver.end_write();
    assert!(matches!(driver.answers.last(), Some(Some(Ok(_)))));
}
