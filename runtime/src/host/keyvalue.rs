//! `wasi:keyvalue` over whatever [`KeyValue`] the node links a component to.

pub(super) mod draft2;

use std::fmt::Display;
use std::sync::Arc;

use wasmtime::component::{HasSelf, Linker, Resource};
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply};
use wattle_runtime_wasi::StoreData;

use self::wasi::keyvalue::store::{self, KeyResponse};
use self::wasi::keyvalue::{atomics, batch};
use crate::actor::Shared;
use crate::host_services::{CallContext, KeyValue, KeyValueError};
use crate::state::State;

wasmtime::component::bindgen!({
    path: "../contracts/wit/wasi-keyvalue-0.2.0-draft",
    world: "wasi:keyvalue/imports",
    imports: { default: async | trappable },
    with: { "wasi:keyvalue/store.bucket": Bucket },
});

/// The version of the WIT that the bindings are generated from.
pub(super) const VERSION: &str = "0.2.0-draft";

pub(super) fn add_store(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    store::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

pub(super) fn add_atomics(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    atomics::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

pub(super) fn add_batch(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    batch::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

/// Maximum length of a bucket name, in bytes. Each open bucket keeps its name in host memory.
const MAX_BUCKET: usize = 256;

/// A bucket that a component has open.
#[derive(Clone)]
#[expect(unreachable_pub, reason = "the generated code exports it again, inside this module")]
pub struct Bucket {
    name: Arc<str>,
    store: Arc<dyn KeyValue>,
}

/// The outer error traps the component. The inner one is returned to it.
type Outcome<T> = wasmtime::Result<Result<T, store::Error>>;

impl From<KeyValueError> for store::Error {
    fn from(error: KeyValueError) -> Self {
        match error {
            KeyValueError::NoSuchStore => Self::NoSuchStore,
            KeyValueError::AccessDenied => Self::AccessDenied,
            KeyValueError::Other(message) => Self::Other(message),
        }
    }
}

impl State {
    /// Sends an operation to an open bucket's store. `read` extracts the result from a reply of the
    /// expected kind.
    async fn ask<T>(
        &mut self,
        bucket: &Resource<Bucket>,
        operation: Op,
        read: impl FnOnce(KeyValueReply) -> Option<T> + Send,
    ) -> Outcome<T> {
        let bucket = self.table().get(bucket)?.clone();
        self.ask_store(bucket, operation, read).await
    }

    async fn ask_store<T>(
        &mut self,
        bucket: Bucket,
        operation: Op,
        read: impl FnOnce(KeyValueReply) -> Option<T> + Send,
    ) -> Outcome<T> {
        let context = self.outbound()?.pass().await?;
        Ok(bucket.execute(&context, operation, read).await.map_err(Into::into))
    }
}

impl Bucket {
    pub(crate) async fn open(
        actor: &Shared,
        context: &CallContext,
        name: String,
    ) -> Result<Self, KeyValueError> {
        if name.len() > MAX_BUCKET {
            let why = format!("the bucket's name has more than {MAX_BUCKET} bytes");
            return Err(KeyValueError::Other(why));
        }
        let store = actor.host_services.key_value(&actor.id, &name);
        let store = store.inspect_err(|error| context.note_store_failure(error))?;
        let bucket = Self { name: name.into(), store };
        bucket.execute(context, Op::Open, done).await?;
        Ok(bucket)
    }

    pub(crate) async fn execute<T>(
        &self,
        context: &CallContext,
        operation: Op,
        read: impl FnOnce(KeyValueReply) -> Option<T> + Send,
    ) -> Result<T, KeyValueError> {
        let reply = self.store.handle(context, &self.name, operation).await;
        reply
            .and_then(|reply| result(reply, read))
            .inspect_err(|error| context.note_store_failure(error))
    }
}

fn result<T>(
    reply: KeyValueReply,
    read: impl FnOnce(KeyValueReply) -> Option<T>,
) -> Result<T, KeyValueError> {
    match reply {
        KeyValueReply::Failed(why) => Err(KeyValueError::Other(why)),
        KeyValueReply::NoSuchStore => Err(KeyValueError::NoSuchStore),
        KeyValueReply::AccessDenied => Err(KeyValueError::AccessDenied),
        // Don't include the reply in the error, because another node can make it arbitrarily long.
        reply => read(reply).ok_or_else(|| {
            KeyValueError::Other("internal: the store's response does not match the request".into())
        }),
    }
}

pub(crate) fn done(reply: KeyValueReply) -> Option<()> {
    (reply == KeyValueReply::Done).then_some(())
}

/// The error for a counter that only the other draft can return.
fn out_of_range(sum: impl Display) -> store::Error {
    store::Error::Other(format!(
        "the increment was applied, but this version of wasi:keyvalue can't return the result, {sum}"
    ))
}

/// Whether there is one entry per key, and each value carries the matching key.
fn answers(keys: &[String], values: &[Option<(String, Vec<u8>)>]) -> bool {
    let fits = |(key, value): (&String, &Option<(String, _)>)| match value {
        Some((named, _)) => named == key,
        None => true,
    };
    keys.len() == values.len() && keys.iter().zip(values).all(fits)
}

impl store::Host for StoreData {
    async fn open(&mut self, identifier: String) -> Outcome<Resource<Bucket>> {
        let state = State::of(self)?;
        let context = state.outbound()?.pass().await?;
        let name = state.chosen_bucket.clone().unwrap_or(identifier);
        match Bucket::open(state.actor(), &context, name).await {
            Ok(bucket) => Ok(Ok(state.table().push(bucket)?)),
            Err(error) => Ok(Err(error.into())),
        }
    }
}

impl store::HostBucket for StoreData {
    async fn get(&mut self, bucket: Resource<Bucket>, key: String) -> Outcome<Option<Vec<u8>>> {
        let read = |reply| match reply {
            KeyValueReply::Value(value) => Some(value),
            _ => None,
        };
        State::of(self)?.ask(&bucket, Op::Get(key), read).await
    }

    async fn set(&mut self, bucket: Resource<Bucket>, key: String, value: Vec<u8>) -> Outcome<()> {
        State::of(self)?.ask(&bucket, Op::Set(key, value), done).await
    }

    async fn delete(&mut self, bucket: Resource<Bucket>, key: String) -> Outcome<()> {
        State::of(self)?.ask(&bucket, Op::Delete(key), done).await
    }

    async fn exists(&mut self, bucket: Resource<Bucket>, key: String) -> Outcome<bool> {
        let read = |reply| match reply {
            KeyValueReply::Exists(exists) => Some(exists),
            _ => None,
        };
        State::of(self)?.ask(&bucket, Op::Exists(key), read).await
    }

    async fn list_keys(
        &mut self,
        bucket: Resource<Bucket>,
        cursor: Option<u64>,
    ) -> Outcome<KeyResponse> {
        let read = |reply| match reply {
            KeyValueReply::Keys(keys, cursor) => Some(KeyResponse { keys, cursor }),
            _ => None,
        };
        State::of(self)?.ask(&bucket, Op::ListKeys(cursor), read).await
    }

    async fn drop(&mut self, bucket: Resource<Bucket>) -> wasmtime::Result<()> {
        self.table().delete(bucket)?;
        Ok(())
    }
}

impl atomics::Host for StoreData {
    async fn increment(
        &mut self,
        bucket: Resource<Bucket>,
        key: String,
        delta: u64,
    ) -> Outcome<u64> {
        let read = |reply| match reply {
            KeyValueReply::Number(sum) => Some(Ok(sum)),
            KeyValueReply::Signed(sum) => Some(Err(out_of_range(sum))),
            _ => None,
        };
        State::of(self)?.ask(&bucket, Op::Increment(key, delta), read).await.map(Result::flatten)
    }
}

impl batch::Host for StoreData {
    async fn get_many(
        &mut self,
        bucket: Resource<Bucket>,
        keys: Vec<String>,
    ) -> Outcome<Vec<Option<(String, Vec<u8>)>>> {
        let asked = keys.clone();
        let read = move |reply| match reply {
            KeyValueReply::Values(values) if answers(&asked, &values) => Some(values),
            _ => None,
        };
        State::of(self)?.ask(&bucket, Op::GetMany(keys), read).await
    }

    async fn set_many(
        &mut self,
        bucket: Resource<Bucket>,
        pairs: Vec<(String, Vec<u8>)>,
    ) -> Outcome<()> {
        State::of(self)?.ask(&bucket, Op::SetMany(pairs), done).await
    }

    async fn delete_many(&mut self, bucket: Resource<Bucket>, keys: Vec<String>) -> Outcome<()> {
        State::of(self)?.ask(&bucket, Op::DeleteMany(keys), done).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_for_other_keys_is_invalid() {
        let keys = ["a".to_owned(), "b".to_owned()];
        let value = |key: &str| Some((key.to_owned(), vec![1]));
        assert!(answers(&keys, &[value("a"), value("b")]));
        assert!(answers(&keys, &[None, value("b")]));
        assert!(!answers(&keys, &[value("b"), value("a")]));
        assert!(!answers(&keys, &[value("a")]));
        assert!(!answers(&keys, &[value("a"), value("b"), None]));
    }
}
