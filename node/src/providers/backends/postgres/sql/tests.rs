//! Against a server of their own, on a port of this machine.

use futures::future::join_all;
use wattle_contracts::provider::SqlValue;

use super::*;
use crate::providers::backends::postgres::server::TestServer;
use crate::providers::backends::sql_conformance::{
    conforms, execute, query, returning_gives_a_whole_real_as_a_real, text,
};

const DEFAULT: &str = "default";

/// The first row of an answer.
async fn first(databases: &dyn Databases, statement: SqlStatement) -> Vec<SqlValue> {
    match databases.run(DEFAULT, statement).await.unwrap() {
        SqlReply::Rows(mut found) => found.rows.remove(0),
        reply => panic!("{reply:?}"),
    }
}

#[tokio::test]
async fn postgresql_answers_as_every_sql_database_does() {
    let Some(mut server) = TestServer::start().await else { return };
    let databases = server.databases(&[("connections", "2")]);
    databases.check().await.unwrap();
    conforms(&*databases, "`postgres`").await;
    returning_gives_a_whole_real_as_a_real(&*databases).await;
    values(&*databases).await;
    prepared_queries(&*server.databases(&[("connections", "1"), (PREPARED, "3")])).await;
    connections(&*databases).await;

    // Another name is another database of the server, which has to be there.
    let error = databases.run("archive", query("SELECT 1", &[])).await.unwrap_err();
    assert!(error.why.contains("CREATE DATABASE"), "{error}");
    server.client().await.batch_execute("CREATE DATABASE archive").await.unwrap();
    let error = databases.run("archive", query("SELECT 1 FROM goods", &[])).await.unwrap_err();
    assert_eq!(error.kind, SqlErrorKind::NoSuchTable, "{error}");

    // What was not committed when the server went away can be repeated.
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

/// What has no kind of its own is text, both ways.
async fn values(databases: &dyn Databases) {
    let table = "CREATE TABLE of_all (price numeric(9, 2), at timestamptz, day date, id uuid, data jsonb, part real)";
    databases.run(DEFAULT, execute(table, &[])).await.unwrap();
    let row = [
        text("12.50"),
        text("2026-03-01T12:00:00.5Z"),
        text("1969-07-20"),
        text("12340000-0000-0000-0000-000000000005"),
        text("{\"a\": [1, 2]}"),
        SqlValue::Real(0.5),
    ];
    let add = execute("INSERT INTO of_all VALUES ($1, $2, $3, $4, $5, $6)", &row);
    databases.run(DEFAULT, add).await.unwrap();
    assert_eq!(first(databases, query("SELECT * FROM of_all", &[])).await, row);
    let find = query(
        "SELECT part FROM of_all WHERE price = $1 AND at < '2100-01-01'",
        &[SqlValue::Real(12.5)],
    );
    assert_eq!(first(databases, find).await, [SqlValue::Real(0.5)]);
    let error = databases.run(DEFAULT, query("SELECT ARRAY[1] AS a", &[])).await.unwrap_err();
    assert!(error.why.contains("a::text"), "{error}");
    let typed = query("SELECT 1::smallint AS a, 1 AS b, count(*) AS c, 'x'::text AS d", &[]);
    let SqlReply::Rows(found) = databases.run(DEFAULT, typed).await.unwrap() else {
        panic!("a query has rows")
    };
    assert_eq!(found.types, ["int2", "int4", "int8", "text"]);
}

/// They are kept up to the limit, and answer as others do: also after their table has changed.
async fn prepared_queries(databases: &dyn Databases) {
    let run = async |text: &str| databases.run(DEFAULT, execute(text, &[])).await.unwrap();
    let kept =
        async || first(databases, query("SELECT count(*) FROM pg_prepared_statements", &[])).await;
    run("CREATE TABLE shelves AS SELECT 1 AS id").await;
    let find = |id| query("SELECT * FROM shelves WHERE id = $1", &[id]);
    for _ in 0..3 {
        assert_eq!(first(databases, find(SqlValue::Integer(1))).await, [SqlValue::Integer(1)]);
    }
    assert_eq!(kept().await, [SqlValue::Integer(2)]);
    run("ALTER TABLE shelves ADD name text DEFAULT 'top'").await;
    assert_eq!(first(databases, find(text("1"))).await, [SqlValue::Integer(1), text("top")]);
    first(databases, find(text("1"))).await;
    run("ALTER TABLE shelves ALTER id TYPE text USING 'one'").await;
    assert_eq!(first(databases, find(text("one"))).await, [text("one"), text("top")]);

    let error = databases.run(DEFAULT, query("SELECT * FROM shelves WHERE id = $1", &[])).await;
    assert_eq!(error.unwrap_err().kind, SqlErrorKind::Syntax);
    for number in 0..20 {
        first(databases, query(&format!("SELECT {number}"), &[])).await;
    }
    assert!(matches!(kept().await[..], [SqlValue::Integer(1..=4)]));
}

/// Whatever a statement does to its connection, the next one does not notice.
async fn connections(databases: &dyn Databases) {
    for statement in [
        "SET search_path = nowhere",
        "SELECT set_config('search_path', 'nowhere', false)",
        "BEGIN",
        "CREATE TEMP TABLE goods (a integer)",
        "SELECT 1 AS a INTO TEMP goods",
    ] {
        databases.run(DEFAULT, execute(statement, &[])).await.unwrap();
        let found = first(databases, query("SELECT count(id) FROM goods", &[])).await;
        assert_eq!(found, [SqlValue::Integer(3)], "after {statement}");
    }
    let mut open = databases.begin(DEFAULT).await.unwrap();
    open.run(execute("UPDATE goods SET price = 5 WHERE id = 1", &[])).await.unwrap();
    // This one waits for the row, and is given up.
    let waits = databases.run(DEFAULT, execute("UPDATE goods SET price = 6 WHERE id = 1", &[]));
    timeout(Duration::from_millis(100), waits).await.unwrap_err();
    drop(open);
    let price = query("SELECT price FROM goods WHERE id = 1", &[]);
    let all = join_all((0..10).map(|_| first(databases, price.clone()))).await;
    assert!(all.iter().all(|row| *row == [SqlValue::Null]), "{all:?}");
}
