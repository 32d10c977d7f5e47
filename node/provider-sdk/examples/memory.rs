//! An in-memory key-value store. Its data is lost when the process exits.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Mutex, MutexGuard, PoisonError};

use wattle_provider::{KeyValue, KeysOfAll, Page, serve};

/// The number of keys in a page.
const PAGE: usize = 1000;

#[derive(Default)]
struct Memory(Mutex<Entries>);

/// Each entry has a unique number, so a listing's cursor stays valid when entries are deleted.
#[derive(Default)]
struct Entries {
    last: u64,
    numbers: BTreeMap<(String, String), u64>,
    entries: BTreeMap<u64, Entry>,
}

struct Entry {
    bucket: String,
    key: String,
    value: Vec<u8>,
}

impl Memory {
    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entries {
    fn get(&self, bucket: &str, key: &str) -> Option<&Vec<u8>> {
        let number = self.numbers.get(&(bucket.to_owned(), key.to_owned()))?;
        self.entries.get(number).map(|entry| &entry.value)
    }

    fn set(&mut self, bucket: &str, key: &str, value: &[u8]) {
        let (bucket, key, value) = (bucket.to_owned(), key.to_owned(), value.to_vec());
        let number = self.numbers.entry((bucket.clone(), key.clone())).or_insert_with(|| {
            self.last += 1;
            self.last
        });
        self.entries.insert(*number, Entry { bucket, key, value });
    }

    /// The entries after `cursor`.
    fn after(&self, cursor: u64) -> impl Iterator<Item = (u64, &Entry)> {
        let behind = (Bound::Excluded(cursor), Bound::Unbounded);
        self.entries.range(behind).map(|(number, entry)| (*number, entry))
    }
}

impl KeyValue for Memory {
    fn get(&self, bucket: &str, key: &str) -> Result<Option<Vec<u8>>, String> {
        Ok(self.entries().get(bucket, key).cloned())
    }

    fn set(&self, bucket: &str, key: &str, value: &[u8]) -> Result<(), String> {
        self.entries().set(bucket, key, value);
        Ok(())
    }

    fn delete(&self, bucket: &str, key: &str) -> Result<(), String> {
        let mut entries = self.entries();
        if let Some(number) = entries.numbers.remove(&(bucket.to_owned(), key.to_owned())) {
            entries.entries.remove(&number);
        }
        Ok(())
    }

    fn increment(&self, bucket: &str, key: &str, delta: u64) -> Result<u64, String> {
        let mut entries = self.entries();
        let number = match entries.get(bucket, key) {
            None => 0,
            Some(value) => str::from_utf8(value)
                .ok()
                .and_then(|text| text.parse::<u64>().ok())
                .ok_or_else(|| format!("the value of `{key}` is not a number"))?,
        };
        let sum = number.checked_add(delta).ok_or("the number would be too large")?;
        entries.set(bucket, key, sum.to_string().as_bytes());
        Ok(sum)
    }

    fn list_keys(&self, bucket: &str, cursor: Option<u64>) -> Result<Page, String> {
        let entries = self.entries();
        let found = entries.after(cursor.unwrap_or(0)).filter(|(_, entry)| entry.bucket == bucket);
        let (numbers, keys): (Vec<u64>, Vec<String>) =
            found.take(PAGE).map(|(number, entry)| (number, entry.key.clone())).unzip();
        let cursor = numbers.last().copied().filter(|_| numbers.len() == PAGE);
        Ok(Page { keys, cursor })
    }

    fn all_keys(&self, next: Option<&str>) -> Result<KeysOfAll, String> {
        let after = next.map_or(Ok(0), str::parse::<u64>).map_err(|error| error.to_string())?;
        let entries = self.entries();
        let found = entries.after(after).take(PAGE);
        let (numbers, keys): (Vec<u64>, Vec<(String, String)>) = found
            .map(|(number, entry)| (number, (entry.bucket.clone(), entry.key.clone())))
            .unzip();
        let next = numbers.last().filter(|_| numbers.len() == PAGE).map(u64::to_string);
        Ok(KeysOfAll { keys, next })
    }
}

fn main() -> std::io::Result<()> {
    serve(|_| Ok(Memory::default()))
}
