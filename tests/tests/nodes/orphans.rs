//! No command silently separates an app from its data.

use serde_json::Value;
use wattle_tests::http::{get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{Operator, TestMesh, TestNode, Up};

async fn write(mesh: &TestMesh, file: &str, manifest: ManifestText) -> String {
    manifest.write(mesh, file).await.display().to_string()
}

async fn visit(node: &TestNode) -> u64 {
    served(node.http().await, "any.example", "/").await.number()
}

#[track_caller]
fn says(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in\n{text}");
}

#[tokio::test]
async fn no_version_is_declared_without_the_store_that_has_the_data() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().start().await;
    let apply = async |manifest, flags: &[&str]| {
        let path = write(&mesh, "app.toml", manifest).await;
        node.verb([&["apply", &path], flags].concat()).await
    };
    let first = ManifestText::of_example("counter");
    let both = first.clone().and("[provider.second]\ncontract = \"wasi:keyvalue\"\n");
    let second = first
        .clone()
        .with("[provider.counts]", "[provider.second]")
        .with("\"counts\"", "\"second\"");
    apply(first.clone(), &[]).await.ok();
    assert_eq!(visit(&node).await, 1);
    says(&apply(second.clone(), &[]).await.refused(), &["would replace store", "--new-stores"]);
    apply(both, &[]).await.ok();
    node.verb(["store", "copy", "counter/counts", "counter/second", "--switch"]).await.ok();
    assert_eq!(visit(&node).await, 2);
    says(&node.verb(["revert", "counter"]).await.refused(), &["`counter/second`", "override"]);
    assert_eq!(visit(&node).await, 3);

    // The manifest takes over from the override, and the old copy stays on disk.
    says(&apply(second, &[]).await.ok(), &["`counter/counts` stays unused", "wattle store rm"]);
    node.verb(["link", "rm", "counter/counter", "wasi:keyvalue"]).await.ok();
    says(&apply(first, &["--new-stores"]).await.refused(), &["was switched to `counter/second`"]);
    assert_eq!(visit(&node).await, 4);

    // Another app comes to depend on the store.
    apply(ManifestText::of_example("counter").named("other").at_host("other.example"), &[])
        .await
        .ok();
    node.verb(["link", "put", "other/counter", "wasi:keyvalue", "counter/second"]).await.ok();
    let why = node.verb(["rm", "counter"]).await.refused();
    let (_, command) = why.split_once(": wattle link ").expect("it names a way out");
    node.verb(["link"].into_iter().chain(command.split_whitespace())).await.ok();
    says(&node.verb(["rm", "counter"]).await.ok(), &["`counter/second` stays unused"]);
}

#[tokio::test]
async fn a_store_on_a_revoked_node_gets_a_new_home_by_the_command_that_errors_name() {
    let mesh = TestMesh::new().await;
    let nodes = ["front", "back"].map(|name| mesh.node(name).args(["--name", name]).http());
    let [front, mut back] = Up::start_all(nodes).await;
    meet(&[&front, &back], PATIENCE).await;
    let key = mesh.admin(&front).await.display().to_string();
    let admin = async |args: &[&str]| front.verb([args, &["--operator-key", &key]].concat()).await;
    let manifest = async |home| {
        let text = ManifestText::of_example("counter").on("component.counter", "front");
        write(&mesh, "app.toml", text.on("provider.counts", home)).await
    };
    admin(&["apply", &manifest("back").await]).await.ok();
    assert_eq!(visit(&front).await, 1);
    let path = manifest("front").await;
    says(&admin(&["plan", &path]).await.stdout, &["counter/counts stays on back "]);
    says(&admin(&["apply", &path]).await.ok(), &["stays on node back ", "wattle store mv"]);

    let short = back.id()[back.id().len() - 8..].to_owned();
    says(&admin(&["revoke", &short[1..]]).await.refused(), &["is not a key"]);
    says(&admin(&["revoke", &short]).await.refused(), &["only copy of counter/counts"]);
    back.stop(PATIENCE).await;
    eventually("the home is missed", PATIENCE, async || {
        let said = admin(&["apply", &path]).await.ok();
        holds(said.contains("which is unreachable"), said)
    })
    .await;
    says(&admin(&["apply", &path, "--new-stores"]).await.refused(), &["backup", "wattle revoke"]);
    says(&admin(&["revoke", "back"]).await.ok(), &[back.id(), "counter/counts", "--new-stores"]);
    says(&get(front.http().await, "any.example", "/").await.text, &["revoked", "--new-stores"]);
    says(&admin(&["status", "counter"]).await.stdout, &["revoked", "--new-stores"]);
    says(&admin(&["store", "check"]).await.refused(), &["not everything could be checked"]);
    says(&admin(&["store", "check", "nosuch"]).await.refused(), &["no app `nosuch`"]);

    let why = admin(&["apply", &path]).await.refused();
    let (_, command) = why.split_once("store: wattle ").expect("it names a way out");
    let args = command.split_whitespace().chain(["--operator-key", &key]);
    says(&wattle_tests::command::wattle(args).await.ok(), &["starts anew on node front "]);
    assert_eq!(visit(&front).await, 1);
}

#[tokio::test]
async fn a_refused_apply_creates_no_database_and_a_database_does_not_follow_its_labels() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let admin = mesh.admin(&node).await.display().to_string();
    let stranger = Operator::new(&mesh, "stranger").await.file().display().to_string();
    let guestbook = ManifestText::of_example("guestbook");
    let path = write(&mesh, "app.toml", guestbook.clone()).await;
    node.verb(["apply", &path, "--operator-key", &stranger]).await.refused();
    let stores: Vec<Value> =
        node.verb(["store", "ls", "--json", "--operator-key", &admin]).await.json();
    assert_eq!(stores, Vec::<Value>::new());

    node.verb(["apply", &path, "--operator-key", &admin]).await.ok();
    let moved = write(&mesh, "app.toml", guestbook.on("provider.guests", "b")).await;
    let said = node.verb(["apply", &moved, "--operator-key", &admin]).await.ok();
    says(&said, &["stays on node ", "wattle store mv guestbook/guests"]);
}
