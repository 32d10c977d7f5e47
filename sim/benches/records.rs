//! Measures the cost and speed of record replication in virtual time, with the state machines of a real node
//! on a simulated network.
//!
//! `cargo bench -p wattle-sim --bench records [NAME]`

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a bench that fails has failed")]

#[path = "../tests/simulation/common.rs"]
mod common;

use std::time::Instant;

use wattle_contracts::control::RecordMessage;
use wattle_contracts::id::NodeId;
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{App, Hlc, Record, RecordBody, RecordKey};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire;
use wattle_mesh_core::records::{Limits, Output, Records, Stored};
use wattle_mesh_core::time::Time;
use wattle_sim::rng::Seeded;
use wattle_sim::{Scenario, Settings, SimulatedMesh};

use crate::common::{MILLI, SECOND, put, times_to_fifty_nodes};

fn main() {
    let only = std::env::args().skip(1).find(|argument| !argument.starts_with("--"));
    let benches: [(&str, fn()); 3] = [("spread", spread), ("halves", halves), ("idle", idle)];
    for (name, bench) in benches {
        if only.as_ref().is_none_or(|only| name.contains(only.as_str())) {
            let begun = Instant::now();
            bench();
            println!("  ({name} took {:.1?} of real time)", begun.elapsed());
        }
    }
}

/// Measures the time for a record written on one of 50 nodes to reach all, with 20 ms of latency.
fn spread() {
    // `WATTLE_RUNS=200` for a full measurement.
    let runs = std::env::var("WATTLE_RUNS").ok().and_then(|text| text.parse().ok());
    let runs: usize = runs.unwrap_or(100);
    for (percent, limit) in [(0, 3), (30, 8)] {
        let times = times_to_fifty_nodes(percent * 10_000, runs);
        let at = |share: f64| times[((runs - 1) as f64 * share) as usize];
        println!(
            "spread: put on one of 50 nodes, seen on all, {percent} % loss, {runs} runs: p50 {:?}, p99 \
             {:?}, worst {:?} (limit at p99: {limit} rounds of 1 s): {}",
            at(0.5),
            at(0.99),
            at(1.0),
            verdict(at(0.99) <= limit * SECOND)
        );
    }
}

/// Two halves share 100,000 records, and each changes 1,000 during a partition.
fn halves() {
    const ALL: usize = 100_000;
    const CHANGED: usize = 1_000;
    let wall = UnixMillis(1_800_000_000_000);
    let keys = [1, 2].map(|seed| SigningKey::from_seed([seed; 32]).unwrap());
    let body = |name: &str| RecordBody::App(Box::new(App::new(name.parse().unwrap())));
    let write = |key: &SigningKey, number: usize, after: Option<&Record>| {
        let name = format!("app-{number}");
        let millis = wall.0 - 1_000_000 + number as u64 + if after.is_some() { 500_000 } else { 0 };
        let about = RecordKey::App(name.parse().unwrap());
        Record::sign_after(key, about, Hlc { millis, counter: 0 }, after, body(&name)).unwrap()
    };
    let common: Vec<Record> = (0..ALL).map(|number| write(&keys[0], number, None)).collect();
    let mut bytes_changed = 0;
    let mut nodes: Vec<(NodeId, Records)> = Vec::new();
    let begun = Instant::now();
    for (half, key) in keys.iter().enumerate() {
        let mut records = common.clone();
        for changed in 0..CHANGED {
            let number = half * 50_000 + changed * 37;
            records[number] = write(key, number, Some(&common[number]));
            bytes_changed += wire::encode(&records[number]).unwrap().len();
        }
        let me = NodeId::from_bytes(key.public());
        let stored = |record| Stored { record, is_lost: false, is_verified: true };
        let stored = records.into_iter().map(stored);
        let mut out = Vec::new();
        let mut records = Records::load(me, Limits::default(), stored, &mut out);
        records.root();
        nodes.push((me, records));
    }
    let loading = begun.elapsed() / 2;
    let mut rng = Seeded::new(1);
    let latency = 20 * MILLI;
    let (mut now, mut messages, mut bytes) = (Time::ZERO, 0, 0);
    let mut wire_of: Vec<(usize, RecordMessage)> = Vec::new();
    let ids = [nodes[0].0, nodes[1].0];
    let mut peers_up = true;
    while nodes[0].1.root() != nodes[1].1.root() {
        assert!(now.elapsed() < 60 * SECOND, "they do not agree");
        let mut sent = Vec::new();
        let mut perform = |at: usize, out: Vec<Output>| {
            for output in out {
                if let Output::Send { message, .. } = output {
                    messages += 1;
                    bytes += wire::encode(&message).unwrap().len();
                    sent.push((1 - at, message));
                }
            }
        };
        for at in [0, 1] {
            let mut out = Vec::new();
            if peers_up {
                nodes[at].1.peer_up(now, ids[1 - at], &mut out);
            }
            if nodes[at].1.wake_at() <= now {
                nodes[at].1.tick(now, wall, &mut rng, &mut out);
            }
            perform(at, out);
        }
        peers_up = false;
        for (at, message) in std::mem::take(&mut wire_of) {
            let mut out = Vec::new();
            nodes[at].1.handle(now, wall, ids[1 - at], message, &mut rng, &mut out);
            perform(at, out);
        }
        wire_of = sent;
        now = now.plus(latency);
    }
    println!(
        "halves: {CHANGED} of {ALL} records changed on each side ({bytes_changed} bytes): equal \
         after {:?} at 20 ms one way, {messages} messages, {bytes} bytes, {:.2}x the bytes changed \
         (limit 5): {}; loading {ALL} records took {loading:?}",
        now.elapsed(),
        bytes as f64 / bytes_changed as f64,
        verdict(bytes <= 5 * bytes_changed),
    );
}

/// Measures the traffic of an idle mesh.
fn idle() {
    for (nodes, peers) in [(100, 100), (1_000, 120), (10_000, 40)] {
        let text = format!(
            "name = \"idle\"\nrun = \"1h\"\n[mesh]\nknown-peers = {peers}\n[[nodes]]\ngroup = \"n\"\ncount = {nodes}\n"
        );
        let scenario = Scenario::parse("idle.toml", &text, &|name| Err(name.into())).unwrap();
        let settings = Settings { gossip: false, ..Settings::default() };
        let mut mesh = SimulatedMesh::new(3, &scenario.nodes, scenario.usual, settings);
        (0..nodes).for_each(|number| mesh.start(number));
        mesh.run_for(10 * SECOND);
        (0..20).for_each(|nth| _ = put(&mut mesh, nth * nodes / 20, &format!("k{nth}")));
        mesh.run_for(SECOND);
        let agreed = mesh.wait_for(SECOND, 120 * SECOND, SimulatedMesh::records_agree);
        // Rumours are forwarded for a few more rounds.
        mesh.run_for(10 * SECOND);
        let (before, seconds) = (mesh.traffic(), 20);
        mesh.run_for(SECOND * seconds);
        let after = mesh.traffic();
        let per = |sum: u64| sum as f64 / (nodes as f64 * f64::from(seconds));
        let rate = per(after.records - before.records);
        println!(
            "idle: {nodes} nodes, {} records, each with about {peers} peers (agreed: {agreed:?}): {:.2} \
             messages and {rate:.1} bytes per node and second (limit 200): {}",
            mesh.records_size(0).0,
            per(after.record_messages - before.record_messages),
            verdict(rate < 200.0)
        );
    }
}

fn verdict(is_so: bool) -> &'static str {
    if is_so { "reached" } else { "NOT REACHED" }
}
