//! Listing the keys of a bucket, or of a whole store, page by page.

use std::collections::VecDeque;

use anyhow::{Result, bail};
use parking_lot::Mutex;
use wattle_contracts::provider::{KeyValueReply, KeyValueRequest};

use super::guard::KeyOf;
use super::reader::RowReader;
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
        let rows = RowReader::open(self, store)?;
        let given = cursor.unwrap_or(0);
        let (first, mut skip) = match self.marks.find(store, bucket, given) {
            Some(last) => (following(Some(&(bucket.into(), last))), 0),
            None => ((bucket.into(), String::new()), given),
        };
        let (mut walked, mut read, mut bytes) = (0, 0, 0);
        let mut keys: Vec<String> = Vec::new();
        for row in rows.rows(&first, None)? {
            let (name, found) = row?;
            if name.0 != bucket {
                break;
            }
            if rows.has_expired(&name, &found)? {
                continue;
            }
            let (_, key) = name;
            if skip > 0 {
                skip -= 1;
                walked += 1;
                read += found.bytes().len();
                if walked >= MAX_WALK || read >= MAX_PAGE_BYTES {
                    bail!("the cursor {given} is unknown or has expired: restart the listing");
                }
                continue;
            }
            let is_full = keys.len() == KeyValueRequest::MAX_KEYS
                || bytes + key.len() > PAGE_BYTES
                || read + found.bytes().len() > MAX_PAGE_BYTES;
            if is_full && let Some(last) = keys.last() {
                let next = given.saturating_add(keys.len() as u64);
                self.marks.put(store, bucket, next, last);
                return Ok(KeyValueReply::Keys(keys, Some(next)));
            }
            bytes += key.len();
            read += found.bytes().len();
            keys.push(key);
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
        let store = store.to_owned();
        self.bulk_read(move |tables| {
            let (mut keys, mut bytes, mut read) = (Vec::new(), 0, 0);
            let rows = RowReader::open(tables, &store)?;
            for row in rows.after(after.as_ref())? {
                if keys.len() >= KeyValueRequest::MAX_KEYS
                    || bytes >= PAGE_BYTES
                    || read >= MAX_PAGE_BYTES
                {
                    break;
                }
                let (key, found) = row?;
                if !rows.has_expired(&key, &found)? {
                    bytes += key.0.len() + key.1.len();
                    read += found.bytes().len();
                    keys.push(key);
                }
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
