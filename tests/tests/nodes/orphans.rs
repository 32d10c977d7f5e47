//! No command silently separates an app from its data.

use serde_json::{Value, json};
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
    let (_, command) = why.split_once(": wattle app link ").expect("it names a way out");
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
    says(
        &admin(&["apply", &path, "--new-stores"]).await.refused(),
        &["backup", "wattle access revoke"],
    );
    says(&admin(&["revoke", "back"]).await.ok(), &[back.id(), "counter/counts", "--new-stores"]);
    says(&get(front.http().await, "any.example", "/").await.text, &["revoked", "--new-stores"]);
    let status = admin(&["status", "counter"]).await;
    says(&status.stdout, &["revoked", "--new-stores"]);
    says(&status.stderr, &["see: wattle help store-without-home"]);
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

/// Waits until `node` lists the data that was set aside from `shop/data`.
async fn is_set_aside(node: &TestNode) {
    eventually("the data is set aside", PATIENCE, async || {
        let answer = node.verb(["store", "ls"]).await;
        holds(answer.stdout.contains("shop/data-fenced-1"), answer)
    })
    .await;
}

pub(crate) fn shop(mesh: &TestMesh, settings: &str) -> String {
    let text =
        format!("app = \"shop\"\n[provider.data]\ncontract = \"wasi:keyvalue\"\n{settings}\n");
    mesh.write("app.toml", text).display().to_string()
}

pub(crate) async fn put(node: &TestNode, key: &str) {
    eventually("the store takes a key", PATIENCE, async || {
        let answer = node.verb(["kv", "put", "shop/data", key, "1"]).await;
        holds(answer.code == Some(0), answer)
    })
    .await;
}

pub(crate) const EACH_SIDE: &str = "replicas = \"all\"\nduring_partition = \"each-side\"";

/// Stops `node`, and waits until `other` has noticed.
pub(crate) async fn stop_and_miss(node: &mut TestNode, other: &TestNode) {
    node.stop(PATIENCE).await;
    eventually("the node is missed", PATIENCE, async || {
        let nodes = other.nodes().await;
        holds(nodes.get(node.id()).is_none_or(|it| it.status != "alive"), nodes)
    })
    .await;
}

pub(crate) async fn revoke(mesh: &TestMesh, at: &TestNode, node: &TestNode, flag: &str) {
    at.verb(["revoke", node.id(), flag, "--key", mesh.key().to_str().unwrap()]).await.ok();
}

/// Whether `node` has got the record of any deletion.
pub(crate) fn knows_deletion(node: &TestNode) -> bool {
    let ledger = std::fs::read(node.data().join("store-ledger")).unwrap_or_default();
    let ledger: Value = serde_json::from_slice(&ledger).unwrap_or_default();
    ledger["received"].as_array().is_some_and(|all| !all.is_empty())
}

#[tokio::test]
async fn new_stores_deletes_an_each_side_or_per_store_only_if_no_node_can_have_its_data() {
    for kind in [EACH_SIDE, "per = \"name\""] {
        let mesh = TestMesh::new().await;
        let [a, mut b] = Up::start_all([mesh.node("a"), mesh.node("b")]).await;
        meet(&[&a, &b], PATIENCE).await;
        let path = shop(&mesh, &format!("{kind}\non = {{ name = \"b\" }}"));
        let anew = ["apply", &path, "--new-stores", "--wait", "0"];
        a.verb(["apply", &path]).await.ok();
        put(&b, "old").await;

        a.verb(["rm", "shop"]).await.ok();
        a.verb(anew).await.ok();
        assert!(!knows_deletion(&a), "{kind}: a node has data");

        stop_and_miss(&mut b, &a).await;
        revoke(&mesh, &a, &b, "--abandon-stores").await;
        a.verb(anew).await.ok();
        assert!(!knows_deletion(&a), "{kind}: it is declared");

        a.verb(["rm", "shop"]).await.ok();
        a.verb(["apply", &shop(&mesh, kind), "--new-stores"]).await.ok();
        assert!(knows_deletion(&a), "{kind}");
        put(&a, "new").await;
    }
}

#[tokio::test]
async fn new_stores_spares_an_offline_site_that_has_not_answered_yet() {
    let mesh = TestMesh::new().await;
    let office = mesh.node("office").label("cell", "office").start().await;
    office.verb(["bundle", "offline", "ship"]).await.ok();
    let path = shop(&mesh, "per = \"cell\"\non = { role = \"till\" }");

    office.verb(["apply", &path, "--wait", "0"]).await.ok();
    office.verb(["rm", "shop"]).await.ok();
    office.verb(["apply", &path, "--wait", "0", "--new-stores"]).await.ok();
    assert!(!knows_deletion(&office));
}

#[tokio::test]
async fn new_stores_with_at_once_allows_a_downgrade() {
    let mesh = TestMesh::new().await;
    let [a, mut b] = Up::start_all([mesh.node("a"), mesh.node("b")]).await;
    meet(&[&a, &b], PATIENCE).await;
    a.verb(["apply", &shop(&mesh, "on = { name = \"b\" }")]).await.ok();
    stop_and_miss(&mut b, &a).await;
    revoke(&mesh, &a, &b, "--abandon-stores").await;

    a.verb(["apply", &shop(&mesh, ""), "--new-stores", "--at-once"]).await.ok();
    assert!(!knows_deletion(&a) && a.data().join("lock").is_file());
}

#[tokio::test]
async fn new_stores_repeats_a_deletion_that_a_revocation_has_dropped() {
    let mesh = TestMesh::new().await;
    let [a, b] = Up::start_all([mesh.node("a"), mesh.node("b")]).await;
    meet(&[&a, &b], PATIENCE).await;
    let path = shop(&mesh, EACH_SIDE);
    b.verb(["apply", &path]).await.ok();
    put(&a, "old").await;
    b.verb(["rm", "shop"]).await.ok();
    b.verb(["store", "rm", "shop/data", "--yes"]).await.ok();
    eventually("the deletion arrives", PATIENCE, async || holds(knows_deletion(&a), "no record"))
        .await;
    a.verb(["apply", &path]).await.ok();
    put(&a, "new").await;

    revoke(&mesh, &a, &b, "--keep-nothing").await;
    says(&a.verb(["apply", &path, "--new-stores"]).await.ok(), &["is recorded again"]);

    let c = mesh.node("c").start().await;
    eventually("a new node shares the store", PATIENCE, async || {
        let answer = c.verb(["kv", "ls", "shop/data"]).await;
        holds(knows_deletion(&c) && answer.stdout == "new\n", answer)
    })
    .await;
}

#[tokio::test]
async fn a_home_that_returns_after_new_stores_sets_its_data_aside() {
    let mesh = TestMesh::new().await;
    let [a, mut b] = Up::start_all([mesh.node("a"), mesh.node("b")]).await;
    meet(&[&a, &b], PATIENCE).await;
    let path = shop(&mesh, "on = { name = \"b\" }");
    a.verb(["apply", &path]).await.ok();
    put(&a, "old").await;
    a.verb(["rm", "shop"]).await.ok();

    stop_and_miss(&mut b, &a).await;
    a.verb(["apply", &shop(&mesh, "on = { name = \"a\" }"), "--new-stores"]).await.ok();
    put(&a, "new").await;

    b.restart().await;
    is_set_aside(&b).await;
    assert_eq!(a.verb(["kv", "ls", "shop/data"]).await.stdout, "new\n");
}

#[tokio::test]
async fn a_declared_store_is_deleted_at_a_site_once_no_node_there_is_selected() {
    delete_at_a_site("per = \"name\"").await;
}

#[tokio::test]
async fn an_each_side_store_is_deleted_at_a_site_in_the_same_way() {
    delete_at_a_site(&format!("per = \"name\"\n{EACH_SIDE}")).await;
}

#[tokio::test]
async fn new_stores_names_the_home_of_a_move_that_it_has_missed() {
    let mesh = TestMesh::new().await;
    let nodes = ["a", "b", "c"].map(|name| mesh.node(name).args(["--name", name]));
    let [mut a, b, mut c] = Up::start_all(nodes).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    a.verb(["apply", &shop(&mesh, "on = { name = \"a\" }")]).await.ok();
    put(&c, "tea").await;
    c.stop(PATIENCE).await;
    let path = shop(&mesh, "");
    a.verb(["apply", &path]).await.ok();
    a.verb(["store", "mv", "shop/data", "--to", "b"]).await.ok();
    b.verb(["rm", "shop"]).await.ok();
    stop_and_miss(&mut a, &b).await;

    c.restart().await;
    eventually("the removal arrives", PATIENCE, async || {
        let answer = c.verb(["store", "ls"]).await;
        let is_removed = !c.verb(["apps"]).await.stdout.contains("shop");
        holds(is_removed && answer.stdout.contains("no app declares it"), answer)
    })
    .await;
    says(&c.verb(["apply", &path, "--new-stores"]).await.ok(), &["also has data of `shop/data`"]);
    is_set_aside(&b).await;
}

async fn delete_at_a_site(settings: &str) {
    let mesh = TestMesh::new().await;
    let [office, till] = Up::start_all([mesh.node("office"), mesh.node("till")]).await;
    meet(&[&office, &till], PATIENCE).await;
    office.verb(["apply", &shop(&mesh, settings)]).await.ok();
    put(&office, "stray").await;
    put(&till, "sale").await;
    let delete = ["store", "rm", "shop/data", "--site", "name=office", "--yes"];
    says(&office.verb(delete).await.refused(), &["an app declares"]);

    let path = shop(&mesh, &format!("{settings}\non = {{ name = \"till\" }}"));
    office.verb(["apply", &path, "--at-once"]).await.ok();
    says(&office.verb(&delete[..5]).await.refused(), &["sets its data aside", "--yes"]);
    let ended = office.verb([delete.as_slice(), &["--json"]].concat()).await.ok();
    let ended: Value = serde_json::from_str(&ended).unwrap();
    assert_eq!(ended["deleted_on"], json!([]));
    assert_eq!(ended["set_aside_on"], json!([office.id()]));
    is_set_aside(&office).await;
    assert_eq!(till.verb(["kv", "ls", "shop/data"]).await.stdout, "sale\n");
}
