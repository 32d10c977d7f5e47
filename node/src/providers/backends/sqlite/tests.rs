//! What SQLite has to itself: files, threads, and what a statement may not do.

use std::time::{Duration, Instant};

use futures::TryFutureExt as _;
use futures::future::join_all;
use wattle_contracts::provider::SqlValue;

use super::*;
use crate::providers::backends::Settings;
use crate::providers::backends::sql_conformance::{databases, execute, query, text};

const DEFAULT: &str = "default";

fn open(files: &Path) -> Arc<dyn Databases> {
    databases(&KIND, files, &Settings::new())
}

async fn number(databases: &dyn Databases, statement: &str) -> i64 {
    match databases.run(DEFAULT, query(statement, &[])).await.unwrap() {
        SqlReply::Rows(found) => match found.rows[0][0] {
            SqlValue::Integer(number) => number,
            ref other => panic!("{other:?}"),
        },
        reply => panic!("{reply:?}"),
    }
}

#[tokio::test]
async fn a_statement_reaches_nothing_but_its_database() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(&folder.path().join("orders"));
    let other = folder.path().join("other");
    let other = other.to_str().unwrap();
    for statement in [
        format!("ATTACH '{other}' AS other"),
        "SELECT load_extension('x')".into(),
        "PRAGMA foreign_keys = OFF".into(),
        "PRAGMA writable_schema = ON".into(),
        "PRAGMA journal_mode = DELETE".into(),
        "PRAGMA temp_store_directory = '/'".into(),
        "BEGIN".into(),
        "COMMIT".into(),
        "SAVEPOINT a".into(),
    ] {
        let error = databases.run(DEFAULT, execute(&statement, &[])).await.unwrap_err();
        assert_eq!(error.kind, SqlErrorKind::Refused, "{statement}: {error}");
    }
    let copy = execute(&format!("VACUUM INTO '{other}'"), &[]);
    databases.run(DEFAULT, copy).await.unwrap_err();
    assert!(!Path::new(other).exists());
    databases.run(DEFAULT, execute("PRAGMA user_version = 7", &[])).await.unwrap();
    assert_eq!(number(&*databases, "PRAGMA user_version").await, 7);
    databases
        .run(DEFAULT, execute("CREATE VIRTUAL TABLE notes USING fts5 (line)", &[]))
        .await
        .unwrap();
    let add = execute("INSERT INTO notes VALUES ($1)", &[text("bread is out")]);
    databases.run(DEFAULT, add).await.unwrap();
    assert_eq!(
        number(&*databases, "SELECT count(*) FROM notes WHERE notes MATCH 'bread'").await,
        1
    );
}

#[tokio::test]
async fn a_parameter_may_be_written_in_each_way_that_sqlite_knows() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    let values = [text("a"), text("b"), text("c")];
    for (statement, expected) in [
        ("SELECT ? || ? || ?", "abc"),
        ("SELECT ?3 || ?1 || ?2", "cab"),
        ("SELECT $2 || $3 || $1", "bca"),
        ("SELECT :first || @second || $third || :first", "abca"),
    ] {
        let found = databases.run(DEFAULT, query(statement, &values)).await.unwrap();
        let SqlReply::Rows(found) = found else { panic!("{found:?}") };
        assert_eq!(found.rows, [[text(expected)]], "{statement}");
    }
    for (statement, part) in [("SELECT ?, ?", "up to $2"), ("SELECT $0, $1, $2, $3", "a $0")] {
        let error = databases.run(DEFAULT, query(statement, &values)).await.unwrap_err();
        assert!(error.why.contains(part), "{statement}: {error}");
    }
}

#[tokio::test]
async fn columns_have_their_names_and_types_also_where_there_is_no_row() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    databases.run(DEFAULT, execute("CREATE TABLE t (a INTEGER, b)", &[])).await.unwrap();
    let found = databases.run(DEFAULT, query("SELECT a, b, a + 1 AS c FROM t", &[])).await.unwrap();
    let SqlReply::Rows(found) = found else { panic!("{found:?}") };
    assert_eq!(found.columns, ["a", "b", "c"]);
    assert_eq!(found.types, ["INTEGER", "", ""]);
}

#[tokio::test]
async fn nothing_temporary_is_left_for_the_next_one() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    databases.run(DEFAULT, execute("CREATE TEMP TABLE mine (a)", &[])).await.unwrap();
    let error = databases.run(DEFAULT, query("SELECT * FROM mine", &[])).await.unwrap_err();
    assert_eq!(error.kind, SqlErrorKind::NoSuchTable, "{error}");
}

#[tokio::test]
async fn each_name_is_a_database_of_its_own_which_a_restart_leaves_as_it_was() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    for name in ["default", "archive"] {
        databases.run(name, execute("CREATE TABLE t (a)", &[])).await.unwrap();
        databases.run(name, execute("INSERT INTO t VALUES ($1)", &[text(name)])).await.unwrap();
    }
    drop(databases);
    let found = open(folder.path()).run("archive", query("SELECT a FROM t", &[])).await.unwrap();
    let SqlReply::Rows(found) = found else { panic!("{found:?}") };
    assert_eq!(found.rows, [[text("archive")]]);
}

#[tokio::test]
async fn writers_wait_for_each_other_and_readers_for_nobody() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    databases.run(DEFAULT, execute("CREATE TABLE t (a integer)", &[])).await.unwrap();
    databases.run(DEFAULT, execute("INSERT INTO t VALUES (0)", &[])).await.unwrap();
    let mut open = databases.begin(DEFAULT).await.unwrap();
    open.run(execute("UPDATE t SET a = a + 1", &[])).await.unwrap();
    assert_eq!(number(&*databases, "SELECT a FROM t").await, 0);
    let adds =
        join_all((0..20).map(|_| databases.run(DEFAULT, execute("UPDATE t SET a = a + 1", &[]))));
    let (added, ended) = tokio::join!(adds, open.end(true));
    ended.unwrap();
    assert!(added.iter().all(Result::is_ok), "{added:?}");
    assert_eq!(number(&*databases, "SELECT a FROM t").await, 21);
}

#[tokio::test]
async fn a_statement_that_is_given_up_is_interrupted() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    let endless =
        "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n";
    let ran = databases.run(DEFAULT, query(endless, &[]));
    tokio::time::timeout(Duration::from_millis(100), ran).await.unwrap_err();
    // All places are free again soon: an endless statement would hold one of them.
    let begun = Instant::now();
    let all = join_all((0..8).map(|_| databases.begin(DEFAULT).map_ok(drop))).await;
    assert!(all.iter().all(Result::is_ok) && begun.elapsed() < Duration::from_secs(5));
}

#[tokio::test]
async fn a_copy_has_what_was_there_at_one_moment() {
    let folder = tempfile::tempdir().unwrap();
    let (from, to) = (folder.path().join("from"), folder.path().join("to"));
    let databases = open(&from.join("shop/orders"));
    databases.run(DEFAULT, execute("CREATE TABLE t (a integer)", &[])).await.unwrap();
    databases.run(DEFAULT, execute("INSERT INTO t VALUES (5)", &[])).await.unwrap();
    let mut writing = databases.begin(DEFAULT).await.unwrap();
    writing.run(execute("UPDATE t SET a = 6", &[])).await.unwrap();
    let file = Path::new("shop/orders/default").join(FILE);
    let snapshot = SqlSnapshot::begin(&from.join(&file)).unwrap();
    writing.end(true).await.unwrap();
    fs::create_dir_all(to.join("shop/orders/default")).unwrap();
    snapshot.copy_to(&to.join(&file), &mut || Ok(())).unwrap();
    check_sql_copy(&to.join(&file)).unwrap();
    assert_eq!(fs::read_dir(to.join("shop/orders/default")).unwrap().count(), 1);
    assert_eq!(number(&*open(&to.join("shop/orders")), "SELECT a FROM t").await, 5);
}
