//! `wattle:sql` on PostgreSQL. Each test starts a local server.

use futures::future::join_all;
use wattle_contracts::provider::SqlValue::{Blob, Boolean, Integer, Null, Real};
use wattle_contracts::provider::{SqlErrorKind, SqlReply, SqlStatement, SqlValue};
use wattle_node_providers::sql::Databases;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use crate::postgres_server::TestServer;
use crate::sql::{conforms, execute, query, returning_gives_a_whole_real_as_a_real, text};

const DEFAULT: &str = "default";

/// The first row of a result.
async fn first(databases: &dyn Databases, statement: SqlStatement) -> Vec<SqlValue> {
    match databases.run(DEFAULT, statement).await.unwrap() {
        SqlReply::Rows(mut found) => found.rows.remove(0),
        reply => panic!("{reply:?}"),
    }
}

#[tokio::test]
async fn postgresql_passes_the_conformance_suite() {
    let Some(mut server) = TestServer::start().await else { return };
    let databases = server.databases(&[("connections", "2")]);
    databases.check().await.unwrap();
    conforms(&*databases, "`postgres`").await;
    returning_gives_a_whole_real_as_a_real(&*databases).await;
    values(&*databases).await;
    prepared_queries(&*server.databases(&[("connections", "1"), ("prepared_statements", "3")]))
        .await;
    for prepared in ["0", "2"] {
        pipelined_queries(
            &server,
            &*server.databases(&[("connections", "2"), ("prepared_statements", prepared)]),
        )
        .await;
    }
    connections(&server, &*databases).await;
    schemas(&*databases).await;
    parameters(&*databases).await;
    errors(&*databases).await;
    defaults_of_the_session(&server).await;
    behind_a_pooler(&server).await;

    // Another name selects another database of the server, which must exist.
    let error = databases.run("archive", query("SELECT 1", &[])).await.unwrap_err();
    assert!(error.why.contains("CREATE DATABASE"), "{error}");
    server.client().await.batch_execute("CREATE DATABASE archive").await.unwrap();
    let error = databases.run("archive", query("SELECT 1 FROM goods", &[])).await.unwrap_err();
    assert_eq!(error.kind, SqlErrorKind::NoSuchTable, "{error}");

    // Work that was not committed when the server stopped can be retried.
    let mut open = databases.begin(DEFAULT).await.unwrap();
    server.stop();
    let error = databases.run(DEFAULT, query("SELECT 1", &[])).await.unwrap_err();
    assert_eq!(error.kind, SqlErrorKind::Unavailable, "{error}");
    assert!(error.why.contains("PostgreSQL at 127.0.0.1:"), "{error}");
    server.go_on().await;
    let add = execute("INSERT INTO goods (id, name) VALUES (7, 'salt')", &[]);
    assert_eq!(databases.run(DEFAULT, add).await.unwrap(), SqlReply::Changed(1));
    let error = open.run(query("SELECT 1", &[])).await.unwrap_err();
    assert_eq!(error.kind, SqlErrorKind::Unavailable, "{error}");
}

/// Types without a value kind of their own are text, as parameters and as results.
async fn values(databases: &dyn Databases) {
    let table = "CREATE TABLE of_all (price numeric(9, 2), at timestamptz, day date, id uuid, data jsonb, part real)";
    databases.run(DEFAULT, execute(table, &[])).await.unwrap();
    let row = [
        text("12.50"),
        text("2026-03-01T12:00:00.5Z"),
        text("1969-07-20"),
        text("12340000-0000-0000-0000-000000000005"),
        text("{\"a\": [1, 2]}"),
        Real(0.5),
    ];
    let add = execute("INSERT INTO of_all VALUES ($1, $2, $3, $4, $5, $6)", &row);
    databases.run(DEFAULT, add).await.unwrap();
    assert_eq!(first(databases, query("SELECT * FROM of_all", &[])).await, row);
    let find =
        query("SELECT part FROM of_all WHERE price = $1 AND at < '2100-01-01'", &[Real(12.5)]);
    assert_eq!(first(databases, find).await, [Real(0.5)]);
    let typed = query("SELECT 1::smallint AS a, 1 AS b, count(*) AS c, 'x'::text AS d", &[]);
    let SqlReply::Rows(found) = databases.run(DEFAULT, typed).await.unwrap() else {
        panic!("a query has rows")
    };
    assert_eq!(found.types, ["int2", "int4", "int8", "text"]);
}

/// Queries that share a connection get their own results and errors, and a blocked one holds up no other.
async fn pipelined_queries(server: &TestServer, databases: &dyn Databases) {
    let client = server.client().await;
    let tables = "DROP TABLE IF EXISTS guarded; CREATE TABLE guarded AS SELECT 1 AS id";
    client.batch_execute(tables).await.unwrap();
    let value = async |text: &str, number| match databases
        .run(DEFAULT, query(text, &[Integer(number)]))
        .await
    {
        Ok(SqlReply::Rows(mut found)) => Ok(found.rows.remove(0).remove(0)),
        other => Err(other.unwrap_err().kind),
    };
    let divide = async |number: i64| {
        let (divisor, text) = (number % 7, format!("SELECT {} + 420 / $1", number % 3));
        let expected = 420_i64.checked_div(divisor).map(|quotient| Integer(number % 3 + quotient));
        assert_eq!(value(&text, divisor).await, expected.ok_or(SqlErrorKind::Syntax), "{number}");
    };
    let guarded = async || value("SELECT id FROM guarded WHERE id = $1", 1).await;
    for _ in 0..3 {
        join_all((0..200).map(divide)).await;
        assert_eq!(guarded().await, Ok(Integer(1)));
    }

    client.batch_execute("BEGIN; LOCK guarded").await.unwrap();
    let behind = async {
        join_all((0..200).map(divide)).await;
        client.batch_execute("COMMIT").await.unwrap();
    };
    let (_, blocked, ()) = futures::join!(join_all((1..5).map(divide)), guarded(), behind);
    assert_eq!(blocked, Ok(Integer(1)));
}

/// Prepared queries are kept up to the limit, and give the same results as others, also after their table has changed.
async fn prepared_queries(databases: &dyn Databases) {
    let run = async |text: &str| databases.run(DEFAULT, execute(text, &[])).await.unwrap();
    let kept =
        async || first(databases, query("SELECT count(*) FROM pg_prepared_statements", &[])).await;
    run("CREATE TABLE shelves AS SELECT 1 AS id").await;
    let find = |id| query("SELECT * FROM shelves WHERE id = $1", &[id]);
    for _ in 0..3 {
        assert_eq!(first(databases, find(Integer(1))).await, [Integer(1)]);
    }
    assert_eq!(kept().await, [Integer(2)]);
    run("ALTER TABLE shelves ADD name text DEFAULT 'top'").await;
    assert_eq!(first(databases, find(text("1"))).await, [Integer(1), text("top")]);
    first(databases, find(text("1"))).await;
    run("ALTER TABLE shelves ALTER id TYPE text USING 'one'").await;
    assert_eq!(first(databases, find(text("one"))).await, [text("one"), text("top")]);

    let error = databases.run(DEFAULT, query("SELECT * FROM shelves WHERE id = $1", &[])).await;
    assert_eq!(error.unwrap_err().kind, SqlErrorKind::Syntax);
    for number in 0..20 {
        first(databases, query(&format!("SELECT {number}"), &[])).await;
    }
    assert!(matches!(kept().await[..], [Integer(1..=4)]));
}

/// Whatever a statement does to its connection, the next one does not notice.
async fn connections(server: &TestServer, databases: &dyn Databases) {
    for statement in [
        "SET search_path = nowhere",
        "SELECT set_config('search_path', 'nowhere', false)",
        "DO $$ BEGIN SET search_path = nowhere; END $$",
        "SET ROLE pg_monitor",
        "SET SESSION AUTHORIZATION pg_monitor",
        "PREPARE mine AS SELECT 1",
        "PREPARE mine AS SELECT 2",
        "DECLARE mine CURSOR WITH HOLD FOR SELECT 1",
        "DECLARE mine CURSOR WITH HOLD FOR SELECT 2",
        "CREATE TEMP TABLE goods (a integer)",
        "SELECT 1 AS a INTO TEMP goods",
    ] {
        databases.run(DEFAULT, execute(statement, &[])).await.unwrap();
        let found = first(databases, query("SELECT count(id) FROM goods", &[])).await;
        assert_eq!(found, [Integer(3)], "after {statement}");
    }
    for (statement, kind) in [
        (
            "DO $$ BEGIN DELETE FROM orders; DELETE FROM goods; COMMIT; END $$",
            SqlErrorKind::Refused,
        ),
        ("DELETE FROM goods; SET search_path = nowhere", SqlErrorKind::Syntax),
        ("SET client_encoding = 'LATIN1'", SqlErrorKind::Refused),
        ("COPY goods FROM STDIN", SqlErrorKind::Refused),
        ("COPY goods TO STDOUT", SqlErrorKind::Refused),
        ("DELETE FROM goods\0", SqlErrorKind::Syntax),
    ] {
        let error = databases.run(DEFAULT, execute(statement, &[])).await.unwrap_err();
        assert_eq!(error.kind, kind, "{statement}: {error}");
        let found = first(databases, query("SELECT count(id), 'é' FROM goods", &[])).await;
        assert_eq!(found, [Integer(3), text("é")], "after {statement}");
    }
    let mut open = databases.begin(DEFAULT).await.unwrap();
    open.run(execute("UPDATE goods SET price = 5 WHERE id = 1", &[])).await.unwrap();
    // This statement waits for the row's lock, and is cancelled.
    let waits = databases.run(DEFAULT, execute("UPDATE goods SET price = 6 WHERE id = 1", &[]));
    tokio::select! {
        reply = waits => panic!("{reply:?}"),
        () = until_waiting_for_locks(server, 1) => {}
    }
    // The cancellation travels on a connection of its own. Until it has arrived, the lock must stay.
    until_waiting_for_locks(server, 0).await;
    drop(open);
    let price = query("SELECT price FROM goods WHERE id = 1", &[]);
    let all = join_all((0..10).map(|_| first(databases, price.clone()))).await;
    assert!(all.iter().all(|row| *row == [Null]), "{all:?}");
}

async fn until_waiting_for_locks(server: &TestServer, expected: i64) {
    let client = server.client().await;
    let query = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    eventually(&format!("{expected} statements wait for a lock"), PATIENCE, async || {
        let waiting: i64 = client.query_typed_one(query, &[]).await.unwrap().get(0);
        holds(waiting == expected, waiting)
    })
    .await;
}

/// Every type can be read and written without a cast.
async fn schemas(databases: &dyn Databases) {
    let run = async |statement| databases.run(DEFAULT, statement).await.unwrap();
    for definition in [
        "CREATE TYPE state AS ENUM ('new', 'paid')",
        "CREATE TYPE pair AS (number int, state state)",
        "CREATE DOMAIN positive AS int CHECK (VALUE > 0)",
    ] {
        run(execute(definition, &[])).await;
    }
    let many =
        query("SELECT 'paid'::state, n, repeat('x', 99) FROM generate_series(1, 5000) n", &[]);
    let SqlReply::Rows(found) = run(many).await else { panic!("a query has rows") };
    assert_eq!((found.rows.len(), &*found.types[0]), (5000, "state"));

    let columns = [
        ("state", text("paid")),
        ("state[]", text("{new,NULL}")),
        ("int[][]", text("{{1,2},{NULL,4}}")),
        ("text[]", text("{\"a b\",é}")),
        ("interval", text("1 day 02:00:00")),
        ("int4range", text("[1,5)")),
        ("inet", text("10.0.0.1/8")),
        ("cidr", text("10.0.0.0/8")),
        ("money", text("$12.50")),
        ("pair", text("(1,new)")),
        ("point", text("(1,2)")),
        ("timestamp", text("2026-03-01T12:00:00.25")),
        ("timestamptz", text("infinity")),
        ("time", text("24:00:00")),
        ("positive", Integer(7)),
        ("real", Real(0.1)),
        ("float8", Real(f64::NEG_INFINITY)),
        ("bytea", Blob(vec![0, b'\\', 255])),
    ];
    let list = |item: &dyn Fn(usize, &str) -> String| {
        let items = (1..).zip(&columns).map(|(number, (kind, _))| item(number, kind));
        items.collect::<Vec<_>>().join(", ")
    };
    let table =
        format!("CREATE TABLE kinds ({})", list(&|number, kind| format!("c{number} {kind}")));
    run(execute(&table, &[])).await;
    let add = format!(
        "INSERT INTO kinds VALUES ({}) RETURNING *",
        list(&|number, _| format!("${number}"))
    );
    let values: Vec<_> = columns.iter().map(|(_, value)| value.clone()).collect();
    for row in [vec![Null; values.len()], values] {
        assert_eq!(first(databases, query(&add, &row)).await, row);
    }
    let ranges = query("SELECT range_agg(c6) FROM kinds", &[]);
    assert_eq!(first(databases, ranges).await, [text("{[1,5)}")]);
}

/// A number keeps its kind wherever the statement allows that, also in a transaction and after a change of the schema.
async fn parameters(databases: &dyn Databases) {
    let run = async |text| databases.run(DEFAULT, execute(text, &[])).await.unwrap();
    run("CREATE TABLE one AS SELECT 100 AS cents, 0.1::real AS part, 19.99 AS price, '7' AS code")
        .await;
    let large = 1 << 40;
    let cases = [
        ("cents / $1", vec![Real(8.0)], Real(12.5)),
        ("cents / $1", vec![Integer(8)], Integer(12)),
        ("cents * $1", vec![Integer(large)], Integer(100 * large)),
        ("$1", vec![Integer(1)], Integer(1)),
        ("$1", vec![Real(1.0)], Real(1.0)),
        ("$1 > $2", vec![Integer(10), Integer(9)], Boolean(true)),
        ("$1 / $2", vec![Integer(1), Real(2.0)], Real(0.5)),
        ("abs($1) / $2", vec![Integer(-1), Real(2.0)], Real(0.5)),
        ("round(cents * $1, 1)", vec![Real(1.195)], text("119.5")),
        ("price * $1", vec![Real(0.1)], text("1.999")),
        ("part = $1", vec![Real(0.1)], Boolean(true)),
        ("code = $1 AND cents / $2 > 12", vec![Integer(7), Real(8.0)], Boolean(true)),
        ("repeat(code, $1)", vec![Integer(2)], text("77")),
        ("'[4, 5]'::jsonb -> $1", vec![Integer(1)], text("5")),
        ("$1 IS NULL OR code = $1", vec![text("7")], Boolean(true)),
        ("$1 IS NULL OR cents = $1", vec![Null], Boolean(true)),
    ];
    let mut open = databases.begin(DEFAULT).await.unwrap();
    for (expression, values, expected) in cases {
        let alone = query(&format!("SELECT {expression} FROM one"), &values);
        assert_eq!(first(databases, alone).await, std::slice::from_ref(&expected), "{expression}");
        // Another text, so that its types are resolved in the transaction.
        let reply = open.run(query(&format!("SELECT {expression} AS a FROM one"), &values)).await;
        let Ok(SqlReply::Rows(found)) = reply else { panic!("{expression}: {reply:?}") };
        assert_eq!(found.rows, [[expected]], "{expression}");
    }
    open.end(true).await.unwrap();

    let read = || query("SELECT part / $1 FROM one", &[Real(8.0)]);
    let write = || query("UPDATE one SET code = 'x' RETURNING part / $1", &[Real(8.0)]);
    for statement in [read(), write()] {
        first(databases, statement).await;
    }
    run("ALTER TABLE one ALTER part TYPE int USING 100").await;
    for statement in [read(), write()] {
        assert_eq!(first(databases, statement).await, [Real(12.5)]);
    }
}

async fn errors(databases: &dyn Databases) {
    let why = async |text| databases.run(DEFAULT, execute(text, &[])).await.unwrap_err().why;
    let twice = why("INSERT INTO goods (id, name) VALUES (1, 'tea')").await;
    assert!(twice.ends_with("DETAIL: Key (id)=(1) already exists. (23505)"), "{twice}");
    let misspelt = why("SELECT nam FROM goods").await;
    assert!(misspelt.contains("HINT: Perhaps you meant"), "{misspelt}");
}

/// Results do not depend on the server's output settings, and a reset keeps the role of the URL.
async fn defaults_of_the_session(server: &TestServer) {
    let url = format!(
        "{}?options=-c DateStyle=German -c TimeZone=Asia/Kolkata -c extra_float_digits=0 -c bytea_output=escape \
         -c role=pg_monitor",
        server.url()
    );
    let databases = server.databases(&[("url", &url), ("connections", "1")]);
    let plain = "SELECT '2026-03-01T23:00:00Z'::timestamptz, '01.02.2026'::date, 0.1::float8 + 0.2, \
                 '\\x00ff'::bytea, current_user";
    let expected = [
        text("2026-03-01T23:00:00Z"),
        text("2026-02-01"),
        Real(0.1 + 0.2),
        Blob(vec![0, 255]),
        text("pg_monitor"),
    ];
    for statement in [plain, &format!("{plain} -- in a transaction"), plain] {
        assert_eq!(first(&*databases, query(statement, &[])).await, expected, "{statement}");
    }
}

/// In a database with another encoding, which a pooler sets for each client.
async fn behind_a_pooler(server: &TestServer) {
    let Some(pooler) = server.pooler("transaction").await else { return };
    let create = "CREATE DATABASE pooled ENCODING 'LATIN1' TEMPLATE template0";
    server.client().await.batch_execute(create).await.unwrap();
    let url = format!("postgres://wattle@127.0.0.1:{}/pooled", pooler.port());
    let databases = server.databases(&[("url", &url), ("prepared_statements", "3")]);
    pooler.until("reach the server", async || databases.check().await).await;
    conforms(&*databases, "`postgres`, behind PgBouncer").await;
    connections(server, &*databases).await;
    schemas(&*databases).await;
    parameters(&*databases).await;
    // The pooler moves clients between connections, on which their statements may not be prepared.
    let add = |number| first(&*databases, query("SELECT 1 + $1", &[Integer(number)]));
    let sums = join_all((0..40).map(add)).await;
    assert_eq!(sums, (1..=40).map(|sum| [Integer(sum)]).collect::<Vec<_>>());
}
