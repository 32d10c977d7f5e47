//! Behaviour specific to NATS, against servers that the tests start.

mod buckets;
mod logins;
mod odd_messages;
mod refusals;
mod subscriptions;

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_nats::{Client, ConnectOptions};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use wattle_contracts::id::NodeId;
use wattle_contracts::message::MessageId;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};
use wattle_node_providers::keyvalue::Store;
use wattle_node_providers::messaging::{MAX_INCOMING, SessionReporter};
use wattle_tests::servers::nats::JETSTREAM;
use wattle_tests::{ports, servers};

use super::*;
use crate::keyvalue::nats::KEY_VALUE;

const PATIENCE: Duration = Duration::from_secs(60);

async fn eventually<T, E: std::fmt::Display>(mut attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(why) => assert!(Instant::now() < deadline, "{why}"),
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// A configuration with JetStream, in which the default user has these `permissions`, and `admin` has all.
fn restricted(permissions: &str) -> String {
    format!(
        "{JETSTREAM}\nno_auth_user: shop\nauthorization {{ timeout: 30, users = [{{user: admin, password: admin}}, \
         {{user: shop, password: shop, permissions: {{ {permissions} }} }}] }}"
    )
}

struct Server {
    process: servers::Server,
    folder: TempDir,
}

impl Server {
    /// Starts a server. `FOLDER` in `config` is replaced by a temporary folder.
    async fn start(config: &str) -> Option<Self> {
        if !servers::is_installed("providers on NATS", "nats-server") {
            return None;
        }
        let folder = tempfile::tempdir().unwrap();
        let process = servers::nats::start(folder.path(), ports::tcp().port(), config).await;
        Some(Self { process, folder })
    }

    fn reload(&self, config: &str) {
        servers::nats::reload(&self.process, self.folder.path(), config);
    }

    fn url(&self) -> String {
        format!("nats://127.0.0.1:{}", self.process.port())
    }

    fn open(&self, kind: &Kind, settings: &[(&str, &str)]) -> Service {
        let url = self.url();
        let settings = [("url", &*url)].into_iter().chain(settings.iter().copied());
        let settings = settings.map(|(name, value)| (name.into(), value.into())).collect();
        kind.open(&"shop/data".parse().unwrap(), Path::new("/nowhere"), &settings).unwrap()
    }

    fn broker(&self, settings: &[(&str, &str)]) -> Arc<dyn Broker> {
        let Service::Messaging(broker) = self.open(&KIND, settings) else { unreachable!() };
        broker
    }

    fn store(&self, settings: &[(&str, &str)]) -> Arc<dyn Store> {
        let Service::KeyValue(store) = self.open(&KEY_VALUE, settings) else { unreachable!() };
        store
    }

    async fn admin(&self) -> Admin {
        let options = ConnectOptions::with_user_and_password("admin".into(), "admin".into());
        Admin(options.request_timeout(Some(PATIENCE)).connect(self.url()).await.unwrap())
    }
}

/// Another program on the server.
struct Admin(Client);

impl Admin {
    async fn request(&self, subject: &str, body: &str) -> Value {
        let response = self.0.request(subject.to_owned(), body.to_owned().into()).await.unwrap();
        let response: Value = serde_json::from_slice(&response.payload).unwrap();
        assert!(response.get("error").is_none(), "{subject}: {response}");
        response
    }

    async fn api(&self, operation: &str, request: Value) -> Value {
        let body = if request.is_null() { String::new() } else { request.to_string() };
        self.request(&format!("$JS.API.{operation}"), &body).await
    }

    /// Creates the stream `name` for the subjects that begin with that token.
    async fn stream(&self, name: &str, mut config: Value) {
        config["name"] = name.into();
        config["subjects"] = json!([format!("{name}.>")]);
        self.api(&format!("STREAM.CREATE.{name}"), config).await;
    }

    /// Stores a message for each subject, with the subject as its body.
    async fn store(&self, subjects: &[&str]) {
        for subject in subjects {
            self.request(subject, subject).await;
        }
    }

    async fn consumers(&self, stream: &str) -> Vec<Value> {
        let list = self.api(&format!("CONSUMER.LIST.{stream}"), Value::Null).await;
        list["consumers"].as_array().cloned().unwrap_or_default()
    }

    async fn filters(&self, stream: &str) -> Vec<String> {
        let filter =
            |consumer: &Value| consumer["config"]["filter_subject"].as_str().map(Into::into);
        let mut filters: Vec<String> =
            self.consumers(stream).await.iter().filter_map(filter).collect();
        filters.sort();
        filters
    }
}

/// A node's session.
struct Node {
    received: mpsc::Receiver<Incoming>,
    report: SessionReporter,
    served: AbortOnDropHandle<String>,
}

impl Node {
    async fn connect(broker: &Arc<dyn Broker>, patterns: &[&str], former: &[&str]) -> Self {
        let parse = |all: &[&str]| all.iter().map(|pattern| pattern.parse().unwrap()).collect();
        let (incoming, received) = mpsc::channel(MAX_INCOMING);
        let (connected, is_connected) = oneshot::channel();
        let report = SessionReporter::default();
        let session = Session {
            name: "wattle_test".into(),
            patterns: parse(patterns),
            former: parse(former),
            incoming,
            connected: Box::new(move || _ = connected.send(())),
            report: report.clone(),
        };
        let broker = Arc::clone(broker);
        let mut served =
            AbortOnDropHandle::new(tokio::spawn(
                async move { broker.serve(session).await.to_string() },
            ));
        if timeout(PATIENCE, is_connected).await.unwrap().is_err() {
            panic!("{}", (&mut served).await.unwrap());
        }
        Self { received, report, served }
    }

    async fn close(self) {
        self.served.abort();
        let _ = self.served.await;
    }

    /// Acknowledges the next message, and returns its subject.
    async fn next(&mut self) -> String {
        let message = timeout(PATIENCE, self.received.recv()).await.unwrap().unwrap();
        if let Some(acknowledge) = message.acknowledge {
            acknowledge.await;
        }
        message.name
    }

    /// Asserts that the next messages have these subjects, in any order.
    async fn receives(&mut self, expected: &[&str]) {
        let (mut expected, mut received) = (expected.to_vec(), Vec::new());
        for _ in &expected {
            received.push(self.next().await);
        }
        expected.sort_unstable();
        received.sort_unstable();
        assert_eq!(received, expected);
    }

    fn problem(&self) -> String {
        self.report.problem().borrow().clone().unwrap_or_default()
    }

    /// Waits for a problem that contains `part`; for none if that is empty.
    async fn reports(&self, part: &str) {
        let mut problem = self.report.problem();
        let is_it = |why: &Option<String>| match why {
            Some(why) => !part.is_empty() && why.contains(part),
            None => part.is_empty(),
        };
        let found = timeout(PATIENCE, problem.wait_for(is_it)).await.is_ok();
        assert!(found, "expected `{part}`, found `{}`", self.problem());
    }
}

fn durable(subject: &str, size: usize) -> Outgoing {
    static SEQUENCE: AtomicU64 = AtomicU64::new(1);
    let sequence = SEQUENCE.fetch_add(1, Ordering::Relaxed);
    let id = Some(MessageId { publisher: NodeId::from_bytes([7; 32]), sequence });
    Outgoing { subject: subject.parse().unwrap(), body: vec![0; size].into(), id, mark: None }
}

async fn ask(store: &dyn Store, operation: Op) -> KeyValueReply {
    store.handle(KeyValueRequest { bucket: "b".into(), operation }).await
}

#[track_caller]
fn fails_with(outcome: Result<(), impl std::fmt::Display>, part: &str) {
    let outcome = outcome.map_err(|error| error.to_string());
    assert!(outcome.as_ref().is_err_and(|why| why.contains(part)), "`{part}`: {outcome:?}");
}
