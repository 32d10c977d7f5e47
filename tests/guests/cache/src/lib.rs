//! A cache in front of a key-value store: it exports the interfaces that it imports, and caches small values briefly.
//!
//! The cache lives in the instance, so it needs instance reuse (`limits = { reuse = 1000 }`). Each instance has its
//! own cache: a change by another instance becomes visible when the cached value expires. The configuration value
//! `max-age` sets the lifetime in milliseconds, and defaults to 200.

mod bindings {
    wit_bindgen::generate!({ path: "../wit/stores", world: "cache", generate_all });
}
mod remembered;

use bindings::exports::wasi::keyvalue::store::{
    Bucket, BucketBorrow, Error, Guest, GuestBucket, KeyResponse,
};
use bindings::exports::wasi::keyvalue::{atomics, batch};
use bindings::wasi::keyvalue as behind;

struct Cache;

/// A bucket of the backing store, and the name under which its values are cached.
struct Cached {
    name: String,
    bucket: behind::store::Bucket,
}

type Value = Vec<u8>;

impl From<behind::store::Error> for Error {
    fn from(error: behind::store::Error) -> Self {
        match error {
            behind::store::Error::NoSuchStore => Self::NoSuchStore,
            behind::store::Error::AccessDenied => Self::AccessDenied,
            behind::store::Error::Other(why) => Self::Other(why),
        }
    }
}

impl Guest for Cache {
    type Bucket = Cached;

    fn open(name: String) -> Result<Bucket, Error> {
        let bucket = behind::store::open(&name)?;
        Ok(Bucket::new(Cached { name, bucket }))
    }
}

impl GuestBucket for Cached {
    fn get(&self, key: String) -> Result<Option<Value>, Error> {
        if let Some(value) = remembered::get(&self.name, &key) {
            return Ok(value);
        }
        let value = self.bucket.get(&key)?;
        remembered::put(&self.name, &key, value.as_deref());
        Ok(value)
    }

    fn set(&self, key: String, value: Value) -> Result<(), Error> {
        // Invalidate first: the effect of a failed write is unknown.
        remembered::forget(&self.name, &key);
        self.bucket.set(&key, &value)?;
        remembered::put(&self.name, &key, Some(&value));
        Ok(())
    }

    fn delete(&self, key: String) -> Result<(), Error> {
        remembered::forget(&self.name, &key);
        Ok(self.bucket.delete(&key)?)
    }

    fn exists(&self, key: String) -> Result<bool, Error> {
        match remembered::get(&self.name, &key) {
            Some(value) => Ok(value.is_some()),
            None => Ok(self.bucket.exists(&key)?),
        }
    }

    fn list_keys(&self, cursor: Option<u64>) -> Result<KeyResponse, Error> {
        let page = self.bucket.list_keys(cursor)?;
        Ok(KeyResponse { keys: page.keys, cursor: page.cursor })
    }
}

impl atomics::Guest for Cache {
    fn increment(bucket: BucketBorrow<'_>, key: String, delta: u64) -> Result<u64, Error> {
        let cached: &Cached = bucket.get();
        remembered::forget(&cached.name, &key);
        Ok(behind::atomics::increment(&cached.bucket, &key, delta)?)
    }
}

impl batch::Guest for Cache {
    fn get_many(
        bucket: BucketBorrow<'_>,
        keys: Vec<String>,
    ) -> Result<Vec<Option<(String, Value)>>, Error> {
        let cached: &Cached = bucket.get();
        Ok(behind::batch::get_many(&cached.bucket, &keys)?)
    }

    fn set_many(bucket: BucketBorrow<'_>, pairs: Vec<(String, Value)>) -> Result<(), Error> {
        let cached: &Cached = bucket.get();
        pairs.iter().for_each(|(key, _)| remembered::forget(&cached.name, key));
        Ok(behind::batch::set_many(&cached.bucket, &pairs)?)
    }

    fn delete_many(bucket: BucketBorrow<'_>, keys: Vec<String>) -> Result<(), Error> {
        let cached: &Cached = bucket.get();
        keys.iter().for_each(|key| remembered::forget(&cached.name, key));
        Ok(behind::batch::delete_many(&cached.bucket, &keys)?)
    }
}

bindings::export!(Cache with_types_in bindings);
