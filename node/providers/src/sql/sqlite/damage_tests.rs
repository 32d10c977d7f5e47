//! Flipped bits in a database and in its log.

use std::fs::File;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use rusqlite::Connection;
use wattle_node_storage::state::IsCancelled;

use super::log::{FRAME_BYTES, LOG_HEADER_BYTES};
use super::*;
use crate::sql::sqlite::fixture::query;

const LOG: &str = "data.sqlite-wal";

/// Rows of several sizes, the last of them with overflow pages, each in a transaction of its own.
fn fill(connection: &Connection) {
    connection
        .execute_batch(
            "PRAGMA journal_mode = WAL; CREATE TABLE sales (id INTEGER PRIMARY KEY, line TEXT)",
        )
        .unwrap();
    for id in 0..8 {
        let line = format!("sale {id};").repeat(1 + id * id * 40);
        connection.execute("INSERT INTO sales (line) VALUES (?1)", [line]).unwrap();
    }
}

fn create(folder: &Path) -> Connection {
    fs::create_dir_all(folder).unwrap();
    File::create(folder.join(FILE)).unwrap();
    let connection = vfs::connect(&folder.join(FILE)).unwrap();
    fill(&connection);
    connection
}

/// A store in `root` with a copy of the files of the database in `from`. Returns the folder of its database.
fn copy_of(from: &Path, root: &Path) -> PathBuf {
    let to = root.join("default");
    fs::create_dir_all(&to).unwrap();
    for file in [FILE, LOG, super::CHECKSUMS].into_iter().filter(|file| from.join(file).exists()) {
        fs::copy(from.join(file), to.join(file)).unwrap();
    }
    to
}

fn flip(path: &Path, at: usize, bit: u8) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1 << bit;
    fs::write(path, bytes).unwrap();
}

async fn sales(folder: &Path) -> Result<SqlReply, SqlError> {
    let databases = SqliteDatabases::new(folder.parent().unwrap());
    databases.run("default", query("SELECT * FROM sales", &[])).await
}

fn is_damaged(folder: &Path) -> bool {
    let never: IsCancelled = Arc::new(|| false);
    !check("shop/orders", folder, &never).unwrap().is_empty()
}

async fn assert_refused(folder: &Path, what: &str) {
    assert!(is_damaged(folder), "{what}");
    let error = sales(folder).await.expect_err(what);
    assert!(error.why.contains("damaged"), "{what}: {error}");
}

#[tokio::test]
async fn a_flipped_bit_in_a_database_is_an_error_and_one_in_its_checksums_is_harmless() {
    let root = tempfile::tempdir().unwrap();
    let sound = root.path().join("sound/default");
    drop(create(&sound));
    assert!(!is_damaged(&sound));
    assert_eq!(count_rows(&sound).unwrap(), 8);
    let expected = sales(&copy_of(&sound, &root.path().join("expected"))).await.unwrap();
    let mut rng = SmallRng::seed_from_u64(1);
    for round in 0..40 {
        let folder = copy_of(&sound, &root.path().join(round.to_string()));
        let file = folder.join(if round < 5 { super::CHECKSUMS } else { FILE });
        let size = if (5..10).contains(&round) {
            100
        } else {
            fs::metadata(&file).unwrap().len() as usize
        };
        let at = rng.random_range(0..size);
        flip(&file, at, rng.random_range(0..8));
        if round < 5 {
            assert_eq!(sales(&folder).await.unwrap(), expected);
        } else {
            assert_refused(&folder, &format!("byte {at}")).await;
        }
    }
}

#[tokio::test]
async fn a_flipped_bit_in_the_log_is_an_error_and_a_torn_end_is_not() {
    let root = tempfile::tempdir().unwrap();
    let running = root.path().join("running");
    let connection = create(&running);
    let before_last = fs::metadata(running.join(LOG)).unwrap().len() as usize;
    connection.execute("INSERT INTO sales (line) VALUES ('the last sale')", []).unwrap();
    let mut rng = SmallRng::seed_from_u64(2);
    for round in 0..30 {
        let crashed = copy_of(&running, &root.path().join(round.to_string()));
        let at = match round % 3 {
            0 => rng.random_range(0..LOG_HEADER_BYTES),
            1 => {
                LOG_HEADER_BYTES
                    + rng.random_range(0..before_last / FRAME_BYTES) * FRAME_BYTES
                    + rng.random_range(0..24)
            }
            _ => rng.random_range(0..before_last),
        };
        flip(&crashed.join(LOG), at, rng.random_range(0..8));
        assert_refused(&crashed, &format!("byte {at}")).await;
    }
    let torn = copy_of(&running, &root.path().join("torn"));
    flip(&torn.join(LOG), before_last + 100, 0);
    assert!(!is_damaged(&torn));
    assert_eq!(count_rows(&torn).unwrap(), 8);
    assert_eq!(count_rows(&copy_of(&running, &root.path().join("whole"))).unwrap(), 9);

    // SQLite does not verify the log while it is open.
    let log = fs::read(running.join(LOG)).unwrap();
    flip(
        &running.join(LOG),
        log.windows(13).rposition(|text| text == b"the last sale").unwrap(),
        0,
    );
    assert!(is_damaged(&running));
}

#[tokio::test]
async fn a_database_of_an_earlier_version_gets_checksums_and_a_repair_sets_a_damaged_one_aside() {
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join("default");
    fs::create_dir(&folder).unwrap();
    fill(&Connection::open(folder.join(FILE)).unwrap());
    let before = fs::read(folder.join(FILE)).unwrap();
    assert!(!is_damaged(&folder));
    assert!(before == fs::read(folder.join(FILE)).unwrap(), "the file itself is unchanged");
    flip(&folder.join(FILE), before.len() - 3000, 0);
    assert_refused(&folder, "after the first check").await;
    File::create(folder.join(FILE)).unwrap();
    assert_refused(&folder, "cut to nothing").await;

    let never: IsCancelled = Arc::new(|| false);
    repair("shop/orders", &folder, &never).unwrap();
    assert_eq!(sales(&folder).await.unwrap_err().kind, SqlErrorKind::NoSuchTable);
    assert!(!is_damaged(&folder));
    let aside = fs::read_dir(root.path().join(".damaged")).unwrap().next().unwrap().unwrap();
    assert!(aside.path().join(FILE).exists());
}

#[test]
fn damage_in_a_free_page_is_not_reported_and_stops_no_backup_after_a_check() {
    let root = tempfile::tempdir().unwrap();
    let (folder, file) = (root.path().join("default"), root.path().join("default").join(FILE));
    create(&folder).execute_batch("PRAGMA wal_checkpoint; DELETE FROM sales WHERE id = 8").unwrap();
    let bytes = fs::read(&file).unwrap();
    flip(&file, bytes.windows(7).rposition(|text| text == b"sale 7;").unwrap(), 0);
    let backup =
        |name: &str| SqlSnapshot::begin(&file)?.copy_to(&root.path().join(name), &mut || Ok(()));
    assert!(backup("first").unwrap_err().to_string().contains("wattle store check"));
    assert!(!is_damaged(&folder));
    backup("second").unwrap();
    assert_eq!(count_rows(&folder).unwrap(), 7);
}
