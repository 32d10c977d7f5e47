//! The same statements on every backend of `wattle:sql`: a component must not notice which one it has.

mod control;
mod migrations;
mod postgres;
mod values;

use std::path::Path;
use std::sync::Arc;

use SqlErrorKind::{Constraint, NoSuchTable, Refused, Syntax, TooLarge};
use SqlValue::{Blob, Boolean, Integer, Null, Real};
use wattle_contracts::provider::{SqlErrorKind, SqlReply, SqlRows, SqlStatement, SqlValue};
use wattle_node_providers::backends::{Service, Settings};
use wattle_node_providers::sql::{Databases, Managed};

use crate::backends::{NamedBackend, SQLITE};
use crate::conformance_table;
use crate::majority::Majority;

const DEFAULT: &str = "default";

/// Opens the databases of a provider on a backend, as a node does.
pub(crate) fn databases(
    kind: &NamedBackend,
    files: &Path,
    settings: &Settings,
) -> Arc<dyn Databases> {
    match kind.open(&"shop/orders".parse().unwrap(), files, settings).unwrap() {
        Service::Sql(databases) => databases,
        _ => panic!("{} serves another contract", kind.name),
    }
}

pub(crate) fn text(text: &str) -> SqlValue {
    SqlValue::Text(text.into())
}

pub(crate) fn query(text: &str, parameters: &[SqlValue]) -> SqlStatement {
    SqlStatement { text: text.into(), parameters: parameters.to_vec(), returns_rows: true }
}

pub(crate) fn execute(text: &str, parameters: &[SqlValue]) -> SqlStatement {
    SqlStatement { returns_rows: false, ..query(text, parameters) }
}

/// Builds an expected result. `columns` has the names of its columns, separated by spaces.
fn rows(columns: &str, rows: &[&[SqlValue]]) -> Result<SqlReply, SqlErrorKind> {
    let columns = columns.split_whitespace().map(str::to_owned).collect();
    let rows = rows.iter().map(|row| row.to_vec()).collect();
    Ok(SqlReply::Rows(SqlRows { columns, types: Vec::new(), rows }))
}

/// Removes the parts of a reply in which backends differ: the types of columns, and their names if there is no row.
fn common(reply: SqlReply) -> SqlReply {
    match reply {
        SqlReply::Rows(SqlRows { columns, types, rows }) => {
            assert_eq!(columns.len(), types.len());
            let columns = if rows.is_empty() { Vec::new() } else { columns };
            SqlReply::Rows(SqlRows { columns, types: Vec::new(), rows })
        }
        reply => reply,
    }
}

fn changed(count: u64) -> Result<SqlReply, SqlErrorKind> {
    Ok(SqlReply::Changed(count))
}

/// The statements with their expected results.
fn statements() -> Vec<(SqlStatement, Result<SqlReply, SqlErrorKind>)> {
    let small = Integer(3);
    let add = "INSERT INTO goods (id, name, price, sold, picture) VALUES ($1, $2, $3, $4, $5)";
    let tea = [Integer(1), text("tea"), Real(2.5), Boolean(true), Blob(vec![0, 255])];
    let odd = "'; DROP TABLE goods; --";
    vec![
        (query("SELECT id FROM goods", &[]), Err(NoSuchTable)),
        (
            execute(
                "CREATE TABLE goods (id integer PRIMARY KEY, name text NOT NULL, price double precision, \
                 sold boolean, picture bytea, CHECK (price > 0))",
                &[],
            ),
            changed(0),
        ),
        (
            execute("CREATE TABLE orders (good integer NOT NULL REFERENCES goods (id))", &[]),
            changed(0),
        ),
        (execute(add, &tea), changed(1)),
        (execute(add, &[Integer(2), text(odd), Null, Boolean(false), Null]), changed(1)),
        (
            query("SELECT id, name, price, sold, picture FROM goods ORDER BY id", &[]),
            rows(
                "id name price sold picture",
                &[&tea, &[Integer(2), text(odd), Null, Boolean(false), Null]],
            ),
        ),
        // Parameters are numbered, and a statement may use them repeatedly and in any order.
        (
            query(
                "SELECT name AS n FROM goods WHERE id < $2 AND id <> $1 AND id < $2",
                &[Integer(2), small.clone()],
            ),
            rows("n", &[&[text("tea")]]),
        ),
        (query("SELECT id FROM goods WHERE id > $1", &[Integer(9)]), rows("", &[])),
        (
            query("UPDATE goods SET price = 3.5 WHERE id = 2 RETURNING price", &[]),
            rows("price", &[&[Real(3.5)]]),
        ),
        (execute("UPDATE goods SET price = price + 1", &[]), changed(2)),
        (execute("UPDATE goods SET price = 3", &[]), changed(2)),
        (query("SELECT price FROM goods WHERE id = 2", &[]), rows("price", &[&[Real(3.0)]])),
        (query("SELECT count(*) AS many FROM goods", &[]), rows("many", &[&[Integer(2)]])),
        // Statements that are refused, and change nothing.
        (execute(add, &tea), Err(Constraint)),
        (
            execute("INSERT INTO goods (id, name) VALUES ($1, $2)", &[small.clone(), Null]),
            Err(Constraint),
        ),
        (execute("INSERT INTO orders VALUES ($1)", std::slice::from_ref(&small)), Err(Constraint)),
        (execute("UPDATE goods SET price = -1", &[]), Err(Constraint)),
        (query("SELEC 1", &[]), Err(Syntax)),
        (query("SELECT colour FROM goods", &[]), Err(Syntax)),
        (query("SELECT \"tea\" FROM goods", &[]), Err(Syntax)),
        (query("SELECT 1; SELECT 2", &[]), Err(Syntax)),
        (query("SELECT id FROM goods WHERE id = $1", &[]), Err(Syntax)),
        (query("SELECT id FROM goods WHERE id = $1", &[Integer(1), Integer(2)]), Err(Syntax)),
        (
            query(
                "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 100001) SELECT i FROM n",
                &[],
            ),
            Err(TooLarge),
        ),
        (query("SELECT id FROM goods WHERE price < 0", &[]), rows("", &[])),
        (execute("DELETE FROM goods", &[]), changed(2)),
    ]
}

/// Not required of processes: the SQLite 3.40 of Debian's Python returns an integer here.
pub(super) async fn returning_gives_a_whole_real_as_a_real(databases: &dyn Databases) {
    let run = async |statement| databases.run(DEFAULT, statement).await.unwrap();
    run(execute("CREATE TABLE prices (id integer PRIMARY KEY, price double precision)", &[])).await;
    run(execute("INSERT INTO prices (id) VALUES (2)", &[])).await;
    let found = run(query("UPDATE prices SET price = 3 WHERE id = 2 RETURNING price", &[])).await;
    let SqlReply::Rows(found) = found else { panic!("a query has rows") };
    assert_eq!(found.rows, [[Real(3.0)]]);
    run(execute("DROP TABLE prices", &[])).await;
}

/// The first value that a query finds.
pub(crate) async fn value(
    databases: &dyn Databases,
    text: &str,
    parameters: &[SqlValue],
) -> Result<SqlValue, SqlErrorKind> {
    let reply =
        databases.run(DEFAULT, query(text, parameters)).await.map_err(|error| error.kind)?;
    let SqlReply::Rows(mut found) = reply else { panic!("a query has rows") };
    Ok(found.rows.remove(0).remove(0))
}

/// Counts the rows of `goods`.
async fn count(databases: &dyn Databases) -> SqlValue {
    value(databases, "SELECT count(*) FROM goods", &[]).await.unwrap()
}

/// Runs the whole suite on the database `default`, which must be empty.
pub(crate) async fn conforms(databases: &dyn Databases, name: &str) {
    let databases = &Managed(databases);
    for (statement, expected) in statements() {
        let what = format!("{name}: {statement:?}");
        let reply = databases.run(DEFAULT, statement).await;
        let reply = reply.map(common).map_err(|error| {
            assert!(!error.why.is_empty(), "{what}");
            error.kind
        });
        assert_eq!(reply, expected, "{what}");
    }
    transactions(databases, name).await;
    control::conforms(databases, name).await;
    values::conforms(databases, name).await;
    let differences = differences(databases).await;
    conformance_table::passed("wattle:sql", name, &differences.each_ref().map(String::as_str));
}

/// Records the behaviour in which backends may differ.
async fn differences(databases: &dyn Databases) -> [String; 3] {
    let said = async |statement| match databases.run(DEFAULT, statement).await.unwrap() {
        SqlReply::Rows(SqlRows { columns, rows, .. }) => match rows.first() {
            Some(row) => format!("`{:?}`", row[0]).to_lowercase(),
            None => if columns.is_empty() { "none" } else { "known" }.to_owned(),
        },
        SqlReply::Changed(count) => count.to_string(),
        other => panic!("{other:?}"),
    };
    [
        said(query("SELECT 1 = 1", &[])).await,
        said(query("SELECT id FROM goods WHERE id < 0", &[])).await,
        said(execute("SELECT 1", &[])).await,
    ]
}

async fn transactions(databases: &dyn Databases, name: &str) {
    let add = |id| execute("INSERT INTO goods (id, name) VALUES ($1, 'tea')", &[Integer(id)]);
    let mut open = databases.begin(DEFAULT).await.unwrap();
    assert_eq!(open.run(add(1)).await.unwrap(), SqlReply::Changed(1), "{name}");
    assert_eq!(open.run(add(2)).await.unwrap(), SqlReply::Changed(1), "{name}");
    assert_eq!(count(databases).await, Integer(0), "{name}: others see it too early");
    open.end(true).await.unwrap();
    assert_eq!(count(databases).await, Integer(2), "{name}");

    let mut open = databases.begin(DEFAULT).await.unwrap();
    open.run(execute("DELETE FROM goods", &[])).await.unwrap();
    open.end(false).await.unwrap();
    assert_eq!(count(databases).await, Integer(2), "{name}: rolled back");

    let mut open = databases.begin(DEFAULT).await.unwrap();
    open.run(add(3)).await.unwrap();
    assert_eq!(open.run(add(3)).await.unwrap_err().kind, Constraint, "{name}");
    drop(open);
    // This waits until the dropped transaction is rolled back.
    assert_eq!(databases.run(DEFAULT, add(4)).await.unwrap(), SqlReply::Changed(1), "{name}");
    assert_eq!(count(databases).await, Integer(3), "{name}: dropped");
}

#[tokio::test]
async fn sqlite_passes_the_conformance_suite() {
    let folder = tempfile::tempdir().unwrap();
    let databases = databases(&SQLITE, folder.path(), &Settings::new());
    conforms(&*databases, "`sqlite`").await;
    returning_gives_a_whole_real_as_a_real(&*databases).await;
    let refused = databases.run("../default", query("SELECT 1", &[])).await.unwrap_err();
    assert_eq!(refused.kind, Refused);
}

#[tokio::test]
async fn sqlite_in_majority_mode_passes_the_conformance_suite() {
    let folder = tempfile::tempdir().unwrap();
    let replica = |name: &str| {
        wattle_node_providers::sql::replica(&folder.path().join(name).join("shop/orders")).unwrap()
    };
    let (replicas, Service::Sql(databases)) = Majority::start(replica).await else {
        panic!("it serves another contract")
    };
    conforms(&*databases, "`sqlite`, `majority`").await;
    returning_gives_a_whole_real_as_a_real(&*databases).await;
    replicas.agrees().await;
}
