//! The backup of one store: a line of JSON for the [`Head`], and for each [`Record`] a line that its bytes follow.
//!
//! The command line ends the file with the digest of all that.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use wattle_contracts::id::ComponentId;
use wattle_contracts::message::OutboxTag;
use wattle_contracts::record::StoreInstance;
use wattle_contracts::store_identity::{Epoch, Incarnation};
use wattle_node_api::{Base64Bytes, DataLine};

use super::source::site_value;
use crate::data_access::BackgroundDrop;

/// The version of the format.
pub(crate) const VERSION: u32 = 1;

/// The size of one read, and of the bytes in one line of a response.
const PART_BYTES: usize = 256 << 10;

/// Maximum length of a line, in bytes: enough for the longest key with each byte escaped.
const MAX_LINE: u64 = 64 << 10;

/// The number of records that are read at once.
const RECORDS_PER_READ: usize = 256;

/// The first line.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Head {
    #[serde(rename = "wattle-store-backup")]
    pub(crate) version: u32,
    pub(crate) contract: String,
    pub(crate) store: ComponentId,
    pub(crate) taken_at: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) origin: Option<DataOrigin>,
    /// The store with its site. Wattle 0.3 neither writes nor reads it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) instance: Option<StoreInstance>,
}

impl Head {
    /// The store of the backup, unless that is `target`. A backup of 0.3 is of the `stated` site, or else of the target's.
    pub(super) fn other_source(
        &self,
        target: &StoreInstance,
        stated: Option<&str>,
    ) -> Option<OutboxTag> {
        let site = self.instance.as_ref().map(site_value).or(stated).unwrap_or(site_value(target));
        let is_other = self.store != target.store || site != site_value(target);
        is_other.then(|| OutboxTag::new(&self.store.to_string(), site))
    }

    fn check_version(&self) -> Result<()> {
        ensure!(
            self.version == VERSION,
            "a later version of Wattle has written the backup: update this node"
        );
        Ok(())
    }
}

/// The store from which a backup or a copy was taken. Wattle 0.3 neither writes nor reads it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DataOrigin {
    /// Its [id](wattle_contracts::store_identity::StoreId).
    pub id: String,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The epoch of its history.
    pub epoch: Epoch,
    /// The term and index of the end of its log, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<(u64, u64)>,
}

/// An entry of a store.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Record {
    /// Its bytes are the value.
    Key {
        /// The name of its bucket.
        bucket: String,
        /// The key.
        key: String,
        /// Its expiry, in milliseconds since the Unix epoch.
        expires_at: Option<u64>,
    },
    /// Its bytes are an SQLite file.
    Database(String),
    /// It has no bytes.
    Container(String),
    /// Its bytes are the content.
    Object {
        /// The name of its container.
        container: String,
        /// The name of the object.
        name: String,
    },
}

/// The records of the backup in the first `size` bytes of `file`, each with its bytes.
pub fn read_backup(file: File, size: u64) -> Result<BoxStream<'static, Result<(Record, Section)>>> {
    let mut backup = Section::of(file)?.range(0, size)?;
    backup.head()?;
    Ok(backup.records())
}

/// Fails unless `line` is the head of a backup that this version reads.
pub fn check_backup_head(line: &[u8]) -> Result<()> {
    serde_json::from_slice::<Head>(line)?.check_version()
}

/// Sends a backup to the operator.
pub(crate) struct Writer {
    lines: mpsc::Sender<DataLine>,
    buffer: Vec<u8>,
}

impl Writer {
    pub(crate) fn new(lines: mpsc::Sender<DataLine>) -> Self {
        Self { lines, buffer: Vec::new() }
    }

    pub(crate) async fn head(&mut self, head: &Head) -> Result<()> {
        serde_json::to_writer(&mut self.buffer, head)?;
        self.write(b"\n").await
    }

    /// Writes a record whose `data` has `size` bytes.
    pub(crate) async fn record(&mut self, record: Record, size: u64, mut data: Data) -> Result<()> {
        serde_json::to_writer(&mut self.buffer, &(record, size))?;
        self.write(b"\n").await?;
        let mut written = 0;
        while let Some(part) = data.try_next().await.map_err(anyhow::Error::msg)? {
            written += part.len() as u64;
            self.write(&part).await?;
        }
        ensure!(written == size, "the store has returned {written} bytes instead of {size}");
        Ok(())
    }

    pub(crate) async fn flush(&mut self) -> Result<()> {
        let line = DataLine::Value(Base64Bytes(std::mem::take(&mut self.buffer)));
        self.lines.send(line).await.map_err(|_| anyhow!("the operator has disconnected"))
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<()> {
        for part in bytes.chunks(PART_BYTES) {
            self.buffer.extend_from_slice(part);
            if self.buffer.len() >= PART_BYTES {
                self.flush().await?;
            }
        }
        Ok(())
    }
}

/// The bytes of a record.
pub(crate) type Data = BoxStream<'static, Result<Bytes, String>>;

/// A range of a file. Reading it blocks, and advances it.
#[derive(Clone)]
pub struct Section {
    file: Arc<BackgroundDrop<File>>,
    start: u64,
    end: u64,
}

impl Section {
    /// All of `file`.
    pub(crate) fn of(file: File) -> io::Result<Self> {
        Ok(Self { end: file.metadata()?.len(), file: Arc::new(file.into()), start: 0 })
    }

    /// The number of its bytes.
    pub fn size(&self) -> u64 {
        self.end - self.start
    }

    /// A part of it.
    pub fn range(&self, start: u64, length: u64) -> Result<Self> {
        ensure!(
            start.saturating_add(length) <= self.size(),
            "a range is beyond the end of its file"
        );
        let start = self.start + start;
        Ok(Self { file: Arc::clone(&self.file), start, end: start + length })
    }

    /// The next bytes; `None` at the end.
    pub fn next_part(&mut self) -> io::Result<Option<Bytes>> {
        let mut part = vec![0; self.size().min(PART_BYTES as u64) as usize];
        self.read_exact(&mut part)?;
        Ok((!part.is_empty()).then(|| part.into()))
    }

    pub(crate) fn data(self) -> Data {
        let next = |mut rest: Self| async move {
            if rest.size() == 0 {
                return Ok(None);
            }
            let read =
                spawn_blocking(move || rest.next_part().map(|part| part.map(|part| (part, rest))));
            read.await.unwrap_or_else(|error| Err(error.into()))
        };
        stream::try_unfold(self, next).map_err(|error: io::Error| error.to_string()).boxed()
    }

    /// Reads the first line of a backup.
    pub(crate) fn head(&mut self) -> Result<Head> {
        let head: Head = self.line().context("the file is not the backup of a store")?;
        head.check_version().map(|()| head)
    }

    /// The records after the first line, each with its bytes.
    pub(crate) fn records(self) -> BoxStream<'static, Result<(Record, Self)>> {
        let read = |mut rest: Self| -> Result<Option<(Vec<_>, Self)>> {
            let mut records = Vec::new();
            while records.len() < RECORDS_PER_READ
                && let Some(record) = rest.next_record()?
            {
                records.push(anyhow::Ok(record));
            }
            Ok((!records.is_empty()).then_some((records, rest)))
        };
        let next = move |rest: Self| async move { spawn_blocking(move || read(rest)).await? };
        stream::try_unfold(self, next).map_ok(stream::iter).try_flatten().boxed()
    }

    /// The next record with its bytes; `None` at the end.
    pub(crate) fn next_record(&mut self) -> Result<Option<(Record, Self)>> {
        if self.size() == 0 {
            return Ok(None);
        }

        let (record, size) = self.line().context("the backup has an invalid record")?;
        let bytes = self.range(0, size).ok().context("the backup ends within a record")?;
        self.start += size;
        Ok(Some((record, bytes)))
    }

    fn line<T: DeserializeOwned>(&mut self) -> Result<T> {
        let mut line = Vec::new();
        BufReader::with_capacity(512, self.clone().take(MAX_LINE)).read_until(b'\n', &mut line)?;
        self.start += line.len() as u64;
        Ok(serde_json::from_slice(&line)?)
    }
}

impl Read for Section {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.size().min(buffer.len() as u64) as usize;
        let count = self.file.read_at(buffer.split_at_mut(length).0, self.start)?;
        self.start += count as u64;
        Ok(count)
    }
}
