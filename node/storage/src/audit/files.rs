//! The layout of a log on disk: a folder of files, each with a header and a range of entries and named after its first
//! entry, plus the head that the node last signed.

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use wattle_contracts::audit::{Head, Header};
use wattle_contracts::id::NodeId;
use wattle_contracts::key::{Signature, SigningKey};
use wattle_node_local::data_dir;

/// The folder of a log.
#[derive(Debug, Clone)]
pub struct Folder {
    path: PathBuf,
    /// Whether it holds a copy from another node.
    pub(super) is_copy: bool,
}

/// The head of a log, signed by its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SignedHead {
    pub(crate) node: NodeId,
    #[serde(flatten)]
    pub(crate) head: Head,
    pub(crate) signature: Signature,
}

impl SignedHead {
    pub(crate) fn new(key: &SigningKey, head: Head) -> Option<Self> {
        let node = data_dir::node_id(key);
        Some(Self { node, head, signature: head.sign(key)? })
    }

    /// The head, if the signature is valid.
    pub(crate) fn genuine(&self) -> Option<Head> {
        self.head.is_signed(self.node, &self.signature).then_some(self.head)
    }
}

impl Folder {
    /// Refers to the audit folder at `path`, without accessing the disk.
    pub fn new(path: PathBuf) -> Self {
        Self { path, is_copy: false }
    }

    pub(super) fn of_copy(path: PathBuf) -> Self {
        Self { path, is_copy: true }
    }

    /// The file that begins with the entry `first`.
    pub(super) fn file(&self, first: u64) -> PathBuf {
        self.path.join(format!("{first:020}.log"))
    }

    /// Its path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn make(&self) -> Result<()> {
        data_dir::make_private_folder(&self.path)
            .with_context(|| format!("can't create the folder {}", self.path.display()))
    }

    /// The files of the log, the oldest first.
    pub(crate) fn files(&self) -> Result<Vec<PathBuf>> {
        let failed = || format!("can't read the audit log's folder {}", self.path.display());
        let listed = match fs::read_dir(&self.path) {
            Ok(listed) => listed,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error).with_context(failed),
        };
        let mut files = Vec::new();
        for file in listed {
            let path = file.with_context(failed)?.path();
            if first_of(&path).is_some() {
                files.push(path);
            }
        }
        // The names are zero-padded, so they sort numerically.
        files.sort_unstable();
        Ok(files)
    }

    /// Begins a file whose first entry is the one after `header.after`.
    pub(super) fn begin(&self, header: &Header) -> Result<(File, u64)> {
        let path = self.file(header.after.number.saturating_add(1));
        let text = format!("{header}\n");
        if path.exists() {
            // An existing file of this name is unreadable, or it would have been continued.
            fs::rename(&path, path.with_extension("damaged"))?;
        }
        data_dir::write_private(&path, text.as_bytes())?;
        let mut file = OpenOptions::new().write(true).open(&path)?;
        file.seek(SeekFrom::End(0))?;
        Ok((file, text.len() as u64))
    }

    /// The head that the node last signed.
    pub(crate) fn signed(&self) -> Result<Option<SignedHead>> {
        let path = self.path.join("head");
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                return Err(error).with_context(|| format!("can't read {}", path.display()));
            }
        };
        serde_json::from_str(&text)
            .map(Some)
            .with_context(|| format!("{} is damaged", path.display()))
    }

    pub(super) fn keep_signed(&self, signed: &SignedHead) -> Result<()> {
        data_dir::replace_file(&self.path.join("head"), serde_json::to_string(signed)?.as_bytes())
    }
}

/// The number of the first entry of the file at `path`, if it is one of a log.
pub(super) fn first_of(path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    let digits = name.strip_suffix(".log")?;
    (digits.len() == 20).then(|| digits.parse().ok())?
}
