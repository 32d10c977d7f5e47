//! The replicas of one store in `majority` mode: [`wattle_mesh_core::consensus`] with a model of its driver, its data and
//! its clients, under the faults that a seed draws.

mod administration;
mod clients;
mod data;
mod faults;
mod history;
mod ledger;
mod node;
mod operator;
mod records;
mod recovery;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::consensus::Message;
use wattle_mesh_core::time::Time;

use self::clients::Client;
use self::faults::Conditions;
use self::history::History;
use self::ledger::Ledger;
use self::node::{Input, Node};
use self::operator::Operator;
use crate::queue::Queue;
use crate::rng::Seeded;
use crate::trace::micros;

/// The number of nodes. At first, node 0 is the store's home, and the last two may be tiebreakers.
const NODES: usize = 8;
const FIRST_TIEBREAKER: usize = 6;

/// The duration of the faults.
const FAULT_TIME: Duration = Duration::from_secs(25);

/// The number of events after which a run counts as a livelock.
const MAX_EVENTS: u64 = 1_000_000;

/// A bug in the driver, which the oracles must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mutant {
    /// A write of the log is reported before it is synced.
    AcknowledgeBeforeSync,
    /// A write is answered before it is committed.
    ReplyBeforeCommit,
    /// A read is answered without a confirmation of the leadership.
    ReadUnconfirmed,
    /// A replica from a backup keeps its vote.
    RestoredKeepsVote,
    /// A retried write is executed without a look at the receipts.
    RetryWithoutReceipt,
    /// A flush leaves the data in memory.
    SkipFlush,
    /// A copy is written over the old data.
    CopyOverOldData,
    /// All data has the same checksum.
    ConstantChecksum,
    /// A fenced replica deletes its data without setting it aside.
    SkipSetAside,
    /// A replica whose folder is gone continues with an empty one.
    OpenLostFolder,
    /// A replica deletes data that the leader has too, before it has its new copy.
    DeleteBeforeCopy,
    /// Of two take-overs, the earlier one outranks the later.
    EarlierTakeOverWins,
    /// A restored home founds the store again.
    FoundDespiteRecords,
    /// The invitations of a leader that `on` no longer selects are ignored.
    DropInvitations,
    /// A node that was away keeps its replica of a deleted store.
    IgnoreDeletion,
    /// A leader is not told that its callers wait.
    IgnoreHang,
}

/// The kind of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Schedule {
    /// Faults, and losses that the store can mostly bear. It must then recover by itself.
    Faults,
    /// Faults, commands and losses at any moment. An operator follows Wattle's advice afterwards.
    Administration,
}

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Outcome {
    /// The first violation of an invariant.
    violation: Option<String>,
    /// A hash of all events.
    trace: u64,
    /// The number of faults and operations, by kind.
    counts: BTreeMap<&'static str, u64>,
}

/// The failure of a check.
type Checked = Result<(), String>;

enum Event {
    /// An input of a node's process, unless that has ended.
    Input {
        node: usize,
        life: u64,
        input: Input,
    },
    Arrive {
        from: usize,
        to: usize,
        message: Box<Message>,
    },
    /// A client's next attempt, unless it has made another one since.
    Attempt {
        client: usize,
        turn: u64,
    },
    Start(usize),
    /// A fault begins, and perhaps plans the next.
    Fault {
        recurs: bool,
    },
    /// The partition with this number ends.
    Heal(u64),
}

struct World {
    now: Time,
    rng: Seeded,
    mutant: Option<Mutant>,
    queue: Queue<Event>,
    nodes: Vec<Node>,
    clients: Vec<Client>,
    conditions: Conditions,
    operator: Operator,
    history: History,
    ledger: Ledger,
    schedule: Schedule,
    /// Whether a backup has the data and its log from one moment, as that of a key-value store does.
    backups_have_log: bool,
    /// The time of the last message or write.
    last_activity: Time,
    events: u64,
    trace: DefaultHasher,
    counts: BTreeMap<&'static str, u64>,
}

/// Runs the schedule of `seed`.
fn run(schedule: Schedule, seed: u64, mutant: Option<Mutant>) -> Outcome {
    let mut rng = Seeded::new(seed);
    let mut world = World {
        backups_have_log: seed.is_multiple_of(4),
        now: Time::ZERO,
        mutant,
        queue: Queue::default(),
        nodes: (0..NODES).map(Node::new).collect(),
        clients: Vec::new(),
        conditions: Conditions::draw(&mut rng),
        operator: Operator::draw(&mut rng),
        history: History::default(),
        ledger: Ledger::default(),
        schedule,
        last_activity: Time::ZERO,
        events: 0,
        trace: DefaultHasher::new(),
        counts: BTreeMap::new(),
        rng,
    };
    let result = catch_unwind(AssertUnwindSafe(|| {
        (0..NODES).for_each(|node| world.after(Duration::ZERO, Event::Start(node)));
        world.start_clients();
        world.after(Duration::from_secs(1), Event::Fault { recurs: true });
        while world.now.elapsed() < FAULT_TIME && !world.ends_during_copy() {
            world.run_for(Duration::from_millis(50))?;
        }
        world.recover()
    }));
    let violation = result.unwrap_or_else(|_| Err("a replica has panicked".into())).err();
    let violation = violation.map(|why| format!("at {:?}, {why}\n{}", world.now, world.describe()));
    Outcome { violation, trace: world.trace.finish(), counts: world.counts }
}

impl World {
    fn run_for(&mut self, time: Duration) -> Checked {
        let end = self.now.plus(time);
        while let Some((at, event)) = self.queue.take(end) {
            self.now = self.now.max(at);
            self.events += 1;
            if self.events > MAX_EVENTS {
                return Err("the replicas spin".into());
            }
            micros(self.now).hash(&mut self.trace);
            match event {
                Event::Input { node, life, input } if self.nodes[node].life == life => {
                    self.handle(node, input)?;
                }
                Event::Arrive { from, to, message } if self.conditions.passes(from, to) => {
                    (from, to, message.from, message.to).hash(&mut self.trace);
                    self.handle(to, Input::Message(from, message))?;
                }
                Event::Attempt { client, turn } => self.attempt(client, turn)?,
                Event::Start(node) => self.start(node)?,
                Event::Fault { recurs } => self.inject(recurs)?,
                Event::Heal(partition) => {
                    self.conditions.heal(partition);
                    self.spread_news();
                }
                Event::Input { .. } | Event::Arrive { .. } => {}
            }
        }
        self.now = end;
        Ok(())
    }

    fn after(&mut self, delay: Duration, event: Event) {
        self.queue.put(self.now.plus(delay), event);
    }

    /// Plans an input for the present process of `node`.
    fn input_at(&mut self, at: Time, node: usize, input: Input) {
        self.queue.put(at, Event::Input { node, life: self.nodes[node].life, input });
    }

    /// A random time of at most `millis` milliseconds.
    fn up_to(&mut self, millis: u64) -> Duration {
        self.rng.up_to(Duration::from_millis(millis))
    }

    fn pick<T: Copy>(&mut self, among: &[T]) -> Option<T> {
        among.get(self.rng.random_range(0..among.len().max(1))).copied()
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn is_broken(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    fn describe(&self) -> String {
        let nodes =
            self.nodes.iter().enumerate().filter_map(|(number, node)| {
                Some(format!("  node {number}: {}\n", node.describe()?))
            });
        format!(
            "  {}\n  {:?}\n{}",
            self.operator.describe(),
            self.counts,
            nodes.collect::<String>()
        )
    }
}

#[test]
fn a_store_stays_linearizable_and_recovers_from_any_faults() {
    explore(Schedule::Faults);
}

#[test]
fn no_administration_loses_an_acknowledged_write_or_leaves_a_store_stuck() {
    explore(Schedule::Administration);
}

fn explore(schedule: Schedule) {
    let mut counts = BTreeMap::<&str, u64>::new();
    for seed in super::seeds(60) {
        let outcome = run(schedule, seed, None);
        if let Some(why) = outcome.violation {
            panic!("seed {seed}: {why}Repeat it with: cargo xtask stores --seeds {seed}");
        }
        outcome.counts.iter().for_each(|(what, count)| *counts.entry(what).or_default() += count);
    }
    assert!(counts.contains_key("writes"));
    counts.iter().for_each(|(what, count)| println!("{count:>9} {what}"));
}

#[test]
fn a_store_recovers_from_rare_sequences() {
    use Schedule::*;
    for (schedule, seed, sequence) in [
        (Faults, 609, "an only voter restarts during its last change of members"),
        (Faults, 707, "a learner's copy names entries that a later term has replaced"),
        (Faults, 4611, "a leader is damaged while its only follower sleeps"),
        (Faults, 5217, "a message of a leader that has removed itself arrives late"),
        (Faults, 6670, "a learner restarts after its copy, and has not heard of its vote"),
        (Faults, 7002, "the only voter is damaged before any learner has the data"),
        (
            Administration,
            2106,
            "a leader without the labels outranks a store that was founded again",
        ),
        (Administration, 3537, "only a former member knows of a take-over whose node is lost"),
        (Administration, 5590, "a relabelled voter has forgotten that it is the only one"),
        (Administration, 9037, "a voter's disk image has no other voter, and its folder is lost"),
    ] {
        assert_eq!(run(schedule, seed, None).violation, None, "{sequence}");
    }
}

#[test]
fn a_seed_gives_the_same_run_on_another_thread() {
    let outcomes = || [1, 2, 3].map(|seed| run(Schedule::Administration, seed, None));
    let here = outcomes();
    assert_eq!(here, std::thread::spawn(outcomes).join().unwrap());
    assert_ne!(here[0].trace, here[1].trace);
}

#[test]
fn each_mutant_is_caught() {
    use Mutant::*;
    use Schedule::*;
    // The search begins at a seed that has caught it, and goes on if a change has given that another schedule.
    for (mutant, schedule, first) in [
        (AcknowledgeBeforeSync, Faults, 2),
        (ReplyBeforeCommit, Faults, 1),
        (ReadUnconfirmed, Faults, 34),
        (RestoredKeepsVote, Faults, 335),
        (RetryWithoutReceipt, Faults, 1),
        (SkipFlush, Faults, 1),
        (CopyOverOldData, Faults, 1),
        (ConstantChecksum, Faults, 6),
        (SkipSetAside, Faults, 5),
        (OpenLostFolder, Administration, 21),
        (DeleteBeforeCopy, Administration, 67),
        (EarlierTakeOverWins, Administration, 162),
        (FoundDespiteRecords, Administration, 258),
        (DropInvitations, Administration, 192),
        (IgnoreDeletion, Administration, 5),
        (IgnoreHang, Administration, 17),
    ] {
        let violation = |seed| Some((seed, run(schedule, seed, Some(mutant)).violation?));
        let caught = (first..first + 3000).find_map(violation);
        let (seed, why) = caught.unwrap_or_else(|| panic!("{mutant:?} survives"));
        assert_eq!(run(schedule, seed, None).violation, None);
        println!("{mutant:?}: seed {seed}: {}", why.lines().next().unwrap());
    }
}
