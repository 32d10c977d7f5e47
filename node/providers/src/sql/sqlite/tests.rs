//! Behaviour specific to SQLite: files, threads, and the restrictions on statements.

use std::time::Duration;

use futures::future::join_all;
use wattle_contracts::provider::{SqlOperation, SqlSessionCounters, SqlValue};

use super::*;
use crate::sql::sqlite::fixture::{databases, execute, query, text, value};

const DEFAULT: &str = "default";

fn open(files: &Path) -> Arc<dyn Databases> {
    databases(files)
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
        "PRAGMA page_size = 512".into(),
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
async fn no_statement_reaches_the_function_that_takes_addresses() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    let is_missing =
        |error: SqlError| assert!(error.to_string().contains("fts3_tokenizer"), "{error}");

    // SQLite does not ask the authorizer about the check of a column that is added.
    let mut open = databases.begin(DEFAULT).await.unwrap();
    let through_check = async {
        open.run(execute("CREATE TEMP TABLE t (a)", &[])).await?;
        open.run(execute("ALTER TABLE t ADD b CHECK (fts3_tokenizer(a) IS NOT NULL)", &[])).await?;
        open.run(execute("INSERT INTO t (a) VALUES ($1)", &[text("simple")])).await
    };
    is_missing(through_check.await.unwrap_err());
    drop(open);

    for call in ["SELECT fts3_tokenizer($1)", "SELECT fts3_tokenizer($1, NULL)"] {
        is_missing(databases.run(DEFAULT, query(call, &[text("simple")])).await.unwrap_err());
    }

    for statement in [
        "CREATE VIRTUAL TABLE notes USING fts4 (line, tokenize=porter)",
        "INSERT INTO notes VALUES ('selling bread')",
    ] {
        databases.run(DEFAULT, execute(statement, &[])).await.unwrap();
    }
    assert_eq!(number(&*databases, "SELECT count(*) FROM notes WHERE notes MATCH 'sell'").await, 1);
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
        ("SELECT $2::text || $3::text || $1::text", "bca"),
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
async fn no_temporary_state_is_left_for_the_next_caller() {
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
async fn a_commit_waits_neither_for_the_next_writer_nor_for_one_that_gave_up() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    databases.run(DEFAULT, execute("CREATE TABLE t (a integer)", &[])).await.unwrap();
    let mut first = databases.begin(DEFAULT).await.unwrap();
    first.run(execute("INSERT INTO t VALUES (1)", &[])).await.unwrap();
    let gave_up = tokio::time::timeout(Duration::from_millis(10), databases.begin(DEFAULT)).await;
    assert!(gave_up.is_err());
    let (second, committed) = tokio::join!(databases.begin(DEFAULT), first.end(true));
    committed.unwrap();
    let mut second = second.unwrap();
    second.run(execute("INSERT INTO t VALUES (2)", &[])).await.unwrap();
    assert_eq!(number(&*databases, "SELECT sum(a) FROM t").await, 1);
    // The node's own statements are cached, and must not let a component's pass.
    let refused = second.run(execute("COMMIT", &[])).await.unwrap_err();
    assert_eq!(refused.kind, SqlErrorKind::Refused);
    assert_eq!(number(&*databases, "SELECT sum(a) FROM t").await, 1);
}

#[tokio::test]
async fn a_cancelled_statement_is_interrupted() {
    let folder = tempfile::tempdir().unwrap();
    let databases = SqliteDatabases::new(folder.path());
    let endless =
        "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n";
    let ran = databases.run(DEFAULT, query(endless, &[]));
    tokio::time::timeout(Duration::from_millis(100), ran).await.unwrap_err();

    // The endless statement would keep its connection for ever, so all of them can be held only after it has ended.
    let pool = databases.pool(DEFAULT).unwrap();
    let take_all = async {
        let mut held = Vec::new();
        while held.len() < pool::MAX_CONNECTIONS {
            held.extend(Arc::clone(&pool).take().await);
        }
    };
    tokio::time::timeout(Duration::from_secs(120), take_all).await.unwrap();

    for _ in 0..pool::MAX_CONNECTIONS {
        drop(databases.begin(DEFAULT).await.unwrap());
    }
}

#[tokio::test]
async fn a_copy_is_a_consistent_snapshot() {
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

#[tokio::test]
async fn a_statement_that_sqlite_would_misread_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    databases.run(DEFAULT, execute("CREATE TABLE t AS SELECT 1 AS a", &[])).await.unwrap();
    for (statement, part) in [
        (execute("DELETE FROM t\0 WHERE a = 2", &[]), "null character"),
        (execute("UPDATE t SET a = $1", &[SqlValue::Real(f64::NAN)]), "NaN"),
        (execute("CREATE TABLE u (a); INSERT INTO u VALUES (1)", &[]), "more than one"),
        (execute(&"DELETE FROM t;".repeat(50_000), &[]), "more than one"),
        (execute("; -- nothing", &[]), "empty"),
    ] {
        let error = databases.run(DEFAULT, statement).await.unwrap_err();
        assert!(error.kind == SqlErrorKind::Syntax && error.why.contains(part), "{error}");
    }
    assert_eq!(number(&*databases, "; SELECT a FROM t;; -- still there").await, 1);
    let error = databases.run(DEFAULT, query("SELECT CAST(x'ff' AS text)", &[])).await.unwrap_err();
    assert!(error.why.contains("not UTF-8"), "{error}");
}

#[tokio::test]
async fn math_functions_answer_as_those_of_sqlite_do() {
    use SqlValue::{Integer, Null, Real};
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    for (call, expected) in [
        ("ceil(1.2) + ceiling(-1.2)", Real(1.0)),
        ("floor(-1.2) * trunc(-1.8)", Real(2.0)),
        ("floor(9223372036854775807)", Integer(i64::MAX)),
        ("ceil(' 7 ')", Integer(7)),
        ("sqrt('6.25')", Real(2.5)),
        ("pow(2, 10) + power(4, 0.5)", Real(1026.0)),
        ("mod(-7.5, 2)", Real(-1.5)),
        ("log(100) + log10(10) + log2(8) + ln(1)", Real(6.0)),
        ("round(log(2, 64) + ln(exp(2)), 9)", Real(8.0)),
        ("round(degrees(atan2(1, -1)) + radians(180) - pi(), 9)", Real(135.0)),
        (
            "round(sin(1), 4) || ' ' || round(cos(1), 4) || ' ' || round(tan(1), 4)",
            text("0.8415 0.5403 1.5574"),
        ),
        (
            "round(sinh(1), 4) || ' ' || round(cosh(1), 4) || ' ' || round(tanh(1), 4)",
            text("1.1752 1.5431 0.7616"),
        ),
        ("round(asin(sin(1)) + acos(cos(1)) + atan(tan(1)), 9)", Real(3.0)),
        ("round(asinh(sinh(1)) + acosh(cosh(1)) + atanh(tanh(1)), 9)", Real(3.0)),
        ("coalesce(sqrt(-1), ln(0), log(1, 5), log(0, 5), acos(2), mod(1, 0))", Null),
        ("coalesce(exp(NULL), exp('inf'), exp('1x'), floor(x'31'), pow(NULL, 0))", Null),
    ] {
        assert_eq!(
            value(&*databases, &format!("SELECT {call}"), &[]).await,
            Ok(expected),
            "{call}"
        );
    }
}

#[tokio::test]
async fn a_schema_with_math_functions_and_an_rtree_is_used_and_backed_up() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    for statement in [
        "CREATE TABLE plots (area real, side real AS (sqrt(area)))",
        "CREATE INDEX by_size ON plots (floor(log2(area)))",
        "INSERT INTO plots VALUES (16)",
        "CREATE VIRTUAL TABLE places USING rtree (id, west, east)",
        "INSERT INTO places VALUES (1, 0, 10), (2, 20, 30)",
        "CREATE VIRTUAL TABLE gone USING rtree_i32 (id, west, east)",
        "DROP TABLE gone",
    ] {
        databases.run(DEFAULT, execute(statement, &[])).await.expect(statement);
    }
    let find = "SELECT id FROM places, plots WHERE west <= side * 6 AND east >= side * 6";
    assert_eq!(number(&*open(folder.path()), find).await, 2);
    let copy = folder.path().join("copy");
    let snapshot = SqlSnapshot::begin(&folder.path().join(DEFAULT).join(FILE)).unwrap();
    snapshot.copy_to(&copy, &mut || Ok(())).unwrap();
    check_sql_copy(&copy).unwrap();
}

#[tokio::test]
async fn a_repeated_query_follows_changes_of_the_schema() {
    let folder = tempfile::tempdir().unwrap();
    let (databases, other) = (open(folder.path()), open(folder.path()));
    let all = async || match databases.run(DEFAULT, query("SELECT * FROM t", &[])).await {
        Ok(SqlReply::Rows(found)) => Ok((found.columns.join(" "), found.rows)),
        other => Err(other.unwrap_err().kind),
    };
    let change = async |text| other.run(DEFAULT, execute(text, &[])).await.unwrap();
    change("CREATE TABLE t (a)").await;
    assert_eq!(all().await, Ok(("a".into(), vec![])));
    change("ALTER TABLE t ADD b").await;
    assert_eq!(all().await, Ok(("a b".into(), vec![])));
    change("INSERT INTO t VALUES ('x', 'y')").await;
    change("ALTER TABLE t ADD c boolean DEFAULT 1").await;
    let row = vec![text("x"), text("y"), SqlValue::Boolean(true)];
    assert_eq!(all().await, Ok(("a b c".into(), vec![row])));
    change("DROP TABLE t").await;
    assert_eq!(all().await, Err(SqlErrorKind::NoSuchTable));
}

#[tokio::test]
async fn waiting_writers_block_no_reader_and_get_their_turns_in_order() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    databases.run(DEFAULT, execute("CREATE TABLE t (writer)", &[])).await.unwrap();
    let first = databases.begin(DEFAULT).await.unwrap();
    let writers = join_all((1..=20).map(async |writer| {
        let mut transaction = databases.begin(DEFAULT).await?;
        transaction.run(execute("INSERT INTO t VALUES ($1)", &[SqlValue::Integer(writer)])).await?;
        transaction.end(true).await
    }));
    let reader = async {
        assert_eq!(number(&*databases, "SELECT count(*) FROM t").await, 0);
        first.end(true).await.unwrap();
    };
    let (written, ()) = futures::join!(writers, reader);
    assert!(written.iter().all(Result::is_ok), "{written:?}");
    assert_eq!(number(&*databases, "SELECT count(*) FROM t WHERE writer = rowid").await, 20);
}

#[tokio::test]
async fn another_program_that_reads_the_file_leaves_the_log_alone() {
    const READ: &str = "import sqlite3, sys; c = sqlite3.connect(sys.argv[1]); \
                        print(c.execute('SELECT count(*) FROM t').fetchall()); c.close()";
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    let file = folder.path().join(DEFAULT).join(FILE);
    databases.run(DEFAULT, execute("CREATE TABLE t (a)", &[])).await.unwrap();
    // The query needs a second connection.
    let first = databases.begin(DEFAULT).await.unwrap();
    assert_eq!(number(&*databases, "SELECT count(*) FROM t").await, 0);
    first.end(false).await.unwrap();
    if locks::IS_SUPPORTED {
        fs::read(&file).unwrap();
        fs::read(file.with_extension("sqlite-shm")).unwrap();
    }
    for rows in 1..=2 {
        databases.run(DEFAULT, execute("INSERT INTO t VALUES (1)", &[])).await.unwrap();
        let read = std::process::Command::new("python3").args(["-c", READ]).arg(&file).output();
        let read = read.expect("this test needs python3");
        assert_eq!(String::from_utf8_lossy(&read.stdout), format!("[({rows},)]\n"), "{read:?}");
        assert!(file.with_extension("sqlite-wal").exists());
    }
}

#[test]
fn the_last_connection_takes_over_the_lock_of_the_first() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(DEFAULT).join(FILE);
    for _ in 0..2 {
        let first = Guarded::open(&file).unwrap();
        first.run("CREATE TABLE t (a)").unwrap();
        let last = Guarded::open(&file).unwrap();
        last.run("DROP TABLE t").unwrap();
        drop(first);
        assert!(file.with_extension("sqlite-wal").exists());
        // Deleting the log needs the exclusive lock.
        drop(last);
        assert!(!file.with_extension("sqlite-wal").exists());
    }
}

#[tokio::test]
async fn each_session_has_its_own_counters_on_a_shared_connection() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    let one = SqlSessionCounters::default();
    let other = SqlSessionCounters::default();
    let ask = "SELECT last_insert_rowid(), changes(), total_changes()";
    let trigger =
        "CREATE TRIGGER note AFTER INSERT ON u BEGIN INSERT INTO t VALUES (changes()); END";
    for (session, text, expected) in [
        (&one, "CREATE TABLE t (a)", vec![]),
        (&one, "INSERT INTO t VALUES (0), (0)", vec![]),
        (&other, ask, vec![0, 0, 0]),
        (&other, "INSERT INTO t VALUES (0)", vec![]),
        (&one, "VACUUM", vec![]),
        (&one, "CREATE TABLE u (a)", vec![]),
        (&one, ask, vec![2, 2, 2]),
        (&one, "INSERT INTO u VALUES (last_insert_rowid() + changes()) RETURNING a", vec![4]),
        (&one, ask, vec![1, 1, 3]),
        (&other, ask, vec![3, 1, 1]),
        (&other, trigger, vec![]),
        (&one, "INSERT INTO t VALUES (0)", vec![]),
        (&other, "INSERT INTO u VALUES (0), (0), (0)", vec![]),
        (&other, "SELECT sum(a) FROM t", vec![0]),
    ] {
        let mut operation = SqlOperation::Run(query(text, &[]));
        let is_counted = session.attach(&mut operation);
        let SqlOperation::Run(statement) = operation else { panic!("another operation") };
        let reply = databases.run(DEFAULT, statement).await.expect(text);
        let reply = if is_counted { session.update(reply) } else { reply };

        let SqlReply::Rows(found) = reply else { panic!("{reply:?}") };
        let expected: Vec<_> = expected.into_iter().map(SqlValue::Integer).collect();
        assert_eq!(found.rows.concat(), expected, "{text}");
    }
}

#[tokio::test]
async fn a_statement_without_counters_is_refused_those_of_another_caller() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    databases.run(DEFAULT, execute("CREATE TABLE t (a)", &[])).await.unwrap();
    for function in ["last_insert_rowid", "changes", "total_changes"] {
        for verb in ["SELECT", "INSERT INTO t SELECT"] {
            databases.run(DEFAULT, execute("INSERT INTO t VALUES (1)", &[])).await.unwrap();
            let ask = query(&format!("{verb} {function}()"), &[]);
            let error = databases.run(DEFAULT, ask).await.unwrap_err();
            assert_eq!(error.kind, SqlErrorKind::Refused, "{verb} {function}: {error}");
            assert!(error.why.contains("RETURNING"), "{error}");
        }
    }
    for ask in ["SELECT last_insert_rowid()", "SELECT changes()"] {
        let mut transaction = databases.begin(DEFAULT).await.unwrap();
        let error = transaction.run(query(ask, &[])).await.unwrap_err();
        assert_eq!(error.kind, SqlErrorKind::Refused, "{ask}: {error}");
    }
}

#[tokio::test]
async fn transactions_and_triggers_have_their_own_counters() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    for statement in [
        "CREATE TABLE t (a)",
        "CREATE TABLE seen (n)",
        "CREATE TRIGGER note AFTER INSERT ON t BEGIN \
         INSERT INTO seen VALUES (last_insert_rowid()); INSERT INTO seen VALUES (changes()); END",
        "INSERT INTO t (rowid) VALUES (10)",
        "INSERT INTO t (rowid) VALUES (20)",
    ] {
        databases.run(DEFAULT, execute(statement, &[])).await.expect(statement);
    }
    assert_eq!(number(&*databases, "SELECT sum(n) FROM seen").await, 32);
    let mut transaction = databases.begin(DEFAULT).await.unwrap();
    for (statement, expected) in [
        ("SELECT last_insert_rowid(), changes()", vec![0, 0]),
        ("INSERT INTO seen VALUES (0), (0)", vec![]),
        ("SELECT last_insert_rowid(), changes(), total_changes()", vec![6, 2, 2]),
        ("DELETE FROM seen WHERE n < 0", vec![]),
        ("SELECT changes()", vec![0]),
    ] {
        let found = transaction.run(query(statement, &[])).await.expect(statement);
        let SqlReply::Rows(found) = found else { panic!("{found:?}") };
        let expected: Vec<_> = expected.into_iter().map(SqlValue::Integer).collect();
        assert_eq!(found.rows.concat(), expected, "{statement}");
    }
}

#[tokio::test]
async fn neither_the_temp_schema_nor_a_pragma_reaches_the_next_caller() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(folder.path());
    databases.run(DEFAULT, execute("CREATE TABLE t (a)", &[])).await.unwrap();
    let objects = "SELECT count(*) FROM temp.sqlite_master";
    for (change, ask) in [
        ("CREATE TABLE TEMP.mine (a)", objects),
        ("CREATE VIEW temp.mine AS SELECT 1", objects),
        ("CREATE VIRTUAL TABLE temp.mine USING fts5 (a)", objects),
        ("CREATE TRIGGER temp.mine AFTER INSERT ON t BEGIN SELECT 1; END", objects),
        ("PRAGMA temp.user_version = 7", "PRAGMA temp.user_version"),
        ("PRAGMA defer_foreign_keys = ON", "PRAGMA defer_foreign_keys"),
    ] {
        databases.run(DEFAULT, execute(change, &[])).await.expect(change);
        assert_eq!(number(&*databases, ask).await, 0, "{change}");
    }
}

#[tokio::test]
async fn a_dismissed_writer_fails_and_the_next_one_does_not() {
    let folder = tempfile::tempdir().unwrap();
    let databases = open(&folder.path().join("orders"));
    let held = databases.hold_writers(DEFAULT).await.unwrap();
    let create = || databases.run(DEFAULT, execute("CREATE TABLE t (x)", &[]));
    let mut waiting = create();
    assert!(futures::FutureExt::now_or_never(&mut waiting).is_none());

    databases.dismiss_writers(DEFAULT);
    drop(held);
    assert_eq!(waiting.await.unwrap_err().kind, SqlErrorKind::Busy);
    create().await.unwrap();
}
