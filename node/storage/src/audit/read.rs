//! Reads and verifies logs: this node's own, or an export from any node.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Read as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use wattle_contracts::audit::{
    AuditEvent, Chain, Entry, Head, Header, HeaderError, MAX_ENTRY_BYTES,
};
use wattle_contracts::id::{Digest, NodeId};

use super::copy::{MAX_SET_ASIDE, set_aside_places};
use super::files::Folder;

/// Maximum number of listed problems per log. Further ones are only counted.
const MAX_LISTED_PROBLEMS: usize = 50;

/// The result of verifying a log.
#[derive(Debug)]
pub struct AuditReport {
    /// The node that the log belongs to.
    pub node: NodeId,
    /// Its first entry.
    pub first: u64,
    /// Its last one.
    pub last: Head,
    /// The number of the node's signatures in the log. All are valid unless a problem says otherwise.
    pub checkpoints: u64,
    /// The last entry that a valid signature covers; 0 if none does.
    pub signed_through: u64,
    /// The problems that were found.
    pub problems: Vec<String>,
    /// The number of further problems that are not listed.
    pub more: u64,
    hashes: BTreeMap<u64, Digest>,
    /// Whether an entry records that the entries before the first were dropped.
    is_accounted: bool,
    /// The witnessed heads of other logs, each with the number of its entry.
    witnessed: Vec<(u64, NodeId, Head)>,
}

/// A line of a log.
pub struct AuditLine<'a> {
    /// The text of the line, as stored.
    pub line: &'a str,
    /// The entry that it is, unless it is damaged.
    pub entry: Option<&'a Entry>,
    /// The previous head in the chain.
    pub before: Head,
}

impl AuditReport {
    /// Reads the log of a node in its `folder`, and hands each entry to `each`.
    pub fn of_folder(
        folder: &Folder,
        each: impl FnMut(AuditLine<'_>) -> Result<()>,
    ) -> Result<Self> {
        // Read before the entries, since the log may grow meanwhile.
        let signed = folder.signed();
        let mut report = Self::read_all(&folder.files()?, each)
            .with_context(|| format!("there is no audit log in {}", folder.path().display()))?;
        if folder.is_copy {
            for earlier in set_aside_places(folder).filter(|place| place.exists()) {
                report.problem(format!(
                    "the log was rewritten, or its node was restored: it contradicts the earlier copy in {}; \
                     move that folder away once you know why",
                    earlier.display()
                ));
            }
            if set_aside_places(folder).all(|place| place.exists()) {
                report.problem(format!(
                    "only {MAX_SET_ASIDE} such copies are kept: if the log has started anew once more, it waits at its site"
                ));
            }
        } else {
            report.check_beginning();
        }
        match signed {
            Ok(Some(signed)) if signed.node == report.node => match signed.genuine() {
                Some(said) => report.check_signed(said),
                None => report.problem("the node's signature of the log is invalid".into()),
            },
            // A bundle's size limit may have cut the signature off.
            Ok(None) if folder.is_copy => {}
            Ok(_) => report.problem("the node's signed head of the log is missing".into()),
            Err(error) => report.problem(format!("{error:#}")),
        }
        Ok(report)
    }

    /// Reads the log that is in `files`, in this order, and hands each entry to `each`.
    pub fn of_files(
        files: &[PathBuf],
        each: impl FnMut(AuditLine<'_>) -> Result<()>,
    ) -> Result<Self> {
        let mut report = Self::read_all(files, each)?;
        report.check_beginning();
        Ok(report)
    }

    fn read_all(
        files: &[PathBuf],
        mut each: impl FnMut(AuditLine<'_>) -> Result<()>,
    ) -> Result<Self> {
        let mut reading: Option<(Self, Chain)> = None;
        for path in files {
            read(path, &mut reading, &mut each)
                .with_context(|| format!("can't read the audit log {}", path.display()))?;
        }
        let (mut report, chain) = reading.context("the log is empty")?;
        report.last = chain.head();
        Ok(report)
    }

    /// Whether the verification found no problem.
    pub fn is_good(&self) -> bool {
        self.problems.is_empty()
    }

    fn problem(&mut self, problem: String) {
        if self.problems.len() < MAX_LISTED_PROBLEMS {
            self.problems.push(problem);
        } else {
            self.more += 1;
        }
    }

    /// Checks the log against a head that its node has signed.
    fn check_signed(&mut self, said: Head) {
        let (last, number) = (self.last.number, said.number);
        if number > last {
            self.problem(format!(
                "it ends with entry {last}, but its node signed entry {number}: entries were \
                 removed from its end"
            ));
        } else if number >= self.first && self.hashes.get(&number) != Some(&said.hash) {
            self.problem(format!("entry {number} differs from the one that its node signed"));
        } else {
            self.note_signed(number);
        }
    }

    fn note_signed(&mut self, number: u64) {
        if number >= self.first {
            self.signed_through = self.signed_through.max(number);
        }
    }

    /// Checks that an entry accounts for any missing entries at the start.
    fn check_beginning(&mut self) {
        if self.first > 1 && !self.is_accounted {
            let first = self.first - 1;
            self.problem(format!(
                "entries 1 to {first} are missing, and no entry records that they were dropped \
                 (this is expected in a partial export)"
            ));
        }
    }

    fn take(&mut self, entry: &Entry, before: Head, hash: Digest) {
        self.hashes.insert(entry.n, hash);
        match entry.event() {
            Some(AuditEvent::Checkpoint { signature }) => {
                self.checkpoints += 1;
                if before.is_signed(self.node, &signature) {
                    self.note_signed(before.number);
                } else {
                    self.problem(format!("the signature in entry {} is not the node's", entry.n));
                }
            }
            Some(AuditEvent::Witnessed { node, number, hash }) => {
                self.witnessed.push((entry.n, node, Head { number, hash }));
            }
            Some(AuditEvent::Dropped { through, .. })
                if through.saturating_add(1) >= self.first =>
            {
                self.is_accounted = true;
            }
            _ => {}
        }
    }
}

/// Reads the next file of a log.
fn read(
    path: &Path,
    reading: &mut Option<(AuditReport, Chain)>,
    each: &mut impl FnMut(AuditLine<'_>) -> Result<()>,
) -> Result<()> {
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut file = BufReader::new(File::open(path)?);
    let mut line = String::new();
    loop {
        let is_whole = next_line(&mut file, &mut line)?;
        if line.is_empty() {
            return Ok(());
        }
        if line.starts_with('#') {
            let header = line.parse::<Header>()?;
            begin(header, &name, reading);
            continue;
        }
        let Some((report, chain)) = reading else {
            anyhow::bail!(HeaderError);
        };
        if !is_whole && chain.clone().follow(&line).is_err() {
            // The node is writing it just now, or was killed doing so.
            return Ok(());
        }
        let before = chain.head();
        let entry = match chain.follow(&line) {
            Ok(entry) => {
                report.take(&entry, before, chain.head().hash);
                Some(entry)
            }
            Err(broken) => {
                report.problem(format!("{name}: {broken}"));
                chain.skip(&line);
                None
            }
        };
        each(AuditLine { line: &line, entry: entry.as_ref(), before })?;
    }
}

/// Handles a file header: it starts the log, or must continue the previous file.
fn begin(header: Header, name: &str, reading: &mut Option<(AuditReport, Chain)>) {
    let Header { node, after } = header;
    let Some((report, chain)) = reading else {
        let mut report = AuditReport {
            node,
            first: after.number.saturating_add(1),
            last: after,
            checkpoints: 0,
            signed_through: 0,
            problems: Vec::new(),
            more: 0,
            hashes: BTreeMap::new(),
            is_accounted: false,
            witnessed: Vec::new(),
        };
        if after.number == 0 && after != Chain::begin(node).head() {
            report.problem(format!("{name}: its header is not the start of a log of {node}"));
        }
        *reading = Some((report, Chain::after(after)));
        return;
    };
    if report.node != node {
        report.problem(format!("{name}: it belongs to the log of another node, {node}"));
    } else if chain.head() != after {
        let ends = chain.head().number;
        let begins = after.number.saturating_add(1);
        let problem = if ends.saturating_add(1) == begins {
            format!("{name}: it does not continue the hash chain of the previous file")
        } else {
            format!(
                "{name}: it begins with entry {begins}, expected entry {}",
                ends.saturating_add(1)
            )
        };
        report.problem(problem);
    }
    *chain = Chain::after(after);
}

/// Reads the next line, without its line feed. Returns whether it had one.
fn next_line(file: &mut impl BufRead, line: &mut String) -> Result<bool> {
    let limit = 2 * MAX_ENTRY_BYTES as u64;
    let mut bytes = Vec::new();
    file.by_ref().take(limit).read_until(b'\n', &mut bytes)?;
    anyhow::ensure!((bytes.len() as u64) < limit, "a line exceeds the maximum length of an entry");
    let is_whole = bytes.last() == Some(&b'\n');
    if is_whole {
        bytes.pop();
    }
    *line = String::from_utf8_lossy(&bytes).into_owned();
    // An empty line is damage; the end of the file is not.
    if is_whole && line.is_empty() {
        line.push(' ');
    }
    Ok(is_whole)
}

/// Checks the heads that each log has witnessed against the other logs.
pub fn cross_check(reports: &[AuditReport]) -> Vec<String> {
    let mut problems = Vec::new();
    for (report, (entry, node, head)) in
        reports.iter().flat_map(|report| report.witnessed.iter().map(move |seen| (report, seen)))
    {
        let by = format!("entry {entry} of the log of {}", report.node);
        for of in reports.iter().filter(|of| of.node == *node && head.number >= of.first) {
            let Head { number, hash } = head;
            match of.hashes.get(number) {
                Some(found) if found == hash => {}
                Some(_) => problems.push(format!(
                    "{node}: its entry {number} differs from the one witnessed by {by}"
                )),
                None => problems.push(format!(
                    "{node}: its log ends with entry {}, but {by} witnessed entry {number}",
                    of.last.number
                )),
            }
        }
    }
    problems
}
