//! Makes a data folder from a backup.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::wire::RELEASE_0_3;
use wattle_mesh_net::gossip::skip_statement_numbers;
use wattle_mesh_net::{WallClock, oldest_known_version};
use wattle_node_api::Progress;
use wattle_node_base::holds::Holds;
use wattle_node_local::data_dir::{self, BACKUP, DataDir, NODE_KEY, STORE_LEDGER};
use wattle_node_providers::backends::StoreFile;
use wattle_node_storage::state::{Database, MessageTables, ReplicaLogs};

use super::OnProgress;
use super::files::{self, CopyError, unless_missing};
use super::folder::Folder;
use super::kind::{DATABASE, Kind};
use super::marker::Marker;
use super::owner::Owner;

/// Files that a restore writes even if the backup lacks them.
const ALWAYS_WRITTEN: [&str; 4] = [NODE_KEY, DATABASE, STORE_LEDGER, "said"];

/// The reaction to a file of the backup that is missing or damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnDamage {
    /// Aborts the restore.
    Fail,
    /// Restores everything else, and reports the file.
    Skip,
}

/// The result of a restore.
#[derive(Debug)]
pub struct Restored {
    /// The restored node.
    pub node: NodeId,
    /// The files that were left out, each with its damage.
    pub skipped: Vec<(PathBuf, String)>,
}

/// A file of a backup.
struct Entry {
    /// Its path in a data folder.
    file: PathBuf,
    source: PathBuf,
    /// `None` in a backup without a manifest.
    digest: Option<Digest>,
}

/// Restores `backup` to the folder `to`. After an error, `to` holds nothing of it.
pub fn restore(
    backup: &Path,
    to: &Path,
    on_damage: OnDamage,
    on_progress: &mut OnProgress<'_>,
) -> Result<Restored> {
    let shown = backup.display();
    ensure!(
        !backup.is_file(),
        "{shown} is a file, and a node's backup is a folder; to restore the backup of one store, see: wattle store restore --help"
    );
    let marker = Marker::read(backup)?;
    ensure!(marker.is_some(), "{shown} is not a backup: create one with wattle node backup");
    let folder = Folder::for_reading(backup)?;
    let entries = entries(&folder, on_damage)?;

    let to = std::path::absolute(to)?;
    let created: Vec<&Path> = to.ancestors().take_while(|folder| !folder.exists()).collect();
    let existing = to.ancestors().find(|folder| folder.exists());
    // The node's user made the backup, unless it was carried to another machine: so the place counts first.
    let owner = existing.and_then(Owner::of).or_else(|| Owner::of(&backup.join(BACKUP)));
    let data_dir = DataDir::open(&to)?;
    let root = data_dir.root();
    let _lock = files::lock(root, File::try_lock)?;
    if let Some(Marker::Restoring(names)) = Marker::read(root)? {
        remove_unfinished(root, &names)?;
    }
    if let Some(found) = files::first_in(root)? {
        bail!(
            "{} is not empty (it has {}): name a new folder with --data, or move its contents away",
            to.display(),
            found.display()
        );
    }

    let names = entries.iter().filter_map(|entry| entry.file.iter().next());
    let names = names.map(PathBuf::from).chain(ALWAYS_WRITTEN.map(PathBuf::from));
    let names: BTreeSet<PathBuf> = names.collect();
    Marker::Restoring(names.clone()).write(root)?;
    let restored = fill(&data_dir, &entries, on_damage, on_progress).and_then(|restored| {
        if let Some(owner) = owner {
            hand_over(owner, root, &names, &created)
                .with_context(|| format!("can't give {} to the node's user", root.display()))?;
        }
        Ok(restored)
    });
    if restored.is_err() {
        // If this fails too, the marker stays, and the next restore does it.
        let _ = remove_unfinished(root, &names);
        return restored;
    }
    fs::remove_file(root.join(BACKUP))?;
    File::open(root)?.sync_all()?;
    restored
}

/// The files of the latest complete backup in `folder`.
fn entries(folder: &Folder, on_damage: OnDamage) -> Result<Vec<Entry>> {
    let (root, shown) = (folder.root(), folder.root().display());
    let committed = folder.committed()?;
    let may_be_staged = committed.is_some();
    let marker = match committed {
        Some(manifest) => Some(Marker::Backup(manifest)),
        None => Marker::read(root)?,
    };
    let mut listed: Vec<(PathBuf, Option<Digest>)> = match marker {
        Some(Marker::Backup(manifest)) => {
            manifest.files.into_iter().map(|(file, digest)| (file, Some(digest))).collect()
        }
        Some(Marker::Unreadable(why)) if on_damage == OnDamage::Fail => bail!(
            "the file list of the backup {shown} is damaged or of a later version ({why}): --skip-damaged \
             restores the files that are there"
        ),
        Some(Marker::Unlisted | Marker::Unreadable(_)) => {
            let is_side_file =
                |path: &Path| matches!(Kind::of(path), Kind::Store(StoreFile::Side(_)));
            let found = files::list(root, &is_side_file)?;
            found.into_iter().map(|file| (file, None)).collect()
        }
        Some(Marker::Restoring(_)) => bail!("{shown} is an unfinished restore, not a backup"),
        Some(Marker::Incomplete) | None => {
            bail!("the backup {shown} was never completed: run wattle node backup to it again")
        }
    };
    for needed in [NODE_KEY, DATABASE].map(PathBuf::from) {
        if listed.iter().all(|(file, _)| *file != needed) {
            listed.push((needed, None));
        }
    }
    let entry = |(file, digest): (PathBuf, _)| {
        let staged = Some(folder.staged(&file)).filter(|staged| may_be_staged && staged.exists());
        Entry { source: staged.unwrap_or_else(|| root.join(&file)), file, digest }
    };
    Ok(listed.into_iter().map(entry).collect())
}

/// Copies and verifies the files, and moves the node's counters past those it may have used since the backup.
fn fill(
    data_dir: &DataDir,
    entries: &[Entry],
    on_damage: OnDamage,
    on_progress: &mut OnProgress<'_>,
) -> Result<Restored> {
    let (root, mut skipped) = (data_dir.root(), Vec::new());
    for (done, entry) in entries.iter().enumerate() {
        on_progress(Progress::of_files(done, entries.len()))?;
        let target = root.join(&entry.file);
        let Some(damage) = copy_verified(entry, &target)? else { continue };
        let source = entry.source.display();
        ensure!(
            entry.file != Path::new(NODE_KEY),
            "the node's key {source} is damaged ({damage}): use another backup"
        );
        ensure!(
            on_damage == OnDamage::Skip,
            "{source} is damaged ({damage}): use another backup, or restore the rest with --skip-damaged"
        );
        unless_missing(fs::remove_file(&target))?;
        skipped.push((entry.file.clone(), damage));
    }
    let wall = WallClock::default().now();
    let has_older_peers = oldest_known_version(root).is_some_and(|oldest| oldest < RELEASE_0_3);
    let database = Database::open(&data_dir.database())?;
    // A replica may have voted, and acknowledged writes, since the backup.
    let logs = ReplicaLogs::new(database.clone());
    logs.detach_all()?;
    // Any other store may have moved, or been deleted. This precedes the statement numbers, whose file tells the release.
    let replicas = logs.list()?.into_iter().filter(|(_, meta)| meta.standing.owns_data());
    let replicas = replicas.map(|(name, _)| name.storage).collect();
    let holds = Holds::open(data_dir)?;
    holds.change(|ledger| ledger.restore(replicas))?;
    holds.adopt_folders();
    MessageTables::new(database).begin_epoch(wall, has_older_peers)?;
    skip_statement_numbers(root, wall)
        .with_context(|| format!("can't write {}", root.display()))?;
    files::sync_folders(root, entries.iter().map(|entry| &entry.file))?;
    Ok(Restored { node: data_dir::node_id(&data_dir.known_node_key()?), skipped })
}

/// Copies a file, and returns its damage, if any. An error is not the backup's fault.
fn copy_verified(entry: &Entry, target: &Path) -> Result<Option<String>> {
    let source = match File::open(&entry.source) {
        Ok(source) => source,
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
            bail!("can't read {}: {error}; run this as root", entry.source.display())
        }
        Err(error) => return Ok(Some(CopyError::Read(error).to_string())),
    };
    let digest = match files::copy(&source, target) {
        Ok(digest) => digest,
        Err(error @ CopyError::Read(_)) => return Ok(Some(error.to_string())),
        Err(error) => return Err(error.into()),
    };
    if entry.digest.is_some_and(|listed| listed != digest) {
        return Ok(Some("it has changed since the backup was made".into()));
    }
    Ok(Kind::of(&entry.file).check(target).err().map(|why| format!("{why:#}")))
}

/// Makes `owner` the owner of the entries `names` of `root`, of `root`, and of the `created` folders above it.
fn hand_over(
    owner: Owner,
    root: &Path,
    names: &BTreeSet<PathBuf>,
    created: &[&Path],
) -> std::io::Result<()> {
    for name in names {
        unless_missing(owner.adopt_tree(&root.join(name)))?;
    }
    owner.adopt(root)?;
    created.iter().try_for_each(|folder| owner.adopt(folder))
}

/// Deletes what a restore has written to `root`, its marker last.
fn remove_unfinished(root: &Path, names: &BTreeSet<PathBuf>) -> Result<()> {
    for path in names.iter().map(|name| root.join(name)).chain([root.join(BACKUP)]) {
        let removed =
            if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        unless_missing(removed).with_context(|| format!("can't delete {}", path.display()))?;
    }
    Ok(())
}
