//! The cache of one instance. It holds values, and also the absence of a value.

use std::cell::RefCell;
use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::bindings::wasi::config::store as config;

/// Maximum number of entries. One more clears the cache.
const MAX_ENTRIES: usize = 1000;

/// Maximum size of a cached value, in bytes.
const MAX_VALUE: usize = 4096;

const DEFAULT_MAX_AGE: Duration = Duration::from_millis(200);

struct Entry {
    value: Option<Vec<u8>>,
    since: Instant,
}

thread_local! {
    /// Entries by bucket and key.
    static ENTRIES: RefCell<HashMap<(String, String), Entry>> = RefCell::default();
    static MAX_AGE: Duration = max_age();
}

fn max_age() -> Duration {
    let text = config::get("max-age").ok().flatten();
    text.and_then(|text| text.parse().ok()).map_or(DEFAULT_MAX_AGE, Duration::from_millis)
}

fn place(bucket: &str, key: &str) -> (String, String) {
    (bucket.to_owned(), key.to_owned())
}

/// Returns the cached result for `key`, or `None` on a cache miss.
pub(crate) fn get(bucket: &str, key: &str) -> Option<Option<Vec<u8>>> {
    ENTRIES.with_borrow(|entries| {
        let entry = entries.get(&place(bucket, key))?;
        (entry.since.elapsed() < MAX_AGE.with(|age| *age)).then(|| entry.value.clone())
    })
}

pub(crate) fn put(bucket: &str, key: &str, value: Option<&[u8]>) {
    if value.is_some_and(|value| value.len() > MAX_VALUE) {
        return forget(bucket, key);
    }
    ENTRIES.with_borrow_mut(|entries| {
        if entries.len() >= MAX_ENTRIES {
            entries.clear();
        }
        let entry = Entry { value: value.map(<[u8]>::to_vec), since: Instant::now() };
        entries.insert(place(bucket, key), entry);
    });
}

pub(crate) fn forget(bucket: &str, key: &str) {
    ENTRIES.with_borrow_mut(|entries| entries.remove(&place(bucket, key)));
}
