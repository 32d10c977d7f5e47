//! A key-value store that forwards each operation of the second draft, and of expiry, to the store that it is linked to.

mod bindings {
    wit_bindgen::generate!({ path: "../wit/draft2", world: "passthrough", generate_all });
}

use bindings::exports::wasi::keyvalue::atomics::{self, Cas, CasError};
use bindings::exports::wasi::keyvalue::batch;
use bindings::exports::wasi::keyvalue::store::{self, Bucket, BucketBorrow, Error, KeyResponse};
use bindings::exports::wattle::keyvalue::expiry::{self, Lifetime};
use bindings::wasi::keyvalue as behind;
use bindings::wattle::keyvalue::expiry as expiry_behind;

struct Passthrough;

struct Forwarded(behind::store::Bucket);

struct ForwardedCas(behind::atomics::Cas);

type Value = Vec<u8>;

fn inner<'a>(bucket: &'a BucketBorrow<'_>) -> &'a behind::store::Bucket {
    &bucket.get::<Forwarded>().0
}

impl From<behind::store::Error> for Error {
    fn from(error: behind::store::Error) -> Self {
        match error {
            behind::store::Error::NoSuchStore => Self::NoSuchStore,
            behind::store::Error::AccessDenied => Self::AccessDenied,
            behind::store::Error::Other(why) => Self::Other(why),
        }
    }
}

impl store::Guest for Passthrough {
    type Bucket = Forwarded;

    fn open(name: String) -> Result<Bucket, Error> {
        Ok(Bucket::new(Forwarded(behind::store::open(&name)?)))
    }
}

impl store::GuestBucket for Forwarded {
    fn get(&self, key: String) -> Result<Option<Value>, Error> {
        Ok(self.0.get(&key)?)
    }

    fn set(&self, key: String, value: Value) -> Result<(), Error> {
        Ok(self.0.set(&key, &value)?)
    }

    fn delete(&self, key: String) -> Result<(), Error> {
        Ok(self.0.delete(&key)?)
    }

    fn exists(&self, key: String) -> Result<bool, Error> {
        Ok(self.0.exists(&key)?)
    }

    fn list_keys(&self, cursor: Option<String>) -> Result<KeyResponse, Error> {
        let page = self.0.list_keys(cursor.as_deref())?;
        Ok(KeyResponse { keys: page.keys, cursor: page.cursor })
    }
}

impl atomics::Guest for Passthrough {
    type Cas = ForwardedCas;

    fn increment(bucket: BucketBorrow<'_>, key: String, delta: i64) -> Result<i64, Error> {
        Ok(behind::atomics::increment(inner(&bucket), &key, delta)?)
    }

    fn swap(cas: Cas, value: Value) -> Result<(), CasError> {
        let ForwardedCas(cas) = cas.into_inner();
        behind::atomics::swap(cas, &value).map_err(|error| match error {
            behind::atomics::CasError::StoreError(error) => CasError::StoreError(error.into()),
            behind::atomics::CasError::CasFailed(cas) => {
                CasError::CasFailed(Cas::new(ForwardedCas(cas)))
            }
        })
    }
}

impl atomics::GuestCas for ForwardedCas {
    fn new(bucket: BucketBorrow<'_>, key: String) -> Result<Cas, Error> {
        Ok(Cas::new(Self(behind::atomics::Cas::new(inner(&bucket), &key)?)))
    }

    fn current(&self) -> Result<Option<Value>, Error> {
        Ok(self.0.current()?)
    }
}

impl batch::Guest for Passthrough {
    fn get_many(
        bucket: BucketBorrow<'_>,
        keys: Vec<String>,
    ) -> Result<Vec<(String, Option<Value>)>, Error> {
        Ok(behind::batch::get_many(inner(&bucket), &keys)?)
    }

    fn set_many(bucket: BucketBorrow<'_>, pairs: Vec<(String, Value)>) -> Result<(), Error> {
        Ok(behind::batch::set_many(inner(&bucket), &pairs)?)
    }

    fn delete_many(bucket: BucketBorrow<'_>, keys: Vec<String>) -> Result<(), Error> {
        Ok(behind::batch::delete_many(inner(&bucket), &keys)?)
    }
}

impl expiry::Guest for Passthrough {
    fn set_expiring(
        bucket: BucketBorrow<'_>,
        key: String,
        value: Value,
        ttl_millis: u64,
    ) -> Result<(), Error> {
        Ok(expiry_behind::set_expiring(inner(&bucket), &key, &value, ttl_millis)?)
    }

    fn expire(
        bucket: BucketBorrow<'_>,
        key: String,
        ttl_millis: Option<u64>,
    ) -> Result<bool, Error> {
        Ok(expiry_behind::expire(inner(&bucket), &key, ttl_millis)?)
    }

    fn time_to_live(bucket: BucketBorrow<'_>, key: String) -> Result<Lifetime, Error> {
        Ok(match expiry_behind::time_to_live(inner(&bucket), &key)? {
            expiry_behind::Lifetime::Missing => Lifetime::Missing,
            expiry_behind::Lifetime::Permanent => Lifetime::Permanent,
            expiry_behind::Lifetime::Millis(millis) => Lifetime::Millis(millis),
        })
    }
}

bindings::export!(Passthrough with_types_in bindings);
