//! Bridges between cells: their number, their replacement, and the records that cross them.

use std::ops::Range;
use std::time::Duration;

use wattle_contracts::id::CellName;
use wattle_mesh_core::cells::ranked;
use wattle_mesh_core::membership::NodeStatus;
use wattle_sim::simulated_mesh::event::SimEvent;
use wattle_sim::simulated_mesh::fabric::Quality;
use wattle_sim::simulated_mesh::nodes::NodeSet;
use wattle_sim::simulated_mesh::{CallPlan, NodePlan};
use wattle_sim::{GossipBy, Scenario, Settings, SimulatedMesh};

use crate::common::*;

const STEP: Duration = Duration::from_millis(100);

fn cell_name(cell: usize) -> CellName {
    format!("cell-{cell}").parse().unwrap()
}

/// The nodes of a cell, in the order in which they become bridges.
fn by_rank(cell: usize, size: usize) -> Vec<usize> {
    let ids: Vec<_> = SimulatedMesh::ids_of((cell + 1) * size).collect();
    let ranked = ranked(&cell_name(cell), ids[cell * size..].iter().copied());
    ranked.iter().map(|node| ids.iter().position(|id| id == node).unwrap()).collect()
}

/// Cells whose nodes are down. Each node joins the first of its cell by rank, and that one the first of the previous cell.
fn chain_of_cells(seed: u64, cells: usize, size: usize, gossip_by: GossipBy) -> SimulatedMesh {
    let ranks: Vec<Vec<usize>> = (0..cells).map(|cell| by_rank(cell, size)).collect();
    let plan = |number: usize| {
        let cell = number / size;
        let rank = ranks[cell].iter().position(|other| *other == number).unwrap();
        let labels =
            [(CellName::LABEL, cell_name(cell).to_string()), ("rank", format!("{cell}-{rank}"))];
        let joins = if rank == 0 { cell.checked_sub(1) } else { Some(cell) };
        NodePlan {
            name: format!("n{number}"),
            labels: labels.map(|(name, value)| (name.to_owned(), value)).into(),
            join: joins.map(|cell| ranks[cell][0]).into_iter().collect(),
            ..NodePlan::default()
        }
    };
    let plans: Vec<NodePlan> = (0..cells * size).map(plan).collect();
    let links = Quality { latency: 20 * MILLI, ..Quality::default() };
    SimulatedMesh::new(seed, &plans, links, Settings { gossip_by, ..Settings::default() })
}

fn live(mesh: &SimulatedMesh, nodes: Range<usize>) -> Vec<usize> {
    nodes.filter(|number| mesh.is_up(*number)).collect()
}

/// Whether the summaries on each live node list exactly the live nodes of the other cells.
fn summaries_are_current(mesh: &SimulatedMesh, size: usize) -> bool {
    let all = live(mesh, 0..mesh.len());
    all.iter().all(|number| {
        let listed = mesh.mesh_state(*number).unwrap().remote_nodes();
        let mut listed: Vec<usize> = listed.map(|id| mesh.number_of(id).unwrap()).collect();
        listed.sort_unstable();
        listed.iter().eq(all.iter().filter(|other| *other / size != number / size))
    })
}

/// Starts the cells, and runs them until each node knows all others.
fn formed(seed: u64, cells: usize, size: usize) -> SimulatedMesh {
    let mut mesh = chain_of_cells(seed, cells, size, GossipBy::StandIn);
    (0..mesh.len()).for_each(|number| mesh.start(number));
    let took = mesh.wait_for(5 * STEP, 60 * SECOND, |mesh| {
        summaries_are_current(mesh, size) && mesh.records_agree()
    });
    println!("{cells} cells of {size}: formed in {:?}", took.unwrap());
    mesh
}

#[test]
fn two_and_twenty_cells_discover_each_other_and_share_declarations() {
    for (cells, size) in [(2, 3), (2, 20), (20, 4)] {
        let (mut mesh, all) = (formed(7, cells, size), cells * size);
        mesh.run_for(10 * SECOND);
        // Two for each pair of cells, and nothing else.
        let links = cells * (cells - 1);
        assert_eq!(mesh.links_between_cells(), links);
        let key = put(&mut mesh, all - size, "fresh");
        let spread = mesh.wait_for(STEP, 5 * SECOND, |mesh| holders(mesh, &key) == all).unwrap();
        mesh.run_for(20 * SECOND);
        let before = mesh.traffic().records_between_cells;
        mesh.run_for(30 * SECOND);
        let rate = (mesh.traffic().records_between_cells - before) as f64 / 30.0 / links as f64;
        println!("a record is everywhere in {spread:?}; idle {rate:.0} bytes/s on each link");
        assert!(rate > 0.0 && rate <= 200.0, "{rate}");
    }
}

#[test]
fn every_bridge_dies_and_nobody_notices() {
    let (cells, size) = (4, 6);
    let mut mesh = formed(3, cells, size);
    mesh.run_for(10 * SECOND);
    let nodes = |cell: usize| cell * size..(cell + 1) * size;
    for round in 0..3 {
        // One node of each cell: the busiest.
        for cell in 0..cells {
            let peers = |n: &usize| mesh.mesh_state(*n).unwrap().cell_plan().remote_peers.len();
            let busiest = live(&mesh, nodes(cell)).into_iter().max_by_key(peers).unwrap();
            mesh.kill(busiest);
        }
        let (from, left) = (live(&mesh, nodes(round))[0], cells * (size - round - 1));
        let key = put(&mut mesh, from, &format!("after-{round}"));
        let spread = mesh.wait_for(STEP, 30 * SECOND, |mesh| holders(mesh, &key) == left);
        assert!(spread.is_some(), "round {round}");
        mesh.run_for(15 * SECOND);
        assert!(summaries_are_current(&mesh, size), "the dead are still listed in round {round}");
        assert_eq!(mesh.links_between_cells(), cells * (cells - 1));
    }
}

#[test]
fn a_dead_node_of_another_cell_is_never_alive_again_once_it_was_suspected() {
    for seed in 0..8 {
        let mut mesh = formed(seed, 2, 2);
        mesh.run_for(10 * SECOND);
        // It writes its cell's summary, so that one lists it for longest.
        let dead = by_rank(1, 2)[0];
        let id = SimulatedMesh::ids_of(4).nth(dead).unwrap();
        let observer = (0..2).find(|number| mesh.is_linked(*number, dead)).unwrap();
        mesh.kill(dead);

        let mut seen = Vec::new();
        for _ in 0..300 {
            seen.push(mesh.mesh_state(observer).unwrap().status(id).unwrap());
            mesh.run_for(STEP);
        }
        seen.dedup();
        assert_eq!(
            seen,
            [NodeStatus::Alive, NodeStatus::Suspect, NodeStatus::Unreachable],
            "seed {seed}"
        );
    }
}

#[test]
fn a_partitioned_cell_with_changes_converges_soon_after_the_heal() {
    let mut mesh = formed(11, 5, 4);
    let (cell, rest) = (NodeSet::of(8..12), NodeSet::of((0..8).chain(12..20)));
    let blocks = [mesh.block(cell.clone(), rest.clone()), mesh.block(rest, cell)];
    mesh.run_for(5 * SECOND);
    let (inside, outside) = (8, 16);
    for number in 0..50 {
        put(&mut mesh, inside, &format!("inside-{number}"));
        put(&mut mesh, outside, &format!("outside-{number}"));
    }
    mesh.run_for(60 * SECOND);
    let reaches_all = |mesh: &SimulatedMesh| {
        mesh.mesh_state(inside).unwrap().cell_plan().cells.values().all(|is_reached| *is_reached)
    };
    assert!(!reaches_all(&mesh) && !mesh.records_agree());
    blocks.into_iter().for_each(|block| mesh.undo(block));
    let healed = mesh.wait_for(STEP, 60 * SECOND, SimulatedMesh::records_agree).unwrap();
    println!("equal again {healed:?} after the heal");
    assert!(healed <= 15 * SECOND);
    // One connection brings all records. The others follow as their backoff ends.
    assert!(mesh.wait_for(STEP, 17 * SECOND - healed, |mesh| reaches_all(mesh)).is_some());
}

#[test]
fn a_silent_cell_stays_known_with_its_last_contact_and_is_back_within_seconds() {
    for seed in 0..3 {
        let mut mesh = formed(seed, 2, 2);
        mesh.run_for(30 * SECOND);
        let far = mesh.id_of(2).unwrap();
        let is = |mesh: &SimulatedMesh, status| {
            (0..2).all(|number| mesh.mesh_state(number).unwrap().status(far) == Some(status))
        };
        let (office, shop) = (NodeSet::of(0..2), NodeSet::of(2..4));
        let blocks = [mesh.block(office.clone(), shop.clone()), mesh.block(shop, office)];
        let noticed = mesh.wait_for(STEP, 10 * SECOND, |mesh| is(mesh, NodeStatus::Unreachable));
        assert!(noticed.is_some(), "seed {seed}");
        let lost = mesh.mesh_state(0).unwrap().last_contact(far);
        assert!(lost.is_some());
        // Longer than a summary is trusted.
        mesh.run_for(32 * 60 * SECOND);
        let here = mesh.mesh_state(0).unwrap();
        assert!(is(&mesh, NodeStatus::Unreachable) && !here.is_reachable(far));
        assert_eq!(here.last_contact(far), lost);
        assert!(here.labels(far).contains_key("rank"));
        blocks.into_iter().for_each(|block| mesh.undo(block));
        let back = mesh.wait_for(STEP, 10 * SECOND, |mesh| is(mesh, NodeStatus::Alive));
        println!("noticed after {noticed:?}, back after {back:?}");
        assert!(back.is_some(), "seed {seed}");
        assert_eq!(mesh.mesh_state(0).unwrap().last_contact(far), None);
    }
}

/// Two cells of three nodes that gossip with chitchat and start in the order of their ranks, as in `mesh/net/tests/net/cells.rs`.
/// Returns the nodes of each cell by rank.
fn two_cells(seed: u64) -> (SimulatedMesh, [Vec<usize>; 2]) {
    let mut mesh = chain_of_cells(seed, 2, 3, GossipBy::Chitchat);
    let cells = [0, 1].map(|cell| by_rank(cell, 3));
    for number in cells.concat() {
        mesh.start(number);
        mesh.run_for(5 * SECOND);
    }
    mesh.run_for(15 * SECOND);
    assert!(summaries_are_current(&mesh, 3));
    (mesh, cells)
}

#[test]
fn a_call_to_another_cell_makes_neither_end_a_bridge() {
    let app = "app = \"shop\"\n[component.prices]\nwasm = \"p.wasm\"\n";
    let text = "name = \"x\"\nrun = \"1h\"\n[[nodes]]\ngroup = \"n\"\n[[app]]\nmanifest = \"a\"\n";
    let scenario = Scenario::parse("x.toml", text, &|name| Ok((name.into(), app.into()))).unwrap();
    let mut declared = scenario.apps[0].clone();
    let prices = declared.app.components.values_mut().next().unwrap();
    prices.on.set("rank".into(), ["1-2".into()]);
    for seed in 0..10 {
        let (mut mesh, [north, south]) = two_cells(seed);
        let (caller, callee) = (north[2], south[2]);
        assert!(mesh.declare(callee, &declared.app, &declared.update));
        mesh.run_for(20 * SECOND);
        let call = CallPlan {
            from: None,
            to: Some("shop/prices".parse().unwrap()),
            contract: "example:shop/pricing".parse().unwrap(),
            function: "price".into(),
            bytes: 10,
            arguments: None,
            time: 2 * SECOND,
        };
        assert!(mesh.call(caller, &call));
        mesh.run_for(10 * SECOND);
        let is_answer = |what: &_| matches!(what, SimEvent::CallEnded { outcome: Ok(()), .. });
        assert!(mesh.take_seen().iter().any(|event| is_answer(&event.what)), "seed {seed}");
        assert!(mesh.is_linked(caller, callee), "seed {seed}");
        assert_eq!(mesh.bridge_terms(caller) + mesh.bridge_terms(callee), 0, "seed {seed}");
    }
}

#[test]
fn each_successor_of_a_dead_bridge_has_exactly_one_term() {
    for seed in 0..10 {
        let (mut mesh, [north, south]) = two_cells(seed);
        let survivors = [north[1], north[2], south[1], south[2]];
        assert_eq!(survivors.map(|node| mesh.bridge_terms(node)), [1, 0, 1, 0], "seed {seed}");
        mesh.kill(north[0]);
        mesh.kill(south[0]);
        let key = put(&mut mesh, north[2], "after");
        mesh.run_for(60 * SECOND);
        assert_eq!((holders(&mesh, &key), mesh.links_between_cells()), (4, 2), "seed {seed}");
        assert!(summaries_are_current(&mesh, 3), "seed {seed}");
        assert_eq!(survivors.map(|node| mesh.bridge_terms(node)), [1; 4], "seed {seed}");
    }
}
