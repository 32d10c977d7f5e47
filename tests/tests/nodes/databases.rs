//! SQL databases: a component on one node and its database on another, or outside of the mesh.

use std::path::PathBuf;

use serde_json::Value;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::requirement::left_out;
use wattle_tests::servers::Postgres;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

use crate::backends::put_password;

/// The example, with its database on `store`, or on a server that `store` reaches.
async fn manifest(mesh: &TestMesh, backend: &str) -> PathBuf {
    let text = ManifestText::of_example("guestbook")
        .on("component.guestbook", "compute")
        .on("provider.guests", "store")
        .with("contract = \"wattle:sql\"", &format!("contract = \"wattle:sql\"\n{backend}"));
    text.write(mesh, "guestbook.toml").await
}

async fn call(node: &TestNode, function: &str, arguments: &str) -> Result<String, String> {
    let called = node.call("guestbook/guestbook", function, arguments).await;
    called.map_err(|failure| format!("{failure:?}"))
}

/// The component is the same, whichever database it has.
async fn signs(node: &TestNode) {
    eventually("a guest signs", PATIENCE, async || {
        let said = call(node, "sign", "\"anna\"").await;
        holds(said.as_ref().is_ok_and(|said| said.starts_with("ok(")), said)
    })
    .await;
    assert_eq!(call(node, "sign-all", "[\"ben\", \"cleo\"]").await.unwrap(), "ok");
    // The second statement is refused, and the first is rolled back.
    let refused = call(node, "sign-all", "[\"dora\", \"\"]").await.unwrap();
    assert!(refused.starts_with("err("), "{refused}");
    let guests = call(node, "guests", "").await.unwrap();
    assert!(guests.contains("\"ben\", 1") && guests.contains("\"cleo\", 1"), "{guests}");
    assert!(guests.contains("\"anna\"") && !guests.contains("dora"), "{guests}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_component_has_its_database_on_another_node_or_on_a_server() {
    let mesh = TestMesh::new().await;
    let [compute, mut store] = Up::start_all([mesh.node("compute"), mesh.node("store")]).await;
    meet(&[&compute, &store], PATIENCE).await;
    compute.apply(&manifest(&mesh, "").await).await.ok();
    signs(&compute).await;

    // It is listed and keeps to its labels, as a store does.
    let stores: Vec<Value> = compute.verb(["store", "ls", "--json"]).await.json();
    let [guests] = &*stores else { panic!("{stores:?}") };
    assert_eq!(
        (&guests["store"], &guests["node"]),
        (&"guestbook/guests".into(), &store.id().into())
    );
    assert!(guests["bytes"].as_u64().unwrap() > 0, "{guests}");
    let why = store.verb(["store", "mv", "guestbook/guests", "--to", compute.id()]).await.refused();
    assert!(why.contains("does not carry the labels"), "{why}");
    store.restart().await;
    let log = store.process().log() + &compute.process().log();
    assert!(
        !log.contains("INSERT INTO") && !log.contains("anna"),
        "what is asked is no one's business"
    );
    eventually("the database is there again", PATIENCE, async || {
        let guests = call(&compute, "guests", "").await;
        holds(guests.as_ref().is_ok_and(|guests| guests.contains("cleo")), guests)
    })
    .await;

    let Some(postgres) = Postgres::start(mesh.folder()).await else {
        left_out(
            "a_component_has_its_database_on_another_node_or_on_a_server",
            "this machine has no PostgreSQL server",
        );
        return;
    };
    let backend = format!("backend = \"postgres\"\nsettings = {{ url = \"{}\" }}", postgres.url());
    compute.apply(&manifest(&mesh, &backend).await).await.ok();
    put_password(&compute, &mesh, "guestbook/guests").await;
    signs(&compute).await;
}

const TILL: &str = r#"app = "chain"

[component.till]
wasm = "clerk.wasm"
uses = ["shop"]

[provider.shop]
contract = "wattle:sql"
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_is_rolled_back_when_the_node_of_its_caller_dies() {
    let mesh = TestMesh::new().await;
    let compute = mesh.node("compute").args(["--name", "compute"]);
    let [mut compute, store] = Up::start_all([compute, mesh.node("store")]).await;
    meet(&[&compute, &store], PATIENCE).await;
    let text = ManifestText::new(TILL).on("component.till", "compute").on("provider.shop", "store");
    store.run(&text.write(&mesh, "chain.toml").await, "chain/till", &compute).await;
    let sql = |statement: &'static str| store.verb(["sql", "chain/shop", "--csv", statement]);
    sql("CREATE TABLE sales (what text)").await.ok();

    let endless = "\"begin; INSERT INTO sales VALUES ('lost'); \
        WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) \
        INSERT INTO sales SELECT max(i) FROM n\"";
    let mut command = compute.command(["call", "chain/till", "run", endless]);
    let _call = command.kill_on_drop(true).spawn().unwrap();
    eventually("the transaction holds the write lock", PATIENCE, async || {
        let answer = sql("DELETE FROM sales").await;
        holds(answer.code != Some(0), answer.stderr)
    })
    .await;
    compute.kill();

    // A transaction that reaches its timeout is not logged.
    store.has_logged("of chain/till in chain/shop: its node compute is unreachable").await;
    sql("INSERT INTO sales VALUES ('kept')").await.ok();
    let sales = sql("SELECT group_concat(what) FROM sales").await.ok();
    assert_eq!(sales.lines().nth(1), Some("kept"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_is_rolled_back_when_its_link_is_removed() {
    let mesh = TestMesh::new().await;
    let [compute, store] = Up::start_all([mesh.node("compute"), mesh.node("store")]).await;
    meet(&[&compute, &store], PATIENCE).await;
    // The link is checked before each of these statements.
    let slow = "SELECT count(*) FROM (WITH RECURSIVE n(i) AS \
        (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 1000000) SELECT i FROM n);";
    let script =
        format!("\"begin; INSERT INTO sales VALUES ('lost'); {} commit\"", slow.repeat(800));

    for (app, caller, name) in [("near", &store, "store"), ("far", &compute, "compute")] {
        let text = TILL.replace("chain", app);
        let linked =
            ManifestText::new(&text).on("provider.shop", "store").on("component.till", name);
        store.run(&linked.write(&mesh, "app.toml").await, &format!("{app}/till"), caller).await;
        let shop = format!("{app}/shop");
        let sql = async |statement: &str| store.verb(["sql", &shop, "--csv", statement]).await;
        sql("CREATE TABLE sales (what text)").await.ok();

        let unlinked = format!("app = \"{app}\"\n[provider.shop]\ncontract = \"wattle:sql\"\n");
        let unlinked = ManifestText::new(unlinked).on("provider.shop", "store");
        let unlink = async {
            eventually("the transaction holds the write lock", PATIENCE, async || {
                let answer = sql("DELETE FROM sales").await;
                holds(answer.stderr.contains("locked"), answer)
            })
            .await;
            store.apply(&unlinked.write(&mesh, "app.toml").await).await.ok();
        };
        let call = ["call", &format!("{app}/till"), "run", &script];
        let (called, ()) = tokio::join!(caller.verb(call), unlink);
        assert!(called.stdout.contains("Refused"), "{}{}", called.stdout, called.stderr);

        // A write gives up long before the transaction would time out.
        sql("INSERT INTO sales VALUES ('kept')").await.ok();
        let sales = sql("SELECT group_concat(what) FROM sales").await.ok();
        assert_eq!(sales.lines().nth(1), Some("kept"));
    }
}
