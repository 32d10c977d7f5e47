//! The files that this node is receiving for restores, and the folder for temporary files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tempfile::TempDir;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};
use wattle_contracts::id::{ComponentId, Digest};
use wattle_node_local::data_dir::make_private_folder;
use wattle_node_storage::state::Reserve;

use super::format::Section;

/// The folder in the data folder. A node's backup omits it.
const FOLDER: &str = ".tmp-store-backups";

/// Maximum number of files that are being received.
const MAX_UPLOADS: usize = 8;

/// The time without a part after which a file is dropped.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

const UNKNOWN: &str =
    "the node no longer has the upload, so nothing was restored: run the command again";

/// The uploads in progress, by their ids.
pub struct Uploads {
    folder: PathBuf,
    reserve: Reserve,
    all: Mutex<BTreeMap<u64, Upload>>,
}

struct Upload {
    store: ComponentId,
    file: Arc<File>,
    missing_bytes: u64,
    replace: bool,
    expires: Instant,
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

    /// Begins to receive `size` bytes. The id is unguessable, so only the admitted operator can continue.
    pub(super) fn begin(
        self: &Arc<Self>,
        store: &ComponentId,
        size: u64,
        replace: bool,
    ) -> Result<u64> {
        // The data is on the disk twice until the restore ends.
        self.reserve.check(size.saturating_mul(2)).context("there is no room for the backup")?;
        let file = Arc::new(tempfile::tempfile_in(self.scratch()?.path())?);
        let (id, expires) = (SmallRng::from_os_rng().random(), Instant::now() + IDLE_TIMEOUT);
        let mut all = self.lock();
        // This one takes the place of an interrupted attempt.
        all.retain(|_, other| other.store != *store);
        ensure!(
            all.len() < MAX_UPLOADS,
            "the node is receiving {MAX_UPLOADS} backups already: try again later"
        );
        all.insert(
            id,
            Upload { store: store.clone(), file, missing_bytes: size, replace, expires },
        );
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
        spawn_blocking(move || (&*file).write_all(&data)).await?.context("can't store the backup")
    }

    /// Returns the file if it has this `digest`, and whether it may replace data.
    pub(super) async fn finish(
        &self,
        store: &ComponentId,
        id: u64,
        digest: Digest,
    ) -> Result<(Section, bool)> {
        let upload =
            self.lock().remove(&id).filter(|upload| upload.store == *store).context(UNKNOWN)?;
        let backup = Section::of(upload.file.try_clone()?)?;
        let mut rest = backup.clone();
        let found = spawn_blocking(move || {
            Digest::of_parts(std::iter::from_fn(|| rest.next_part().transpose()))
        });
        ensure!(
            found.await?? == digest,
            "the backup has changed on its way to the node, so nothing was restored"
        );
        Ok((backup, upload.replace))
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
