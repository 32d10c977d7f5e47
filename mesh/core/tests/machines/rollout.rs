//! Nodes that update an app in virtual time, whose network is partitioned and heals, and which
//! crash and come back.

mod guards;
mod probe;
mod sites;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use wattle_contracts::id::{ComponentId, Digest, LocalName, NodeId, PublisherKey};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    App, ComponentSpec, Hlc, LimitSpec, Record, RecordBody, RecordKey, UpdateFailure, UpdatePolicy,
    UpdateVerdicts,
};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::rollout::*;
use wattle_mesh_core::time::Time;

const TICK: u64 = 100;
/// When the world begins, in milliseconds since the Unix epoch.
const BEGINNING: u64 = 1_000_000_000;
const DEADLINE: u64 = 60_000;

fn id(number: usize) -> NodeId {
    NodeId::from_bytes([u8::try_from(number).unwrap(); 32])
}

fn spec(version: u64, replicas: usize) -> ComponentSpec {
    ComponentSpec {
        digest: Digest::of(&version.to_le_bytes()),
        publisher: PublisherKey::from_bytes([0; 32]),
        size: 0,
        exports: Vec::new(),
        imports: Vec::new(),
        replicas: u32::try_from(replicas).unwrap(),
        on: Default::default(),
        config: BTreeMap::new(),
        limits: LimitSpec::default(),
        adapters: Vec::new(),
        from_node: Default::default(),
        range: None,
        spread: None,
        service: false,
        per: None,
    }
}

/// An app whose only component has this version.
fn app(version: u64, replicas: usize) -> App {
    let mut app = App::new("shop".parse().unwrap());
    app.components.insert("web".parse().unwrap(), spec(version, replicas));
    app
}

/// The digest of its component.
fn runs(app: &App) -> Digest {
    app.components.values().next().unwrap().digest
}

/// A node, and what is on its disk: the newest report of each node, by number.
struct Machine {
    rollouts: Option<Rollouts>,
    started: u64,
    app: (u64, App),
    disk: BTreeMap<usize, (u64, UpdateVerdicts)>,
    /// The running version. `starting` is its replacement, with the time at which that is ready.
    running: Digest,
    starting: Option<(u64, Digest)>,
    /// The error of its clock.
    offset: u64,
    /// The version that can't be started here.
    refuses: Option<Digest>,
}

struct World {
    rng: SmallRng,
    now: u64,
    machines: Vec<Machine>,
    /// The side of a network partition that each node is on.
    sides: Vec<bool>,
    /// The most nodes that ran a version which none of them had proven.
    unproven: usize,
}

impl World {
    fn new(count: usize, seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let machines = (0..count).map(|number| Machine {
            rollouts: Some(Rollouts::new(id(number))),
            started: 0,
            app: (1, app(1, count)),
            disk: BTreeMap::new(),
            running: runs(&app(1, count)),
            starting: None,
            offset: rng.random_range(0..5_000),
            refuses: None,
        });
        let machines = machines.collect();
        Self { rng, now: 0, machines, sides: vec![false; count], unproven: 0 }
    }

    /// Starts an update to `version` from the last proven version that node `number` knows.
    fn update(&mut self, number: usize, version: u64) {
        let (count, now) = (self.machines.len(), UnixMillis(BEGINNING + self.now));
        let machine = &mut self.machines[number];
        let (at, declared) = &machine.app;
        let key = SigningKey::from_seed([1; 32]).unwrap();
        let about = RecordKey::App(declared.name.clone());
        let clock = Hlc { millis: *at, counter: 0 };
        let body = RecordBody::of_app(declared.clone());
        let record = Record::sign(&key, about, clock, body).unwrap();
        let policy = UpdatePolicy { deadline_millis: DEADLINE, ..UpdatePolicy::default() };
        let (next, rollouts) = (app(version, count), machine.rollouts.as_ref().unwrap());
        let update = rollouts.begin(&record, &next, &policy, false, now).map(Box::new);
        machine.app = (at + 1, App { update, ..next });
    }

    fn is_linked(&self, one: usize, other: usize) -> bool {
        let is_up = |number: usize| self.machines[number].rollouts.is_some();
        is_up(one) && is_up(other) && self.sides[one] == self.sides[other]
    }

    fn crash(&mut self, number: usize) {
        self.machines[number].rollouts = None;
        self.machines[number].starting = None;
    }

    fn start(&mut self, number: usize) {
        let machine = &mut self.machines[number];
        let mut rollouts = Rollouts::new(id(number));
        for (by, (_, report)) in &machine.disk {
            rollouts.handle_verdicts(id(*by), report.clone());
        }
        (machine.rollouts, machine.started) = (Some(rollouts), self.now);
    }

    fn run(&mut self, millis: u64) {
        let until = self.now + millis;
        while self.now < until {
            self.now += TICK;
            if self.now.is_multiple_of(500) {
                self.replicate();
            }
            (0..self.machines.len()).for_each(|number| self.step(number));
        }
    }

    fn replicate(&mut self) {
        for from in 0..self.machines.len() {
            for to in (0..self.machines.len()).filter(|to| *to != from) {
                if !self.is_linked(from, to) {
                    continue;
                }
                let (app, reports) =
                    (self.machines[from].app.clone(), self.machines[from].disk.clone());
                if app.0 > self.machines[to].app.0 {
                    self.machines[to].app = app;
                }
                for (by, (version, report)) in reports {
                    let known = self.machines[to].disk.get(&by).map_or(0, |(version, _)| *version);
                    if known < version {
                        self.store(to, by, version, report);
                    }
                }
            }
        }
    }

    fn store(&mut self, number: usize, by: usize, version: u64, report: UpdateVerdicts) {
        let machine = &mut self.machines[number];
        machine.disk.insert(by, (version, report.clone()));
        machine.rollouts.as_mut().unwrap().handle_verdicts(id(by), report);
    }

    fn step(&mut self, number: usize) {
        let now = self.now;
        let seen: Vec<NodeId> = (0..self.machines.len())
            .filter(|other| *other == number || self.is_linked(number, *other))
            .map(id)
            .collect();
        let starts = now + self.rng.random_range(0..3_000);
        let machine = &mut self.machines[number];
        let Some(rollouts) = &mut machine.rollouts else { return };
        let declared = machine.app.1.clone();
        let wanted = |rollouts: &Rollouts| {
            runs(&rollouts.in_force(&declared).map_or(declared.clone(), |in_force| in_force.app))
        };
        let (running, newest) = (machine.running, runs(&declared));
        let refuses = machine.refuses;
        let mesh = Surroundings {
            placed: |_: &ComponentId, _: &ComponentSpec| seen.clone(),
            health: |_: &ComponentId| {
                if running == newest {
                    Health::Running { calls: 0, failures: 0 }
                } else if refuses == Some(newest) {
                    Health::Failing("no room".into())
                } else {
                    Health::Starting
                }
            },
            labels: &|_| None,
            work: None,
            has_files: &|_| true,
            lacks_provider_file: &|_| false,
            is_arriving: &|_| false,
            has_joined: seen.len() > 1 || now - machine.started > 5_000,
        };
        let local = Time::since_start(Duration::from_millis(now - machine.started));
        let wall = UnixMillis(BEGINNING + now + machine.offset);
        let mut out = Vec::new();
        rollouts.handle_timeout(local, wall, [&declared], &mesh, &mut out);
        let (wanted, update) = (wanted(rollouts), declared.update.as_deref());
        let is_pending = rollouts.in_force(&declared).is_some_and(|one| !one.pending.is_empty());
        match machine.starting {
            _ if wanted == machine.running && !is_pending => machine.starting = None,
            Some((at, version)) if version == wanted => {
                if at <= now && refuses != Some(wanted) {
                    (machine.running, machine.starting) = (wanted, None);
                    if let Some(update) = update.filter(|_| wanted == newest) {
                        rollouts.handle_passed(&"shop/web".parse().unwrap(), &update.id);
                    }
                }
            }
            _ => machine.starting = Some((starts, wanted)),
        }
        for output in out {
            if let Output::Write(report) = output {
                let version = self.machines[number].disk.get(&number).map_or(0, |(v, _)| *v);
                self.store(number, number, version + 1, report);
            }
        }
        self.count_unproven();
    }

    fn count_unproven(&mut self) {
        let reports = self.machines.iter().flat_map(|machine| machine.disk.values());
        let mut verdicts = reports.flat_map(|(_, report)| report.apps.values());
        let has_said = verdicts.any(|verdict| !verdict.healthy.is_empty());
        let newest = runs(&self.machines[0].app.1);
        let count = self.machines.iter().filter(|machine| machine.running == newest).count();
        if !has_said && self.machines[0].app.0 > 1 {
            self.unproven = self.unproven.max(count);
        }
    }

    /// The versions that run on any node.
    fn versions(&self) -> BTreeSet<String> {
        self.machines.iter().map(|machine| machine.running.to_string()).collect()
    }

    /// The outcome of the update as each node sees it.
    fn outcomes(&self) -> Vec<Outcome> {
        let outcome = |machine: &Machine| {
            let (_, app) = &machine.app;
            machine.rollouts.as_ref().unwrap().outcome(&app.name, app.update.as_deref().unwrap())
        };
        self.machines.iter().map(outcome).collect()
    }

    fn only(version: u64) -> BTreeSet<String> {
        [runs(&app(version, 1)).to_string()].into()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_version_that_works_gets_everywhere_after_one_node_has_proven_it(
        count in 1..9usize, seed in any::<u64>(),
    ) {
        let mut world = World::new(count, seed);
        world.run(10_000);
        world.update(0, 2);
        world.run(50_000);
        prop_assert_eq!(world.versions(), World::only(2));
        prop_assert!(world.unproven <= 1, "{} nodes began at once", world.unproven);
    }

    #[test]
    fn a_version_that_fails_somewhere_is_left_nowhere(
        count in 1..9usize, seed in any::<u64>(),
    ) {
        let mut world = World::new(count, seed);
        let broken = world.rng.random_range(0..count);
        world.machines[broken].refuses = Some(runs(&app(2, 1)));
        world.run(10_000);
        world.update(0, 2);
        world.run(60_000);
        prop_assert_eq!(world.versions(), World::only(1));
        // The next one begins from there.
        world.update(0, 3);
        world.run(50_000);
        prop_assert_eq!(world.versions(), World::only(3));
    }

    #[test]
    fn whatever_happens_all_nodes_have_one_version_afterwards(
        count in 2..7usize, seed in any::<u64>(), fails in any::<bool>(),
    ) {
        let mut world = World::new(count, seed);
        let broken = world.rng.random_range(0..count);
        world.machines[broken].refuses = fails.then(|| runs(&app(2, 1)));
        world.run(10_000);
        world.update(0, 2);
        for _ in 0..3 {
            let quiet = world.rng.random_range(0..20_000);
            world.run(quiet);
            let lost = world.rng.random_range(0..count);
            if world.rng.random_bool(0.3) {
                world.crash(lost)
            } else {
                    let side = |_| world.rng.random_bool(0.5);
                    world.sides = (0..count).map(side).collect();
            }
            let fault = world.rng.random_range(1_000..90_000);
            world.run(fault);
            world.sides.fill(false);
            if world.machines[lost].rollouts.is_none() {
                world.start(lost);
            }
        }
        world.run(150_000);
        let ends = world.outcomes();
        prop_assert!(ends.windows(2).all(|two| two[0] == two[1]), "{:?}", ends);
        match &ends[0] {
            Outcome::WentBack(_) => prop_assert_eq!(world.versions(), World::only(1)),
            // A failure on a node that was unreachable until the update finished affects only that
            // node.
            Outcome::Done => {
                world.machines.remove(broken);
                prop_assert_eq!(world.versions(), World::only(2));
            }
            other => prop_assert!(false, "{:?}", other),
        }
    }
}

#[test]
fn the_outcome_is_described_in_words() {
    let declared = {
        let mut world = World::new(1, 1);
        world.update(0, 2);
        world.machines.remove(0).app.1
    };
    let update = declared.update.as_deref().unwrap();
    let progress = RolloutProgress { proven: 1, nodes: 3, unplaced: 0 };
    let words = |outcome: &Outcome| in_words(update, outcome, progress);
    assert_eq!(words(&Outcome::UnderWay), "updating, 1 of 3 nodes");
    assert_eq!(words(&Outcome::Done), "updated");
    let failure = UpdateFailure::new(UnixMillis(1), id(1), "web on node: no room");
    let back = words(&Outcome::WentBack(failure));
    assert_eq!(back, "rolled back to the previous version: web on node: no room");
}
