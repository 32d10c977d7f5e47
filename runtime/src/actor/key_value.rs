//! A component that serves as a key-value store by exporting `wasi:keyvalue`.
//!
//! Bucket handles are valid in one instance only, so each request opens and closes the bucket in
//! the instance that serves it. Instances stay as short-lived as for other calls, any node that
//! runs the component can serve the next request, and losing a node loses no state.

mod draft2;

use std::sync::{Arc, LazyLock};

use futures::future::BoxFuture;
use wasmtime::component::{ComponentNamedList, ComponentType, Lift, Lower, ResourceAny};
use wattle_contracts::call::CallError;
use wattle_contracts::id::ContractId;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};

use super::Actor;
use super::session::Session;
use crate::event_loop;
use crate::host_services::CallContext;

static STORE: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wasi", "keyvalue", "store"));
static ATOMICS: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wasi", "keyvalue", "atomics"));
static EXPIRY: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wattle", "keyvalue", "expiry"));

/// `store.error`.
#[derive(ComponentType, Lift)]
#[component(variant)]
enum Error {
    #[component(name = "no-such-store")]
    NoSuchStore,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "other")]
    Other(String),
}

/// `store.key-response`.
#[derive(ComponentType, Lift)]
#[component(record)]
struct KeyResponse {
    keys: Vec<String>,
    cursor: Option<u64>,
}

/// `expiry.lifetime`.
#[derive(ComponentType, Lift)]
#[component(variant)]
enum Lifetime {
    #[component(name = "missing")]
    Missing,
    #[component(name = "permanent")]
    Permanent,
    #[component(name = "millis")]
    Millis(u64),
}

impl From<Error> for KeyValueReply {
    fn from(error: Error) -> Self {
        match error {
            Error::NoSuchStore => Self::NoSuchStore,
            Error::AccessDenied => Self::AccessDenied,
            Error::Other(why) => Self::Failed(CallError::truncate(why)),
        }
    }
}

impl Actor {
    /// Executes `request` on the store that the component exports.
    pub async fn key_value(
        self: &Arc<Self>,
        context: CallContext,
        request: KeyValueRequest,
    ) -> Result<KeyValueReply, CallError> {
        event_loop::outside(Arc::clone(self).start_serving(context, request)).await
    }

    fn start_serving(
        self: Arc<Self>,
        context: CallContext,
        request: KeyValueRequest,
    ) -> BoxFuture<'static, Result<KeyValueReply, CallError>> {
        Box::pin(async move { self.serve_store(context, request).await })
    }

    async fn serve_store(
        self: &Arc<Self>,
        context: CallContext,
        request: KeyValueRequest,
    ) -> Result<KeyValueReply, CallError> {
        if let Err(why) = request.check() {
            return Ok(KeyValueReply::Failed(why.to_string()));
        }
        let KeyValueRequest { bucket, operation } = request;
        if operation.is_expiry() && !self.exports.has("wattle:keyvalue/expiry") {
            let why = format!(
                "{} does not support expiry: it must export wattle:keyvalue/expiry",
                self.id()
            );
            return Ok(KeyValueReply::Failed(why));
        }
        let is_draft2 = self.exports.first_of(&STORE).is_some_and(ContractId::is_key_value_draft2);
        let mut session = Session::begin(self, context)?;
        let opened: Result<ResourceAny, Error> = session.call((&STORE, "open"), (bucket,)).await?;
        let reply = match opened {
            Ok(bucket) => {
                let mut guest = Guest { session: &mut session, function: exported(&operation) };
                let answer = if is_draft2 {
                    guest.operate_draft2(bucket, operation).await?
                } else {
                    guest.operate(bucket, operation).await?
                };
                session.release(bucket).await?;
                answer.unwrap_or_else(Into::into)
            }
            Err(error) => error.into(),
        };
        session.end();
        Ok(reply.within_bounds())
    }
}

/// The interface and the function of an operation, as a component exports it.
fn exported(operation: &Op) -> (&'static ContractId, &'static str) {
    match operation {
        Op::Get(_) => (&STORE, "[method]bucket.get"),
        Op::Set(..) => (&STORE, "[method]bucket.set"),
        Op::Delete(_) => (&STORE, "[method]bucket.delete"),
        Op::Exists(_) => (&STORE, "[method]bucket.exists"),
        Op::ListKeys(_) => (&STORE, "[method]bucket.list-keys"),
        Op::SetExpiring { .. } | Op::Expire { .. } | Op::TimeToLive(_) => {
            (&EXPIRY, operation.function().1)
        }
        _ => operation.function(),
    }
}

/// One function of an instance.
struct Guest<'s> {
    session: &'s mut Session,
    function: (&'static ContractId, &'static str),
}

/// The result of a function. The inner error is the contract's.
type Answer<T> = Result<Result<T, Error>, CallError>;

impl Guest<'_> {
    async fn call<P, R>(&mut self, arguments: P) -> Answer<R>
    where
        P: ComponentNamedList + Lower + Send + Sync + 'static,
        R: ComponentType + Lift + Send + Sync + 'static,
    {
        self.session.call(self.function, arguments).await
    }

    /// Executes `operation` on an open bucket, with the types of the first draft.
    async fn operate(&mut self, bucket: ResourceAny, operation: Op) -> Answer<KeyValueReply> {
        let done = |()| KeyValueReply::Done;
        let answer = match operation {
            Op::Open => Ok(KeyValueReply::Done),
            Op::Get(key) => self.call((bucket, key)).await?.map(KeyValueReply::Value),
            Op::Set(key, value) => self.call((bucket, key, value)).await?.map(done),
            Op::Delete(key) => self.call((bucket, key)).await?.map(done),
            Op::Exists(key) => self.call((bucket, key)).await?.map(KeyValueReply::Exists),
            Op::ListKeys(cursor) => {
                let page: Result<KeyResponse, Error> = self.call((bucket, cursor)).await?;
                page.map(|KeyResponse { keys, cursor }| KeyValueReply::Keys(keys, cursor))
            }
            Op::Decrement(..) | Op::Swap { .. } => Err(Error::Other(format!(
                "{} does not support negative increments and compare-and-swap: it must export wasi:keyvalue@0.2.0-draft2",
                self.session.actor().id()
            ))),
            Op::SetExpiring { key, value, ttl_millis } => {
                self.call((bucket, key, value, ttl_millis)).await?.map(done)
            }
            Op::Expire { key, ttl_millis } => {
                self.call((bucket, key, ttl_millis)).await?.map(KeyValueReply::Exists)
            }
            Op::TimeToLive(key) => self.call((bucket, key)).await?.map(|lifetime: Lifetime| {
                KeyValueReply::TimeToLive(match lifetime {
                    Lifetime::Missing => None,
                    Lifetime::Permanent => Some(None),
                    Lifetime::Millis(millis) => Some(Some(millis)),
                })
            }),
            Op::Increment(key, delta) => {
                self.call((bucket, key, delta)).await?.map(KeyValueReply::Number)
            }
            Op::GetMany(keys) => self.call((bucket, keys)).await?.map(KeyValueReply::Values),
            Op::SetMany(pairs) => self.call((bucket, pairs)).await?.map(done),
            Op::DeleteMany(keys) => self.call((bucket, keys)).await?.map(done),
        };
        Ok(answer)
    }
}
