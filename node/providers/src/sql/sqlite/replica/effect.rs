//! The effect of one transaction, or one piece of a copy: changed byte ranges of the pages of a database.
//!
//! ```text
//! effect = version:u8 length:u8 database size:u32 change*
//! change = page:u32 checksum:u64 length:u16 range*
//! range  = offset:u16 length:u16 bytes
//! ```
//!
//! Numbers are big-endian, and pages count from 0. The fuzz target includes this file, which therefore needs only `bytes`.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _, Bytes};

/// The content of a page.
pub(super) type Page = [u8; 4096];

const VERSION: u8 = 1;

/// Pages are compared in words of this many bytes. It is more than the head of a range, so ranges never outgrow a page.
const WORD_BYTES: usize = 16;

/// The size of the database's header. A change of the first page has all of it, since a backup rewrites parts of it.
const HEADER_BYTES: usize = 100;

/// A decoded effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Effect {
    pub(super) database: String,
    /// The number of pages afterwards. New pages consist of zeros before their change.
    pub(super) size: u32,
    /// In the order of their pages, which are all below `size`.
    pub(super) changes: Vec<Change>,
}

/// The change of one page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) number: u32,
    /// The checksum of the whole page afterwards, so that a change never hides damage beside its ranges.
    pub(super) checksum: u64,
    ranges: Bytes,
}

/// Encodes an effect.
pub(super) struct Encoder(Vec<u8>);

impl Effect {
    /// `None` if the bytes are malformed. The changes share their memory.
    pub(super) fn decode(mut bytes: Bytes) -> Option<Self> {
        let take =
            |bytes: &mut Bytes, length| (length <= bytes.len()).then(|| bytes.split_to(length));
        bytes.try_get_u8().ok().filter(|version| *version == VERSION)?;
        let length = bytes.try_get_u8().ok()?;
        let database = String::from_utf8(take(&mut bytes, length.into())?.into()).ok()?;
        let (size, mut changes, mut next) = (bytes.try_get_u32().ok()?, Vec::new(), 0);
        while !bytes.is_empty() {
            let number = bytes.try_get_u32().ok().filter(|number| (next..size).contains(number))?;
            let (checksum, length) = (bytes.try_get_u64().ok()?, bytes.try_get_u16().ok()?);
            let change = Change { number, checksum, ranges: take(&mut bytes, length.into())? };
            change.each_range(|_, _| Some(()))?;
            changes.push(change);
            next = number + 1;
        }
        Some(Self { database, size, changes })
    }

    /// Applies this effect to the page `number`.
    pub(super) fn patch(&self, number: u32, page: &mut Page) {
        let found = self.changes.binary_search_by_key(&number, |change| change.number);
        match found.ok().and_then(|at| self.changes.get(at)) {
            Some(change) => change.patch(page),
            None if number >= self.size => page.fill(0),
            None => {}
        }
    }
}

impl Change {
    /// Whether it is one range that replaces the page.
    pub(super) fn is_whole(&self) -> bool {
        self.ranges.starts_with(&(size_of::<Page>() as u32).to_be_bytes())
    }

    pub(super) fn patch(&self, page: &mut Page) {
        self.each_range(|range, bytes| page.get_mut(range).map(|part| part.copy_from_slice(bytes)));
    }

    /// `None` at the first range that is malformed.
    fn each_range(&self, mut visit: impl FnMut(Range<usize>, &[u8]) -> Option<()>) -> Option<()> {
        let mut rest = &*self.ranges;
        while !rest.is_empty() {
            let offset = usize::from(rest.try_get_u16().ok()?);
            let length = usize::from(rest.try_get_u16().ok()?);
            let bytes;
            (bytes, rest) = rest.split_at_checked(length)?;
            (offset + length <= size_of::<Page>()).then_some(())?;
            visit(offset..offset + length, bytes)?;
        }
        Some(())
    }
}

impl Encoder {
    /// The most bytes that one change takes.
    pub(super) const MAX_CHANGE_BYTES: usize = 14 + 4 + size_of::<Page>();

    /// Begins an effect on `database`, whose name is valid.
    pub(super) fn new(database: &str, size: u32) -> Self {
        let mut bytes = vec![VERSION, database.len() as u8];
        bytes.put_slice(database.as_bytes());
        bytes.put_u32(size);
        Self(bytes)
    }

    /// Adds the difference between `old` and `new`, if there is one; without `old`, the whole page.
    pub(super) fn add(&mut self, number: u32, old: Option<&Page>, new: &Page, checksum: u64) {
        let ranges = match old {
            Some(old) if old == new => return,
            Some(old) => changed_ranges(old, new, if number == 0 { HEADER_BYTES } else { 0 }),
            None => std::iter::once(0..new.len()).collect(),
        };
        self.0.put_u32(number);
        self.0.put_u64(checksum);
        self.0.put_u16(ranges.iter().map(|range| 4 + range.len() as u16).sum());
        for range in ranges {
            self.0.put_u16(range.start as u16);
            self.0.put_u16(range.len() as u16);
            self.0.put_slice(new.get(range).unwrap_or_default());
        }
    }

    /// The size of the effect so far.
    pub(super) fn bytes(&self) -> usize {
        self.0.len()
    }

    pub(super) fn finish(self) -> Bytes {
        self.0.into()
    }
}

/// The ranges in which two pages differ, where the first `head` bytes count as different.
fn changed_ranges(old: &Page, new: &Page, head: usize) -> Vec<Range<usize>> {
    let mut ranges: Vec<Range<usize>> = Vec::new();
    let words = old.as_chunks::<WORD_BYTES>().0.iter().zip(new.as_chunks::<WORD_BYTES>().0);
    for ((old, new), at) in words.zip((0..).step_by(WORD_BYTES)) {
        if old != new || at < head {
            match ranges.last_mut() {
                Some(last) if last.end == at => last.end += WORD_BYTES,
                _ => ranges.push(at..at + WORD_BYTES),
            }
        }
    }

    // The equal bytes at the ends belong to neighbouring rows, and hardly compress.
    let differs = |at: &usize| *at < head || old.get(*at) != new.get(*at);
    for range in &mut ranges {
        range.start = range.clone().find(differs).unwrap_or(range.start);
        range.end = range.clone().rfind(differs).map_or(range.end, |last| last + 1);
    }
    ranges
}
