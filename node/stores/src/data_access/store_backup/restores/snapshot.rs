//! One state of a store in temporary files, with the fingerprint of the app's data.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::PathBuf;

use anyhow::Result;
use futures::TryStreamExt as _;
use tempfile::TempDir;
use tokio::task::spawn_blocking;
use wattle_contracts::id::Digest;
use wattle_contracts::provider::SqlRequest;
use wattle_contracts::record::{Migration, StoreInstance};
use wattle_node_local::timestamp;
use wattle_node_providers::sql::exported::Differences;
use wattle_node_providers::sql::{Databases, exported};

use super::entries;
use super::points::Change;
use crate::data_access::BackgroundDrop;
use crate::data_access::store_backup::format::{Data, Head, Record, Section, VERSION, Writer};
use crate::data_access::store_backup::{bytes_of, dump, lines_of};

const SQL_CONTRACT: &str = "wattle:sql";

pub(super) struct Snapshot {
    pub(super) fingerprint: Digest,
    /// The checksums of the applied migrations, by path.
    pub(super) migrations: BTreeMap<String, String>,
    /// The backup that it was read from, if any.
    backup: Option<Section>,
    /// The records of that backup, if they are keys or objects.
    entries: Option<Section>,
    /// The file of each database.
    databases: BTreeMap<String, PathBuf>,
    folder: BackgroundDrop<TempDir>,
}

impl Snapshot {
    /// Copies `all` databases into `folder`. The `known` fingerprints count instead of those of the files.
    pub(super) async fn take(
        all: &dyn Databases,
        known: BTreeMap<String, Digest>,
        folder: TempDir,
    ) -> Result<Self> {
        let taken = all.snapshot().await?;
        let path = folder.path().to_owned();
        let files = spawn_blocking(move || taken.write_to(&path)).await??;

        let snapshot = Self { databases: files.into_iter().collect(), ..Self::empty(folder) };
        snapshot.summarize(known).await
    }

    /// Reads `backup`, and unpacks any databases into `folder`.
    pub(super) async fn of_backup(mut backup: Section, folder: TempDir) -> Result<Self> {
        let mut snapshot = Self { backup: Some(backup.clone()), ..Self::empty(folder) };
        if backup.head()?.contract != SQL_CONTRACT {
            let fingerprint = entries::fingerprint(backup.clone()).await?;
            return Ok(Self { fingerprint, entries: Some(backup), ..snapshot });
        }

        let mut records = backup.records();
        while let Some((record, mut bytes)) = records.try_next().await? {
            if let Record::Database(name) = record {
                let mut file = File::create(snapshot.add_database(&name))?;
                spawn_blocking(move || io::copy(&mut bytes, &mut file)).await??;
            }
        }
        snapshot.summarize(BTreeMap::new()).await
    }

    pub(super) fn databases(&self) -> BTreeSet<String> {
        self.databases.keys().cloned().collect()
    }

    /// Describes its differences from the state `old` of the same store.
    pub(super) async fn changes_since(&self, old: &Self) -> Result<Differences> {
        if let (Some(old), Some(new)) = (&old.entries, &self.entries) {
            return Ok(Differences {
                lines: entries::differences(old, new).await?,
                resends: false,
            });
        }

        let mut lines = Vec::new();
        let mut resends = false;
        for path in self.migrations.keys() {
            if !old.migrations.contains_key(path) {
                lines.push(format!("migration {path}"));
            }
        }
        for name in &self.databases() | &old.databases() {
            let before = old.databases.get(&name).cloned();
            let after = self.databases.get(&name).cloned();
            let compare = move || exported::differences(before.as_deref(), after.as_deref());
            let found = spawn_blocking(compare).await??;
            resends |= found.resends;
            for line in found.lines {
                let is_default = name == SqlRequest::DEFAULT;
                lines.push(if is_default { line } else { format!("database {name}, {line}") });
            }
        }
        Ok(Differences { lines, resends })
    }

    /// Deletes its temporary files, and returns the backup that it was read from.
    pub(super) fn into_backup(self) -> Option<Section> {
        self.backup
    }

    /// Its backup, for the point before `change`.
    pub(super) fn into_bytes(self, change: &Change) -> Data {
        let Self { backup, databases, folder, .. } = self;
        if let Some(backup) = backup {
            return backup.data();
        }

        // The migrations of a store tell whether an order is carried out, so their databases must be restored last.
        let mut databases = Vec::from_iter(databases);
        databases.sort_by_key(|(name, _)| {
            let mut paths = change.files.keys().chain(change.files_after.keys());
            paths.any(|path| {
                change.files.get(path) != change.files_after.get(path)
                    && Migration::place(path).is_some_and(|(database, _)| database == name)
            })
        });
        let head = head(&change.instance, SQL_CONTRACT);
        bytes_of(lines_of(move |out| async move {
            let _folder = folder;
            let mut out = Writer::new(out);
            out.head(&head).await?;
            dump::database_files(databases, out).await.map(|_| None)
        }))
    }

    fn empty(folder: TempDir) -> Self {
        Self {
            fingerprint: Digest::of(&[]),
            migrations: BTreeMap::new(),
            backup: None,
            entries: None,
            databases: BTreeMap::new(),
            folder: folder.into(),
        }
    }

    /// The path for a database. Its name may come from an upload, so it is no part of that.
    fn add_database(&mut self, name: &str) -> PathBuf {
        let path = self.folder.path().join(Digest::of(name.as_bytes()).hex());
        self.databases.insert(name.into(), path.clone());
        path
    }

    async fn summarize(mut self, mut fingerprints: BTreeMap<String, Digest>) -> Result<Self> {
        for (name, path) in self.databases.clone() {
            let known = fingerprints.get(&name).copied();
            let summary = spawn_blocking(move || exported::summary(&path, known)).await??;
            self.migrations.extend(summary.migrations);
            fingerprints.insert(name, summary.fingerprint);
        }

        // A restore empties a database that its backup lacks.
        fingerprints.retain(|_, fingerprint| *fingerprint != Digest::of(&[]));
        let parts: Vec<_> =
            fingerprints.iter().map(|(name, digest)| format!("{name} {digest}")).collect();
        self.fingerprint = Digest::of(parts.join("\n").as_bytes());
        Ok(self)
    }
}

/// The first line of a point's backup.
pub(super) fn head(instance: &StoreInstance, contract: &str) -> Head {
    Head {
        version: VERSION,
        contract: contract.into(),
        store: instance.store.clone(),
        taken_at: timestamp::rfc3339(timestamp::now().0),
        origin: None,
        instance: Some(instance.clone()),
    }
}

pub(super) async fn digest_of(mut bytes: Section) -> Result<Digest> {
    let parts = std::iter::from_fn(move || bytes.next_part().transpose());
    Ok(spawn_blocking(move || Digest::of_parts(parts)).await??)
}
