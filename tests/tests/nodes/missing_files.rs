//! Unreplicated stores whose files have gone missing.

use std::fs;

use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

use crate::blobs;
use crate::orphans::{put, shop};

const STORE: &str = "shop/orders";
const QUERY: &str = "SELECT item FROM sales";

async fn once_served(node: &TestNode, statement: &str, expected: &str) {
    eventually("the store serves", PATIENCE, async || {
        let answer = node.verb(["sql", STORE, statement]).await;
        holds(answer.code == Some(0) && answer.stdout.contains(expected), answer)
    })
    .await;
}

#[tokio::test]
async fn a_store_without_its_files_is_held_until_they_are_back_or_given_up() {
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").start().await;
    let path = |name: &str| mesh.folder().join(name).to_str().unwrap().to_owned();
    let app =
        mesh.write("app.toml", "app = \"shop\"\n[provider.orders]\ncontract = \"wattle:sql\"\n");
    node.apply(&app).await.ok();
    once_served(&node, "CREATE TABLE sales AS SELECT 'tea' AS item", "").await;
    node.verb(["store", "backup", STORE, &path("orders")]).await.ok();
    node.verb(["store", "check"]).await.ok();
    let refused = node.verb(["restore", &path("orders")]).await.refused();
    assert!(refused.contains("wattle store restore"), "{refused}");

    let folder = node.data().join("providers").join(STORE);
    node.kill();
    fs::rename(&folder, path("away")).unwrap();
    node.restart().await;
    for answer in [
        node.verb(["store", "check"]).await,
        node.verb(["sql", STORE, "SELECT 1"]).await,
        node.verb(["store", "backup", STORE, &path("empty")]).await,
        node.verb(["backup", &path("backup")]).await,
    ] {
        let said = format!("{}{}", answer.stdout, answer.stderr);
        assert!(answer.code != Some(0) && said.contains("store repair"), "{said}");
    }

    eventually("the doctor names the store", PATIENCE, async || {
        let answer = node.verb(["doctor"]).await;
        let is_named = answer.stdout.contains("damaged or missing: shop/orders");
        holds(answer.code == Some(1) && is_named, answer)
    })
    .await;

    fs::rename(path("away"), &folder).unwrap();
    node.verb(["store", "check"]).await.ok();
    once_served(&node, QUERY, "tea").await;

    fs::remove_dir_all(&folder).unwrap();
    node.verb(["store", "repair", STORE, "--yes"]).await.ok();
    node.verb(["store", "restore", &path("orders"), STORE]).await.ok();
    once_served(&node, QUERY, "tea").await;

    node.verb(["store", "check"]).await.ok();
    node.verb(["rm", "shop"]).await.ok();
    node.verb(["store", "rm", STORE, "--yes"]).await.ok();
    node.verb(["backup", &path("backup")]).await.ok();
}

#[tokio::test]
async fn the_folder_of_a_deleted_store_serves_its_successor_only_after_a_repair() {
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").start().await;
    let app =
        mesh.write("app.toml", "app = \"shop\"\n[provider.orders]\ncontract = \"wattle:sql\"\n");
    node.apply(&app).await.ok();
    once_served(&node, "CREATE TABLE sales AS SELECT 'tea' AS item", "").await;
    node.verb(["store", "check"]).await.ok();
    let backup = mesh.folder().join("backup");
    node.verb(["backup", backup.to_str().unwrap()]).await.ok();

    node.verb(["rm", "shop"]).await.ok();
    node.verb(["store", "rm", STORE, "--yes"]).await.ok();
    node.apply(&app).await.ok();
    once_served(&node, "CREATE TABLE sales (item)", "").await;

    let folder = node.data().join("providers").join(STORE);
    node.kill();
    fs::remove_dir_all(&folder).unwrap();
    fs::rename(backup.join("providers").join(STORE), &folder).unwrap();
    node.restart().await;
    let refused = node.verb(["sql", STORE, QUERY]).await.refused();
    assert!(refused.contains("another store"), "{refused}");

    node.verb(["store", "repair", STORE, "--yes"]).await.ok();
    once_served(&node, QUERY, "tea").await;
}

#[tokio::test]
async fn a_key_value_store_is_held_after_the_loss_of_the_nodes_database() {
    let mesh = TestMesh::new().await;
    let [mut a, b] = Up::start_all(["a", "b"].map(|name| mesh.node(name))).await;
    meet(&[&a, &b], PATIENCE).await;
    let app =
        "app = \"shop\"\n[provider.orders]\ncontract = \"wasi:keyvalue\"\non = { name = \"a\" }\n";
    b.apply(&mesh.write("app.toml", app)).await.ok();
    eventually("the store serves", PATIENCE, async || {
        let answer = a.verb(["kv", "put", STORE, "tea", "1"]).await;
        holds(answer.code == Some(0), answer)
    })
    .await;
    a.verb(["store", "check"]).await.ok();

    a.kill();
    fs::remove_file(a.data().join("state.redb")).unwrap();
    let refused =
        a.verb(["backup", mesh.folder().join("backup").to_str().unwrap()]).await.refused();
    assert!(refused.contains("state.redb is missing"), "{refused}");
    let refused = a.verb(["rotate-key"]).await.refused();
    assert!(refused.contains("state.redb is missing"), "{refused}");
    a.restart().await;
    eventually("the store is held", PATIENCE, async || {
        let answer = a.verb(["kv", "ls", STORE]).await;
        assert_ne!(answer.code, Some(0), "{answer:?}");
        holds(answer.stderr.contains("store repair"), answer)
    })
    .await;

    a.verb(["store", "repair", STORE, "--yes"]).await.ok();
    a.verb(["kv", "put", STORE, "tea", "2"]).await.ok();
}

#[tokio::test]
async fn the_records_of_a_node_that_has_missed_a_move_release_no_store() {
    let mesh = TestMesh::new().await;
    let [mut a, mut b, mut c] = Up::start_all(["a", "b", "c"].map(|name| mesh.node(name))).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    a.verb(["apply", &shop(&mesh, "on = { name = \"a\" }")]).await.ok();
    put(&c, "tea").await;
    c.stop(PATIENCE).await;
    a.verb(["apply", &shop(&mesh, "")]).await.ok();
    a.verb(["store", "mv", "shop/data", "--to", b.id()]).await.ok();
    put(&b, "milk").await;
    b.verb(["store", "check"]).await.ok();

    a.kill();
    b.kill();
    fs::remove_file(b.data().join("state.redb")).unwrap();
    c.restart().await;
    b.restart().await;
    stays_held_after_outdated_records(&b, &mut a).await;
}

#[tokio::test]
async fn the_outdated_summary_of_another_cell_releases_no_store() {
    let mesh = TestMesh::new().await;
    let nodes = [("a", "hq"), ("clerk", "hq"), ("b", "shop"), ("till", "shop")];
    let nodes = nodes.map(|(name, cell)| mesh.node(name).label("cell", cell));
    let [mut a, mut clerk, mut b, mut till] = Up::start_all(nodes).await;
    a.sees(&[&clerk, &b, &till], PATIENCE).await;
    a.verb(["apply", &shop(&mesh, "on = { name = \"a\" }")]).await.ok();
    put(&till, "tea").await;
    till.stop(PATIENCE).await;
    clerk.stop(PATIENCE).await;
    a.verb(["apply", &shop(&mesh, "")]).await.ok();
    eventually("the store moves", PATIENCE, async || {
        let answer = a.verb(["store", "mv", "shop/data", "--to", b.id()]).await;
        holds(answer.code == Some(0), answer)
    })
    .await;
    put(&b, "milk").await;
    b.verb(["store", "check"]).await;

    a.kill();
    b.kill();
    fs::remove_file(b.data().join("state.redb")).unwrap();
    for node in [&mut till, &mut clerk, &mut b] {
        node.restart().await;
    }
    stays_held_after_outdated_records(&b, &mut a).await;
}

/// Lets `home` survey its files with the records that it has got, and then starts the `former_home` with newer ones.
async fn stays_held_after_outdated_records(home: &TestNode, former_home: &mut TestNode) {
    eventually("the outdated record arrives", PATIENCE, async || {
        let answer = home.verb(["apps"]).await;
        holds(answer.stdout.contains("shop"), answer)
    })
    .await;
    // A check surveys the files.
    home.verb(["store", "check"]).await;

    former_home.restart().await;
    eventually("the store is held", PATIENCE, async || {
        let answer = home.verb(["kv", "ls", "shop/data"]).await;
        assert_ne!(answer.code, Some(0), "{answer:?}");
        holds(answer.stderr.contains("store repair"), answer)
    })
    .await;
}

#[tokio::test]
async fn a_blob_store_whose_folder_was_created_again_is_held_until_its_own_is_back() {
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").http().start().await;
    let manifest = ManifestText::of_example("album").write(&mesh, "album.toml").await;
    node.run(&manifest, "album/album", &node).await;
    add_photo(&node, "/first").await;
    node.verb(["store", "check"]).await.ok();

    let folder = node.data().join("providers/album/photos");
    let away = mesh.folder().join("away");
    fs::rename(&folder, &away).unwrap();
    fs::create_dir_all(&folder).unwrap();
    let answer = node.verb(["store", "check"]).await;
    assert!(answer.code != Some(0) && answer.stdout.contains("or replaced"), "{answer:?}");

    node.kill();
    fs::remove_dir_all(&folder).unwrap();
    fs::rename(&away, &folder).unwrap();
    node.restart().await;
    add_photo(&node, "/second").await;
    assert_eq!(blobs::get(&node, "/first").await, 100);
}

async fn add_photo(node: &TestNode, name: &str) {
    eventually("a photo is kept", PATIENCE, async || {
        let status = blobs::put(node, name, 100).await;
        holds(status == 201, status)
    })
    .await;
}
