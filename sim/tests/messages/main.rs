//! A seeded model of the log of messages: the real outbox, log and inbox on real SQLite, under faults.
//!
//! Two nodes take turns serving a shop's database, and a third runs its subscribers. A seed chooses the limits, and a schedule
//! of sales, faults, restores and operator's commands ([`steps`]). Statements, deliveries, replies and disk writes each take
//! their own time, so any step can fall between them. Then the faults end, and the [`oracles`] look for each message.
//!
//! Some seeds publish outside transactions instead, into the log on one node ([`on_node`]). Each seed runs by line, across an
//! [`air_gap`], with two groups on one inbox, and with [`power_cuts`].
//!
//! It is a program of its own, so that it can be changed without compiling the simulator.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

mod air_gap;
mod app;
mod contents;
mod database;
mod disk;
mod former_stores;
mod messages;
mod network;
mod on_node;
mod oracles;
mod power_cuts;
mod receiver;
mod sender;
mod steps;

use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::stores::EpochDirectory;
use wattle_mesh_core::time::Time;
use wattle_sim::rng::Seeded;
use wattle_sim::stores::seeds;

use self::air_gap::AirGap;
use self::app::{Declared, Plan, Reader, Takes};
use self::messages::Message;
use self::network::{Flight, OlderNode};
use self::on_node::OnNode;
use self::oracles::{Gap, Oracle, Violation};
use self::receiver::Receiver;
use self::sender::{Sender, Shop};
use self::steps::Step;

/// The wall clock at the start of a run.
const START: UnixMillis = UnixMillis(1_800_000_000_000);

/// The seeds that use the log on a node. Higher seeds repeat the pattern.
const ON_NODE: Range<u64> = 3000..5000;

/// Seeds that have found a fault.
const REGRESSIONS: [u64; 42] = [
    175, 286, 287, 338, 404, 456, 482, 614, 716, 799, 881, 892, 917, 975, 1050, 1228, 1595, 1717,
    1736, 1953, 2001, 2306, 3018, 3041, 3059, 3226, 3245, 3291, 3359, 3398, 3915, 4068, 4198, 4258,
    4377, 4823, 5656, 5783, 6238, 6748, 7291, 7351,
];
const AIR_GAP_REGRESSIONS: [u64; 21] = [
    31, 48, 56, 92, 173, 184, 280, 387, 1001, 1496, 1852, 2001, 2198, 3016, 3045, 3079, 3216, 3299,
    3419, 3559, 4833,
];
const TWO_GROUPS_REGRESSIONS: [u64; 3] = [1713, 3180, 3414];
const FREQUENT_MOVES_REGRESSIONS: [u64; 6] = [2252, 2950, 3175, 3597, 3821, 4292];

/// A fault in the driver, which an oracle must catch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mutant {
    RecordsNothing,
    AcknowledgesLostDelivery,
    IgnoresHeads,
    MissesWakeUps,
    ReversesDelivery,
    DeniesEverything,
    ClockRaces,
    Polls,
    NeverPrunes,
    NeverAnswers,
    SendsBeforeSync,
}

/// The run of one seed.
struct Run {
    rng: Seeded,
    mutant: Option<Mutant>,
    /// A step, and the one that takes its place. A new weight would change the schedule of every seed that has found a fault.
    substitute: Option<(Step, Step)>,
    /// Whether the shop's commits are visible before they are durable, and its nodes lose power.
    shares_syncs: bool,
    elapsed: Duration,
    /// The probability that an operation fails.
    fault_rate: f64,
    /// The probability that an operation advances in one turn.
    pace: f64,
    plan: Plan,
    declared: Declared,
    epochs: EpochDirectory,
    older: Option<OlderNode>,
    shop: Shop,
    on_node: Option<OnNode>,
    air_gap: Option<AirGap>,
    senders: [Sender; 3],
    leader: usize,
    receiver: Receiver,
    flights: Vec<Flight>,
    /// The committed messages. The body of each is its index.
    messages: Vec<Message>,
    gaps: Vec<Gap>,
    story: Vec<String>,
    violation: Option<Violation>,
}

impl Run {
    fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        let mut rng = Seeded::new(seed);
        let plan = Plan::draw(&mut rng);
        Self {
            mutant,
            substitute: None,
            shares_syncs: false,
            elapsed: Duration::ZERO,
            fault_rate: [0.0, 0.03, 0.15][rng.random_range(0..3)],
            pace: [0.3, 0.6, 0.9][rng.random_range(0..3)],
            declared: plan.declare(),
            epochs: EpochDirectory::default(),
            older: OlderNode::draw(&mut rng),
            shop: Shop::new(),
            on_node: ON_NODE.contains(&(seed % ON_NODE.end)).then(OnNode::new),
            air_gap: None,
            senders: [0, 1, 2].map(|index| Sender::new(index, &plan.config)),
            leader: 0,
            receiver: Receiver::new(),
            flights: Vec::new(),
            messages: Vec::new(),
            gaps: Vec::new(),
            story: Vec::new(),
            violation: None,
            plan,
            rng,
        }
    }

    fn across_air_gap(seed: u64, mutant: Option<Mutant>) -> Self {
        let mut run = Self::new(seed, mutant);
        run.air_gap = Some(AirGap::draw(&mut run.rng));
        run.receiver.is_connected = false;
        run
    }

    /// A run in which two groups share the office's inbox, and pass subjects to each other. Every third crosses an air gap.
    fn with_two_groups(seed: u64, mutant: Option<Mutant>) -> Self {
        let new = if seed.is_multiple_of(3) { Self::across_air_gap } else { Self::new };
        let mut run = new(seed, mutant);
        run.plan.changing = Reader::Office;
        run.plan.takes[Reader::Office as usize] = Takes::All;
        run.plan.division = Some([0; 3]);
        run.declared = run.plan.declare();
        run
    }

    fn with_power_cuts(seed: u64, mutant: Option<Mutant>) -> Self {
        Self { shares_syncs: true, ..Self::new(seed, mutant) }
    }

    fn run(mut self) -> Self {
        self.note(format!("{:?}, older node: {:?}", self.plan, self.older));
        self.open_log();
        self.take_steps();
        self.check_end();
        self
    }

    /// Lets each node and each delivery advance. Returns whether anything is still under way.
    fn turn(&mut self) -> bool {
        let senders = [0, 1, 2].map(|index| self.turn_sender(index));
        let is_writing = self.turn_writes();
        self.turn_flights();
        senders.contains(&true) || is_writing || !self.flights.is_empty()
    }

    fn now(&self) -> Time {
        Time::since_start(self.elapsed)
    }

    fn wall(&self) -> UnixMillis {
        UnixMillis(START.0 + self.elapsed.as_millis() as u64)
    }

    fn fails(&mut self) -> bool {
        self.rng.random_bool(self.fault_rate)
    }

    fn advances(&mut self) -> bool {
        self.rng.random_bool(self.pace)
    }

    fn is(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    fn note(&mut self, what: String) {
        if self.violation.is_none() {
            self.story.push(format!("{:>9} {what}", self.elapsed.as_millis()));
        }
    }
}

#[test]
fn each_committed_message_is_handled_once_or_listed() {
    check_seeds(Run::new, &REGRESSIONS);
}

#[test]
fn each_committed_message_is_handled_once_or_listed_across_an_air_gap() {
    check_seeds(Run::across_air_gap, &AIR_GAP_REGRESSIONS);
}

#[test]
fn each_committed_message_is_handled_once_or_listed_with_two_groups() {
    check_seeds(Run::with_two_groups, &TWO_GROUPS_REGRESSIONS);
}

#[test]
fn each_committed_message_is_handled_once_or_listed_with_frequent_moves() {
    let new = |seed, mutant| Run {
        substitute: Some((Step::Replay, Step::Rename)),
        ..Run::with_two_groups(seed, mutant)
    };
    check_seeds(new, &FREQUENT_MOVES_REGRESSIONS);
}

#[test]
fn each_committed_message_is_handled_once_or_listed_when_a_ship_ends_a_wait() {
    let new = |seed, mutant| Run {
        substitute: Some((Step::RollBack, Step::DropUnsubscribed)),
        ..Run::across_air_gap(seed, mutant)
    };
    check_seeds(new, &[1373, 3085]);
}

#[test]
fn no_message_is_handled_that_a_power_cut_takes_back() {
    check_seeds(Run::with_power_cuts, &[]);
}

fn check_seeds(new: fn(u64, Option<Mutant>) -> Run, regressions: &[u64]) {
    let failed = |seed| Some((seed, new(seed, None).run().violation?));
    let is_sample = std::env::var_os("WATTLE_MODEL_SEEDS").is_none();
    let all =
        seeds(20).chain(ON_NODE.take(10).chain(regressions.iter().copied()).filter(|_| is_sample));
    let found: Vec<_> = all.filter_map(failed).collect();
    let Some((seed, _)) = found.first() else { return };

    let story = new(*seed, None).run().story.join("\n");
    let all: String = found.iter().map(|(seed, why)| format!("seed {seed}: {why:?}\n")).collect();
    panic!("{story}\n{all}repeat the first with: cargo xtask messages --seeds {seed}");
}

/// The search for each begins at a seed that is known to catch it.
#[test]
fn each_oracle_catches_its_mutant() {
    let known = [
        (Mutant::RecordsNothing, Oracle::Once, 1),
        (Mutant::AcknowledgesLostDelivery, Oracle::Accounted, 9),
        (Mutant::IgnoresHeads, Oracle::Accounted, 1),
        (Mutant::MissesWakeUps, Oracle::Drained, 2),
        (Mutant::ReversesDelivery, Oracle::Order, 18),
        (Mutant::DeniesEverything, Oracle::TrueGap, 2),
        (Mutant::ClockRaces, Oracle::Kept, 1),
        (Mutant::Polls, Oracle::Quiet, 1),
        (Mutant::NeverPrunes, Oracle::Bounded, 1),
        (Mutant::NeverAnswers, Oracle::Accounted, 1),
        (Mutant::SendsBeforeSync, Oracle::Durable, 1),
        (Mutant::SendsBeforeSync, Oracle::Durable, ON_NODE.start),
    ];
    for (mutant, oracle, first) in known {
        let new = match mutant {
            Mutant::NeverAnswers => Run::across_air_gap,
            Mutant::SendsBeforeSync => Run::with_power_cuts,
            _ => Run::new,
        };
        let is_caught = |seed: &u64| {
            let violation = new(*seed, Some(mutant)).run().violation;
            violation.is_some_and(|found| found.oracle == oracle)
                && new(*seed, None).run().violation.is_none()
        };
        let seed = (first..first + 100).find(is_caught);
        println!("{mutant:?}: seed {}", seed.unwrap_or_else(|| panic!("{mutant:?} survives")));
    }
}
