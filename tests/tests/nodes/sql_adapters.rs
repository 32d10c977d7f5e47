//! The SQL adapters on real databases, and transactions that statements begin.

use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::requirement::left_out;
use wattle_tests::servers::Postgres;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

use crate::backends::put_password;

const MANIFEST: &str = r#"app = "shop"

[component.books]
wasm = "bookkeeper.wasm"
uses = ["db"]

[provider.db]
contract = "wattle:sql"
"#;

/// Statements, and the sum of the rows that they leave. `+1` inserts the row 1, and `!` marks a statement that must fail.
type Script = (&'static str, u32);

const ON_EVERY_INTERFACE: Script =
    ("BEGIN|+1|ROLLBACK|BEGIN|+2|SAVEPOINT a|+4|!+2|ROLLBACK TO a|+8|COMMIT|BEGIN|+16", 10);

const ON_EVERY_BACKEND: &[Script] = &[
    ("!COMMIT|!RELEASE a|ROLLBACK|!BEGIN; SELECT 1|+1", 1),
    ("BEGIN|+1|!BEGIN|!PREPARE TRANSACTION 'a'|COMMIT AND CHAIN|+2|ROLLBACK|+4", 5),
    ("SAVEPOINT a|+1|SAVEPOINT a|+2|RELEASE a|ROLLBACK TO a|+4|RELEASE A|ROLLBACK", 4),
    ("BEGIN|SAVEPOINT a|+1|RELEASE a|ROLLBACK", 0),
];

const ON_SQLITE: &[Script] = &[
    ("BEGIN IMMEDIATE|+1|!INSERT INTO steps VALUES (8), (1)|!SELECT nonsense|+2|COMMIT", 3),
    ("BEGIN|+1|!INSERT OR ROLLBACK INTO steps VALUES (1)|!+2|!COMMIT|ROLLBACK|+4", 4),
    // These fail after they have made their changes.
    ("BEGIN|!INSERT INTO steps VALUES (1) RETURNING CAST(x'ff' AS text)|!COMMIT", 0),
    (
        "+1|BEGIN|CREATE TABLE child (n REFERENCES steps ON DELETE CASCADE)|INSERT INTO child VALUES (1)|!DROP TABLE steps|!COMMIT",
        1,
    ),
];

const ON_POSTGRES: &[Script] = &[
    ("BEGIN|+1|!+1|!+2|!COMMIT|ROLLBACK|+4", 4),
    (
        "BEGIN ISOLATION LEVEL SERIALIZABLE|COMMIT AND CHAIN|INSERT INTO steps SELECT 1 WHERE current_setting('transaction_isolation') = 'serializable'|END",
        1,
    ),
    ("BEGIN READ ONLY|!+1|ROLLBACK|+2", 2),
];

/// A literal, its type, and its value in `spin:postgres@4`.
const SPIN_VALUES: &[(&str, &str, &str)] = &[
    ("0001-02-29 BC", "date", "Date((0, 2, 29))"),
    ("infinity", "date", r#"Str("infinity")"#),
    ("2026-03-01 00:30:00.5+01", "timestamptz", "Datetime((2026, 2, 28, 23, 30, 0, 500000000))"),
    ("[0:2]={1,NULL,3}", "int[]", "ArrayInt32([Some(1), None, Some(3)])"),
    ("{{a},{b}}", "text[]", r#"Str("{{a},{b}}")"#),
    (r#"{"a,\"","NULL",""}"#, "text[]", r#"ArrayStr([Some("a,\""), Some("NULL"), Some("")])"#),
    ("(1,)", "int8range", "RangeInt64((Some((2, RangeBoundKind::Inclusive)), None))"),
    (
        "14 months -3 days 100 hours",
        "interval",
        "Interval(Interval { micros: 360000000000, days: -3, months: 14 })",
    ),
    ("-0.5 seconds", "interval", "Interval(Interval { micros: -500000, days: 0, months: 0 })"),
];

/// A literal, its type, and its case in `wasmcloud:postgres`.
const WASMCLOUD_VALUES: &[(&str, &str, &str)] = &[
    ("{t,f}", "bool[]", "BoolArray"),
    ("{0.1,-1e300,5e-324,NaN,-Infinity}", "float8[]", "Float8Array"),
    (r#"{"a,\"\\","NULL"}"#, "varchar[]", "VarcharArray"),
    ("{2026-03-01 12:00:00.25}", "timestamp[]", "TimestampArray"),
    ("0044-03-15 12:00:00+01 BC", "timestamptz", "TimestampTz"),
    ("{1,NULL}", "int[]", "Text"),
];

async fn run(node: &TestNode, api: &str, statements: &[&str]) -> Vec<String> {
    let results =
        node.call("shop/books", "run", &format!("{api:?}, {statements:?}")).await.unwrap();
    serde_json::from_str(&results.replace("\\'", "'")).unwrap()
}

async fn check(node: &TestNode, api: &str, script: Script) {
    attempt(node, api, script).await.unwrap_or_else(|seen| panic!("{seen}"));
}

async fn attempt(node: &TestNode, api: &str, (script, sum): Script) -> Result<(), String> {
    let text = |step: &str| match step.strip_prefix('+') {
        Some(number) => format!("INSERT INTO steps VALUES ({number})"),
        None => step.into(),
    };
    let statements: Vec<_> =
        script.split('|').map(|step| text(step.trim_start_matches('!'))).collect();
    let results = run(node, api, &Vec::from_iter(statements.iter().map(String::as_str))).await;
    let failed = results.iter().map(|result| !result.starts_with("Ok("));
    let fails_as_marked = failed.eq(script.split('|').map(|step| step.starts_with('!')));
    let left =
        run(node, "wattle", &["SELECT coalesce(sum(n), 0) FROM steps", "DELETE FROM steps"]).await;
    let has_sum = left == [&format!("Ok([[Value::Integer({sum})]])"), "Ok([])"];
    holds(fails_as_marked && has_sum, (api, script, results, left))
}

async fn create_table(node: &TestNode) {
    eventually("the database serves", PATIENCE, async || {
        let results =
            run(node, "wattle", &["CREATE TABLE IF NOT EXISTS steps (n integer PRIMARY KEY)"])
                .await;
        holds(results == ["Ok([])"], results)
    })
    .await;
}

async fn declare(mesh: &TestMesh, node: &TestNode, provider: &str) {
    let text = ManifestText::new(format!("{MANIFEST}{provider}\n")).on("component.books", "a");
    node.run(&text.write(mesh, "shop.toml").await, "shop/books", node).await;
}

/// One test, so that the component is compiled once.
#[tokio::test]
async fn every_interface_has_transactions_on_sqlite_its_replicas_and_postgresql() {
    let mesh = TestMesh::new().await;
    let [node, b, c] = Up::start_all(["a", "b", "c"].map(|name| mesh.node(name))).await;
    meet(&[&node, &b, &c], PATIENCE).await;
    let postgres = Postgres::start(mesh.folder()).await;
    match &postgres {
        Some(postgres) => on_postgresql(&mesh, &node, postgres).await,
        None => left_out(
            "every_interface_has_transactions_on_sqlite_its_replicas_and_postgresql",
            "this machine has no PostgreSQL server",
        ),
    }
    on_sqlite(&mesh, &node).await;
    if postgres.is_some() {
        node.verb(["secret", "rm", "shop/db", "password"]).await.ok();
    }
    on_replicas(&mesh, &node).await;
}

async fn on_sqlite(mesh: &TestMesh, node: &TestNode) {
    declare(mesh, node, "on = { name = \"b\" }").await;
    eventually("the backend is SQLite", PATIENCE, async || {
        let version = run(node, "wattle", &["SELECT sqlite_version()"]).await;
        holds(version[0].starts_with("Ok("), version)
    })
    .await;
    create_table(node).await;
    for api in ["wattle", "sqlite-1", "sqlite-2", "sqlite-3", "sqlite-async"] {
        check(node, api, ON_EVERY_INTERFACE).await;
    }
    for script in ON_EVERY_BACKEND.iter().chain(ON_SQLITE) {
        check(node, "sqlite-3", *script).await;
    }

    // The node's connection has the rowid 7 of another caller.
    assert_eq!(
        run(node, "sqlite-unread", &["INSERT INTO steps VALUES (6), (7)"]).await,
        ["(7, 2)"]
    );
    let upsert = "INSERT INTO steps VALUES (6) ON CONFLICT DO UPDATE SET n = 5";
    let next = "INSERT INTO steps VALUES (last_insert_rowid() + 1)";
    let counters =
        run(node, "sqlite-3", &["BEGIN", upsert, next, next, "DELETE FROM steps", "COMMIT"]).await;
    assert_eq!(
        counters,
        [(0, 0), (0, 1), (1, 1), (2, 1), (2, 4), (2, 4)].map(|pair| format!("Ok({pair:?})"))
    );

    // Outside a transaction too, each connection has its own counters, although the database is on another node.
    let ask = "SELECT last_insert_rowid() * 100 + changes() * 10 + total_changes()";
    let statements = [ask, "INSERT INTO steps VALUES (6), (7)", next, ask, "DELETE FROM steps"];
    let results = run(node, "wattle", &statements).await;
    assert_eq!(results[0], "Ok([[Value::Integer(0)]])");
    assert_eq!(results[3], "Ok([[Value::Integer(813)]])");

    let refusals = run(node, "mysql", &[]).await.concat();
    assert_eq!(refusals.matches("use `").count(), 2, "{refusals}");
}

async fn on_replicas(mesh: &TestMesh, node: &TestNode) {
    declare(mesh, node, "replicas = 3").await;
    eventually("the store has all its replicas", PATIENCE, async || {
        let set = node.api("/v1/stores").await[0]["replication"].take();
        holds(set["complete"] == true, set)
    })
    .await;
    // An election on a loaded machine rolls the transaction back.
    eventually("the replicas have the transaction", PATIENCE, async || {
        attempt(node, "sqlite-async", ON_EVERY_INTERFACE).await
    })
    .await;
}

async fn on_postgresql(mesh: &TestMesh, node: &TestNode, postgres: &Postgres) {
    let backend = format!("backend = \"postgres\"\nsettings = {{ url = \"{}\" }}", postgres.url());
    declare(mesh, node, &backend).await;
    put_password(node, mesh, "shop/db").await;
    create_table(node).await;
    let all = "wattle postgres-1 postgres-2 postgres-3 postgres-4 postgres-async wasmcloud-batch wasmcloud-prepared wasmcloud-async";
    for api in all.split(' ') {
        check(node, api, ON_EVERY_INTERFACE).await;
    }
    for script in ON_EVERY_BACKEND.iter().chain(ON_POSTGRES) {
        check(node, "postgres-4", *script).await;
    }
    let batches = "!INSERT INTO steps VALUES (1); nonsense|BEGIN; INSERT INTO steps VALUES (2)|ROLLBACK|BEGIN; INSERT INTO steps VALUES (4); COMMIT";
    check(node, "wasmcloud-batch", (batches, 4)).await;

    // On this backend, the rows don't cross the mesh, which is slow in a debug build.
    let hoard = format!("\"sqlite-unread\", {:?}", ["SELECT repeat(repeat('x', 1000), 14000)"; 5]);
    let failure = format!("{:?}", node.call("shop/books", "run", &hoard).await.unwrap_err());
    assert!(failure.contains("unread rows exceed 64 MiB"), "{failure}");

    for (literal, of, value) in SPIN_VALUES {
        let found = run(node, "postgres-async", &[&format!("SELECT '{literal}'::{of}")]).await;
        assert_eq!(found, [format!("Ok([[DbValue::{value}]])")]);
    }
    for (literal, of, case) in WASMCLOUD_VALUES {
        let select = format!("SELECT '{literal}'::{of}");
        let found = run(node, "wasmcloud-chained", &[&select, &format!("{select} = $1")]).await;
        assert!(found[0].starts_with(&format!("[PgValue::{case}(")), "{found:?}");
        assert_eq!(found[1], "[PgValue::Bool(true)]", "{found:?}");
    }
    for api in ["postgres-async", "wasmcloud-async"] {
        let found = run(
            node,
            api,
            &["SELECT generate_series(1, 1000)", "INSERT INTO steps VALUES (1), (1)"],
        )
        .await;
        assert_eq!(found[0].matches("Value::Int").count(), 1000, "{api}");
        for part in [r#"code: "23505""#, r#"detail: Some("Key (n)=(1) already exists.")"#] {
            assert!(found[1].contains(part), "{}", found[1]);
        }
    }
}
