//! An office and its shops on a faultless network, whose nodes don't always get the processor.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use wattle_mesh_core::membership::NodeStatus;
use wattle_mesh_core::time::Time;
use wattle_sim::SimulatedMesh;
use wattle_sim::simulated_mesh::event::SimEvent;
use wattle_sim::simulated_mesh::nodes::NodeSet;

use crate::common::*;
use crate::fallback::{failures, mesh_of, serve_at, start_all};

const CELLS: [&str; 9] = ["hq", "hq", "hq", "a", "a", "b", "b", "c", "c"];
const OFFICE: Range<usize> = 0..3;
const SHOPS: Range<usize> = 3..9;
const STEP: Duration = Duration::from_millis(10);

/// The reactions of all nodes.
#[derive(Debug, Default, PartialEq, Eq)]
struct Churn {
    suspicions: usize,
    connections: usize,
    switches: usize,
}

fn chain(seed: u64) -> SimulatedMesh {
    let mut mesh = mesh_of(seed, &CELLS);
    SHOPS.step_by(2).for_each(|till| mesh.hide(NodeSet::of([till, till + 1])));
    start_all(&mut mesh);
    mesh.run_for(90 * SECOND);
    mesh.take_seen();
    mesh
}

/// Runs a component on a node of the office, and returns a till without a connection to it, and that node.
fn serve_apart(mesh: &mut SimulatedMesh) -> (usize, usize) {
    let is_apart = |(till, office): &(usize, usize)| !mesh.is_linked(*till, *office);
    let mut pairs = SHOPS.flat_map(|till| OFFICE.map(move |office| (till, office)));
    let (till, office) = pairs.find(is_apart).unwrap();
    serve_at(mesh, office);
    (till, office)
}

fn suspicions(mesh: &mut SimulatedMesh) -> usize {
    let is_doubt = |to| matches!(to, NodeStatus::Suspect | NodeStatus::Unreachable);
    let seen = mesh.take_seen();
    seen.iter()
        .filter(|one| matches!(one.what, SimEvent::Stands { to, .. } if is_doubt(to)))
        .count()
}

/// Pauses each of `nodes` again and again for a minute, each time for some of `millis`.
fn starve(mesh: &mut SimulatedMesh, nodes: Range<usize>, millis: Range<u32>) -> Churn {
    let mut next_pause: BTreeMap<usize, Time> = nodes.map(|node| (node, mesh.now())).collect();
    let mut connections = BTreeSet::new();
    let mut transports = BTreeMap::new();
    let mut at_first = None;
    let mut switches = 0;

    let end = mesh.now().plus(60 * SECOND);
    while mesh.now() < end.plus(15 * SECOND) {
        for number in 0..mesh.len() {
            let node = mesh.mesh_state(number).unwrap();
            for peer in node.peers() {
                connections.extend(node.connections_to(peer));
                let transport = node.transport(peer);
                let before = transports.insert((number, peer), transport);
                switches += usize::from(before.is_some_and(|before| before != transport));
            }
        }
        at_first.get_or_insert(connections.len());

        for (node, next) in &mut next_pause {
            if *next <= mesh.now() && mesh.now() < end {
                let pause = mesh.rng().random_range(millis.clone()) * MILLI;
                mesh.pause(*node, pause);
                *next = mesh.now().plus(pause + 300 * MILLI);
            }
        }
        mesh.run_for(STEP);
    }

    let connections = connections.len() - at_first.unwrap();
    Churn { suspicions: suspicions(mesh), connections, switches }
}

#[test]
fn nodes_that_all_lack_the_processor_keep_their_connections_and_recover() {
    for seed in 0..2 {
        let mut mesh = chain(seed);
        let churn = starve(&mut mesh, 0..CELLS.len(), 500..4000);
        println!("all, seed {seed}: {churn:?}");
        assert_eq!(churn, Churn::default(), "seed {seed}");

        // A ping that a pause has held up counts as a long round trip, until the next one.
        mesh.run_for(60 * SECOND);
        mesh.kill(1);
        let is_noticed = |mesh: &mut SimulatedMesh| mesh.status(0, 1) == Some(NodeStatus::Suspect);
        assert!(mesh.wait_for(STEP, 4500 * MILLI, is_noticed).is_some(), "seed {seed}");
    }
}

#[test]
fn punctual_shops_do_not_take_a_busy_office_for_blocked_udp() {
    for seed in 0..2 {
        let churn = starve(&mut chain(seed), OFFICE, 500..1800);
        println!("office, seed {seed}: {churn:?}");
        assert!(churn.switches == 0 && churn.connections <= 12, "seed {seed}: {churn:?}");
    }
}

#[test]
fn punctual_shops_wait_for_an_office_that_has_announced_its_lateness() {
    for seed in 0..2 {
        let mut mesh = chain(seed);
        OFFICE.for_each(|node| mesh.pause(node, 1600 * MILLI));
        mesh.run_for(2 * SECOND);

        let churn = starve(&mut mesh, OFFICE, 2000..4000);
        println!("late office, seed {seed}: {churn:?}");
        assert_eq!(churn, Churn::default(), "seed {seed}");
    }
}

#[test]
fn no_node_is_suspected_because_an_idle_connection_was_closed() {
    let mut mesh = chain(1);
    let (till, office) = serve_apart(&mut mesh);

    for _ in 0..2 {
        assert_eq!(failures(&mut mesh, till, 2), 0);
        assert!(mesh.is_linked(till, office));
        mesh.run_for(90 * SECOND);
        assert!(!mesh.is_linked(till, office));
        assert_eq!(suspicions(&mut mesh), 0);
    }
}

#[test]
fn a_till_whose_calls_go_through_the_bridges_is_slow_to_dial_over_tcp() {
    let mut mesh = chain(1);
    let (till, office) = serve_apart(&mut mesh);
    mesh.block_udp(NodeSet::of([till]), NodeSet::of([office]));

    assert_eq!(failures(&mut mesh, till, 1), 0);
    assert!(!mesh.is_linked(till, office));
    assert_eq!(failures(&mut mesh, till, 2), 0);
    assert!(mesh.is_linked(till, office));
}
