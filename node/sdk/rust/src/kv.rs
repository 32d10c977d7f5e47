//! Key-value stores. Values are JSON, except in the methods that end in `_bytes`.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::backend::kv as backend;
use crate::{Error, ErrorKind, Result};

/// Maximum number of attempts of one [`Bucket::update`].
const MAX_SWAPS: usize = 100;

/// A namespace of keys.
#[derive(Debug)]
pub struct Bucket(backend::Bucket);

/// Opens a bucket, which needs no creation.
pub fn open(name: &str) -> Result<Bucket> {
    backend::Bucket::open(name).map(Bucket)
}

impl Bucket {
    /// Reads a value.
    pub fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>> {
        decode(key, self.0.get(key)?)
    }

    /// Writes a value that never expires.
    pub fn set(&self, key: &str, value: impl Serialize) -> Result<()> {
        self.0.set(key, &serde_json::to_vec(&value)?)
    }

    /// Writes a value that expires after `ttl`.
    pub fn set_expiring(&self, key: &str, value: impl Serialize, ttl: Duration) -> Result<()> {
        self.0.set_expiring(key, &serde_json::to_vec(&value)?, ttl)
    }

    /// Reads a value as it is stored.
    pub fn get_bytes(&self, key: &str) -> Result<Option<Vec<u8>>> {
        self.0.get(key)
    }

    /// Writes bytes as they are.
    pub fn set_bytes(&self, key: &str, value: impl AsRef<[u8]>) -> Result<()> {
        self.0.set(key, value.as_ref())
    }

    /// Deletes a key, if it exists.
    pub fn delete(&self, key: &str) -> Result<()> {
        self.0.delete(key)
    }

    /// Whether a key exists.
    pub fn exists(&self, key: &str) -> Result<bool> {
        self.0.exists(key)
    }

    /// All keys, sorted.
    pub fn keys(&self) -> Result<Vec<String>> {
        self.0.keys()
    }

    /// Atomically adds to a counter, which starts at 0, and returns the sum.
    pub fn increment(&self, key: &str, delta: i64) -> Result<i64> {
        self.0.increment(key, delta)
    }

    /// Replaces a value with compare-and-swap, and returns the new one. After a concurrent write, `change` runs again.
    pub fn update<T: Serialize + DeserializeOwned>(
        &self,
        key: &str,
        mut change: impl FnMut(Option<T>) -> T,
    ) -> Result<T> {
        for _ in 0..MAX_SWAPS {
            let cas = self.0.cas(key)?;
            let value = change(decode(key, cas.current()?)?);
            if cas.swap(&serde_json::to_vec(&value)?)? {
                return Ok(value);
            }
        }
        let why = format!(
            "`{key}` changed during each of {MAX_SWAPS} attempts to update it: retry later"
        );
        Err(Error::new(ErrorKind::Busy, why))
    }
}

fn decode<T: DeserializeOwned>(key: &str, value: Option<Vec<u8>>) -> Result<Option<T>> {
    value.map(|bytes| serde_json::from_slice(&bytes)).transpose().map_err(|why| {
        Error::invalid(format!("the value of `{key}` is not the expected JSON: {why}"))
    })
}
