//! Stores that were moved or deleted after the backup from which their node is restored.

use std::ffi::OsStr;
use std::path::Path;

use serde_json::Value;
use wattle_tests::clock::{Clock, DAY};
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

fn store(name: &str, settings: &str) -> String {
    format!("[provider.{name}]\ncontract = \"wasi:keyvalue\"\n{settings}\n")
}

pub(crate) async fn restore(node: &mut TestNode, backup: &Path) {
    node.kill();
    std::fs::remove_dir_all(node.data()).unwrap();
    node.verb([OsStr::new("restore"), backup.as_os_str()]).await.ok();
    node.restart().await;
}

async fn put(node: &TestNode, store: &str, key: &str) {
    eventually(&format!("{store} takes `{key}`"), PATIENCE, async || {
        let answer = node.verb(["kv", "put", store, key, "1"]).await;
        holds(answer.code == Some(0), answer)
    })
    .await;
}

/// The keys in the first listing that succeeds.
pub(crate) async fn keys(node: &TestNode, store: &str) -> String {
    eventually(&format!("{store} serves"), PATIENCE, async || {
        let answer = node.verb(["kv", "ls", store]).await;
        if answer.code == Some(0) { Ok(answer.stdout) } else { Err(answer.stderr) }
    })
    .await
}

/// Waits until a backup of `node` would know that `other` is a member.
pub(crate) async fn is_recorded(node: &TestNode, other: &TestNode) {
    eventually("the membership is recorded", PATIENCE, async || {
        let answer = node.verb(["history", &format!("admitted/{}", other.id())]).await;
        holds(answer.code == Some(0) && !answer.stdout.contains("nothing is known"), answer)
    })
    .await;
}

#[tokio::test]
async fn a_restored_home_serves_only_after_it_has_caught_up_or_on_an_operators_word() {
    let mesh = TestMesh::new().await;
    let [mut a, mut b] = Up::start_all([mesh.node("a"), mesh.node("b")]).await;
    meet(&[&a, &b], PATIENCE).await;
    let names = ["moved", "urgent", "quiet"];
    let stores = names.map(|name| store(name, "on = { name = \"a\" }")).concat();
    a.apply(&mesh.write("app.toml", format!("app = \"shop\"\n{stores}"))).await.ok();
    for name in names {
        put(&a, &format!("shop/{name}"), "first").await;
    }
    is_recorded(&a, &b).await;
    let backup = mesh.folder().join("backup");
    a.verb([OsStr::new("backup"), backup.as_os_str()]).await.ok();

    let anywhere = names.map(|name| store(name, "")).concat();
    a.apply(&mesh.write("app.toml", format!("app = \"shop\"\n{anywhere}"))).await.ok();
    a.verb(["store", "mv", "shop/moved", "--to", b.id()]).await.ok();
    put(&b, "shop/moved", "second").await;

    b.kill();
    restore(&mut a, &backup).await;
    a.verb(["store", "take-over", "shop/urgent", "--yes"]).await.ok();
    a.kill();
    a.restart().await;
    assert_eq!(keys(&a, "shop/urgent").await, "first\n");
    let refused = a.verb(["kv", "ls", "shop/moved"]).await.refused();
    assert!(refused.contains("restored from a backup"), "{refused}");

    b.restart().await;
    assert_eq!(keys(&a, "shop/moved").await, "first\nsecond\n");
    assert_eq!(keys(&a, "shop/quiet").await, "first\n");
}

#[tokio::test]
async fn restored_nodes_release_each_other_only_once_every_member_is_restored() {
    let mesh = TestMesh::new().await;
    let [mut a, mut b, mut c] = Up::start_all(["a", "b", "c"].map(|name| mesh.node(name))).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    let data = store("data", "on = { name = \"a\" }");
    a.apply(&mesh.write("app.toml", format!("app = \"shop\"\n{data}"))).await.ok();
    put(&a, "shop/data", "old").await;
    let backup = |name: &str| mesh.folder().join(format!("backup-{name}"));
    for (node, other) in [(&a, &c), (&b, &c), (&c, &a)] {
        is_recorded(node, other).await;
        node.verb([OsStr::new("backup"), backup(node.name()).as_os_str()]).await.ok();
    }

    b.kill();
    c.kill();
    restore(&mut a, &backup("a")).await;
    restore(&mut b, &backup("b")).await;
    eventually("the restored nodes meet", PATIENCE, async || {
        let nodes = a.try_nodes().await?;
        holds(nodes.get(b.id()).is_some_and(|node| node.is_up()), nodes)
    })
    .await;
    let refused = a.verb(["kv", "ls", "shop/data"]).await.refused();
    assert!(refused.contains("restored from a backup"), "{refused}");

    restore(&mut c, &backup("c")).await;
    assert_eq!(keys(&a, "shop/data").await, "old\n");
}

#[tokio::test]
async fn a_restored_chain_serves_although_its_shops_do_not_see_each_other() {
    let mesh = TestMesh::new().await;
    let node = |name: &str| mesh.node(name).label("cell", name);
    // The oldest cell is the hub.
    let office = node("office").start().await;
    let [north, south] = Up::start_all([node("north"), node("south")]).await;
    office.sees(&[&north, &south], PATIENCE).await;
    let data = store("data", "per = \"cell\"");
    office.apply(&mesh.write("app.toml", format!("app = \"shop\"\n{data}"))).await.ok();

    let mut nodes = [office, north, south];
    let backup = |node: &TestNode| mesh.folder().join(format!("backup-{}", node.name()));
    for node in &nodes {
        put(node, "shop/data", node.name()).await;
        is_recorded(&nodes[0], node).await;
        is_recorded(node, &nodes[0]).await;
    }
    for node in &nodes {
        node.verb([OsStr::new("backup"), backup(node).as_os_str()]).await.ok();
    }

    nodes.iter_mut().for_each(TestNode::kill);
    for node in &mut nodes {
        restore(node, &backup(node)).await;
    }
    for node in &nodes {
        assert_eq!(keys(node, "shop/data").await.trim(), node.name());
    }
}

#[tokio::test]
async fn writes_after_a_release_by_an_outdated_peer_end_in_a_listed_copy() {
    let mesh = TestMesh::new().await;
    let [mut a, mut b, mut c] = Up::start_all(["a", "b", "c"].map(|name| mesh.node(name))).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    let app = |on: &str| mesh.write("app.toml", format!("app = \"shop\"\n{}", store("data", on)));
    a.apply(&app("on = { name = \"a\" }")).await.ok();
    put(&a, "shop/data", "first").await;
    a.apply(&app("")).await.ok();
    is_recorded(&a, &b).await;
    let backup = mesh.folder().join("backup");
    a.verb([OsStr::new("backup"), backup.as_os_str()]).await.ok();

    c.kill();
    a.verb(["store", "mv", "shop/data", "--to", b.id()]).await.ok();
    assert_eq!(keys(&b, "shop/data").await, "first\n");
    b.kill();
    restore(&mut a, &backup).await;
    c.restart().await;
    put(&a, "shop/data", "meanwhile").await;

    b.restart().await;
    eventually("the restored data is listed as a copy", PATIENCE, async || {
        let answer = a.verb(["store", "ls", "--json"]).await;
        holds(answer.code == Some(0), &answer)?;
        let rows: Vec<Value> = answer.json();
        let is_it =
            |row: &Value| row["node"] == a.id() && row["state"] == "copy" && row["entries"] == 2;
        holds(rows.iter().any(is_it), rows)
    })
    .await;
    assert_eq!(keys(&a, "shop/data").await, "first\n");
}

#[tokio::test]
async fn a_deleted_store_is_set_aside_when_it_returns_with_the_backup_of_a_node() {
    let mesh = TestMesh::new().await;
    let [mut a, b, c] = Up::start_all(["a", "b", "c"].map(|name| mesh.node(name))).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    let declared =
        [store("plain", "on = { name = \"a\" }"), store("group", "replicas = 3")].concat();
    let app = mesh.write("app.toml", format!("app = \"shop\"\n{declared}"));
    let stores = ["shop/plain", "shop/group"];
    let lists = async |node: &TestNode, store: &str| {
        eventually(&format!("the node has a key in {store}"), PATIENCE, async || {
            let answer = node.verb(["store", "ls", "--json"]).await;
            holds(answer.code == Some(0), &answer)?;
            let rows: Vec<Value> = answer.json();
            let is_it = |row: &Value| {
                row["store"] == store && row["node"] == node.id() && row["entries"] == 1
            };
            holds(rows.iter().any(is_it), rows)
        })
        .await;
    };
    b.apply(&app).await.ok();
    for store in stores {
        put(&a, store, "old").await;
        lists(&a, store).await;
    }
    let backup = mesh.folder().join("backup");
    a.verb([OsStr::new("backup"), backup.as_os_str()]).await.ok();

    b.verb(["rm", "shop"]).await.ok();
    for store in stores {
        let outcome: Value = b.verb(["store", "rm", store, "--yes", "--json"]).await.json();
        assert_eq!(outcome["recorded"], true, "{outcome}");
    }
    b.apply(&app).await.ok();
    put(&b, "shop/group", "new").await;

    restore(&mut a, &backup).await;
    assert_eq!(keys(&a, "shop/plain").await, "");
    assert_eq!(keys(&a, "shop/group").await, "new\n");
    for store in stores {
        lists(&a, &format!("{store}-fenced-1")).await;
    }

    meet(&[&a, &b, &c], PATIENCE).await;
    let delete_on = async |node: &TestNode| {
        a.verb(["store", "rm", "shop/plain-fenced-1", "--on", node.id(), "--yes"]).await
    };
    let refused = delete_on(&b).await.refused();
    assert!(refused.contains("nothing was deleted"), "{refused}");
    delete_on(&a).await.ok();
}

#[tokio::test]
async fn a_deletion_is_recorded_in_a_mesh_that_could_still_be_downgraded_to_0_1() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let rest = format!("app = \"shop\"\n{}", store("other", ""));
    node.apply(&mesh.write("app.toml", format!("{rest}{}", store("data", "")))).await.ok();
    put(&node, "shop/data", "old").await;

    let app = mesh.write("app.toml", rest);
    node.verb(["apply", "--at-once", app.to_str().unwrap()]).await.ok();
    let outcome: Value = node.verb(["store", "rm", "shop/data", "--yes", "--json"]).await.json();
    assert_eq!(outcome["recorded"], true, "{outcome}");
}

#[tokio::test]
async fn a_restored_home_waits_for_a_member_whose_certificate_in_the_backup_has_expired() {
    if !Clock::is_available("a backup with expired certificates") {
        return;
    }
    let mesh = TestMesh::new().await;
    let clock = Clock::new(mesh.folder(), "a");
    let invite = mesh.invite(["--papers", "10d"]).await;
    let [mut a, mut b] =
        Up::start_all([mesh.node("a").clock(&clock), mesh.node("b").invited(&invite.token)]).await;
    meet(&[&a, &b], PATIENCE).await;
    let data = store("data", "on = { name = \"a\" }");
    a.apply(&mesh.write("app.toml", format!("app = \"shop\"\n{data}"))).await.ok();
    put(&a, "shop/data", "old").await;
    is_recorded(&a, &b).await;
    let backup = mesh.folder().join("backup");
    a.verb([OsStr::new("backup"), backup.as_os_str()]).await.ok();

    b.kill();
    clock.set_offset(100 * DAY);
    restore(&mut a, &backup).await;
    let refused = a.verb_on(&clock, ["kv", "ls", "shop/data"]).await.refused();
    assert!(refused.contains("restored from a backup"), "{refused}");
}
