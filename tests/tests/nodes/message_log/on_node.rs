//! The log that a provider without `outbox` has on each node.

use serde_json::Value;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode};

use super::{
    BOOKED, BOOKS, MANIFEST, SUBSCRIPTION, add_reports, alone, assert_has, becomes, book, failure,
    outbox, prints, publish, sell, shop_and_office, sql, waiting,
};

/// The app with these `keys` in place of `outbox`.
fn manifest(keys: &str) -> ManifestText {
    ManifestText::new(MANIFEST).with("outbox = \"shop\"", keys)
}

fn subscribed(keys: &str, subject: &str) -> ManifestText {
    manifest(keys).with(SUBSCRIPTION, &SUBSCRIPTION.replace("sales.>", subject))
}

async fn restart(node: &mut TestNode) {
    node.kill();
    node.restart().await;
    node.sees_running("chain/till", &[&*node]).await;
}

/// Books `a`, backs up the books, books `b` and `c`, and returns the path of the backup.
async fn sell_around_a_backup(mesh: &TestMesh, shop: &TestNode, office: &TestNode) -> String {
    let backup = mesh.folder().join("books.backup").to_str().unwrap().to_owned();
    sell(shop, &["a"]).await;
    becomes(office, BOOKS, BOOKED, "a").await;
    office.verb(["store", "backup", BOOKS, &backup]).await.ok();
    sell(shop, &["b", "c"]).await;
    becomes(office, BOOKS, BOOKED, "a b c").await;
    waiting(shop, <[Value]>::is_empty).await;
    backup
}

/// Waits until a backup of `node` has the log, and no message with this `body`.
async fn backup_lacks(mesh: &TestMesh, node: &TestNode, body: &str) {
    let folder = mesh.folder().join("node.backup");
    eventually("a backup of the node lacks the body", PATIENCE, async || {
        _ = std::fs::remove_dir_all(&folder);
        node.verb(["backup", folder.to_str().unwrap()]).await.ok();
        let files = std::fs::read_dir(&folder).unwrap().flatten();
        let contents: Vec<_> = files.filter_map(|file| std::fs::read(file.path()).ok()).collect();
        let has = |text: &str| {
            contents.iter().any(|all| all.windows(text.len()).any(|it| it == text.as_bytes()))
        };
        assert!(has("chain/sales v "), "the backup has no log");
        holds(!has(body), "it has the body")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_books_catch_up_in_order_from_a_node_that_was_down() {
    let mesh = TestMesh::new().await;
    let [mut shop, mut office] = shop_and_office(&mesh, mesh.node("shop"), manifest("")).await;
    let backup = sell_around_a_backup(&mesh, &shop, &office).await;
    office.verb(["store", "restore", &backup, BOOKS, "--replace"]).await.ok();
    becomes(&office, BOOKS, BOOKED, "a b c").await;

    // Newer sales wait on the shop's disk while the books go back again.
    office.kill();
    sell(&shop, &["d", "e"]).await;
    shop.kill();
    office.restart().await;
    becomes(&office, BOOKS, BOOKED, "a b c").await;
    office.verb(["store", "restore", &backup, BOOKS, "--replace"]).await.ok();
    becomes(&office, BOOKS, BOOKED, "a").await;
    shop.restart().await;
    shop.sees_running("chain/till", &[&shop]).await;
    sell(&shop, &["f"]).await;
    becomes(&office, BOOKS, BOOKED, "a b c d e f").await;
    assert!(!outbox(&office, &[]).await.ok().contains("gap"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_node_no_longer_retains_is_a_gap_and_leaves_its_disk() {
    let mesh = TestMesh::new().await;
    let short = manifest("retain = \"none\"");
    let [shop, office] = shop_and_office(&mesh, mesh.node("shop"), short).await;
    let backup = sell_around_a_backup(&mesh, &shop, &office).await;

    let secret = "a body that no backup may keep";
    publish(&shop, "sales.a", &format!("SELECT '{secret}'")).await;
    waiting(&shop, <[Value]>::is_empty).await;
    backup_lacks(&mesh, &shop, secret).await;

    office.verb(["store", "restore", &backup, BOOKS, "--replace"]).await.ok();
    prints(&office, &["outbox"], "gap: the inbox of chain/books has lost messages", true).await;
    sell(&shop, &["d"]).await;
    becomes(&office, BOOKS, BOOKED, "a d").await;
    assert_eq!(outbox(&office, &["dismiss", BOOKS]).await.ok(), "1 gap of chain/books dismissed\n");
}

#[tokio::test]
async fn messages_outlast_a_typing_error_a_crash_and_a_rename_within_their_limit() {
    let mesh = TestMesh::new().await;
    let limit = "max_messages = 3";
    let mut node = alone(&mesh, mesh.node("shop"), subscribed(limit, "sales.a")).await;
    sell(&node, &["a"]).await;
    becomes(&node, BOOKS, BOOKED, "a").await;

    node.apply(&subscribed(limit, "sale.a").write(&mesh, "chain.toml").await).await.ok();
    sell(&node, &["b", "c", "d"]).await;
    waiting(&node, |all| all.len() == 3).await;
    restart(&mut node).await;
    waiting(&node, |all| all.len() == 3).await;
    assert_has(&outbox(&node, &[]).await.ok(), "unsubscribed: messages wait until chain/books");
    let script = format!("\"publish sales.a {}\"", book("refused"));
    assert_has(&node.call("chain/till", "run", &script).await.unwrap(), "Full");

    // Those that nobody has ever subscribed to have a bound of their own.
    for what in ["w", "x", "y", "z"] {
        publish(&node, "sales.z", &book(what)).await;
    }
    prints(&node, &["outbox"], "unclaimed: chain/sales keeps 4 messages", true).await;

    let renamed =
        |subject| subscribed(limit, subject).with("group = \"books\"", "group = \"ledger\"");
    node.apply(&renamed("sales.a").write(&mesh, "chain.toml").await).await.ok();
    becomes(&node, BOOKS, BOOKED, "a b c d").await;
    node.apply(&renamed("sales.>").write(&mesh, "chain.toml").await).await.ok();
    becomes(&node, BOOKS, BOOKED, "a b c d w x y z").await;
    prints(&node, &["outbox"], "unclaimed", false).await;
}

#[tokio::test]
async fn a_replay_keeps_the_id_that_the_publisher_was_given() {
    let mesh = TestMesh::new().await;
    let node = alone(&mesh, mesh.node("shop"), manifest("")).await;
    let script = format!("\"publish sales.a {}\"", book("$id"));
    let given = node.call("chain/till", "run", &script).await.unwrap();
    becomes(&node, BOOKS, "SELECT count(*) FROM booked", "1").await;
    let id = sql(&node, BOOKS, BOOKED).await.ok().lines().nth(1).unwrap().to_owned();
    assert_has(&given, &id);
    assert!(id.starts_with(&format!("{}/", node.id())), "{id}");

    add_reports(&mesh, &node).await;
    assert_eq!(
        outbox(&node, &["replay", "reports"]).await.ok(),
        "1 message replayed to reports/reports\n"
    );
    becomes(&node, "reports/books", BOOKED, &id).await;
}

#[tokio::test]
async fn the_attempts_of_a_message_outlast_a_crash() {
    let mesh = TestMesh::new().await;
    let slow = format!("{SUBSCRIPTION}\nattempts = 2\nbackoff = \"1h\"\nmax_backoff = \"1h\"");
    let mut node = alone(&mesh, mesh.node("shop"), manifest("").with(SUBSCRIPTION, &slow)).await;
    publish(&node, "sales.a", "INSERT INTO missing VALUES (1)").await;
    waiting(&node, |all| all.len() == 1 && all[0]["attempts"] == 1).await;
    // This command returns once the results so far are on disk.
    assert_has(&failure(outbox(&node, &["dismiss", BOOKS]).await), "report no gap");

    restart(&mut node).await;
    prints(&node, &["outbox", "parked"], "missing", true).await;
}

#[tokio::test]
async fn the_log_outlasts_the_removal_of_its_app() {
    let mesh = TestMesh::new().await;
    let node = alone(&mesh, mesh.node("shop"), manifest("")).await;
    let backup = sell_around_a_backup(&mesh, &node, &node).await;
    node.verb(["app", "rm", "chain"]).await.ok();
    node.run(&manifest("").write(&mesh, "chain.toml").await, "chain/till", &node).await;

    node.verb(["store", "restore", &backup, BOOKS, "--replace"]).await.ok();
    sell(&node, &["d"]).await;
    becomes(&node, BOOKS, BOOKED, "a b c d").await;
}

#[tokio::test]
async fn a_parked_message_stays_parked_when_its_group_is_renamed() {
    let mesh = TestMesh::new().await;
    let once = || manifest("").with(SUBSCRIPTION, &format!("{SUBSCRIPTION}\nattempts = 1"));
    let node = alone(&mesh, mesh.node("shop"), once()).await;
    publish(&node, "sales.a", "INSERT INTO missing VALUES (1)").await;
    prints(&node, &["outbox", "parked"], BOOKS, true).await;
    sql(&node, BOOKS, "CREATE TABLE missing (one)").await.ok();

    let renamed = once().with("group = \"books\"", "group = \"ledger\"");
    node.apply(&renamed.write(&mesh, "chain.toml").await).await.ok();
    prints(&node, &["outbox", "parked"], "chain/ledger", true).await;
    becomes(&node, BOOKS, "SELECT count(*) FROM missing", "0").await;
    outbox(&node, &["retry", "chain/ledger"]).await.ok();
    becomes(&node, BOOKS, "SELECT count(*) FROM missing", "1").await;
}
