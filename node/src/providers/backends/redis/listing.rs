//! Listing keys: those of a bucket, and those of all. Which bucket a key is of, its prefix says.

use percent_encoding::percent_decode_str;
use redis::{RedisError, cmd};
use wattle_contracts::provider::{KeyValueReply, KeyValueRequest};

use super::{Failure, KeyPage, PREFIX, Redis};

/// Redis looks at about so many keys for one part of a listing, and may return some more: a page has no more than an
/// operation may name.
const KEYS_PER_SCAN: usize = KeyValueRequest::MAX_KEYS / 2;
/// A page without any key is told after so many parts, so that one call does not go through a whole database.
const MAX_PARTS: usize = 200;

/// What stands for the bucket in the prefix.
const BUCKET: &str = "{bucket}";

impl Redis {
    /// A page of a bucket's keys.
    pub(super) async fn list(
        &self,
        prefix: &str,
        cursor: Option<u64>,
    ) -> Result<KeyValueReply, Failure> {
        let name = |key: &str| key.strip_prefix(prefix).map(str::to_owned);
        let (keys, next) = self.scan(prefix, cursor, name).await?;
        Ok(KeyValueReply::Keys(keys, next))
    }

    /// Some of the keys that begin with `start`, as `read` takes them, and where to go on.
    async fn scan<T>(
        &self,
        start: &str,
        cursor: Option<u64>,
        read: impl Fn(&str) -> Option<T>,
    ) -> Result<(Vec<T>, Option<u64>), RedisError> {
        let pattern = format!("{}*", escaped(start));
        let mut cursor = cursor.unwrap_or(0);
        let mut keys = Vec::new();
        for _ in 0..MAX_PARTS {
            let mut scan = cmd("SCAN");
            scan.arg(cursor).arg("MATCH").arg(&pattern).arg("COUNT").arg(KEYS_PER_SCAN);
            let (next, found): (u64, Vec<Vec<u8>>) = self.ask(&scan).await?;
            // What is no text, no component can name.
            let found = found.into_iter().filter_map(|key| String::from_utf8(key).ok());
            keys.extend(found.filter_map(|key| read(&key)));
            cursor = next;
            if cursor == 0 || !keys.is_empty() {
                break;
            }
        }
        Ok((keys, Some(cursor).filter(|cursor| *cursor != 0)))
    }

    /// Some keys, from where an earlier page ended.
    pub(super) async fn all_keys(&self, from: Option<&str>) -> Result<KeyPage, Failure> {
        let cursor = from.map(str::parse::<u64>).transpose();
        let cursor =
            cursor.map_err(|_| Failure::Told("a listing can't go on: begin it again".into()))?;
        let (start, end) = self.around_bucket().map_err(Failure::Told)?;
        let (keys, next) = self.scan(start, cursor, |key| self.named(key, start, end)).await?;
        Ok(KeyPage { keys, next: next.map(|next| next.to_string()) })
    }

    /// What stands before a bucket's name, and the first character behind it.
    fn around_bucket(&self) -> Result<(&str, char), String> {
        let around = self.prefix.first_chunk();
        let around = around.and_then(|[start, end]| Some((start.as_str(), end.chars().next()?)));
        // A character that may be in a bucket's name does not end it.
        let around = around.filter(|(_, end)| !is_in_name(*end));
        around.ok_or_else(|| {
            format!(
                "its buckets can't be told apart: the setting `{PREFIX}`, `{}`, has no `{BUCKET}` with a sign such as `/` \
                 behind it",
                self.prefix.join(BUCKET)
            )
        })
    }

    /// The bucket and the key that stand there as `key`, if a component can have written it.
    fn named(&self, key: &str, start: &str, end: char) -> Option<(String, String)> {
        let (bucket, _) = key.strip_prefix(start)?.split_once(end)?;
        let bucket = percent_decode_str(bucket).decode_utf8().ok()?.into_owned();
        let name = key.strip_prefix(&self.prefix(&bucket))?.to_owned();
        Some((bucket, name))
    }
}

/// A text as a pattern that matches it alone.
fn escaped(text: &str) -> String {
    let special = |c: char| matches!(c, '*' | '?' | '[' | ']' | '\\' | '^');
    text.chars().flat_map(|c| special(c).then_some('\\').into_iter().chain([c])).collect()
}

/// Whether it may stand in the name of a bucket as the prefix has it.
fn is_in_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || "-_.%".contains(character)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::providers::backends::Settings;

    fn redis(prefix: &str) -> Redis {
        let setting = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let url = setting("url", "redis://cache.example");
        let settings = Settings::from([url, setting(PREFIX, prefix)]);
        Redis::open(&"shop/carts".parse().unwrap(), &settings).unwrap()
    }

    #[test]
    fn a_prefix_is_no_pattern() {
        assert_eq!(escaped("a*[b]?"), "a\\*\\[b\\]\\?");
    }

    #[tokio::test]
    async fn a_key_is_read_as_it_was_written_whatever_its_bucket_is_called() {
        for prefix in
            ["{app}/{provider}/{bucket}/", "{bucket}:", "v2:{bucket}:{app}:", "{bucket}/{bucket}/"]
        {
            let redis = redis(prefix);
            let (start, end) = redis.around_bucket().unwrap();
            for (bucket, key) in
                [("a", "b"), ("a/b:c", "/"), ("é%2F", ""), ("", "a/b"), ("{bucket}", ":")]
            {
                let written = format!("{}{key}", redis.prefix(bucket));
                let read = redis.named(&written, start, end);
                assert_eq!(read, Some((bucket.into(), key.into())), "{prefix}: {written}");
            }
            // Of another program.
            assert_eq!(redis.named("a b/c d:e", start, end), None, "{prefix}");
        }
    }

    #[tokio::test]
    async fn where_nothing_ends_a_buckets_name_the_operator_is_told_what_to_set() {
        for prefix in ["", "all:", "{bucket}", "{bucket}x:", "{bucket}{bucket}/"] {
            let why = redis(prefix).around_bucket().unwrap_err();
            assert!(why.contains("the setting `prefix`"), "{prefix}: {why}");
        }
    }
}
