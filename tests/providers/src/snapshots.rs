//! The snapshots of the embedded backends, in each mode. Each store changes before its snapshot is read.

use std::path::Path;
use std::sync::Arc;

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{
    KeyValueOperation as Op, KeyValueReply, KeyValueRequest, SqlDialect, SqlErrorKind, SqlReply,
    SqlStatement, SqlValue,
};
use wattle_node_providers::backends::Service;
use wattle_node_providers::blobstore::{self, Containers, SnapshotEntry};
use wattle_node_providers::each_side::{MergingBlobs, MergingStore};
use wattle_node_providers::keyvalue::{self, EmbeddedStore, Store};
use wattle_node_providers::sql::{self, Databases, run_queries, run_script};
use wattle_node_storage::state::{Database, KeyValueTables, StoreGate};
use wattle_tests::wait::PATIENCE;

use crate::each_side::make_ready;
use crate::majority::Majority;

/// Four such values are more than a snapshot keeps in memory.
const VALUE_BYTES: usize = 3 << 20;

fn tables(folder: &Path, name: &str) -> KeyValueTables {
    KeyValueTables::new(Database::open(&folder.join(name)).unwrap())
}

fn id() -> ComponentId {
    "shop/data".parse().unwrap()
}

async fn keeps_its_keys(store: &dyn Store) {
    let write = async |operation| {
        let reply = store.handle(KeyValueRequest { bucket: "carts".into(), operation }).await;
        assert_eq!(reply, KeyValueReply::Done);
    };
    for key in ["a", "b", "c", "d"] {
        write(Op::Set(key.into(), vec![1; VALUE_BYTES])).await;
    }
    write(Op::SetExpiring { key: "e".into(), value: vec![1], ttl_millis: 3_600_000 }).await;

    let mut snapshot = store.snapshot().await.unwrap().unwrap();
    write(Op::Delete("a".into())).await;
    write(Op::SetMany(["d", "e", "f"].map(|key| (key.into(), vec![2])).into())).await;

    let mut keys = String::new();
    while let Some(((_, key), stored)) = snapshot.next_key().unwrap() {
        assert!(stored.value == vec![1; if key == "e" { 1 } else { VALUE_BYTES }], "{key}");
        assert_eq!(stored.expires_at_millis.is_some(), key == "e");
        keys.push_str(&key);
    }
    assert_eq!(keys, "abcde");
}

#[tokio::test]
async fn a_snapshot_has_the_keys_of_one_moment() {
    let folder = tempfile::tempdir().unwrap();
    keeps_its_keys(&EmbeddedStore::new(&tables(folder.path(), "plain"), &id())).await;

    let (_group, leader) =
        Majority::start(|name| keyvalue::replica(tables(folder.path(), name), &id())).await;
    let Service::KeyValue(leader) = leader else { panic!("it has keys") };
    keeps_its_keys(&*leader).await;

    let merging = MergingStore::new(tables(folder.path(), "merging"), id());
    make_ready(&merging).await;
    keeps_its_keys(&merging).await;
}

async fn keeps_its_objects(store: &dyn Containers) {
    let put = async |container: &str, name: &str, text: &'static str| {
        store.create(container).await.unwrap();
        store.write(container, name, stream::iter([Ok(text.into())]).boxed()).await.unwrap();
    };
    for (container, name) in [("b", "replaced"), ("c", "deleted"), ("d", "removed"), ("e", "kept")]
    {
        put(container, name, "old").await;
    }
    for empty in ["a", "f"] {
        store.create(empty).await.unwrap();
    }

    let snapshot = store.snapshot().await.unwrap();
    for (container, name) in [("a", "added"), ("b", "replaced"), ("g", "added")] {
        put(container, name, "new").await;
    }
    store.delete("c", &["deleted".into()]).await.unwrap();
    store.remove("d").await.unwrap();

    let walk = move || {
        let mut seen = Vec::new();
        let walked = snapshot.walk(&mut |entry| {
            match entry {
                SnapshotEntry::Container(name) => seen.push(name.to_owned()),
                SnapshotEntry::Object { container, name, data, .. } => {
                    let parts: Vec<_> = Handle::current().block_on(data.try_collect()).unwrap();
                    assert_eq!(parts.concat(), b"old");
                    seen.push(format!("{container}/{name}"));
                }
            }
            Ok(())
        });
        walked.unwrap();
        seen.join(" ")
    };
    assert_eq!(
        spawn_blocking(walk).await.unwrap(),
        "a b b/replaced c c/deleted d d/removed e e/kept f"
    );
}

#[tokio::test]
async fn a_snapshot_has_the_objects_of_one_moment() {
    let folder = tempfile::tempdir().unwrap();
    let files = |name: &str| blobstore::embedded(&folder.path().join(name)).unwrap();
    keeps_its_objects(&*files("plain")).await;

    let (_group, leader) =
        Majority::start(|name| blobstore::replica(&folder.path().join(name)).unwrap()).await;
    let Service::Blobs(leader) = leader else { panic!("it has blobs") };
    keeps_its_objects(&*leader).await;

    let merging = MergingBlobs::new(tables(folder.path(), "names"), id(), files("bytes"));
    make_ready(merging.store()).await;
    keeps_its_objects(&merging).await;
}

/// Databases without and with replicas.
async fn sqlite(folder: &Path) -> (Majority, [Arc<dyn Databases>; 2]) {
    let (group, leader) = Majority::start(|name| sql::replica(&folder.join(name)).unwrap()).await;
    let Service::Sql(leader) = leader else { panic!("it has databases") };
    (group, [sql::embedded(&folder.join("plain")).unwrap(), leader])
}

async fn run(all: &dyn Databases, database: &str, script: &str) -> SqlReply {
    let statements = SqlDialect::Sqlite.split(script).unwrap();
    run_script(all, database, &statements).await.unwrap().pop().unwrap()
}

fn number(reply: SqlReply) -> i64 {
    let SqlReply::Rows(found) = reply else { panic!("{reply:?}") };
    let SqlValue::Integer(number) = found.rows[0][0] else { panic!("{found:?}") };
    number
}

#[tokio::test]
async fn a_snapshot_has_all_databases_of_one_moment_with_their_last_commits() {
    let folder = tempfile::tempdir().unwrap();
    let (_group, stores) = sqlite(folder.path()).await;
    for store in stores {
        for database in ["orders", "stock"] {
            run(&*store, database, "CREATE TABLE t AS SELECT 1 AS n").await;
        }
        let snapshot = store.snapshot().await.unwrap();
        run(&*store, "stock", "UPDATE t SET n = 2").await;
        run(&*store, "later", "CREATE TABLE t (n)").await;

        let copies = tempfile::tempdir().unwrap();
        let files = snapshot.write_to(copies.path()).unwrap();
        assert_eq!(files.len(), 2);
        for (name, file) in files {
            let copy = sql::read_only(file, String::new()).unwrap();
            assert_eq!(number(run(&*copy, &name, "SELECT n FROM t").await), 1);
        }
    }
}

#[tokio::test]
async fn operators_queries_take_neither_the_write_lock_nor_the_apps_connections() {
    let folder = tempfile::tempdir().unwrap();
    let (_group, stores) = sqlite(folder.path()).await;
    for store in stores {
        let run = async |script: &str| run(&*store, "shop", script).await;
        run("CREATE TABLE t AS SELECT 1 AS n").await;

        let sale = store.begin("shop").await.unwrap();
        assert_eq!(
            number(run("BEGIN; PRAGMA table_info(t); COMMIT; SELECT 7; SELECT n FROM t").await),
            1
        );
        sale.end(false).await.unwrap();

        // More operators than the app has connections.
        let mut report = store.begin_read("shop").await.unwrap().unwrap();
        let mut others: Vec<_> = (0..12).map(|_| store.begin_read("shop")).collect();
        let begun: Vec<_> = others.iter_mut().map(|other| other.now_or_never()).collect();
        run("UPDATE t SET n = 2").await;
        let query = SqlStatement {
            text: "SELECT n FROM t".into(),
            parameters: Vec::new(),
            returns_rows: true,
        };
        assert_eq!(number(report.run(query).await.unwrap()), 1);
        drop((report, others, begun));

        let disguised = "SELECT 1; WITH one AS (SELECT 1) UPDATE t SET n = n + 1; SELECT n FROM t";
        for script in [disguised, "DELETE FROM t", "PRAGMA user_version(3)"] {
            let statements = SqlDialect::Sqlite.split(script).unwrap();
            let failure = run_queries(&*store, "shop", &statements).await.unwrap_err();
            assert_eq!(failure.error.kind, SqlErrorKind::Refused, "{script}");
        }
        assert_eq!(number(run(disguised).await), 3);
        assert_eq!(number(run("SELECT n FROM t").await), 3);
    }
}

#[tokio::test]
async fn an_operators_query_gives_way_to_a_move() {
    let folder = tempfile::tempdir().unwrap();
    let store = sql::embedded(folder.path()).unwrap();
    let mut report = store.begin_read("shop").await.unwrap().unwrap();
    let text =
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n".into();
    let endless = report.run(SqlStatement { text, parameters: Vec::new(), returns_rows: true });

    let gate = StoreGate::of(folder.path());
    let (outcome, seal) = tokio::join!(endless, gate.seal(PATIENCE));
    assert_eq!(outcome.unwrap_err().kind, SqlErrorKind::Busy);
    assert!(seal.is_some());
}
