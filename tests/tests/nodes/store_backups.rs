//! The backup of single stores, and their restore under other names in another mesh.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;
use wattle_tests::command::Answer;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

use crate::blobs::{get, put};

const COUNTS: &str = "counter/counts";

/// More than one part of an upload.
const PHOTO_BYTES: usize = 2_200_000;

const STORES: [&str; 3] = ["carts", "orders", "photos"];

/// It fails if it runs again.
const MIGRATION: &str =
    "CREATE TABLE orders (item text); CREATE VIRTUAL TABLE notes USING fts5(note);";

/// Declares the app `name` with a store of each kind, which has the settings `placed`.
async fn deploy(mesh: &TestMesh, node: &TestNode, name: &str, placed: &str) {
    let folder = mesh.folder().join("sql");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("001_orders.sql"), MIGRATION).unwrap();
    mesh.publisher().sign_beside(&folder).await;
    let stores = format!(
        "[provider.carts]\ncontract = \"wasi:keyvalue\"\n{placed}\n\
         [provider.orders]\ncontract = \"wattle:sql\"\nmigrations = \"sql\"\n{placed}\n"
    );
    let blobs = "contract = \"wasi:blobstore\"";
    let text = ManifestText::of_example("album")
        .named(name)
        .with(blobs, &format!("{blobs}\n{placed}"))
        .and(&stores);
    node.apply(&text.write(mesh, "app.toml").await).await.ok();
    eventually("a photo is kept", PATIENCE, async || {
        let status = put(node, &format!("/{name}"), 10).await;
        holds(status == 201, status)
    })
    .await;
}

async fn sql(node: &TestNode, store: &str, text: &str) -> String {
    node.verb(["sql", store, text]).await.ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_of_store_is_restored_under_another_name_into_replicas_of_another_mesh() {
    let (mesh, other) = (TestMesh::new().await, TestMesh::new().await);
    let [front, back, a, b] = Up::start_all([
        mesh.node("front").http(),
        mesh.node("back"),
        other.node("a").http(),
        other.node("b"),
    ])
    .await;
    meet(&[&front, &back], PATIENCE).await;
    meet(&[&a, &b], PATIENCE).await;
    tokio::join!(
        deploy(&mesh, &front, "old", "on = { name = \"back\" }"),
        deploy(&other, &a, "new", "replicas = 2\nduring_partition = \"majority\""),
    );
    front.verb(["kv", "put", "old/carts", "anna", "tea", "--bucket", "open"]).await.ok();
    front.verb(["kv", "put", "old/carts", "ben", "milk", "--ttl", "1h"]).await.ok();
    sql(
        &front,
        "old/orders",
        "INSERT INTO orders VALUES ('tea'); INSERT INTO notes VALUES ('green tea')",
    )
    .await;
    assert_eq!(put(&front, "/large", PHOTO_BYTES).await, 201);

    let file = |store: &str| mesh.folder().join(store).to_str().unwrap().to_owned();
    let restore = async |from: &str, to: &str, flags: &[&str]| -> Answer {
        a.verb([&["store", "restore", &file(from), to], flags].concat()).await
    };
    for store in STORES {
        front.verb(["store", "backup", &format!("old/{store}"), &file(store)]).await.ok();
    }
    back.written("store-accessed", |entry| entry["operation"] == "backup").await;
    let why = front.verb(["store", "backup", "old/carts", &file("app.toml")]).await.refused();
    assert!(why.contains("is not the backup of a store"), "{why}");

    let mut damaged = fs::read(file("orders")).unwrap();
    damaged[5_000] ^= 1;
    mesh.write("damaged", damaged);
    a.verb(["kv", "put", "new/carts", "carl", "salt"]).await.ok();
    for (from, to, flags, expected) in [
        ("damaged", "new/orders", [].as_slice(), "differs from its checksum"),
        ("orders", "new/carts", &["--replace"], "provides wasi:keyvalue"),
        ("carts", "new/carts", &[], "add --replace"),
        ("photos", "new/photos", &[], "add --replace"),
    ] {
        let why = restore(from, to, flags).await.refused();
        assert!(why.contains(expected), "{why}");
    }
    assert_eq!(a.verb(["kv", "ls", "new/carts"]).await.ok(), "carl\n");

    assert!(restore("carts", "new/carts", &["--replace"]).await.ok().contains("2 keys"));
    assert_eq!(a.verb(["kv", "ls", "new/carts"]).await.ok(), "ben\n");
    assert_eq!(a.verb(["kv", "get", "new/carts", "anna", "--bucket", "open"]).await.ok(), "tea");
    a.verb(["store", "backup", "new/carts", &file("again")]).await.ok();
    let again = fs::read_to_string(file("again")).unwrap();
    assert!(
        again.contains(r#""key":"anna","expires_at":null"#)
            && again.contains(r#""key":"ben","expires_at":1"#),
        "{again}"
    );

    restore("orders", "new/orders", &[]).await.ok();
    assert!(sql(&a, "new/orders", "SELECT note FROM notes('green')").await.contains("green tea"));
    assert!(
        sql(&a, "new/orders", "SELECT provider FROM wattle_migrations")
            .await
            .contains("new/orders")
    );
    assert!(restore("orders", "new/orders", &[]).await.refused().contains("add --replace"));

    restore("photos", "new/photos", &["--replace"]).await.ok();
    assert_eq!((get(&a, "/large").await, get(&a, "/old").await), (PHOTO_BYTES, 10));
    assert!(
        a.verb(["store", "backup", "new/photos", &file("again")]).await.ok().contains("2 objects")
    );
}

/// The manifest of an app whose key-value store has these `settings`.
async fn counter(mesh: &TestMesh, settings: &str) -> PathBuf {
    let text = ManifestText::of_example("counter")
        .with("[provider.counts]", &format!("[provider.counts]\n{settings}"));
    text.write(mesh, "app.toml").await
}

/// Repeats a command until it succeeds.
async fn succeeds(node: &TestNode, args: &[&str]) -> Answer {
    eventually("the command succeeds", PATIENCE, async || {
        let answer = node.verb(args.to_vec()).await;
        if answer.code == Some(0) { Ok(answer) } else { Err(answer.stderr) }
    })
    .await
}

/// Waits until three nodes each have this number of keys on their own disk, and the store is complete.
async fn all_replicas_have(node: &TestNode, keys: u64) {
    eventually("all replicas have the keys", PATIENCE, async || {
        let rows: Vec<Value> = succeeds(node, &["store", "ls", "--json"]).await.json();
        let current = rows.iter().filter(|row| row["state"] == "replica" && row["entries"] == keys);
        let count = current.count();
        let stores = node.api("/v1/stores").await;
        holds(count == 3 && stores[0]["replication"]["complete"] == true, rows)
    })
    .await;
}

async fn restore_while_a_replica_is_away(mode: &str) {
    let mesh = TestMesh::new().await;
    let [a, b, mut c] = Up::start_all(["a", "b", "c"].map(|name| mesh.node(name).http())).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    a.apply(&counter(&mesh, &format!("replicas = 3\nduring_partition = {mode:?}")).await)
        .await
        .ok();
    let file = mesh.folder().join("backup");
    let file = file.to_str().unwrap();

    succeeds(&a, &["kv", "put", COUNTS, "price", "old"]).await;
    all_replicas_have(&a, 1).await;
    a.verb(["store", "backup", COUNTS, file]).await.ok();
    for key in ["price", "later"] {
        c.verb(["kv", "put", COUNTS, key, "new"]).await.ok();
    }
    all_replicas_have(&a, 2).await;

    c.stop(PATIENCE).await;
    succeeds(&a, &["store", "restore", file, COUNTS, "--replace"]).await;
    c.restart().await;

    all_replicas_have(&a, 1).await;
    for node in [&a, &c] {
        assert_eq!(succeeds(node, &["kv", "get", COUNTS, "price"]).await.ok(), "old");
    }
    eventually("the restore is recorded", PATIENCE, async || {
        let stores = c.api("/v1/stores").await;
        holds(stores[0]["restored"].is_u64(), stores)
    })
    .await;
}

#[tokio::test]
async fn a_majority_replica_that_was_away_does_not_undo_a_restore() {
    restore_while_a_replica_is_away("majority").await;
}

#[tokio::test]
async fn an_each_side_replica_that_was_away_does_not_undo_a_restore() {
    restore_while_a_replica_is_away("each-side").await;
}

#[tokio::test]
async fn the_backup_of_a_deleted_store_is_recognised_by_its_successor() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().start().await;
    let app = counter(&mesh, "").await;
    let file = mesh.folder().join("backup");
    let file = file.to_str().unwrap();
    let restore = ["store", "restore", file, COUNTS, "--replace"];

    node.apply(&app).await.ok();
    succeeds(&node, &["kv", "put", COUNTS, "price", "old"]).await;
    node.verb(["store", "backup", COUNTS, file]).await.ok();
    let note = succeeds(&node, &restore).await.stderr;
    assert!(!note.contains("another store"), "{note}");

    node.verb(["rm", "counter"]).await.ok();
    succeeds(&node, &["store", "rm", COUNTS, "--yes"]).await;
    node.apply(&app).await.ok();
    let note = succeeds(&node, &restore).await.stderr;
    assert!(note.contains("another store: a deleted `counter/counts`"), "{note}");
}
