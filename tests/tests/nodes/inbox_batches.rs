//! Consecutive messages that share a transaction of their inbox.

use serde_json::Value;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::{counts, meet};
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

/// A message that uses up one attempt is parked. The auditor has no inbox, so it books each copy of a reply.
const MANIFEST: &str = r#"app = "chain"

[component.till]
wasm = "clerk.wasm"
uses = ["shop", "sales"]

[component.office]
wasm = "OFFICE.wasm"
uses = ["books", "replies"]

[component.auditor]
wasm = "clerk.wasm"
uses = ["audit", "replies"]

[provider.shop]
contract = "wattle:sql"

[provider.books]
contract = "wattle:sql"

[provider.audit]
contract = "wattle:sql"

[provider.sales]
contract = "wattle:messaging"
subjects = ["sales.>"]
outbox = "shop"

[provider.replies]
contract = "wattle:messaging"
subjects = ["replies"]

[[subscribe]]
component = "office"
subjects = ["sales.>"]
inbox = "books"
attempts = 1

[[subscribe]]
component = "auditor"
group = "auditor"
subjects = ["replies"]
"#;

const CREATE: &str = "CREATE TABLE booked (what text NOT NULL)";
const BOOKED: &str = "SELECT group_concat(what, ' ') FROM booked";

/// A statement whose failure ends its transaction.
const FAILING: &str = "INSERT INTO booked VALUES (NULL)";

/// Number of times that each case is sent. A busy machine may end a batch early.
const ROUNDS: usize = 5;

/// Starts the app with `office` as the guest of the handler.
async fn start(mesh: &TestMesh, office: &str) -> TestNode {
    let node = mesh.node("shop").start().await;
    let manifest = ManifestText::new(MANIFEST).with("OFFICE", office);
    node.run(&manifest.write(mesh, "chain.toml").await, "chain/till", &node).await;
    sql(&node, "books", CREATE).await;
    sql(&node, "audit", CREATE).await;
    node
}

fn book(what: &str) -> String {
    format!("INSERT INTO booked VALUES ('{what}')")
}

/// Commits the messages together, so that one delivery has them all.
async fn publish(node: &TestNode, bodies: &[String]) {
    let steps: Vec<_> = bodies.iter().map(|body| format!("publish sales.a {body}")).collect();
    let script = format!("\"begin; {}; commit\"", steps.join("; "));
    let result = node.call("chain/till", "run", &script).await.unwrap();
    assert!(result.starts_with("ok("), "{result}");
}

/// The first value of a statement's result.
async fn sql(node: &TestNode, store: &str, statement: &str) -> String {
    let result = node.verb(["sql", &format!("chain/{store}"), "--csv", statement]).await.ok();
    result.lines().nth(1).unwrap_or_default().into()
}

/// Waits until `store` has booked `round`, [`ROUNDS`] times.
async fn has_booked(node: &TestNode, store: &str, round: &str) {
    let expected = [round; ROUNDS].join(" ");
    eventually(&format!("`{store}` has `{expected}`"), PATIENCE, async || {
        let found = sql(node, store, BOOKED).await;
        holds(found == expected, found)
    })
    .await;
}

async fn has_parked(node: &TestNode, count: usize) {
    eventually(&format!("{count} are parked"), PATIENCE, async || {
        let listed: Value = node.verb(["outbox", "--here", "--json"]).await.json();
        let groups = listed["groups"].as_array().into_iter().flatten();
        let parked: u64 = groups.filter_map(|group| group["parked"].as_u64()).sum();
        holds(parked == count as u64, listed)
    })
    .await;
}

#[tokio::test]
async fn only_the_message_that_fails_is_undone_and_uses_up_an_attempt() {
    let mesh = TestMesh::new().await;
    let node = start(&mesh, "dispatcher").await;
    let deferred = "CREATE TABLE lines (id integer PRIMARY KEY, \
                    parent integer REFERENCES lines DEFERRABLE INITIALLY DEFERRED)";
    sql(&node, "books", deferred).await;

    let in_savepoint = format!("begin|{}|trap", book("lost"));
    let at_commit = "INSERT INTO lines VALUES (NULL, -1)";
    let failures = ["fail no", "trap", "reject no", &in_savepoint, FAILING, at_commit];
    for (earlier, failure) in failures.iter().enumerate() {
        let failing = format!("{}|{failure}", book("lost"));
        for round in 0..ROUNDS {
            publish(&node, &[book("a"), book("b"), failing.clone(), book("c")]).await;
            has_parked(&node, earlier * ROUNDS + round + 1).await;
        }
        has_booked(&node, "books", "a b c").await;
        sql(&node, "books", "DELETE FROM booked").await;
    }

    let handled = (failures.len() * ROUNDS * 3) as u64;
    eventually("each is counted once", PATIENCE, async || {
        let counted = node.metrics().await.counter("messages_handled");
        holds(counted == handled, counted)
    })
    .await;
}

#[tokio::test]
async fn what_a_handler_does_outside_its_inbox_is_not_repeated_when_another_fails() {
    let mesh = TestMesh::new().await;
    let node = start(&mesh, "clerk").await;

    // The first reply is that of a follower, and the second that of a batch's first message.
    let replying = |what| format!("{}|publish replies {}", book(what), book(what));
    for round in 0..ROUNDS {
        publish(&node, &[book("a"), replying("b"), replying("c"), book("d"), FAILING.into()]).await;
        has_parked(&node, round + 1).await;
    }
    has_booked(&node, "books", "a b c d").await;
    has_booked(&node, "audit", "b c").await;
}

#[tokio::test]
async fn a_handler_sees_nothing_that_an_earlier_one_has_left_on_the_connection() {
    let mesh = TestMesh::new().await;
    let node = start(&mesh, "clerk").await;

    let last_rowid = "INSERT INTO booked VALUES (last_insert_rowid())";
    let shadow = "CREATE TEMP TABLE booked (what text)";
    for _ in 0..ROUNDS {
        publish(&node, &[book("a"), last_rowid.into(), shadow.into(), book("b")]).await;
    }
    has_booked(&node, "books", "a 0 b").await;
}

/// Starts a shop whose messages go to the second node, while the third serves their inbox and runs the handler too.
async fn start_apart(mesh: &TestMesh) -> [TestNode; 3] {
    let [shop, front, back] =
        Up::start_all(["shop", "front", "back"].map(|it| mesh.node(it))).await;
    meet(&[&shop, &front, &back], PATIENCE).await;
    let run_handler_on = async |names: &str, nodes: &[&TestNode]| {
        let placed =
            format!("wasm = \"clerk.wasm\"\non = {{ name = {names} }}\nreplicas = \"all\"");
        let manifest = ManifestText::new(MANIFEST).with("wasm = \"OFFICE.wasm\"", &placed);
        let manifest = manifest.on("component.till", "shop").on("provider.shop", "shop");
        let manifest = manifest.on("provider.books", "back").write(mesh, "chain.toml").await;
        shop.run(&manifest, "chain/till", &shop).await;
        shop.sees_running("chain/office", nodes).await;
    };

    // A sender keeps to the first node that it has used.
    run_handler_on(r#""front""#, &[&front]).await;
    sql(&shop, "books", CREATE).await;
    publish(&shop, &[book("first")]).await;
    counts(&[&front], "messages_handled").await;
    run_handler_on(r#"["front", "back"]"#, &[&front, &back]).await;
    [shop, front, back]
}

#[tokio::test]
async fn a_backlog_moves_to_the_node_that_serves_its_inbox() {
    let mesh = TestMesh::new().await;
    let [shop, _front, back] = start_apart(&mesh).await;

    let sales: Vec<String> = (0..200).map(|number| number.to_string()).collect();
    publish(&shop, &sales.iter().map(|sale| book(sale)).collect::<Vec<_>>()).await;
    let expected = format!("first {}", sales.join(" "));
    eventually("each is booked once, and in order", PATIENCE, async || {
        let found = sql(&shop, "books", BOOKED).await;
        holds(found == expected, found)
    })
    .await;
    counts(&[&back], "messages_handled").await;
}

#[tokio::test]
async fn single_messages_move_to_the_node_that_serves_their_inbox() {
    let mesh = TestMesh::new().await;
    let [shop, _front, back] = start_apart(&mesh).await;

    let mut expected = String::from("first");
    for sale in ["second", "third"] {
        publish(&shop, &[book(sale)]).await;
        expected += &format!(" {sale}");
        eventually("each is booked once, and in order", PATIENCE, async || {
            let found = sql(&shop, "books", BOOKED).await;
            holds(found == expected, found)
        })
        .await;
    }
    counts(&[&back], "messages_handled").await;
}
