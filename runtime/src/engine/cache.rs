//! The on-disk cache of compiled code, which avoids recompiling after a restart.
//!
//! Compiled code is native code, so a corrupt or foreign file must never be run. Each file carries
//! an HMAC-SHA256 (RFC 2104) over the component's digest, the compiler's version and settings, and
//! the code. A file that does not match is discarded.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use ring::hmac;
use wasmtime::Engine;
use wattle_contracts::id::Digest;
use wattle_plain_file::open_plain;

use super::code::Native;
use super::{CacheConfig, EngineError};

/// The first bytes of each file; the number changes with the format.
const MAGIC: &[u8; 16] = b"wattle-code-v1\n\0";

/// The length of the HMAC, which follows the magic bytes.
const TAG: usize = 32;

/// The extension of cached files.
const EXTENSION: &str = "code";

/// The prefix of the extension while a file is being written.
const UNFINISHED: &str = "new-";

pub(super) struct Cache {
    directory: PathBuf,
    limit: u64,
    key: hmac::Key,
    /// Version and settings of the compiler.
    compiler: u64,
}

impl Cache {
    pub(super) fn open(config: CacheConfig, engine: &Engine) -> Result<Self, EngineError> {
        let CacheConfig { directory, limit, secret } = config;
        if let Err(error) = create_private_directory(&directory) {
            return Err(EngineError::Cache { path: directory, error });
        }
        remove_unfinished(&directory);
        let key = hmac::Key::new(hmac::HMAC_SHA256, &secret);
        Ok(Self { directory, limit, key, compiler: settings(engine) })
    }

    /// The same cache directory, for another engine's entries.
    pub(super) fn of(&self, engine: &Engine) -> Self {
        let Self { directory, limit, key, .. } = self;
        Self {
            directory: directory.clone(),
            limit: *limit,
            key: key.clone(),
            compiler: settings(engine),
        }
    }

    pub(super) fn contains(&self, digest: &Digest) -> bool {
        self.path(digest).exists()
    }

    /// Loads compiled code, if the cache has a valid entry.
    pub(super) fn load<T: Native>(&self, engine: &Engine, digest: &Digest) -> Option<T> {
        let path = self.path(digest);
        let code = match self.read(&path, digest) {
            Ok(code) => code,
            Err(Unusable::Absent) => return None,
            Err(why) => {
                tracing::warn!(%digest, file = %path.display(), %why, "compiling again");
                let _ = fs::remove_file(&path);
                return None;
            }
        };
        match T::load(engine, &code) {
            Ok(loaded) => {
                // The time of last use determines the eviction order. A failure is harmless.
                let _ = File::open(&path).and_then(|file| file.set_modified(SystemTime::now()));
                Some(loaded)
            }
            Err(error) => {
                tracing::warn!(%digest, file = %path.display(), %error, "compiling again");
                let _ = fs::remove_file(&path);
                None
            }
        }
    }

    /// Stores compiled code. A failure only costs time, and is logged.
    pub(super) fn store(&self, digest: &Digest, code: &[u8]) {
        if let Err(error) = self.write(digest, code) {
            let directory = self.directory.display();
            tracing::warn!(%digest, %directory, %error, "failed to cache compiled code");
        }
    }

    /// Deletes an entry. If that fails, it is evicted later.
    pub(super) fn remove(&self, digest: &Digest) {
        let _ = fs::remove_file(self.path(digest));
    }

    fn path(&self, digest: &Digest) -> PathBuf {
        self.directory.join(format!("{}-{:016x}.{EXTENSION}", digest.hex(), self.compiler))
    }

    fn read(&self, path: &Path, digest: &Digest) -> Result<Vec<u8>, Unusable> {
        let mut file = match open_plain(path, self.limit) {
            Ok((_, file)) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(Unusable::Absent),
            Err(error) => return Err(Unusable::Unreadable(error)),
        };
        let mut header = [0; MAGIC.len() + TAG];
        file.read_exact(&mut header).map_err(|_| Unusable::Changed)?;
        let mut code = Vec::new();
        file.take(self.limit).read_to_end(&mut code).map_err(Unusable::Unreadable)?;
        let (magic, tag) = header.split_at(MAGIC.len());
        // Compare hashes, so that the timing reveals nothing about the correct tag to an attacker
        // who swaps files.
        let is_ours = Digest::of(tag) == Digest::of(self.tag(digest, &code).as_ref());
        if magic == MAGIC && is_ours { Ok(code) } else { Err(Unusable::Changed) }
    }

    fn tag(&self, digest: &Digest, code: &[u8]) -> hmac::Tag {
        let mut context = hmac::Context::with_key(&self.key);
        context.update(digest.as_bytes());
        context.update(&self.compiler.to_le_bytes());
        context.update(code);
        context.sign()
    }

    fn write(&self, digest: &Digest, code: &[u8]) -> io::Result<()> {
        let length = (MAGIC.len() + TAG + code.len()) as u64;
        if length > self.limit {
            return Err(io::Error::other(format!("it is larger than the limit of {}", self.limit)));
        }
        self.make_room(length)?;
        let path = self.path(digest);
        static COUNTER: AtomicU64 = AtomicU64::new(0);
        let unique = COUNTER.fetch_add(1, Ordering::Relaxed);
        // Readers never see a part. It is not synced: what a power failure tears fails its keyed hash, and is compiled again.
        let aside = path.with_extension(format!("{UNFINISHED}{}-{unique}", std::process::id()));
        let written = write_private(&aside, &[MAGIC, self.tag(digest, code).as_ref(), code])
            .and_then(|()| fs::rename(&aside, &path));
        if written.is_err() {
            let _ = fs::remove_file(&aside);
        }
        written
    }

    /// Evicts the least recently used files until `length` more bytes fit.
    fn make_room(&self, length: u64) -> io::Result<()> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let path = entry.path();
            if path.extension().is_some_and(|extension| extension == EXTENSION) {
                let metadata = entry.metadata()?;
                files.push((metadata.modified()?, metadata.len(), path));
            }
        }
        files.sort();
        let mut total = files.iter().map(|(_, size, _)| size).sum::<u64>() + length;
        for (_, size, path) in files {
            if total <= self.limit {
                break;
            }
            fs::remove_file(&path)?;
            total -= size;
        }
        Ok(())
    }
}

/// The version and the settings of an engine's compiler.
fn settings(engine: &Engine) -> u64 {
    let mut hasher = DefaultHasher::new();
    engine.precompile_compatibility_hash().hash(&mut hasher);
    hasher.finish()
}

#[derive(Debug, thiserror::Error)]
enum Unusable {
    #[error("there is no file")]
    Absent,
    #[error("the file can't be read: {0}")]
    Unreadable(io::Error),
    #[error("the file was changed, or belongs to another key")]
    Changed,
}

fn create_private_directory(path: &Path) -> io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(path)
}

/// Removes partial files left by a crash. At worst, another process that is writing one has to recompile.
fn remove_unfinished(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        let extension = path.extension().and_then(|extension| extension.to_str());
        if extension.is_some_and(|extension| extension.starts_with(UNFINISHED)) {
            let _ = fs::remove_file(path);
        }
    }
}

fn write_private(path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    let mut options = File::options();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.open(path)?;
    parts.iter().try_for_each(|part| file.write_all(part))
}
