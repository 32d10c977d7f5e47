//! Tests of record replication under network faults and power failures.
//!
//! `WATTLE_SCHEDULES=1000` runs more schedules, `WATTLE_SEED=7` runs one of them again.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;
use rand::seq::index;
use wattle_contracts::id::Digest;
use wattle_contracts::record::{RecordBody, RecordKey, Version};
use wattle_sim::SimulatedMesh;
use wattle_sim::rng::Seeded;
use wattle_sim::simulated_mesh::event::SimEvent;
use wattle_sim::simulated_mesh::fabric::{NetworkLink, Quality};
use wattle_sim::simulated_mesh::nodes::NodeSet;

use crate::common::*;

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|value| value.parse().ok())
}

/// Partitions `side` from the other nodes, and returns the ids that undo it.
fn partition(mesh: &mut SimulatedMesh, side: NodeSet) -> [u64; 2] {
    let rest = NodeSet::of((0..mesh.len()).filter(|number| !side.has(*number)));
    [mesh.block(side.clone(), rest.clone()), mesh.block(rest, side)]
}

/// The record changes observed so far.
#[derive(Default)]
struct Promised {
    /// Changes that were acknowledged, and whether each is a tombstone.
    acknowledged: BTreeMap<(RecordKey, Version), bool>,
    /// Versions that a writer saw and replaced.
    replaced: BTreeSet<(RecordKey, Version)>,
    /// The version that each node holds of each key.
    held: BTreeMap<(usize, RecordKey), Version>,
}

impl Promised {
    /// Follows the events since the last call.
    fn observe(&mut self, mesh: &mut SimulatedMesh) -> Result<(), String> {
        for event in mesh.take_seen() {
            match event.what {
                SimEvent::Acknowledged { key, version, is_tombstone } => {
                    self.acknowledged.insert((key, version), is_tombstone);
                }
                SimEvent::Current { key, version: Some(version), .. } => {
                    self.held.insert((event.node, key), version);
                }
                SimEvent::Wrote { key, .. } => {
                    let before = self.held.get(&(event.node, key.clone()));
                    self.replaced.extend(before.map(|before| (key, *before)));
                }
                SimEvent::Fault(_) | SimEvent::EditRefused { .. } => {
                    return Err(format!("node {} {}", event.node, event.what));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// The state of the mesh at the end of a schedule.
#[derive(Debug, PartialEq, Eq)]
struct Ending {
    trace: Digest,
    acknowledged: usize,
    kills: usize,
    cuts: usize,
    /// Changes that are in the history.
    lost: usize,
    /// Deleted keys, each with its tombstone.
    deleted: usize,
}

/// Generates a schedule from the seed, runs it, heals all faults, and checks the invariants.
fn run(seed: u64) -> Result<Ending, String> {
    let mut rng = Seeded::new(seed);
    let nodes = rng.random_range(2..8);
    let links = Quality {
        jitter: MILLI * rng.random_range(1..400),
        duplicate_ppm: [0, 100_000, 500_000][rng.random_range(0..3)],
        reorder_ppm: 500_000,
        ..Quality::default()
    };
    let mut mesh = mesh_without_gossip(rng.random(), nodes, links);
    mesh.set_record_loss([0, 50_000, 300_000, 600_000][rng.random_range(0..4)]);
    (0..nodes).for_each(|number| mesh.set_clock(number, rng.random_range(-20_000..20_000), 0));
    let mut ending =
        Ending { trace: mesh.trace(), acknowledged: 0, kills: 0, cuts: 0, lost: 0, deleted: 0 };
    let mut blocks = Vec::new();
    for _ in 0..rng.random_range(10..80) {
        step(&mut mesh, &mut blocks, &mut ending);
    }
    blocks.into_iter().for_each(|block| mesh.undo(block));
    let quality = Quality { duplicate_ppm: 50_000, ..Quality::default() };
    mesh.set_links(NetworkLink {
        one: NodeSet::of(0..nodes),
        other: NodeSet::of(0..nodes),
        quality,
    });
    mesh.set_record_loss(50_000);
    (0..nodes).for_each(|number| start(&mut mesh, number));
    // The last edit reaches its disk.
    mesh.run_for(SECOND);
    if mesh.wait_for(SECOND / 4, 60 * SECOND, SimulatedMesh::records_agree).is_none() {
        return Err("the nodes differ a minute after everything was healed".into());
    }
    let mut promised = Promised::default();
    promised.observe(&mut mesh)?;
    check(&mesh, &promised)?;
    if mesh.durability_violations() > 0 {
        return Err("a record was sent before it was on disk, or replaced by an older one".into());
    }
    ending.trace = mesh.trace();
    ending.acknowledged = promised.acknowledged.len();
    let records = mesh.records(0).ok_or("a node is down")?;
    ending.lost = records.lost().count();
    ending.deleted = records.iter().filter(|record| record.is_tombstone()).count();
    Ok(ending)
}

fn step(mesh: &mut SimulatedMesh, blocks: &mut Vec<u64>, ending: &mut Ending) {
    let nodes = mesh.len();
    let number = mesh.rng().random_range(0..nodes);
    match mesh.rng().random_range(0..12) {
        0..=5 => random_edit(mesh, number),
        6 => {
            ending.kills += usize::from(mesh.is_up(number));
            // Mostly in the middle of a write, which takes 2 to 4 ms.
            if mesh.rng().random_bool(0.8) {
                random_edit(mesh, number);
                let moment = mesh.rng().random_range(0..5) * MILLI;
                mesh.run_for(moment);
            }
            mesh.kill(number);
        }
        7 => start(mesh, number),
        8 => {
            let count = mesh.rng().random_range(1..=nodes);
            let side = NodeSet::of(index::sample(mesh.rng(), nodes, count));
            blocks.extend(partition(mesh, side));
            ending.cuts += 1;
        }
        9 => blocks.drain(..).for_each(|block| mesh.undo(block)),
        _ => {}
    }
    let pause = MILLI * mesh.rng().random_range(0..3000);
    mesh.run_for(pause);
}

fn random_edit(mesh: &mut SimulatedMesh, number: usize) {
    let key = key(&format!("k{}", mesh.rng().random_range(0..12)));
    let body = if mesh.rng().random_bool(0.7) { value() } else { RecordBody::Tombstone };
    mesh.edit(number, key, body);
}

/// Checks that every acknowledged change is current everywhere, was replaced by a writer that saw it, or is in
/// the history. No key ever loses its record.
fn check(mesh: &SimulatedMesh, promised: &Promised) -> Result<(), String> {
    for number in 0..mesh.len() {
        let records = mesh.records(number).ok_or("a node is down")?;
        for ((key, version), is_tombstone) in &promised.acknowledged {
            // A deleted key has its tombstone.
            let Some(held) = records.get(key) else {
                return Err(format!("node {number} has nothing of {key}"));
            };
            let is_replaced = promised.replaced.contains(&(key.clone(), *version));
            let is_kept = records.lost_of(key).any(|lost| lost.version == *version);
            let holds = match held.version.cmp(version) {
                std::cmp::Ordering::Less => false,
                std::cmp::Ordering::Equal => held.is_tombstone() == *is_tombstone,
                std::cmp::Ordering::Greater => is_replaced || is_kept,
            };
            if !holds {
                return Err(format!("node {number} lost {key} of {version:?}: it has {held:?}"));
            }
        }
        for held in records.iter().chain(records.lost()) {
            held.verify().map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}

#[test]
fn whatever_happens_the_nodes_agree_in_the_end_and_have_lost_nothing() {
    let seeds = match setting("WATTLE_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..setting("WATTLE_SCHEDULES").unwrap_or(100),
    };
    let mut sums = [0usize; 5];
    for seed in seeds.clone() {
        match run(seed) {
            Ok(Ending { acknowledged, kills, cuts, lost, deleted, .. }) => {
                let one = [acknowledged, kills, cuts, lost, deleted];
                sums.iter_mut().zip(one).for_each(|(sum, one)| *sum += one);
            }
            Err(why) => panic!(
                "seed {seed}: {why}\nagain: WATTLE_SEED={seed} cargo test -p wattle-sim \
                 whatever_happens -- --nocapture"
            ),
        }
    }
    let [acknowledged, kills, cuts, lost, deleted] = sums;
    println!(
        "{} schedules (seeds {seeds:?}): {acknowledged} changes, {kills} kills, {cuts} cuts; at the \
         end {lost} changes in histories, {deleted} tombstones",
        seeds.end - seeds.start,
    );
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [1, 2, 3] {
        assert_eq!(run(seed), run(seed));
    }
    let trace = |seed| run(seed).unwrap().trace;
    assert_ne!(trace(1), trace(2));
}

#[test]
fn a_record_reaches_fifty_nodes_in_three_rounds_and_mostly_in_eight_under_heavy_loss() {
    let (clean, lossy) = (times_to_fifty_nodes(0, 40), times_to_fifty_nodes(300_000, 40));
    let (half, most) = (20, 38);
    println!("on 50 nodes, 40 records: half {:?}, 95 % {:?}", clean[half], clean[most]);
    println!("with 30 % loss: half {:?}, 95 % {:?}", lossy[half], lossy[most]);
    assert!(clean[39] <= 3 * SECOND, "{clean:?}");
    assert!(lossy[most] <= 8 * SECOND, "{lossy:?}");
}

#[test]
fn both_sides_of_a_partition_accept_changes_and_converge_soon_after_it() {
    let mut mesh = mesh_without_gossip(11, 10, Quality::default());
    mesh.run_for(3 * SECOND);
    let before = put(&mut mesh, 0, "before");
    mesh.run_for(3 * SECOND);
    let blocks = partition(&mut mesh, NodeSet::of(0..5));
    mesh.run_for(3 * SECOND);
    for nth in 0..50 {
        put(&mut mesh, nth % 5, &format!("left-{nth}"));
        put(&mut mesh, 5 + nth % 5, &format!("right-{nth}"));
    }
    assert!(mesh.edit(9, before.clone(), RecordBody::Tombstone));
    mesh.run_for(60 * SECOND);
    assert!(!mesh.records_agree());
    blocks.into_iter().for_each(|block| mesh.undo(block));
    let took = mesh.wait_for(100 * MILLI, 30 * SECOND, SimulatedMesh::records_agree).unwrap();
    println!("agreed {took:?} after the heal");
    assert!(took <= 5 * SECOND, "{took:?}");
    assert_eq!(mesh.records_size(0).0, 101);
    assert!(mesh.record(0, &before).unwrap().is_tombstone());
}

#[test]
fn a_node_whose_clock_is_years_ahead_spoils_nothing() {
    let mut mesh = mesh_without_gossip(5, 4, Quality::default());
    mesh.run_for(3 * SECOND);
    mesh.set_clock(3, 80 * 365 * 24 * 3600 * 1000, 0);
    let (odd, fine) = (put(&mut mesh, 3, "odd"), put(&mut mesh, 0, "fine"));
    mesh.run_for(20 * SECOND);
    for number in 0..3 {
        let records = mesh.records(number).unwrap();
        assert!(records.get(&odd).is_none(), "node {number}");
        assert!(records.get(&fine).is_some(), "node {number}");
        assert!(records.held_back().map(|record| &record.key).eq([&odd]), "node {number}");
    }
    // A node with a correct clock can still change every record that the others see.
    assert!(mesh.edit(1, fine.clone(), RecordBody::Tombstone));
    mesh.run_for(5 * SECOND);
    assert!(mesh.record(0, &fine).unwrap().is_tombstone());
}

#[test]
fn an_idle_mesh_sends_almost_nothing() {
    let mut mesh = mesh_without_gossip(8, 50, Quality::default());
    mesh.run_for(5 * SECOND);
    (0..50).for_each(|nth| _ = put(&mut mesh, nth, &format!("k{nth}")));
    mesh.run_for(SECOND);
    mesh.wait_for(SECOND, 30 * SECOND, SimulatedMesh::records_agree).unwrap();
    mesh.run_for(5 * SECOND);
    let before = mesh.traffic().records;
    mesh.run_for(60 * SECOND);
    let rate = (mesh.traffic().records - before) / (60 * 50);
    println!("{rate} bytes per node and second");
    assert!(rate <= 100, "{rate}");
}
