//! Replica counts that follow the load.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use wattle_contracts::id::{ComponentId, Digest, Labels, NodeId, PublisherKey};
use wattle_contracts::record::{App, ComponentSpec, FromNode, LimitSpec, ReplicaRange};
use wattle_mesh_core::placement::Candidate;
use wattle_mesh_core::scaling::*;
use wattle_mesh_core::time::Time;

/// Much shorter than usual: the runs have seconds.
const COOLDOWN: Duration = Duration::from_secs(20);

fn at(seconds: u64) -> Time {
    Time::since_start(Duration::from_secs(seconds))
}

fn web() -> ComponentId {
    "shop/web".parse().unwrap()
}

fn node(number: usize) -> NodeId {
    NodeId::from_bytes([u8::try_from(number).unwrap(); 32])
}

fn app(min: u32, max: u32) -> App {
    let cooldown_millis = u64::try_from(COOLDOWN.as_millis()).unwrap();
    let range = ReplicaRange { cooldown_millis, ..ReplicaRange::new(min, max) };
    let spec = ComponentSpec {
        digest: Digest::of(b""),
        publisher: PublisherKey::from_bytes([0; 32]),
        size: 0,
        exports: Vec::new(),
        imports: Vec::new(),
        replicas: range.fixed(),
        on: Default::default(),
        config: BTreeMap::new(),
        limits: LimitSpec::default(),
        adapters: Vec::new(),
        from_node: FromNode::default(),
        range: Some(range),
        spread: None,
        service: false,
        per: None,
    };
    let mut app = App::new("shop".parse().unwrap());
    app.components.insert("web".parse().unwrap(), spec);
    app
}

/// The replica count that a node computes from these reports, one for each live node.
fn update(scaling: &mut Scaling, now: Time, app: &App, reports: &[ReplicaReport]) -> u32 {
    let labels = Labels::new();
    let nodes: Vec<Candidate<'_>> =
        (0..reports.len()).map(|at| Candidate { node: node(at), labels: &labels }).collect();
    let report = |_: &ComponentId, of: NodeId| {
        reports[nodes.iter().position(|candidate| candidate.node == of).unwrap()]
    };
    scaling.update(now, std::iter::once(app), &nodes, report);
    scaling.replicas(&web(), &app.components[&web().name])
}

fn busy(percent: u32) -> ReplicaReport {
    ReplicaReport { is_running: percent > 0, is_failing: false, busy_percent: Some(percent) }
}

proptest! {
    /// Nodes hear of the load late, some of them join late, and parts of the mesh don't hear of
    /// each other for a while.
    #[test]
    fn numbers_stay_in_their_range_and_end_where_all_nodes_agree(
        seed in any::<u64>(), count in 1..8usize, min in 0..4u32, more in 1..6u32, steady in 0..600u32,
    ) {
        let mut random = SmallRng::seed_from_u64(seed);
        let app = app(min, min + more);
        let mut nodes: Vec<Scaling> = vec![Scaling::default(); count];
        let mut heard = vec![vec![ReplicaReport::default(); count]; count];
        for second in 0..120 {
            let side = random.random_range(0..=count);
            for me in 0..count {
                // It is partitioned from the others, or hears of one of them.
                let of = random.random_range(0..count);
                heard[me][of] = busy(random.random_range(0..200));
                let hears = |of: &usize| (*of < side) == (me < side);
                let alive: Vec<ReplicaReport> = (0..count).filter(hears).map(|of| heard[me][of]).collect();
                if random.random_bool(0.7) {
                    let number = update(&mut nodes[me], at(second), &app, &alive);
                    prop_assert!((min..=min + more).contains(&number), "{number}");
                }
            }
        }
        // From now on the load is the same, and everybody hears of it.
        let share = steady / u32::try_from(count).unwrap();
        let reports = vec![busy(share); count];
        let numbers = |nodes: &mut [Scaling], second: u64| -> Vec<u32> {
            nodes.iter_mut().map(|node| update(node, at(second), &app, &reports)).collect()
        };
        for second in 120..=120 + 2 * COOLDOWN.as_secs() + 2 {
            numbers(&mut nodes, second);
        }
        let load = share * u32::try_from(count).unwrap();
        let expected = load.div_ceil(70).clamp(min, min + more);
        let expected = expected.min(u32::try_from(count).unwrap().max(min));
        prop_assert_eq!(numbers(&mut nodes, 300), vec![expected; count]);
        prop_assert_eq!(numbers(&mut nodes, 3000), vec![expected; count]);
    }
}

#[test]
fn more_replicas_are_started_at_once_and_fewer_run_after_the_cooldown() {
    let (app, mut scaling) = (app(1, 8), Scaling::default());
    let mut number = |second, percents: &[u32]| {
        let reports: Vec<ReplicaReport> = percents.iter().map(|percent| busy(*percent)).collect();
        let number = update(&mut scaling, at(second), &app, &reports);
        (number, scaling.next_update())
    };
    assert_eq!(number(0, &[60, 0, 0, 0]), (1, None));
    assert_eq!(number(1, &[80, 0, 0, 0]), (2, None));
    assert_eq!(number(2, &[100, 100, 10, 0]), (3, None));
    // A load that comes again within the cooldown has stopped nothing.
    assert_eq!(number(10, &[10, 10, 10, 0]), (3, Some(at(30))));
    assert_eq!(number(29, &[50, 50, 60, 0]), (3, None));
    assert_eq!(number(40, &[10, 10, 10, 0]), (3, Some(at(60))));
    // A load that partly returns keeps the replicas that it needed.
    assert_eq!(number(50, &[40, 50, 10, 0]), (3, Some(at(60))));
    assert_eq!(number(60, &[10, 10, 10, 0]), (2, Some(at(80))));
    assert_eq!(number(80, &[10, 10, 0, 0]), (1, None));
}

#[test]
fn a_component_that_nobody_calls_runs_nowhere_until_a_call_waits_for_it() {
    let (app, mut scaling) = (app(0, 8), Scaling::default());
    let waits = ReplicaReport { is_running: false, ..busy(1) };
    assert_eq!(update(&mut scaling, at(0), &app, &[busy(0), busy(0)]), 0);
    assert_eq!(update(&mut scaling, at(1), &app, &[busy(0), waits]), 1);
    assert_eq!(update(&mut scaling, at(2), &app, &[busy(0), busy(0)]), 1);
    assert_eq!(update(&mut scaling, at(22), &app, &[busy(0), busy(0)]), 0);
}

#[test]
fn a_component_that_fails_to_start_does_not_scale_to_zero() {
    let (app, mut scaling) = (app(0, 8), Scaling::default());
    let failing = ReplicaReport { is_failing: true, ..busy(0) };
    assert_eq!(update(&mut scaling, at(0), &app, &[busy(0), failing]), 1);
    assert_eq!(update(&mut scaling, at(100), &app, &[busy(0), failing]), 1);
    assert_eq!(update(&mut scaling, at(101), &app, &[busy(0), busy(0)]), 1);
    assert_eq!(update(&mut scaling, at(122), &app, &[busy(0), busy(0)]), 0);
}

#[test]
fn a_newly_declared_component_runs_once_even_without_calls() {
    let (mut app, mut scaling) = (app(0, 8), Scaling::default());
    let idle = [busy(0), busy(0)];
    scaling.update(at(0), std::iter::empty(), &[], |_, _| ReplicaReport::default());
    assert_eq!(update(&mut scaling, at(1), &app, &idle), 1);
    assert_eq!(update(&mut scaling, at(2), &app, &idle), 1);
    assert_eq!(update(&mut scaling, at(22), &app, &idle), 0);
    app.components.values_mut().for_each(|spec| spec.digest = Digest::of(b"new"));
    assert_eq!(update(&mut scaling, at(23), &app, &idle), 1);
}

#[test]
fn a_joining_node_keeps_running_replicas_and_assumes_silent_ones_are_at_target_load() {
    let (app, mut scaling) = (app(1, 8), Scaling::default());
    assert_eq!(update(&mut scaling, at(0), &app, &[busy(10), busy(10), busy(10), busy(0)]), 3);
    // Of other cells it is only known what runs there.
    let silent = ReplicaReport { busy_percent: None, ..busy(1) };
    let mut scaling = Scaling::default();
    assert_eq!(update(&mut scaling, at(0), &app, &[busy(60), silent, silent, busy(0)]), 3);
    assert_eq!(update(&mut scaling, at(1), &app, &[busy(90), silent, silent, busy(0)]), 4);
}

#[test]
fn missing_replicas_are_started_only_up_to_the_minimum_of_the_range() {
    let mut scaling = Scaling::default();
    assert_eq!(update(&mut scaling, at(0), &app(1, 8), &[busy(300), busy(300)]), 2);
    assert_eq!(update(&mut scaling, at(0), &app(3, 8), &[busy(300), busy(300)]), 3);
}
