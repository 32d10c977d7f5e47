//! `wattle doctor` and `wattle nodes --traffic`, on separate machines.

use serde_json::Value;
use wattle_tests::network::Network;
use wattle_tests::node::meet;
use wattle_tests::requirement::networks;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, Up};

#[tokio::test]
async fn doctor_names_what_is_blocked_and_the_traffic_adds_up_to_the_packets() {
    if !networks("doctor_names_what_is_blocked_and_the_traffic_adds_up_to_the_packets") {
        return;
    }
    let mesh = TestMesh::new().await;
    let mut network = Network::new();
    let (here, there) = (network.place(), network.place());
    let before = there.line().traffic();
    let office = mesh.node("office").at(&here).discovery(["--no-mdns"]);
    let shop = mesh.node("shop").at(&there);
    let shop = shop.discovery(["--no-mdns", "--join", &here.join_address()]);
    let shop = shop.env("HTTPS_PROXY", "http://shop:hunter2@127.0.0.1:9");
    let [office, mut shop] = Up::start_all([office, shop]).await;
    meet(&[&office, &shop], PATIENCE).await;

    // The line also has the failed dials of the start, which are a fixed amount.
    eventually("the kinds add up", PATIENCE, async || {
        let traffic = shop.api("/v1/traffic").await;
        let kinds = traffic["peers"][office.id()].as_object().unwrap().values();
        let bytes = |kind: &Value| ["sent", "received"].map(|way| kind[way].as_u64().unwrap());
        let counted: u64 = kinds.flat_map(bytes).sum();
        let real = (there.line().traffic() - before).total();
        holds(counted > 5_000 && counted.abs_diff(real) < real / 10 + 20_000, (counted, real))
    })
    .await;
    let table = shop.verb(["nodes", "--traffic"]).await.ok();
    let (_, short_id) = office.id().split_at(office.id().len() - 8);
    let row = table.lines().find(|line| line.contains(short_id));
    assert!(row.is_some_and(|row| row.contains(" quic ") && row.contains(" kB")), "{table}");

    there.line().block_udp();
    eventually("the nodes are on TCP", PATIENCE, async || {
        let nodes = shop.verb(["nodes"]).await.ok();
        holds(nodes.contains("(over TCP)"), nodes)
    })
    .await;
    let report = mesh.folder().join("report.txt");
    let text = shop.verb(["doctor", "--report", report.to_str().unwrap()]).await.ok();
    assert!(text.contains("responds only over TCP"), "{text}");
    assert!(text.contains(&format!("allow UDP to {}", here.join_address())), "{text}");
    assert!(text.contains(" encryption "), "{text}");
    let report = std::fs::read_to_string(report).unwrap();
    assert!(report.contains("responds only over TCP") && report.contains(office.id()), "{report}");
    assert!(!report.contains("hunter2"), "{report}");

    shop.kill();
    let answer = shop.verb(["doctor"]).await;
    assert_eq!(answer.code, Some(1));
    assert!(answer.stdout.contains("the node does not respond"), "{}", answer.stdout);
}
