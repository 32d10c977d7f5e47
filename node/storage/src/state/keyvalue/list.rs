//! Listing the keys of a bucket, or of a whole store, page by page.

use std::collections::VecDeque;
use std::ops::Bound;

use anyhow::{Result, bail};
use parking_lot::Mutex;
use wattle_contracts::provider::{KeyValueReply, KeyValueRequest};

use super::guard::KeyOf;
use super::rows::RowReader;
use super::transfer::following;
use super::{KeyValueTables, StoreReadError};

/// Maximum total size of the keys in one page, in bytes. A response must fit into one payload between nodes.
const PAGE_BYTES: usize = 256 * 1024;
/// Maximum total size of the values of one page, in bytes. They are read from disk along with their keys.
const MAX_PAGE_BYTES: usize = 64 * 1024 * 1024;
/// Maximum number of keys that are skipped to resolve an unknown cursor.
const MAX_WALK: u64 = 100_000;
/// Maximum number of remembered listings, across all stores. The oldest are evicted.
const MAX_CURSORS: usize = 1024;

/// The resume points of listings. A cursor is the number of keys already returned, and skipping that many for each
/// page would get slower as a listing advances.
#[derive(Default)]
pub(super) struct Marks(Mutex<VecDeque<Mark>>);

/// The key after which a page begins.
struct Mark {
    store: String,
    bucket: String,
    cursor: u64,
    key: String,
}

impl Mark {
    fn is_of(&self, store: &str, bucket: &str, cursor: u64) -> bool {
        self.cursor == cursor && self.bucket == bucket && self.store == store
    }
}

impl Marks {
    fn find(&self, store: &str, bucket: &str, cursor: u64) -> Option<String> {
        let marks = self.0.lock();
        let mark = marks.iter().rev().find(|mark| mark.is_of(store, bucket, cursor));
        mark.map(|mark| mark.key.clone())
    }

    /// Of two listings with the same cursor, the later one wins: they see the same bucket.
    fn put(&self, store: &str, bucket: &str, cursor: u64, key: &str) {
        let mut marks = self.0.lock();
        marks.retain(|mark| !mark.is_of(store, bucket, cursor));
        if marks.len() >= MAX_CURSORS {
            marks.pop_front();
        }
        let (store, bucket, key) = (store.into(), bucket.into(), key.into());
        marks.push_back(Mark { store, bucket, cursor, key });
    }
}

impl KeyValueTables {
    /// The cursor is the number of keys already given: exact while the bucket does not change,
    /// which is all that the contract promises.
    pub(super) fn list(
        &self,
        store: &str,
        bucket: &str,
        cursor: Option<u64>,
    ) -> Result<KeyValueReply> {
        let nothing = KeyValueReply::Keys(Vec::new(), None);
        let Some(rows) = RowReader::open(self, store)? else { return Ok(nothing) };
        let given = cursor.unwrap_or(0);
        let mark = self.marks.find(store, bucket, given);
        let (from, mut skip) = match &mark {
            Some(key) => (Bound::Excluded((store, bucket, key.as_str())), 0),
            None => (Bound::Included((store, bucket, "")), given),
        };
        let (mut walked, mut read, mut bytes) = (0, 0, 0);
        let mut keys: Vec<String> = Vec::new();
        for entry in rows.values.range::<(&str, &str, &str)>((from, Bound::Unbounded))? {
            let (found, value) = entry?;
            let (its_store, its_bucket, key) = found.value();
            if (its_store, its_bucket) != (store, bucket) {
                break;
            }
            if rows.has_expired((store, bucket, key))? {
                continue;
            }
            if skip > 0 {
                skip -= 1;
                walked += 1;
                read += value.value().len();
                if walked >= MAX_WALK || read >= MAX_PAGE_BYTES {
                    bail!("the cursor {given} is unknown or has expired: restart the listing");
                }
                continue;
            }
            let is_full = keys.len() == KeyValueRequest::MAX_KEYS
                || bytes + key.len() > PAGE_BYTES
                || read + value.value().len() > MAX_PAGE_BYTES;
            if is_full && let Some(last) = keys.last() {
                let next = given.saturating_add(keys.len() as u64);
                self.marks.put(store, bucket, next, last);
                return Ok(KeyValueReply::Keys(keys, Some(next)));
            }
            bytes += key.len();
            read += value.value().len();
            keys.push(key.to_owned());
        }
        Ok(KeyValueReply::Keys(keys, None))
    }

    /// One page of the keys of all buckets, in order, starting after `after`. Empty after the last key.
    pub async fn keys_after(
        &self,
        store: &str,
        after: Option<KeyOf>,
    ) -> Result<Vec<KeyOf>, StoreReadError> {
        self.admit(store).await?;
        self.write_deferred(store).await?;
        let store = store.to_owned();
        self.bulk_read(move |tables| {
            let (mut keys, mut bytes, mut read) = (Vec::new(), 0, 0);
            let Some(rows) = RowReader::open(tables, &store)? else { return Ok(keys) };
            let (bucket, key) = following(after.as_ref());
            for entry in rows.values.range::<(&str, &str, &str)>((&*store, &*bucket, &*key)..)? {
                let (found, value) = entry?;
                let (of, bucket, key) = found.value();
                let is_full = keys.len() >= KeyValueRequest::MAX_KEYS
                    || bytes >= PAGE_BYTES
                    || read >= MAX_PAGE_BYTES;
                if of != store || is_full {
                    break;
                }
                if rows.has_expired((of, bucket, key))? {
                    continue;
                }
                bytes += bucket.len() + key.len();
                read += value.value().len();
                keys.push((bucket.to_owned(), key.to_owned()));
            }
            Ok(keys)
        })
        .await
        .map_err(StoreReadError::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_listings_are_remembered() {
        let marks = Marks::default();
        for cursor in 0..=MAX_CURSORS as u64 {
            marks.put("app/store", "a", cursor, &cursor.to_string());
        }
        assert_eq!(marks.find("app/store", "a", 0), None);
        assert_eq!(marks.find("app/store", "a", 1).as_deref(), Some("1"));
        marks.put("app/store", "a", 1, "again");
        assert_eq!(marks.find("app/store", "a", 1).as_deref(), Some("again"));
        assert_eq!(marks.find("app/store", "b", 1), None);
        assert_eq!(marks.find("app/other", "a", 1), None);
        assert_eq!(marks.0.lock().len(), MAX_CURSORS);
    }
}
