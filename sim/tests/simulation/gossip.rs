//! Tests of chitchat in virtual time: runs are deterministic, statements spread, and silent nodes are detected.

use std::time::Duration;

use wattle_contracts::id::Digest;
use wattle_mesh_core::membership::NodeStatus;
use wattle_sim::simulated_mesh::fabric::Quality;
use wattle_sim::simulated_mesh::nodes::NodeSet;
use wattle_sim::simulated_mesh::{NodePlan, SimulatedMesh};
use wattle_sim::{GossipBy, Scenario, Settings};

fn mesh(seed: u64, nodes: usize, gossip_by: GossipBy) -> SimulatedMesh {
    let plan = |n: usize| NodePlan { name: format!("n{n}"), join: vec![0], ..NodePlan::default() };
    let plans: Vec<NodePlan> = (0..nodes).map(plan).collect();
    let settings = Settings { gossip_by, ..Settings::default() };
    let quality = Quality { loss_ppm: 5_000, ..Quality::default() };
    let mut mesh = SimulatedMesh::new(seed, &plans, quality, settings);
    (0..nodes).for_each(|n| mesh.start(n));
    mesh
}

fn run(mesh: &mut SimulatedMesh, seconds: u64) {
    let end = mesh.now().plus(Duration::from_secs(seconds));
    mesh.run_until(end);
}

/// A partition, a kill, a wrong clock and a restart.
fn eventful(seed: u64) -> (Digest, u64) {
    let mut mesh = mesh(seed, 12, GossipBy::Chitchat);
    run(&mut mesh, 15);
    let sides = (NodeSet::of([0, 1, 2]), NodeSet::of(3..12));
    let cuts = [mesh.block(sides.0.clone(), sides.1.clone()), mesh.block(sides.1, sides.0)];
    mesh.set_clock(4, 30_000, 200);
    run(&mut mesh, 20);
    mesh.kill(7);
    cuts.into_iter().for_each(|cut| mesh.undo(cut));
    run(&mut mesh, 20);
    mesh.start(7);
    run(&mut mesh, 20);
    assert!(mesh.traffic().gossip > 0);
    (mesh.trace(), mesh.events())
}

#[test]
fn the_same_seed_is_the_same_run() {
    let one = eventful(3);
    // On another thread, where hash maps and `rand` have different seeds.
    let other = std::thread::spawn(|| eventful(3)).join().unwrap();
    assert_eq!(one, other);
    assert_ne!(one, eventful(4));
}

#[test]
fn the_same_seed_is_the_same_run_where_not_everything_fits_into_a_message() {
    let go = || {
        let mut mesh = mesh(5, 60, GossipBy::Chitchat);
        run(&mut mesh, 12);
        mesh.trace()
    };
    assert_eq!(go(), go());
}

#[test]
fn every_node_receives_all_statements_and_detects_silent_nodes() {
    for gossip_by in [GossipBy::Chitchat, GossipBy::StandIn] {
        let mut mesh = mesh(1, 20, gossip_by);
        run(&mut mesh, 20);
        assert!((0..20).all(|n| mesh.membership_view(n) == (20, 20)), "{gossip_by:?}");
        mesh.kill(19);
        run(&mut mesh, 30);
        assert!((0..19).all(|n| mesh.status(n, 19) != Some(NodeStatus::Alive)), "{gossip_by:?}");
        mesh.start(19);
        run(&mut mesh, 15);
        assert!((0..20).all(|n| mesh.membership_view(n) == (20, 20)), "{gossip_by:?}");
    }
}

/// Digests omit a dead node after some minutes, but a restarted node counts those from its own start. It used
/// to send everything it knew about the dead in each exchange with peers that omitted them. With five of nine
/// nodes restarted, one node sent 105 kB/s. (`rolling-restart.toml --seed 100011 --swarm --keep 4,5,6`.)
#[test]
fn a_restarted_node_sends_dead_nodes_only_to_peers_that_list_them() {
    let mut mesh = mesh(1, 12, GossipBy::Chitchat);
    let sends = |mesh: &mut SimulatedMesh| {
        let before = mesh.bytes_of(11);
        run(mesh, 60);
        mesh.bytes_of(11) - before
    };
    run(&mut mesh, 60);
    let all_there = sends(&mut mesh);
    (1..8).for_each(|n| mesh.kill(n));
    run(&mut mesh, 100);
    mesh.kill(11);
    mesh.start(11);
    run(&mut mesh, 60);
    let few_there = sends(&mut mesh);
    // It still lists the dead nodes to a few peers.
    assert!(
        few_there < 2 * all_there,
        "{few_there} bytes in a minute; {all_there} with all others"
    );
}

#[test]
fn a_scenario_selects_the_gossip_implementation() {
    let by = |nodes: usize, key: &str| {
        let text = format!(
            "name = \"x\"\nrun = \"1h\"\n[mesh]\n{key}\n[[nodes]]\ngroup = \"n\"\ncount = {nodes}\n"
        );
        let scenario = Scenario::parse("x.toml", &text, &|name| Err(name.into()));
        scenario.map(|scenario| (scenario.gossip, scenario.gossip_by))
    };
    assert_eq!(by(100, "").unwrap(), (true, GossipBy::Chitchat));
    assert_eq!(by(101, "").unwrap(), (true, GossipBy::StandIn));
    assert_eq!(by(101, "gossip = \"chitchat\"").unwrap(), (true, GossipBy::Chitchat));
    assert_eq!(by(5, "gossip = \"stand-in\"").unwrap(), (true, GossipBy::StandIn));
    assert!(!by(5, "gossip = \"off\"").unwrap().0);
    assert!(!by(200, "known-peers = 12").unwrap().0);
    assert!(by(5, "gossip = \"loud\"").is_err());
}
