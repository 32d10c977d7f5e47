//! Migrations and operators' scripts, on SQLite and PostgreSQL.

use futures::future::join_all;
use wattle_contracts::id::Digest;
use wattle_contracts::provider::SqlValue::Integer;
use wattle_contracts::provider::{MigrationSet, SqlDialect, SqlReply, SqlValue};
use wattle_contracts::record::Migrations;
use wattle_node_providers::backends::Settings;
use wattle_node_providers::sql::{Databases, Migrator, run_queries, run_script};

use super::{DEFAULT, databases, execute, query, text};
use crate::backends::SQLITE;
use crate::postgres_server::TestServer;

type File = (&'static str, &'static str);

const INIT: File = (
    "001_init.sql",
    "BEGIN;\nCREATE TABLE shelves (id integer PRIMARY KEY);\n\
     CREATE TABLE items (shelf integer REFERENCES shelves ON DELETE CASCADE, name text);\n\
     INSERT INTO shelves VALUES (1); INSERT INTO items VALUES (1, 'a;b');\nCOMMIT;",
);
const TAX: File = ("2-add-tax.sql", "ALTER TABLE items ADD COLUMN tax integer DEFAULT 19");
const LAST: File = ("10.sql", "UPDATE items SET tax = tax + 1");

/// Applies `files` as a node does, and returns the paths of those that were missing.
async fn migrate(
    databases: &dyn Databases,
    dialect: SqlDialect,
    files: &[File],
) -> Result<Vec<String>, String> {
    let files = files.iter().map(|(path, text)| (*path, text.as_bytes()));
    let files = MigrationSet::of_files(files, dialect).unwrap();
    let migrations = &Migrations { digest: Digest::of(b""), files: files.checksums() };
    let migrator = Migrator {
        databases,
        dialect,
        provider: &"shop/orders".parse().unwrap(),
        migrations,
        kept: &[],
    };
    let applied =
        async { migrator.apply(&migrator.plan().await?, &files, &|_| {}).await?.commit().await };
    applied.await.map_err(|error| error.why)
}

async fn values(databases: &dyn Databases, text: &str) -> Vec<SqlValue> {
    let SqlReply::Rows(found) = databases.run(DEFAULT, query(text, &[])).await.unwrap() else {
        panic!("{text}")
    };
    found.rows.concat()
}

/// Leaves the databases with [`INIT`], [`TAX`] and [`LAST`].
async fn applies_each_once_or_none(databases: &dyn Databases, dialect: SqlDialect) {
    let migrate = async |files: &[File]| migrate(databases, dialect, files).await;
    assert_eq!(migrate(&[INIT]).await.unwrap(), [INIT.0]);

    let why = migrate(&[INIT, TAX, (LAST.0, "DELETE FROM items;\n\n-- Oops.\nSELEKT 1;")])
        .await
        .unwrap_err();
    assert!(why.starts_with("10.sql:4: ") && why.contains("SELEKT"), "{why}");
    let why = migrate(&[INIT, TAX, (LAST.0, "BEGIN; DELETE FROM items;")]).await.unwrap_err();
    assert!(why.starts_with("10.sql:1: this transaction has no COMMIT"), "{why}");
    assert_eq!(values(databases, "SELECT * FROM items").await, [Integer(1), text("a;b")]);

    assert_eq!(migrate(&[INIT, TAX, LAST]).await.unwrap(), [TAX.0, LAST.0]);
    for same_or_earlier in [&[INIT, TAX, LAST][..], &[INIT]] {
        assert!(migrate(same_or_earlier).await.unwrap().is_empty());
    }
    for (files, problem) in [
        (&[INIT, (TAX.0, "SELECT 1"), LAST][..], "2-add-tax.sql was edited"),
        (&[INIT, LAST], "2-add-tax.sql was removed"),
        (&[INIT, ("3.sql", TAX.1), LAST], "2-add-tax.sql was renumbered"),
    ] {
        let why = migrate(files).await.unwrap_err();
        assert!(why.contains(problem), "{why}");
    }
    assert_eq!(values(databases, "SELECT tax FROM items").await, [Integer(20)]);

    let run = async |script| run_script(databases, DEFAULT, &dialect.split(script).unwrap()).await;
    assert_eq!(run("DELETE FROM items;\nSELECT * FROM nowhere").await.unwrap_err().line, Some(2));
    let replies = run("UPDATE items SET tax = 7; SELECT tax FROM items").await.unwrap();
    assert!(
        matches!(&*replies, [SqlReply::Changed(1), SqlReply::Rows(found)] if found.rows == [[Integer(7)]])
    );

    let read =
        async |script| run_queries(databases, DEFAULT, &dialect.split(script).unwrap()).await;
    read("WITH one AS (SELECT 1) DELETE FROM items").await.unwrap_err();
    assert_eq!(read("SELECT 1; SELECT tax FROM items").await.unwrap()[1], replies[1]);
}

#[tokio::test]
async fn sqlite_applies_migrations_and_rebuilds_tables() {
    let folder = tempfile::tempdir().unwrap();
    let databases = databases(&SQLITE, folder.path(), &Settings::new());
    applies_each_once_or_none(&*databases, SqlDialect::Sqlite).await;
    let with = async |more: &[File]| {
        migrate(&*databases, SqlDialect::Sqlite, &[&[INIT, TAX, LAST], more].concat()).await
    };

    let why = with(&[("11.sql", "DELETE FROM shelves")]).await.unwrap_err();
    assert!(why.starts_with("11.sql: FOREIGN KEY constraint failed: a row of `items`"), "{why}");
    assert!(why.contains("`PRAGMA foreign_keys = ON`"), "{why}");
    // One file has the pragmas of SQLite's manual, and the next has none.
    let rebuilds = [
        (
            "11.sql",
            "PRAGMA foreign_keys=OFF; BEGIN TRANSACTION; CREATE TABLE new (id integer PRIMARY KEY, a);\n\
             INSERT INTO new SELECT id, 1 FROM shelves; DROP TABLE shelves; ALTER TABLE new RENAME TO shelves;\n\
             PRAGMA foreign_key_check; COMMIT; PRAGMA foreign_keys=ON;",
        ),
        (
            "12.sql",
            "CREATE TABLE new (id integer PRIMARY KEY); INSERT INTO new SELECT id FROM shelves; DROP TABLE shelves;\n\
             ALTER TABLE new RENAME TO shelves;\n\
             CREATE TRIGGER fill AFTER INSERT ON shelves BEGIN INSERT INTO items (shelf) VALUES (new.id); END;",
        ),
    ];
    with(&[rebuilds[0], rebuilds[1], ("other/1.sql", "SELEKT")]).await.unwrap_err();
    assert_eq!(
        with(&[rebuilds[0], rebuilds[1], ("other/1.sql", "CREATE TABLE a (b)")])
            .await
            .unwrap()
            .len(),
        3
    );
    databases.run("other", query("SELECT b FROM a", &[])).await.unwrap();
    databases.run(DEFAULT, execute("INSERT INTO shelves VALUES (2)", &[])).await.unwrap();
    assert_eq!(values(&*databases, "SELECT shelf FROM items").await, [Integer(1), Integer(2)]);
    databases.run(DEFAULT, execute("INSERT INTO items (shelf) VALUES (9)", &[])).await.unwrap_err();
}

#[tokio::test]
async fn postgresql_applies_migrations_once_for_several_nodes_and_without_timeouts() {
    let Some(server) = TestServer::start().await else { return };
    let first = server.databases(&[]);
    applies_each_once_or_none(&*first, SqlDialect::Postgres).await;

    server.set("default_transaction_isolation", "serializable").await;
    server.set("statement_timeout", "2s").await;
    let slow = (
        "11.sql",
        "CREATE FUNCTION bump() RETURNS void AS $body$ BEGIN UPDATE items SET tax = tax + 1; END; $body$ LANGUAGE plpgsql;\n\
         SELECT bump(); SELECT pg_sleep(2.2); SELECT pg_catalog.set_config('search_path', '', false);",
    );
    let files = [INIT, TAX, LAST, slow, ("12.sql", "SELECT bump()")];
    let nodes = [(); 3].map(|()| server.databases(&[]));
    let applied =
        join_all(nodes.iter().map(|node| migrate(&**node, SqlDialect::Postgres, &files))).await;
    assert_eq!(
        applied.into_iter().flat_map(Result::unwrap).collect::<Vec<_>>(),
        ["11.sql", "12.sql"]
    );
    assert_eq!(values(&*nodes[0], "SELECT tax FROM items").await, [Integer(9)]);
    assert_eq!(values(&*nodes[0], "SHOW statement_timeout").await, [text("2s")]);
}
