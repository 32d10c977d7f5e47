//! A ship behind a NAT uses a line in port, and sticks at sea.

use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::wire::{Wire, Wires};
use wattle_tests::{TestMesh, TestNode, Up};

use super::messages::{BOOKED, MANIFEST, becomes, book, waits};
use super::{Gap, bundle, node_of};

/// One replica on each side of the gap. Neither may give its own up during a port call.
const STOCK: &str = r#"
[provider.stock]
contract = "wasi:keyvalue"
replicas = 1
during_partition = "each-side"
"#;

/// An office whose wire is cut, and a silent ship that accepts no connection. Both run the app.
async fn at_sea(network: &Wires, line: &Wire) -> Gap {
    let mesh = TestMesh::new().await;
    let nat = network.string().await;
    let office = node_of(&mesh, "hq", "office").behind(line);
    let ship = node_of(&mesh, "ship", "ship").behind(&nat);
    drop(nat);
    network.cut_off(line);
    let [office, ship] = Up::start_all([office, ship]).await;
    office.verb(["bundle", "offline", "ship"]).await.ok();
    let stick = mesh.folder().join("stick");
    std::fs::create_dir(&stick).unwrap();
    let gap = Gap { office, ship, stick, mesh };

    gap.trip().await;
    let manifest = ManifestText::new(MANIFEST).and(STOCK).write(&gap.mesh, "chain.toml").await;
    gap.office.run(&manifest, "chain/office", &gap.office).await;
    gap.trip().await;
    gap.ship.sees_running("chain/till", &[&gap.ship]).await;
    for (node, store) in [(&gap.office, "chain/books"), (&gap.ship, "chain/shop")] {
        node.verb(["sql", store, "CREATE TABLE booked (what text)"]).await.ok();
    }
    gap
}

/// Waits until the command `args` succeeds on `node`, and prints `part`.
async fn shows(node: &TestNode, args: &[&str], part: &str) {
    eventually(&format!("{} shows `{part}`", node.name()), PATIENCE, async || {
        let answer = node.verb(args).await;
        holds(
            answer.code == Some(0) && answer.stdout.contains(part),
            answer.stdout + &answer.stderr,
        )
    })
    .await;
}

/// Sends a message to the ship, which has no inbox that would hide a duplicate.
async fn price(office: &TestNode, what: &str) {
    office.verb(["publish", "prices", &book(what), "--durable"]).await.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ship_dials_out_in_port_and_nothing_that_travels_by_line_and_by_stick_counts_twice() {
    let network = Wires::default();
    let line = network.string().await;
    let gap = at_sea(&network, &line).await;
    let Gap { office, ship, stick, .. } = &gap;
    office.verb(["site", "rename", "ship", "MS Möwe", "--yes"]).await.ok();
    let said = office.verb(["bundle", "offline", "MS Möwe", "--dial"]).await.ok();
    assert!(said.starts_with("offline: MS Möwe\n"), "{said}");
    gap.trip().await;
    shows(ship, &["doctor"], "no line, and uses sticks").await;

    // The stick with the first price is overtaken by the line.
    price(office, "a").await;
    shows(office, &["kv", "put", "chain/stock", "tea", "old"], "").await;
    bundle(office, "pack", stick, &["--for", "ms möwe"]).await.ok();
    network.reconnect(&line);
    becomes(ship, "chain/shop", BOOKED, "a").await;
    shows(office, &["bundle", "status"], "MS Möwe: connected").await;
    shows(ship, &["kv", "put", "chain/stock", "rum", "aboard"], "").await;
    shows(office, &["kv", "put", "chain/stock", "tea", "new"], "").await;
    shows(office, &["kv", "get", "chain/stock", "rum"], "aboard").await;
    shows(ship, &["kv", "get", "chain/stock", "tea"], "new").await;
    waits(office, "chain/tills", 0, "").await;

    network.cut_off(&line);
    shows(office, &["bundle", "status"], "MS Möwe: last word").await;
    let health = &office.api("/v1/apps").await["apps"][0]["health"];
    assert_eq!(health["needs_attention"], false, "{health}");
    bundle(ship, "sync", stick, &[]).await.ok();
    shows(ship, &["kv", "get", "chain/stock", "tea"], "new").await;

    // The line overtakes the answer that confirms the second price.
    price(office, "b").await;
    bundle(office, "pack", stick, &[]).await.ok();
    bundle(ship, "sync", stick, &[]).await.ok();
    becomes(ship, "chain/shop", BOOKED, "a b").await;
    price(office, "c").await;
    network.reconnect(&line);
    waits(office, "chain/tills", 0, "").await;
    bundle(office, "sync", stick, &[]).await.ok();
    becomes(ship, "chain/shop", BOOKED, "a b c").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stick_tells_a_ship_that_it_is_online_and_carries_messages_while_its_line_is_down() {
    let network = Wires::default();
    let line = network.string().await;
    let gap = at_sea(&network, &line).await;
    let Gap { office, ship, .. } = &gap;

    office.verb(["bundle", "online", "ship"]).await.ok();
    price(office, "a").await;
    gap.trip().await;
    becomes(ship, "chain/shop", BOOKED, "a").await;
    waits(office, "chain/tills", 0, "").await;

    network.reconnect(&line);
    price(office, "b").await;
    becomes(ship, "chain/shop", BOOKED, "a b").await;
    shows(office, &["bundle", "status"], "no site is offline").await;
}
