//! Migrations through updates and reverts, and operators' access to databases and stores on other nodes.

use std::ffi::OsStr;
use std::fs;

use serde_json::{Value, json};
use wattle_contracts::id::Digest;
use wattle_tests::command::Answer;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::operator::Operator;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

const INIT: &str = "CREATE TABLE guests (name text PRIMARY KEY, times integer NOT NULL);\n\
                    INSERT INTO guests VALUES ('anna', 10);\n";
const DOUBLE: &str = "UPDATE guests SET times = times * 2;\n";
const ENDLESS: &str = "DELETE FROM guests;\n\
                       WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n;\n";

async fn write_migrations(mesh: &TestMesh, files: &[&str]) {
    let folder = mesh.folder().join("sql");
    _ = fs::remove_dir_all(&folder);
    _ = fs::remove_file(mesh.folder().join("sql.sig"));
    fs::create_dir(&folder).unwrap();
    for (text, number) in files.iter().zip(1..) {
        fs::write(folder.join(format!("00{number}_step.sql")), text).unwrap();
    }
    mesh.publisher().sign_beside(&folder).await;
}

/// Applies the guestbook with these migrations, and with `more` in its manifest.
async fn apply(mesh: &TestMesh, node: &TestNode, files: &[&str], more: &str) -> Answer {
    write_migrations(mesh, files).await;
    let text = ManifestText::of_example("guestbook")
        .on("component.guestbook", "compute")
        .on("provider.guests", "store")
        .with("contract = \"wattle:sql\"", "contract = \"wattle:sql\"\nmigrations = \"sql\"");
    node.apply(&text.and(more).write(mesh, "app.toml").await).await
}

async fn has_signed(node: &TestNode, times: u32) {
    eventually("anna is in the book", PATIENCE, async || {
        let guests = node.call("guestbook/guestbook", "guests", "").await;
        holds(
            guests.as_ref().is_ok_and(|guests| *guests == format!("ok([(\"anna\", {times})])")),
            guests,
        )
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn migrations_are_applied_once_and_a_failed_one_rolls_the_update_back() {
    let mesh = TestMesh::new().await;
    let [compute, mut store] = Up::start_all([mesh.node("compute"), mesh.node("store")]).await;
    meet(&[&compute, &store], PATIENCE).await;
    apply(&mesh, &compute, &[INIT], "").await.ok();
    has_signed(&compute, 10).await;

    let why = apply(&mesh, &compute, &[INIT, DOUBLE, "\nSELEKT 1;"], "").await.refused();
    assert!(
        why.contains("rolled back") && why.contains("003_step.sql:2: near \"SELEKT\""),
        "{why}"
    );
    has_signed(&compute, 10).await;
    apply(&mesh, &compute, &[INIT, DOUBLE, "UPDATE guests SET times = times + 1"], "").await.ok();
    has_signed(&compute, 21).await;
    let why = apply(&mesh, &compute, &[INIT, DOUBLE, DOUBLE], "").await.refused();
    assert!(why.contains("003_step.sql was edited"), "{why}");
    let manifest = mesh.folder().join("app.toml");
    let plan = compute.verb([OsStr::new("plan"), manifest.as_os_str()]).await;
    assert_eq!(plan.code, Some(1), "{}", plan.stderr);
    assert!(plan.stdout.contains("003_step.sql was edited"), "{}", plan.stdout);

    compute.verb(["revert", "guestbook"]).await.ok();
    store.restart().await;
    has_signed(&compute, 21).await;
    let applied = compute
        .verb(["sql", "guestbook/guests", "--csv", "SELECT number FROM wattle_migrations"])
        .await;
    assert_eq!(applied.ok(), "number\n1\n2\n3\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_migration_shows_in_the_status_and_is_rolled_back_at_the_deadline() {
    let mesh = TestMesh::new().await;
    let [compute, store] = Up::start_all([mesh.node("compute"), mesh.node("store")]).await;
    meet(&[&compute, &store], PATIENCE).await;
    apply(&mesh, &compute, &[INIT], "").await.ok();
    let meanwhile = async {
        eventually("the status names the file", PATIENCE, async || {
            let status = store.verb(["status", "guestbook"]).await;
            holds(status.stdout.contains("migrating: 002_step.sql (1 of 1)"), status)
        })
        .await;
        has_signed(&compute, 10).await;
    };
    let update = apply(&mesh, &compute, &[INIT, ENDLESS], "\n[update]\ndeadline = \"6s\"\n");
    let (update, ()) = tokio::join!(update, meanwhile);
    assert!(update.refused().contains("rolled back"));
    apply(&mesh, &compute, &[INIT, DOUBLE], "").await.ok();
    has_signed(&compute, 20).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_leader_does_not_fail_a_migration() {
    let mesh = TestMesh::new().await;
    let named = |name| mesh.node(name).args(["--name", name]);
    let mut nodes = Up::start_all(["alder", "birch", "cedar"].map(named)).await;
    meet(&nodes.each_ref(), PATIENCE).await;
    let manifest = "app = \"shop\"\n[provider.orders]\ncontract = \"wattle:sql\"\nreplicas = 3\n";
    nodes[0].apply(&mesh.write("app.toml", manifest)).await.ok();
    let first = eventually("the store has all its replicas", PATIENCE, async || {
        let set = nodes[0].api("/v1/stores").await[0]["replication"].take();
        let is_ready = set["complete"] == true && !set["leader"].is_null();
        holds(is_ready, &set).map(|()| set["leader"].clone())
    })
    .await;
    nodes.sort_by_key(|node| first != node.id());
    let [former, other, third] = &nodes;

    write_migrations(&mesh, &[INIT, ENDLESS]).await;
    let manifest = mesh.write("app.toml", format!("{manifest}migrations = \"sql\"\n"));
    let migrates_on = async |candidates: &[&TestNode]| {
        eventually("the status names the file and the node", PATIENCE, async || {
            let status = other.verb(["status", "shop"]).await;
            let mut lines =
                status.stdout.lines().filter(|it| it.contains("migrating: 002_step.sql"));
            let is_named =
                lines.any(|line| candidates.iter().any(|node| line.contains(node.name())));
            holds(is_named, &status)
        })
        .await;
    };
    let meanwhile = async {
        migrates_on(&[former]).await;
        former.process().pause();
        migrates_on(&[other, third]).await;
        former.process().resume();
        eventually("the former leader knows the next", PATIENCE, async || {
            let leader = former.api("/v1/stores").await[0]["replication"]["leader"].take();
            holds(!leader.is_null() && leader != first, &leader)
        })
        .await;
        migrates_on(&[other, third]).await;
    };
    tokio::select! {
        answer = other.apply(&manifest) => panic!("the update has ended: {answer:?}"),
        () = meanwhile => {}
    }

    for node in &nodes {
        let log = node.process().log();
        assert!(!log.contains("its migrations have failed"), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_does_not_report_due_migrations_as_not_due() {
    let mesh = TestMesh::new().await;
    let nodes =
        Up::start_all(["alder", "birch"].map(|name| mesh.node(name).label("cell", "north"))).await;
    meet(&nodes.each_ref(), PATIENCE).await;
    // With sites, the second version is an update, which could be waiting for its turn.
    let manifest = "app = \"shop\"\n[provider.orders]\ncontract = \"wattle:sql\"\nreplicas = 2\n\
                    during_partition = \"majority\"\nper = \"cell\"\n";
    nodes[0].apply(&mesh.write("app.toml", manifest)).await.ok();

    write_migrations(&mesh, &[INIT]).await;
    let signed = mesh.folder().join("sql.signed");
    mesh.publisher().sign(&mesh.folder().join("sql"), &signed).await;
    let manifest = mesh.write("app.toml", format!("{manifest}migrations = \"sql.signed\"\n"));
    nodes[0].apply(&manifest).await.ok();

    let digest = json!(Digest::of(&fs::read(signed).unwrap())).to_string();
    let status = async |node: &TestNode| {
        let question = json!({
            "node": node.id(), "target": "shop/orders", "question": "migrations", "arguments": digest
        });
        node.api_request("POST", "/v1/questions", &question.to_string()).await
    };
    for node in &nodes {
        eventually("the node has the version", PATIENCE, async || {
            let plan = node.verb([OsStr::new("plan"), manifest.as_os_str()]).await;
            holds(plan.code == Some(0) && !plan.stdout.contains("001_step.sql"), plan)
        })
        .await;
    }
    eventually("only the leader gives a final status", PATIENCE, async || {
        let leader = nodes[0].api("/v1/stores").await[0]["replication"]["leader"].take();
        let mut answers = [status(&nodes[0]).await, status(&nodes[1]).await];
        if leader == nodes[1].id() {
            answers.reverse();
        }
        holds(answers[0].contains("applied") && answers[1].contains("not-declared"), &answers)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deployer_uses_the_stores_of_another_cell_and_is_audited_there() {
    let mesh = TestMesh::new().await;
    let shop = mesh.node("shop").label("cell", "north").label("role", "till");
    let [office, shop] = Up::start_all([mesh.node("office").label("cell", "hq"), shop]).await;
    meet(&[&office, &shop], PATIENCE).await;
    let provider = |name, contract| {
        format!(
            "[provider.{name}]\ncontract = \"{contract}\"\non = {{ role = \"till\" }}\nper = \"cell\"\n"
        )
    };
    let manifest = [
        "app = \"chain\"\n",
        &provider("books", "wattle:sql"),
        &provider("prices", "wasi:keyvalue"),
    ]
    .concat();
    office.apply(&mesh.write("app.toml", manifest)).await.ok();
    let admin = mesh.admin(&office).await;
    let deployer = Operator::added(&mesh, (&office, &admin), "dan", &["--app", "chain"]).await;
    let stranger = Operator::added(&mesh, (&office, &admin), "sam", &["--app", "bank"]).await;
    let run_as = async |operator: &Operator, args: &[&str]| {
        let key = operator.file();
        let flags =
            ["--cell".as_ref(), "north".as_ref(), "--operator-key".as_ref(), key.as_os_str()];
        office.verb(args.iter().map(OsStr::new).chain(flags)).await
    };
    let run = async |args: &[&str]| run_as(&deployer, args).await;
    for ready in [["sql", "chain/books", "SELECT 1"], ["kv", "ls", "chain/prices"]] {
        eventually("the shop serves the deployer", PATIENCE, async || {
            let answer = run(&ready).await;
            holds(answer.code == Some(0), answer)
        })
        .await;
    }

    let script = "CREATE TABLE t (a, b);\nINSERT INTO t VALUES (9007199254740993, x'00ff'), ('hunter2', NULL);\nSELECT * FROM t";
    let file = mesh.write("script.sql", script);
    let found: Value =
        run(&["sql", "chain/books", "--json", "--file", file.to_str().unwrap()]).await.json();
    assert_eq!(found["results"][1]["changed"], 2);
    assert_eq!(
        found["results"][2]["rows"],
        json!([[9_007_199_254_740_993_i64, { "base64": "AP8=" }], ["hunter2", null]])
    );
    let why = run(&["sql", "chain/books", "DELETE FROM t;\nSELECT c FROM t"]).await.refused();
    assert!(why.contains("line 2: no such column: c"), "{why}");
    let why = run_as(&stranger, &["sql", "chain/books", "DELETE FROM t"]).await.refused();
    assert!(why.contains("rule: operator"), "{why}");
    assert_eq!(run(&["sql", "chain/books", "SELECT count(*) AS n FROM t"]).await.ok(), "n\n2\n");

    // Every byte value, and more than fits into one frame between nodes.
    let bytes: Vec<u8> = (0..=255).cycle().take(1 << 20).collect();
    run(&[
        "kv",
        "put",
        "chain/prices",
        "logo",
        "--file",
        mesh.write("logo", &bytes).to_str().unwrap(),
    ])
    .await
    .ok();
    let read = shop.command(["kv", "get", "chain/prices", "logo"]).output().await.unwrap();
    assert!(read.stdout == bytes, "{}", String::from_utf8_lossy(&read.stderr));
    run(&["kv", "put", "chain/prices", "tea", "hunter2"]).await.ok();
    assert_eq!(run(&["kv", "ls", "chain/prices"]).await.ok(), "logo\ntea\n");
    assert_eq!(run(&["kv", "get", "chain/prices", "tea"]).await.ok(), "hunter2");
    run(&["kv", "rm", "chain/prices", "tea"]).await.ok();
    for verb in ["get", "rm"] {
        assert!(
            run(&["kv", verb, "chain/prices", "tea"]).await.refused().contains("has no key `tea`")
        );
    }

    shop.written("store-accessed", |entry| entry["operation"] == "rm").await;
    let entry = shop
        .written("store-accessed", |entry| entry["operation"] == "CREATE, INSERT, SELECT")
        .await;
    assert_eq!(
        (&entry["operator"], &entry["from"]),
        (&deployer.public().into(), &office.id().into())
    );
    assert!(!format!("{:?}", shop.audit("store-accessed").await).contains("hunter2"));
}
