//! An office and its shops: the shops become leaves, and know only the office.

use std::collections::BTreeSet;

use wattle_tests::http::served;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

const CHAIN: &str = r#"app = "chain"

[component.till]
wasm = "counter.wasm"
on = { role = "till" }
per = "cell"
uses = ["counts"]

[provider.counts]
contract = "wasi:keyvalue"
on = { cell = "hq" }

[[http]]
component = "till"
"#;

/// Waits until `node` lists exactly these cells. It lists every node that it is connected to.
async fn sees_cells(node: &TestNode, cells: &[&str]) {
    eventually(&format!("{} sees {cells:?}", node.name()), PATIENCE, async || {
        let nodes = node.nodes().await;
        let seen: BTreeSet<&str> = nodes.nodes.iter().map(|one| one.cell.as_str()).collect();
        let are_alive = nodes.nodes.iter().all(|one| one.status == "alive");
        holds(are_alive && seen == cells.iter().copied().collect(), &nodes)
    })
    .await;
}

#[tokio::test]
async fn shops_connect_only_to_the_office_and_say_that_they_see_no_others() {
    let mesh = TestMesh::new().await;
    let till = |cell: &str| mesh.node(cell).label("cell", cell).label("role", "till").http();
    let hq = mesh.node("hq").label("cell", "hq").start().await;
    let [north, south] = Up::start_all([till("north"), till("south")]).await;
    sees_cells(&north, &["hq", "north", "south"]).await;
    sees_cells(&hq, &["hq", "north", "south"]).await;
    hq.apply(&ManifestText::new(CHAIN).write(&mesh, "chain.toml").await).await.ok();
    let east = till("east").start().await;

    hq.sees_running("chain/till", &[&north, &south, &east]).await;
    for (shop, count) in [&north, &south, &east].into_iter().zip(1..) {
        sees_cells(shop, &["hq", shop.name()]).await;
        assert_eq!(served(shop.http().await, "any", "/").await.number(), count);
        assert_eq!(shop.api("/v1/nodes").await["partial"], true);
    }
    sees_cells(&hq, &["hq", "north", "south", "east"]).await;
    let note = "sees only its own site and the central ones";
    assert!(east.verb(["nodes"]).await.ok().contains(note));
    let all = hq.verb(["nodes"]).await.ok();
    assert!(!all.contains(note) && !all.contains("wattle.cell-role"), "{all}");
}
