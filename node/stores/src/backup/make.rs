//! Makes a backup.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use wattle_contracts::id::{Digest, NodeId};
use wattle_node_api::Progress;
use wattle_node_base::holds::{lacks_database, missing_files};
use wattle_node_local::data_dir::{self, BACKUP, DataDir, NODE_KEY, PROVIDERS};
use wattle_node_providers::backends::{DatabaseFormat, FileSnapshot, StoreFile};
use wattle_node_storage::state::{BlobSnapshot, Database, DatabaseSnapshot, ProviderFiles};

use super::files::{self, unless_missing};
use super::folder::Folder;
use super::kind::{DATABASE, Kind, node_of_key};
use super::marker::{Manifest, Marker};
use super::owner::Owner;
use super::{BEFORE_ENCRYPTION, OnProgress};
use crate::replica_files::{mismatched_replicas, unsound_copies};

/// Number of names in the path of the folder of a backend's database: `providers/APP/PROVIDER/DATABASE`.
const DATABASE_FOLDER_DEPTH: usize = 4;

/// Backs up a data folder on which no node runs, and returns the node's id.
pub fn make_of_stopped(data: &Path, to: &Path, on_progress: &mut OnProgress<'_>) -> Result<NodeId> {
    let (node, ()) =
        with_stopped(data, |data_dir, database| make(data_dir, database, to, on_progress))?;
    Ok(node)
}

/// Opens a data folder on which no node runs for `work`, and returns the node's id with the result.
pub fn with_stopped<T>(
    data: &Path,
    work: impl FnOnce(&DataDir, &Database) -> Result<T>,
) -> Result<(NodeId, T)> {
    ensure!(data.is_dir(), "there is no data folder {}: name one with --data", data.display());
    let data_dir = DataDir::open(data)?;
    let key = data_dir.known_node_key();
    let key = key.with_context(|| format!("{} is not a node's data folder", data.display()))?;
    let _lock = data_dir.lock()?;
    let done = open_database(&data_dir).and_then(|database| work(&data_dir, &database));
    // Locking and opening the folder may have rewritten these.
    if let Some(owner) = Owner::of(data_dir.root()) {
        for name in ["formats", "lock", DATABASE] {
            unless_missing(owner.adopt_tree(&data_dir.root().join(name)))?;
        }
    }
    done.map(|result| (data_dir::node_id(&key), result))
}

/// Backs up a data folder, whose `database` is open, to the folder `to`.
pub fn make(
    data_dir: &DataDir,
    database: &Database,
    to: &Path,
    on_progress: &mut OnProgress<'_>,
) -> Result<()> {
    let is_new = !to.exists();
    let folder = open_target(data_dir, to)?;
    let previous = claim(&folder, data_dir)?;
    let mut staging =
        Staging { data_dir, folder: &folder, previous: &previous, files: BTreeMap::new() };
    if let Err(error) = staging.copy_all(database, on_progress) {
        // A first backup resumes with what it has copied. Otherwise the space is given back.
        if !matches!(previous, Marker::Incomplete) {
            let _ = folder.discard_staged();
        }
        return Err(error);
    }
    let files = staging.files;
    let names: Vec<PathBuf> = files.keys().cloned().chain([BACKUP.into()]).collect();
    folder.commit(Manifest { node: data_dir::node_id(&data_dir.known_node_key()?), files })?;
    folder.recover().context("the new backup can be restored, but is not in its final place")?;
    // The node's user makes the next backup. A disk without owners refuses this, and needs none.
    if let Some(owner) = Owner::of(data_dir.root()) {
        let folders = files::folders_of(&names).into_iter();
        let folders = folders.filter(|folder| is_new || !folder.as_os_str().is_empty());
        for path in names.iter().map(PathBuf::as_path).chain(folders) {
            let _ = owner.adopt(&folder.root().join(path));
        }
    }
    Ok(())
}

fn open_target(data_dir: &DataDir, to: &Path) -> Result<Folder> {
    ensure!(to.is_absolute(), "{} is not an absolute path", to.display());
    data_dir::make_private_folder(to).with_context(|| format!("can't create {}", to.display()))?;
    let to = to.canonicalize()?;
    let providers = data_dir.providers().canonicalize().unwrap_or_else(|_| data_dir.providers());
    if to != data_dir.root().join(BEFORE_ENCRYPTION)
        && [data_dir.root(), &providers]
            .iter()
            .any(|own| to.starts_with(own) || own.starts_with(&to))
    {
        bail!("the data folder can't be copied into itself: name a folder elsewhere");
    }
    Folder::for_writing(&to)
}

/// Checks that `folder` is empty or holds a backup of this node, and returns its marker.
fn claim(folder: &Folder, data_dir: &DataDir) -> Result<Marker> {
    let (root, shown) = (folder.root(), folder.root().display());
    folder.recover()?;
    let marker = match Marker::read(root)? {
        Some(marker) => marker,
        None => {
            if let Some(found) = files::first_in(root)? {
                let found = found.display();
                bail!(
                    "{shown} is not empty (it has {found}) and is not a backup: name a new folder"
                );
            }
            Marker::Incomplete.write(root)?;
            Marker::Incomplete
        }
    };
    let node = match &marker {
        Marker::Backup(manifest) => Some(manifest.node),
        Marker::Incomplete | Marker::Unlisted => node_of_key(&root.join(NODE_KEY)).ok(),
        Marker::Restoring(_) => bail!("{shown} holds an unfinished restore: name a new folder"),
        Marker::Unreadable(why) => bail!(
            "the file list of the backup {shown} is damaged or of a later version ({why}): name a new folder"
        ),
    };
    let mut keys = data_dir.former_node_keys()?;
    keys.push(data_dir.known_node_key()?);
    if let Some(node) = node.filter(|node| keys.iter().all(|key| data_dir::node_id(key) != *node)) {
        bail!("{shown} is a backup of another node, {node}: name a new folder");
    }
    Ok(marker)
}

/// A backup that is not committed yet.
struct Staging<'a> {
    data_dir: &'a DataDir,
    folder: &'a Folder,
    previous: &'a Marker,
    files: BTreeMap<PathBuf, Digest>,
}

impl Staging<'_> {
    fn copy_all(&mut self, database: &Database, on_progress: &mut OnProgress<'_>) -> Result<()> {
        check_store_files(self.data_dir, database)?;
        let root = self.data_dir.root();
        let left_out = unsound_folders(self.data_dir, database);
        let is_left_out = |path: &Path| left_out.iter().any(|folder| folder == path);
        let (blobs, begun) = BlobSnapshot::take(&self.data_dir.providers(), || {
            anyhow::Ok((begin_snapshots(root, &is_left_out)?, DatabaseSnapshot::begin(database)?))
        });
        let (databases, rows) = begun?;

        // Databases first: their files grow for as long as a snapshot is open.
        let count = databases.len();
        for (done, (file, copy_to)) in databases.into_iter().enumerate() {
            let mut on_step = || on_progress(Progress::of_files(done, count));
            on_step()?;
            self.add_database(&file, |to| copy_to(to, &mut on_step))?;
        }
        let mut on_rows = |done, of| on_progress(Progress { files: false, done, of });
        self.add_database(Path::new(DATABASE), |to| rows.copy_to(to, &mut on_rows))?;

        let is_database = |path: &Path| {
            matches!(
                Kind::of(path),
                Kind::Database | Kind::Store(StoreFile::Database(_) | StoreFile::Side(_))
            )
        };
        // A repair sets damaged databases aside in `.damaged` and `state.redb.damaged`.
        let listed = files::list(root, &|path| {
            is_database(path)
                || is_left_out(path)
                || path.as_os_str().as_encoded_bytes().ends_with(b".damaged")
        })?;
        let all = blobs.files(listed.iter().map(|file| root.join(file)).collect())?;
        drop(listed);
        for (done, path) in all.iter().enumerate() {
            on_progress(Progress::of_files(done, all.len()))?;
            let file = path.strip_prefix(root)?;
            let opened = if file.starts_with(PROVIDERS) {
                blobs.open(path).map(Some)
            } else {
                // An unused component file or an old log may have been deleted since it was listed.
                unless_missing(File::open(path))
            };
            let failed = || format!("can't copy {}", path.display());
            if let Some(source) = opened.with_context(failed)? {
                self.add_file(file, &source).with_context(failed)?;
            }
        }
        // Files may have vanished during the copy.
        check_store_files(self.data_dir, database)?;
        on_progress(Progress::of_files(all.len(), all.len()))
    }

    /// Stages the database that `write` creates at the path it is given.
    fn add_database(&mut self, file: &Path, write: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
        let (staged, source) = (self.folder.staged(file), self.data_dir.root().join(file));
        let add = || {
            self.check_not_foreign(file)?;
            files::make_room_for(&staged)?;
            write(&staged)?;
            // Before the digest: opening a database changes its file.
            check(file, &staged)?;
            let copy = File::open(&staged)?;
            copy.sync_all()?;
            anyhow::Ok(files::digest(&copy)?)
        };
        let (from, to) = (source.display(), self.folder.root().display());
        let digest = add().with_context(|| format!("can't copy {from} to {to}"))?;
        self.files.insert(file.to_owned(), digest);
        Ok(())
    }

    /// Stages a file, unless the folder has an intact copy already.
    fn add_file(&mut self, file: &Path, source: &File) -> Result<()> {
        self.check_not_foreign(file)?;
        let (staged, in_place) = (self.folder.staged(file), self.folder.root().join(file));
        // A staged file replaces the one in place, so only the former counts if both exist.
        let existing = [&staged, &in_place].into_iter().find(|copy| copy.exists());
        let mut reused = None;
        if let Some(copy) = existing {
            let digest = files::digest(source)?;
            reused = files::has_digest(copy, digest).then_some((copy, digest));
        }
        let (copy, digest) = match reused {
            // An interrupted backup may not have synced it.
            Some((copy, digest)) if *copy == staged => {
                File::open(copy)?.sync_all()?;
                (copy, digest)
            }
            Some(reused) => reused,
            None => (&staged, files::copy(source, &staged)?),
        };
        if let Kind::Store(StoreFile::Immutable(check)) = Kind::of(file) {
            // Only the original has checksums. Damage from before the copy was made is still there.
            check(source.try_clone()?, file)?;
        }
        check(file, copy)?;
        self.files.insert(file.to_owned(), digest);
        Ok(())
    }

    /// Refuses to replace a file that no backup has written.
    fn check_not_foreign(&self, file: &Path) -> Result<()> {
        let path = self.folder.root().join(file);
        if let Marker::Backup(manifest) = self.previous
            && !manifest.files.contains_key(file)
            && path.symlink_metadata().is_ok()
        {
            bail!(
                "{} is not part of the backup, and would be overwritten: move it",
                path.display()
            );
        }
        Ok(())
    }
}

/// Opens the database of a stopped node.
fn open_database(data_dir: &DataDir) -> Result<Database> {
    check_database(data_dir)?;
    Database::open(&data_dir.database())
}

/// Fails if a stopped node has lost its database. Opening that would create it again, and hide the loss from the node.
pub fn check_database(data_dir: &DataDir) -> Result<()> {
    let path = data_dir.database();
    ensure!(
        !lacks_database(data_dir)?,
        "{} is missing: put it back, or start the node and run wattle store check",
        path.display()
    );
    Ok(())
}

/// Checks the copy of `file`. Damage there is damage of the original.
fn check(file: &Path, copy: &Path) -> Result<()> {
    let kind = Kind::of(file);
    kind.check(copy).map_err(|why| anyhow!("it is damaged ({why:#}): {}", kind.remedy()))
}

/// Fails if a store lacks its files, since the previous backup may have the last copy of them.
fn check_store_files(data_dir: &DataDir, database: &Database) -> Result<()> {
    if let Some((store, loss)) = missing_files(data_dir)?.first_key_value() {
        bail!(
            "can't back up {store}: {loss}; stop the node and put the files back, or accept what is there: wattle store \
             repair {store}"
        );
    }
    if let Some((name, why)) = mismatched_replicas(data_dir, database)?.first() {
        bail!(
            "can't back up {}: {why}; put the files back, or run wattle store check while the node runs",
            name.instance()
        );
    }
    Ok(())
}

/// The folders of the unsound data that was set aside, relative to the data folder. They would fail every backup.
fn unsound_folders(data_dir: &DataDir, database: &Database) -> Vec<PathBuf> {
    let files = ProviderFiles::new(data_dir.providers());
    let mut folders = Vec::new();
    for name in unsound_copies(database).iter().filter(|name| files.of(name).exists()) {
        tracing::warn!(
            "the backup leaves out `{name}`, which was set aside as damaged or incomplete"
        );
        folders.extend(files.of(name).strip_prefix(data_dir.root()).ok().map(Path::to_owned));
    }
    folders
}

/// Takes a snapshot of every database of a backend in the data folder `root`.
fn begin_snapshots(
    root: &Path,
    is_left_out: &dyn Fn(&Path) -> bool,
) -> Result<Vec<(PathBuf, FileSnapshot)>> {
    // A side file without its database shows that the database is lost, which must fail the backup.
    let format_of = |path: &Path| match Kind::of(path) {
        Kind::Store(StoreFile::Database(format)) => Some(format),
        Kind::Store(StoreFile::Side(format)) => format,
        _ => None,
    };
    // Writers are waiting, so this must not visit the blobs.
    let is_elsewhere = |path: &Path| match path.iter().count() {
        0 => false,
        1..=DATABASE_FOLDER_DEPTH => !path.starts_with(PROVIDERS) || is_left_out(path),
        _ => format_of(path).is_none(),
    };
    let found = files::list(root, &is_elsewhere)?.into_iter().filter_map(|file| {
        format_of(&file).map(|format| (file.with_file_name(format.file), format))
    });
    let begin = |(file, format): (PathBuf, &DatabaseFormat)| {
        let path = root.join(&file);
        let snapshot = (format.snapshot)(&path);
        Ok((file, snapshot.with_context(|| format!("can't read {}", path.display()))?))
    };
    found.collect::<BTreeMap<_, _>>().into_iter().map(begin).collect()
}
