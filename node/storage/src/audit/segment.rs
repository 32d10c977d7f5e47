//! One file of a log, in memory.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, Result};
use wattle_contracts::audit::{Broken, Chain, Entry, Head, Header, MAX_ENTRY_BYTES};
use wattle_contracts::id::Digest;

/// The lines of one file. A damaged line counts with the number and hash that it claims.
pub(super) struct Segment {
    pub(super) header: Header,
    pub(super) lines: Vec<SegmentLine>,
    pub(super) bytes: u64,
    hashes: BTreeMap<u64, Digest>,
}

pub(super) struct SegmentLine {
    pub(super) text: String,
    /// The head after it.
    pub(super) head: Head,
    /// The time of its entry, unless it is damaged.
    pub(super) at: Option<u64>,
}

impl Segment {
    pub(super) fn new(header: Header) -> Self {
        let hashes = BTreeMap::from([(header.after.number, header.after.hash)]);
        Self { header, lines: Vec::new(), bytes: 0, hashes }
    }

    /// Reads the complete lines of a file. Returns `None` if it is gone or has no header.
    pub(super) fn read(path: &Path) -> Result<Option<Self>> {
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("can't read {}", path.display()))?,
        };
        let text = String::from_utf8_lossy(&bytes);
        let mut lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        let Some(header) = lines.next().and_then(|line| line.parse().ok()) else { return Ok(None) };
        let mut segment = Self::new(header);
        let mut chain = Chain::after(segment.end());
        for line in lines {
            let text: String = line.chars().take(MAX_ENTRY_BYTES).collect();
            let at = advance(&mut chain, &text).ok().map(|entry| entry.at);
            segment.push(SegmentLine { text, head: chain.head(), at });
        }
        Ok(Some(segment))
    }

    pub(super) fn push(&mut self, line: SegmentLine) {
        self.hashes.insert(line.head.number, line.head.hash);
        self.bytes += line.text.len() as u64 + 1;
        self.lines.push(line);
    }

    /// The number of its first entry, which names the file.
    pub(super) fn first(&self) -> u64 {
        self.header.after.number.saturating_add(1)
    }

    pub(super) fn end(&self) -> Head {
        self.lines.last().map_or(self.header.after, |line| line.head)
    }

    /// The hash of an entry in it, or of the one before its first.
    pub(super) fn hash_of(&self, number: u64) -> Option<Digest> {
        self.hashes.get(&number).copied()
    }
}

/// Advances `chain` past `line`, even if that is damaged.
pub(super) fn advance(chain: &mut Chain, line: &str) -> Result<Entry, Broken> {
    chain.follow(line).inspect_err(|_| _ = chain.skip(line))
}
