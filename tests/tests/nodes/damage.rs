//! Damage on a node's disk, as apps and operators see it.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use serde_json::Value;
use wattle_tests::http::{get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

/// Replaces each occurrence of `text` in a file, in place.
pub(crate) fn replace(path: &Path, text: &[u8], by: &[u8]) {
    let (bytes, file) = (fs::read(path).unwrap(), File::options().write(true).open(path).unwrap());
    let places = bytes.windows(text.len()).enumerate().filter(|(_, found)| *found == text);
    let count = places.map(|(at, _)| file.write_all_at(by, at as u64).unwrap()).count();
    assert!(count > 0, "{} does not hold the text", path.display());
}

/// The output of a check that must fail.
async fn damage(node: &TestNode) -> String {
    let answer = node.verb(["store", "check"]).await;
    assert_eq!(answer.code, Some(1), "{}{}", answer.stdout, answer.stderr);
    answer.stdout
}

async fn count(node: &TestNode, host: &str, path: &str) -> u64 {
    served(node.http().await, host, path).await.number()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_value_is_never_served_and_the_store_beside_it_goes_on() {
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").http().start().await;
    for app in ["bakery", "butcher"] {
        let manifest = ManifestText::of_example("counter").named(app).at_host(app);
        node.apply(&manifest.write(&mesh, &format!("{app}.toml")).await).await.ok();
        assert_eq!(count(&node, app, &format!("/{app}-till")).await, 1);
    }
    assert!(
        node.verb(["store", "check"]).await.ok().contains("no damage found (stores: 2, nodes: 1)")
    );
    let database = node.data().join("state.redb");

    // One bit: the value stays right, and the check reports it, also without a node.
    node.stop(PATIENCE).await;
    replace(&database, b"bakery-till1", b"bakery-till9");
    let found = damage(&node).await;
    assert!(found.contains("bakery/counts on") && !found.contains("butcher"), "{found}");
    node.restart().await;
    assert_eq!(count(&node, "bakery", "/peek/bakery-till").await, 1);
    node.verb(["store", "repair", "bakery/counts"]).await.ok();
    node.verb(["store", "check"]).await.ok();

    // More than that, and a crash.
    node.kill();
    replace(&database, b"bakery-till1", b"bakery-till6");
    node.restart().await;
    assert_eq!(count(&node, "butcher", "/butcher-till").await, 2);
    eventually("the background check has found it", PATIENCE, async || {
        let status = node.verb(["status", "bakery"]).await.ok();
        holds(status.contains("damaged: "), status)
    })
    .await;
    for path in ["/peek/bakery-till", "/bakery-till"] {
        assert_ne!(get(node.http().await, "bakery", path).await.status, 200);
    }
    assert!(node.verb(["nodes"]).await.ok().contains("has damaged data: bakery/counts;"));
    let stores: Vec<Value> = node.verb(["store", "ls", "--json"]).await.json();
    assert_eq!([&stores[0]["damaged"], &stores[1]["damaged"]], [true, false]);
    assert!(damage(&node).await.contains("wattle store repair bakery/counts"));
    node.verb(["store", "check", "butcher"]).await.ok();
    assert!(node.verb(["store", "repair", "bakery/counts"]).await.refused().contains("--yes"));
    node.verb(["store", "repair", "bakery/counts", "--yes"]).await.ok();
    node.verb(["store", "check"]).await.ok();
    assert_eq!(count(&node, "bakery", "/bakery-till").await, 1);
    assert_eq!(count(&node, "butcher", "/butcher-till").await, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_finds_a_damaged_database_and_artifact_on_another_node() {
    let mesh = TestMesh::new().await;
    let [a, mut b] = Up::start_all([mesh.node("a"), mesh.node("b")]).await;
    meet(&[&a, &b], PATIENCE).await;
    let manifest = ManifestText::of_example("guestbook")
        .on("component.guestbook", "a")
        .on("provider.guests", "b");
    a.apply(&manifest.write(&mesh, "guestbook.toml").await).await.ok();
    let call = async |function, arguments| a.call("guestbook/guestbook", function, arguments).await;
    let sign = async || {
        eventually("guests sign", PATIENCE, async || {
            let said = call("sign-all", "[\"annabel\", \"ben\", \"cleo\"]").await;
            holds(said.as_ref().is_ok_and(|said| said == "ok"), said)
        })
        .await;
        let stores: Vec<Value> = a.verb(["store", "ls", "--json"]).await.json();
        assert_eq!(stores[0]["entries"], 3, "{stores:?}");
    };
    sign().await;

    b.stop(PATIENCE).await;
    assert!(damage(&a).await.contains("was not checked"));
    replace(
        &b.data().join("providers/guestbook/guests/default/data.sqlite"),
        b"annabel",
        b"annabem",
    );
    b.restart().await;
    meet(&[&a, &b], PATIENCE).await;
    eventually("the app gets an error", PATIENCE, async || {
        let guests = format!("{:?}", call("guests", "").await);
        assert!(!guests.contains("annabem"));
        holds(guests.contains("damaged"), guests)
    })
    .await;
    let mut artifacts =
        fs::read_dir(a.data().join("artifacts")).unwrap().map(|file| file.unwrap().path());
    let artifact = artifacts.find(|path| path.extension().unwrap() == "wasm").unwrap();
    replace(&artifact, b"\0asm", b"\0asl");
    let found = damage(&a).await;
    assert!(
        found.contains("guestbook/guests on") && found.contains("wattle/artifacts on"),
        "{found}"
    );

    a.verb(["store", "repair", "guestbook/guests", "--yes"]).await.ok();
    // Applying an app again replaces its damaged file.
    a.apply(&mesh.folder().join("guestbook.toml")).await.ok();
    a.verb(["store", "check"]).await.ok();
    sign().await;
}

#[tokio::test]
async fn key_value_replicas_with_different_damage_repair_each_other() {
    let mesh = TestMesh::new().await;
    let nodes = Up::start_all(["a", "b"].map(|name| mesh.node(name))).await;
    meet(&nodes.each_ref(), PATIENCE).await;
    let text = "app = \"shop\"\n[provider.keys]\ncontract = \"wasi:keyvalue\"\nreplicas = 2\n\
                during_partition = \"majority\"\n";
    nodes[0].apply(&mesh.write("app.toml", text)).await.ok();

    // Each value has a page of its own.
    let value = |key: &str| format!("{key}-value;").repeat(600);
    let keys = ["apple", "bread", "cheese", "dates", "eggs"];
    for key in keys {
        nodes[0].verb(["kv", "put", "shop/keys", key, value(key).as_str()]).await.ok();
    }
    // The comparison waits until both have applied the writes.
    nodes[0].verb(["store", "check", "shop"]).await.ok();

    for (node, text) in nodes.iter().zip([b"bread-value", b"dates-value"]) {
        // A commit could otherwise reuse a page between the search and the change.
        node.process().pause();
        replace(&node.data().join("state.redb"), text, b"?????");
        node.process().resume();
    }
    eventually("the check finds no more damage", PATIENCE, async || {
        let answer = nodes[0].verb(["store", "check", "shop"]).await;
        holds(answer.code == Some(0), answer)
    })
    .await;
    for key in keys {
        assert!(nodes[1].verb(["kv", "get", "shop/keys", key]).await.ok().contains(&value(key)));
    }
}
