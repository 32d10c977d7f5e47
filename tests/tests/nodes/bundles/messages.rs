//! Durable messages that cross the gap.

use serde_json::Value;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode};

use super::{Gap, bundle, count, node_of};

/// A message is a statement that its handler runs. Only the office has an inbox.
pub(super) const MANIFEST: &str = r#"app = "chain"

[component.till]
wasm = "clerk.wasm"
on = { cell = "ship" }
uses = ["shop", "sales"]

[component.office]
wasm = "clerk.wasm"
on = { name = "office" }
uses = ["books", "prices"]

[provider.shop]
contract = "wattle:sql"
on = { cell = "ship" }

[provider.books]
contract = "wattle:sql"
on = { name = "office" }

[provider.sales]
contract = "wattle:messaging"
subjects = ["sales"]
outbox = "shop"

[provider.prices]
contract = "wattle:messaging"
subjects = ["prices"]

[[subscribe]]
component = "office"
subjects = ["sales"]
group = "books"
inbox = "books"

[[subscribe]]
component = "till"
subjects = ["prices"]
group = "tills"
"#;

pub(super) const BOOKED: &str = "SELECT group_concat(what, ' ') FROM booked";

pub(super) fn book(what: &str) -> String {
    format!("INSERT INTO booked VALUES ('{what}')")
}

pub(super) async fn becomes(node: &TestNode, store: &str, query: &str, expected: &str) {
    eventually(&format!("`{query}` gives `{expected}`"), PATIENCE, async || {
        let found = node.verb(["sql", store, "--csv", query]).await.ok();
        holds(found.lines().nth(1) == Some(expected), found.clone())
    })
    .await;
}

/// Waits until `count` messages of `group` wait on `node`, for a bundle to `cell` if there are any. An empty name means no bundle.
pub(super) async fn waits(node: &TestNode, group: &str, count: u64, cell: &str) {
    eventually(&format!("{count} wait on {}", node.name()), PATIENCE, async || {
        let listed: Value = node.verb(["outbox", "--here", "--json"]).await.json();
        let mut queues = listed["groups"].as_array().unwrap().iter();
        let queue = queues.find(|one| one["group"] == group).unwrap_or(&Value::Null);
        let is_right = queue["waiting"].as_u64().unwrap_or(0) == count
            && (count == 0 || queue["bundle"]["cell"].as_str().unwrap_or("") == cell);
        holds(is_right, queue.clone())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_cross_once_and_in_order_whichever_node_has_the_stick_and_when_the_line_is_back() {
    let mut gap = Gap::start(TestMesh::new().await, |up| up).await;
    let desk = node_of(&gap.mesh, "hq", "desk").start().await;
    meet(&[&gap.office, &desk], PATIENCE).await;
    gap.trip().await;
    let manifest = ManifestText::new(MANIFEST).write(&gap.mesh, "chain.toml").await;
    gap.office.run(&manifest, "chain/office", &gap.office).await;
    gap.trip().await;
    gap.ship.sees_running("chain/till", &[&gap.ship]).await;
    desk.sees_running("chain/office", &[&gap.office]).await;
    for (node, store) in [(&gap.office, "chain/books"), (&gap.ship, "chain/shop")] {
        node.verb(["sql", store, "CREATE TABLE booked (what text)"]).await.ok();
    }
    let sell = async |ship: &TestNode, what: &str| {
        let script = format!("\"begin; publish sales {}; commit\"", book(what));
        ship.call("chain/till", "run", &script).await.unwrap();
    };
    let price =
        async |what: &str| desk.verb(["publish", "prices", &book(what), "--durable"]).await.ok();

    // The publisher is not the node with the stick. The answer is lost, so the next bundle has the message again.
    price("a").await;
    waits(&desk, "chain/tills", 1, "ship").await;
    bundle(&gap.office, "pack", &gap.stick, &[]).await.ok();
    let lost = gap.copy_of_stick("lost");
    bundle(&gap.ship, "sync", &lost, &[]).await.ok();
    becomes(&gap.ship, "chain/shop", BOOKED, "a").await;
    gap.ship.kill();
    gap.ship.restart().await;
    gap.ship.sees_running("chain/till", &[&gap.ship]).await;
    price("b").await;
    for what in ["1", "2"] {
        sell(&gap.ship, what).await;
    }
    waits(&gap.ship, "chain/books", 2, "hq").await;
    let packed: Value = bundle(&gap.office, "pack", &gap.stick, &["--json"]).await.json();
    assert_eq!(count(&packed["packed"][0], "messages"), 2, "{packed}");
    let at_ship: Value = bundle(&gap.ship, "sync", &gap.stick, &["--json"]).await.json();
    assert_eq!(count(&at_ship["taken"][0], "messages"), 1, "{at_ship}");
    becomes(&gap.ship, "chain/shop", BOOKED, "a b").await;

    // Another node than the subscriber's takes the answer, twice. The rows stay until the ship knows.
    let twice = gap.copy_of_stick("twice");
    for stick in [&gap.stick, &twice] {
        bundle(&desk, "sync", stick, &[]).await.ok();
    }
    becomes(&gap.office, "chain/books", BOOKED, "1 2").await;
    becomes(&gap.ship, "chain/shop", "SELECT count(*) FROM wattle_outbox", "2").await;
    waits(&desk, "chain/books", 0, "").await;
    gap.trip().await;
    becomes(&gap.ship, "chain/shop", "SELECT count(*) FROM wattle_outbox", "0").await;
    waits(&desk, "chain/tills", 0, "").await;

    // The line comes back before the answer, and the ship has no inbox that would hide a duplicate.
    price("c").await;
    bundle(&gap.office, "pack", &gap.stick, &[]).await.ok();
    bundle(&gap.ship, "sync", &gap.stick, &[]).await.ok();
    price("d").await;
    gap.office.verb(["bundle", "online", "ship"]).await.ok();
    assert!(gap.ship.stop(PATIENCE).await.success());
    let neighbours = gap.mesh.folder().join("nodes-of-hq");
    gap.ship.discover(["--no-mdns".as_ref(), "--host-directory".as_ref(), neighbours.as_os_str()]);
    gap.ship.restart().await;
    waits(&desk, "chain/tills", 0, "").await;
    becomes(&gap.ship, "chain/shop", BOOKED, "a b c d").await;
}
