//! Meshes and edits for the tests and the benchmark of records.

use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::record::{ConfigRecord, RecordBody, RecordKey};
use wattle_sim::simulated_mesh::NodePlan;
use wattle_sim::simulated_mesh::fabric::Quality;
use wattle_sim::{Settings, SimulatedMesh};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MILLI: Duration = Duration::from_millis(1);

/// Starts nodes that discover each other. They don't gossip, since records don't depend on it.
pub(crate) fn mesh_without_gossip(seed: u64, nodes: usize, links: Quality) -> SimulatedMesh {
    let mut settings = Settings { gossip: false, ..Settings::default() };
    // No superseded write is evicted from the history.
    settings.records.history_per_key = 1000;
    // Keep-alives grow with the square of the nodes, and would be most of the work.
    let pace = u32::try_from(nodes.div_ceil(10)).unwrap();
    settings.timing.keep_alive *= pace;
    settings.timing.idle_timeout *= pace;
    let plan = |number| NodePlan { name: format!("n{number}"), ..NodePlan::default() };
    let plans: Vec<NodePlan> = (0..nodes).map(plan).collect();
    let mut mesh = SimulatedMesh::new(seed, &plans, links, settings);
    (0..nodes).for_each(|number| start(&mut mesh, number));
    mesh
}

/// Starts a node, which discovers the others.
pub(crate) fn start(mesh: &mut SimulatedMesh, number: usize) {
    mesh.start(number);
    (0..mesh.len()).filter(|other| *other != number).for_each(|other| mesh.discover(number, other));
}

pub(crate) fn key(name: &str) -> RecordKey {
    RecordKey::Config(format!("test/load/{name}").parse().unwrap())
}

pub(crate) fn value() -> RecordBody {
    RecordBody::Config(ConfigRecord { value: "1".into() })
}

/// Writes a record at a node that is up.
pub(crate) fn put(mesh: &mut SimulatedMesh, number: usize, name: &str) -> RecordKey {
    assert!(mesh.edit(number, key(name), value()));
    key(name)
}

/// Number of nodes that hold a record of `key`.
pub(crate) fn holders(mesh: &SimulatedMesh, key: &RecordKey) -> usize {
    (0..mesh.len()).filter(|number| mesh.record(*number, key).is_some()).count()
}

/// The sorted times until each of `count` new records is on all of 50 nodes, with 20 ms of latency and this share of the messages
/// dropped.
pub(crate) fn times_to_fifty_nodes(loss_ppm: u32, count: usize) -> Vec<Duration> {
    let links = Quality { latency: 20 * MILLI, jitter: Duration::ZERO, ..Quality::default() };
    let mut mesh = mesh_without_gossip(1, 50, links);
    mesh.run_for(10 * SECOND);
    mesh.set_record_loss(loss_ppm);
    let time = |nth: usize| {
        let pause = 5 * SECOND + mesh.rng().random_range(0..1000) * MILLI;
        mesh.run_for(pause);
        mesh.take_seen();
        let key = put(&mut mesh, nth % 50, &format!("fresh-{nth}"));
        mesh.wait_for(10 * MILLI, 120 * SECOND, |mesh| holders(mesh, &key) == 50).unwrap()
    };
    let mut times: Vec<Duration> = (0..count).map(time).collect();
    times.sort();
    times
}
