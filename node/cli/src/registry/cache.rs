//! The user's downloads, each in a file named by its digest.

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tempfile::NamedTempFile;
use wattle_contracts::artifact::MAX_ARTIFACT;
use wattle_contracts::id::Digest;

use super::error::RegistryError;
use crate::user_keys::cache_folder;

/// The total size above which the least recently used files are deleted, in bytes.
const MAX_CACHE: u64 = 2 << 30;

/// A file is kept this long after its last use, because a running command may still need it.
const MIN_AGE: Duration = Duration::from_secs(3600);

pub(super) struct DownloadCache {
    folder: PathBuf,
}

impl DownloadCache {
    /// `$XDG_CACHE_HOME/wattle/downloads`, or else that folder in `~/.cache`.
    pub(super) fn open() -> Result<Self> {
        Ok(Self { folder: cache_folder()?.join("downloads") })
    }

    /// The file with this digest, unless it is missing or damaged.
    pub(super) fn get(&self, digest: Digest) -> Option<PathBuf> {
        let path = self.folder.join(digest.hex());
        if !path.is_file() || digest_of(&path).ok()? != digest {
            return None;
        }
        // A read-only cache still works.
        let _ = File::open(&path).and_then(|file| file.set_modified(SystemTime::now()));
        Some(path)
    }

    pub(super) fn put(&self, content: &[u8]) -> Result<PathBuf> {
        let digest = Digest::of(content);
        if let Some(path) = self.get(digest) {
            return Ok(path);
        }
        let mut file = self.temporary()?;
        file.write_all(content).with_context(|| self.unwritable())?;
        self.keep(file, digest)
    }

    /// Stores a download if it has this digest. `size` is its announced size in bytes.
    pub(super) async fn download(
        &self,
        digest: Digest,
        size: Option<u64>,
        mut body: BoxStream<'_, Result<Bytes, RegistryError>>,
    ) -> Result<PathBuf> {
        let limit = size.unwrap_or(MAX_ARTIFACT as u64);
        ensure!(limit <= MAX_ARTIFACT as u64, RegistryError::TooLarge);
        let (mut file, mut received) = (self.temporary()?, 0);
        while let Some(chunk) = body.next().await.transpose()? {
            received += chunk.len() as u64;
            ensure!(received <= limit, size.map_or(RegistryError::TooLarge, RegistryError::Excess));
            file.write_all(&chunk).with_context(|| self.unwritable())?;
        }
        self.keep(file, digest)
    }

    fn temporary(&self) -> Result<NamedTempFile> {
        // Components of private registries are private.
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.folder);
        created
            .and_then(|()| NamedTempFile::new_in(&self.folder))
            .with_context(|| self.unwritable())
    }

    fn keep(&self, file: NamedTempFile, expected: Digest) -> Result<PathBuf> {
        let actual = digest_of(file.path())?;
        ensure!(
            actual == expected,
            RegistryError::Digest { expected: expected.to_string(), actual: actual.to_string() }
        );
        let path = self.folder.join(expected.hex());
        file.persist(&path).with_context(|| self.unwritable())?;
        self.prune();
        Ok(path)
    }

    fn prune(&self) {
        let entries = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        let files = entries.filter_map(|entry| {
            let metadata = entry.metadata().ok()?;
            let age = metadata.modified().ok()?.elapsed().unwrap_or_default();
            Some((age, metadata.len(), entry.path()))
        });
        let (mut files, mut total) = (Vec::from_iter(files), 0);
        files.sort();
        for (age, size, path) in files {
            total += size;
            if total > MAX_CACHE && age > MIN_AGE {
                let _ = fs::remove_file(path);
            }
        }
    }

    fn unwritable(&self) -> String {
        format!("can't write to {} ($XDG_CACHE_HOME selects another folder)", self.folder.display())
    }
}

fn digest_of(path: &Path) -> io::Result<Digest> {
    let mut file = BufReader::new(File::open(path)?);
    let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
    while let chunk @ [_, ..] = file.fill_buf()? {
        hash.update(chunk);
        let length = chunk.len();
        file.consume(length);
    }
    hash.finish().as_ref().try_into().map(Digest::from_bytes).map_err(io::Error::other)
}
