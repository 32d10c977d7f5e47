//! The host environment of an actor that runs in the benchmark process instead of a node.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::future::BoxFuture;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, Source, TraceContext};
use wattle_contracts::id::{ComponentId, ContractId, Digest};
use wattle_runtime::{
    Actor, ActorConfig, CallContext, Component, Destination, Engine, HostServices, HttpBody,
    HttpOutError, HttpTimeouts, ImportRoute, KeyValue, KeyValueError, Limits, LogLevel,
};

use crate::places;

/// Loads a guest as an actor whose calls are routed by `resolve`.
pub(crate) fn actor<F>(
    engine: &Engine,
    guest: &str,
    limits: Limits,
    resolve: F,
) -> Result<Arc<Actor>>
where
    F: Fn() -> Result<Destination, CallError> + Send + Sync + 'static,
{
    let bytes = places::guest(guest)?;
    bind(&Component::load(engine, &Digest::of(&bytes), &bytes)?, limits, resolve)
}

/// A loaded component as such an actor.
pub(crate) fn bind<F>(component: &Component, limits: Limits, resolve: F) -> Result<Arc<Actor>>
where
    F: Fn() -> Result<Destination, CallError> + Send + Sync + 'static,
{
    let id = "bench/guest".parse()?;
    let config = ActorConfig { id, config: Default::default(), limits };
    Ok(Actor::new(component, config, Arc::new(Links(Arc::new(resolve))))?)
}

/// The context of an operator's call with a 30-second timeout.
pub(crate) fn context() -> CallContext {
    CallContext::new(Source::Operator, Instant::now() + Duration::from_secs(30))
}

struct Links(Arc<dyn ImportRoute>);

impl HostServices for Links {
    fn import_route(&self, _: &ComponentId, _: &ContractId, _: &str) -> Arc<dyn ImportRoute> {
        self.0.clone()
    }

    fn key_value(&self, _: &ComponentId, _: &str) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        Err(KeyValueError::NoSuchStore)
    }

    fn log(&self, _: &ComponentId, _: TraceContext, _: LogLevel, _: &str, _: &str) {}

    fn send_http<'a>(
        &'a self,
        _: CallContext,
        _: &'a ComponentId,
        _: hyper::Request<HttpBody>,
        _: HttpTimeouts,
    ) -> BoxFuture<'a, Result<hyper::Response<HttpBody>, HttpOutError>> {
        Box::pin(async move { Err(HttpOutError::Denied) })
    }
}
