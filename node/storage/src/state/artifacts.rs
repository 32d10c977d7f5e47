//! Signed components on disk, one file each, named by their digest.

mod partial;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Read as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use parking_lot::{Mutex, MutexGuard};
use wattle_contracts::artifact::{self, ArtifactError, MAX_ARTIFACT};
use wattle_contracts::id::{Digest, PublisherKey};
use wattle_node_local::data_dir;
use wattle_node_local::store_report::Damage;
use wattle_plain_file::open_plain;

use super::ARTIFACTS;

/// Suffix of the marker file of an artifact that was set aside. The file's modification time says when.
const SET_ASIDE: &str = ".set-aside";

/// The artifacts this node holds.
#[derive(Debug, Clone)]
pub struct ArtifactStore {
    folder: PathBuf,
    opened: Instant,
    /// The times at which artifacts were set aside since then. Unlike the dates of files, no wall clock affects them.
    set_aside_at: Arc<Mutex<BTreeMap<Digest, Instant>>>,
}

/// The reason why an artifact was rejected.
#[derive(Debug, thiserror::Error)]
pub enum StoreArtifactError {
    /// No trusted publisher has signed it, or it is not a component.
    #[error(transparent)]
    Refused(#[from] ArtifactError),
    /// Its digest is not the requested one.
    #[error("expected {wanted}, got {found}")]
    WrongDigest {
        /// The digest that was requested.
        wanted: Digest,
        /// The digest of the bytes that arrived.
        found: Digest,
    },
    /// The disk failed.
    #[error("{0:#}")]
    Disk(anyhow::Error),
}

/// An artifact's bytes, and who has signed them.
pub(crate) type Verified = (Vec<u8>, Vec<PublisherKey>);

impl ArtifactStore {
    /// The store in `folder`.
    pub fn open(folder: PathBuf) -> Result<Self> {
        data_dir::make_private_folder(&folder)
            .with_context(|| format!("can't create {}", folder.display()))?;
        Ok(Self { folder, opened: Instant::now(), set_aside_at: Arc::default() })
    }

    /// Verifies and stores an artifact, and returns those of `trusted` that signed it. An untrusted file is not
    /// written.
    pub fn put(
        &self,
        wanted: Digest,
        bytes: &[u8],
        trusted: &[PublisherKey],
    ) -> Result<Vec<PublisherKey>, StoreArtifactError> {
        let publishers = check(wanted, bytes, trusted)?;
        if !self.read(wanted).is_ok_and(|held| held == bytes) {
            data_dir::replace_file(&self.path(wanted), bytes).map_err(StoreArtifactError::Disk)?;
        }
        Ok(publishers)
    }

    /// The artifact with this digest, and those of `trusted` that signed it. It is verified again, since both the file
    /// and the trusted set may have changed.
    pub fn load(
        &self,
        wanted: Digest,
        trusted: &[PublisherKey],
    ) -> Result<Option<Verified>, StoreArtifactError> {
        let path = self.path(wanted);
        let bytes = match self.read(wanted) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                let context = format!("can't read {}", path.display());
                return Err(StoreArtifactError::Disk(anyhow::Error::new(error).context(context)));
            }
        };
        match check(wanted, &bytes, trusted) {
            Ok(publishers) => Ok(Some((bytes, publishers))),
            Err(StoreArtifactError::WrongDigest { .. }) => {
                tracing::warn!(file = %path.display(), "deleting a damaged artifact; it will be fetched again");
                if let Err(error) = fs::remove_file(&path) {
                    tracing::warn!(file = %path.display(), %error, "can't delete the damaged artifact");
                }
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn read(&self, digest: Digest) -> std::io::Result<Vec<u8>> {
        let (size, mut file) = open_plain(&self.path(digest), MAX_ARTIFACT as u64)?;
        let mut bytes = Vec::with_capacity(usize::try_from(size).unwrap_or(0));
        file.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// The artifacts whose files differ from their digest, or can't be read.
    fn damaged(&self, is_cancelled: &dyn Fn() -> bool) -> Result<Vec<Digest>> {
        let mut damaged = Vec::new();
        for digest in self.list() {
            ensure!(!is_cancelled(), "the check was cancelled");
            match self.read(digest) {
                Ok(bytes) if Digest::of(&bytes) == digest => {}
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                _ => damaged.push(digest),
            }
        }
        Ok(damaged)
    }

    /// Verifies every artifact.
    pub fn check(&self, is_cancelled: &dyn Fn() -> bool) -> Result<Vec<Damage>> {
        let damage = |digest| Damage {
            remedy: format!(
                "deploy its app again, or have it fetched from another node: wattle store repair {ARTIFACTS}"
            ),
            ..Damage::repairable(ARTIFACTS, format!("the file of {digest} differs from its digest"))
        };
        Ok(self.damaged(is_cancelled)?.into_iter().map(damage).collect())
    }

    /// Deletes the damaged artifacts, so that they are fetched again.
    pub fn remove_damaged(&self, is_cancelled: &dyn Fn() -> bool) -> Result<()> {
        for digest in self.damaged(is_cancelled)? {
            fs::remove_file(self.path(digest)).or_else(missing_is_gone)?;
        }
        Ok(())
    }

    /// The file, to send it to a neighbour (who verifies it).
    pub fn file(&self, digest: Digest) -> Option<(u64, File)> {
        open_plain(&self.path(digest), MAX_ARTIFACT as u64).ok()
    }

    /// Whether a file with this digest is stored. Its content is not verified.
    pub fn holds(&self, digest: Digest) -> bool {
        fs::symlink_metadata(self.path(digest)).is_ok_and(|file| file.is_file())
    }

    /// The size of the file, in bytes, if it is held.
    pub fn size(&self, digest: Digest) -> Option<u64> {
        let file = fs::symlink_metadata(self.path(digest)).ok()?;
        file.is_file().then_some(file.len())
    }

    /// Every digest held.
    pub fn list(&self) -> Vec<Digest> {
        self.named(".wasm")
    }

    /// Every digest held, the most recently stored first.
    pub fn newest(&self) -> Vec<Digest> {
        let stored = |digest| fs::metadata(self.path(digest)).and_then(|file| file.modified()).ok();
        let mut all = self.list();
        all.sort_by_cached_key(|digest| std::cmp::Reverse(stored(*digest)));
        all
    }

    /// The digests of the files whose names end with `ending`.
    fn named(&self, ending: &str) -> Vec<Digest> {
        let names = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        names
            .filter_map(|entry| {
                let name = entry.file_name();
                format!("sha256:{}", name.to_str()?.strip_suffix(ending)?).parse().ok()
            })
            .collect()
    }

    /// Marks an artifact as not needed by any app. Only marked artifacts are ever deleted: one that looks unused at
    /// startup may belong to a record that could not be read.
    pub fn set_aside(&self, digest: Digest) {
        if !self.holds(digest) {
            return;
        }
        self.set_aside_at().insert(digest, Instant::now());
        if let Err(error) = data_dir::replace_file(&self.note_path(digest), b"") {
            tracing::warn!(%digest, error = format!("{error:#}"), "failed to mark an unused artifact for removal");
        }
    }

    /// Deletes the artifacts that were set aside `grace` ago and are neither `needed` nor `kept`. A needed artifact
    /// loses its mark; a kept one retains it, and is deleted once it is no longer kept.
    pub fn prune(
        &self,
        needed: impl Fn(Digest) -> bool,
        kept: impl Fn(Digest) -> bool,
        grace: Duration,
    ) {
        // Just after a start, the needs may not be known yet.
        self.prune_partial(|digest| needed(digest) || self.opened.elapsed() < grace);
        for digest in self.named(SET_ASIDE) {
            let note = self.note_path(digest);
            let removed = if needed(digest) {
                fs::remove_file(&note)
            } else if kept(digest) || self.time_aside(digest) < grace {
                continue;
            } else {
                tracing::info!(%digest, "removing an artifact that no app needs any more");
                let gone = fs::remove_file(self.path(digest));
                gone.or_else(missing_is_gone).and_then(|()| fs::remove_file(&note))
            };
            match removed {
                Ok(()) => _ = self.set_aside_at().remove(&digest),
                Err(error) => {
                    tracing::warn!(%digest, %error, "can't remove an unused artifact");
                }
            }
        }
    }

    /// The time since an artifact was set aside. The date of its note counts only if an earlier run wrote that.
    fn time_aside(&self, digest: Digest) -> Duration {
        if let Some(at) = self.set_aside_at().get(&digest) {
            return at.elapsed();
        }
        let written = fs::metadata(self.note_path(digest)).and_then(|file| file.modified());
        let age = written.ok().and_then(|written| written.elapsed().ok());
        age.unwrap_or_default().max(self.opened.elapsed())
    }

    fn set_aside_at(&self) -> MutexGuard<'_, BTreeMap<Digest, Instant>> {
        self.set_aside_at.lock()
    }

    fn note_path(&self, digest: Digest) -> PathBuf {
        self.folder.join(format!("{}{SET_ASIDE}", digest.hex()))
    }

    /// The path of the artifact with this digest.
    pub fn path(&self, digest: Digest) -> PathBuf {
        self.folder.join(format!("{}.wasm", digest.hex()))
    }
}

fn missing_is_gone(error: std::io::Error) -> std::io::Result<()> {
    if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

fn check(
    wanted: Digest,
    bytes: &[u8],
    trusted: &[PublisherKey],
) -> Result<Vec<PublisherKey>, StoreArtifactError> {
    let found = Digest::of(bytes);
    if found != wanted {
        return Err(StoreArtifactError::WrongDigest { wanted, found });
    }
    Ok(artifact::verify_all(bytes, trusted)?)
}

#[cfg(test)]
mod tests {
    use wattle_contracts::key::SigningKey;

    use super::*;

    const COMPONENT: [u8; 8] = [0x00, 0x61, 0x73, 0x6d, 0x0d, 0x00, 0x01, 0x00];

    #[test]
    fn only_trusted_artifacts_are_stored_and_damage_is_detected() {
        let folder = tempfile::tempdir().unwrap();
        let key = SigningKey::from_seed([1; 32]).unwrap();
        let trusted = vec![PublisherKey::from_bytes(key.public())];
        let store = ArtifactStore::open(folder.path().join("a")).unwrap();
        let unsigned = store.put(Digest::of(&COMPONENT), &COMPONENT, &trusted);
        assert!(matches!(unsigned, Err(StoreArtifactError::Refused(_))));
        assert!(store.list().is_empty());

        let signed = artifact::sign(&COMPONENT, &key).unwrap();
        let digest = Digest::of(&signed);
        store.put(digest, &signed, &trusted).unwrap();
        assert_eq!(store.list(), [digest]);
        assert_eq!(
            store.load(digest, &trusted).unwrap().unwrap(),
            (signed.clone(), trusted.clone())
        );
        // The signature of a publisher that is no longer trusted does not count.
        assert!(store.load(digest, &[]).is_err());

        // It has not been marked as unused.
        store.prune(|_| false, |_| false, Duration::ZERO);
        store.set_aside(digest);
        // A clock that has jumped ahead since makes it no older.
        let note = fs::File::open(store.note_path(digest)).unwrap();
        note.set_modified(std::time::UNIX_EPOCH).unwrap();
        store.prune(|_| false, |_| false, Duration::from_secs(3600));
        store.prune(|_| false, |kept| kept == digest, Duration::ZERO);
        store.prune(|needed| needed == digest, |_| false, Duration::ZERO);
        // It was needed again meanwhile, which takes the note back.
        store.prune(|_| false, |_| false, Duration::ZERO);
        assert!(store.holds(digest) && store.list() == [digest]);

        let mut damaged = signed.clone();
        damaged.push(0);
        fs::write(store.path(digest), damaged).unwrap();
        assert!(store.load(digest, &trusted).unwrap().is_none());
        assert!(!store.holds(digest));

        store.put(digest, &signed, &trusted).unwrap();
        store.set_aside(digest);
        store.prune(|_| false, |kept| kept == digest, Duration::ZERO);
        assert!(store.holds(digest));
        store.prune(|_| false, |_| false, Duration::ZERO);
        assert!(store.list().is_empty() && store.named(SET_ASIDE).is_empty());
    }

    #[test]
    fn a_symlink_or_pipe_in_place_of_an_artifact_is_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let store = ArtifactStore::open(folder.path().join("a")).unwrap();
        let key = SigningKey::from_seed([1; 32]).unwrap();
        let trusted = vec![PublisherKey::from_bytes(key.public())];
        let signed = artifact::sign(&COMPONENT, &key).unwrap();
        let digest = Digest::of(&signed);
        // Even a link to valid content is refused: files outside the folder are never served.
        let elsewhere = folder.path().join("node.key");
        fs::write(&elsewhere, &signed).unwrap();
        std::os::unix::fs::symlink(&elsewhere, store.path(digest)).unwrap();
        assert!(store.file(digest).is_none() && !store.holds(digest));
        assert!(matches!(store.load(digest, &trusted), Err(StoreArtifactError::Disk(_))));
        // The fetched file replaces the link, and the link's target stays.
        store.put(digest, &signed, &trusted).unwrap();
        assert!(store.holds(digest) && elsewhere.is_file());

        fs::remove_file(store.path(digest)).unwrap();
        rustix::fs::mkfifoat(rustix::fs::CWD, store.path(digest), 0o600.into()).unwrap();
        assert!(store.file(digest).is_none() && !store.holds(digest));
        assert!(matches!(store.load(digest, &trusted), Err(StoreArtifactError::Disk(_))));
    }
}
