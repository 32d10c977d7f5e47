//! Measures the simulator's speed relative to real time with third-party code: chitchat with 100 nodes in one
//! cell, and real QUIC connections with 20 nodes. Everything else runs as well: records, membership, probes,
//! dialling, routing, placement.
//!
//! `cargo bench -p wattle-sim --bench gossip`

#![allow(clippy::unwrap_used, reason = "a bench that fails has failed")]

use std::time::{Duration, Instant};

use wattle_contracts::record::{ConfigRecord, RecordBody, RecordKey};
use wattle_sim::simulated_mesh::NodePlan;
use wattle_sim::simulated_mesh::fabric::Quality;
use wattle_sim::{Fidelity, GossipBy, Settings, SimulatedMesh};

/// The allocator of the `wattle` binary, and so of `wattle sim`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    bench("chitchat, pipes", 100, 60, GossipBy::Chitchat, Fidelity::Pipes, 5.0);
    bench("stand-in, pipes", 100, 60, GossipBy::StandIn, Fidelity::Pipes, 0.0);
    bench("chitchat, QUIC", 20, 60, GossipBy::Chitchat, Fidelity::Quic, 0.0);
}

/// Runs a mesh of one cell from its start: an edit every ten seconds, 0.5 % packet loss, and one node killed
/// and restarted every minute.
fn bench(
    what: &str,
    nodes: usize,
    seconds: u64,
    gossip_by: GossipBy,
    fidelity: Fidelity,
    target: f64,
) {
    let plan = |n: usize| NodePlan { name: format!("n{n}"), join: vec![0], ..NodePlan::default() };
    let plans: Vec<NodePlan> = (0..nodes).map(plan).collect();
    let settings = Settings { gossip_by, fidelity, ..Settings::default() };
    let quality = Quality { loss_ppm: 5_000, ..Quality::default() };
    let mut mesh = SimulatedMesh::new(1, &plans, quality, settings);
    (0..nodes).for_each(|number| mesh.start(number));
    let begun = Instant::now();
    let pass = |mesh: &mut SimulatedMesh, seconds: u64| {
        let end = mesh.now().plus(Duration::from_secs(seconds));
        mesh.run_until(end);
        mesh.take_seen();
    };
    pass(&mut mesh, 20);
    let (up, before) = (begun.elapsed().as_secs_f64(), mesh.traffic());
    let begun = Instant::now();
    for second in 0..seconds {
        if second % 10 == 0 {
            let key = RecordKey::Config(format!("bench/load/k{second}").parse().unwrap());
            mesh.edit(1, key, RecordBody::Config(ConfigRecord { value: second.to_string() }));
        }
        if second % 60 == 30 {
            mesh.kill(nodes - 1);
        }
        if second % 60 == 40 {
            mesh.start(nodes - 1);
        }
        pass(&mut mesh, 1);
    }
    let faster = seconds as f64 / begun.elapsed().as_secs_f64();
    let gossip = mesh.traffic().gossip - before.gossip;
    let known = (0..nodes).filter(|number| mesh.membership_view(*number) == (nodes, nodes)).count();
    println!(
        "{what}: {nodes} nodes, {seconds} s of virtual time: {faster:.1} times real time{}; {} \
         bytes of gossip per node and second; the first 20 s took {up:.1} s; {known} nodes know \
         everybody alive",
        match target {
            0.0 => String::new(),
            target if faster >= target => format!(" (target {target:.0}: reached)"),
            target => format!(" (target {target:.0}: MISSED)"),
        },
        gossip / nodes as u64 / seconds,
    );
}
