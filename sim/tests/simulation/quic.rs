//! Tests of real QUIC in virtual time: runs are deterministic, and have the same outcome as with pipes.

use std::time::Duration;

use wattle_contracts::id::Digest;
use wattle_mesh_core::membership::NodeStatus;
use wattle_sim::simulated_mesh::event::SimEvent;
use wattle_sim::simulated_mesh::fabric::Quality;
use wattle_sim::simulated_mesh::nodes::NodeSet;
use wattle_sim::simulated_mesh::{NodePlan, SimulatedMesh};
use wattle_sim::{Fidelity, Options, Scenario, Settings, run};

fn mesh(seed: u64, nodes: usize, loss_ppm: u32) -> SimulatedMesh {
    let plan = |n: usize| NodePlan { name: format!("n{n}"), join: vec![0], ..NodePlan::default() };
    let plans: Vec<NodePlan> = (0..nodes).map(plan).collect();
    let settings = Settings { fidelity: Fidelity::Quic, ..Settings::default() };
    let quality = Quality { loss_ppm, ..Quality::default() };
    let mut mesh = SimulatedMesh::new(seed, &plans, quality, settings);
    (0..nodes).for_each(|n| mesh.start(n));
    mesh
}

fn pass(mesh: &mut SimulatedMesh, seconds: u64) {
    let end = mesh.now().plus(Duration::from_secs(seconds));
    mesh.run_until(end);
}

/// Twenty nodes, 1 % of all datagrams lost, a partition, a kill and a restart.
fn eventful(seed: u64) -> (Digest, u64) {
    let mut mesh = mesh(seed, 20, 10_000);
    pass(&mut mesh, 10);
    assert!((0..20).all(|n| mesh.membership_view(n).0 == 20));
    let sides = (NodeSet::of(0..5), NodeSet::of(5..20));
    let cuts = [mesh.block(sides.0.clone(), sides.1.clone()), mesh.block(sides.1, sides.0)];
    mesh.kill(7);
    pass(&mut mesh, 12);
    cuts.into_iter().for_each(|cut| mesh.undo(cut));
    mesh.start(7);
    pass(&mut mesh, 25);
    assert!((0..20).all(|n| mesh.membership_view(n) == (20, 20)));
    (mesh.trace(), mesh.events())
}

#[test]
fn the_same_seed_is_the_same_run_though_the_keys_of_connections_are_others() {
    let one = eventful(3);
    let other = std::thread::spawn(|| eventful(3)).join().unwrap();
    assert_eq!(one, other);
}

#[test]
fn a_one_way_partition_ends_connections_on_both_sides_by_idle_timeout() {
    let mut mesh = mesh(1, 3, 0);
    pass(&mut mesh, 15);
    mesh.take_seen();
    let cut = mesh.now();
    let block = mesh.block(NodeSet::of([0]), NodeSet::of([1, 2]));
    pass(&mut mesh, 30);
    let ids: Vec<_> = mesh.ids().collect();
    let seen = mesh.take_seen();
    for (node, peer) in [(0, 1), (0, 2), (1, 0), (2, 0)] {
        let unlinked = seen.iter().find(|events| {
            events.node == node && matches!(events.what, SimEvent::Unlinked(of) if of == ids[peer])
        });
        let after = unlinked.unwrap_or_else(|| panic!("{node} is linked to {peer}")).at.since(cut);
        // One side times out 5 s after its last packet. The other still receives, and gets its close.
        assert!(after >= Duration::from_secs(3), "{node} {peer} {after:?}");
        assert!(after <= Duration::from_secs(25), "{node} {peer} {after:?}");
    }
    assert_ne!(mesh.status(1, 0), Some(NodeStatus::Left));
    assert!(
        !seen
            .iter()
            .any(|h| matches!(h.what, SimEvent::Unlinked(of) if h.node == 1 && of == ids[2]))
    );
    mesh.undo(block);
    pass(&mut mesh, 40);
    assert!((0..3).all(|n| mesh.membership_view(n) == (3, 3)));
}

#[test]
fn a_node_that_leaves_is_heard_and_one_that_was_killed_is_missed() {
    let mut mesh = mesh(2, 4, 0);
    pass(&mut mesh, 15);
    mesh.leave(3);
    mesh.kill(2);
    pass(&mut mesh, 30);
    assert_eq!(mesh.status(0, 3), Some(NodeStatus::Left));
    assert_ne!(mesh.status(0, 2), Some(NodeStatus::Alive));
}

const SCENARIO: &str = r#"
name = "a cut, by pipes and by QUIC"
run = "4min"
[mesh]
links = { latency = "5ms", jitter = "5ms", loss = "0.5%" }
[[nodes]]
group = "east"
count = 4
labels = { site = "east" }
[[nodes]]
group = "west"
count = 4
labels = { site = "west" }
nat = true
[[link]]
between = ["east", "west"]
latency = "40ms"
bandwidth = "1MB/s"
[[app]]
manifest = "apps/shop.toml"
on = "east"
[[publish]]
on = "east"
subject = "orders.placed"
every = "5s"
[[edit]]
every = "4s"
keys = 20
[[fault]]
at = "60s"
for = "40s"
cut = "east"
[[fault]]
at = "110s"
for = "5s"
crash = "west/0"
"#;

#[test]
fn a_scenario_has_the_same_outcome_over_pipes_and_quic() {
    let app = include_str!("../../scenarios/apps/shop.toml");
    let read = |_: &str| Ok(("shop.toml".into(), app.to_owned()));
    let scenario = Scenario::parse("both.toml", SCENARIO, &read).unwrap();
    let go = |fidelity| run(&scenario, &Options { fidelity, ..Options::default() }, |_| {});
    let (pipes, quic) = (go(Fidelity::Pipes), go(Fidelity::Quic));
    assert_ne!(pipes.trace, quic.trace);
    let found = |outcome: &wattle_sim::RunOutcome| {
        let all = outcome.verdicts.iter();
        all.map(|v| (v.oracle, v.checked > 0, v.breaches.len())).collect::<Vec<_>>()
    };
    assert_eq!(found(&pipes), found(&quic), "{:#?}", quic.verdicts);
    assert!(quic.verdicts.iter().all(|verdict| verdict.breaches.is_empty()));
    assert_eq!(quic.trace, go(Fidelity::Quic).trace);
}
