//! Planned changes under load, during which no request may fail.

use std::cell::Cell;
use std::time::Duration;

use wattle_tests::node::meet;
use wattle_tests::wait::{eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

use super::cluster::{STORES, has_voters, leaders, manifest};
use super::gateway::Gateway;
use super::load::{Load, RECOVERY, insist};

async fn start(mesh: &TestMesh) -> [TestNode; 3] {
    // A handover then waits as long as a call may take, so a busy machine aborts no transaction.
    let up = |name| mesh.node(name).http().args(["--drain", "60"]);
    let nodes = Up::start_all(["a", "b", "c"].map(up)).await;
    meet(&nodes.each_ref(), RECOVERY).await;
    nodes
}

async fn load(nodes: impl Iterator<Item = &TestNode>) -> Load {
    let mut gateways = Vec::new();
    for node in nodes {
        gateways.push(Gateway { place: None, address: node.http().await, timeout: RECOVERY });
    }
    let load = Load::start(gateways, 1).await;
    load.is_served_by_all().await;
    load
}

async fn fails_no_request(load: Load) {
    load.is_served_by_all().await;
    let record = load.stop().await;
    assert_eq!(record.violations(), [""; 0]);
    assert_eq!(record.failures, [""; 0]);
}

async fn gets_voters(node: &TestNode, count: usize) {
    eventually("the stores have their voters", RECOVERY, async || has_voters(node, count).await)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_graceful_stop_of_the_leader_fails_no_request() {
    let mesh = TestMesh::new().await;
    let mut nodes = start(&mesh).await;
    nodes[0].apply(&manifest(&mesh, "replicas = 3", "30s").await).await.ok();
    for store in 0..STORES.len() {
        gets_voters(&nodes[0], 3).await;
        let leader = leaders(&nodes[0], &nodes).await[store];
        let load = load([1, 2].into_iter().map(|step| &nodes[(leader + step) % 3])).await;
        let [leading, other] = nodes.get_disjoint_mut([leader, (leader + 1) % 3]).unwrap();
        let has_stopped = Cell::new(false);
        let operate = async |arguments: &[&str]| {
            while !has_stopped.get() {
                other.verb(arguments).await.ok();
            }
        };
        let stop = async {
            assert!(leading.stop(RECOVERY).await.success());
            has_stopped.set(true);
        };
        let (put, query) = (["kv", "put", STORES[0], "note", "1"], ["sql", STORES[1], "SELECT 1"]);
        tokio::join!(operate(&put), operate(&query), stop);
        fails_no_request(load).await;
        nodes[leader].restart().await;
    }
}

#[tokio::test]
async fn a_graceful_stop_of_the_leader_lets_a_slow_transaction_commit() {
    /// Longer than the shortest wait of a handover.
    const SLOW: Duration = Duration::from_secs(3);
    let mesh = TestMesh::new().await;
    let mut nodes = start(&mesh).await;
    nodes[0].apply(&manifest(&mesh, "replicas = 3", "30s").await).await.ok();
    gets_voters(&nodes[0], 3).await;
    let [_, leader, _] = leaders(&nodes[0], &nodes).await;
    let address = nodes[(leader + 1) % 3].http().await;
    let gateway = Gateway { place: None, address, timeout: RECOVERY };
    insist(&gateway, "/open/1/100").await;

    let stop_meanwhile = async {
        eventually("the transaction is open", RECOVERY, async || {
            let signal = gateway.get("/get/signal").await;
            holds(signal.as_ref().is_ok_and(|signal| signal == "1"), signal)
        })
        .await;
        let release = async {
            tokio::time::sleep(SLOW).await;
            gateway.get("/set/signal/2").await.unwrap();
        };
        tokio::join!(nodes[leader].stop(RECOVERY), release).0
    };
    let (held, stopped) = tokio::join!(gateway.get("/hold/signal"), stop_meanwhile);

    held.unwrap();
    assert!(stopped.success());
    assert_eq!(insist(&gateway, "/audit").await, "100 1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_store_goes_from_one_replica_to_three_and_back_while_it_serves() {
    let mesh = TestMesh::new().await;
    let nodes = start(&mesh).await;
    let apply = async |settings| nodes[0].apply(&manifest(&mesh, settings, "30s").await).await.ok();
    apply("").await;
    let load = load(nodes.iter()).await;
    for (settings, voters) in [("replicas = 3", 3), ("replicas = 1", 1), ("", 1)] {
        apply(settings).await;
        gets_voters(&nodes[0], voters).await;
        load.is_served_by_all().await;
    }
    fails_no_request(load).await;
}
