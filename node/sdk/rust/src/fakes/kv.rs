//! A key-value store in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Service, reach, with};
use crate::{Error, Result};

pub(super) type Entries = BTreeMap<String, Entry>;

#[derive(Default)]
pub(super) struct Entry {
    value: Vec<u8>,
    deadline: Option<Duration>,
}

#[derive(Debug)]
pub(crate) struct Bucket(String);

impl Bucket {
    pub(crate) fn open(name: &str) -> Result<Self> {
        Ok(Self(name.into()))
    }

    pub(crate) fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        self.entries(|entries| entries.get(key).map(|entry| entry.value.clone()))
    }

    pub(crate) fn set(&self, key: &str, value: &[u8]) -> Result<()> {
        self.insert(key, Entry { value: value.into(), deadline: None })
    }

    pub(crate) fn set_expiring(&self, key: &str, value: &[u8], ttl: Duration) -> Result<()> {
        if ttl.as_millis() == 0 {
            return Err(Error::other("the time to live must be at least 1 ms"));
        }
        self.insert(
            key,
            Entry { value: value.into(), deadline: with(|state| state.now.checked_add(ttl)) },
        )
    }

    pub(crate) fn delete(&self, key: &str) -> Result<()> {
        self.entries(|entries| drop(entries.remove(key)))
    }

    pub(crate) fn exists(&self, key: &str) -> Result<bool> {
        self.entries(|entries| entries.contains_key(key))
    }

    pub(crate) fn keys(&self) -> Result<Vec<String>> {
        self.entries(|entries| entries.keys().cloned().collect())
    }

    pub(crate) fn increment(&self, key: &str, delta: i64) -> Result<i64> {
        let digits = self.get(key)?.unwrap_or_else(|| "0".into());
        let count = String::from_utf8_lossy(&digits).parse::<i64>().ok();
        let sum = count.and_then(|count| count.checked_add(delta));
        let sum = sum.ok_or_else(|| {
            Error::other(format!("`{key}` is not a number, or the sum overflows"))
        })?;
        self.replace(key, sum.to_string().as_bytes())?;
        Ok(sum)
    }

    pub(crate) fn cas<'a>(&'a self, key: &'a str) -> Result<Cas<'a>> {
        Ok(Cas { bucket: self, key, seen: self.get(key)? })
    }

    fn insert(&self, key: &str, entry: Entry) -> Result<()> {
        self.entries(|entries| drop(entries.insert(key.into(), entry)))
    }

    /// Writes a value, and keeps the key's expiry.
    fn replace(&self, key: &str, value: &[u8]) -> Result<()> {
        self.entries(|entries| entries.entry(key.into()).or_default().value = value.into())
    }

    fn entries<T>(&self, work: impl FnOnce(&mut Entries) -> T) -> Result<T> {
        reach(Service::KeyValue)?;
        with(|state| {
            let entries = state.buckets.entry(self.0.clone()).or_default();
            entries.retain(|_, entry| entry.deadline.is_none_or(|deadline| deadline > state.now));
            Ok(work(entries))
        })
    }
}

pub(crate) struct Cas<'a> {
    bucket: &'a Bucket,
    key: &'a str,
    seen: Option<Vec<u8>>,
}

impl Cas<'_> {
    pub(crate) fn current(&self) -> Result<Option<Vec<u8>>> {
        Ok(self.seen.clone())
    }

    pub(crate) fn swap(self, value: &[u8]) -> Result<bool> {
        if self.bucket.get(self.key)? != self.seen {
            return Ok(false);
        }
        self.bucket.replace(self.key, value).map(|()| true)
    }
}
