//! Scheduled messages.

use serde_json::Value;
use wattle_tests::clock::{Clock, DAY, HOUR};
use wattle_tests::command::wattle;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, Up};

use super::{CREATE_SEEN, MANIFEST, becomes, declare, has_seen, note, run, try_in};

const SCHEDULED: &str = "SELECT count(*) FROM wattle_outbox_later";

/// A step that schedules the message `key` after `seconds`.
fn schedule(key: &str, seconds: i64) -> String {
    format!("schedule {key} +{} {}", seconds * 1000, note(key))
}

#[tokio::test]
async fn a_message_is_replaced_and_cancelled_with_its_transaction_and_follows_the_wall_clock() {
    if !Clock::is_available(
        "a_message_is_replaced_and_cancelled_with_its_transaction_and_follows_the_wall_clock",
    ) {
        return;
    }
    let mesh = TestMesh::new().await;
    let clock = Clock::new(mesh.folder(), "a");
    let mut node = mesh.node("a").clock(&clock).start().await;
    declare(&mesh, &node, ManifestText::new(MANIFEST)).await;

    assert_eq!(run(&node, "begin; cancel missing; commit").await, "false");
    for (key, hours) in [("third", 3), ("second", 2), ("first", DAY), ("cancelled", 1), ("last", 9)]
    {
        run(&node, &schedule(key, hours * HOUR)).await;
    }
    let rolled_back = format!("begin; cancel second; {}; roll-back", schedule("third", 0));
    assert_eq!(run(&node, &rolled_back).await, "true");
    let committed = format!("begin; cancel cancelled; {}; commit", schedule("first", HOUR));
    assert_eq!(run(&node, &committed).await, "true");

    // A handler's messages commit with its inbox.
    let inner = format!("schedule now 0 {}", note("now"));
    run(&node, &format!("schedule outer +0 alarms.a {inner}")).await;
    has_seen(&node, "now").await;
    assert_eq!(run(&node, "cancel now").await, "false");

    clock.set_offset(4 * HOUR);
    has_seen(&node, "now first second third").await;

    // The clock goes back, and the node restarts.
    clock.set_offset(0);
    run(&node, &schedule("again", 0)).await;
    has_seen(&node, "now first second third again").await;
    node.kill();
    node.restart().await;
    becomes(&node, "plant/data", SCHEDULED, "1").await;
    clock.set_offset(10 * HOUR);
    has_seen(&node, "now first second third again last").await;
    becomes(&node, "plant/data", SCHEDULED, "0").await;
}

#[tokio::test]
async fn a_restore_brings_back_the_scheduled_messages_of_its_backup() {
    if !Clock::is_available("a_restore_brings_back_the_scheduled_messages_of_its_backup") {
        return;
    }
    let mesh = TestMesh::new().await;
    let clock = Clock::new(mesh.folder(), "a");
    let node = mesh.node("a").clock(&clock).start().await;
    declare(&mesh, &node, ManifestText::new(MANIFEST)).await;
    let backup = mesh.folder().join("data.backup").display().to_string();
    run(&node, &schedule("saved", HOUR)).await;
    node.verb(["store", "backup", "plant/data", &backup]).await.ok();

    // Once that time has passed, the node knows of no other than that of `lost`.
    run(&node, &format!("cancel saved; {}; {}", schedule("lost", DAY), schedule("b", HOUR))).await;
    clock.set_offset(2 * HOUR);
    has_seen(&node, "b").await;
    node.verb(["store", "restore", &backup, "plant/data", "--replace"]).await.ok();
    has_seen(&node, "saved").await;
    becomes(&node, "plant/data", SCHEDULED, "0").await;
}

#[tokio::test]
async fn an_inbox_books_each_message_once_although_its_sender_is_restored() {
    if !Clock::is_available("an_inbox_books_each_message_once_although_its_sender_is_restored") {
        return;
    }
    let mesh = TestMesh::new().await;
    let clock = Clock::new(mesh.folder(), "a");
    let mut node = mesh.node("a").clock(&clock).start().await;
    let manifest = ManifestText::new(MANIFEST)
        .with("component = \"desk\"", "component = \"clerk\"")
        .with("inbox = \"data\"", "inbox = \"books\"")
        .and("[component.clerk]\nwasm = \"dispatcher.wasm\"\nuses = [\"books\"]\n")
        .and("[provider.books]\ncontract = \"wattle:sql\"\n");
    declare(&mesh, &node, manifest).await;
    node.verb(["sql", "plant/books", CREATE_SEEN]).await.ok();
    let booked = "SELECT count(*) || ' of ' || count(DISTINCT what) FROM seen";

    // The lowest sequence is due last, and must not fall below what the inbox may forget.
    run(&node, &schedule("last", DAY)).await;
    let early = (1..=70).map(|key| schedule(&key.to_string(), if key == 1 { 0 } else { HOUR }));
    run(&node, &format!("begin; {}; commit", early.collect::<Vec<_>>().join("; "))).await;
    becomes(&node, "plant/books", booked, "1 of 1").await;
    becomes(&node, "plant/data", "SELECT count(*) FROM wattle_outbox", "0").await;
    let backup = mesh.folder().join("data.backup").display().to_string();
    node.verb(["store", "backup", "plant/data", &backup]).await.ok();
    node.kill();
    node.restart().await;
    clock.set_offset(2 * HOUR);
    becomes(&node, "plant/books", booked, "70 of 70").await;

    node.verb(["store", "restore", &backup, "plant/data", "--replace"]).await.ok();
    clock.set_offset(2 * DAY);
    becomes(&node, "plant/data", SCHEDULED, "0").await;
    becomes(&node, "plant/data", "SELECT count(*) FROM wattle_outbox", "0").await;
    becomes(&node, "plant/books", booked, "71 of 71").await;
}

#[tokio::test]
async fn a_cancelled_message_that_a_restore_brings_back_is_no_duplicate() {
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").start().await;
    let manifest = ManifestText::new(MANIFEST)
        .with("component = \"desk\"", "component = \"clerk\"")
        .with("inbox = \"data\"", "inbox = \"books\"")
        .and("[component.clerk]\nwasm = \"dispatcher.wasm\"\nuses = [\"books\"]\n")
        .and("[provider.books]\ncontract = \"wattle:sql\"\n");
    declare(&mesh, &node, manifest).await;
    node.verb(["sql", "plant/books", CREATE_SEEN]).await.ok();
    let booked = "SELECT count(*) FROM seen";
    let publish_all = ["sql", "plant/data", "UPDATE wattle_outbox_later SET due = 0"];

    run(&node, &schedule("cancelled", DAY)).await;
    let backup = mesh.folder().join("data.backup").display().to_string();
    node.verb(["store", "backup", "plant/data", &backup]).await.ok();
    run(&node, "cancel cancelled").await;

    // After the restart, the log's lowest sequence is above the cancelled one.
    let others = (1..=70).map(|key| schedule(&key.to_string(), if key == 1 { 0 } else { DAY }));
    run(&node, &format!("begin; {}; commit", others.collect::<Vec<_>>().join("; "))).await;
    becomes(&node, "plant/books", booked, "1").await;
    node.kill();
    node.restart().await;
    becomes(&node, "plant/data", SCHEDULED, "69").await;
    node.verb(publish_all).await.ok();
    becomes(&node, "plant/books", booked, "70").await;

    node.verb(["store", "restore", &backup, "plant/data", "--replace"]).await.ok();
    node.verb(publish_all).await.ok();
    becomes(&node, "plant/books", booked, "71").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_leader_publishes_each_message_once_and_in_order() {
    if !Clock::is_available("the_next_leader_publishes_each_message_once_and_in_order") {
        return;
    }
    let mesh = TestMesh::new().await;
    let clock = Clock::new(mesh.folder(), "all");
    let mut nodes = Up::start_all(["a", "b", "c"].map(|name| mesh.node(name).clock(&clock))).await;
    meet(&nodes.each_ref(), PATIENCE).await;
    let manifest = ManifestText::new(MANIFEST)
        .with("[component.desk]", "[component.desk]\nreplicas = \"all\"")
        .with("[provider.data]", "[provider.data]\nreplicas = 3");
    nodes[0].apply(&manifest.write(&mesh, "plant.toml").await).await.ok();
    let leader = eventually("the store has all its replicas", PATIENCE, async || {
        let mut set = nodes[0].api("/v1/stores").await[0]["replication"].take();
        holds(set["complete"] == true, &set).map(|()| set["leader"].take())
    })
    .await;
    nodes.sort_by_key(|node| leader != node.id());

    // The statements come from another node, and the rows are in the reverse order of their times.
    let many = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 30) \
                INSERT INTO wattle_outbox_later SELECT NULL, provider, i, due - i, site, subject, \
                CAST('INSERT INTO seen VALUES (' || (30 - i + 1) || ')' AS blob), 'copy', i \
                FROM n, wattle_outbox_later WHERE key = '31'";
    let script = format!("begin; {CREATE_SEEN}; {}; {many}; commit", schedule("31", HOUR));
    eventually("the messages are scheduled", PATIENCE, async || {
        try_in(&nodes[1], "plant/desk", &script).await
    })
    .await;
    nodes[0].kill();
    clock.set_offset(2 * HOUR);

    let in_order =
        "SELECT count(*) || ' of ' || (SELECT count(*) FROM seen) FROM seen WHERE what = rowid";
    becomes(&nodes[1], "plant/data", in_order, "31 of 31").await;
    becomes(&nodes[1], "plant/data", SCHEDULED, "0").await;
}

#[tokio::test]
async fn the_keys_of_a_renamed_provider_are_still_cancelled_and_replaced() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let manifest = || {
        ManifestText::new(MANIFEST)
            .and("[component.other]\nwasm = \"dispatcher.wasm\"\nuses = [\"data\", \"more\"]\n")
            .and("[provider.more]\ncontract = \"wattle:messaging\"\n")
            .and("subjects = [\"alarms.>\"]\noutbox = \"data\"\n")
    };
    declare(&mesh, &node, manifest()).await;
    node.sees_running("plant/other", &[&node]).await;
    let both = format!("{}; {}", schedule("a", DAY), schedule("b", DAY));
    run(&node, &both).await;
    try_in(&node, "plant/other", &both).await.unwrap();

    let renamed =
        manifest().with("provider.alarms", "provider.news").with("\"alarms\"", "\"news\"");
    node.apply(&renamed.write(&mesh, "plant.toml").await).await.ok();
    assert_eq!(run(&node, &format!("cancel a; {}", schedule("b", DAY))).await, "true");
    let keys = "SELECT group_concat(provider || ':' || key, ' ' ORDER BY position) \
                FROM wattle_outbox_later";
    becomes(&node, "plant/data", keys, "more:a more:b news:b").await;
}

#[tokio::test]
async fn the_rows_that_an_operator_writes_are_noticed() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    declare(&mesh, &node, ManifestText::new(MANIFEST)).await;
    run(&node, &format!("{}; {}", schedule("a", 0), schedule("b", DAY))).await;
    has_seen(&node, "a").await;

    node.verb(["sql", "plant/data", "UPDATE wattle_outbox_later SET due = 0"]).await.ok();
    has_seen(&node, "a b").await;
    let insert = "INSERT INTO wattle_outbox VALUES (NULL, 'by-hand', 1, 'alarms', '', 'alarms.a', \
                  CAST('INSERT INTO seen VALUES (3)' AS blob))";
    node.verb(["sql", "plant/data", insert]).await.ok();
    has_seen(&node, "a b 3").await;
}

#[tokio::test]
async fn the_simulator_publishes_a_message_unless_it_is_replaced_in_time() {
    let mesh = TestMesh::new().await;
    let manifest = ManifestText::new(MANIFEST).with("inbox = \"data\"", "");
    manifest.write(&mesh, "plant.toml").await;
    let counts = async |delay: u32| {
        let scenario = format!(
            "name = \"later\"\nrun = \"5min\"\n[[nodes]]\ngroup = \"a\"\ncount = 2\n\
             [[app]]\nmanifest = \"plant.toml\"\n\
             [[call]]\nto = \"plant/desk\"\nfunction = \"run\"\nevery = \"2s\"\n\
             arguments = '\"schedule key +{delay} alarms.a SELECT 1\"'\n"
        );
        let file = mesh.write("scenario.toml", scenario).display().to_string();
        let mut report: Value = wattle(["sim", "run", "--wasm", "--json", &file]).await.json();
        report["counts"].take()
    };

    let in_time = counts(100).await;
    assert!(in_time["handled"].as_u64() > Some(50), "{in_time}");
    let replaced = counts(20_000).await;
    assert_eq!(replaced["handled"], 1, "{replaced}");
}
