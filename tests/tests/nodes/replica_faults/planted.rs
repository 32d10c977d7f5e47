//! Faults that no store can survive, to show that the checks catch them. The binary is the one that ships.

use wattle_tests::disk::copy_folder;
use wattle_tests::wait::{eventually, holds};

use super::cluster::{Cluster, STORES};
use super::fault::{Fault, restart_all};
use super::load::{Load, RECOVERY};

#[test]
fn the_checks_catch_repeated_writes_lost_writes_and_a_split_brain() {
    if Cluster::is_available("the_checks_catch_repeated_writes_lost_writes_and_a_split_brain") {
        super::block_on(async {
            let mut cluster = Cluster::start().await;
            repeat_writes(&cluster).await;
            roll_back_all_replicas(&mut cluster).await;
            split_the_brain(&mut cluster).await;
        });
    }
}

async fn repeat_writes(cluster: &Cluster) {
    let load = Load::start(cluster.gateways(), 1).await;
    load.add_to_witness(2).await;
    load.transfer_twice().await;
    is_caught("a client repeats acknowledged writes", load, "applied twice").await;
}

/// Puts back raw copies of all data folders, which no node can notice.
async fn roll_back_all_replicas(cluster: &mut Cluster) {
    let load = Load::start(cluster.gateways(), 2).await;
    let copies = [0, 1, 2].map(|at| cluster.backup(at));
    for is_restored in [false, true] {
        cluster.nodes.iter_mut().for_each(|node| node.kill());
        for (node, copy) in cluster.nodes.iter().zip(&copies) {
            if is_restored {
                std::fs::remove_dir_all(node.data()).unwrap();
                copy_folder(copy, node.data());
            } else {
                copy_folder(node.data(), copy);
            }
        }
        restart_all(cluster).await;
        load.is_served_by_all().await;
        load.add_to_witness(1).await;
    }
    is_caught("all replicas are rolled back", load, "transfers are lost").await;
}

/// An operator takes the stores over on an isolated node, while the majority goes on.
async fn split_the_brain(cluster: &mut Cluster) {
    cluster.is_whole("the rollback").await;
    let load = Load::start(cluster.gateways(), 3).await;
    // The node can only take over what it has.
    load.is_served_by_all().await;
    Fault::Partition.inject(cluster, 2, 0).await;
    for store in STORES {
        eventually("the isolated node takes over", RECOVERY, async || {
            let answer = cluster.nodes[2].verb(["store", "take-over", store, "--yes"]).await;
            holds(answer.code == Some(0), answer)
        })
        .await;
    }
    load.is_served_by_all().await;
    load.add_to_witness(1).await;
    is_caught("both sides of a partition serve", load, "transfers are lost").await;
}

/// Asserts that the checks of the key-value store and of the bank fail, the latter with `part`.
async fn is_caught(planted: &str, load: Load, part: &str) {
    let violations = load.stop().await.violations();
    for (start, part) in [("key ", "is not linearizable"), ("", part)] {
        let found = violations.iter().find(|it| it.starts_with(start) && it.contains(part));
        println!("{planted}: {}", found.unwrap_or_else(|| panic!("{planted}: {violations:#?}")));
    }
}
