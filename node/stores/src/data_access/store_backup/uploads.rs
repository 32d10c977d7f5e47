//! The files that this node is receiving for restores and imports, and the folder for temporary files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ring::digest::{Context as Hasher, SHA256};
use tempfile::TempDir;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};
use wattle_contracts::id::{ComponentId, Digest};
use wattle_node_local::data_dir::make_private_folder;
use wattle_node_storage::state::Reserve;

use super::format::Section;
use crate::data_access::BackgroundDrop;

/// The folder in the data folder. A node's backup omits it.
const FOLDER: &str = ".tmp-store-backups";

/// Maximum number of files that are being received.
const MAX_UPLOADS: usize = 8;

/// The time without a part after which a file is dropped.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

const UNKNOWN: &str =
    "the node no longer has the upload, so the store was not changed: run the command again";

/// The uploads in progress, by their ids.
pub struct Uploads {
    folder: PathBuf,
    reserve: Reserve,
    all: Mutex<BTreeMap<u64, Upload>>,
}

struct Upload {
    store: ComponentId,
    file: Arc<UploadedFile>,
    missing_bytes: u64,
    expires: Instant,
}

/// The bytes of an upload. Dropping it deletes them.
pub(super) struct UploadedFile {
    folder: BackgroundDrop<TempDir>,
    /// The hash of the bytes so far.
    hasher: Mutex<Hasher>,
    replace: bool,
}

impl Uploads {
    /// Deletes what a crash has left in the data folder `root`.
    pub fn new(root: &Path) -> Arc<Self> {
        let folder = root.join(FOLDER);
        _ = fs::remove_dir_all(&folder);
        Arc::new(Self { folder, reserve: Reserve::of(root), all: Mutex::default() })
    }

    /// A folder for temporary files.
    pub(crate) fn scratch(&self) -> Result<TempDir> {
        let created =
            make_private_folder(&self.folder).and_then(|()| TempDir::new_in(&self.folder));
        created.with_context(|| format!("can't write to {}", self.folder.display()))
    }

    /// A file without a name.
    pub(super) fn temporary_file(&self) -> Result<File> {
        Ok(tempfile::tempfile_in(self.scratch()?.path())?)
    }

    /// Fails unless the disk has `bytes` to spare.
    pub(super) fn check_room(&self, bytes: u64) -> Result<()> {
        self.reserve.check(bytes)
    }

    /// Begins to receive `size` bytes. The id is unguessable, so only the admitted operator can continue.
    pub(super) fn begin(
        self: &Arc<Self>,
        store: &ComponentId,
        size: u64,
        replace: bool,
    ) -> Result<u64> {
        // The data is on the disk twice until the restore ends.
        self.reserve.check(size.saturating_mul(2)).context("there is no room for the file")?;
        let hasher = Mutex::new(Hasher::new(&SHA256));
        let file = Arc::new(UploadedFile { folder: self.scratch()?.into(), hasher, replace });
        File::create(file.path())?;
        let id = rand::random();
        let expires = Instant::now() + IDLE_TIMEOUT;
        let mut all = self.lock();
        // This one takes the place of an interrupted attempt.
        all.retain(|_, other| other.store != *store);
        ensure!(
            all.len() < MAX_UPLOADS,
            "the node is receiving {MAX_UPLOADS} backups already: try again later"
        );
        all.insert(id, Upload { store: store.clone(), file, missing_bytes: size, expires });
        tokio::spawn(Arc::clone(self).expire(id));
        Ok(id)
    }

    pub(super) async fn append(&self, store: &ComponentId, id: u64, data: Vec<u8>) -> Result<()> {
        let file = {
            let mut all = self.lock();
            let upload =
                all.get_mut(&id).filter(|upload| upload.store == *store).context(UNKNOWN)?;
            let missing = upload.missing_bytes.checked_sub(data.len() as u64);
            upload.missing_bytes = missing.context("the backup is longer than announced")?;
            upload.expires = Instant::now() + IDLE_TIMEOUT;
            Arc::clone(&upload.file)
        };
        spawn_blocking(move || file.append(&data)).await?.context("can't store the file")
    }

    /// Returns the file if it has this `digest`, and whether it may replace data.
    pub(super) fn finish(
        &self,
        store: &ComponentId,
        id: u64,
        digest: Digest,
    ) -> Result<(Section, bool)> {
        let file = self.take(store, id, digest)?;
        Ok((Section::of(File::open(file.path())?)?, file.replace))
    }

    /// Ends an upload, and returns its file if that has this `digest`.
    pub(super) fn take(
        &self,
        store: &ComponentId,
        id: u64,
        digest: Digest,
    ) -> Result<Arc<UploadedFile>> {
        let upload =
            self.lock().remove(&id).filter(|upload| upload.store == *store).context(UNKNOWN)?;
        let found = upload.file.hasher().clone().finish();
        ensure!(
            found.as_ref() == digest.as_bytes(),
            "the file has changed on its way to the node, so the store was not changed"
        );
        Ok(upload.file)
    }

    async fn expire(self: Arc<Self>, id: u64) {
        loop {
            let expires = self.lock().get(&id).map(|upload| upload.expires);
            match expires {
                Some(expires) if expires > Instant::now() => sleep_until(expires).await,
                _ => break,
            }
        }
        self.lock().remove(&id);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Upload>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl UploadedFile {
    pub(super) fn path(&self) -> PathBuf {
        self.folder.path().join("upload")
    }

    /// Blocks.
    fn append(&self, data: &[u8]) -> io::Result<()> {
        let mut hasher = self.hasher();
        hasher.update(data);
        let written = File::options()
            .append(true)
            .open(self.path())
            .and_then(|mut file| file.write_all(data));
        // The hash no longer vouches for a file with a failed write.
        written.inspect_err(|_| _ = fs::remove_file(self.path()))
    }

    fn hasher(&self) -> MutexGuard<'_, Hasher> {
        self.hasher.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
