//! A mock node made of lookup tables, and components written as text.

#![allow(dead_code, unreachable_pub, reason = "a benchmark uses some of it, too")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test ends so")]
#![allow(clippy::indexing_slicing, reason = "a test ends so")]

pub mod database;
pub mod wat;

use std::collections::{BTreeMap, HashMap};
use std::future::ready;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::Notify;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, ErrorKind, Source, TraceContext};
use wattle_contracts::id::{ComponentId, ContractId, Digest};
use wattle_contracts::message::MessageId;
use wattle_contracts::provider::{
    KeyValueOperation as Op, KeyValueReply, KeyValueRequest, SqlError, StoredValue, ValueChange,
};
use wattle_runtime::{
    Actor, ActorConfig, BindError, CallContext, Component, Destination, Engine, EngineConfig,
    HostServices, HttpBody, HttpOutError, HttpTimeouts, ImportRoute, KeyValue, KeyValueError,
    Limits, LogLevel, PublishError, Remote, SqlDatabase,
};

/// An engine with a small pool.
pub fn engine() -> Engine {
    Engine::new(EngineConfig { instances: 40, ..EngineConfig::default() }).unwrap()
}

pub fn component(engine: &Engine, bytes: &[u8]) -> Component {
    Component::load(engine, &Digest::of(bytes), bytes).unwrap()
}

/// A component that `cargo xtask guests` builds.
pub fn guest_bytes(name: &str) -> Vec<u8> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/guests");
    let path = directory.join(name).with_extension("wasm");
    std::fs::read(&path)
        .unwrap_or_else(|error| panic!("{}: {error}; run `cargo xtask guests`", path.display()))
}

pub fn id(text: &str) -> ComponentId {
    text.parse().unwrap()
}

pub fn contract(text: &str) -> ContractId {
    text.parse().unwrap()
}

/// A call that has ten seconds.
pub fn context() -> CallContext {
    within(Duration::from_secs(10))
}

pub fn within(time: Duration) -> CallContext {
    CallContext::new(Source::Operator, Instant::now() + time)
}

/// Waits until `is_so` holds. Fails after `patience`.
pub async fn eventually(patience: Duration, is_so: impl Fn() -> bool) {
    let waited = tokio::time::timeout(patience, async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    waited.await.unwrap();
}

pub fn actor(component: &Component, name: &str, node: &Arc<Node>) -> Arc<Actor> {
    actor_with(component, name, node, Limits::default()).unwrap()
}

pub fn actor_with(
    component: &Component,
    name: &str,
    node: &Arc<Node>,
    limits: Limits,
) -> Result<Arc<Actor>, BindError> {
    let config = BTreeMap::from([("greeting".to_owned(), "hello".to_owned())]);
    Actor::new(component, ActorConfig { id: id(name), config, limits }, node.clone())
}

pub enum Link {
    Local(Arc<Actor>),
    Remote(Arc<dyn Remote>),
    Broken(CallError),
}

/// The mock host services of the test components.
#[derive(Default)]
pub struct Node {
    pub links: Arc<Mutex<HashMap<ContractId, Link>>>,
    pub logs: Mutex<Vec<(LogLevel, String, String)>>,
    pub store: Arc<Store>,
    pub upstream: Mutex<Option<Result<&'static str, HttpOutError>>>,
    /// The outgoing HTTP requests.
    pub sent: Mutex<Vec<(http::request::Parts, HttpTimeouts)>>,
    /// The subjects and bodies of messages.
    pub published: Mutex<Vec<(String, Vec<u8>)>>,
}

impl Node {
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    pub fn link(&self, to: &str, link: Link) {
        self.links.lock().unwrap().insert(contract(to), link);
    }

    pub fn logged(&self) -> Vec<(LogLevel, String, String)> {
        self.logs.lock().unwrap().clone()
    }
}

impl HostServices for Node {
    fn import_route(
        &self,
        source: &ComponentId,
        contract: &ContractId,
        _: &str,
    ) -> Arc<dyn ImportRoute> {
        let (links, source, contract) = (self.links.clone(), source.clone(), contract.clone());
        Arc::new(move || match links.lock().unwrap().get(&contract) {
            Some(Link::Local(actor)) => Ok(Destination::Local(actor.clone())),
            Some(Link::Remote(remote)) => Ok(Destination::Remote(remote.clone())),
            Some(Link::Broken(error)) => Err(error.clone()),
            None => {
                let message = format!("{source} has no link for {contract}");
                Err(CallError::new(ErrorKind::NotLinked, message))
            }
        })
    }

    fn key_value(
        &self,
        _source: &ComponentId,
        _bucket: &str,
    ) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        Ok(self.store.clone())
    }

    fn sql(&self, _: &ComponentId, name: &str) -> Result<Arc<dyn SqlDatabase>, SqlError> {
        database::open(name)
    }

    fn publish<'a>(
        &'a self,
        _context: CallContext,
        _source: &'a ComponentId,
        subject: String,
        body: Vec<u8>,
        _durable: bool,
    ) -> BoxFuture<'a, Result<Option<MessageId>, PublishError>> {
        self.published.lock().unwrap().push((subject, body));
        Box::pin(ready(Ok(None)))
    }

    /// `token` is a text secret, and `noise` is not valid text.
    fn secret<'a>(
        &'a self,
        _context: CallContext,
        _source: &'a ComponentId,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<Vec<u8>>, String>> {
        Box::pin(ready(match name {
            "token" => Ok(Some("sésame".into())),
            "noise" => Ok(Some(vec![b'a', 0xff])),
            "sealed" => Err("this node can't open it".into()),
            _ => Ok(None),
        }))
    }

    fn log(
        &self,
        _source: &ComponentId,
        _trace: TraceContext,
        level: LogLevel,
        context: &str,
        message: &str,
    ) {
        self.logs.lock().unwrap().push((level, context.into(), message.into()));
    }

    fn send_http<'a>(
        &'a self,
        _context: CallContext,
        _source: &'a ComponentId,
        request: http::Request<HttpBody>,
        timeouts: HttpTimeouts,
    ) -> BoxFuture<'a, Result<http::Response<HttpBody>, HttpOutError>> {
        Box::pin(async move {
            self.sent.lock().unwrap().push((request.into_parts().0, timeouts));
            let upstream = self.upstream.lock().unwrap().clone();
            let body = upstream.unwrap_or(Err(HttpOutError::NotFound))?;
            Ok(http::Response::new(HttpBody::full(body)))
        })
    }
}

/// Simulates a remote node: arguments and results are encoded and decoded.
pub struct Loopback(pub Arc<Actor>);

impl Remote for Loopback {
    fn call<'a>(
        &'a self,
        context: CallContext,
        _source: &'a ComponentId,
        contract: &'a ContractId,
        function: &'a str,
        arguments: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, CallError>> {
        Box::pin(async move { self.0.call(context, contract, function, &arguments).await })
    }
}

/// A node that never responds, and signals when it is called.
#[derive(Default)]
pub struct Silence {
    pub asked: Notify,
}

impl Remote for Silence {
    fn call<'a>(
        &'a self,
        _context: CallContext,
        _source: &'a ComponentId,
        _contract: &'a ContractId,
        _function: &'a str,
        _arguments: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, CallError>> {
        Box::pin(async move {
            self.asked.notify_one();
            std::future::pending().await
        })
    }
}

/// Keys and values in memory. Bucket `secret` is denied, `far` can't be reached, and `slow` takes a second to find nothing.
#[derive(Default)]
pub struct Store {
    pub values: Mutex<BTreeMap<String, Vec<u8>>>,
    pub operations: AtomicUsize,
    /// A component that serves all buckets instead.
    pub component: OnceLock<Arc<Actor>>,
}

impl KeyValue for Store {
    fn handle<'a>(
        &'a self,
        context: &'a CallContext,
        bucket: &'a str,
        operation: Op,
    ) -> BoxFuture<'a, Result<KeyValueReply, KeyValueError>> {
        if let Some(component) = self.component.get() {
            let request = KeyValueRequest { bucket: bucket.into(), operation };
            return Box::pin(
                async move { Ok(component.key_value(context.clone(), request).await?) },
            );
        }
        if operation == Op::Open {
            return Box::pin(ready(match bucket {
                "secret" => Err(KeyValueError::AccessDenied),
                "far" => Err(CallError::new(ErrorKind::Unreachable, "no way to B").into()),
                _ => Ok(KeyValueReply::Done),
            }));
        }
        if bucket == "slow" {
            return Box::pin(async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                Ok(KeyValueReply::Value(None))
            });
        }
        self.operations.fetch_add(1, Ordering::Relaxed);
        Box::pin(ready(Ok(answer(&mut self.values.lock().unwrap(), operation))))
    }
}

fn answer(values: &mut BTreeMap<String, Vec<u8>>, operation: Op) -> KeyValueReply {
    match operation {
        Op::Get(key) => return KeyValueReply::Value(values.get(&key).cloned()),
        Op::Exists(key) => return KeyValueReply::Exists(values.contains_key(&key)),
        Op::ListKeys(cursor) => {
            // The cursor is the number of keys returned so far.
            let from = cursor.unwrap_or(0);
            let mut rest = values.keys().skip(usize::try_from(from).unwrap());
            let page = rest.by_ref().take(1000).cloned().collect();
            return KeyValueReply::Keys(page, rest.next().map(|_| from + 1000));
        }
        Op::SetExpiring { .. } | Op::Expire { .. } | Op::TimeToLive(_) => {
            return KeyValueReply::Failed("no expiry".into());
        }
        operation @ (Op::Increment(..) | Op::Decrement(..) | Op::Swap { .. }) => {
            let key = operation.key().unwrap().clone();
            let (reply, change) =
                operation.apply(values.get(&key).cloned().map(StoredValue::permanent), 0);
            if let ValueChange::Put(stored) = change {
                values.insert(key, stored.value);
            }
            return reply;
        }
        Op::GetMany(keys) => {
            let pair = |key: String| values.get(&key).cloned().map(|value| (key, value));
            return KeyValueReply::Values(keys.into_iter().map(pair).collect());
        }
        Op::Set(key, value) => _ = values.insert(key, value),
        Op::Delete(key) => _ = values.remove(&key),
        Op::SetMany(pairs) => values.extend(pairs),
        Op::DeleteMany(keys) => values.retain(|key, _| !keys.contains(key)),
        Op::Open => {}
    }
    KeyValueReply::Done
}
