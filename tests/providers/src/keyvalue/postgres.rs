//! The key-value store on PostgreSQL. Each test starts a local server.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio_postgres::Client;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};
use wattle_node_providers::backends::Settings;
use wattle_node_providers::keyvalue::Store;

use crate::backends::POSTGRES_STORE;
use crate::fault_proxy::FaultProxy;
use crate::keyvalue::{Tested, answers, comes_to, store};
use crate::postgres_server::TestServer;
use crate::sql::{execute, query};

mod certificates;
mod expiry;

const URL: &str = "url";
/// The backend's timeout of a request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

async fn ask(store: &dyn Store, operation: Op) -> KeyValueReply {
    store.handle(KeyValueRequest { bucket: "b".into(), operation }).await
}

fn failed(reply: KeyValueReply) -> String {
    let KeyValueReply::Failed(why) = reply else { panic!("{reply:?}") };
    why
}

/// Runs a query that returns one number, as another program.
async fn count(client: &Client, query: &str) -> i64 {
    client.query_typed_one(query, &[]).await.unwrap().get(0)
}

fn get(key: &str) -> Op {
    Op::Get(key.into())
}

fn set(key: &str, value: &str) -> Op {
    Op::Set(key.into(), value.into())
}

#[tokio::test]
async fn postgresql_passes_the_conformance_suite() {
    let Some(server) = TestServer::start().await else { return };
    let postgres = server.store(&[]);
    Tested(Arc::clone(&postgres)).conforms("`postgres`").await;

    // Numbers have 64 bits, as in the embedded store.
    let largest = u64::MAX.to_string();
    let add = || Op::Increment("large".into(), 1);
    ask(&*postgres, set("large", "18446744073709551614")).await;
    assert_eq!(ask(&*postgres, add()).await, KeyValueReply::Number(u64::MAX));
    assert!(failed(ask(&*postgres, add()).await).contains("would overflow"));
    assert_eq!(
        ask(&*postgres, get("large")).await,
        KeyValueReply::Value(Some(largest.into_bytes()))
    );

    // Other programs can read and write the same data.
    let client = server.client().await;
    let query = "SELECT value FROM wattle_keyvalue \
                 WHERE provider = 'shop/carts' AND bucket = 'b' AND digest = sha256('n')";
    let value: Vec<u8> = client.query_typed_one(query, &[]).await.unwrap().get(0);
    assert_eq!(value, b"7");
    let write =
        "INSERT INTO wattle_keyvalue VALUES ('shop/carts', 'b', sha256('theirs'), 'theirs', 'x')";
    client.batch_execute(write).await.unwrap();
    assert_eq!(ask(&*postgres, get("theirs")).await, KeyValueReply::Value(Some(b"x".to_vec())));

    // A listing fails rather than leave out a key that no component can name.
    for key in ["'\\xff'::bytea", "repeat('k', 5000)::bytea"] {
        let write = format!(
            "DELETE FROM wattle_keyvalue; \
             INSERT INTO wattle_keyvalue VALUES ('shop/carts', 'b', sha256({key}), {key}, 'x')"
        );
        client.batch_execute(&write).await.unwrap();
        assert!(failed(ask(&*postgres, Op::ListKeys(None)).await).contains("digest = '\\x"));
        assert!(postgres.keys(None).await.err().unwrap().to_string().contains("can't be listed"));
    }
}

#[tokio::test]
async fn a_standby_serves_reads_while_the_primary_is_unreachable() {
    let Some(mut primary) = TestServer::start().await else { return };
    let second = primary.stand_by().await;
    let store = primary.store(&[("stand_by", &second.url()), ("stand_by_age", "1h")]);
    ask(&*store, set("a", "1")).await;
    let value = KeyValueReply::Value(Some(b"1".to_vec()));
    comes_to(&*second.store(&[]), get("a"), &value).await;
    store.check().await.unwrap();
    targets_are_chosen_as_in_libpq(&primary, &second).await;
    primary.stop();
    assert_eq!(ask(&*store, get("a")).await, value);
    let why = failed(ask(&*store, set("a", "2")).await);
    assert!(why.starts_with("unreachable: away since ") && why.contains("no writes"), "{why}");
    primary.go_on().await;
    comes_to(&*store, set("a", "2"), &KeyValueReply::Done).await;
}

#[tokio::test]
async fn a_pooler_may_give_each_statement_another_connection() {
    let Some(server) = TestServer::start().await else { return };
    let Some(pooler) = server.pooler("statement").await else { return };
    let url = format!("postgres://wattle@127.0.0.1:{}/postgres", pooler.port());
    let pooled = server.store(&[(URL, &url)]);
    answers(&*pooled).await;
    Tested(Arc::clone(&pooled)).conforms("`postgres`, behind PgBouncer").await;
    let done = join_all((0..40).map(|_| ask(&*pooled, Op::Increment("n".into(), 1)))).await;
    assert!(done.contains(&KeyValueReply::Number(47)), "{done:?}");
}

#[tokio::test]
async fn concurrent_requests_do_not_interfere() {
    let Some(server) = TestServer::start().await else { return };
    server.client().await.batch_execute("DROP TABLE wattle_keyvalue").await.unwrap();
    // Each of them finds the table missing.
    let stores = [(); 4].map(|()| server.store(&[("connections", "2")]));
    let done = join_all(stores.iter().map(|store| ask(&**store, set("a", "1")))).await;
    assert!(done.iter().all(|reply| *reply == KeyValueReply::Done), "{done:?}");

    let pair = |key: u32| (key.to_string(), vec![b'1']);
    let requests = (0..80).map(|turn| {
        let mut keys: Vec<u32> = (0..50).collect();
        if turn % 2 == 0 {
            keys.reverse();
        }
        match turn % 4 {
            0 | 1 => Op::SetMany(keys.into_iter().map(pair).collect()),
            2 => Op::DeleteMany(keys.iter().map(ToString::to_string).collect()),
            _ => Op::Increment("n".into(), 1),
        }
    });
    let asked = stores.iter().cycle().zip(requests).map(|(store, request)| ask(&**store, request));
    let done = join_all(asked).await;
    assert!(!done.iter().any(|reply| matches!(reply, KeyValueReply::Failed(_))), "{done:?}");
    assert_eq!(ask(&*stores[0], get("n")).await, KeyValueReply::Value(Some(b"20".to_vec())));
    let client = server.client().await;
    assert_eq!(count(&client, "SELECT sum(deadlocks)::bigint FROM pg_stat_database").await, 0);
}

#[tokio::test]
async fn a_server_is_used_again_after_an_outage() {
    let Some(mut server) = TestServer::start().await else { return };
    let postgres = server.store(&[]);
    assert_eq!(ask(&*postgres, Op::Increment("n".into(), 1)).await, KeyValueReply::Number(1));
    // Open several connections, which will all break.
    let done = join_all((0..5).map(|_| ask(&*postgres, get("n")))).await;
    assert!(done.iter().all(|reply| matches!(reply, KeyValueReply::Value(Some(_)))), "{done:?}");

    server.stop();
    let begun = Instant::now();
    let why = failed(ask(&*postgres, get("n")).await);
    assert!(why.contains("PostgreSQL at 127.0.0.1:") && why.contains("refused"), "{why}");
    assert!(begun.elapsed() < ANSWER_TIMEOUT);

    server.go_on().await;
    assert_eq!(ask(&*postgres, get("n")).await, KeyValueReply::Value(Some(b"1".to_vec())));
    // This time, no request is sent during the outage.
    server.stop();
    server.go_on().await;
    assert_eq!(ask(&*postgres, set("n", "2")).await, KeyValueReply::Done);
    assert_eq!(ask(&*postgres, Op::Increment("n".into(), 1)).await, KeyValueReply::Number(3));
}

#[tokio::test]
async fn a_cancelled_request_leaves_nothing_behind() {
    let Some(server) = TestServer::start().await else { return };
    let postgres = server.store(&[("connections", "1")]);
    assert_eq!(ask(&*postgres, set("a", "1")).await, KeyValueReply::Done);
    let client = server.client().await;
    client.batch_execute("BEGIN; LOCK TABLE wattle_keyvalue").await.unwrap();
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    let until = async |waiting: i64| {
        while count(&client, waits).await != waiting {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        reply = ask(&*postgres, set("a", "2")) => panic!("{reply:?}"),
        () = until(1) => {}
    }
    until(0).await;
    client.batch_execute("COMMIT").await.unwrap();
    assert_eq!(ask(&*postgres, get("a")).await, KeyValueReply::Value(Some(b"1".to_vec())));
}

#[tokio::test]
async fn an_unresponsive_server_is_skipped() {
    let Some(server) = TestServer::start().await else { return };
    // The first host refuses connections, and the second accepts them but never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let ports = [wattle_tests::ports::tcp().port(), silent.local_addr().unwrap().port()];
    let hosts = ports.map(|port| format!("127.0.0.1:{port},")).concat();
    let postgres = server.store(&[(URL, &server.url().replace("@", &format!("@{hosts}")))]);
    assert_eq!(ask(&*postgres, set("a", "1")).await, KeyValueReply::Done);

    let url = format!("postgres://wattle@127.0.0.1:{},127.0.0.1:{}/postgres", ports[0], ports[0]);
    let why = failed(ask(&*server.store(&[(URL, &url)]), get("a")).await);
    assert_eq!(why.matches("refused").count(), 2, "{why}");
}

#[tokio::test]
async fn a_denied_login_or_table_creation_is_reported_with_a_remedy() {
    let Some(server) = TestServer::start().await else { return };
    let why = server.store(&[("password", "wrong")]).check().await.unwrap_err().to_string();
    assert!(why.contains("wattle secret put") && !why.contains("wrong"), "{why}");
    let settings = Settings::from([(URL.to_owned(), server.url())]);
    let without = store(&POSTGRES_STORE, &settings);
    let why = without.check().await.unwrap_err().to_string();
    assert!(why.contains("wattle secret put"), "{why}");

    let client = server.client().await;
    let user = "CREATE USER shop PASSWORD 'secret'; REVOKE CREATE ON SCHEMA public FROM PUBLIC; CREATE SCHEMA s";
    client.batch_execute(user).await.unwrap();
    let url = server.url().replace("wattle", "shop");
    let shop = server.store(&[(URL, &url), ("table", "s.carts")]);
    client.batch_execute("GRANT USAGE ON SCHEMA s TO shop").await.unwrap();
    let why = failed(ask(&*shop, set("a", "1")).await);
    let (_, statement) = why.split_once("run: ").expect(&why);
    client.batch_execute(statement).await.unwrap();
    let why = failed(ask(&*shop, set("a", "1")).await);
    assert!(why.contains("needs SELECT, INSERT"), "{why}");
    for right in ["SELECT", "INSERT, UPDATE", "DELETE"] {
        assert!(
            shop.check().await.unwrap_err().to_string().contains("permission denied"),
            "before {right}"
        );
        client.batch_execute(&format!("GRANT {right} ON s.carts TO shop")).await.unwrap();
        // An app that has not tried to write only needs to read.
        server.store(&[(URL, &url), ("table", "s.carts")]).check().await.unwrap();
    }
    shop.check().await.unwrap();
    assert_eq!(count(&client, "SELECT count(*) FROM s.carts").await, 0);
    Tested(shop).conforms("`postgres`, in another user's table").await;
}

async fn targets_are_chosen_as_in_libpq(primary: &TestServer, standby: &TestServer) {
    let chosen = async |ports: &[u16], target: &str| {
        let hosts: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let url =
            format!("postgres://wattle@{}/postgres?target_session_attrs={target}", hosts.join(","));
        let databases = primary.databases(&[(URL, &url)]);
        databases.check().await.map_err(|error| error.to_string())?;
        let found = databases.run("default", query("SHOW port", &[])).await.unwrap();
        let found = format!("{found:?}");
        Ok::<_, String>(*ports.iter().find(|port| found.contains(&format!("\"{port}\""))).unwrap())
    };
    let (writer, reader) = (primary.port, standby.port);
    for target in ["primary", "read-write", ""] {
        assert_eq!(chosen(&[reader, writer], target).await, Ok(writer), "{target}");
    }
    for target in ["standby", "read-only", "prefer-standby"] {
        assert_eq!(chosen(&[writer, reader], target).await, Ok(reader), "{target}");
    }
    assert_eq!(chosen(&[reader, writer], "any").await, Ok(reader));
    assert_eq!(chosen(&[writer], "prefer-standby").await, Ok(writer));
    assert!(chosen(&[writer], "standby").await.unwrap_err().contains("not a standby"));

    // A standby is healthy until the app tries to write.
    let (store, databases) = (standby.store(&[]), standby.databases(&[]));
    store.check().await.and(databases.check().await).unwrap();
    failed(ask(&*store, set("a", "2")).await);
    databases.run("default", execute("CREATE TABLE a ()", &[])).await.unwrap_err();
    for outcome in [store.check().await, databases.check().await] {
        assert!(outcome.unwrap_err().to_string().contains("is read-only"));
    }
}

#[tokio::test]
async fn writes_move_to_the_new_primary_while_the_old_one_stays_read_only() {
    let Some(old) = TestServer::start().await else { return };
    let new = old.stand_by().await;
    let url = format!("postgres://wattle@127.0.0.1:{},127.0.0.1:{}/postgres", old.port, new.port);
    let [store, checked_store] = [(); 2].map(|()| old.store(&[(URL, &url)]));
    let [databases, in_transactions, checked] = [(); 3].map(|()| old.databases(&[(URL, &url)]));
    for store in [&store, &checked_store] {
        store.check().await.unwrap();
    }
    for databases in [&databases, &in_transactions, &checked] {
        databases.check().await.unwrap();
    }

    old.set("default_transaction_read_only", "on").await;
    for outcome in [checked_store.check().await, checked.check().await] {
        assert_eq!(outcome.unwrap_err().to_string().matches("is read-only").count(), 2);
    }
    let client = new.client().await;
    client.batch_execute("SELECT pg_promote()").await.unwrap();
    checked_store.check().await.unwrap();
    checked.check().await.unwrap();
    assert_eq!(ask(&*store, Op::Increment("n".into(), 1)).await, KeyValueReply::Number(1));
    databases.run("default", execute("CREATE TABLE a ()", &[])).await.unwrap();
    // A transaction that has begun on the old primary fails; the next one reaches the new primary.
    for is_done in [false, true] {
        let mut open = in_transactions.begin("default").await.unwrap();
        assert_eq!(open.run(execute("CREATE TABLE b ()", &[])).await.is_ok(), is_done);
        open.end(is_done).await.unwrap();
    }
    assert_eq!(count(&client, "SELECT count(*) FROM a, b").await, 0);
}

#[tokio::test]
async fn a_silently_dropped_connection_is_distinguished_from_a_slow_statement() {
    let Some(server) = TestServer::start().await else { return };
    let proxy = FaultProxy::start(server.port);
    let url = format!("postgres://wattle@127.0.0.1:{}/postgres", proxy.port());
    let [reader, writer] = [(); 2].map(|()| server.store(&[(URL, &url)]));
    let (databases, direct) = (server.databases(&[(URL, &url)]), server.databases(&[]));
    for store in [&reader, &writer] {
        join_all((0..3).map(|_| ask(&**store, get("n")))).await;
    }
    let create = execute("CREATE TABLE stock AS SELECT 1 AS count", &[]);
    databases.run("default", create).await.unwrap();
    let add = || execute("UPDATE stock SET count = count + 1", &[]);
    let mut open = databases.begin("default").await.unwrap();
    open.run(add()).await.unwrap();
    databases.check().await.unwrap();

    proxy.blackhole_existing();
    let (read, written, in_transaction, added, slow) = tokio::join!(
        ask(&*reader, get("other")),
        ask(&*writer, set("n", "1")),
        open.run(add()),
        // Its repetition needs the row that the lost transaction has locked.
        databases.run("default", add()),
        direct.run("default", query("SELECT pg_sleep(4)", &[])),
    );
    assert_eq!(read, KeyValueReply::Value(None));
    assert!(failed(written).contains("stopped responding"));
    assert!(in_transaction.unwrap_err().why.contains("stopped responding"));
    added.and(slow).unwrap();
    assert_eq!(count(&server.client().await, "SELECT count::bigint FROM stock").await, 2);
    // The write was not repeated, and the other dropped connections are not tried.
    assert_eq!(ask(&*writer, Op::Increment("n".into(), 5)).await, KeyValueReply::Number(5));
}
