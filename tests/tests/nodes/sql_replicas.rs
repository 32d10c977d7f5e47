//! An SQLite provider that becomes replicated, loses its leader, and becomes an ordinary store again.

use std::fs;

use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

const STORE: &str = "shop/orders";

async fn declare(mesh: &TestMesh, node: &TestNode, replicas: &str) {
    let text =
        format!("app = \"shop\"\n[provider.orders]\ncontract = \"wattle:sql\"\n{replicas}\n");
    node.apply(&mesh.write("app.toml", text)).await.ok();
}

/// Runs `text` until it succeeds, so it must be repeatable.
async fn sql(node: &TestNode, text: &str) -> String {
    eventually("the statements succeed", PATIENCE, async || {
        let answer = node.verb(["sql", STORE, "--csv", text]).await;
        holds(answer.code == Some(0), &answer).map(|()| answer.stdout)
    })
    .await
}

async fn insert(node: &TestNode, id: u32) {
    sql(node, &format!("INSERT OR IGNORE INTO orders VALUES ({id}, randomblob(100000))")).await;
}

fn file(node: &TestNode) -> Option<Vec<u8>> {
    fs::read(node.data().join("providers").join(STORE).join("default/data.sqlite")).ok()
}

#[tokio::test]
async fn a_database_keeps_its_rows_from_one_replica_to_three_through_a_crash_and_back() {
    let mesh = TestMesh::new().await;
    let mut nodes = Up::start_all(["a", "b", "c"].map(|name| mesh.node(name))).await;
    meet(&nodes.each_ref(), PATIENCE).await;
    declare(&mesh, &nodes[0], "").await;
    sql(&nodes[0], "CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, receipt)").await;
    insert(&nodes[0], 1).await;

    declare(&mesh, &nodes[0], "replicas = 3").await;
    let leader = eventually("the store has all its replicas", PATIENCE, async || {
        let mut set = nodes[0].api("/v1/stores").await[0]["replication"].take();
        holds(set["complete"] == true, &set).map(|()| set["leader"].take())
    })
    .await;
    nodes.sort_by_key(|node| leader != node.id());
    insert(&nodes[1], 2).await;
    nodes[0].kill();
    insert(&nodes[1], 3).await;

    nodes[0].restart().await;
    eventually("the files are identical", PATIENCE, async || {
        let files = nodes.each_ref().map(file);
        let sizes = files.each_ref().map(|file| file.as_ref().map(Vec::len));
        holds(sizes[0] > Some(300_000) && files.iter().all(|file| *file == files[0]), sizes)
    })
    .await;
    // Only a replica that knows its replay to be complete can be backed up.
    let backup = mesh.folder().join("backup");
    eventually("the restarted node is backed up", PATIENCE, async || {
        let answer = nodes[0].verb(["backup", backup.to_str().unwrap()]).await;
        holds(answer.code == Some(0), answer)
    })
    .await;

    meet(&nodes.each_ref(), PATIENCE).await;
    declare(&mesh, &nodes[1], "").await;
    let stores = nodes[1].api("/v1/stores").await;
    assert!(
        stores[0]["replication"].is_null(),
        "`apply` waits for the return to the home: {stores}"
    );
    eventually("one node has the data", PATIENCE, async || {
        let count = nodes.iter().filter_map(file).count();
        holds(count == 1, count)
    })
    .await;
    insert(&nodes[2], 4).await;
    let ids = sql(&nodes[2], "SELECT id FROM orders WHERE length(receipt) = 100000").await;
    assert_eq!(ids.lines().collect::<Vec<_>>(), ["id", "1", "2", "3", "4"]);
}
