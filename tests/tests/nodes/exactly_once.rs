//! Messages that commit with a transaction (`outbox`), and handlers that record them (`inbox`).

use serde_json::Value;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

const MANIFEST: &str = r#"app = "chain"

[component.till]
wasm = "clerk.wasm"
uses = ["shop", "sales"]

[component.office]
wasm = "clerk.wasm"
uses = ["books", "replies"]

[provider.shop]
contract = "wattle:sql"

[provider.books]
contract = "wattle:sql"

[provider.sales]
contract = "wattle:messaging"
subjects = ["sales.>"]
outbox = "shop"

[provider.replies]
contract = "wattle:messaging"
subjects = ["replies"]
outbox = "books"

[[subscribe]]
component = "office"
subjects = ["sales.>", "replies"]
inbox = "books"
"#;

const WAITING: &str = "SELECT count(*) FROM wattle_outbox";
const BOOKED: &str = "SELECT group_concat(what, ' ') FROM booked";

/// A step of a message that books `what`.
fn book(what: &str) -> String {
    format!("INSERT INTO booked VALUES ('{what}', '$id')")
}

/// Runs a script in the till, and returns its result.
async fn run(shop: &TestNode, script: &str) -> String {
    shop.call("chain/till", "run", &format!("\"{script}\"")).await.unwrap()
}

/// The first value of a statement's result.
async fn sql(node: &TestNode, store: &str, statement: &str) -> String {
    let result = node.verb(["sql", &format!("chain/{store}"), "--csv", statement]).await.ok();
    result.lines().nth(1).unwrap_or_default().into()
}

async fn becomes(node: &TestNode, store: &str, query: &str, expected: &str) {
    eventually(&format!("`{query}` gives `{expected}`"), PATIENCE, async || {
        let found = sql(node, store, query).await;
        holds(found == expected, found)
    })
    .await;
}

async fn queue_has(shop: &TestNode, field: &str, count: u64) {
    eventually(&format!("{count} are {field}"), PATIENCE, async || {
        let listed: Value = shop.verb(["outbox", "--here", "--json"]).await.json();
        holds(listed["groups"][0][field] == count, listed)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_commits_with_its_transaction_and_a_redelivery_changes_nothing() {
    let mesh = TestMesh::new().await;
    let nodes = [mesh.node("shop").args(["--outbox-tries", "1"]), mesh.node("office")];
    let [mut shop, mut office] = Up::start_all(nodes).await;
    meet(&[&shop, &office], PATIENCE).await;
    let manifest = ManifestText::new(MANIFEST)
        .on("component.till", "shop")
        .on("provider.shop", "shop")
        .on("component.office", "office")
        .on("provider.books", "office");
    shop.run(&manifest.write(&mesh, "chain.toml").await, "chain/till", &shop).await;
    sql(&office, "books", "CREATE TABLE booked (what text, id text)").await;
    let sell = |body: &str, end: &str| format!("begin; publish sales.a {body}; {end}");

    // Only a commit publishes, and the handler sees the id that the publisher got.
    for end in ["roll-back", "drop", "SELECT nonsense; commit"] {
        run(&shop, &sell(&book("lost"), end)).await;
    }
    let published = run(&shop, &sell(&book("a"), "commit")).await;
    becomes(&office, "books", BOOKED, "a").await;
    let id = sql(&office, "books", "SELECT id FROM booked").await;
    assert_eq!(published, format!("ok([\"{id}\"])"));

    // The handler's own transactions work inside the inbox's, and so do its messages.
    let steps = ["roll-back", "drop", "commit"].map(|end| format!("begin|{}|{end}", book(end)));
    let reply = format!("publish replies {}", book("reply"));
    run(&shop, &sell(&format!("{}|{reply}|begin|{}", steps.join("|"), book("open")), "commit"))
        .await;
    becomes(&office, "books", BOOKED, "a commit reply").await;
    becomes(&office, "books", WAITING, "0").await;
    becomes(&shop, "shop", WAITING, "0").await;

    // A failed handler changes nothing. Its row stays while it is parked, also after later messages.
    let failing = format!("begin|{}|commit|DELETE FROM missing", book("retried"));
    run(&shop, &sell(&failing, "commit")).await;
    queue_has(&shop, "parked", 1).await;
    run(&shop, &sell(&book("b"), "commit")).await;
    becomes(&office, "books", BOOKED, "a commit reply b").await;
    becomes(&shop, "shop", WAITING, "1").await;
    sql(&office, "books", "CREATE TABLE missing (id text)").await;
    shop.verb(["outbox", "retry", "chain", "--here"]).await.ok();
    becomes(&shop, "shop", WAITING, "0").await;
    sql(&office, "books", "DELETE FROM booked WHERE what != 'retried'").await;

    // Rows stay until they are handled, and a restart does not queue them twice.
    assert!(office.stop(PATIENCE).await.success());
    for what in ["c", "d"] {
        run(&shop, &sell(&book(what), "commit")).await;
    }
    queue_has(&shop, "waiting", 2).await;
    shop.kill();
    shop.restart().await;
    shop.sees_running("chain/till", &[&shop]).await;
    sql(&shop, "shop", "CREATE TABLE saved AS SELECT * FROM wattle_outbox").await;
    assert_eq!(sql(&shop, "shop", WAITING).await, "2");
    run(&shop, &sell(&book("e"), "commit")).await;
    queue_has(&shop, "waiting", 3).await;
    office.restart().await;
    becomes(&shop, "shop", WAITING, "0").await;
    assert_eq!(sql(&office, "books", BOOKED).await, "retried c d e");

    // The rows come back, as they do for a new leader that has missed their deletion.
    let restore = "INSERT INTO wattle_outbox SELECT NULL, writer, sequence, provider, site, \
                   subject, body FROM saved";
    sql(&shop, "shop", restore).await;
    run(&shop, &sell(&book("f"), "commit")).await;
    becomes(&shop, "shop", WAITING, "0").await;
    assert_eq!(sql(&office, "books", BOOKED).await, "retried c d e f");
    assert_eq!(office.metrics().await.counter("messages_handled"), 6);
    let remembered = sql(&office, "books", "SELECT count(*) FROM wattle_inbox").await;
    assert!(remembered.parse::<u32>().unwrap() <= 4, "{remembered} of 9 ids are kept");

    // An app can't publish other subjects by writing rows.
    let forged = "begin; INSERT INTO wattle_outbox VALUES (NULL, 'x', 1, 'sales', '', 'replies', x'00'); commit";
    assert_eq!(run(&shop, forged).await, "ok([])");
    shop.has_logged("a message stays in the database's outbox").await;
}

#[tokio::test]
async fn a_transaction_from_statements_has_the_outbox_and_the_inbox_and_ends_with_its_call() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("shop").start().await;
    let reused = "[component.till]\nlimits = { reuse = 100, time = \"30s\" }";
    let manifest = ManifestText::new(MANIFEST).with("[component.till]", reused);
    node.run(&manifest.write(&mesh, "chain.toml").await, "chain/till", &node).await;
    sql(&node, "books", "CREATE TABLE booked (what text, id text)").await;
    let sell = async |body: &str, end: &str| {
        let result =
            run(&node, &format!("BEGIN; SAVEPOINT a; publish sales.a {body}; {end}")).await;
        assert!(result.starts_with("ok("), "{end}: {result}");
    };
    // A transaction that stayed open would make the next `BEGIN` fail with `busy`.
    for end in ["ROLLBACK", "ROLLBACK TO a; COMMIT", "SELECT 1", "leak"] {
        sell(&book("lost"), end).await;
    }
    let steps = ["ROLLBACK", "COMMIT", "leak"].map(|end| {
        format!("BEGIN|{}|publish replies {}|{end}", book(end), book(&format!("re:{end}")))
    });
    sell(&steps.join("|"), "COMMIT").await;
    becomes(&node, "shop", WAITING, "0").await;
    becomes(&node, "books", WAITING, "0").await;
    assert_eq!(sql(&node, "books", BOOKED).await, "COMMIT re:COMMIT");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_shares_its_transactions_fate_and_leaves_the_last_row_id_alone_on_any_node() {
    const ROWS: &str = "SELECT group_concat(id || ':' || changed, ' ') FROM receipts";
    const FIRST: &str = "DELETE FROM receipts; INSERT INTO receipts VALUES (40, 0), (41, 0)";
    const NEXT: &str = "INSERT INTO receipts VALUES (last_insert_rowid() + 1, changes())";
    let mesh = TestMesh::new().await;
    let [shop, other] = Up::start_all([mesh.node("shop"), mesh.node("other")]).await;
    meet(&[&shop, &other], PATIENCE).await;
    let publish = |what: &str| format!("publish sales.a {}", book(what));

    for (name, till) in [("shop", &shop), ("other", &other)] {
        let manifest = ManifestText::new(MANIFEST)
            .on("component.till", name)
            .on("provider.shop", "shop")
            .on("component.office", "shop")
            .on("provider.books", "shop");
        till.run(&manifest.write(&mesh, "chain.toml").await, "chain/till", till).await;
        sql(&shop, "books", "CREATE TABLE IF NOT EXISTS booked (what text, id text)").await;
        let receipts = "CREATE TABLE IF NOT EXISTS receipts (id integer PRIMARY KEY, changed int)";
        sql(&shop, "shop", receipts).await;

        for (begin, roll_back, commit) in
            [("begin", "roll-back", "commit"), ("BEGIN", "ROLLBACK", "COMMIT")]
        {
            sql(&shop, "books", "DELETE FROM booked").await;
            let [lost, a, b] = ["lost", "a", "b"].map(publish);
            run(till, &format!("{begin}; {lost}; {roll_back}")).await;
            run(till, &format!("{begin}; {FIRST}; {a}; {NEXT}; {b}; {commit}; {NEXT}")).await;
            assert_eq!(sql(&shop, "shop", ROWS).await, "40:0 41:0 42:2 43:1", "{name}, {begin}");
            becomes(&shop, "books", BOOKED, "a b").await;
            becomes(&shop, "shop", WAITING, "0").await;
        }

        // A message that can't be stored takes the rest of the transaction with it.
        let refuse = "CREATE TRIGGER refuse BEFORE INSERT ON wattle_outbox \
                      BEGIN SELECT raise(ABORT, 'no room'); END";
        sql(&shop, "shop", refuse).await;
        let result = run(till, &format!("begin; {FIRST}; {}; commit", publish("lost"))).await;
        assert!(result.starts_with("err(") && result.contains("no room"), "{name}: {result}");
        assert_eq!(sql(&shop, "shop", ROWS).await, "40:0 41:0 42:2 43:1");
        sql(&shop, "shop", "DROP TRIGGER refuse").await;
    }
}

#[tokio::test]
async fn the_messages_in_a_removed_outbox_are_named_before_it_is_deleted() {
    let mesh = TestMesh::new().await;
    let shop = mesh.node("shop").start().await;
    shop.apply(&ManifestText::new(MANIFEST).write(&mesh, "chain.toml").await).await.ok();
    // The office lacks the table, so both keep waiting.
    for what in ["a", "b"] {
        run(&shop, &format!("begin; publish sales.a {}; commit", book(what))).await;
    }
    assert!(!shop.verb(["store", "ls"]).await.stderr.contains("undelivered"));

    shop.verb(["rm", "chain"]).await.ok();
    for line in ["store ls", "store rm chain/shop", "store rm chain/shop --yes"] {
        let said = shop.verb(line.split(' ')).await.stderr;
        assert!(said.contains("2 messages wait in `chain/shop`"), "{line}: {said}");
        assert!(!said.contains("chain/books"), "{line}: {said}");
    }
    assert!(!shop.verb(["store", "ls"]).await.stderr.contains("undelivered"));
}
