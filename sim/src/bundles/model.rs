//! Seeded schedules for an office and an offline site of one to three nodes each.
//!
//! Bundles are lost, doubled, reordered, truncated, misdelivered and limited in size. Nodes crash, also while they take
//! one, are restored from backups, and have wrong clocks. Then the faults end, and after two round trips both ends must be
//! equal. A restore excuses only the loss of what no other node held.
//!
//! Each seed runs a second time with port calls, in which a line carries some of the same data while sticks are on their
//! way.

mod courier;
mod messages;
mod node;
mod port_call;
mod store;

use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use wattle_contracts::key::remembered::Remembered;
use wattle_contracts::record::{
    ClockCorrection, ConfigRecord, Kept, Open, OtherKey, Record, RecordBody, RecordKey, Right,
    Version,
};
use wattle_contracts::trust::UnixMillis;

use self::courier::{Observed, Stick};
use self::messages::Published;
use self::node::{MAX_NODES, MEMBERS, Node};
use crate::rng::Seeded;
use crate::simulated_mesh::clock::BEGINNING;
use crate::stores::seeds;

const STEPS: usize = 100;
/// Seeds that have found a rare bug, and always run.
const FOUND: [u64; 3] = [70, 212, 8407];
const DAY: i64 = 86_400_000;
/// The errors of wrong clocks, in milliseconds. The last one means 1970.
const OFFSETS: [i64; 8] = [0, 0, 40_000, -40_000, DAY, -DAY, 3650 * DAY, -(BEGINNING.0 as i64)];

/// An injected bug. Each is in this glue, so the shipped code contains none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mutant {
    SentCountsAsArrived,
    OlderReplacesNewer,
    SequenceIgnoresSeen,
    SentMessagesLeave,
    DeliveredUnderOwnId,
}

/// An end, and the number of a node there.
type At = (usize, usize);

#[derive(Debug)]
struct Violation(String);

fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation(otherwise())) }
}

struct Run {
    rng: Seeded,
    mutant: Option<Mutant>,
    has_port_calls: bool,
    /// Whether a line connects the two ends now.
    is_in_port: bool,
    /// The true time.
    now: UnixMillis,
    /// The nodes of the office, and those of the site.
    ends: [Vec<Node>; 2],
    observed: [Observed; 2],
    sticks: Vec<Stick>,
    packed: usize,
    /// The acknowledged records that no restore has excused.
    written: Vec<(RecordKey, Version)>,
    published: Vec<Published>,
    writes: Vec<store::Write>,
    /// The steps so far, if they are wanted.
    log: Option<Vec<String>>,
}

impl Run {
    fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        let mut rng = Seeded::new(seed);
        let ends = MEMBERS.each_ref().map(|members| {
            let cell = &members[..rng.random_range(1..=MAX_NODES)];
            cell.iter().map(|member| Node::new(member, cell)).collect()
        });
        let (observed, sticks, written, published, writes) = Default::default();
        Self {
            rng,
            mutant,
            has_port_calls: false,
            is_in_port: false,
            now: BEGINNING,
            ends,
            observed,
            sticks,
            packed: 0,
            written,
            published,
            writes,
            log: None,
        }
    }

    fn run(&mut self) -> Result<(), Violation> {
        for node in &mut self.ends[0] {
            store::create(&mut node.disk.store);
            node.back_up();
        }
        self.start_all();
        // Each seed has its own mix of faults, since one fault can hide the effect of another.
        let [crashes, restores, clocks, carries_badly] = [0.7; 4].map(|p| self.rng.random_bool(p));
        for _ in 0..STEPS {
            self.pass_time();
            if self.has_port_calls {
                self.move_site();
            }
            let end = self.rng.random_range(0..2);
            let at = self.any_node(end);
            match self.rng.random_range(0..100) {
                _ if !self.node(at).is_up => self.start(at),
                0..14 => self.edit(at),
                14..28 => self.publish(at),
                28..40 => self.write_store(at),
                40..52 => self.settle(end, true),
                52..66 => {
                    let is_limited = self.rng.random_bool(0.3);
                    let room = if is_limited { self.rng.random_range(0..8) } else { usize::MAX };
                    let stick = self.pack(at, room);
                    let packed = self.packed;
                    self.note(|| format!("{at:?} packs with room for {room}; {packed} so far"));
                    self.sticks.extend(stick);
                }
                66..86 => self.deliver(carries_badly, crashes)?,
                86..89 if crashes => self.crash(at),
                89..93 => {
                    self.note(|| format!("{at:?} is backed up"));
                    self.ends[end][at.1].back_up();
                }
                93..95 if restores => self.restore(at),
                95 if restores => (0..self.ends[end].len()).for_each(|at| self.restore((end, at))),
                96..100 if clocks => self.set_clocks(at),
                _ => {}
            }
        }
        self.heal()
    }

    fn node(&self, (end, number): At) -> &Node {
        &self.ends[end][number]
    }

    fn nodes(&self) -> impl Iterator<Item = &Node> + Clone {
        self.ends.iter().flatten()
    }

    /// The running nodes of an end.
    fn up(&self, end: usize) -> Vec<At> {
        (0..self.ends[end].len()).map(|at| (end, at)).filter(|at| self.node(*at).is_up).collect()
    }

    fn any_node(&mut self, end: usize) -> At {
        (end, self.rng.random_range(0..self.ends[end].len()))
    }

    fn note(&mut self, text: impl FnOnce() -> String) {
        self.log.iter_mut().zip([text]).for_each(|(log, text)| log.push(text()));
    }

    fn pass_time(&mut self) {
        let seconds = 1 << self.rng.random_range(0..17);
        self.now = self.now.plus(Duration::from_secs(seconds));
    }

    /// Changes or deletes one of a few values, or writes the node's report.
    fn edit(&mut self, at: At) {
        let (node, value) = (&mut self.ends[at.0][at.1], self.rng.random::<u32>());
        let key = RecordKey::Config(format!("shop/till/k{}", value % 5).parse().unwrap());
        let change = match self.rng.random_range(0..5) {
            0 => (key, RecordBody::Tombstone),
            1 => {
                let (kind, name) = ("health".parse().unwrap(), node.member.id.to_string());
                let key = OtherKey { kind, right: Right::Member, kept: Kept::Latest, name };
                let (kind, bytes) = (key.kind.clone(), value.to_string().into_bytes());
                let body = Open { kind, also: Vec::new(), bytes };
                (RecordKey::Other(key.into()), RecordBody::Open(body.into()))
            }
            _ => (key, RecordBody::Config(ConfigRecord { value: value.to_string() })),
        };
        let Some(Record { key, version, .. }) = node.write(self.now, change, &mut self.rng) else {
            return;
        };
        self.note(|| format!("{at:?} writes {key} at {:?}", version.at));
        self.written.push((key, version));
    }

    /// Hands the oldest stick, or with bad luck any other, to a node.
    fn deliver(&mut self, carries_badly: bool, crashes: bool) -> Result<(), Violation> {
        if self.sticks.is_empty() {
            return Ok(());
        }
        let is_late = carries_badly && self.rng.random_bool(0.4);
        let which = if is_late { self.rng.random_range(0..self.sticks.len()) } else { 0 };
        let mut stick = self.sticks.remove(which);
        let mut end = stick.to;
        match self.rng.random_range(0..12) {
            _ if !carries_badly => {}
            0 | 1 => return Ok(()),
            2..5 => self.sticks.push(stick.clone()),
            5 => stick.truncate(&mut self.rng),
            6 => end = 1 - end,
            _ => {}
        }
        let (at, crashes) = (self.any_node(end), crashes && self.rng.random_bool(0.25));
        let steps = if crashes { self.rng.random_range(0..6) } else { usize::MAX };
        if self.node(at).is_up { self.take(at, stick, steps) } else { Ok(()) }
    }

    fn crash(&mut self, at: At) {
        self.note(|| format!("{at:?} crashes"));
        self.ends[at.0][at.1].crash();
    }

    fn start(&mut self, at: At) {
        self.note(|| format!("{at:?} starts"));
        self.ends[at.0][at.1].start(self.now, &mut self.rng);
        self.resume(at);
    }

    fn start_all(&mut self) {
        for end in 0..2 {
            (0..self.ends[end].len()).for_each(|at| self.start((end, at)));
            self.settle(end, false);
        }
    }

    /// Restores a node, which is then down, and excuses what only it held.
    fn restore(&mut self, at: At) {
        self.note(|| format!("{at:?} is restored"));
        let holds = |ends: &[Vec<Node>; 2], (key, version): &(RecordKey, Version)| {
            ends.iter().flatten().any(|node| node.records.version(key) >= Some(*version))
        };
        let before = self.ends[at.0][at.1].restore(self.now, &mut self.rng);
        self.excuse_messages(at, &before.queues);
        self.excuse_writes();
        self.written.retain(|written| holds(&self.ends, written));
    }

    /// Sets the clock of a node, or those of its whole end.
    fn set_clocks(&mut self, at: At) {
        let (offset, is_alone) =
            (*OFFSETS.choose(&mut self.rng).unwrap(), self.rng.random_bool(0.5));
        self.note(|| format!("{at:?} is off by {offset} ms; alone: {is_alone}"));
        let nodes = self.ends[at.0].iter_mut().enumerate();
        nodes.filter(|(it, _)| *it == at.1 || !is_alone).for_each(|(_, node)| node.offset = offset);
    }

    /// Lets the running nodes of an end exchange their data.
    fn settle(&mut self, end: usize, is_lossy: bool) {
        self.note(|| format!("end {end} settles"));
        self.up(end).into_iter().for_each(|at| self.deliver_messages(at, is_lossy));
        for (from, to) in
            self.up(end).into_iter().flat_map(|from| [(from, 0), (from, 1), (from, 2)])
        {
            if to != from.1 && self.up(end).contains(&(end, to)) {
                self.pull(from, (end, to));
            }
        }
        let (nodes, rng) = (&mut self.ends[end], &mut self.rng);
        let up: Vec<usize> = (0..nodes.len()).filter(|at| nodes[*at].is_up).collect();
        for _ in 0..3 {
            up.iter().for_each(|at| nodes[*at].tick(self.now, rng));
            for (from, to) in up.iter().flat_map(|from| up.iter().map(move |to| (*from, *to))) {
                if nodes[from].records.root() != nodes[to].records.root() {
                    let records = nodes[from].records_for(&nodes[to]);
                    nodes[to].import(self.now, records, rng);
                }
            }
        }
    }

    /// Ends the faults, and makes two round trips from either end. A third must carry nothing.
    fn heal(&mut self) -> Result<(), Violation> {
        self.note(|| "the faults end".into());
        self.is_in_port = false;
        self.ends.iter_mut().flatten().for_each(|node| node.offset = 0);
        self.start_all();
        let first = self.rng.random_range(0..2);
        for from in [first, 1 - first, first, 1 - first] {
            self.carry(from)?;
        }
        self.check_records()?;
        self.check_store()?;
        self.check_messages()?;
        let is_empty = self.carry(first)? && self.carry(1 - first)?;
        ensure(is_empty, || "the third round trip carries data".into())?;
        ensure(self.nodes().all(|node| node.outbox.is_empty()), || "an outbox is not empty".into())
    }

    /// Carries one bundle without faults. Returns whether it had nothing new.
    fn carry(&mut self, from: usize) -> Result<bool, Violation> {
        let (sender, receiver) = (self.any_node(from), self.any_node(1 - from));
        self.pass_time();
        // A site that does not know its declaration yet can't pack.
        let Some(stick) = self.pack(sender, usize::MAX) else { return Ok(false) };
        self.pass_time();
        let is_empty = stick.is_empty;
        self.take(receiver, stick, usize::MAX)?;
        self.settle(receiver.0, false);
        Ok(is_empty)
    }

    /// A node corrects a future date when it learns of one, so the last bundle may have caused a correction.
    fn check_records(&self) -> Result<(), Violation> {
        let state = |node: &Node| {
            let current =
                node.records.iter().filter(|record| ClockCorrection::of(record).is_none());
            current.map(|record| (record.key.clone(), record.version)).collect::<Vec<_>>()
        };
        let (office, expected) = (&self.ends[0][0], state(&self.ends[0][0]));
        ensure(self.nodes().all(|node| state(node) == expected), || "the records differ".into())?;
        ensure(self.nodes().all(|node| node.records.lost().eq(office.records.lost())), || {
            "the histories differ".into()
        })?;
        let lost = self.written.iter().find(|(key, it)| office.records.version(key) < Some(*it));
        ensure(lost.is_none(), || format!("an acknowledged record is lost: {lost:?}"))
    }
}

#[test]
fn both_ends_are_equal_after_two_clean_round_trips() {
    check_seeds(false);
}

#[test]
fn nothing_is_lost_or_handled_twice_if_line_and_stick_are_mixed() {
    check_seeds(true);
}

fn check_seeds(has_port_calls: bool) {
    let new = |seed| Run { has_port_calls, ..Run::new(seed, None) };
    let violation = |seed| Some((seed, new(seed).run().err()?.0));
    let found: Vec<_> =
        Remembered::default().during(|| seeds(40).chain(FOUND).filter_map(violation).collect());
    let Some(&(seed, _)) = found.first() else { return };
    let mut again = Run { log: Some(Vec::new()), ..new(seed) };
    _ = again.run();
    let steps = again.log.unwrap_or_default().join("\n");
    panic!("{steps}\n{found:?}; repeat the first with: cargo xtask bundles --seeds {seed}");
}

/// The search for each begins at a seed that is known to catch it.
#[test]
fn each_mutant_is_caught() {
    use Mutant::*;
    let known = [
        (SentCountsAsArrived, 1),
        (OlderReplacesNewer, 17),
        (SequenceIgnoresSeen, 104),
        (SentMessagesLeave, 1),
        (DeliveredUnderOwnId, 1),
    ];
    for (mutant, first) in known {
        let violation = |seed| Some((seed, Run::new(seed, Some(mutant)).run().err()?.0));
        let caught = Remembered::default().during(|| (first..first + 2_000).find_map(violation));
        let (seed, why) = caught.unwrap_or_else(|| panic!("{mutant:?} survives"));
        assert!(Run::new(seed, None).run().is_ok(), "seed {seed} fails without {mutant:?} too");
        println!("{mutant:?}: seed {seed}: {why}");
    }
}
