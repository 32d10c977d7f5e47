//! Replicated stores in majority mode under load and faults, on three real nodes. `cargo xtask faults` runs many more
//! faults than this test does by default.
//!
//! `porcupine-rs` checks the histories of the key-value store and of the blob store for linearizability, and the SQL
//! database holds a bank whose books must match the acknowledged transfers.

mod bank;
mod cluster;
mod fault;
mod gateway;
mod history;
mod load;
mod planned;
mod planted;

use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use wattle_tests::seeds;

use self::cluster::Cluster;
use self::fault::Fault;
use self::load::Load;

/// Number of faults for each seed in CI, and when `WATTLE_TEST_SEEDS` names the seeds. The former are the first of the
/// latter.
const FAULTS: [usize; 2] = [3, 20];

#[test]
fn random_faults_lose_nothing_repeat_nothing_and_cause_no_stale_read() {
    if Cluster::is_available("random_faults_lose_nothing_repeat_nothing_and_cause_no_stale_read") {
        seeds::run_each(1..=2, 2, |seed| block_on(play(seed)));
    }
}

async fn play(seed: u64) {
    let count = FAULTS[usize::from(seeds::are_given())];
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut cluster = Cluster::start().await;
    let load = Load::start(cluster.gateways(), seed).await;
    load.is_served_by_all().await;
    cluster.back_up().await;

    for (number, fault) in (1..).zip(Fault::sequence(&mut rng).take(count)) {
        let (target, role) = cluster.choose_target(&mut rng).await;
        let name = format!("seed {seed}, fault {number}: {fault:?} on {role}");
        let (waits, hold) =
            (rng.random_bool(0.75), Duration::from_millis(rng.random_range(0..600)));
        let random = rng.random();
        fault.inject(&mut cluster, target, random).await;
        let begun = Instant::now();
        // Without the wait, the fault may end in the middle of an election.
        let mut served = String::new();
        if waits && fault != Fault::PowerCutOfAll {
            load.is_served(&name).await;
            served = format!("served after {:.1} s, ", begun.elapsed().as_secs_f64());
        }
        tokio::time::sleep(hold).await;
        fault.heal(&mut cluster, target).await;
        let healed = Instant::now();
        cluster.is_whole(&name).await;
        load.is_served_by_all().await;
        println!("{name}; {served}whole {:.1} s after its end", healed.elapsed().as_secs_f64());
    }

    let record = load.stop().await;
    println!("seed {seed}: {count} faults; {record}");
    assert_eq!(record.violations(), [""; 0], "seed {seed}");
}

/// The clients get a thread of their own, since faults block the test's.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.worker_threads(1).enable_all().build().unwrap().block_on(future)
}
