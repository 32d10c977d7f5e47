//! Nodes with timers in virtual time, whose network is partitioned and heals, and which crash and
//! come back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use wattle_contracts::id::{LocalName, NodeId};
use wattle_contracts::record::{App, TimerRun, TimerRuns, TimerSpec};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire::RELEASE_0_3;
use wattle_mesh_core::time::Time;
use wattle_mesh_core::timers::*;

const TICK: u64 = 500;
/// Interval of both timers, in milliseconds.
const EVERY: u64 = 30_000;
/// When the world begins, in milliseconds since the Unix epoch: a time at which they are due.
const BEGINNING: u64 = 60_000 * EVERY;

fn id(number: usize) -> NodeId {
    NodeId::from_bytes([u8::try_from(number).unwrap(); 32])
}

/// The version of node 1, if it runs Wattle 0.3.
fn older_node(is_in_cell: bool) -> NodeVersion {
    NodeVersion { node: id(1), reads: RELEASE_0_3, is_in_cell }
}

fn app() -> App {
    let mut app = App::new("shop".parse().unwrap());
    app.timers = ["each-side", "majority"].map(spec).into();
    app
}

fn spec(during_partition: &str) -> TimerSpec {
    TimerSpec {
        name: during_partition.parse().unwrap(),
        component: "till".parse().unwrap(),
        every_millis: Some(EVERY),
        cron: None,
        zone: None,
        during_partition: during_partition.to_string().into(),
        catch_up: Default::default(),
    }
}

/// A node, and what is on its disk: the newest report of each node, by number.
struct Machine {
    timers: Option<Timers>,
    started: u64,
    disk: BTreeMap<usize, (u64, TimerRuns)>,
    /// The notes on its disk, each with a number that grows.
    notes: BTreeMap<usize, (u64, TimerNotes)>,
    /// The nodes that it sees alive. `notices` holds the times at which that changes.
    sees: Vec<bool>,
    notices: Vec<Option<u64>>,
    ends: Vec<(u64, Firing)>,
}

struct World {
    rng: SmallRng,
    now: u64,
    machines: Vec<Machine>,
    /// The side of a network partition that each node is on.
    sides: Vec<bool>,
    /// Whether the timers are those of one site, whose nodes read notes.
    has_notes: bool,
    fails: bool,
    /// The only node on which calls succeed, if there is one.
    cable: Option<usize>,
    /// The error of all wall clocks, in milliseconds.
    offset: i64,
    ran: Vec<(usize, Firing)>,
    reported: Vec<Output>,
}

impl World {
    fn new(count: usize, seed: u64) -> Self {
        Self::with_notes(count, seed, false)
    }

    fn with_notes(count: usize, seed: u64, has_notes: bool) -> Self {
        let machine = |number| Machine {
            timers: None,
            started: 0,
            disk: BTreeMap::new(),
            notes: BTreeMap::new(),
            sees: (0..count).map(|other| other == number).collect(),
            notices: vec![None; count],
            ends: Vec::new(),
        };
        let mut world = Self {
            rng: SmallRng::seed_from_u64(seed),
            now: 0,
            machines: (0..count).map(machine).collect(),
            sides: vec![false; count],
            has_notes,
            fails: false,
            cable: None,
            offset: 0,
            ran: Vec::new(),
            reported: Vec::new(),
        };
        (0..count).for_each(|number| world.start(number));
        world
    }

    fn wall(&self) -> UnixMillis {
        UnixMillis((BEGINNING + self.now).saturating_add_signed(self.offset))
    }

    fn start(&mut self, number: usize) {
        let (mut timers, mut out) = (Timers::new(id(number)), Vec::new());
        timers.handle_apps([(&app(), UnixMillis(BEGINNING))], &mut out);
        assert!(out.is_empty(), "{out:?}");
        let machine = &mut self.machines[number];
        if self.has_notes {
            // An older node in another cell must not matter.
            timers.handle_versions([NodeVersion { node: id(99), ..older_node(false) }]);
            let id = |timer: TimerSpec| TimerId { app: app().name, name: timer.name };
            timers.handle_confined(app().timers.into_iter().map(id).collect());
        }
        for (by, (_, notes)) in &machine.notes {
            timers.handle_notes(id(*by), notes.reports(), &mut out);
        }
        for (by, (_, report)) in &machine.disk {
            timers.handle_runs(id(*by), report, &mut out);
        }
        machine.sees.iter_mut().enumerate().for_each(|(other, sees)| *sees = other == number);
        (machine.timers, machine.started) = (Some(timers), self.now);
    }

    fn crash(&mut self, number: usize) {
        self.machines[number].timers = None;
        self.machines[number].ends.clear();
    }

    fn is_linked(&self, one: usize, other: usize) -> bool {
        let is_up = |number: usize| self.machines[number].timers.is_some();
        is_up(one) && is_up(other) && self.sides[one] == self.sides[other]
    }

    fn run(&mut self, millis: u64) {
        let until = self.now + millis;
        while self.now < until {
            self.now += TICK;
            self.notice();
            // Records go round once a second.
            if self.now.is_multiple_of(1000) {
                self.replicate();
            }
            (0..self.machines.len()).for_each(|number| self.step(number));
        }
    }

    /// A node is missed after some seconds, and seen soon when it is back.
    fn notice(&mut self) {
        for one in 0..self.machines.len() {
            for other in 0..self.machines.len() {
                let is_linked = one == other || self.is_linked(one, other);
                let delay = self.rng.random_range(if is_linked { 0..2000 } else { 2000..6000 });
                let machine = &mut self.machines[one];
                if machine.sees[other] == is_linked {
                    machine.notices[other] = None;
                } else if *machine.notices[other].get_or_insert(self.now + delay) <= self.now {
                    machine.sees[other] = is_linked;
                }
            }
        }
    }

    fn replicate(&mut self) {
        for from in 0..self.machines.len() {
            for to in (0..self.machines.len()).filter(|to| *to != from) {
                if !self.is_linked(from, to) {
                    continue;
                }
                // Only a node's own notes travel, and they may overtake its record.
                let [theirs, ours] =
                    [from, to].map(|number| self.machines[number].notes.get(&from));
                if let Some(notes) = theirs.filter(|_| theirs != ours).cloned() {
                    self.store_notes(to, from, notes);
                }
                let [theirs, ours] = [from, to].map(|number| &self.machines[number].disk);
                let is_news = |(by, (version, _)): &(&usize, &(u64, TimerRuns))| {
                    ours.get(*by).is_none_or(|(known, _)| known < version)
                };
                let news = theirs.iter().filter(is_news).map(|(by, report)| (*by, report.clone()));
                for (by, (version, report)) in news.collect::<Vec<_>>() {
                    self.store(to, by, version, report);
                }
            }
        }
    }

    fn store(&mut self, number: usize, by: usize, version: u64, report: TimerRuns) {
        let mut out = Vec::new();
        let machine = &mut self.machines[number];
        machine.disk.insert(by, (version, report.clone()));
        machine.timers.as_mut().unwrap().handle_runs(id(by), &report, &mut out);
        self.perform(number, out);
    }

    fn store_notes(&mut self, number: usize, by: usize, notes: (u64, TimerNotes)) {
        let mut out = Vec::new();
        let machine = &mut self.machines[number];
        machine.timers.as_mut().unwrap().handle_notes(id(by), notes.1.reports(), &mut out);
        machine.notes.insert(by, notes);
        self.perform(number, out);
    }

    /// The number of records that have been written, and the newest run in them.
    fn recorded(&self) -> (u64, TimerRun) {
        let own = self.machines.iter().enumerate().filter_map(|(at, it)| it.disk.get(&at));
        let runs = own.clone().flat_map(|(_, report)| report.timers.values());
        (own.map(|(version, _)| version).sum(), runs.max_by_key(|it| it.planned).unwrap().clone())
    }

    fn step(&mut self, number: usize) {
        let (wall, now) = (self.wall(), self.now);
        let members: BTreeSet<NodeId> = (0..self.machines.len()).map(id).collect();
        let fails = self.fails || self.cable.is_some_and(|cable| cable != number);
        let machine = &mut self.machines[number];
        let Some(timers) = &mut machine.timers else { return };
        let local = Time::since_start(Duration::from_millis(now - machine.started));
        let mut out = Vec::new();
        for (_, firing) in machine.ends.extract_if(.., |(at, _)| *at <= now) {
            let result = if fails { Err("no room".to_string()) } else { Ok(()) };
            timers.handle_ended(local, wall, &firing, result, &mut out);
        }
        let alive = machine.sees.iter().enumerate().filter(|(_, sees)| **sees);
        timers.handle_members(local, &members, alive.map(|(other, _)| id(other)).collect());
        timers.handle_timeout(local, wall, |_, _| true, &mut out);
        self.perform(number, out);
    }

    fn perform(&mut self, number: usize, out: Vec<Output>) {
        for output in out {
            match output {
                Output::Write(report) => {
                    let version = self.machines[number].disk.get(&number).map_or(0, |(v, _)| *v);
                    self.store(number, number, version + 1, report);
                }
                Output::Note(notes) => self.store_notes(number, number, (self.now, notes)),
                Output::Fire(firing) => {
                    let takes = self.rng.random_range(0..5000);
                    self.ran.push((number, firing.clone()));
                    self.machines[number].ends.push((self.now + takes, firing));
                }
                reported => self.reported.push(reported),
            }
        }
    }

    /// Number of runs of a timer for each planned time from `from` to `until`, in milliseconds
    /// since the start.
    fn counts(&self, timer: &str, from: u64, until: u64) -> Vec<usize> {
        let due = (from..until).filter(|at| at.is_multiple_of(EVERY));
        let count = |at: u64| {
            let planned = UnixMillis(BEGINNING + at);
            let ran = self.ran.iter().filter(|(_, firing)| {
                firing.timer.name.as_str() == timer && firing.planned == planned
            });
            ran.filter(|(_, firing)| firing.attempt == 1).count()
        };
        due.map(count).collect()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn each_occurrence_runs_once_while_nodes_are_connected(count in 1..7usize, seed in any::<u64>(), has_notes: bool) {
        let mut world = World::with_notes(count, seed, has_notes);
        world.run(300_000);
        for timer in ["each-side", "majority"] {
            let counts = world.counts(timer, EVERY, 270_000);
            prop_assert!(counts.iter().all(|count| *count == 1), "{timer}: {counts:?}");
        }
        prop_assert!(world.reported.is_empty(), "{:?}", world.reported);
    }

    #[test]
    fn at_least_once_and_at_most_once_timers_keep_their_guarantees_under_any_fault(
        count in 2..7usize, seed in any::<u64>(), has_notes: bool,
    ) {
        let mut world = World::with_notes(count, seed, has_notes);
        for _ in 0..5 {
            let quiet = world.rng.random_range(40_000..90_000);
            world.run(quiet);
            let lost = world.rng.random_range(0..count);
            if world.rng.random_bool(0.5) {
                world.crash(lost)
            } else {
                    let side = |_| world.rng.random_bool(0.5);
                    world.sides = (0..count).map(side).collect();
            }
            let fault = world.rng.random_range(15_000..90_000);
            world.run(fault);
            world.sides.fill(false);
            if world.machines[lost].timers.is_none() {
                world.start(lost);
            }
        }
        world.run(90_000);
        let until = world.now - 60_000;
        let most = world.counts("majority", 0, until);
        prop_assert!(most.iter().all(|count| *count <= 1), "{most:?}");
        let least = world.counts("each-side", EVERY, until);
        prop_assert!(least.iter().all(|count| *count >= 1), "{least:?}");
    }
}

#[test]
fn both_sides_of_a_partition_follow_the_timer_policy_and_report_it_once() {
    let mut world = World::new(5, 1);
    world.run(65_000);
    world.sides = vec![true, true, false, false, false];
    world.run(300_000);
    world.sides.fill(false);
    world.run(90_000);
    let during = |timer: &str| world.counts(timer, 90_000, 360_000);
    assert!(during("each-side").iter().all(|count| *count == 2), "{:?}", during("each-side"));
    assert!(during("majority").iter().all(|count| *count == 1), "{:?}", during("majority"));
    let reported = |is: fn(&Output) -> bool| world.reported.iter().filter(|one| is(one)).count();
    // Of the two sides, each reports what the other one has run.
    assert_eq!(reported(|one| matches!(one, Output::RanTwice { .. })), 2);
    assert_eq!(reported(|one| matches!(one, Output::HeldBack { alive: 2, members: 5, .. })), 1);
    assert_eq!(reported(|one| matches!(one, Output::RanElsewhere { .. })), 1);
    assert_eq!(world.reported.len(), 4, "{:?}", world.reported);
}

#[test]
fn a_component_that_fails_is_called_again_a_few_times_until_the_next_time_is_due() {
    let mut world = World::new(1, 1);
    world.fails = true;
    world.run(EVERY * 2 - TICK);
    let attempts: Vec<u32> = world
        .ran
        .iter()
        .filter(|(_, firing)| firing.planned.0 == BEGINNING + EVERY)
        .filter(|(_, firing)| firing.timer.name.as_str() == "majority")
        .map(|(_, firing)| firing.attempt)
        .collect();
    assert!(attempts.len() >= 2 && attempts.iter().copied().eq(1..=attempts.len() as u32));
    world.run(10_000);
    let next = world.ran.iter().filter(|(_, firing)| firing.planned.0 == BEGINNING + 2 * EVERY);
    assert!(next.count() >= 1, "the next time does not wait for one that fails");
    assert!(world.reported.iter().all(|one| matches!(one, Output::Failed { .. })));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_timer_follows_the_node_on_which_it_succeeds_and_runs_no_time_twice(
        count in 2..5usize, cables in prop::collection::vec(0..5usize, 3), seed in any::<u64>(),
    ) {
        let mut world = World::new(count, seed);
        for cable in cables {
            // No node has the last cable.
            world.cable = Some(cable.min(count));
            world.run(EVERY * 4 * count as u64);
            let from = world.ran.len();
            world.run(EVERY * 4 * count as u64);
            let nodes: BTreeSet<usize> = world.ran[from..].iter().map(|(node, _)| *node).collect();
            prop_assert_eq!(nodes, if cable < count { [cable].into() } else { (0..count).collect::<BTreeSet<_>>() });
        }
        for timer in ["each-side", "majority"] {
            let counts = world.counts(timer, 0, world.now);
            prop_assert!(counts.iter().all(|count| *count <= 1), "{timer}: {counts:?}");
        }
    }
}

#[test]
fn a_failing_timer_stays_if_an_older_node_would_not_take_it() {
    let mut world = World::new(2, 1);
    world.fails = true;
    for machine in &mut world.machines {
        machine.timers.as_mut().unwrap().handle_versions([older_node(true)]);
    }

    world.run(EVERY * 10);
    let ran = world.ran.iter().filter(|(_, firing)| firing.timer.name.as_str() == "each-side");
    assert_eq!(ran.map(|(node, _)| node).collect::<BTreeSet<_>>().len(), 1);
    assert_eq!(world.counts("each-side", EVERY, EVERY * 9), [1; 8]);
}

#[test]
fn missed_runs_are_caught_up_if_the_app_requests_it() {
    let wall = UnixMillis(BEGINNING + 89 * EVERY + EVERY / 2);
    for (catch_up, every, expected) in [
        // Half an interval ago: it is only late.
        ("last", EVERY, 1),
        ("none", EVERY, 1),
        // Nearly a whole interval ago.
        ("last", 100 * EVERY, 1),
        ("none", 100 * EVERY, 0),
    ] {
        let (mut timers, mut out) = (Timers::new(id(1)), Vec::new());
        let mut app = app();
        app.timers.truncate(1);
        app.timers[0].catch_up = catch_up.to_string().into();
        app.timers[0].every_millis = Some(every);
        timers.handle_apps([(&app, UnixMillis(0))], &mut out);
        timers.handle_members(Time::ZERO, &[id(1)].into(), [id(1)].into());
        timers.handle_timeout(Time::ZERO, wall, |_, _| true, &mut out);
        assert_eq!(out.len(), expected, "{catch_up}, each {every} ms");
    }
}

#[test]
fn an_interrupted_run_blocks_no_other() {
    let (mut timers, mut out) = (Timers::new(id(1)), Vec::new());
    timers.handle_apps([(&app(), UnixMillis(BEGINNING))], &mut out);
    let at = UnixMillis(BEGINNING + EVERY);
    let run = TimerRun {
        planned: at,
        first: at,
        count: 1,
        began: at,
        ended: None,
        interrupted: false,
        failure: None,
        failed: 0,
    };
    let name: LocalName = "each-side".parse().unwrap();
    let report = TimerRuns {
        app: "shop".parse().unwrap(),
        timers: [(name.clone(), run)].into(),
        sites: Default::default(),
        revision: 0,
    };
    // This node wrote that before its restart.
    timers.handle_runs(id(1), &report, &mut out);
    timers.handle_members(Time::ZERO, &[id(1), id(2)].into(), [id(1), id(2)].into());
    timers.handle_timeout(Time::ZERO, at, |node, _| node == id(2), &mut out);
    let [Output::Write(written)] = out.as_slice() else { panic!("{out:?}") };
    assert!(written.timers[&name].interrupted);
}

#[test]
fn timers_go_on_as_soon_as_wrong_clocks_are_right_again() {
    for (count, offset) in [(1, 7_200_000), (3, 7_200_000), (1, -7_200_000), (3, -7_200_000)] {
        let mut world = World::new(count, 1);
        world.run(100_000);
        world.offset = offset;
        world.run(100_000);
        world.offset = 0;
        world.run(150_000);
        for timer in ["each-side", "majority"] {
            assert_eq!(world.counts(timer, 60_000, 100_000), [1; 2], "{count} {offset}");
            assert_eq!(world.counts(timer, 240_000, 350_000), [1; 4], "{count} {offset}");
        }
        assert_eq!(world.reported, []);
    }
}

#[test]
fn a_clock_that_is_set_back_does_not_repeat_past_runs() {
    const DAY: u64 = 86_400_000;
    let mut app = app();
    app.timers = vec![TimerSpec { every_millis: Some(DAY), ..spec("each-side") }];
    let (mut timers, mut out) = (Timers::new(id(0)), Vec::new());
    timers.handle_apps([(&app, UnixMillis(DAY / 2))], &mut out);
    timers.handle_members(Time::ZERO, &[id(0)].into(), [id(0)].into());
    let runs_at = |wall: u64| {
        let (wall, mut out, mut ran) = (UnixMillis(wall), Vec::new(), None);
        timers.handle_timeout(Time::ZERO, wall, |_, _| true, &mut out);
        while let Some(output) = out.pop() {
            match output {
                Output::Write(report) => timers.handle_runs(id(0), &report, &mut out),
                Output::Fire(firing) => {
                    ran = Some(firing.planned.0 / DAY);
                    timers.handle_ended(Time::ZERO, wall, &firing, Ok(()), &mut out);
                }
                other => panic!("{other:?}"),
            }
        }
        ran
    };
    let noon = |day: u64| day * DAY + DAY / 2;
    let walls = [DAY, noon(100), noon(1), 2 * DAY, noon(3)];
    assert_eq!(walls.map(runs_at), [Some(1), Some(100), None, Some(2), Some(3)]);
}

#[test]
fn no_deadline_remains_after_the_last_timer_is_removed() {
    let mut world = World::new(1, 0);
    world.run(EVERY / 2);
    let timers = world.machines[0].timers.as_mut().unwrap();
    assert_ne!(timers.next_deadline(), Time::NEVER);
    timers.handle_apps([], &mut Vec::new());
    assert_eq!(timers.next_deadline(), Time::NEVER);
}

#[test]
fn the_frequent_runs_of_a_site_are_recorded_four_times_an_hour_and_its_failure_at_once() {
    let mut world = World::with_notes(1, 1, true);
    world.run(10 * EVERY);
    let (before, _) = world.recorded();
    world.run(3_600_000);
    let (after, run) = world.recorded();
    assert!((3..=5).contains(&(after - before)), "{before} {after}");
    assert!(run.planned.plus(RECORD_INTERVAL).0 + EVERY >= world.wall().0, "{run:?}");
    assert!(world.counts("majority", EVERY, world.now - EVERY).iter().all(|count| *count == 1));

    world.fails = true;
    world.run(3 * EVERY);
    let failed = world.machines[0].disk[&0].1.timers.values().filter(|run| run.failed > 0);
    assert!(failed.count() > 0);
    world.run(3_600_000);
    assert!(world.recorded().0 - after <= 7, "{:?}", world.recorded());
}

#[test]
fn after_a_power_cut_of_a_site_the_node_that_returns_knows_the_runs_of_the_other() {
    for returning in 0..2 {
        let mut world = World::with_notes(2, 1, true);
        world.run(20 * EVERY + 10_000);
        let last = world.wall().0 - 10_000;
        assert!(world.recorded().1.planned.0 < last, "only notes have the last run");

        (0..2).for_each(|number| world.crash(number));
        // With the clock set back, the last run is still the latest when the node has given up on the other.
        world.offset = -30_000;
        world.start(returning);
        world.run(45_000);
        let ran = world.ran.iter().filter(|(_, firing)| firing.planned.0 == last);
        assert_eq!(ran.count(), 2, "once for each timer");
    }
}

#[test]
fn the_notes_are_recorded_before_a_stop_and_when_an_older_node_appears() {
    let changes: [fn(&mut Timers, &mut Vec<Output>); 2] = [
        |timers, out| timers.record_notes(Time::ZERO, out),
        |timers, _| timers.handle_versions([older_node(true)]),
    ];
    for change in changes {
        let mut world = World::with_notes(1, 1, true);
        world.run(20 * EVERY + 10_000);
        let mut out = Vec::new();
        change(world.machines[0].timers.as_mut().unwrap(), &mut out);
        world.perform(0, out);
        world.run(TICK);
        assert_eq!(world.recorded().1.planned.0, BEGINNING + 20 * EVERY);
    }
}

#[test]
fn a_node_that_is_restored_from_a_backup_does_not_repeat_its_last_run() {
    for restored in 0..2 {
        let mut world = World::new(2, 1);
        world.run(2 * EVERY + 10_000);
        let backup = world.machines[restored].disk.clone();
        world.run(2 * EVERY);

        world.crash(restored);
        world.machines[restored].disk = backup;
        world.start(restored);
        world.run(2 * EVERY);
        assert_eq!(world.counts("each-side", 4 * EVERY, 7 * EVERY), [1; 3], "node {restored}");
    }
}
