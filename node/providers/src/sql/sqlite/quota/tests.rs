//! The heap limit, the accounting of files, and the return of free space.

use std::fs;
use std::time::Duration;

use rusqlite::Connection;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlValue};

use super::super::connection::Guarded;
use super::super::reclaim::{self, Progress};
use super::super::{FILE, SqliteDatabases};
use super::*;
use crate::sql::Databases;
use crate::sql::sqlite::fixture::{execute, query};

/// Fills the table `t` with 8 MB.
const FILL: &str = "WITH RECURSIVE c (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT 2000) \
                    INSERT INTO t (a) SELECT zeroblob(4000) FROM c";

async fn run(databases: &SqliteDatabases, statement: &str) -> Result<SqlReply, SqlError> {
    databases.run("default", execute(statement, &[])).await
}

fn folder_size(folder: &Path) -> u64 {
    let files = fs::read_dir(folder).unwrap().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let poll = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), poll).await.expect(what);
}

#[tokio::test]
async fn an_apps_providers_share_a_heap_that_no_other_app_depends_on() {
    let folder = tempfile::tempdir().unwrap();
    let [orders, stock, other] = ["shop/orders", "shop/stock", "album/index"]
        .map(|provider| SqliteDatabases::new(&folder.path().join(provider)));
    // Each column holds 16 MB until the row is complete.
    let wide = |columns| {
        let values = (0..columns).map(|column| format!("zeroblob(16000000) || {column}"));
        format!("SELECT {}", values.collect::<Vec<_>>().join(", "))
    };
    let error = run(&orders, &wide(40)).await.unwrap_err();
    assert_eq!(error.kind, SqlErrorKind::TooLarge, "{error}");
    assert!(error.why.contains("256 MiB"), "{error}");
    run(&orders, &wide(2)).await.unwrap();

    let shop = AppUsage::of(&folder.path().join("shop"));
    assert!(shop.take_heap(MAX_HEAP - (20 << 20)));
    assert_eq!(run(&stock, &wide(2)).await.unwrap_err().kind, SqlErrorKind::TooLarge);
    run(&other, &wide(2)).await.unwrap();
    shop.release_heap(MAX_HEAP - (20 << 20));
    drop((orders, stock));
    // SQLite keeps a little for the process.
    until("the heap is released", || shop.heap() < 16 << 10).await;
}

#[tokio::test]
async fn logs_and_temporary_files_are_charged_while_they_exist() {
    let folder = tempfile::tempdir().unwrap();
    let databases = SqliteDatabases::new(&folder.path().join("shop/orders"));
    let shop = AppUsage::of(&folder.path().join("shop"));
    let charged = || shop.disk.load(Ordering::Relaxed);
    let mut transaction = databases.begin("default").await.unwrap();
    for statement in ["CREATE TABLE t (a)", FILL] {
        transaction.run(execute(statement, &[])).await.unwrap();
    }
    let log = charged();
    assert!(log > 4 << 20, "{log}");
    transaction.run(execute("CREATE TEMP TABLE copy AS SELECT * FROM t", &[])).await.unwrap();
    assert!(charged() > log + (4 << 20), "{}", charged());
    drop((transaction, databases));
    until("the files are released", || charged() == 0).await;
}

#[tokio::test]
async fn deleted_rows_return_to_the_disk_and_the_others_stay() {
    let folder = tempfile::tempdir().unwrap();
    let databases = SqliteDatabases::new(&folder.path().join("shop/orders"));
    let size = || folder_size(&folder.path().join("shop/orders/default"));
    for statement in ["CREATE TABLE t (a)", FILL] {
        run(&databases, statement).await.unwrap();
    }
    assert!(size() > 8_000_000);
    run(&databases, "DELETE FROM t WHERE rowid <= 1990").await.unwrap();
    until("the file shrinks", || size() < 1 << 20).await;
    let found = databases.run("default", query("SELECT min(rowid), sum(length(a)) FROM t", &[]));
    let SqlReply::Rows(found) = found.await.unwrap() else { panic!("no rows") };
    assert_eq!(found.rows, [[SqlValue::Integer(1991), SqlValue::Integer(40_000)]]);
    run(&databases, " vacuum main;").await.unwrap();
    assert_eq!(run(&databases, "ATTACH '' AS a").await.unwrap_err().kind, SqlErrorKind::Refused);
}

#[test]
fn a_file_of_version_0_2_is_rebuilt_unless_that_would_renumber_rows() {
    for (table, expected) in [
        ("t (id INTEGER PRIMARY KEY AUTOINCREMENT, a)", Progress::More),
        ("t (id TEXT PRIMARY KEY, a)", Progress::More),
        ("t (a, b); CREATE INDEX i ON t (b)", Progress::More),
        ("t (a)", Progress::NeedsVacuum),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(FILE);
        let old = format!(
            "PRAGMA journal_mode = WAL; CREATE TABLE {table}; {FILL}; DELETE FROM t WHERE rowid < 2000"
        );
        Connection::open(&file).unwrap().execute_batch(&old).unwrap();
        let connection = Guarded::open(&file).unwrap();
        assert_eq!(reclaim::step(&connection, false).unwrap(), expected, "{table}");
        assert_eq!(connection.number("SELECT rowid FROM t").unwrap(), 2000, "{table}");
        if expected == Progress::NeedsVacuum {
            assert!(folder_size(folder.path()) > 8_000_000);
            reclaim::vacuum(&connection).unwrap();
        }
        assert!(folder_size(folder.path()) < 1 << 20, "{table}");
        assert_eq!(connection.number("PRAGMA auto_vacuum").unwrap(), 2);
        assert_eq!(reclaim::step(&connection, true).unwrap(), Progress::Done);
    }
}
