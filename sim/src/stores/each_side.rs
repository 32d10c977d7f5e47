//! Seeded schedules for the replicas of an each-side store: differences are lost, repeated, reordered and misdelivered,
//! replicas are partitioned, restarted and restored from backups, and tombstones are dropped at any time.
//!
//! After each step, every value is compared with one that is computed from the history alone.

mod administration;

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};
use wattle_contracts::store_identity::Incarnation;
use wattle_mesh_core::merge::{
    Difference, Head, MergeError, Part, Replica, Selection, Stage, Table, Vector, name_of,
};
use wattle_mesh_core::stores::Deletions;

use self::administration::Fate;
use super::seeds;
use crate::rng::Seeded;

const REPLICAS: usize = 4;
const KEYS: usize = 4;
const STEPS: usize = 200;

/// An injected bug. Each is in this glue, so the shipped code contains none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mutant {
    NoWholeStateBelowFloor,
    NoCheckOfBase,
    FloorsNotMerged,
    RestoredKeepsWriter,
    IgnoresIncarnations,
    NoHandover,
}

/// The reason why a schedule fails.
#[derive(Debug, thiserror::Error)]
enum Violation {
    #[error("a write was refused: {why}")]
    Refused { why: String },
    #[error(transparent)]
    Merge(#[from] MergeError),
    #[error("replica {0} has a write of another incarnation")]
    Mixed(usize),
    #[error("replica {at} has {found:?} for {key}, not {expected:?}")]
    WrongValue { at: usize, key: usize, found: Option<String>, expected: Option<String> },
    #[error("the store does not serve after the heal")]
    Stuck,
    #[error("the replicas differ after the heal")]
    Diverged,
    #[error("write {0} is neither in the store nor set aside")]
    Lost(usize),
    #[error("step {0}: {1}")]
    AtStep(usize, Box<Self>),
    #[error("after the heal: {0}")]
    AfterHeal(Box<Self>),
}

#[derive(Clone, Default)]
pub(crate) struct Rows(BTreeMap<String, Vec<u8>>);

impl Table for Rows {
    type Error = MergeError;

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>, MergeError> {
        Ok(self.0.get(name).cloned())
    }

    fn scan(
        &self,
        from: &str,
        until: &str,
        mut visit: impl FnMut(&str, &[u8]) -> Result<bool, MergeError>,
    ) -> Result<(), MergeError> {
        for (name, row) in self.0.range(from.to_owned()..) {
            if name.as_str() >= until || !visit(name, row)? {
                break;
            }
        }
        Ok(())
    }
}

/// For each key, the writes that a replica knows of, as indexes into the history.
type Known = [BTreeSet<usize>; KEYS];

#[derive(Clone, Copy)]
enum Effect {
    Set(i64),
    Add(i64),
    Delete,
}

struct Event {
    effect: Effect,
    incarnation: Incarnation,
    fate: Fate,
    /// The writes that it has overwritten.
    overwritten: BTreeSet<usize>,
}

#[derive(Clone, Default)]
pub(crate) struct Disk {
    pub(crate) rows: Rows,
    pub(crate) values: BTreeMap<String, Vec<u8>>,
    known: Known,
    /// The knowledge of the replica whose difference is being merged.
    incoming: Known,
    /// The incarnation of the data.
    incarnation: Incarnation,
    /// The deletions that its node has heard of.
    deletions: Deletions,
    /// The writes in the copies that were set aside.
    aside: BTreeSet<usize>,
}

impl Disk {
    pub(crate) fn head(&self) -> Head {
        Replica::open(&self.rows).unwrap().head().clone()
    }

    pub(crate) fn step<T>(
        &mut self,
        step: impl FnOnce(&mut Replica<'_, Rows>) -> Result<T, MergeError>,
    ) -> Result<(T, Vec<String>), MergeError> {
        let mut replica = Replica::open(&self.rows)?;
        let outcome = step(&mut replica)?;
        let changes = replica.finish()?;
        for (name, row) in changes.rows {
            match row {
                Some(row) => self.rows.0.insert(name, row),
                None => self.rows.0.remove(&name),
            };
        }
        for (name, value) in &changes.values {
            match value {
                Some(stored) => self.values.insert(name.clone(), stored.value.clone()),
                None => self.values.remove(name),
            };
        }
        Ok((outcome, changes.values.into_keys().collect()))
    }

    /// Learns what the sender knew of the keys that have `changed`, or of all once the merge is over.
    fn learn(&mut self, changed: &[String]) {
        let is_over = !self.head().is_merging;
        for key in (0..KEYS).filter(|key| is_over || changed.contains(&name(*key))) {
            self.known[key].extend(&self.incoming[key]);
        }
    }

    fn merge(&mut self) {
        if self.head().is_merging {
            let ((), changed) = self.step(|replica| replica.merge()).unwrap();
            self.learn(&changed);
        }
    }

    fn receive(&mut self, message: &Message) {
        let received = self.step(|replica| replica.receive(&message.difference, &message.part));
        if let (Ok(((), changed)), None) = (received, &message.part.next) {
            self.incoming = message.known.clone();
            self.learn(&changed);
        }
    }
}

#[derive(Clone)]
struct Message {
    to: usize,
    difference: Difference,
    part: Part,
    known: Known,
}

struct Run {
    rng: Seeded,
    mutant: Option<Mutant>,
    disks: [Disk; REPLICAS],
    backups: [Disk; REPLICAS],
    writers: [u64; REPLICAS],
    sides: [bool; REPLICAS],
    network: Vec<Message>,
    history: Vec<Event>,
    deletions: Deletions,
    selections: [Selection; REPLICAS],
}

fn name(key: usize) -> String {
    name_of("", &key.to_string())
}

impl Run {
    fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        let (mut rng, mut disk) = (Seeded::new(seed), Disk::default());
        let create = |replica: &mut Replica<'_, Rows>| {
            replica.enter(Stage::Ready, None);
            Ok(())
        };
        disk.step(create).unwrap();
        let disks = [(); REPLICAS].map(|()| disk.clone());
        let (writers, sides) = (rng.random(), [false; REPLICAS]);
        let (network, history) = (Vec::new(), Vec::new());
        Self {
            rng,
            mutant,
            backups: disks.clone(),
            disks,
            writers,
            sides,
            network,
            history,
            deletions: Deletions::default(),
            selections: [Selection::Current; REPLICAS],
        }
    }

    fn run(mut self) -> Result<(), Violation> {
        // Deletions keep histories short, so half of the schedules have no administration.
        let kinds = if self.rng.random_bool(0.5) { 100 } else { 120 };
        for step in 0..STEPS {
            let (at, other) =
                (self.rng.random_range(0..REPLICAS), self.rng.random_range(0..REPLICAS));
            match self.rng.random_range(0..kinds) {
                0..25 if self.serves(at) => self.write(at)?,
                25..42 if self.sides[at] == self.sides[other] => {
                    let messages = self.difference(other, at);
                    self.network.extend(messages);
                }
                42..72 => self.deliver(at),
                72..86 => self.disks[at].merge(),
                86..93 if self.disks[at].head().is_settled() => {
                    self.disks[at].step(|replica| replica.drop_tombstones(u64::MAX)).unwrap();
                }
                93..95 => self.backups[at] = self.disks[at].clone(),
                95..97 => {
                    self.restore(at);
                    if self.mutant != Some(Mutant::RestoredKeepsWriter) {
                        self.writers[at] = self.rng.random();
                    }
                }
                97 => self.writers[at] = self.rng.random(),
                98 => self.sides = self.rng.random(),
                99 => self.sides = [false; REPLICAS],
                100.. => self.administer(at),
                _ => {}
            }
            self.check().map_err(|why| Violation::AtStep(step, Box::new(why)))?;
        }
        self.heal()
    }

    fn write(&mut self, at: usize) -> Result<(), Violation> {
        let (key, number) = (self.rng.random_range(0..KEYS), self.rng.random_range(1..1_000_000));
        let text = key.to_string();
        let (effect, operation) = match self.rng.random_range(0..8) {
            0..3 => (Effect::Set(number), Op::Set(text, number.to_string().into())),
            3..6 => (Effect::Delete, Op::Delete(text)),
            // The other keys get no tallies, so that their deletions are tombstones.
            _ if key >= KEYS / 2 => return Ok(()),
            6 => (Effect::Add(number), Op::Increment(text, number.unsigned_abs())),
            _ => (Effect::Add(-number), Op::Decrement(text, number.unsigned_abs())),
        };
        let (index, writer, disk) = (self.history.len(), self.writers[at], &mut self.disks[at]);
        let request = KeyValueRequest { bucket: String::new(), operation };
        let now_millis = 1_000 * index as u64;
        match disk.step(|replica| replica.execute(writer, now_millis, request)) {
            Ok((KeyValueReply::Failed(why), _)) => return Err(Violation::Refused { why }),
            Err(error) => return Err(error.into()),
            Ok(_) => {}
        }
        let is_increment = matches!(effect, Effect::Add(_));
        let overwritten = if is_increment { BTreeSet::new() } else { disk.known[key].clone() };
        disk.known[key].insert(index);
        self.history.push(Event {
            effect,
            incarnation: disk.incarnation,
            fate: Fate::Kept,
            overwritten,
        });
        Ok(())
    }

    /// All parts of what `from` has for `to`.
    fn difference(&mut self, from: usize, to: usize) -> Vec<Message> {
        if !self.may_send(from, to) {
            return Vec::new();
        }

        let sender = Replica::open(&self.disks[from].rows).unwrap();
        let base = self.disks[to].head().vector;
        let Ok(mut difference) = sender.offer(self.rng.random(), base) else { return Vec::new() };
        if self.mutant == Some(Mutant::NoWholeStateBelowFloor) {
            difference.is_whole = false;
        }
        let size = if self.rng.random_bool(0.3) { 1 } else { usize::MAX };
        let part = |from: &str| sender.part(&difference, from, size).unwrap();
        let parts = std::iter::successors(Some(part("")), |last| last.next.as_deref().map(part));
        let mut sent = difference.clone();
        match self.mutant {
            Some(Mutant::NoCheckOfBase) => sent.base = Vector::default(),
            Some(Mutant::FloorsNotMerged) => sent.floor = Vector::default(),
            _ => {}
        }
        let known = &self.disks[from].known;
        parts
            .map(|part| Message { to, difference: sent.clone(), part, known: known.clone() })
            .collect()
    }

    fn deliver(&mut self, anywhere: usize) {
        if self.network.is_empty() {
            return;
        }
        let is_late = self.rng.random_bool(0.2);
        let message = self.network.remove(if is_late {
            self.rng.random_range(0..self.network.len())
        } else {
            0
        });
        match self.rng.random_range(0..10) {
            0 => {}
            1 => self.receive(anywhere, &message),
            fate => {
                self.receive(message.to, &message);
                self.network.extend((fate == 2).then_some(message));
            }
        }
    }

    /// Merges along a chain and back, after which all selected replicas must be equal.
    fn heal(&mut self) -> Result<(), Violation> {
        let settle = |disk: &mut Disk| {
            while disk.head().is_merging {
                disk.merge();
            }
        };
        self.disks.iter_mut().for_each(settle);
        for at in 0..REPLICAS {
            self.disks[at].deletions = self.deletions.clone();
            self.follow_records(at);
        }

        let (selected, former): (Vec<usize>, Vec<usize>) =
            (0..REPLICAS).partition(|at| self.selections[*at] == Selection::Current);
        let handovers = former.iter().map(|from| (*from, selected[0]));
        let forth = selected.windows(2).map(|pair| (pair[0], pair[1]));
        let back = selected.windows(2).rev().map(|pair| (pair[1], pair[0]));
        for (from, to) in handovers.chain(forth).chain(back) {
            for message in self.difference(from, to) {
                self.receive(to, &message);
            }
            settle(&mut self.disks[to]);
            self.check().map_err(|why| Violation::AfterHeal(Box::new(why)))?;
        }
        let state = |disk: &Disk| {
            let Head { vector, checksum, conflicts, .. } = disk.head();
            (vector, checksum, conflicts, disk.values.clone(), disk.known.clone())
        };
        self.check_nothing_is_lost(selected[0])?;
        let is_equal =
            selected.iter().all(|at| state(&self.disks[*at]) == state(&self.disks[selected[0]]));
        if is_equal { Ok(()) } else { Err(Violation::Diverged) }
    }

    fn check(&self) -> Result<(), Violation> {
        for (at, disk) in self.disks.iter().enumerate() {
            for (key, known) in disk.known.iter().enumerate() {
                if known.iter().any(|index| self.history[*index].incarnation != disk.incarnation) {
                    return Err(Violation::Mixed(at));
                }
                let expected = self.expected(known).map(|number| number.to_string());
                let found = disk.values.get(&name(key)).map(|value| String::from_utf8_lossy(value));
                if found.as_deref() != expected.as_deref() {
                    let found = found.map(String::from);
                    return Err(Violation::WrongValue { at, key, found, expected });
                }
            }
        }
        Ok(())
    }

    /// The latest value that no known write has overwritten, plus the increments that none has.
    fn expected(&self, known: &BTreeSet<usize>) -> Option<i64> {
        let is_live = |index: &&usize| {
            known.range(**index..).all(|later| !self.history[*later].overwritten.contains(index))
        };
        let (mut set, mut added) = (None, None);
        for index in known.iter().filter(is_live) {
            match self.history[*index].effect {
                Effect::Set(number) => set = Some(number),
                Effect::Add(number) => *added.get_or_insert(0) += number,
                Effect::Delete => {}
            }
        }
        set.into_iter().chain(added).reduce(|set, added| set + added)
    }
}

#[test]
fn replicas_have_the_values_that_follow_from_the_writes_they_know() {
    for seed in seeds(100) {
        if let Err(why) = Run::new(seed, None).run() {
            panic!("seed {seed}: {why}; repeat it with: cargo xtask stores --seeds {seed}");
        }
    }
}

#[test]
fn each_mutant_is_caught() {
    use Mutant::*;
    for mutant in [
        NoWholeStateBelowFloor,
        NoCheckOfBase,
        FloorsNotMerged,
        RestoredKeepsWriter,
        IgnoresIncarnations,
        NoHandover,
    ] {
        let caught =
            (1..=1_000).find_map(|seed| Some((seed, Run::new(seed, Some(mutant)).run().err()?)));
        let (seed, why) = caught.unwrap_or_else(|| panic!("{mutant:?} survives"));
        println!("{mutant:?}: seed {seed}: {why}");
    }
}
