//! A firewall begins to drop UDP, and stops again. This test is skipped without root.

use std::time::Instant;

use wattle_tests::manifest::ManifestText;
use wattle_tests::network::Network;
use wattle_tests::requirement::networks;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

/// Calls from `shop` to `office` until both use `transport`. Returns the errors of the calls that failed.
async fn call_until_on(shop: &TestNode, office: &TestNode, transport: &str) -> Vec<String> {
    let (begun, mut failed) = (Instant::now(), Vec::new());
    let switch = async {
        for (node, other) in [(shop, office), (office, shop)] {
            eventually(&format!("{} uses {transport}", node.name()), 3 * PATIENCE, async || {
                let nodes = node.nodes().await;
                let used = nodes.get(other.id()).and_then(|one| one.transport.clone());
                holds(used.as_deref() == Some(transport), nodes)
            })
            .await;
        }
        println!("on {transport} after {:?}", begun.elapsed());
    };
    let mut switch = std::pin::pin!(switch);
    let mut has_switched = false;
    loop {
        let was_on_it = has_switched;
        let mut call = std::pin::pin!(shop.call("shop/basket", "cheapest", r#"["tea"]"#));
        let answer = loop {
            tokio::select! {
                answer = &mut call => break answer,
                () = &mut switch, if !has_switched => has_switched = true,
            }
        };
        if was_on_it {
            answer.unwrap();
            return failed;
        }
        failed.extend(answer.err().map(|error| format!("{error:?}")));
    }
}

#[tokio::test]
async fn calls_move_to_tcp_while_udp_is_blocked_and_back_without_a_failure() {
    if !networks("calls_move_to_tcp_while_udp_is_blocked_and_back_without_a_failure") {
        return;
    }
    let (mesh, mut network) = (TestMesh::new().await, Network::new());
    let (here, there) = (network.place(), network.place());
    there.wall_in();
    let office = mesh.node("office").at(&here).discovery(["--no-mdns"]);
    let shop =
        mesh.node("shop").at(&there).discovery(["--no-mdns", "--join", &here.join_address()]);
    let [office, shop] = Up::start_all([office, shop]).await;
    let app = ManifestText::of_example("shop").on("component.pricing", "office");
    let app = app.on("component.basket", "shop").write(&mesh, "shop.toml").await;
    office.sees(&[&shop], PATIENCE).await;
    office.apply(&app).await.ok();
    shop.sees_running("shop/pricing", &[&office]).await;
    shop.sees_running("shop/basket", &[&shop]).await;
    assert_eq!(call_until_on(&shop, &office, "quic").await, [""; 0]);

    there.line().block_udp();
    // The call that is in flight fails. One more may begin before the other connection is chosen.
    let failed = call_until_on(&shop, &office, "tcp").await;
    assert!(failed.len() <= 2, "{failed:?}");
    let table = office.verb(["nodes"]).await.ok();
    assert!(table.contains("alive (over TCP)"), "{table}");

    there.line().unblock_udp();
    assert_eq!(call_until_on(&shop, &office, "quic").await, [""; 0]);
}
