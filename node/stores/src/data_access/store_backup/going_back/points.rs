//! The restore points on this node's disk. Each is a folder with a backup and its description, which appears as a whole.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::record::{Migrations, StoreInstance};
use wattle_contracts::store_identity::{Incarnation, StoreId};
use wattle_mesh_core::restores::{PointCause, RestorePoint};
use wattle_node_local::data_dir::{make_private_folder, replace_file};
use wattle_node_local::timestamp;
use wattle_node_providers::sql::Databases;
use wattle_node_storage::state::{ProviderFiles, Reserve};

use super::snapshot::{Snapshot, digest_of};
use crate::data_access::store_backup::format::{Data, Section};
use crate::data_access::store_backup::names_of;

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
}

/// The change that follows a new point. Its fields are those of a [`RestorePoint`].
pub(super) struct Change {
    pub(super) instance: StoreInstance,
    pub(super) incarnation: Incarnation,
    pub(super) cause: PointCause,
    pub(super) files: BTreeMap<String, String>,
    pub(super) files_after: BTreeMap<String, String>,
    pub(super) data_after: Option<Digest>,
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
        Self { folder, reserve: Reserve::of(root), stores, all: watch::Sender::new(all) }
    }

    /// Keeps the committed state of `databases`. The `migrated` ones have an open transaction that has brought them to
    /// `migrations`, and will have these fingerprints.
    pub fn before_migration<'a>(
        &'a self,
        (instance, incarnation): (&'a StoreInstance, Incarnation),
        databases: &'a dyn Databases,
        migrations: &'a Migrations,
        migrated: Vec<(String, Digest)>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let migrated = BTreeMap::from_iter(migrated);
            let mut names = BTreeSet::from_iter(names_of(databases)?);
            names.extend(migrated.keys().cloned());
            let folder = self.scratch_for(&instance.store).await?;
            let snapshot = Snapshot::export(databases, &names, &migrated, folder).await?;

            let mut files_after = migrations.files.clone();
            files_after.extend(snapshot.migrations.clone());
            let change = Change {
                files: snapshot.migrations.clone(),
                files_after,
                data_after: Some(snapshot.fingerprint),
                ..Change::new(instance, incarnation, PointCause::Migration)
            };
            self.keep_snapshot(change, snapshot).await
        })
    }

    /// Deletes the points that `is_doomed` selects.
    pub(crate) fn remove_if(&self, is_doomed: impl Fn(&RestorePoint) -> bool) {
        for point in self.all().into_iter().filter(is_doomed) {
            self.all.send_modify(|all| all.retain(|other| *other != point));
            if let Err(error) = fs::remove_dir_all(self.folder_of(&point)) {
                tracing::warn!(store = %point.instance, %error, "can't delete a restore point");
            }
        }
    }

    pub(super) fn all(&self) -> Vec<RestorePoint> {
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

    pub(super) async fn keep_snapshot(&self, change: Change, snapshot: Snapshot) -> Result<()> {
        let backup = snapshot.into_bytes(&change);
        self.keep(change, backup).await.map(drop)
    }

    /// Keeps `backup` as a new point.
    pub(super) async fn keep(&self, change: Change, backup: Data) -> Result<RestorePoint> {
        let Change { instance, incarnation, cause, files, files_after, data_after } = change;
        let taken_at = timestamp::now();
        let draft = self.scratch(0)?;
        let backup = self.spool(&draft, backup).await?;
        let size = backup.size();
        let digest = digest_of(backup).await?;

        let id = self.all().iter().map(|one| one.id.saturating_add(1)).fold(taken_at.0, u64::max);
        let point = RestorePoint {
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
        };
        self.add(draft, point.clone()).await?;
        Ok(point)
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
