//! `wasi:keyvalue@0.2.0-draft2` and `wattle:keyvalue/expiry`, on the same buckets as the first draft.

use wasmtime::component::{HasSelf, Linker, Resource};
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply};
use wattle_runtime_wasi::StoreData;

use self::wasi::keyvalue::atomics::{self, CasError};
use self::wasi::keyvalue::batch;
use self::wasi::keyvalue::store::{self, Error, KeyResponse};
use self::wattle::keyvalue::expiry::{self, Lifetime};
use super::wasi::keyvalue as first;
use super::{Bucket, done, out_of_range};
use crate::state::State;

wasmtime::component::bindgen!({
    path: [
        "../contracts/wit-draft2/wasi-keyvalue-0.2.0-draft2",
        "../contracts/wit-draft2/wattle-keyvalue-0.1.0",
    ],
    world: "wattle:keyvalue/imports",
    imports: { default: async | trappable },
    with: { "wasi:keyvalue/store.bucket": super::Bucket, "wasi:keyvalue/atomics.cas": Cas },
});

/// The versions of the WIT that the bindings are generated from.
pub(in crate::host) const VERSION: &str = "0.2.0-draft2";
pub(in crate::host) const EXPIRY_VERSION: &str = "0.1.0";

pub(in crate::host) fn add_store(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    store::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

pub(in crate::host) fn add_atomics(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    atomics::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

pub(in crate::host) fn add_batch(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    batch::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

pub(in crate::host) fn add_expiry(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    expiry::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

/// A key with the value that was read from it. It holds nothing in the store, so it works wherever that moves.
#[expect(unreachable_pub, reason = "the generated code exports it again, inside this module")]
pub struct Cas {
    bucket: Bucket,
    key: String,
    current: Option<Vec<u8>>,
}

/// The outer error traps the component. The inner one is returned to it.
type Outcome<T, E = Error> = wasmtime::Result<Result<T, E>>;

/// Converts an outcome of the first draft.
fn convert<T>(outcome: super::Outcome<T>) -> Outcome<T> {
    Ok(outcome?.map_err(|error| match error {
        first::store::Error::NoSuchStore => Error::NoSuchStore,
        first::store::Error::AccessDenied => Error::AccessDenied,
        first::store::Error::Other(why) => Error::Other(why),
    }))
}

impl Cas {
    fn bytes(&self) -> usize {
        self.key.len() + self.current.as_ref().map_or(0, Vec::len)
    }
}

impl State {
    /// Creates the handle of `cas`, whose value counts towards the component's memory.
    fn push_cas(&mut self, cas: Cas) -> Outcome<Resource<Cas>> {
        if !self.take_memory(cas.bytes()) {
            let why = "the value does not fit into the component's memory: drop unused `cas` \
                       handles, or raise `limits.memory`";
            return Ok(Err(Error::Other(why.into())));
        }
        Ok(Ok(self.table().push(cas)?))
    }

    fn take_cas(&mut self, cas: Resource<Cas>) -> wasmtime::Result<Cas> {
        let cas = self.table().delete(cas)?;
        self.return_memory(cas.bytes());
        Ok(cas)
    }
}

impl store::Host for StoreData {
    async fn open(&mut self, identifier: String) -> Outcome<Resource<Bucket>> {
        convert(first::store::Host::open(self, identifier).await)
    }
}

impl store::HostBucket for StoreData {
    async fn get(&mut self, bucket: Resource<Bucket>, key: String) -> Outcome<Option<Vec<u8>>> {
        convert(first::store::HostBucket::get(self, bucket, key).await)
    }

    async fn set(&mut self, bucket: Resource<Bucket>, key: String, value: Vec<u8>) -> Outcome<()> {
        convert(first::store::HostBucket::set(self, bucket, key, value).await)
    }

    async fn delete(&mut self, bucket: Resource<Bucket>, key: String) -> Outcome<()> {
        convert(first::store::HostBucket::delete(self, bucket, key).await)
    }

    async fn exists(&mut self, bucket: Resource<Bucket>, key: String) -> Outcome<bool> {
        convert(first::store::HostBucket::exists(self, bucket, key).await)
    }

    async fn list_keys(
        &mut self,
        bucket: Resource<Bucket>,
        cursor: Option<String>,
    ) -> Outcome<KeyResponse> {
        let Ok(cursor) = cursor.map(|cursor| cursor.parse::<u64>()).transpose() else {
            return Ok(Err(Error::Other("the cursor is not one that this store returned".into())));
        };
        let page = convert(first::store::HostBucket::list_keys(self, bucket, cursor).await)?;
        Ok(page.map(|page| KeyResponse {
            keys: page.keys,
            cursor: page.cursor.map(|cursor| cursor.to_string()),
        }))
    }

    async fn drop(&mut self, bucket: Resource<Bucket>) -> wasmtime::Result<()> {
        first::store::HostBucket::drop(self, bucket).await
    }
}

impl atomics::Host for StoreData {
    async fn increment(
        &mut self,
        bucket: Resource<Bucket>,
        key: String,
        delta: i64,
    ) -> Outcome<i64> {
        let operation = match u64::try_from(delta) {
            Ok(delta) => Op::Increment(key, delta),
            Err(_) => Op::Decrement(key, delta.unsigned_abs()),
        };
        let read = |reply| match reply {
            KeyValueReply::Number(sum) => Some(i64::try_from(sum).map_err(|_| out_of_range(sum))),
            KeyValueReply::Signed(sum) => Some(Ok(sum)),
            _ => None,
        };
        convert(State::of(self)?.ask(&bucket, operation, read).await.map(Result::flatten))
    }

    async fn swap(&mut self, cas: Resource<Cas>, value: Vec<u8>) -> Outcome<(), CasError> {
        let state = State::of(self)?;
        let Cas { bucket, key, current } = state.take_cas(cas)?;
        let operation = Op::Swap { key: key.clone(), expected: current, value };
        let read = |reply| match reply {
            KeyValueReply::Done => Some(None),
            KeyValueReply::Mismatch(current) => Some(Some(current)),
            _ => None,
        };
        let retry = match convert(state.ask_store(bucket.clone(), operation, read).await)? {
            Ok(None) => return Ok(Ok(())),
            Ok(Some(current)) => state.push_cas(Cas { bucket, key, current })?,
            Err(error) => Err(error),
        };
        Ok(Err(retry.map_or_else(CasError::StoreError, CasError::CasFailed)))
    }
}

impl atomics::HostCas for StoreData {
    async fn new(&mut self, bucket: Resource<Bucket>, key: String) -> Outcome<Resource<Cas>> {
        let opened = self.table().get(&bucket)?.clone();
        match store::HostBucket::get(self, bucket, key.clone()).await? {
            Ok(current) => State::of(self)?.push_cas(Cas { bucket: opened, key, current }),
            Err(error) => Ok(Err(error)),
        }
    }

    async fn current(&mut self, cas: Resource<Cas>) -> Outcome<Option<Vec<u8>>> {
        Ok(Ok(self.table().get(&cas)?.current.clone()))
    }

    async fn drop(&mut self, cas: Resource<Cas>) -> wasmtime::Result<()> {
        State::of(self)?.take_cas(cas)?;
        Ok(())
    }
}

impl batch::Host for StoreData {
    async fn get_many(
        &mut self,
        bucket: Resource<Bucket>,
        keys: Vec<String>,
    ) -> Outcome<Vec<(String, Option<Vec<u8>>)>> {
        let found = convert(first::batch::Host::get_many(self, bucket, keys.clone()).await)?;
        Ok(found.map(|found| {
            let values = found.into_iter().map(|pair| pair.map(|(_, value)| value));
            keys.into_iter().zip(values).collect()
        }))
    }

    async fn set_many(
        &mut self,
        bucket: Resource<Bucket>,
        pairs: Vec<(String, Vec<u8>)>,
    ) -> Outcome<()> {
        convert(first::batch::Host::set_many(self, bucket, pairs).await)
    }

    async fn delete_many(&mut self, bucket: Resource<Bucket>, keys: Vec<String>) -> Outcome<()> {
        convert(first::batch::Host::delete_many(self, bucket, keys).await)
    }
}

impl expiry::Host for StoreData {
    async fn set_expiring(
        &mut self,
        bucket: Resource<Bucket>,
        key: String,
        value: Vec<u8>,
        ttl_millis: u64,
    ) -> Outcome<()> {
        convert(
            State::of(self)?.ask(&bucket, Op::SetExpiring { key, value, ttl_millis }, done).await,
        )
    }

    async fn expire(
        &mut self,
        bucket: Resource<Bucket>,
        key: String,
        ttl_millis: Option<u64>,
    ) -> Outcome<bool> {
        let read = |reply| match reply {
            KeyValueReply::Exists(exists) => Some(exists),
            _ => None,
        };
        convert(State::of(self)?.ask(&bucket, Op::Expire { key, ttl_millis }, read).await)
    }

    async fn time_to_live(&mut self, bucket: Resource<Bucket>, key: String) -> Outcome<Lifetime> {
        let read = |reply| match reply {
            KeyValueReply::TimeToLive(None) => Some(Lifetime::Missing),
            KeyValueReply::TimeToLive(Some(None)) => Some(Lifetime::Permanent),
            KeyValueReply::TimeToLive(Some(Some(millis))) => Some(Lifetime::Millis(millis)),
            _ => None,
        };
        convert(State::of(self)?.ask(&bucket, Op::TimeToLive(key), read).await)
    }
}
