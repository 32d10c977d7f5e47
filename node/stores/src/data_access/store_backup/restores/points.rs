//! The restore points on this node's disk. Each is a folder with a backup and its description, which appears as a whole.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use anyhow::{Context as _, Result, ensure};
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::record::{Migrations, StoreInstance};
use wattle_contracts::store_identity::{Incarnation, StoreId};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::restores::{PointCause, RestorePoint};
use wattle_node_base::lock;
use wattle_node_local::data_dir::{make_private_folder, replace_file};
use wattle_node_local::timestamp;
use wattle_node_providers::sql::Databases;
use wattle_node_storage::state::{ProviderFiles, Reserve};

use super::snapshot::{Snapshot, digest_of};
use super::{applied_migrations, shortened};
use crate::data_access::BackgroundDrop;
use crate::data_access::store_backup::format::{Data, Section};

/// The files of a point. `wattle store restore` reads the first.
const BACKUP: &str = "backup";
const ABOUT: &str = "about.json";

const NO_ROOM: &str = "there is no room for a copy of the store";

/// The restore points of all stores of a node.
pub struct RestorePoints {
    folder: PathBuf,
    reserve: Reserve,
    stores: ProviderFiles,
    all: watch::Sender<Vec<RestorePoint>>,
    /// The number of times that the databases of any store were replaced.
    replacements: watch::Sender<u64>,
    /// The stores whose points stay on this node for now.
    withheld: Mutex<Vec<Weak<ComponentId>>>,
}

/// The change that follows a new point. Its fields are those of a [`RestorePoint`].
#[derive(Clone)]
pub(super) struct Change {
    pub(super) instance: StoreInstance,
    pub(super) incarnation: Incarnation,
    pub(super) cause: PointCause,
    pub(super) files: BTreeMap<String, String>,
    pub(super) files_after: BTreeMap<String, String>,
    pub(super) data_after: Option<Digest>,
    pub(super) unfinished: Option<Digest>,
    pub(super) returns_to: Option<u64>,
    pub(super) order: Option<u64>,
    pub(super) failure: Option<String>,
}

impl Change {
    pub(super) fn new(
        instance: &StoreInstance,
        incarnation: Incarnation,
        cause: PointCause,
    ) -> Self {
        Self {
            instance: instance.clone(),
            incarnation,
            cause,
            files: BTreeMap::new(),
            files_after: BTreeMap::new(),
            data_after: None,
            unfinished: None,
            returns_to: None,
            order: None,
            failure: None,
        }
    }
}

impl RestorePoints {
    /// The folder in the data folder.
    pub(crate) const FOLDER: &str = "restore-points";

    /// Lists the points in the data folder `root`, and deletes the unfinished ones.
    pub fn open(root: &Path, stores: ProviderFiles) -> Self {
        let folder = root.join(Self::FOLDER);
        let mut all = Vec::new();
        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            let path = entry.path();
            if entry.file_name().as_encoded_bytes().starts_with(b".tmp") {
                _ = fs::remove_dir_all(path);
                continue;
            }
            match fs::read(path.join(ABOUT)).and_then(|json| Ok(serde_json::from_slice(&json)?)) {
                Ok(point) => all.push(point),
                Err(error) => tracing::warn!(?path, %error, "can't read a restore point"),
            }
        }
        Self {
            folder,
            reserve: Reserve::of(root),
            stores,
            all: watch::Sender::new(all),
            replacements: watch::Sender::new(0),
            withheld: Mutex::default(),
        }
    }

    /// Keeps the committed state of `databases`. The `migrated` ones have an open transaction that has brought them to
    /// `migrations`, and will have these fingerprints. An error is kept in place of the point.
    pub fn before_migration<'a>(
        &'a self,
        (instance, incarnation): (&'a StoreInstance, Incarnation),
        databases: &'a dyn Databases,
        migrations: &'a Migrations,
        migrated: Vec<(String, Digest)>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let change = |files: BTreeMap<String, String>| Change {
                files_after: migrations.files.clone().into_iter().chain(files.clone()).collect(),
                files,
                ..Change::new(instance, incarnation, PointCause::Migration)
            };
            let keep = async {
                let folder = self.scratch_for(&instance.store).await?;
                let snapshot =
                    Snapshot::take(databases, migrated.into_iter().collect(), folder).await?;
                let change = Change {
                    data_after: Some(snapshot.fingerprint),
                    ..change(snapshot.migrations.clone())
                };
                self.keep_snapshot(change, snapshot).await
            };

            let kept = keep.await;
            if let Err(error) = &kept {
                let applied = applied_migrations(databases).await.unwrap_or_default();
                self.keep_failure(change(applied), error).await;
            }
            kept.map(drop)
        })
    }

    /// Notes that the databases of a store were replaced, and so may have other migrations.
    pub fn note_replacement(&self) {
        self.replacements.send_modify(|count| *count += 1);
    }

    pub(super) fn watch_replacements(&self) -> watch::Receiver<u64> {
        self.replacements.subscribe()
    }

    /// Offers no point of `store` until the result is dropped. A replica would offer a deleted one back.
    pub(super) fn withhold(&self, store: &ComponentId) -> Arc<ComponentId> {
        let guard = Arc::new(store.clone());
        let mut withheld = lock(&self.withheld);
        withheld.retain(|one| one.strong_count() > 0);
        withheld.push(Arc::downgrade(&guard));
        guard
    }

    /// Whether other nodes may get `point` now.
    pub(super) fn may_offer(&self, point: &RestorePoint) -> bool {
        let is_withheld = lock(&self.withheld)
            .iter()
            .filter_map(Weak::upgrade)
            .any(|store| *store == point.instance.store);
        point.cause != PointCause::Upload && !is_withheld && self.all.borrow().contains(point)
    }

    /// Deletes the points that `is_doomed` selects.
    pub(crate) fn remove_if(&self, is_doomed: impl Fn(&RestorePoint) -> bool) {
        for point in self.all().into_iter().filter(is_doomed) {
            self.all.send_modify(|all| all.retain(|other| !other.is_same(&point)));
            // Deleting a large file takes longer than an election timeout.
            let discard = |bin: TempDir| {
                let bin = BackgroundDrop::from(bin);
                fs::rename(self.folder_of(&point), bin.path())
            };
            let discarded = TempDir::new_in(&self.folder).and_then(discard);
            if let Err(error) = discarded.or_else(|_| fs::remove_dir_all(self.folder_of(&point))) {
                tracing::warn!(store = %point.instance, %error, "can't delete a restore point");
            }
        }
    }

    /// The points of all stores on this node.
    pub fn all(&self) -> Vec<RestorePoint> {
        self.all.borrow().clone()
    }

    pub(super) fn watch(&self) -> watch::Receiver<Vec<RestorePoint>> {
        self.all.subscribe()
    }

    /// Opens and verifies the backup of `point`.
    pub(super) async fn read(&self, point: &RestorePoint) -> Result<Section> {
        let path = self.folder_of(point).join(BACKUP);
        let read = async {
            let backup = Section::of(File::open(&path)?)?.range(0, point.size)?;
            ensure!(
                digest_of(backup.clone()).await? == point.digest,
                "it differs from its checksum"
            );
            Ok(backup)
        };
        read.await.with_context(|| format!("the restore point {} is damaged", path.display()))
    }

    pub(super) async fn keep_snapshot(
        &self,
        change: Change,
        snapshot: Snapshot,
    ) -> Result<RestorePoint> {
        let backup = snapshot.into_bytes(&change);
        self.keep(change, backup).await
    }

    /// Keeps `backup` as a new point.
    pub(super) async fn keep(&self, change: Change, backup: Data) -> Result<RestorePoint> {
        let taken_at = timestamp::now();
        let draft = self.draft()?;
        let backup = self.spool(&draft, backup).await?;
        let size = backup.size();

        // Writers may be waiting, so the disk and the processor work at once.
        let file = File::open(draft.path().join(BACKUP))?;
        let (digest, synced) =
            tokio::join!(digest_of(backup), spawn_blocking(move || file.sync_data()));
        synced??;

        let point = self.describe(change, taken_at, digest?, size);
        self.add(draft, point.clone()).await?;
        Ok(point)
    }

    /// Moves the file `backup`, which is in the data folder and has this `digest`, into a new point.
    pub(super) async fn keep_file(
        &self,
        change: Change,
        backup: &Path,
        digest: Digest,
    ) -> Result<RestorePoint> {
        let draft = self.draft()?;
        let point = self.describe(change, timestamp::now(), digest, backup.metadata()?.len());
        fs::rename(backup, draft.path().join(BACKUP))?;
        self.add(draft, point.clone()).await?;
        Ok(point)
    }

    /// Keeps the `error` for which `change` has no backup. If the disk refuses even that, it lasts until a restart.
    pub(super) async fn keep_failure(&self, change: Change, error: &anyhow::Error) -> RestorePoint {
        let change = Change { failure: Some(shortened(error)), ..change };
        self.keep(change.clone(), stream::empty().boxed()).await.unwrap_or_else(|_| {
            let point = self.describe(change, timestamp::now(), Digest::of(&[]), 0);
            self.all.send_modify(|all| all.push(point.clone()));
            point
        })
    }

    /// Notes that the change after `point` is complete.
    pub(super) async fn finish(&self, point: &RestorePoint) {
        if point.unfinished.is_none() {
            return;
        }
        let finished = RestorePoint { unfinished: None, ..point.clone() };
        self.all.send_modify(|all| {
            all.iter_mut().filter(|one| one.is_same(point)).for_each(|one| one.unfinished = None)
        });

        let file = self.folder_of(point).join(ABOUT);
        let save = move || anyhow::Ok(replace_file(&file, &serde_json::to_vec(&finished)?)?);
        if let Ok(Err(error)) = spawn_blocking(save).await {
            tracing::warn!(store = %point.instance, %error, "can't note the end of a restore");
        }
    }

    fn describe(
        &self,
        change: Change,
        taken_at: UnixMillis,
        digest: Digest,
        size: u64,
    ) -> RestorePoint {
        let Change {
            instance,
            incarnation,
            cause,
            files,
            files_after,
            data_after,
            unfinished,
            returns_to,
            order,
            failure,
        } = change;
        let id = self.all().iter().map(|one| one.id.saturating_add(1)).fold(taken_at.0, u64::max);
        RestorePoint {
            id,
            instance,
            incarnation,
            taken_at,
            cause,
            files,
            files_after,
            data_after,
            digest,
            size,
            unfinished,
            returns_to,
            order,
            failure,
        }
    }

    /// Keeps a copy of another node's `point`.
    pub(super) async fn receive(&self, point: RestorePoint, backup: Data) -> Result<()> {
        let draft = self.scratch(point.size)?;
        let backup = self.spool(&draft, backup).await?;
        let is_intact = backup.size() == point.size && digest_of(backup).await? == point.digest;
        ensure!(is_intact, "the restore point has changed on its way");
        self.add(draft, point).await
    }

    /// A temporary folder with room for `bytes`.
    pub(super) fn scratch(&self, bytes: u64) -> Result<TempDir> {
        self.reserve.check(bytes).context(NO_ROOM)?;
        self.draft()
    }

    fn draft(&self) -> Result<TempDir> {
        make_private_folder(&self.folder)?;
        Ok(TempDir::new_in(&self.folder)?)
    }

    /// A temporary folder for the files of `store`. There is room for a backup of them too, and for the store to grow.
    pub(super) async fn scratch_for(&self, store: &ComponentId) -> Result<TempDir> {
        let files = self.stores.clone();
        let store = store.clone();
        let size = spawn_blocking(move || files.size(&store)).await??;
        self.scratch(size.bytes.saturating_mul(3))
    }

    /// Writes `backup` into `folder`.
    pub(super) async fn spool(&self, folder: &TempDir, mut backup: Data) -> Result<Section> {
        let mut file = File::create_new(folder.path().join(BACKUP))?;
        while let Some(part) = backup.try_next().await.map_err(anyhow::Error::msg)? {
            self.reserve.check(part.len() as u64).context(NO_ROOM)?;
            file = spawn_blocking(move || file.write_all(&part).map(|()| file)).await??;
        }
        Ok(Section::of(file)?)
    }

    /// Makes the backup in `draft` durable, and lists it.
    async fn add(&self, draft: TempDir, point: RestorePoint) -> Result<()> {
        let folder = self.folder_of(&point);
        let all = self.all.clone();
        let add = move || {
            let backup = File::options().write(true).open(draft.path().join(BACKUP))?;
            backup.write_all_at(format!("\n{}\n", point.digest).as_bytes(), point.size)?;
            backup.sync_all()?;
            replace_file(&draft.path().join(ABOUT), &serde_json::to_vec(&point)?)?;
            fs::rename(draft.path(), &folder)?;
            for parent in folder.ancestors().skip(1).take(2) {
                File::open(parent)?.sync_all()?;
            }
            all.send_modify(|all| all.push(point));
            Ok(())
        };
        spawn_blocking(add).await?
    }

    fn folder_of(&self, point: &RestorePoint) -> PathBuf {
        let ComponentId { app, name } = &point.instance.store;
        let store = StoreId::new(&point.instance, point.incarnation);
        self.folder.join(format!("{app}.{name}.{store}.{}", point.id))
    }
}
