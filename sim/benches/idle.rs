//! Measures the cost of an idle node in virtual time, in large cells and in many cells: chitchat gossip,
//! records, probes, pings and reports, over links like those between sites. `tests/benches/idle_mesh.rs`
//! measures whole processes with QUIC, but a machine with two cores can run a hundred of those, not a
//! thousand.
//!
//! `cargo bench -p wattle-sim --bench idle [NODES]`

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a bench that fails has failed")]

use std::time::{Duration, Instant};

use wattle_mesh_core::time::Time;
use wattle_sim::{GossipBy, Scenario, Settings, SimulatedMesh};

/// The allocator of the `wattle` binary, and so of `wattle sim`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Time for the nodes to discover each other and for the resulting traffic to subside.
const REST: Duration = Duration::from_secs(60);
/// Duration of the measurement.
const WATCH: Duration = Duration::from_secs(30);

fn main() {
    let only = std::env::args().skip(1).find_map(|argument| argument.parse::<usize>().ok());
    for (cells, each) in [(1, 50), (1, 100), (20, 50)] {
        if only.is_none_or(|only| only == cells * each) {
            idle(cells, each);
        }
    }
}

fn idle(cells: usize, each: usize) {
    let group = |cell: usize| {
        format!(
            "[[nodes]]\ngroup = \"cell-{cell}\"\ncount = {each}\nlabels = {{ cell = \"cell-{cell}\" }}\n"
        )
    };
    let groups: String = (0..cells).map(group).collect();
    let text = format!(
        "name = \"idle\"\nrun = \"1h\"\n[mesh.links]\nlatency = \"10ms\"\njitter = \"10ms\"\nloss = \"0.1%\"\n{groups}"
    );
    let scenario = Scenario::parse("idle.toml", &text, &|name| Err(name.into())).unwrap();
    let settings = Settings { gossip_by: GossipBy::Chitchat, ..Settings::default() };
    let mut mesh = SimulatedMesh::new(1, &scenario.nodes, scenario.usual, settings);
    let nodes = cells * each;
    (0..nodes).for_each(|number| mesh.start(number));
    let mut pass = |time: Duration| {
        let end = mesh.now().plus(time);
        // Events accumulate until they are taken.
        while mesh.now() < end {
            let step = mesh.now().plus(Duration::from_secs(1)).min(end);
            mesh.run_until(step);
            mesh.take_seen();
        }
        let sent: Vec<u64> = (0..nodes).map(|number| mesh.bytes_of(number)).collect();
        (sent, mesh.traffic())
    };
    let (before, planes_before) = pass(REST);
    let begun = Instant::now();
    let (after, planes) = pass(WATCH);
    let worked = begun.elapsed();
    let known: Vec<(usize, usize)> =
        (0..nodes).map(|number| mesh.membership_view(number)).collect();
    let cell = |number: usize| number / each;
    let reaches = |a: usize| (0..nodes).any(|b| cell(a) != cell(b) && mesh.is_linked(a, b));
    let doors = (0..nodes).filter(|number| reaches(*number)).count();
    let seconds = WATCH.as_secs();
    let each_sent: Vec<u64> =
        after.iter().zip(&before).map(|(after, before)| (after - before) / seconds).collect();
    let per_node = |bytes: u64| bytes / nodes as u64 / seconds;
    println!(
        "{nodes} nodes in {cells} cells, idle for {seconds} s of virtual time: a node sends {} bytes per \
         second (at most {}), of them gossip {}, records {}, other {}; {:.0} ms of a core per node and \
         minute, without encryption and system calls; of its own cell, a node knows, and holds to be alive, at least {:?}; \
         {doors} nodes have connections to other cells, each of which carries {} bytes of records per second",
        each_sent.iter().sum::<u64>() / nodes as u64,
        each_sent.iter().max().unwrap(),
        per_node(planes.gossip - planes_before.gossip),
        per_node(planes.records - planes_before.records),
        per_node(planes.other - planes_before.other),
        worked.as_secs_f64() * 1000.0 * 60.0 / (nodes as u64 * seconds) as f64,
        known.iter().min().unwrap(),
        (planes.records_between_cells - planes_before.records_between_cells)
            / (mesh.links_between_cells().max(1) as u64 * seconds),
    );
    assert!(mesh.now() == Time::since_start(REST + WATCH));
}
