//! Sites that have no UDP, or that no other site can dial.

use std::time::Duration;

use wattle_contracts::id::CellName;
use wattle_mesh_core::line::Transport;
use wattle_mesh_core::membership::NodeStatus;
use wattle_sim::simulated_mesh::event::SimEvent;
use wattle_sim::simulated_mesh::fabric::Quality;
use wattle_sim::simulated_mesh::nodes::NodeSet;
use wattle_sim::simulated_mesh::{CallPlan, NodePlan};
use wattle_sim::{Scenario, Settings, SimulatedMesh};

use crate::common::*;

const STEP: Duration = Duration::from_millis(100);

/// Stopped nodes in these cells, which know the address of the first.
pub(crate) fn mesh_of(seed: u64, cells: &[&str]) -> SimulatedMesh {
    let plan = |(number, cell): (usize, &&str)| NodePlan {
        name: format!("n{number}"),
        labels: [(CellName::LABEL.into(), (*cell).into()), ("n".into(), number.to_string())].into(),
        join: if number == 0 { vec![] } else { vec![0] },
        ..NodePlan::default()
    };
    let plans: Vec<NodePlan> = cells.iter().enumerate().map(plan).collect();
    let links = Quality { latency: 20 * MILLI, ..Quality::default() };
    SimulatedMesh::new(seed, &plans, links, Settings { tcp: true, ..Settings::default() })
}

pub(crate) fn start_all(mesh: &mut SimulatedMesh) {
    (0..mesh.len()).for_each(|number| mesh.start(number));
}

/// Declares a component that runs on one node.
pub(crate) fn serve_at(mesh: &mut SimulatedMesh, number: usize) {
    let app = "app = \"shop\"\n[component.prices]\nwasm = \"p.wasm\"\n";
    let text = "name = \"x\"\nrun = \"1h\"\n[[nodes]]\ngroup = \"n\"\n[[app]]\nmanifest = \"a\"\n";
    let scenario = Scenario::parse("x.toml", text, &|name| Ok((name.into(), app.into()))).unwrap();
    let mut declared = scenario.apps[0].clone();
    let prices = declared.app.components.values_mut().next().unwrap();
    prices.on.set("n".into(), [number.to_string()]);
    assert!(mesh.declare(number, &declared.app, &declared.update));
    mesh.run_for(20 * SECOND);
}

/// Calls that component ten times a second, and returns the number of failures.
pub(crate) fn failures(mesh: &mut SimulatedMesh, caller: usize, seconds: usize) -> usize {
    let call = CallPlan {
        from: None,
        to: Some("shop/prices".parse().unwrap()),
        contract: "example:shop/pricing".parse().unwrap(),
        function: "price".into(),
        bytes: 10,
        arguments: None,
        time: 2 * SECOND,
    };
    mesh.take_seen();
    for _ in 0..10 * seconds {
        assert!(mesh.call(caller, &call));
        mesh.run_for(STEP);
    }
    mesh.run_for(2 * SECOND);
    let is_answer = |what: &_| matches!(what, SimEvent::CallEnded { outcome: Ok(()), .. });
    10 * seconds - mesh.take_seen().iter().filter(|event| is_answer(&event.what)).count()
}

/// Whether the first two nodes use this transport, and have no other connection.
fn are_on(mesh: &SimulatedMesh, transport: Transport) -> bool {
    [(0, 1), (1, 0)].into_iter().all(|(by, to)| {
        let (node, peer) = (mesh.mesh_state(by).unwrap(), mesh.id_of(to).unwrap());
        node.transport(peer) == Some(transport) && node.connections_to(peer).len() == 1
    })
}

fn block_udp(mesh: &mut SimulatedMesh) -> [u64; 2] {
    [(0, 1), (1, 0)].map(|(from, to)| mesh.block_udp(NodeSet::of([from]), NodeSet::of([to])))
}

#[test]
fn calls_move_to_tcp_within_seconds_and_back_without_a_failure() {
    for (seed, cell) in (0..8).zip(["office", "shop"].into_iter().cycle()) {
        let mut mesh = mesh_of(seed, &["office", cell]);
        if seed >= 4 {
            mesh.hide(NodeSet::of([1]));
        }
        start_all(&mut mesh);
        mesh.run_for(10 * SECOND);
        serve_at(&mut mesh, 0);
        assert!(are_on(&mesh, Transport::Quic), "seed {seed}");
        let blocks = block_udp(&mut mesh);
        let failed = failures(&mut mesh, 1, 20);
        println!("{failed} of 200 calls failed");
        assert!(failed <= 30 && are_on(&mesh, Transport::Tcp), "seed {seed}: {failed}");
        blocks.into_iter().for_each(|block| mesh.undo(block));
        assert_eq!(failures(&mut mesh, 1, 60), 0, "seed {seed}");
        assert!(are_on(&mesh, Transport::Quic), "seed {seed}");
    }
}

#[test]
fn a_firewall_that_ends_each_udp_flow_causes_ever_fewer_switches() {
    let mut mesh = mesh_of(1, &["office", "shop"]);
    start_all(&mut mesh);
    let mut switches = 0;
    while mesh.wait_for(STEP, 300 * SECOND, |mesh| are_on(mesh, Transport::Quic)).is_some() {
        let blocks = block_udp(&mut mesh);
        assert!(mesh.wait_for(STEP, 20 * SECOND, |mesh| are_on(mesh, Transport::Tcp)).is_some());
        blocks.into_iter().for_each(|block| mesh.undo(block));
        switches += 1;
        assert!(switches <= 5);
    }
    assert!(mesh.wait_for(SECOND, 600 * SECOND, |mesh| are_on(mesh, Transport::Quic)).is_some());
}

#[test]
fn two_cells_behind_nats_reach_each_other_through_the_one_reachable_node() {
    for seed in 0..3 {
        let mut mesh =
            mesh_of(seed, &["hq", "hq", "north", "north", "north", "south", "south", "south"]);
        for site in [1..2, 2..5, 5..8] {
            mesh.hide(NodeSet::of(site));
        }
        mesh.block_udp(NodeSet::of(2..5), NodeSet::of(0..2));
        start_all(&mut mesh);
        let is = |mesh: &SimulatedMesh, status| {
            let sees = |by, of| mesh.mesh_state(by).unwrap().status(mesh.id_of(of).unwrap());
            (2..5).all(|north| (5..8).all(|south| sees(north, south) == Some(status)))
        };
        let met = mesh.wait_for(STEP, 120 * SECOND, |mesh| is(mesh, NodeStatus::Alive));
        println!("met after {met:?}");
        assert!(met.is_some(), "seed {seed}");
        for callee in 5..8 {
            serve_at(&mut mesh, callee);
            for caller in 1..5 {
                assert_eq!(failures(&mut mesh, caller, 1), 0, "seed {seed}: {caller} to {callee}");
            }
        }
        (5..8).for_each(|south| mesh.kill(south));
        let lost = mesh.wait_for(STEP, 20 * SECOND, |mesh| is(mesh, NodeStatus::Unreachable));
        assert!(lost.is_some(), "seed {seed}");
    }
}
