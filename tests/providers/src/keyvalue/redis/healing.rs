//! States of a Redis server that the fault suite can't produce: demoted, full, and loading.

use super::*;
use crate::fault_proxy::FaultProxy;

fn through(proxy: &FaultProxy, server: &Server) -> Arc<dyn Store> {
    server.store(&[("url", &format!("redis://127.0.0.1:{}", proxy.port()))])
}

#[tokio::test]
async fn the_new_primary_is_found_when_the_old_one_becomes_a_replica() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let Some(old) = Server::ready(folders[0].path(), &[]).await else { return };
    let new = Server::ready(folders[1].path(), &[]).await.unwrap();
    let name = FaultProxy::start(old.port);
    let [writer, idle] = [(); 2].map(|()| through(&name, &old));
    comes_to(&*writer, set(), &KeyValueReply::Done).await;
    answers(&*idle).await;

    old.run(&format!("REPLICAOF 127.0.0.1 {}", new.port));
    becomes_unhealthy(&*idle, "READONLY").await;
    fails(&*writer, set(), "READONLY").await;

    name.switch_to(new.port);
    // The refused attempts have not counted.
    comes_to(&*writer, Op::Increment("n".into(), 1), &KeyValueReply::Number(1)).await;
    assert_eq!(new.query(cmd("GET").arg("shop/carts/b/n")), Ok(1));
    answers(&*idle).await;
}

#[tokio::test]
async fn an_app_that_only_reads_is_healthy_until_it_tries_to_write() {
    let folder = tempfile::tempdir().unwrap();
    let Some(server) = Server::ready(folder.path(), &[]).await else { return };
    let is_healthy_until_a_write = async |store: Arc<dyn Store>, code| {
        assert_eq!(ask(&*store, get()).await, KeyValueReply::Value(None));
        store.check().await.unwrap();
        fails(&*store, set(), code).await;
        assert!(store.check().await.unwrap_err().to_string().contains(code));
    };
    server.run("ACL SETUSER reader on >secret ~* +@read");
    is_healthy_until_a_write(server.store(&[("username", "reader")]), "NOPERM").await;
    // It keeps serving reads while its primary is down.
    let primary = FaultProxy::start(server.port);
    primary.refuse().await;
    server.run(&format!("REPLICAOF 127.0.0.1 {}", primary.port()));
    is_healthy_until_a_write(server.store(&[]), "READONLY").await;
}

#[tokio::test]
async fn a_full_or_loading_server_is_unhealthy_until_it_takes_writes() {
    let folder = tempfile::tempdir().unwrap();
    let Some(server) = Server::ready(folder.path(), &[]).await else { return };
    let store = server.minimal_store();
    comes_to(&*store, set(), &KeyValueReply::Done).await;
    let value = KeyValueReply::Value(Some(b"1".to_vec()));

    server.run("CONFIG SET maxmemory 1");
    becomes_unhealthy(&*store, "the server is full").await;
    fails(&*store, set(), "OOM").await;
    assert_eq!(ask(&*store, get()).await, value);
    assert_eq!(ask(&*store, Op::Get("missing".into())).await, KeyValueReply::Value(None));
    server.run("CONFIG SET maxmemory 0");
    store.check().await.unwrap();

    // It serves clients after each KiB that it has loaded, and loading takes minutes until the delay is removed.
    let pairs = (0..1_000).map(|key| (key.to_string(), long_key(1_024).into_bytes()));
    assert_eq!(ask(&*store, Op::SetMany(pairs.collect())).await, KeyValueReply::Done);
    server.run("SAVE");
    let store = server.store(&[]);
    let port = server.port;
    drop(server);
    let slowly = ["--key-load-delay", "100000", "--loading-process-events-interval-bytes", "1024"];
    let server = Server::start_on(port, folder.path(), &slowly).await;
    becomes_unhealthy(&*store, "LOADING").await;
    fails(&*store, get(), "LOADING").await;
    server.run("CONFIG SET key-load-delay 0");
    answers(&*store).await;
    assert_eq!(ask(&*store, get()).await, value);
}

#[tokio::test]
async fn the_health_check_replaces_a_silent_connection_before_any_request_times_out() {
    let folder = tempfile::tempdir().unwrap();
    let Some(server) = Server::ready(folder.path(), &[]).await else { return };
    let proxy = FaultProxy::start(server.port);
    let store = through(&proxy, &server);
    answers(&*store).await;
    proxy.blackhole_existing();
    store.check().await.unwrap();
    assert_eq!(ask(&*store, set()).await, KeyValueReply::Done);
}

#[tokio::test]
async fn a_read_is_repeated_after_a_reset_and_a_write_is_not() {
    let folder = tempfile::tempdir().unwrap();
    let Some(server) = Server::ready(folder.path(), &[]).await else { return };
    let proxy = FaultProxy::start(server.port);
    let store = through(&proxy, &server);
    let interrupted = async |operation| {
        answers(&*store).await;
        proxy.blackhole_existing();
        // The request is polled first, so it is in flight when the connection is reset.
        futures::join!(ask(&*store, operation), async { proxy.reset() }).0
    };
    let reply = interrupted(set()).await;
    let is_in_doubt = |why: &str| why.contains("the write may have been applied");
    assert!(matches!(&reply, KeyValueReply::Failed(why) if is_in_doubt(why)), "{reply:?}");
    assert_eq!(interrupted(get()).await, KeyValueReply::Value(None));
}
