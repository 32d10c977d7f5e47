//! Lists the keys of one bucket, or of all. A key's prefix names its bucket.

use percent_encoding::percent_decode;
use redis::cmd;
use wattle_contracts::provider::{KeyValueReply, KeyValueRequest};

use super::client::Access;
use super::connection::Connection;
use super::failure::Failure;
use super::{KeyPage, Redis};
use crate::keyvalue::UnnamableKey;

/// The number of keys that one `SCAN` examines. It may return a few more, and a page must not exceed `MAX_KEYS`.
const KEYS_PER_SCAN: usize = KeyValueRequest::MAX_KEYS / 2;
/// An empty page is returned after this many `SCAN`s, so that one call does not traverse a whole database.
const MAX_SCANS: usize = 200;

impl Redis {
    /// A page of the keys of `bucket`.
    pub(super) async fn list(
        &self,
        connection: &Connection,
        bucket: &str,
        cursor: Option<u64>,
    ) -> Result<KeyValueReply, Failure> {
        let prefix = self.prefix(bucket);
        let cursor = self.cursors.verify(connection.instance, cursor.unwrap_or(0))?;
        let (keys, next) = self.scan(connection, &prefix, cursor).await?;
        let keys = keys.iter().filter_map(|key| key.strip_prefix(prefix.as_bytes()));
        let keys = keys.map(|key| key_text(bucket, key));
        Ok(KeyValueReply::Keys(keys.collect::<Result<_, _>>()?, next))
    }

    /// A page of the keys of all buckets.
    pub(super) async fn all_keys(&self, from: Option<&str>) -> Result<KeyPage, Failure> {
        let cursor = from.map(str::parse).transpose().map_err(|_| Failure::StaleCursor)?;
        let (start, end) = self.around_bucket()?;
        let scan = self.client.run(Access::Read, |connection| async move {
            let cursor = self.cursors.verify_own(connection.instance, cursor.unwrap_or(0))?;
            self.scan(&connection, start, cursor).await
        });
        let (found, next) = scan.await?;
        let mut keys = Vec::with_capacity(found.len());
        for (bucket, key) in found.iter().filter_map(|key| self.split(key, start, end)) {
            let key = key_text(&bucket, key)?;
            keys.push((bucket, key));
        }
        Ok(KeyPage { keys, next: next.map(|next| next.to_string()) })
    }

    /// Some of the keys that begin with `start`, and the cursor of the next ones.
    async fn scan(
        &self,
        connection: &Connection,
        start: &str,
        mut cursor: u64,
    ) -> Result<(Vec<Vec<u8>>, Option<u64>), Failure> {
        let pattern = format!("{}*", escaped(start));
        let mut keys = Vec::new();
        for _ in 0..MAX_SCANS {
            let mut scan = cmd("SCAN");
            scan.arg(cursor).arg("MATCH").arg(&pattern).arg("COUNT").arg(KEYS_PER_SCAN);
            (cursor, keys) = connection.query::<(u64, Vec<Vec<u8>>)>(&scan).await?;
            if cursor == 0 || !keys.is_empty() {
                break;
            }
        }
        Ok((keys, self.cursors.issue(connection.instance, cursor)))
    }

    /// The text before a bucket's name, and the first character after it.
    fn around_bucket(&self) -> Result<(&str, u8), Failure> {
        let around = self.prefix.first_chunk();
        let around = around.and_then(|[start, end]| Some((start.as_str(), end.bytes().next()?)));
        // A character that may be in a bucket's name does not end it.
        let around = around.filter(|(_, end)| !is_in_name(*end));
        around.ok_or_else(|| Failure::AmbiguousPrefix(self.prefix.join("{bucket}")))
    }

    /// Splits a key of the server into bucket and key. `None` if it is in no bucket, and so not in this store.
    fn split<'a>(&self, key: &'a [u8], start: &str, end: u8) -> Option<(String, &'a [u8])> {
        let bucket = key.strip_prefix(start.as_bytes())?.split(|byte| *byte == end).next()?;
        let bucket = percent_decode(bucket).decode_utf8().ok()?.into_owned();
        let key = key.strip_prefix(self.prefix(&bucket).as_bytes())?;
        Some((bucket, key))
    }
}

/// A key of `bucket` as components name it.
fn key_text(bucket: &str, key: &[u8]) -> Result<String, UnnamableKey> {
    str::from_utf8(key).map(str::to_owned).map_err(|_| UnnamableKey::new(bucket, key))
}

/// Escapes `text` for use in a pattern.
fn escaped(text: &str) -> String {
    let special = |c: char| matches!(c, '*' | '?' | '[' | ']' | '\\' | '^');
    text.chars().flat_map(|c| special(c).then_some('\\').into_iter().chain([c])).collect()
}

/// Whether `byte` may be in the encoded name of a bucket.
fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.%".contains(&byte)
}

#[cfg(test)]
mod tests {
    use wattle_node_providers::backends::Settings;

    use super::*;
    use crate::keyvalue::redis::PREFIX;

    fn redis(prefix: &str) -> Redis {
        let setting = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let url = setting("url", "redis://cache.example");
        let settings = Settings::from([url, setting(PREFIX, prefix)]);
        Redis::open(&"shop/carts".parse().unwrap(), &settings, &settings).unwrap()
    }

    #[test]
    fn a_prefix_is_not_treated_as_a_pattern() {
        assert_eq!(escaped("a*[b]?"), "a\\*\\[b\\]\\?");
    }

    #[tokio::test]
    async fn a_key_is_read_as_it_was_written_whatever_its_bucket_is_called() {
        for prefix in [
            "{app}/{provider}/{bucket}/",
            "{bucket}:",
            "v2:{bucket}:{app}:",
            "{bucket}/{bucket}/",
            "{bucket}→",
        ] {
            let redis = redis(prefix);
            let (start, end) = redis.around_bucket().unwrap();
            for (bucket, key) in
                [("a", "b"), ("a/b:c", "/"), ("é%2F", ""), ("", "a/b"), ("{bucket}", ":")]
            {
                let written = format!("{}{key}", redis.prefix(bucket));
                let read = redis.split(written.as_bytes(), start, end);
                assert_eq!(read, Some((bucket.into(), key.as_bytes())), "{prefix}: {written}");
            }
            // A key of another program.
            assert_eq!(redis.split(b"a b/c d:e", start, end), None, "{prefix}");
        }
    }

    #[tokio::test]
    async fn a_missing_bucket_separator_is_reported_with_the_setting_to_use() {
        for prefix in ["", "all:", "{bucket}", "{bucket}x:", "{bucket}{bucket}/"] {
            let why = redis(prefix).around_bucket().unwrap_err().to_string();
            assert!(why.contains("the setting `prefix`"), "{prefix}: {why}");
        }
    }
}
