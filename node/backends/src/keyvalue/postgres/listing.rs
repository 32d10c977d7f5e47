//! The pages of a listing.
//!
//! Keys are listed in the order of their hashes, and the cursor is the start of the next hash. So a listing needs no
//! state on any node, and concurrent writes and deletions don't move the other keys.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use wattle_contracts::provider::KeyValueRequest;

use super::KeyPage;
use crate::postgres::failure::Failure;

/// A key's hash, and the key unless it is too long.
pub(super) type Hashed<'a> = (&'a [u8], Option<&'a [u8]>);

/// The least hash on the page that `cursor` begins.
pub(crate) fn first(cursor: Option<u64>) -> [u8; 8] {
    cursor.unwrap_or(0).to_be_bytes()
}

/// One page of the rows that were found from its first hash on, and the start of the next one.
pub(super) fn page(found: &[Hashed<'_>]) -> Result<(Vec<String>, Option<u64>), Failure> {
    let next = found.get(KeyValueRequest::MAX_KEYS).map(|(hash, _)| beginning(hash));
    let here = found.iter().filter(|(hash, _)| next.is_none_or(|next| beginning(hash) < next));
    let mut keys = here.map(|(hash, key)| name(hash, *key)).collect::<Result<Vec<_>, _>>()?;
    // A bucket that fits on one page is listed as the embedded store lists it.
    keys.sort_unstable();
    Ok((keys, next))
}

/// Fails on a key or bucket of another program that no component can name. Skipping it would leave a copy incomplete.
fn name(hash: &[u8], bytes: Option<&[u8]>) -> Result<String, Failure> {
    let text = bytes.and_then(|bytes| str::from_utf8(bytes).ok());
    text.map(str::to_owned).ok_or_else(|| {
        let digest: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
        Failure::Refused(format!(
            "the keys can't be listed: the row with digest = '\\x{digest}' has a key or bucket that is not UTF-8, or a \
             key of more than {} bytes; change or delete that row",
            KeyValueRequest::MAX_KEY
        ))
    })
}

/// The last row of a page of all buckets.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PageCursor {
    pub(super) bucket: Vec<u8>,
    pub(crate) hash: Vec<u8>,
}

impl PageCursor {
    /// Parses the output of [`PageCursor::write`].
    pub(crate) fn read(text: &str) -> Option<Self> {
        let (bucket, hash) = text.split_once('.')?;
        Some(Self { bucket: BASE64.decode(bucket).ok()?, hash: BASE64.decode(hash).ok()? })
    }

    fn write(&self) -> String {
        format!("{}.{}", BASE64.encode(&self.bucket), BASE64.encode(&self.hash))
    }
}

/// A page of all buckets, from the rows that follow the previous page. Each row has its bucket first.
pub(super) fn page_of_all(found: &[(&[u8], Hashed<'_>)]) -> Result<KeyPage, Failure> {
    let last = found.last().filter(|_| found.len() == KeyValueRequest::MAX_KEYS);
    let last =
        last.map(|(bucket, (hash, _))| PageCursor { bucket: bucket.to_vec(), hash: hash.to_vec() });
    let keys = found
        .iter()
        .map(|(bucket, (hash, key))| Ok((name(hash, Some(bucket))?, name(hash, *key)?)));
    Ok(KeyPage { keys: keys.collect::<Result<_, Failure>>()?, next: last.map(|last| last.write()) })
}

fn beginning(hash: &[u8]) -> u64 {
    hash.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page_of(hashes: impl Iterator<Item = u64>) -> (Vec<String>, Option<u64>) {
        let row =
            |hash: u64| ([hash.to_be_bytes(), [7; 8]].concat(), format!("{:04}", 9_999 - hash));
        let rows: Vec<_> = hashes.map(row).collect();
        let found: Vec<_> =
            rows.iter().map(|(hash, key)| (&**hash, Some(key.as_bytes()))).collect();
        page(&found).unwrap()
    }

    #[test]
    fn a_listing_of_all_buckets_resumes_after_its_last_row() {
        let hashes: Vec<_> = (0..1_000_u16).map(u16::to_be_bytes).collect();
        let rows: Vec<_> =
            hashes.iter().map(|hash| (&b"b"[..], (&hash[..], Some(&b"a"[..])))).collect();
        let page = page_of_all(&rows).unwrap();
        let last = PageCursor { bucket: b"b".to_vec(), hash: 999_u16.to_be_bytes().to_vec() };
        assert_eq!((PageCursor::read(&page.next.unwrap()), page.keys.len()), (Some(last), 1_000));
        assert_eq!(page_of_all(&rows[..999]).unwrap().next, None);
        assert!(PageCursor::read("7").is_none() && PageCursor::read("!.!").is_none());
    }

    #[test]
    fn a_page_ends_where_the_next_one_begins() {
        let (keys, next) = page_of(1..=1_000);
        assert_eq!((keys.len(), next), (1_000, None));
        assert!(keys.is_sorted());
        let (keys, next) = page_of(1..=1_001);
        assert_eq!((keys.len(), next), (1_000, Some(1_001)));
        assert_eq!(first(next), 1_001_u64.to_be_bytes());
        assert_eq!(first(None), [0; 8]);
        // Two hashes with the same prefix are on one page.
        let (keys, next) = page_of((1..=1_000).chain([1_000]));
        assert_eq!((keys.len(), next), (999, Some(1_000)));
    }
}
