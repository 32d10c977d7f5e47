//! Backups of a data folder with a key-value store, SQL databases, blobs and a component file.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures::{StreamExt as _, stream};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use wattle_contracts::id::Digest;
use wattle_contracts::provider::{
    KeyValueOperation, KeyValueReply, KeyValueRequest, SqlReply, SqlStatement, SqlValue,
};
use wattle_node_local::data_dir::{BACKUP, DataDir};
use wattle_node_providers::backends::StoreFile;
use wattle_node_providers::blobstore::{self, Containers};
use wattle_node_providers::sql::{self, Databases};
use wattle_node_storage::state::{Database, KeyValueTables, ProviderFiles};

use super::folder::Folder;
use super::kind::Kind;
use super::marker::Marker;
use super::*;

const COMPONENT: &[u8] = b"a component";
const SQL: &str = "providers/shop/sql/one/data.sqlite";

/// The stores of a data folder. Each holds a number.
struct Stores {
    data_dir: DataDir,
    database: Database,
    sql: Arc<dyn Databases>,
    blobs: Arc<dyn Containers>,
    runtime: Runtime,
}

impl Stores {
    fn open(root: &Path) -> Self {
        let data_dir = DataDir::open(root).unwrap();
        let sql = sql::embedded(&data_dir.providers().join("shop/sql")).unwrap();
        let blobs = blobstore::embedded(&data_dir.providers().join("shop/blobs")).unwrap();
        let database = Database::open(&data_dir.database()).unwrap();
        Self { data_dir, database, sql, blobs, runtime: Runtime::new().unwrap() }
    }

    fn sql(&self, database: &str, text: &str) -> SqlReply {
        let returns_rows = text.starts_with("SELECT");
        let statement = SqlStatement { text: text.into(), parameters: Vec::new(), returns_rows };
        self.runtime.block_on(self.sql.run(database, statement)).unwrap()
    }

    fn keyvalue(&self, operation: KeyValueOperation) -> KeyValueReply {
        let (store, bucket) = ("shop/kv".parse().unwrap(), "b".into());
        let tables = KeyValueTables::new(self.database.clone());
        self.runtime.block_on(tables.handle(&store, KeyValueRequest { bucket, operation })).unwrap()
    }

    /// Stores `number` in the order of [`Self::numbers`]. The blob is replaced by one with another name.
    fn write(&self, number: u64) {
        self.keyvalue(KeyValueOperation::Set("n".into(), number.to_le_bytes().into()));
        self.sql("one", &format!("UPDATE t SET n = {number}"));
        self.runtime.block_on(async {
            let data = stream::iter([Ok("content".into())]).boxed();
            self.blobs.write("c", &number.to_string(), data).await.unwrap();
            self.blobs.delete("c", &[(number - 1).to_string()]).await.unwrap();
        });
        self.sql("two", &format!("UPDATE t SET n = {number}"));
    }

    fn numbers(&self) -> [u64; 4] {
        let KeyValueReply::Value(Some(value)) = self.keyvalue(KeyValueOperation::Get("n".into()))
        else {
            panic!("no value");
        };
        let sql = |database| match self.sql(database, "SELECT n FROM t") {
            SqlReply::Rows(found) => match found.rows[0][0] {
                SqlValue::Integer(number) => u64::try_from(number).unwrap(),
                ref other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        };
        let (names, _) = self.runtime.block_on(self.blobs.list("c", None)).unwrap();
        let blob = names.iter().map(|name| name.parse().unwrap()).max().expect("a blob");
        [u64::from_le_bytes(value.try_into().unwrap()), sql("one"), blob, sql("two")]
    }
}

struct Site {
    stores: Stores,
    backup: PathBuf,
    restores: AtomicU64,
    folder: TempDir,
}

impl Site {
    /// A node whose stores hold 1.
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let stores = Stores::open(&folder.path().join("data"));
        stores.data_dir.node_key().unwrap();
        fs::create_dir(stores.data_dir.artifacts()).unwrap();
        fs::write(stores.data_dir.root().join(artifact()), COMPONENT).unwrap();
        for database in ["one", "two"] {
            stores.sql(database, "CREATE TABLE t AS SELECT 0 AS n");
        }
        stores.runtime.block_on(stores.blobs.create("c")).unwrap();
        stores.write(1);
        Self { stores, backup: folder.path().join("backup"), restores: 0.into(), folder }
    }

    fn data(&self) -> &Path {
        self.stores.data_dir.root()
    }

    fn back_up_with(&self, on_progress: &mut OnProgress<'_>) -> Result<()> {
        make(&self.stores.data_dir, &self.stores.database, &self.backup, on_progress)
    }

    fn back_up(&self) {
        self.back_up_with(&mut |_| Ok(())).unwrap();
    }

    fn backup_error(&self) -> String {
        format!("{:#}", self.back_up_with(&mut |_| Ok(())).unwrap_err())
    }

    fn new_folder(&self) -> PathBuf {
        self.folder.path().join(self.restores.fetch_add(1, Ordering::Relaxed).to_string())
    }

    fn restore_to(&self, to: &Path) -> Result<()> {
        restore(&self.backup, to, OnDamage::Fail, &mut |_| Ok(())).map(drop)
    }

    fn restored_numbers(&self) -> [u64; 4] {
        let to = self.new_folder();
        self.restore_to(&to).unwrap();
        Stores::open(&to).numbers()
    }

    /// Turns the backup into one of version 0.2, which differs only by its marker.
    fn remove_manifest(&self) {
        let text = "A backup of a data folder of Wattle: wattle restore makes one of it again.\n";
        fs::write(self.backup.join(BACKUP), text).unwrap();
    }
}

fn artifact() -> String {
    format!("artifacts/{}.wasm", Digest::of(COMPONENT).hex())
}

fn files_in(folder: &Path) -> Vec<PathBuf> {
    files::list(folder, &|_| false).unwrap()
}

fn is_blob(file: &Path) -> bool {
    matches!(Kind::of(file), Kind::Store(StoreFile::Immutable(_)))
}

fn truncate(file: &Path) {
    let bytes = fs::read(file).unwrap();
    fs::write(file, &bytes[..bytes.len() / 3]).unwrap();
}

#[test]
fn concurrent_writes_and_deletes_do_not_change_a_backup() {
    let site = Site::new();
    let (stores, mut number) = (&site.stores, 1);
    let mut write = |_| {
        number += 1;
        if number % 3 == 0 {
            stores.runtime.block_on(stores.blobs.remove("c")).unwrap();
            stores.runtime.block_on(stores.blobs.create("c")).unwrap();
        }
        stores.write(number);
        Ok(())
    };
    site.back_up_with(&mut write).unwrap();
    assert!(number > 5);
    assert_eq!(site.restored_numbers(), [1; 4]);
    let drafts = site.data().join("providers/shop/blobs/.tmp");
    assert_eq!(fs::read_dir(drafts).unwrap().count(), 0, "preserved blobs are released");
}

#[test]
fn a_backup_is_one_moment_across_all_stores() {
    let (site, is_done) = (Site::new(), AtomicBool::new(false));
    let restored: Vec<PathBuf> = std::thread::scope(|scope| {
        scope.spawn(|| {
            let numbers = (2..2000).take_while(|_| !is_done.load(Ordering::Relaxed));
            numbers.for_each(|number| site.stores.write(number));
        });
        let restore = |_| {
            let to = site.new_folder();
            site.back_up();
            site.restore_to(&to).unwrap();
            to
        };
        let restored = (0..5).map(restore).collect();
        is_done.store(true, Ordering::Relaxed);
        restored
    });
    for folder in restored {
        let numbers = Stores::open(&folder).numbers();
        assert!(numbers.iter().rev().is_sorted() && numbers[0] - numbers[3] <= 1, "{numbers:?}");
    }
}

#[test]
fn a_backup_that_is_killed_at_any_step_leaves_the_previous_one() {
    for has_manifest in [true, false] {
        let site = Site::new();
        site.back_up();
        if !has_manifest {
            site.remove_manifest();
        }
        site.stores.write(2);
        for last_step in 0.. {
            let mut steps = 0..last_step;
            // A panic skips the cleanup, as a kill does. redb's copy turns it into an error.
            let mut step = |_| {
                steps.next().unwrap_or_else(|| std::panic::resume_unwind(Box::new(())));
                Ok(())
            };
            let made = std::panic::AssertUnwindSafe(|| site.back_up_with(&mut step));
            if matches!(std::panic::catch_unwind(made), Ok(Ok(()))) {
                assert!(last_step > 5);
                break;
            }
            assert_eq!(site.restored_numbers(), [1; 4], "killed at step {last_step}");
        }
        assert_eq!(site.restored_numbers(), [2; 4]);
    }
}

#[test]
fn a_committed_backup_is_restored_however_far_it_was_moved_into_place() {
    let mut site = Site::new();
    site.back_up();
    site.stores.write(2);
    let next = site.new_folder();
    let backup = std::mem::replace(&mut site.backup, next.clone());
    site.back_up();
    site.backup = backup;
    site.remove_manifest();
    let Some(Marker::Backup(manifest)) = Marker::read(&next).unwrap() else { panic!("no list") };
    let folder = Folder::for_writing(&site.backup).unwrap();
    let staged: BTreeMap<PathBuf, PathBuf> =
        manifest.files.keys().map(|file| (file.clone(), folder.staged(file))).collect();
    for (file, staged) in &staged {
        files::make_room_for(staged).unwrap();
        fs::copy(next.join(file), staged).unwrap();
    }
    folder.commit(manifest).unwrap();
    drop(folder);
    for (file, staged) in staged {
        assert_eq!(site.restored_numbers(), [2; 4]);
        files::make_room_for(&site.backup.join(&file)).unwrap();
        fs::rename(staged, site.backup.join(file)).unwrap();
    }
    // The next backup finishes the move before it fails.
    site.back_up_with(&mut |_| anyhow::bail!("the disk is full")).unwrap_err();
    assert_eq!(site.restored_numbers(), [2; 4]);
    assert_eq!(files_in(&site.backup), files_in(&next));
}

#[test]
fn a_backup_deletes_and_overwrites_only_its_own_files() {
    for has_manifest in [true, false] {
        let site = Site::new();
        site.back_up();
        if !has_manifest {
            site.remove_manifest();
        }
        let foreign = ["mesh.key", "keys/publisher.key", "artifacts/notes", "providers/shop/notes"];
        for file in foreign.map(|file| site.backup.join(file)) {
            files::make_room_for(&file).unwrap();
            fs::write(file, "mine").unwrap();
        }
        fs::remove_file(site.data().join(artifact())).unwrap();
        site.back_up();
        assert!(!site.backup.join(artifact()).exists());

        fs::write(site.data().join("mesh.key"), "the node's").unwrap();
        assert!(site.backup_error().contains("mesh.key is not part of the backup"));
        let to = site.new_folder();
        site.restore_to(&to).unwrap();
        for file in foreign {
            assert_eq!(fs::read_to_string(site.backup.join(file)).unwrap(), "mine");
            assert!(!to.join(file).exists());
        }
    }
}

#[test]
fn unchanged_files_are_kept_and_damaged_copies_are_replaced() {
    let site = Site::new();
    site.back_up();
    let inode = || fs::metadata(site.backup.join("node.key")).unwrap().ino();
    let before = inode();
    truncate(&site.backup.join(artifact()));
    site.back_up();
    assert_eq!(inode(), before);
    assert_eq!(fs::read(site.backup.join(artifact())).unwrap(), COMPONENT);
}

#[test]
fn symbolic_links_are_followed_or_fail_the_backup() {
    let site = Site::new();
    for name in ["providers", "artifacts"] {
        let elsewhere = site.folder.path().join(name);
        fs::rename(site.data().join(name), &elsewhere).unwrap();
        symlink(elsewhere, site.data().join(name)).unwrap();
    }
    site.back_up();
    assert!(site.backup.join(artifact()).symlink_metadata().unwrap().is_file());
    let link = site.data().join("link");
    for (target, why) in [
        (Path::new("unmounted"), "which does not exist"),
        (site.data(), "in a loop"),
        (&site.backup, "is a backup inside"),
    ] {
        symlink(target, &link).unwrap();
        let error = site.backup_error();
        assert!(error.contains(why), "{error}");
        fs::remove_file(&link).unwrap();
    }
    assert_eq!(site.restored_numbers(), [1; 4]);
}

#[test]
fn damage_in_the_data_folder_fails_the_backup_and_spares_the_previous_one() {
    let site = Site::new();
    site.back_up();
    // A database that nobody has open, with its last page overwritten.
    let broken = site.data().join("providers/shop/sql/three/data.sqlite");
    files::make_room_for(&broken).unwrap();
    let mut bytes = fs::read(site.backup.join(SQL)).unwrap();
    bytes.iter_mut().rev().take(4096).for_each(|byte| *byte = 0xff);
    fs::write(&broken, bytes).unwrap();
    let error = site.backup_error();
    assert!(error.contains("three/data.sqlite") && error.contains("damaged"), "{error}");
    fs::remove_dir_all(broken.parent().unwrap()).unwrap();

    let blob = files_in(site.data()).into_iter().find(|file| is_blob(file));
    for file in [artifact().into(), blob.unwrap()].map(|file| site.data().join(file)) {
        let intact = fs::read(&file).unwrap();
        truncate(&file);
        let error = site.backup_error();
        assert!(error.contains(file.to_str().unwrap()) && error.contains("damaged"), "{error}");
        fs::write(file, intact).unwrap();
    }
    assert_eq!(site.restored_numbers(), [1; 4]);
}

#[test]
fn a_flipped_bit_in_a_blob_or_a_lost_database_does_not_reach_the_backup() {
    let site = Site::new();
    site.back_up();
    let is_object = |file: &PathBuf| is_blob(file) && !file.ends_with("container");
    let blob = site.data().join(files_in(site.data()).into_iter().find(is_object).unwrap());
    let mut bytes = fs::read(&blob).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&blob, bytes).unwrap();
    let error = site.backup_error();
    assert!(error.contains(blob.to_str().unwrap()) && error.contains("damaged"), "{error}");
    site.stores.write(2);
    fs::remove_file(site.data().join(SQL)).unwrap();
    assert!(site.backup_error().contains(SQL));
    assert_eq!(site.restored_numbers(), [1; 4]);
}

#[test]
fn a_store_that_is_deleted_meanwhile_fails_the_backup() {
    let site = Site::new();
    let files = ProviderFiles::new(site.stores.data_dir.providers());
    let mut delete = |_| Ok(files.delete(&"shop/blobs".parse().unwrap())?);
    let error = format!("{:#}", site.back_up_with(&mut delete).unwrap_err());
    assert!(error.contains("was deleted during the backup"), "{error}");
}

#[test]
fn a_restore_refuses_a_damaged_file_and_leaves_nothing() {
    let site = Site::new();
    site.back_up();
    let to = site.new_folder();
    for has_manifest in [true, false] {
        if !has_manifest {
            site.remove_manifest();
        }
        for file in files_in(&site.backup).into_iter().map(|file| site.backup.join(file)) {
            let intact = fs::read(&file).unwrap();
            truncate(&file);
            let error = site.restore_to(&to).unwrap_err().to_string();
            assert!(error.contains(file.to_str().unwrap()) && error.contains("damaged"), "{error}");
            assert_eq!(fs::read_dir(&to).unwrap().count(), 0);
            fs::write(file, intact).unwrap();
        }
    }
    truncate(&site.backup.join(artifact()));
    let restored = restore(&site.backup, &to, OnDamage::Skip, &mut |_| Ok(())).unwrap();
    assert!(matches!(&*restored.skipped, [(file, _)] if *file == Path::new(&artifact())));
    assert!(!to.join(artifact()).exists());
    assert_eq!(Stores::open(&to).numbers(), [1; 4]);
}

#[test]
fn a_restore_notices_a_missing_file_and_a_manifest_that_leads_elsewhere() {
    let site = Site::new();
    site.back_up();
    fs::remove_file(site.backup.join(SQL)).unwrap();
    assert!(site.restore_to(&site.new_folder()).unwrap_err().to_string().contains(SQL));
    let manifest = fs::read_to_string(site.backup.join(BACKUP)).unwrap();
    fs::write(site.backup.join(BACKUP), manifest.replace(SQL, "../outside")).unwrap();
    let error = site.restore_to(&site.new_folder()).unwrap_err().to_string();
    assert!(error.contains("outside the folder"), "{error}");
}

#[test]
fn a_restore_resumes_its_own_folder_and_never_writes_into_a_backup() {
    let site = Site::new();
    site.back_up();
    let to = site.new_folder();
    let mut kill = |progress: Progress| {
        if progress.done == 4 {
            std::panic::resume_unwind(Box::new(()));
        }
        Ok(())
    };
    let killed = || restore(&site.backup, &to, OnDamage::Fail, &mut kill);
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(killed)).unwrap_err();
    DataDir::open(&to).unwrap().lock().unwrap_err();
    site.restore_to(&to).unwrap();
    DataDir::open(&to).unwrap().lock().unwrap();

    let other = Site::new();
    other.back_up();
    assert!(site.restore_to(&other.backup).unwrap_err().to_string().contains("not empty"));
    let error = make(&site.stores.data_dir, &site.stores.database, &other.backup, &mut |_| Ok(()));
    assert!(error.unwrap_err().to_string().contains("another node"));
}

#[test]
fn a_freshly_formatted_disk_counts_as_empty() {
    let site = Site::new();
    let to = site.new_folder();
    for folder in [&site.backup, &to, site.data(), &site.data().join("providers")] {
        fs::create_dir_all(folder.join("lost+found")).unwrap();
        fs::write(folder.join("lost+found/#12"), "").unwrap();
    }
    site.back_up();
    site.restore_to(&to).unwrap();
    assert!(to.join("lost+found/#12").exists() && !to.join("providers/lost+found").exists());
}

#[test]
fn root_leaves_its_files_to_the_user_of_the_node() {
    if !rustix::process::geteuid().is_root() {
        let test = "root_leaves_its_files_to_the_user_of_the_node";
        return wattle_tests::requirement::left_out(test, "it needs root");
    }
    let site = Site::new();
    let owners = |root: &Path| {
        let files = files_in(root);
        let paths = files.iter().map(PathBuf::as_path).chain(files::folders_of(&files));
        let mut owners: Vec<u32> =
            paths.map(|path| root.join(path).metadata().unwrap().uid()).collect();
        owners.dedup();
        owners
    };
    chown(site.data(), Some(4001), Some(4001)).unwrap();
    site.back_up();
    assert_eq!(owners(&site.backup), [4001]);
    // A new folder goes to the user who made the backup, an existing one stays with its owner.
    let (new, existing) = (site.new_folder(), site.new_folder());
    site.restore_to(&new.join("data")).unwrap();
    assert_eq!(owners(&new), [4001]);
    fs::create_dir(&existing).unwrap();
    chown(&existing, Some(4002), Some(4002)).unwrap();
    site.restore_to(&existing).unwrap();
    assert_eq!(owners(&existing), [4002]);
}
