//! Appends entries to the log.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use wattle_contracts::audit::{AuditEvent, Chain, Head, Header};
use wattle_contracts::id::NodeId;
use wattle_contracts::key::SigningKey;
use wattle_contracts::trust::UnixMillis;
use wattle_node_local::data_dir;

use super::files::{Folder, SignedHead};

/// File size above which a new file is started.
pub(super) const MAX_FILE_BYTES: u64 = 4 << 20;

/// The log, open at its end.
pub(super) struct Keep {
    folder: Folder,
    key: Arc<SigningKey>,
    node: NodeId,
    chain: Chain,
    file: File,
    /// The length of the file, in bytes.
    length: u64,
    /// Size limit of the log, in bytes.
    limit: u64,
}

/// The findings from opening the log.
#[derive(Debug, Default)]
pub(super) struct Opened {
    /// The problems that were found.
    pub(super) problems: Vec<String>,
    /// The witnessed heads of other nodes' logs.
    pub(super) witnessed: BTreeMap<NodeId, Head>,
}

impl Keep {
    /// Opens the log, and checks its last file.
    pub(super) fn open(folder: Folder, key: Arc<SigningKey>, limit: u64) -> Result<(Self, Opened)> {
        folder.make()?;
        let node = data_dir::node_id(&key);
        let mut opened = Opened::default();
        let files = folder.files()?;
        let signed = signed(&folder, files.is_empty(), node, &mut opened.problems);
        let (chain, at) = match files.last() {
            Some(path) => Self::resume(path, node, signed, &mut opened)
                .with_context(|| format!("can't read the audit log {}", path.display()))?,
            None => {
                let chain = Chain::begin(node);
                let gone = signed.filter(|said| said.number > 0);
                opened.problems.extend(gone.and_then(|said| differs(said, None, chain.head())));
                (chain, None)
            }
        };
        let (file, length) = match at {
            Some(at) => at,
            None => folder.begin(&Header { node, after: chain.head() })?,
        };
        Ok((Self { folder, key, node, chain, file, length, limit }, opened))
    }

    /// Continues in the file at `path`, or in a new one if that is damaged or differs from what the node had `signed`.
    fn resume(
        path: &Path,
        node: NodeId,
        signed: Option<Head>,
        opened: &mut Opened,
    ) -> Result<(Chain, Option<(File, u64)>)> {
        let bytes = fs::read(path)?;
        let whole = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let text = String::from_utf8_lossy(bytes.get(..whole).unwrap_or_default());
        let mut lines = text.lines();
        let before = opened.problems.len();
        let header = lines.next().unwrap_or_default().parse::<Header>();
        let mut chain = match header {
            Ok(header) if header.node == node => Chain::after(header.after),
            Ok(header) => {
                let other = header.node;
                opened.problems.push(format!("{}: it is the log of {other}", path.display()));
                Chain::after(header.after)
            }
            Err(why) => {
                opened.problems.push(format!("{}: {why}", path.display()));
                begun_by_name(path, node)
            }
        };
        // The entry that has the number of the one that was signed last.
        let is_signed = |chain: &Chain| {
            Some(chain.head()).filter(|head| signed.is_some_and(|said| said.number == head.number))
        };
        let mut found = is_signed(&chain);
        for line in lines {
            match chain.follow(line) {
                Ok(entry) => {
                    if let Some(AuditEvent::Witnessed { node, number, hash }) = entry.event() {
                        opened.witnessed.insert(node, Head { number, hash });
                    }
                }
                Err(broken) => {
                    opened.problems.push(format!("{}: {broken}", path.display()));
                    chain.skip(line);
                }
            }
            found = found.or_else(|| is_signed(&chain));
        }
        opened.problems.extend(signed.and_then(|said| differs(said, found, chain.head())));
        if opened.problems.len() > before {
            // Leave the file unchanged for an operator to investigate.
            return Ok((chain, None));
        }
        let mut file = OpenOptions::new().write(true).open(path)?;
        let torn = bytes.len() - whole;
        if torn > 0 {
            let why = format!("the last entry was incomplete: {torn} bytes removed");
            opened.problems.push(why);
            file.set_len(whole as u64)?;
        }
        file.seek(SeekFrom::End(0))?;
        Ok((chain, Some((file, whole as u64))))
    }

    pub(super) fn head(&self) -> Head {
        self.chain.head()
    }

    /// Appends entries atomically. They survive a process crash at once, and a machine failure after [`Keep::sync`].
    pub(super) fn add(&mut self, at: UnixMillis, events: &[AuditEvent]) -> Result<()> {
        self.make_room(at)?;
        self.append(at, events)
    }

    /// Adds a signature over everything so far.
    pub(super) fn checkpoint(&mut self, at: UnixMillis) -> Result<()> {
        // Do this before signing, since it may add an entry.
        self.make_room(at)?;
        let signature = self.head().sign(&self.key).context("the head can't be signed")?;
        self.append(at, &[AuditEvent::Checkpoint { signature }])
    }

    fn append(&mut self, at: UnixMillis, events: &[AuditEvent]) -> Result<()> {
        let mut chain = self.chain;
        let mut text = String::new();
        for event in events {
            text.push_str(&chain.append(at, event)?);
            text.push('\n');
        }
        self.write(&text, chain)
    }

    /// Syncs the added entries to disk, and signs the head.
    pub(super) fn sync(&mut self) -> Result<()> {
        self.file.sync_data()?;
        let signed = SignedHead::new(&self.key, self.head()).context("the head can't be signed")?;
        self.folder.keep_signed(&signed)
    }

    fn write(&mut self, text: &str, after: Chain) -> Result<()> {
        let written = self.file.write_all(text.as_bytes());
        if let Err(error) = written {
            // Remove the partial entry, so that it does not precede the next one.
            self.file.set_len(self.length)?;
            self.file.seek(SeekFrom::Start(self.length))?;
            return Err(error.into());
        }
        self.length += text.len() as u64;
        self.chain = after;
        Ok(())
    }

    /// Starts a new file if this one is full, and deletes the oldest files beyond the limit.
    fn make_room(&mut self, at: UnixMillis) -> Result<()> {
        if self.length < MAX_FILE_BYTES {
            return Ok(());
        }
        // Sign the file to its end, since a restart only checks the last file.
        self.sync()?;
        let header = Header { node: self.node, after: self.head() };
        (self.file, self.length) = self.folder.begin(&header)?;
        let files = self.folder.files()?;
        let lengths = files.iter().map(|path| Ok(fs::metadata(path)?.len()));
        let mut kept: u64 = lengths.sum::<std::io::Result<u64>>()?.saturating_sub(self.length);
        // The oldest first, each with the one that follows; never the one that was begun just now.
        for pair in files.windows(2) {
            let [oldest, next] = pair else { break };
            if kept + MAX_FILE_BYTES <= self.limit {
                break;
            }
            kept = kept.saturating_sub(fs::metadata(oldest)?.len());
            // Log the deletion first, so that an entry accounts for every gap.
            if let Some(Header { after, .. }) = header_of(next) {
                let Head { number: through, hash } = after;
                self.append(at, &[AuditEvent::Dropped { through, hash }])?;
                self.file.sync_data()?;
            }
            fs::remove_file(oldest)?;
        }
        Ok(())
    }
}

/// The header of the file at `path`.
fn header_of(path: &Path) -> Option<Header> {
    use std::io::{BufRead as _, BufReader};
    let mut line = String::new();
    BufReader::new(File::open(path).ok()?).read_line(&mut line).ok()?;
    line.trim_end().parse().ok()
}

/// The chain before a file with an unreadable header. The name gives the entry number, but the hash is unknown.
fn begun_by_name(path: &Path, node: NodeId) -> Chain {
    let first = super::files::first_of(path).unwrap_or(1);
    let begin = Chain::begin(node);
    match first {
        0 | 1 => begin,
        first => Chain::after(Head { number: first - 1, ..begin.head() }),
    }
}

/// The head that the node last signed. Adds to `problems` if it is missing or invalid.
fn signed(folder: &Folder, is_new: bool, node: NodeId, problems: &mut Vec<String>) -> Option<Head> {
    let signed = match folder.signed() {
        Ok(Some(signed)) => signed,
        Ok(None) if is_new => return None,
        Ok(None) => {
            problems.push("the node's signed head of the log is missing".into());
            return None;
        }
        Err(error) => {
            problems.push(format!("{error:#}"));
            return None;
        }
    };
    let said = signed.genuine().filter(|_| signed.node == node);
    if said.is_none() {
        problems.push("the node's signature of the log is invalid".into());
    }
    said
}

/// Describes a mismatch between the signed head `said` and the entry `found` under its number, in a log that now ends
/// at `end`.
fn differs(said: Head, found: Option<Head>, end: Head) -> Option<String> {
    let number = said.number;
    match found {
        Some(found) if found == said => None,
        Some(_) => Some(format!(
            "entry {number} differs from the one that this node signed: entries were changed, and \
             later ones rewritten to match"
        )),
        None if end.number < number => Some(format!(
            "it ends with entry {}, but this node signed entry {number}: entries were removed \
             from its end",
            end.number
        )),
        None => Some(format!(
            "its last file begins after entry {number}, the last that this node signed: entries \
             were removed before it"
        )),
    }
}
