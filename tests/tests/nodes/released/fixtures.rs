//! The replicated stores, backups and bundle that version 0.3 wrote are whole. `tests/released/README.md` describes them.

use futures::future::join_all;
use serde_json::Value;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, command};

use super::folders::{missing_fields, unpack};
use super::stores::{are_replicated, comes_to_read, prints, reads, writes};

const WAITING: [&str; 4] = ["sql", "post/orders", "--csv", "SELECT count(*) FROM wattle_outbox"];

/// All that a subscriber has booked. A message that was handled twice appears twice.
const BOOKED: &str = "SELECT group_concat(what, ' ' ORDER BY what) FROM booked";

/// A node on an unpacked data folder, whose settings name its publisher.
fn kept_node(mesh: &TestMesh, name: &str) -> Up {
    mesh.node(name).trusting_nobody().admitted().http()
}

/// Waits until `node` runs `components`. The fixtures have no compiled code, so it compiles all of them at its start.
async fn has_compiled(node: &TestNode, components: &[&str]) {
    eventually(&format!("{} runs {components:?}", node.name()), 4 * PATIENCE, async || {
        let view = node.nodes().await;
        let running = &view.get(node.id()).unwrap().runs;
        holds(components.iter().all(|id| running.iter().any(|one| one == id)), running)
    })
    .await;
}

#[tokio::test]
async fn replicated_stores_and_waiting_messages_of_version_0_3_open_whole() {
    let mesh = TestMesh::new().await;
    unpack(&mesh, "0.3/replicas.tar.gz");

    let [mut a, c] = Up::start_all([kept_node(&mesh, "a"), kept_node(&mesh, "c")]).await;
    has_compiled(&a, &["post/till", "shop/teller", "sides/teller", "single/teller"]).await;
    majority_stores_serve_without_b(&a).await;
    reads(&a, "sides", &[("/get/count", "103"), ("/get/gone", "1"), ("/download/from-b", "0")])
        .await;
    prints(&a, &WAITING, "2").await;

    let b = kept_node(&mesh, "b").start().await;
    has_compiled(&b, &["post/office", "shop/teller", "sides/teller"]).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    each_side_stores_merge([&a, &b]).await;
    waiting_messages_are_handled_once(&a).await;
    dissolving_groups_finish(&a).await;

    a.verb(["store", "check"]).await.ok();
    // Only a node that has dialled reports a handshake, and either end of a connection may have.
    let handshake = "/handshake_rtt_millis";
    let replies = join_all([&a, &b, &c].map(|node| node.api("/v1/nodes"))).await;
    assert!(replies.iter().any(|reply| reply.pointer(handshake).is_some()), "{replies:?}");
    let fields =
        include_str!("../../../released/0.3/api.txt").replace(&format!("  {handshake}\n"), "");
    eventually("the API has every field of version 0.3", PATIENCE, async || {
        let missing = missing_fields(&a, &fields).await;
        holds(missing.is_empty(), missing)
    })
    .await;

    // `b` had missed the last writes of version 0.3, and the first ones of this version.
    assert!(a.stop(PATIENCE).await.success());
    let caught_up = [
        ("/get/count", "13"),
        ("/download/photo", "11"),
        ("/download/late", "12"),
        ("/download/new", "13"),
        ("/books", "987 1013/1 2 3"),
    ];
    reads(&b, "shop", &caught_up).await;
    for node in [&a, &b, &c] {
        assert!(!node.process().log().contains("damaged"), "{}", node.process().log());
    }
}

/// The bank has replicas on `a` and `b`, so it serves only if the tiebreaker on `c` still votes.
async fn majority_stores_serve_without_b(a: &TestNode) {
    let kept = [
        ("/get/count", "12"),
        ("/download/photo", "11"),
        ("/download/late", "12"),
        ("/books", "988 1012/1 2"),
    ];
    reads(a, "shop", &kept).await;
    prints(a, &["kv", "get", "shop/keys", "lease", "--bucket", "other"], "held").await;
    writes(a, "shop", &["/add/count/1", "/upload/new/13", "/transfer/3/0/1/1"]).await;
}

async fn each_side_stores_merge(replicas: [&TestNode; 2]) {
    let merged = [
        ("/get/count", "123"),
        ("/get/price", "3"),
        ("/get/gone", "0"),
        ("/download/shared", "1"),
        ("/download/from-a", "3"),
        ("/download/from-b", "2"),
    ];
    for node in replicas {
        comes_to_read(node, "sides", &merged).await;
    }

    let [a, b] = replicas;
    let conflicts = a.verb(["store", "conflicts", "sides/keys"]).await.ok();
    assert!(conflicts.contains("price") && conflicts.contains("lost"), "{conflicts}");

    writes(b, "sides", &["/add/count/1"]).await;
    comes_to_read(a, "sides", &[("/get/count", "124")]).await;
}

async fn waiting_messages_are_handled_once(a: &TestNode) {
    // Once the table and the queue are empty, nothing is left that could arrive a second time.
    prints(a, &WAITING, "0").await;
    eventually("the queue is empty", PATIENCE, async || {
        let outbox = a.api("/v1/outbox").await;
        let is_empty = |group: &Value| group["waiting"] == 0 && group["parked"] == 0;
        holds(outbox["groups"].as_array().unwrap().iter().all(is_empty), &outbox)
    })
    .await;

    prints(a, &["sql", "post/books", "--csv", BOOKED], "first handled queued second").await;
}

/// The stores of `single` become unreplicated ones. All others keep their replicas.
async fn dissolving_groups_finish(a: &TestNode) {
    let others =
        ["post/orders", "shop/bank", "shop/files", "shop/keys", "sides/files", "sides/keys"];
    are_replicated(a, &others).await;

    prints(a, &["kv", "get", "single/wide", "note"], "kept by three").await;
    let kept = [("/get/count", "21"), ("/download/photo", "21"), ("/books", "979 1021/1")];
    reads(a, "single", &kept).await;

    writes(a, "single", &["/add/count/1", "/upload/photo/22", "/transfer/2/0/1/1"]).await;
    let changed = [("/get/count", "22"), ("/download/photo", "22"), ("/books", "978 1022/1 2")];
    reads(a, "single", &changed).await;
}

#[tokio::test]
async fn backups_of_a_node_and_of_stores_of_version_0_3_are_restored() {
    let mesh = TestMesh::new().await;
    unpack(&mesh, "0.3/backup.tar.gz");
    unpack(&mesh, "0.3/stores.tar.gz");
    let path = |name: &str| mesh.folder().join(name).display().to_string();

    command::wattle(["restore", &path("office.backup"), "--data", &path("office")]).await.ok();
    let office = kept_node(&mesh, "office").label("cell", "hq").start().await;
    has_compiled(&office, &["shop/teller"]).await;
    let kept = [("/get/count", "31"), ("/download/photo", "31"), ("/books", "969 1031/1")];
    reads(&office, "shop", &kept).await;
    prints(&office, &["kv", "get", "notes/site", "note"], "kept by a site").await;
    prints(&office, &["kv", "get", "cargo/prices", "tea"], "210").await;
    let outbox = office.api("/v1/outbox").await;
    assert_eq!(outbox["groups"][0]["waiting"], 2, "{outbox}");

    // A restored replica has no vote.
    office.verb(["store", "take-over", "notes/group", "--yes"]).await.ok();
    prints(&office, &["kv", "get", "notes/group", "note"], "kept by one").await;

    // These backups are of another mesh.
    for store in ["keys", "bank", "files"] {
        let backup = path(&format!("{store}.backup"));
        office
            .verb(["store", "restore", &backup, &format!("shop/{store}"), "--replace"])
            .await
            .ok();
    }
    let restored = [("/get/count", "11"), ("/download/photo", "11"), ("/books", "989 1011/1")];
    reads(&office, "shop", &restored).await;
    prints(&office, &["kv", "get", "shop/keys", "lease", "--bucket", "other"], "held").await;

    office.verb(["store", "check"]).await.ok();
    office.verb(["audit", "verify"]).await.ok();
}

#[tokio::test]
async fn a_bundle_of_version_0_3_is_taken_and_answered() {
    let mesh = TestMesh::new().await;
    unpack(&mesh, "0.3/bundle.tar.gz");
    let stick = mesh.folder().join("stick").display().to_string();
    let ship = kept_node(&mesh, "ship").label("cell", "ship").start().await;

    let synced = ship.verb(["bundle", "sync", &stick]).await.ok();
    assert!(synced.contains("2 messages") && synced.contains("for hq"), "{synced}");

    // The table comes from a migration, and its rows from the messages.
    prints(&ship, &["sql", "cargo/books", "--csv", BOOKED], "first second").await;
    prints(&ship, &["kv", "get", "cargo/prices", "tea"], "210").await;
    eventually("the secret is opened", PATIENCE, async || {
        let said = ship.call("cargo/keeper", "fingerprint", "\"token\"").await;
        holds(said.as_ref().is_ok_and(|said| said.starts_with("ok(some(\"12 ")), said)
    })
    .await;
}
