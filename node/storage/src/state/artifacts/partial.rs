//! The files that are still arriving. They have a folder of their own, and become artifacts only once verified.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use wattle_contracts::artifact::{self, MAX_ARTIFACT};
use wattle_contracts::id::{Digest, PublisherKey};
use wattle_node_local::data_dir::{self, DOWNLOADS};
use wattle_plain_file::open_plain;

use super::{ArtifactStore, StoreArtifactError, missing_is_gone};

/// Maximum number and total size, in bytes, of the partial files when another one begins. The newest are kept.
const MAX_FILES: usize = 64;
const MAX_BYTES: u64 = 512 * 1024 * 1024;

/// Time without new bytes after which a partial file that no app needs is deleted.
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);

/// Size of one read, in bytes. The first has the signatures.
const PART_BYTES: u64 = 1024 * 1024;

/// A partial file on disk.
struct PartialFile {
    age: Duration,
    size: u64,
    digest: Digest,
}

impl ArtifactStore {
    /// Makes room for the partial file of an artifact, and returns its path.
    pub fn begin_partial(&self, digest: Digest) -> Result<PathBuf> {
        let folder = self.partial_folder();
        data_dir::make_private_folder(&folder)
            .with_context(|| format!("can't create {}", folder.display()))?;
        let mut others = self.partial_files();
        others.retain(|file| file.digest != digest);
        others.sort_by_key(|file| file.age);
        let mut total = 0;
        for (file, count) in others.iter().zip(1..) {
            total += file.size;
            if count > MAX_FILES || total > MAX_BYTES {
                self.remove_partial(file.digest);
            }
        }
        Ok(self.partial_path(digest))
    }

    /// The number of bytes of an artifact that have arrived.
    pub fn partial_size(&self, digest: Digest) -> u64 {
        fs::metadata(self.partial_path(digest)).map_or(0, |file| file.len())
    }

    /// Verifies a complete partial file, and makes it an artifact. One of `trusted` must have signed it. A refused file
    /// stays a partial one, so that a retry does not transfer it again.
    pub fn finish_partial(
        &self,
        wanted: Digest,
        trusted: &[PublisherKey],
    ) -> Result<(), StoreArtifactError> {
        let path = self.partial_path(wanted);
        let disk = |error: io::Error| {
            let context = format!("can't save {}", path.display());
            StoreArtifactError::Disk(anyhow::Error::new(error).context(context))
        };
        let (_, file) = open_plain(&path, MAX_ARTIFACT as u64).map_err(disk)?;
        let found = digest_from(&file, 0).map_err(disk)?;
        if found != wanted {
            return Err(StoreArtifactError::WrongDigest { wanted, found });
        }
        let start = (&file).rewind().and_then(|()| read_part(&file)).map_err(disk)?;
        let signed_from = start.len() - artifact::unsigned(&start)?.len();
        let signed = digest_from(&file, signed_from as u64).map_err(disk)?;
        artifact::verify_start(&start, signed, trusted)?;
        file.sync_all().map_err(disk)?;
        move_file(&path, &self.path(wanted)).map_err(disk)?;
        File::open(&self.folder).and_then(|folder| folder.sync_all()).map_err(disk)
    }

    /// Deletes the partial files of artifacts that are held, and old ones that are not `needed`.
    pub(super) fn prune_partial(&self, needed: impl Fn(Digest) -> bool) {
        for PartialFile { age, digest, .. } in self.partial_files() {
            if self.holds(digest) || (age >= MAX_AGE && !needed(digest)) {
                self.remove_partial(digest);
            }
        }
    }

    fn partial_files(&self) -> Vec<PartialFile> {
        let entries = fs::read_dir(self.partial_folder()).into_iter().flatten().flatten();
        let file = |entry: fs::DirEntry| {
            let (name, metadata) = (entry.file_name(), entry.metadata().ok()?);
            let digest =
                format!("sha256:{}", name.to_str()?.strip_suffix(".part")?).parse().ok()?;
            let age = metadata.modified().ok()?.elapsed().unwrap_or_default();
            Some(PartialFile { age, size: metadata.len(), digest })
        };
        entries.filter_map(file).collect()
    }

    fn remove_partial(&self, digest: Digest) {
        if let Err(error) = fs::remove_file(self.partial_path(digest)).or_else(missing_is_gone) {
            tracing::warn!(%digest, %error, "can't remove a partial file");
        }
    }

    fn partial_folder(&self) -> PathBuf {
        self.folder.with_file_name(DOWNLOADS)
    }

    fn partial_path(&self, digest: Digest) -> PathBuf {
        self.partial_folder().join(format!("{}.part", digest.hex()))
    }
}

/// Renames a file, also if the folder of the artifacts is another file system.
fn move_file(from: &Path, to: &Path) -> io::Result<()> {
    match (fs::rename(from, to), to.parent()) {
        (Err(error), Some(folder)) if error.kind() == io::ErrorKind::CrossesDevices => {
            let mut copy = tempfile::NamedTempFile::new_in(folder)?;
            io::copy(&mut File::open(from)?, &mut copy)?;
            copy.as_file().sync_all()?;
            copy.persist(to)?;
            fs::remove_file(from)
        }
        (renamed, _) => renamed,
    }
}

/// The digest of a file's bytes from `offset` on.
fn digest_from(mut file: &File, offset: u64) -> io::Result<Digest> {
    file.seek(SeekFrom::Start(offset))?;
    let parts = std::iter::repeat_with(|| read_part(file));
    Digest::of_parts(parts.take_while(|part| !part.as_ref().is_ok_and(Vec::is_empty)))
}

fn read_part(file: &File) -> io::Result<Vec<u8>> {
    let mut part = Vec::new();
    file.take(PART_BYTES).read_to_end(&mut part).map(|_| part)
}

#[cfg(test)]
mod tests {
    use wattle_contracts::key::SigningKey;

    use super::*;

    #[test]
    fn only_a_complete_and_trusted_partial_file_becomes_an_artifact() {
        let folder = tempfile::tempdir().unwrap();
        let store = ArtifactStore::open(folder.path().join("a")).unwrap();
        let key = SigningKey::from_seed([1; 32]).unwrap();
        let trusted = [PublisherKey::from_bytes(key.public())];
        let component = [&b"\0asm\x0d\0\x01\0"[..], &vec![7; 2 * PART_BYTES as usize]].concat();
        let signed = artifact::sign(&component, &key).unwrap();
        let finish = |digest, bytes: &[u8], trusted: &[PublisherKey]| {
            fs::write(store.begin_partial(digest).unwrap(), bytes).unwrap();
            store.finish_partial(digest, trusted)
        };
        let (digest, short) = (Digest::of(&signed), &signed[..signed.len() - 1]);
        let incomplete = finish(digest, short, &trusted);
        assert!(matches!(incomplete, Err(StoreArtifactError::WrongDigest { .. })));
        let altered = finish(Digest::of(short), short, &trusted);
        assert!(matches!(altered, Err(StoreArtifactError::Refused(_))));
        assert!(matches!(finish(digest, &signed, &[]), Err(StoreArtifactError::Refused(_))));
        assert!(store.list().is_empty());
        finish(digest, &signed, &trusted).unwrap();
        assert_eq!(store.load(digest, &trusted).unwrap().unwrap().0, signed);
        assert_eq!(store.partial_size(digest), 0);
    }

    #[test]
    fn partial_files_are_bounded_and_expire() {
        let folder = tempfile::tempdir().unwrap();
        let store = ArtifactStore::open(folder.path().join("a")).unwrap();
        let digests = [0, 1, 2, 3, 4].map(|byte| Digest::of(&[byte]));
        for (digest, days) in digests.iter().zip([4, 3, 2, 0, 0]) {
            let file = File::create(store.begin_partial(*digest).unwrap()).unwrap();
            file.set_len(MAX_BYTES / 3).unwrap();
            file.set_modified(std::time::SystemTime::now() - MAX_AGE * days).unwrap();
        }
        let left = || digests.map(|digest| store.partial_size(digest) > 0);
        assert_eq!(left(), [false, true, true, true, true]);
        store.prune(|digest| digest == digests[1], |_| false, Duration::ZERO);
        assert_eq!(left(), [false, true, false, true, true]);
    }
}
