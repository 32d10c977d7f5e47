//! A component that serves as a key-value store by exporting `wasi:keyvalue`.
//!
//! Bucket handles are valid in one instance only, so each request opens and closes the bucket in
//! the instance that serves it. Instances stay as short-lived as for other calls, any node that
//! runs the component can serve the next request, and losing a node loses no state.

use std::sync::{Arc, LazyLock};

use wasmtime::component::{ComponentNamedList, ComponentType, Lift, Lower, ResourceAny};
use wattle_contracts::call::CallError;
use wattle_contracts::id::ContractId;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};

use super::Actor;
use super::session::Session;
use crate::host_services::CallContext;

static STORE: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wasi", "keyvalue", "store"));
static ATOMICS: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wasi", "keyvalue", "atomics"));
static BATCH: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wasi", "keyvalue", "batch"));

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
        if let Err(why) = request.check() {
            return Ok(KeyValueReply::Failed(why.to_string()));
        }
        let KeyValueRequest { bucket, operation } = request;
        let mut session = Session::begin(self, context)?;
        let opened: Result<ResourceAny, Error> = session.call((&STORE, "open"), (bucket,)).await?;
        let reply = match opened {
            Ok(bucket) => {
                let guest = Guest { session: &mut session, function: exported(&operation) };
                let reply = guest.operate(bucket, operation).await?;
                session.release(bucket).await?;
                reply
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
        Op::Open => (&STORE, "open"),
        Op::Get(_) => (&STORE, "[method]bucket.get"),
        Op::Set(..) => (&STORE, "[method]bucket.set"),
        Op::Delete(_) => (&STORE, "[method]bucket.delete"),
        Op::Exists(_) => (&STORE, "[method]bucket.exists"),
        Op::ListKeys(_) => (&STORE, "[method]bucket.list-keys"),
        Op::Decrement(..)
        | Op::Swap { .. }
        | Op::SetExpiring { .. }
        | Op::Expire { .. }
        | Op::TimeToLive(_) => operation.function(),
        Op::Increment(..) => (&ATOMICS, "increment"),
        Op::GetMany(_) => (&BATCH, "get-many"),
        Op::SetMany(_) => (&BATCH, "set-many"),
        Op::DeleteMany(_) => (&BATCH, "delete-many"),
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

    /// Executes `operation` on an open bucket.
    async fn operate(
        mut self,
        bucket: ResourceAny,
        operation: Op,
    ) -> Result<KeyValueReply, CallError> {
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
            Op::Decrement(..)
            | Op::Swap { .. }
            | Op::SetExpiring { .. }
            | Op::Expire { .. }
            | Op::TimeToLive(_) => {
                Ok(KeyValueReply::Failed("this store does not support the operation".into()))
            }
            Op::Increment(key, delta) => {
                self.call((bucket, key, delta)).await?.map(KeyValueReply::Number)
            }
            Op::GetMany(keys) => self.call((bucket, keys)).await?.map(KeyValueReply::Values),
            Op::SetMany(pairs) => self.call((bucket, pairs)).await?.map(done),
            Op::DeleteMany(keys) => self.call((bucket, keys)).await?.map(done),
        };
        Ok(answer.unwrap_or_else(Into::into))
    }
}
