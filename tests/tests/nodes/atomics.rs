//! Compare-and-swap, negative increments and expiry, from a component on another node than its store.

use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, paths};

use crate::released::V0_2;

const APP: &str = r#"
app = "shop"

[component.probe]
wasm = "adapted.wasm"
on = { name = "near" }
uses = ["carts", "orders", "news"]

[provider.carts]
contract = "wasi:keyvalue"
on = { disk = "yes" }

[provider.orders]
contract = "wattle:sql"
on = { name = "near" }

[provider.news]
contract = "wattle:messaging"
subjects = [">"]
"#;

/// The time to live of `key`, as the component reports it.
async fn lifetime(node: &TestNode, key: &str) -> String {
    node.call("shop/probe", "lifetime", &format!("\"{key}\"")).await.unwrap()
}

#[tokio::test]
async fn a_component_swaps_and_expiry_survives_a_move_and_a_restart() {
    let mesh = TestMesh::new().await;
    let disk = |name| mesh.node(name).label("disk", "yes");
    let [near, a, b] = Up::start_all([mesh.node("near"), disk("a"), disk("b")]).await;
    meet(&[&near, &a, &b], PATIENCE).await;
    mesh.publisher().sign(&paths::guest("adapted"), &mesh.folder().join("adapted.wasm")).await;
    near.apply(&mesh.write("app.toml", APP)).await.ok();
    near.sees_running("shop/probe", &[&near]).await;

    let said = near.call("shop/probe", "draft-store", "\"default\"").await.unwrap();
    for line in
        ["count down: Ok(-8)", "first swap: Ok(())", "stale swap: Err(Ok(", "retried swap: Ok(())"]
    {
        assert!(said.contains(line), "{said}");
    }

    for (key, ttl) in [("long", "1h"), ("brief", "1ms")] {
        near.verb(["kv", "put", "shop/carts", key, "tea", "--ttl", ttl]).await.ok();
    }
    let why = near.verb(["kv", "put", "shop/carts", "none", "tea", "--ttl", "0"]).await.refused();
    assert!(why.contains("from 1 ms to 100 years"), "{why}");
    let home = near.apps().await.provider("shop/carts").unwrap().home.clone().unwrap();
    let (_old, mut new) = if home == a.id() { (a, b) } else { (b, a) };
    near.verb(["store", "mv", "shop/carts", "--to", new.id()]).await.ok();
    new.kill();
    new.restart().await;
    eventually("the store serves again", PATIENCE, async || {
        let said = lifetime(&near, "n").await;
        holds(said == "ok(none)", said)
    })
    .await;
    let said = lifetime(&near, "long").await;
    let millis = said.strip_prefix("ok(some(").and_then(|rest| rest.strip_suffix("))"));
    assert!(
        (1_800_000..3_600_000).contains(&millis.unwrap_or(&said).parse::<u64>().unwrap()),
        "{said}"
    );
    assert_eq!(lifetime(&near, "brief").await, "err(\"missing\")");
    assert_eq!(new.verb(["kv", "ls", "shop/carts"]).await.ok(), "long\nn\n");
}

#[tokio::test]
async fn a_node_of_0_2_gets_neither_such_an_app_nor_keys_that_expire() {
    let folder = tempfile::tempdir().unwrap();
    let test = "a_node_of_0_2_gets_neither_such_an_app_nor_keys_that_expire";
    let Some(binary) = V0_2.binary(test, folder.path()) else { return };
    let mesh = TestMesh::new().await;
    let ups = [mesh.node("old").program(&binary), mesh.node("near")];
    let [old, near] = Up::start_all(ups.map(|up| up.label("disk", "yes"))).await;
    meet(&[&old, &near], PATIENCE).await;
    mesh.publisher().sign(&paths::guest("adapted"), &mesh.folder().join("adapted.wasm")).await;
    let why = near.apply(&mesh.write("app.toml", APP)).await.refused();
    assert!(why.contains("need Wattle 0.3 on every node"), "{why}");

    let store = "app = \"shop\"\n[provider.carts]\ncontract = \"wasi:keyvalue\"\n";
    near.apply(&mesh.write("store.toml", store)).await.ok();
    if near.apps().await.provider("shop/carts").unwrap().home.as_deref() != Some(near.id()) {
        near.verb(["store", "mv", "shop/carts", "--to", near.id()]).await.ok();
    }
    near.verb(["kv", "put", "shop/carts", "ann", "tea", "--ttl", "1h"]).await.ok();
    let why = near.verb(["store", "mv", "shop/carts", "--to", old.id()]).await.refused();
    assert!(why.contains("keys that expire, which needs Wattle 0.3"), "{why}");
    assert_eq!(near.verb(["kv", "get", "shop/carts", "ann"]).await.ok(), "tea");
}
