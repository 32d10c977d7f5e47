//! `wasi:keyvalue`.

use std::collections::BTreeSet;
use std::time::Duration;

use super::wasi::keyvalue::{atomics, store};
use super::wattle::keyvalue::expiry;
use crate::{Error, ErrorKind, Result};

#[derive(Debug)]
pub(crate) struct Bucket(store::Bucket);

impl Bucket {
    pub(crate) fn open(name: &str) -> Result<Self> {
        store::open(name).map(Self).map_err(convert)
    }

    pub(crate) fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        self.0.get(key).map_err(convert)
    }

    pub(crate) fn set(&self, key: &str, value: &[u8]) -> Result<()> {
        self.0.set(key, value).map_err(convert)
    }

    pub(crate) fn set_expiring(&self, key: &str, value: &[u8], ttl: Duration) -> Result<()> {
        let millis = ttl.as_millis().try_into().unwrap_or(u64::MAX);
        expiry::set_expiring(&self.0, key, value, millis).map_err(convert)
    }

    pub(crate) fn delete(&self, key: &str) -> Result<()> {
        self.0.delete(key).map_err(convert)
    }

    pub(crate) fn exists(&self, key: &str) -> Result<bool> {
        self.0.exists(key).map_err(convert)
    }

    pub(crate) fn keys(&self) -> Result<Vec<String>> {
        let (mut keys, mut cursor) = (BTreeSet::new(), None::<String>);
        loop {
            let page = self.0.list_keys(cursor.as_deref()).map_err(convert)?;
            keys.extend(page.keys);
            cursor = page.cursor;
            if cursor.is_none() {
                return Ok(keys.into_iter().collect());
            }
        }
    }

    pub(crate) fn increment(&self, key: &str, delta: i64) -> Result<i64> {
        atomics::increment(&self.0, key, delta).map_err(convert)
    }

    pub(crate) fn cas(&self, key: &str) -> Result<Cas> {
        atomics::Cas::new(&self.0, key).map(Cas).map_err(convert)
    }
}

pub(crate) struct Cas(atomics::Cas);

impl Cas {
    pub(crate) fn current(&self) -> Result<Option<Vec<u8>>> {
        self.0.current().map_err(convert)
    }

    pub(crate) fn swap(self, value: &[u8]) -> Result<bool> {
        match atomics::swap(self.0, value) {
            Ok(()) => Ok(true),
            Err(atomics::CasError::CasFailed(_)) => Ok(false),
            Err(atomics::CasError::StoreError(error)) => Err(convert(error)),
        }
    }
}

fn convert(error: store::Error) -> Error {
    match error {
        store::Error::NoSuchStore => Error::new(
            ErrorKind::NotFound,
            "no key-value store is linked for this bucket: run `wattle add kv`",
        ),
        store::Error::AccessDenied => Error::new(
            ErrorKind::Refused,
            "no link grants this bucket, key or function of the key-value store",
        ),
        store::Error::Other(why) => Error::other(why),
    }
}
