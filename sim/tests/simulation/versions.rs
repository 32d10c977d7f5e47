//! Tests of a mesh in which some nodes are limited to the wire version of Wattle 0.1.

use std::time::Duration;

use wattle_contracts::record::{ConfigRecord, Open, RecordBody, RecordKey};
use wattle_contracts::wire;
use wattle_sim::Settings;
use wattle_sim::simulated_mesh::event::SimEvent;
use wattle_sim::simulated_mesh::fabric::Quality;
use wattle_sim::simulated_mesh::nodes::NodeSet;
use wattle_sim::simulated_mesh::{NodePlan, SimulatedMesh};

/// Odd-numbered nodes are old. The last one joins late.
const NODES: usize = 7;
const OLD: [usize; 3] = [1, 3, 5];
const LATE: usize = 6;

fn mesh() -> SimulatedMesh {
    let plan = |n: usize| NodePlan {
        name: format!("n{n}"),
        join: vec![0],
        reads: (OLD.contains(&n) || n == LATE).then_some(wire::VERSION),
        ..NodePlan::default()
    };
    let plans: Vec<NodePlan> = (0..NODES).map(plan).collect();
    let mut mesh = SimulatedMesh::new(3, &plans, Quality::default(), Settings::default());
    (0..LATE).for_each(|n| mesh.start(n));
    run(&mut mesh, 20);
    mesh
}

fn run(mesh: &mut SimulatedMesh, seconds: u64) {
    mesh.run_until(mesh.now().plus(Duration::from_secs(seconds)));
}

fn holders(mesh: &SimulatedMesh, key: &RecordKey) -> usize {
    (0..mesh.len()).filter(|n| mesh.record(*n, key).is_some()).count()
}

/// Declares a record of a kind unknown to Wattle 0.1. Returns the reason if it is refused.
fn declare_newer(mesh: &mut SimulatedMesh, node: usize, key: &RecordKey) -> Option<String> {
    mesh.take_seen();
    let open = Open { kind: "rollout".parse().unwrap(), also: Vec::new(), bytes: b"{}".into() };
    assert!(mesh.edit(node, key.clone(), RecordBody::Open(Box::new(open))));
    run(mesh, 5);
    mesh.take_seen().into_iter().find_map(|events| match events.what {
        SimEvent::EditRefused { why, .. } => Some(why),
        _ => None,
    })
}

#[test]
fn what_an_old_node_can_not_read_is_refused_until_the_last_one_is_upgraded() {
    let mut mesh = mesh();
    let newer: RecordKey = "other/rollout/mesh/latest/shop".parse().unwrap();
    let why = declare_newer(&mut mesh, 0, &newer).unwrap();
    for old in OLD {
        assert!(why.contains(&mesh.id_of(old).unwrap().short()), "{why}");
    }

    // Records that all can read are accepted on both sides of a partition between old and new nodes, and
    // converge afterwards.
    let cut = [NodeSet::of(OLD), NodeSet::of([0, 2, 4])];
    let [old, new] = cut.clone();
    let blocks = [mesh.block(old.clone(), new.clone()), mesh.block(new, old)];
    run(&mut mesh, 30);
    let keys = ["a/b/old", "a/b/new"].map(|key| RecordKey::Config(key.parse().unwrap()));
    for (node, key) in [1, 0].into_iter().zip(&keys) {
        let value = RecordBody::Config(ConfigRecord { value: "x".into() });
        assert!(mesh.edit(node, key.clone(), value));
    }
    run(&mut mesh, 5);
    assert_eq!(keys.each_ref().map(|key| holders(&mesh, key)), [3, 3]);
    // A silent node does not count as upgraded.
    assert!(declare_newer(&mut mesh, 0, &newer).is_some());
    blocks.into_iter().for_each(|block| mesh.undo(block));
    run(&mut mesh, 60);
    assert_eq!(keys.each_ref().map(|key| holders(&mesh, key)), [6, 6]);

    for old in OLD {
        // A restarted node remembers the versions that its peers announced.
        assert!(declare_newer(&mut mesh, 0, &newer).is_some(), "{old} is still old");
        mesh.leave(old);
        mesh.upgrade(old);
        run(&mut mesh, 5);
        mesh.start(old);
        run(&mut mesh, 20);
    }
    assert_eq!(declare_newer(&mut mesh, 1, &newer), None);
    assert_eq!(holders(&mesh, &newer), 6);

    // A node with the old version can no longer join.
    mesh.start(LATE);
    run(&mut mesh, 60);
    assert_eq!((holders(&mesh, &newer), mesh.membership_view(LATE).1), (6, 1));
}
