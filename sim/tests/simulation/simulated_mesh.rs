//! A mesh with every state machine of its nodes.

use std::time::Duration;

use wattle_contracts::id::{ComponentId, Digest, PublisherKey};
use wattle_contracts::record::{
    App, ComponentSpec, ConfigRecord, LimitSpec, RecordBody, RecordKey, ReplicaRange,
};
use wattle_mesh_core::membership::NodeStatus;
use wattle_sim::simulated_mesh::event::SimEvent;
use wattle_sim::simulated_mesh::fabric::Quality;
use wattle_sim::simulated_mesh::nodes::NodeSet;
use wattle_sim::simulated_mesh::{CallPlan, NodePlan, SimulatedMesh};
use wattle_sim::{Behaviour, Settings};

fn mesh(seed: u64, nodes: usize) -> SimulatedMesh {
    mesh_with(seed, nodes, Settings::default())
}

fn mesh_with(seed: u64, nodes: usize, settings: Settings) -> SimulatedMesh {
    let plan = |n: usize| NodePlan { name: format!("n{n}"), join: vec![0], ..NodePlan::default() };
    let plans: Vec<NodePlan> = (0..nodes).map(plan).collect();
    let mut mesh = SimulatedMesh::new(seed, &plans, Quality::default(), settings);
    (0..nodes).for_each(|n| mesh.start(n));
    run(&mut mesh, 20);
    mesh
}

fn run(mesh: &mut SimulatedMesh, seconds: u64) {
    let end = mesh.now().plus(Duration::from_secs(seconds));
    mesh.run_until(end);
}

fn key(name: &str) -> RecordKey {
    RecordKey::Config(format!("a/b/{name}").parse().unwrap())
}

fn set(mesh: &mut SimulatedMesh, node: usize, name: &str) -> bool {
    mesh.edit(node, key(name), RecordBody::Config(ConfigRecord { value: "x".into() }))
}

fn holders(mesh: &SimulatedMesh, name: &str) -> Vec<usize> {
    (0..mesh.len()).filter(|n| mesh.record(*n, &key(name)).is_some()).collect()
}

#[test]
fn nodes_find_each_other_and_a_record_put_on_one_reaches_all() {
    let mut mesh = mesh(1, 12);
    assert!((0..12).all(|n| mesh.membership_view(n) == (12, 12)));
    assert!(set(&mut mesh, 5, "k"));
    run(&mut mesh, 3);
    assert_eq!(holders(&mesh, "k").len(), 12);
}

#[test]
fn a_partition_is_detected_on_both_sides_and_forgotten_when_it_heals() {
    let mut mesh = mesh(2, 6);
    let sides = (NodeSet::of([0, 1]), NodeSet::of([2, 3, 4, 5]));
    let cuts = [mesh.block(sides.0.clone(), sides.1.clone()), mesh.block(sides.1, sides.0)];
    run(&mut mesh, 40);
    assert_eq!(mesh.status(0, 3), Some(NodeStatus::Unreachable));
    assert_eq!(mesh.status(3, 0), Some(NodeStatus::Unreachable));
    assert_eq!(mesh.status(0, 1), Some(NodeStatus::Alive));
    assert!(set(&mut mesh, 0, "here") && set(&mut mesh, 5, "there"));
    run(&mut mesh, 5);
    assert_eq!((holders(&mesh, "here"), holders(&mesh, "there")), (vec![0, 1], vec![2, 3, 4, 5]));
    cuts.into_iter().for_each(|cut| mesh.undo(cut));
    run(&mut mesh, 40);
    assert!((0..6).all(|n| mesh.membership_view(n) == (6, 6)));
    assert_eq!((holders(&mesh, "here").len(), holders(&mesh, "there").len()), (6, 6));
}

#[test]
fn a_one_way_partition_is_distinguished_from_a_dead_node() {
    let mut mesh = mesh(3, 4);
    mesh.block(NodeSet::of([0]), NodeSet::of([1]));
    run(&mut mesh, 60);
    // Both are reached through the others.
    assert_eq!(mesh.status(0, 1), Some(NodeStatus::Alive));
    assert_eq!(mesh.status(1, 0), Some(NodeStatus::Alive));
    mesh.kill(3);
    run(&mut mesh, 60);
    assert_eq!(mesh.status(0, 3), Some(NodeStatus::Unreachable));
}

#[test]
fn acknowledged_records_survive_a_crash() {
    let mut mesh = mesh(4, 3);
    (0..3).for_each(|n| mesh.set_disk_time(n, Duration::from_millis(300)));
    for round in 0..30 {
        set(&mut mesh, 0, &format!("k{round}"));
        let moment = Duration::from_millis(40 * round);
        let end = mesh.now().plus(moment);
        mesh.run_until(end);
        mesh.kill(0);
        let seen = mesh.take_seen();
        let acknowledged = seen.iter().filter_map(|event| match &event.what {
            SimEvent::Acknowledged { key, .. } => Some(key.clone()),
            _ => None,
        });
        let acknowledged: Vec<RecordKey> = acknowledged.collect();
        mesh.start(0);
        assert!(acknowledged.iter().all(|key| mesh.record(0, key).is_some()), "round {round}");
    }
}

#[test]
fn a_node_takes_changes_at_once_after_its_clock_was_set_back() {
    let mut mesh = mesh(5, 3);
    assert!(set(&mut mesh, 1, "before"));
    run(&mut mesh, 2);
    mesh.set_clock(1, -600_000, 0);
    mesh.take_seen();
    assert!(set(&mut mesh, 1, "meanwhile"));
    let is_refused = |event: &SimEvent| matches!(event, SimEvent::EditRefused { .. });
    assert!(!mesh.take_seen().iter().any(|event| is_refused(&event.what)));
    run(&mut mesh, 5);
    assert_eq!(holders(&mesh, "meanwhile").len(), 3);
    run(&mut mesh, 900);
    assert!(set(&mut mesh, 1, "after"));
    run(&mut mesh, 5);
    assert_eq!(holders(&mesh, "after").len(), 3);
}

#[test]
fn a_node_whose_clock_was_set_back_continues_after_the_latest_timestamp_seen() {
    let mut mesh = mesh(5, 3);
    assert!(set(&mut mesh, 0, "before"));
    run(&mut mesh, 2);
    mesh.set_clock(1, -600_000, 0);
    assert!(set(&mut mesh, 1, "before") && set(&mut mesh, 1, "meanwhile"));
    run(&mut mesh, 5);
    assert_eq!(holders(&mesh, "meanwhile").len(), 3);
    let version = |n| mesh.record(n, &key("before")).unwrap().version;
    assert!((0..3).all(|n| version(n).writer == mesh.id_of(1).unwrap()));
}

#[test]
fn the_same_seed_is_the_same_run() {
    let trace = |seed| {
        let mut mesh = mesh(seed, 5);
        set(&mut mesh, 2, "k");
        mesh.kill(3);
        run(&mut mesh, 30);
        mesh.trace()
    };
    assert_eq!(trace(6), trace(6));
    assert_ne!(trace(6), trace(7));
}

/// An app with a component that handles one call at a time, on one to four nodes.
fn shop() -> App {
    let range = ReplicaRange { cooldown_millis: 20_000, ..ReplicaRange::new(1, 4) };
    let web = ComponentSpec {
        per: None,
        digest: Digest::of(b"web"),
        publisher: PublisherKey::from_bytes([0; 32]),
        size: 0,
        exports: Vec::new(),
        imports: Vec::new(),
        replicas: range.fixed(),
        on: Default::default(),
        config: Default::default(),
        limits: LimitSpec { concurrency: Some(1), ..LimitSpec::default() },
        adapters: Vec::new(),
        from_node: Default::default(),
        range: Some(range),
        spread: None,
        service: false,
    };
    let mut app = App::new("shop".parse().unwrap());
    app.components.insert("web".parse().unwrap(), web);
    app
}

#[test]
fn replicas_follow_a_growing_load_on_both_sides_of_a_partition_and_go_after_it() {
    let web: ComponentId = "shop/web".parse().unwrap();
    let behaviour = Behaviour { takes: Duration::from_millis(500), fails_ppm: 0 };
    let behaviours = [(web.clone(), behaviour)].into();
    let mut mesh = mesh_with(6, 6, Settings { behaviours, ..Settings::default() });
    let app = shop();
    assert!(mesh.edit(0, RecordKey::App(app.name.clone()), RecordBody::of_app(app)));
    let call = CallPlan {
        from: None,
        to: Some(web.clone()),
        contract: "wattle:any".parse().unwrap(),
        function: "serve".into(),
        bytes: 100,
        arguments: None,
        time: Duration::from_secs(5),
    };
    // Calls from all nodes in turn, at intervals of `apart`.
    let load = |mesh: &mut SimulatedMesh, seconds: u64, apart: Duration| {
        let end = mesh.now().plus(Duration::from_secs(seconds));
        for node in (0..6).cycle() {
            if mesh.now() >= end {
                break;
            }
            mesh.call(node, &call);
            let next = mesh.now().plus(apart);
            mesh.run_until(next);
        }
    };
    let running = |mesh: &SimulatedMesh, nodes: std::ops::Range<usize>| {
        nodes.filter(|node| mesh.running(*node).contains(&web)).count()
    };
    load(&mut mesh, 60, Duration::from_secs(2));
    assert_eq!(running(&mesh, 0..6), 1);
    // Two calls are in progress at any time, which exceeds the target load of two replicas.
    load(&mut mesh, 60, Duration::from_millis(250));
    let count = running(&mesh, 0..6);
    assert!((3..=4).contains(&count), "{count}");
    // Each side has half of them.
    let sides = (NodeSet::of([0, 1, 2]), NodeSet::of([3, 4, 5]));
    let cuts = [mesh.block(sides.0.clone(), sides.1.clone()), mesh.block(sides.1, sides.0)];
    load(&mut mesh, 150, Duration::from_millis(250));
    let counts = (running(&mesh, 0..3), running(&mesh, 3..6));
    assert!((2..=3).contains(&counts.0) && (2..=3).contains(&counts.1), "{counts:?}");
    cuts.into_iter().for_each(|cut| mesh.undo(cut));
    load(&mut mesh, 120, Duration::from_secs(2));
    assert_eq!(running(&mesh, 0..6), 1);
}

#[test]
fn a_call_from_any_node_wakes_a_component_that_runs_nowhere() {
    let web: ComponentId = "shop/web".parse().unwrap();
    let (mut mesh, mut app) = (mesh(7, 3), shop());
    for spec in app.components.values_mut() {
        spec.range = Some(ReplicaRange { cooldown_millis: 5_000, ..ReplicaRange::new(0, 2) });
    }
    assert!(mesh.edit(0, RecordKey::App(app.name.clone()), RecordBody::of_app(app)));
    let call = CallPlan {
        from: None,
        to: Some(web.clone()),
        contract: "wattle:any".parse().unwrap(),
        function: "serve".into(),
        bytes: 100,
        arguments: None,
        time: Duration::from_secs(10),
    };
    for caller in 0..3 {
        run(&mut mesh, 90);
        assert!((0..3).all(|node| mesh.running(node).is_empty()));
        mesh.take_seen();
        assert!(mesh.call(caller, &call));
        run(&mut mesh, 10);
        let is_answer =
            |what: &SimEvent| matches!(what, SimEvent::CallEnded { outcome: Ok(()), .. });
        assert!(mesh.take_seen().iter().any(|one| is_answer(&one.what)), "from node {caller}");
    }
}
