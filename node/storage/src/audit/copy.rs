//! The copy of the log of a node at another site. Its keeper verifies each entry on arrival, and so is a witness.
//!
//! A copy has the layout of a log, in a folder that is named after the node. If the log contradicts it, the copy is set
//! aside as evidence and a new one begins, so that a restored node does not block its log.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use wattle_contracts::audit::{AuditEvent, Chain, Entry, Head, Header, MAX_ENTRY_BYTES};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::key::Signature;
use wattle_node_local::data_dir::replace_file;

use super::excerpt::Excerpt;
use super::files::{Folder, SignedHead, first_of};
use super::keep::MAX_FILE_BYTES;
use super::segment::{Segment, SegmentLine, advance};

/// Maximum number of contradicted copies of one log. Beyond it the log waits, since any of them may be the true one.
pub(super) const MAX_SET_ASIDE: usize = 8;

/// The least space that a file takes on disk, in bytes.
const BLOCK_BYTES: u64 = 4 << 10;

/// Maximum number of findings of each kind in one arrival.
const MAX_FINDINGS: usize = 10;

/// File size above which a copy that grows by line starts a new file. Each delivery rewrites the last one.
const LINE_FILE_BYTES: u64 = 256 << 10;

/// File size above which no more damaged lines are kept.
const MAX_EVIDENCE_BYTES: u64 = 2 * MAX_FILE_BYTES;

/// The copy of one node's log.
pub struct AuditCopy {
    node: NodeId,
    folder: Folder,
    /// The first entry of each file.
    files: BTreeSet<u64>,
    /// The file that is in memory, and whether it has unsaved lines.
    open: Option<Segment>,
    is_changed: bool,
    has_line: bool,
    arrival: AuditArrival,
}

/// The result of adding excerpts to a copy.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AuditArrival {
    /// The number of new entries.
    pub entries: u64,
    /// The signs that the log was changed.
    pub failures: Vec<String>,
    /// Missing entries, and the damage that the log itself records.
    pub warnings: Vec<String>,
}

impl AuditCopy {
    /// The nodes whose logs have copies in the folder `site`, even if only contradicted ones.
    pub fn nodes_in(site: &Path) -> Result<BTreeSet<NodeId>> {
        let listed = match fs::read_dir(site) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeSet::new()),
            listed => listed.with_context(|| format!("can't read {}", site.display()))?,
        };
        Ok(listed
            .filter_map(|entry| entry.ok()?.path().file_stem()?.to_str()?.parse().ok())
            .collect())
    }

    /// The folder of the copy of the log of `node`.
    pub fn folder(site: &Path, node: NodeId) -> Folder {
        Folder::of_copy(site.join(node.to_string()))
    }

    /// The existing copies of the log of `node`: the contradicted ones, and then the present one.
    pub fn folders(site: &Path, node: NodeId) -> Vec<Folder> {
        let present = Self::folder(site, node);
        let all = set_aside_places(&present).map(Folder::of_copy).chain([present.clone()]);
        all.filter(|folder| folder.path().exists()).collect()
    }

    /// Opens the copy of the log of `node`, which may be empty.
    pub fn open(site: &Path, node: NodeId) -> Result<Self> {
        let folder = Self::folder(site, node);
        let files = folder.files()?.iter().filter_map(|path| first_of(path)).collect();
        let arrival = AuditArrival::default();
        Ok(Self { node, folder, files, open: None, is_changed: false, has_line: false, arrival })
    }

    /// States whether the log also arrives over a line. The copy then grows in small steps, and may be ahead of a bundle.
    #[must_use]
    pub fn with_line(self, has_line: bool) -> Self {
        Self { has_line, ..self }
    }

    /// Its last entry.
    pub fn head(&mut self) -> Result<Option<Head>> {
        Ok(self.load(u64::MAX)?.map(|segment| segment.end()))
    }

    /// The number of entries that were added since it was opened.
    pub fn added(&self) -> u64 {
        self.arrival.entries
    }

    /// Verifies an excerpt, and adds the entries that are new.
    pub fn add(&mut self, excerpt: Excerpt) -> Result<()> {
        match excerpt {
            Excerpt::Lacks(head) => {
                let why = format!("it no longer has entry {}, which arrived earlier", head.number);
                if self.hash_of(head.number)? == Some(head.hash) {
                    self.set_aside(&why)?;
                } else if self.files.is_empty() {
                    note(&mut self.arrival.failures, why);
                }
                Ok(())
            }
            Excerpt::Entries { after, lines } => {
                if after.number == 0 && after != Chain::begin(self.node).head() {
                    note(&mut self.arrival.failures, "it starts as another node's log".into());
                }
                let mut chain = Chain::after(after);
                lines.iter().try_for_each(|line| self.add_line(&mut chain, readable(line)))
            }
            Excerpt::Signed(head, signature) => self.add_signature(head, signature),
        }
    }

    /// Saves the copy, and deletes its oldest files beyond `limit` bytes.
    pub fn finish(mut self, limit: u64) -> Result<AuditArrival> {
        self.save()?;
        let mut size = 0;
        for (newer, path) in self.folder.files()?.iter().rev().enumerate() {
            size += fs::metadata(path)?.len().max(BLOCK_BYTES);
            if size > limit && newer > 0 {
                fs::remove_file(path)?;
            }
        }
        Ok(self.arrival)
    }

    fn add_line(&mut self, chain: &mut Chain, text: String) -> Result<()> {
        let before = chain.head();
        let (entry, head) = (advance(chain, &text), chain.head());
        match &entry {
            Ok(entry) => {
                if self.hash_of(head.number)? == Some(head.hash) {
                    return Ok(());
                }
                for Head { number, hash } in [before, head] {
                    if self.hash_of(number)?.is_some_and(|held| held != hash) {
                        self.set_aside(&format!(
                            "entry {number} differs from the one that arrived earlier"
                        ))?;
                    }
                }
                self.inspect(entry, before);
            }
            Err(broken) => note(&mut self.arrival.failures, broken.to_string()),
        }
        // A damaged line is kept as evidence.
        let max_bytes = match entry {
            Err(_) => MAX_EVIDENCE_BYTES,
            Ok(_) if self.has_line => LINE_FILE_BYTES,
            Ok(_) => MAX_FILE_BYTES,
        };
        let has_room = |segment: &Segment| segment.bytes < max_bytes;
        let end = self.load(head.number.max(before.number))?.map(|one| (one.end(), has_room(one)));
        if end != Some((before, true)) {
            let last = end.map_or(0, |(end, _)| end.number);
            if entry.is_err() && (last > before.number || end == Some((before, false))) {
                return Ok(());
            }
            if last < before.number {
                let gap =
                    format!("entries {} to {} have not arrived here", last + 1, before.number);
                note(&mut self.arrival.warnings, gap);
            }
            self.save()?;
            let segment = Segment::new(Header { node: self.node, after: before });
            // A damaged line can claim any number, and must not get a file replaced that way.
            let first = segment.first();
            if self.files.contains(&first) && self.load(first)?.is_some() {
                self.set_aside(&format!("it begins again with entry {first}"))?;
            }
            self.files.insert(first);
            self.open = Some(segment);
        }
        if let Some(segment) = &mut self.open {
            segment.push(SegmentLine { text, head, at: None });
        }
        self.is_changed = true;
        self.arrival.entries += 1;
        Ok(())
    }

    /// Verifies a checkpoint, and reports the damage that an entry records.
    fn inspect(&mut self, entry: &Entry, before: Head) {
        let AuditArrival { failures, warnings, .. } = &mut self.arrival;
        let number = entry.n;
        match entry.event() {
            Some(AuditEvent::Checkpoint { signature })
                if !before.is_signed(self.node, &signature) =>
            {
                note(failures, format!("the signature in entry {number} is not the node's"));
            }
            Some(AuditEvent::Damaged { why }) => {
                note(warnings, format!("entry {number} records damage: {why}"));
            }
            _ => {}
        }
    }

    fn add_signature(&mut self, head: Head, signature: Signature) -> Result<()> {
        let (number, last) = (head.number, self.head()?.map_or(0, |last| last.number));
        let why = if !head.is_signed(self.node, &signature) {
            "the signature of its end is not the node's".into()
        } else if number > last {
            let gap = format!("entries {} to {number} have not arrived here", last + 1);
            note(&mut self.arrival.warnings, gap);
            return Ok(());
        } else if number < last {
            if self.has_line && self.hash_of(number)?.is_none_or(|held| held == head.hash) {
                return Ok(());
            }
            format!("it ends with entry {number}, but previously reached entry {last}")
        } else if self.hash_of(number)? != Some(head.hash) {
            format!("entry {number} differs from the one that its node signed")
        } else {
            self.save()?;
            return self.folder.keep_signed(&SignedHead { node: self.node, head, signature });
        };
        note(&mut self.arrival.failures, why);
        Ok(())
    }

    fn set_aside(&mut self, why: &str) -> Result<()> {
        self.save()?;
        let free = set_aside_places(&self.folder).find(|place| !place.exists());
        let to = free.with_context(|| {
            format!(
                "the log has contradicted {MAX_SET_ASIDE} copies already: at the office, move {}.contradicted-* away",
                self.folder.path().display()
            )
        })?;

        fs::rename(self.folder.path(), &to)?;
        (self.files, self.open) = (BTreeSet::new(), None);
        note(&mut self.arrival.failures, format!("{why}; the earlier copy is in {}", to.display()));
        Ok(())
    }

    fn hash_of(&mut self, number: u64) -> Result<Option<Digest>> {
        Ok(self.load(number)?.and_then(|segment| segment.hash_of(number)))
    }

    /// Loads the file that has the entry `number`, or the last one before it.
    fn load(&mut self, number: u64) -> Result<Option<&Segment>> {
        let Some(first) = self.files.range(..=number).next_back().copied() else { return Ok(None) };
        if self.open.as_ref().is_none_or(|open| open.first() != first) {
            self.save()?;
            self.open = Segment::read(&self.folder.file(first))?;
        }
        Ok(self.open.as_ref())
    }

    fn save(&mut self) -> Result<()> {
        if let Some(segment) = self.open.as_ref().filter(|_| self.is_changed) {
            let mut text = format!("{}\n", segment.header);
            text.extend(segment.lines.iter().flat_map(|line| [line.text.as_str(), "\n"]));
            self.folder.make()?;
            replace_file(&self.folder.file(segment.first()), text.as_bytes())?;
        }
        self.is_changed = false;
        Ok(())
    }
}

/// The folders for the contradicted copies of a log.
pub(super) fn set_aside_places(copy: &Folder) -> impl Iterator<Item = PathBuf> {
    (1..=MAX_SET_ASIDE).map(|number| copy.path().with_extension(format!("contradicted-{number}")))
}

/// A received line in a form that can't keep a reader from the other lines. A node's real entries stay as they are.
fn readable(line: &str) -> String {
    let kept =
        line.trim_start_matches('#').char_indices().take_while(|(at, _)| *at < MAX_ENTRY_BYTES);
    kept.map(|(_, letter)| if letter == '\n' { ' ' } else { letter }).collect()
}

fn note(findings: &mut Vec<String>, finding: String) {
    if findings.len() < MAX_FINDINGS {
        findings.push(finding);
    }
}

#[cfg(test)]
mod tests;
