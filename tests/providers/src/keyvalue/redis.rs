//! The key-value suite on Redis.

mod healing;
mod listing;
mod logins;

use std::path::Path;

use ::redis::{Cmd, FromRedisValue, RedisResult, cmd};
use wattle_tests::{ports, servers};

use super::*;
use crate::backends::REDIS;

/// The start of the line in the manual that creates a user with the minimal rights.
const DOCUMENTED_USER: &str = "ACL SETUSER shop ";

/// A server of the test's own, which ends with it.
pub(crate) struct Server {
    process: servers::Server,
    pub(crate) port: u16,
}

impl Server {
    /// Starts a server with `more` options, and waits until it responds. Returns `None` if this machine has no Redis.
    pub(crate) async fn ready(folder: &Path, more: &[&str]) -> Option<Self> {
        if !servers::is_installed("key-value stores on Redis", "redis-server") {
            return None;
        }
        let server = Self::start_on(ports::tcp().port(), folder, more).await;
        server.answers().await;
        Some(server)
    }

    /// Starts a server, which may still be loading its data.
    async fn start_on(port: u16, folder: &Path, more: &[&str]) -> Self {
        let login = ["--requirepass", "secret", "--masterauth", "secret"];
        let flags = [&login, &["--save", "", "--repl-diskless-sync-delay", "0"], more].concat();
        Self { process: servers::redis::start(folder, port, &flags).await, port }
    }

    /// Opens a provider's store on this server, with additional settings.
    fn store(&self, more: &[(&str, &str)]) -> Arc<dyn Store> {
        let url = self.url();
        let usual = [("url", &*url), ("password", "secret")];
        let all = usual.iter().chain(more);
        store(&REDIS, &all.map(|(name, value)| ((*name).into(), (*value).into())).collect())
    }

    fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    async fn answers(&self) {
        self.process.until("respond", async || self.query::<()>(&cmd("PING"))).await;
    }

    /// Runs a command as the administrator.
    fn query<T: FromRedisValue>(&self, command: &Cmd) -> RedisResult<T> {
        let client = ::redis::Client::open(format!("redis://:secret@127.0.0.1:{}", self.port))?;
        command.query(&mut client.get_connection()?)
    }

    /// Runs a space-separated command as the administrator.
    fn run(&self, words: &str) {
        self.query::<()>(Cmd::new().arg(words.split(' ').collect::<Vec<_>>())).unwrap();
    }

    /// Creates the user `shop` exactly as the manual does, and returns a store that logs in as that user.
    fn minimal_store(&self) -> Arc<dyn Store> {
        self.run(&documented_user());
        self.store(&[("username", "shop"), ("password", "PASSWORD")])
    }
}

fn documented_user() -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/manifest.md");
    let page = std::fs::read_to_string(page).unwrap();
    page.lines().find(|line| line.starts_with(DOCUMENTED_USER)).unwrap().to_owned()
}

fn settings(all: &[(&str, &str)]) -> Settings {
    all.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
}

async fn ask(store: &dyn Store, operation: Op) -> KeyValueReply {
    store.handle(KeyValueRequest { bucket: "b".into(), operation }).await
}

/// Asserts that `operation` fails with an error that contains `part`.
async fn fails(store: &dyn Store, operation: Op, part: &str) {
    let reply = ask(store, operation).await;
    assert!(
        matches!(&reply, KeyValueReply::Failed(why) if why.contains(part)),
        "{part}: {reply:?}"
    );
}

/// Waits until the health check fails with an error that contains `part`.
async fn becomes_unhealthy(store: &dyn Store, part: &str) {
    let begun = Instant::now();
    loop {
        let outcome = store.check().await;
        if outcome.as_ref().is_err_and(|why| why.to_string().contains(part)) {
            return;
        }
        assert!(begun.elapsed() < Duration::from_secs(30), "{part}: {outcome:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn get() -> Op {
    Op::Get("a".into())
}

fn set() -> Op {
    Op::Set("a".into(), b"1".to_vec())
}

#[tokio::test]
async fn redis_passes_the_conformance_suite() {
    let folder = tempfile::tempdir().unwrap();
    let Some(server) = Server::ready(folder.path(), &[]).await else { return };
    // With only the documented rights.
    let redis = server.minimal_store();
    server.run("ACL SETUSER shop +pttl +pexpire +persist +eval +get");
    answers(&*redis).await;
    Tested(redis).conforms("`redis`").await;

    let why = server.store(&[("password", "wrong")]).check().await.unwrap_err().to_string();
    assert!(why.contains("127.0.0.1") && !why.contains("wrong"), "{why}");
}

#[tokio::test]
async fn a_replica_serves_reads_while_its_primary_is_unreachable() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let Some(first) = Server::ready(folders[0].path(), &[]).await else { return };
    let port = first.port;
    let follows = ["--replicaof", "127.0.0.1", &port.to_string()];
    let second = Server::ready(folders[1].path(), &follows).await.unwrap();
    let url = second.url();
    let with = |age| first.store(&[("stand_by", &url), ("stand_by_age", age)]);
    let (patient, strict) = (with("1h"), with("1ms"));
    let value = KeyValueReply::Value(Some(b"1".to_vec()));
    comes_to(&*patient, set(), &KeyValueReply::Done).await;
    comes_to(&*second.store(&[]), get(), &value).await;
    answers(&*patient).await;
    assert_eq!(ask(&*strict, get()).await, value);

    drop(first);
    assert_eq!(ask(&*patient, get()).await, value);
    for (reply, part) in [
        (ask(&*patient, set()).await, "its standby accepts no writes"),
        (ask(&*strict, get()).await, "the setting stand_by_age allows 1ms"),
    ] {
        let KeyValueReply::Failed(why) = reply else { panic!("{reply:?}") };
        assert!(why.starts_with("unreachable: away since 2") && why.contains(part), "{why}");
        assert!(why.contains(&port.to_string()) && !why.contains("secret"), "{why}");
    }
    let _again = Server::start_on(port, folders[0].path(), &[]).await;
    comes_to(&*patient, set(), &KeyValueReply::Done).await;
}
