//! Users, rights, TLS, and servers that are refused.

use wattle_node_providers::error::SettingsError;
use wattle_tests::authority::TestAuthority;

use super::*;
use crate::backends::REDIS;

#[tokio::test]
async fn the_health_check_notices_each_missing_right() {
    let folder = tempfile::tempdir().unwrap();
    let Some(server) = Server::ready(folder.path(), &[]).await else { return };
    let user = documented_user();
    let rights: Vec<&str> = user.split(' ').filter_map(|word| word.strip_prefix('+')).collect();
    assert!(rights.len() > 1, "{user}");
    for right in rights {
        let store = server.minimal_store();
        server.run(&format!("ACL SETUSER shop -{right}"));
        // The app tries to write.
        ask(&*store, Op::Delete("a".into())).await;
        becomes_unhealthy(&*store, &format!("'{right}'")).await;
        server.run(&user);
        answers(&*store).await;
    }
    // A right that is revoked later.
    let store = server.minimal_store();
    answers(&*store).await;
    server.run("ACL SETUSER shop -incrby");
    fails(&*store, Op::Increment("n".into(), 1), "NOPERM").await;
    becomes_unhealthy(&*store, "'incrby'").await;

    let info: String = server.query(cmd("INFO").arg("persistence")).unwrap();
    assert!(info.contains("rdb_changes_since_last_save:0\r"), "the check has written: {info}");
}

#[tokio::test]
async fn a_named_user_is_never_replaced_by_the_default_one() {
    let folder = tempfile::tempdir().unwrap();
    let Some(server) = Server::ready(folder.path(), &[]).await else { return };
    let in_url = format!("redis://shop@127.0.0.1:{}/3", server.port);
    let stores = [
        store(&REDIS, &settings(&[("url", &server.url()), ("username", "shop")])),
        store(&REDIS, &settings(&[("url", &in_url)])),
    ];
    let admin =
        ::redis::Client::open(format!("redis://:secret@127.0.0.1:{}", server.port)).unwrap();
    let mut admin = admin.get_connection().unwrap();
    let mut set_user =
        |rules: &[&str]| cmd("ACL").arg("SETUSER").arg(rules).exec(&mut admin).unwrap();
    set_user(&["default", "nopass"]);
    for store in &stores {
        fails(&**store, set(), "the login of user `shop` was refused").await;
    }
    // The refusal is not remembered.
    set_user(&["shop", "on", "nopass", "~*", "+@read", "+@write", "+select"]);
    for store in &stores {
        comes_to(&**store, set(), &KeyValueReply::Done).await;
    }
    let clients: String = cmd("CLIENT").arg("LIST").query(&mut admin).unwrap();
    for database in [" db=0 ", " db=3 "] {
        let is_it = |line: &str| line.contains("user=shop") && line.contains(database);
        assert!(clients.lines().any(is_it), "{clients}");
    }
}

#[tokio::test]
async fn a_private_authority_and_a_client_certificate_are_used() {
    let (folder, authority) = (tempfile::tempdir().unwrap(), TestAuthority::new());
    authority.write(folder.path());
    let [ca, certificate, key, socket] = ["ca.crt", "server.crt", "server.key", "socket"]
        .map(|name| folder.path().join(name).display().to_string());
    let port = ports::tcp().port().to_string();
    let options = [
        ["--tls-port", &port],
        ["--tls-ca-cert-file", &ca],
        ["--tls-cert-file", &certificate],
        ["--tls-key-file", &key],
        ["--unixsocket", &socket],
    ];
    let Some(server) = Server::ready(folder.path(), options.as_flattened()).await else { return };
    let url = format!("rediss://localhost:{port}");
    let with = |tls: &[(&str, &str)]| server.store(&[&[("url", &*url)], tls].concat());
    let tls = authority.settings();
    comes_to(&*with(&tls), set(), &KeyValueReply::Done).await;
    fails(&*with(&tls[..1]), get(), "can't connect").await;
    fails(&*with(&tls[1..]), get(), "certificate").await;

    let over_socket = server.store(&[("url", &format!("unix://{socket}"))]);
    comes_to(&*over_socket, get(), &KeyValueReply::Value(Some(b"1".to_vec()))).await;
}

async fn preflight(settings: &Settings) -> Result<(), SettingsError> {
    wattle_node_backends::preflight(REDIS.kind()).unwrap()(settings).await
}

/// Asserts that everything fails with an error that names the `topology`.
async fn is_refused(settings: &Settings, topology: &str) {
    let store = store(&REDIS, settings);
    becomes_unhealthy(&*store, topology).await;
    for operation in [get(), set(), Op::ListKeys(None)] {
        fails(&*store, operation, topology).await;
    }
    for why in [
        store.keys(None).await.unwrap_err().to_string(),
        preflight(settings).await.unwrap_err().to_string(),
    ] {
        assert!(why.contains(topology), "{why}");
    }
}

#[tokio::test]
async fn a_cluster_node_and_a_sentinel_are_refused_by_name() {
    let folder = tempfile::tempdir().unwrap();
    let bus = ports::tcp().port().to_string();
    let options = ["--cluster-enabled", "yes", "--cluster-port", &bus];
    let Some(node) = Server::ready(folder.path(), &options).await else { return };
    node.run("CLUSTER ADDSLOTSRANGE 0 16383");
    // This user may not run `INFO`.
    node.run(&documented_user());
    let (url, login) = (node.url(), [("username", "shop"), ("password", "PASSWORD")]);
    is_refused(&settings(&[("url", &url), login[0], login[1]]), "Redis Cluster").await;

    let port = ports::tcp().port();
    let down = format!("redis://127.0.0.1:{port}");
    preflight(&settings(&[("url", &down)])).await.unwrap();
    let as_standby = settings(&[("url", &down), ("stand_by", &url), login[0], login[1]]);
    assert!(preflight(&as_standby).await.unwrap_err().to_string().contains("Redis Cluster"));

    let file = folder.path().join("sentinel.conf");
    std::fs::write(&file, format!("port {port}\nbind 127.0.0.1\n")).unwrap();
    let mut command = servers::command("redis-server");
    command.arg(file).arg("--sentinel");
    let _sentinel = servers::Server::start("sentinel", command, folder.path(), &[port]).await;
    // The password is the primary's, which this sentinel refuses.
    is_refused(&settings(&[("url", &down), ("password", "secret")]), "Redis Sentinel").await;
}
