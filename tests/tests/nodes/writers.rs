//! Stores that name the nodes which may change them.

use wattle_tests::http::{get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

use crate::followers::until_ok;

const APP: &str = r#"app = "chain"
http = [{ component = "teller", path = "/" }]

[component.teller]
wasm = "teller.wasm"
replicas = "all"
uses = ["prices", "books", "photos"]

[provider.books]
contract = "wattle:sql"
on = { cell = "hq" }
writers = { cell = "hq" }

[provider.photos]
contract = "wasi:blobstore"
replicas = "all"
during_partition = "each-side"
writers = { cell = "hq" }

[provider.prices]
contract = "wasi:keyvalue"
replicas = "all"
during_partition = "each-side"
"#;

/// Declares the app with these further `settings` of its prices, and returns the output.
async fn declare(mesh: &TestMesh, node: &TestNode, settings: &str) -> String {
    let file = ManifestText::new(APP).and(settings).write(mesh, "app.toml").await;
    let answer = node.verb(["apply", file.to_str().unwrap(), "--at-once", "--wait", "0"]).await;
    answer.stderr.clone() + &answer.ok()
}

async fn reads(node: &TestNode, path: &str, expected: u64) {
    eventually(&format!("{} reads {path}", node.name()), PATIENCE, async || {
        let answer = get(node.http().await, "a", path).await;
        holds(answer.status == 200 && answer.number() == expected, answer)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_writers_change_a_store_and_the_earlier_writes_of_others_are_kept() {
    let mesh = TestMesh::new().await;
    let node = |cell| mesh.node(cell).label("cell", cell).http();
    let [mut office, mut north] = Up::start_all(["hq", "north"].map(node)).await;
    meet(&[&office, &north], PATIENCE).await;
    declare(&mesh, &office, "").await;
    for path in ["/prepare", "/upload/logo/7", "/open/2/100", "/set/tea/200"] {
        served(office.http().await, "a", path).await;
    }
    reads(&north, "/download/logo", 7).await;
    served(north.http().await, "a", "/audit").await;
    until_ok(&north, &["sql", "chain/books", "SELECT 1"]).await;
    let refusal = north.verb(["sql", "chain/books", "CREATE TABLE more (id)"]).await.refused();
    assert!(refusal.contains("rule: writers"), "{refusal}");
    office.sees_running("chain/teller", &[&office, &north]).await;
    eventually("the shop has a replica", PATIENCE, async || {
        let stores = north.api("/v1/stores?store=chain/prices").await;
        holds(stores[0]["replication"]["complete"] == true, stores)
    })
    .await;

    // The shop has a write that the office lacks when it ceases to be a writer.
    office.stop(PATIENCE).await;
    served(north.http().await, "a", "/set/cake/300").await;
    north.stop(PATIENCE).await;
    office.restart().await;
    assert!(declare(&mesh, &office, "writers = { cell = \"hq\" }").await.contains("loses writers"));
    served(office.http().await, "a", "/set/tea/210").await;
    north.restart().await;
    eventually("the write is reported", PATIENCE, async || {
        let listed = office.verb(["store", "ls"]).await;
        holds(format!("{listed:?}").contains("`writers` lack"), listed)
    })
    .await;
    reads(&north, "/get/tea", 210).await;
    reads(&north, "/get/cake", 300).await;
    reads(&office, "/get/cake", 0).await;

    for path in ["/set/tea/1", "/upload/logo/1", "/transfer/1/0/1/50"] {
        let answer = get(north.http().await, "a", path).await;
        assert_eq!(answer.status, 503, "{path}: {answer:?}");
    }
    let refusal = north.verb(["kv", "put", "chain/prices", "tea", "1"]).await.refused();
    assert!(refusal.contains("rule: writers"), "{refusal}");

    let both = "writers = { cell = [\"hq\", \"north\"] }";
    assert!(declare(&mesh, &office, both).await.contains("gains writers"));
    reads(&office, "/get/cake", 300).await;
    reads(&office, "/get/tea", 210).await;
}
