//! The key-value suite on components: the guests `cache` and `passthrough`, whose own store is the embedded one.

mod passed_on;

use std::collections::BTreeMap;
use std::future::ready;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use wattle_contracts::call::{CallError, ErrorKind, Source, TraceContext};
use wattle_contracts::id::{ComponentId, ContractId, Digest};
use wattle_contracts::provider::{
    BlobRequest, KeyValueOperation as Op, KeyValueReply, KeyValueRequest, SqlError,
};
use wattle_node_providers::blobstore::{Containers, handle};
use wattle_node_providers::error::BackendError;
use wattle_node_providers::keyvalue::{EmbeddedStore, KeyPage, Store};
use wattle_node_providers::sql::Databases;
use wattle_node_storage::state::{Database, KeyValueTables};
use wattle_runtime::{
    Actor, ActorConfig, BlobAnswer, BlobData, CallContext, Component, Destination, Engine,
    EngineConfig, HostServices, HttpBody, HttpOutError, HttpTimeouts, ImportRoute, KeyValue,
    KeyValueError, Limits, LogLevel, SqlDatabase,
};

use self::passed_on::Opened;
use crate::keyvalue::Tested;

/// The host services that a component can use in these tests.
struct Host(Arc<Behind>);

pub(super) struct Behind {
    pub(crate) tables: KeyValueTables,
    pub(crate) provider: ComponentId,
    pub(super) databases: Option<Arc<dyn Databases>>,
    pub(super) containers: Option<Arc<dyn Containers>>,
}

impl Behind {
    /// Creates services that have only a key-value store.
    pub(crate) fn new(folder: &Path) -> Self {
        let tables = KeyValueTables::new(Database::open(&folder.join("db")).unwrap());
        Self { tables, provider: "shop/carts".parse().unwrap(), databases: None, containers: None }
    }
}

/// Loads a guest twice: with an instance for each call, and with reused instances.
pub(super) fn actors(guest: &str, behind: &Arc<Behind>) -> [Arc<Actor>; 2] {
    let file =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../target/guests/{guest}.wasm"));
    let bytes = std::fs::read(&file)
        .unwrap_or_else(|error| panic!("{}: {error}; run `cargo xtask guests`", file.display()));
    let engine = Engine::new(EngineConfig { instances: 10, ..EngineConfig::default() }).unwrap();
    let component = Component::load(&engine, &Digest::of(&bytes), &bytes).unwrap();
    [1, 1000].map(|reuse| {
        let config = ActorConfig {
            id: format!("shop/{guest}").parse().unwrap(),
            config: BTreeMap::new(),
            limits: Limits { reuse, ..Limits::default() },
        };
        Actor::new(&component, config, Arc::new(Host(behind.clone()))).unwrap()
    })
}

pub(crate) fn context() -> CallContext {
    CallContext::new(Source::Operator, tokio::time::Instant::now() + Duration::from_secs(300))
}

impl KeyValue for Behind {
    fn handle<'a>(
        &'a self,
        _: &'a CallContext,
        bucket: &'a str,
        operation: Op,
    ) -> BoxFuture<'a, Result<KeyValueReply, KeyValueError>> {
        let request = KeyValueRequest { bucket: bucket.into(), operation };
        Box::pin(async move { Ok(self.tables.handle(&self.provider, request).await.unwrap()) })
    }
}

impl HostServices for Host {
    fn import_route(&self, _: &ComponentId, _: &ContractId, _: &str) -> Arc<dyn ImportRoute> {
        let nowhere = || -> Result<Destination, CallError> {
            Err(CallError::new(ErrorKind::NotLinked, "there are no links here"))
        };
        Arc::new(nowhere)
    }

    fn key_value(&self, _: &ComponentId, _: &str) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        Ok(self.0.clone())
    }

    fn sql(&self, _: &ComponentId, database: &str) -> Result<Arc<dyn SqlDatabase>, SqlError> {
        Ok(Arc::new(Opened(self.0.databases.clone().unwrap(), database.into())))
    }

    fn blobs<'a>(
        &'a self,
        _: CallContext,
        _: &'a ComponentId,
        request: BlobRequest,
        data: Option<BlobData>,
    ) -> BoxFuture<'a, Result<BlobAnswer, String>> {
        let containers = self.0.containers.as_deref().unwrap();
        Box::pin(async {
            handle(containers, request, data).await.map_err(|error| error.to_string())
        })
    }

    fn log(&self, _: &ComponentId, _: TraceContext, _: LogLevel, _: &str, _: &str) {}

    fn send_http<'a>(
        &'a self,
        _: CallContext,
        _: &'a ComponentId,
        _: http::Request<HttpBody>,
        _: HttpTimeouts,
    ) -> BoxFuture<'a, Result<http::Response<HttpBody>, HttpOutError>> {
        Box::pin(ready(Err(HttpOutError::NotFound)))
    }
}

/// The component as a store. Components have no listing of all buckets, so that uses the store behind it.
struct ComponentStore {
    actor: Arc<Actor>,
    behind: Arc<Behind>,
}

impl Store for ComponentStore {
    fn handle(&self, request: KeyValueRequest) -> BoxFuture<'_, KeyValueReply> {
        Box::pin(async move { self.actor.key_value(context(), request).await.unwrap() })
    }

    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage, BackendError>> {
        Box::pin(async move {
            EmbeddedStore::new(&self.behind.tables, &self.behind.provider).keys(from).await
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(ready(Ok(())))
    }
}

#[tokio::test]
async fn a_component_passes_the_key_value_conformance_suite() {
    let folder = tempfile::tempdir().unwrap();
    let behind = Arc::new(Behind::new(folder.path()));
    let guests =
        ["cache", "passthrough"].map(|guest| actors(guest, &behind).map(|actor| (guest, actor)));
    for (guest, actor) in guests.into_iter().flatten() {
        let reuse = actor.limits().reuse;
        let store = Arc::new(ComponentStore { actor, behind: behind.clone() });
        let tested = Tested(store);
        tested.conforms(&format!("a component: `{guest}`, `reuse = {reuse}`")).await;
        for bucket in ["b", "a/b: é%2F", "long"] {
            let keys = tested.keys(bucket).await;
            assert_eq!(tested.ask(bucket, Op::DeleteMany(keys)).await, KeyValueReply::Done);
        }
    }
}
