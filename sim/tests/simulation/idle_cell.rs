//! Tests that an idle cell is quiet, and still spreads changes and notices failures at once.

use std::time::Duration;

use wattle_contracts::record::{RecordBody, RecordKey};
use wattle_mesh_core::cells::ranked;
use wattle_mesh_core::membership::NodeStatus;
use wattle_sim::simulated_mesh::event::SimEvent;
use wattle_sim::simulated_mesh::nodes::NodeSet;
use wattle_sim::{Scenario, Settings, SimulatedMesh};

use crate::common::{MILLI, SECOND, start};

/// Size of a packet's headers and of its acknowledgement, in bytes.
const PACKET_OVERHEAD: u64 = 120;

/// The app runs on the node in the group `last`.
const APP: &str = "app = \"shop\"\n[component.till]\nwasm = \"t.wasm\"\non = { role = \"till\" }\n";

/// A cell of `size` nodes, followed by the nodes in `more`. No node has started.
fn cell(size: usize, more: &str) -> (SimulatedMesh, Scenario) {
    let text = format!(
        "name = \"idle\"\nrun = \"1h\"\n[[nodes]]\ngroup = \"n\"\ncount = {}\n\
         [[nodes]]\ngroup = \"last\"\ncount = 1\nlabels = {{ role = \"till\" }}\n\
         {more}[[app]]\nmanifest = \"app.toml\"\n",
        size - 1
    );
    let read = |_: &str| Ok(("app.toml".to_string(), APP.to_string()));
    let scenario = Scenario::parse("idle.toml", &text, &read).unwrap();
    (SimulatedMesh::new(1, &scenario.nodes, scenario.usual, Settings::default()), scenario)
}

fn start_all(mesh: &mut SimulatedMesh) {
    (0..mesh.len()).for_each(|number| start(mesh, number));
    mesh.run_for(60 * SECOND);
}

fn cut(mesh: &mut SimulatedMesh, one: NodeSet, other: NodeSet) -> [u64; 2] {
    [mesh.block(one.clone(), other.clone()), mesh.block(other, one)]
}

/// Deploys the app, and returns the time from its start until all nodes know of that.
fn time_to_spread(mesh: &mut SimulatedMesh, scenario: &Scenario) -> Duration {
    let (app, last) = (scenario.apps[0].app.clone(), mesh.len() - 1);
    mesh.edit(last, RecordKey::App(app.name.clone()), RecordBody::App(Box::new(app)));
    let id = mesh.id_of(last).unwrap();
    let knows = |mesh: &SimulatedMesh, number| {
        let runs = mesh.mesh_state(number).unwrap().runs(id);
        runs.is_some_and(|runs| !runs.components.is_empty())
    };
    mesh.wait_for(10 * MILLI, 60 * SECOND, |mesh| knows(mesh, last)).unwrap();
    mesh.wait_for(10 * MILLI, 60 * SECOND, |mesh| (0..last).all(|n| knows(mesh, n))).unwrap()
}

/// Bytes of gossip, records and addresses that a node sends per second, over the next two minutes.
fn idle_rate(mesh: &mut SimulatedMesh) -> u64 {
    let total = |mesh: &SimulatedMesh| {
        let traffic = mesh.traffic();
        traffic.gossip + traffic.records + traffic.other + traffic.messages * PACKET_OVERHEAD
    };
    let before = total(mesh);
    mesh.run_for(120 * SECOND);
    (total(mesh) - before) / 120 / mesh.len() as u64
}

fn status_changes(mesh: &mut SimulatedMesh) -> usize {
    mesh.take_seen().iter().filter(|event| matches!(event.what, SimEvent::Stands { .. })).count()
}

/// With keep-alives, a node may send 868 bytes per second in a cell of three, and 5,000 in a cell of 30.
#[test]
fn an_idle_cell_stays_within_its_budget_and_spreads_a_change_at_once() {
    for (size, budget) in [(3, 300), (30, 2_000)] {
        let (mut mesh, scenario) = cell(size, "");
        start_all(&mut mesh);
        let took = time_to_spread(&mut mesh, &scenario);
        assert!(took <= 300 * MILLI, "{took:?} with {size} nodes");
        mesh.run_for(30 * SECOND);
        mesh.take_seen();
        let rate = idle_rate(&mut mesh);
        assert!(rate <= budget, "{rate} bytes per second with {size} nodes");
        assert_eq!(status_changes(&mut mesh), 0);
    }
}

/// Probes reach only two hops.
#[test]
fn along_a_chain_of_nodes_a_change_spreads_and_a_failure_is_noticed() {
    let (mut mesh, scenario) = cell(5, "");
    for number in 0..3 {
        cut(&mut mesh, NodeSet::of([number]), NodeSet::of(number + 2..5));
    }
    start_all(&mut mesh);
    mesh.take_seen();
    mesh.run_for(300 * SECOND);
    assert_eq!(status_changes(&mut mesh), 0);
    assert!((0..5).all(|number| mesh.membership_view(number) == (5, 5)));
    let took = time_to_spread(&mut mesh, &scenario);
    assert!(took <= SECOND, "{took:?}");
    mesh.kill(4);
    let is_dead = |mesh: &SimulatedMesh, by| mesh.status(by, 4) == Some(NodeStatus::Unreachable);
    mesh.wait_for(100 * MILLI, 12 * SECOND, |mesh| (0..4).all(|by| is_dead(mesh, by))).unwrap();
    start(&mut mesh, 4);
    let is_whole = |mesh: &mut SimulatedMesh| (0..5).all(|n| mesh.membership_view(n) == (5, 5));
    mesh.wait_for(100 * MILLI, 10 * SECOND, is_whole).unwrap();
}

/// The filter admits 64 generations of a node to chitchat.
#[test]
fn a_node_is_alive_and_heard_right_after_a_restart_loop() {
    let (mut mesh, scenario) = cell(3, "");
    start_all(&mut mesh);
    for _ in 0..80 {
        mesh.kill(2);
        mesh.start(2);
        mesh.run_for(SECOND);
    }
    mesh.run_for(10 * SECOND);
    mesh.take_seen();
    let took = time_to_spread(&mut mesh, &scenario);
    assert!(took <= 300 * MILLI, "{took:?}");
    mesh.run_for(300 * SECOND);
    assert_eq!(status_changes(&mut mesh), 0);
    assert!((0..3).all(|number| mesh.membership_view(number) == (3, 3)));
}

#[test]
fn another_cell_sees_a_returned_node_as_soon_as_its_own_cell_does() {
    let south = "[[nodes]]\ngroup = \"south\"\ncount = 1\nlabels = { cell = \"south\" }\n";
    let (mut mesh, _) = cell(3, south);
    start_all(&mut mesh);
    // The author of the summary comes first.
    for id in ranked(&mesh.cell_of(0).unwrap(), mesh.ids().take(3)) {
        let node = mesh.number_of(id).unwrap();
        for outage in [11, 25, 100] {
            let cuts =
                cut(&mut mesh, NodeSet::of([node]), NodeSet::of((0..4).filter(|n| *n != node)));
            mesh.run_for(outage * SECOND);
            let seen = |mesh: &SimulatedMesh| mesh.mesh_state(3).unwrap().status(id);
            assert_eq!(seen(&mesh), Some(NodeStatus::Unreachable));
            cuts.into_iter().for_each(|cut| mesh.undo(cut));
            let is_back =
                |mesh: &mut SimulatedMesh| (0..3).all(|n| n == node || mesh.is_linked(n, node));
            mesh.wait_for(100 * MILLI, 90 * SECOND, is_back).unwrap();
            mesh.run_for(2 * SECOND);
            for _ in 0..40 {
                assert_eq!(seen(&mesh), Some(NodeStatus::Alive), "node {node}, {outage} s");
                let member = mesh.mesh_state(3).unwrap().remote_member(id).unwrap();
                assert!(member.is_current(), "node {node}, {outage} s");
                mesh.run_for(SECOND);
            }
        }
    }
}
