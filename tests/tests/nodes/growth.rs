//! No request fails while a mesh grows and its nodes restart one by one.

use wattle_tests::http::HttpConnection;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::steady::Steady;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, ports};

/// Restarts a node as an update does.
async fn restart(node: &mut TestNode) {
    assert!(node.stop(PATIENCE).await.success());
    node.restart().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_join_and_are_restarted_cost_no_request() {
    let mesh = TestMesh::new().await;
    // The store has its home on a node that is restarted, too.
    let [gate, mut store] = Up::start_all([mesh.node("gate").http(), mesh.node("store")]).await;
    meet(&[&gate, &store], PATIENCE).await;
    let counter = ManifestText::of_example("counter").on("provider.counts", "store");
    gate.apply(&counter.write(&mesh, "counter.toml").await).await.ok();

    let steady = Steady::start(&[&gate]).await;
    // By their ids, some of these nodes are chosen for the component, but they don't trust its publisher.
    let names = ["b", "c", "d"];
    let strangers = Up::start_all(names.map(|name| mesh.node(name).trusting_nobody())).await;
    let [d, e, f] = &strangers;
    meet(&[&gate, &store, d, e, f], PATIENCE).await;
    // Each of these takes the component over if it ranks above the current nodes.
    let joining =
        ["e", "f", "g"].map(|name| mesh.node(name).args(["--http", &ports::tcp().to_string()]));
    let mut joined = Up::start_all(joining).await;
    for node in &mut joined {
        restart(node).await;
    }
    restart(&mut store).await;
    eventually("it runs once, on a node that may", PATIENCE, async || {
        let apps = gate.apps().await;
        let counter = apps.component("counter/counter").unwrap();
        let may = |id: &String| strangers.iter().all(|node| node.id() != id);
        holds(counter.running.len() == 1 && counter.running.iter().all(may), &apps)
    })
    .await;

    let seen = steady.stop().await;
    assert!(seen.failed.is_empty(), "{:#?}", seen.failed);
    // Each was counted once.
    assert_eq!(seen.numbers.last(), Some(&(seen.numbers.len() as u64)), "{:?}", seen.numbers);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_that_stalls_while_another_node_stops_costs_no_request() {
    let mesh = TestMesh::new().await;
    let [gate, mut worker] = Up::start_all([mesh.node("gate").http(), mesh.node("worker")]).await;
    meet(&[&gate, &worker], PATIENCE).await;
    let counter = ManifestText::of_example("counter")
        .on("provider.counts", "worker")
        .on("component.counter", "worker");
    gate.apply(&counter.write(&mesh, "counter.toml").await).await.ok();

    let address = gate.http().await;
    let mut connections = Vec::new();
    for _ in 0..16 {
        let mut connection = HttpConnection::open(address).await;
        assert_eq!(connection.get("any.example", "/peek").await.status, 200);
        connections.push(connection);
    }

    // The gateway finds these requests together with the worker's goodbye, and may send them first.
    gate.process().pause();
    let ask = |mut connection: HttpConnection| {
        tokio::spawn(async move { connection.get("any.example", "/").await })
    };
    let requests: Vec<_> = connections.into_iter().map(ask).collect();
    assert!(worker.stop(PATIENCE).await.success());
    gate.process().resume();
    worker.restart().await;

    let mut numbers: Vec<u64> = Vec::new();
    for request in requests {
        let answer = request.await.unwrap();
        assert_eq!(answer.status, 200, "{answer:?}");
        numbers.push(answer.text.trim().parse().unwrap());
    }
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=16));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_not_heard_of_the_home_of_a_store_yet_costs_no_request() {
    let mesh = TestMesh::new().await;
    let nodes = [mesh.node("gate").http(), mesh.node("store"), mesh.node("worker")];
    let [gate, store, mut worker] = Up::start_all(nodes).await;
    meet(&[&gate, &store, &worker], PATIENCE).await;
    let counter = ManifestText::of_example("counter")
        .on("provider.counts", "store")
        .on("component.counter", "worker");
    gate.apply(&counter.write(&mesh, "counter.toml").await).await.ok();

    let view = gate.nodes().await;
    let address = &view.get(gate.id()).unwrap().addresses[0];
    worker.has_saved(&store).await;
    worker.discover(["--no-mdns", "--host-directory", "off", "--join", address]);
    let steady = Steady::start(&[&gate]).await;
    for _ in 0..3 {
        // Like a new node, it starts the component before the gateway has told it of the store's node.
        assert!(worker.stop(PATIENCE).await.success());
        std::fs::remove_file(worker.data().join("peers.json")).unwrap();
        worker.restart().await;
        worker.has_saved(&store).await;
    }

    let seen = steady.stop().await;
    assert!(seen.failed.is_empty(), "{:#?}", seen.failed);
    assert!(!seen.numbers.is_empty());
}
