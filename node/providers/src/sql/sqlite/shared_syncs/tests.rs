//! Replies that wait for a deferred sync, and the logs that a crash leaves.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::pin::pin;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use wattle_contracts::provider::SqlValue;
use wattle_node_local::data_dir::DataDir;

use super::*;
use crate::sql::Databases as _;
use crate::sql::files::{CHECKSUMS, FILE};
use crate::sql::sqlite::SqliteDatabases;
use crate::sql::sqlite::fixture::{execute, value};
use crate::sql::sqlite::log::LogScan;

const COUNT: &str = "SELECT count(*) FROM sales";

/// Long enough for a statement that does not wait for its sync.
const A_WHILE: Duration = Duration::from_millis(100);

const PATIENCE: Duration = Duration::from_secs(60);

struct Shop {
    databases: SqliteDatabases,
    folder: PathBuf,
    syncs: Arc<SharedSyncs>,
}

impl Shop {
    async fn new(files: &Path) -> Self {
        let databases = SqliteDatabases::new(files);
        databases.run("default", execute("CREATE TABLE sales (item)", &[])).await.unwrap();
        let folder = files.join("default");
        Self { databases, syncs: SharedSyncs::of(&folder.join(FILE)), folder }
    }

    async fn sell(&self) -> Result<(), SqlError> {
        self.databases.run("default", execute("INSERT INTO sales VALUES (1)", &[])).await.map(drop)
    }

    /// Sells 16 items at once.
    async fn rush(&self) {
        join_all((0..16).map(|_| self.sell())).await.into_iter().for_each(Result::unwrap);
    }

    /// Sells in rushes until a commit has shared its sync, and returns the number of sales.
    async fn rush_until_shared(&self) -> i64 {
        let rushes = async {
            let mut sold = 0;
            while self.deferred() == 0 {
                self.rush().await;
                sold += 16;
            }
            sold
        };
        timeout(PATIENCE, rushes).await.unwrap()
    }

    /// Defers all syncs from now on, and leaves them to the test.
    fn stall(&self) {
        self.syncs.state.lock().log = Some(LogChecksums::open(&self.folder.join(LOG)).unwrap());
    }

    fn deferred(&self) -> u64 {
        self.syncs.state.lock().deferred
    }

    /// Runs `write` until it waits for its sync.
    async fn until_deferred(&self, write: impl Future + Unpin) {
        let before = self.deferred();
        let deferred = async {
            while self.deferred() == before {
                sleep(Duration::from_millis(1)).await;
            }
            sleep(A_WHILE).await;
        };
        tokio::select! {
            _ = write => panic!("the write has not waited"),
            () = deferred => {}
        }
    }

    fn log_end(&self) -> LogPosition {
        LogScan::of(File::open(self.folder.join(LOG)).unwrap()).unwrap().valid.unwrap()
    }
}

async fn count(databases: &SqliteDatabases) -> Result<SqlValue, SqlErrorKind> {
    value(databases, COUNT, &[]).await
}

#[tokio::test]
async fn only_a_caller_that_runs_ahead_sees_a_commit_before_its_sync() {
    let root = tempfile::tempdir().unwrap();
    let shop = Shop::new(root.path()).await;
    shop.stall();
    let mut sale = pin!(shop.sell());
    shop.until_deferred(&mut sale).await;

    let mut ahead = shop.databases.begin("default").await.unwrap();
    let commits = ahead.run_ahead().unwrap();
    ahead.run(execute(COUNT, &[])).await.unwrap();
    assert_eq!(commits.outcome(), None);
    drop(ahead);

    let reopened = SqliteDatabases::new(root.path());
    let mut writer = shop.databases.begin("default").await.unwrap();
    let mut reader = shop.databases.begin_read("default").await.unwrap().unwrap();
    let mut reads = pin!(futures::future::select_all([
        writer.run(execute(COUNT, &[])),
        reader.run(execute(COUNT, &[])),
        shop.databases.run("default", execute(COUNT, &[])),
        reopened.run("default", execute(COUNT, &[])),
        // An error tells something too.
        shop.databases.run("default", execute("SELECT * FROM missing", &[])),
    ]));
    assert!(timeout(A_WHILE, &mut reads).await.is_err());

    shop.syncs.progress.send_modify(|progress| progress.synced = 1);
    sale.await.unwrap();
    commits.durable().await.unwrap();
    let (first, _, others) = reads.await;
    let outcomes = join_all(others).await;
    assert_eq!(outcomes.iter().chain([&first]).filter(|outcome| outcome.is_ok()).count(), 4);
}

#[tokio::test]
async fn after_a_failed_sync_nothing_is_served_until_the_log_is_in_the_database() {
    let root = tempfile::tempdir().unwrap();
    let shop = Shop::new(root.path()).await;
    shop.stall();
    let mut sale = pin!(shop.sell());
    shop.until_deferred(&mut sale).await;

    shop.syncs.fail(&io::Error::other("an I/O error"));
    let error = sale.await.unwrap_err();
    assert!(
        error.kind == SqlErrorKind::Unavailable && error.why.contains("may have been"),
        "{error}"
    );

    let is_mended = || {
        fs::metadata(shop.folder.join(LOG)).unwrap().len() == 0 && shop.syncs.pending().is_none()
    };
    assert!(!is_mended());
    assert_eq!(count(&shop.databases).await, Ok(SqlValue::Integer(1)));
    assert!(is_mended());

    // A backup needs no request before it.
    let mut sale = pin!(shop.sell());
    shop.until_deferred(&mut sale).await;
    shop.syncs.fail(&io::Error::other("an I/O error"));
    sale.await.unwrap_err();
    shop.databases.snapshot().await.unwrap();
    assert!(is_mended());
}

#[tokio::test]
async fn a_crowd_shares_its_syncs_and_leaves_an_ordinary_log() {
    let root = tempfile::tempdir().unwrap();
    let shop = Shop::new(root.path()).await;
    for _ in 0..2 * CROWD {
        shop.sell().await.unwrap();
    }
    assert!(!shop.syncs.state.lock().has_thread);

    let sold = 2 * i64::from(CROWD) + shop.rush_until_shared().await;
    assert!(shop.syncs.pending().is_none());

    let ended = async {
        while shop.syncs.state.lock().has_thread {
            sleep(A_WHILE).await;
        }
    };
    timeout(PATIENCE, ended).await.unwrap();
    assert_eq!(sync_mark::read(&File::open(shop.folder.join(LOG)).unwrap()), None);
    assert_eq!(count(&shop.databases).await, Ok(SqlValue::Integer(sold)));
}

#[tokio::test]
async fn a_node_that_may_roll_back_to_0_3_shares_no_syncs() {
    let root = tempfile::tempdir().unwrap();
    let data = DataDir::open(root.path()).unwrap();
    let lock = data.lock_on_trial(Some((0, 3))).unwrap();
    let shop = Shop::new(&data.providers().join("chain/shop")).await;
    shop.rush().await;
    assert!(!shop.syncs.state.lock().has_thread);

    lock.end_trial().unwrap();
    shop.rush_until_shared().await;
}

#[tokio::test]
async fn a_hole_after_the_mark_is_a_torn_write_and_one_before_it_is_damage() {
    let root = tempfile::tempdir().unwrap();
    let shop = Shop::new(&root.path().join("shop")).await;
    let mut ends = vec![shop.log_end()];
    for _ in 0..6 {
        shop.sell().await.unwrap();
        ends.push(shop.log_end());
    }
    let copy = |from: &Path, name: &str| {
        let to = root.path().join(name).join("default");
        fs::create_dir_all(&to).unwrap();
        for file in [FILE, LOG, CHECKSUMS] {
            fs::copy(from.join(file), to.join(file)).unwrap();
        }
        to
    };

    let restarted = LogPosition { salt: [0; 2], end: u64::MAX };
    for (number, (mark, is_torn)) in
        [(None, false), (Some(ends[3]), false), (Some(ends[2]), true), (Some(restarted), true)]
            .into_iter()
            .enumerate()
    {
        // The third sale has not reached the disk, but the later ones have.
        let folder = copy(&shop.folder, &format!("cut-{number}"));
        let log = File::options().write(true).open(folder.join(LOG)).unwrap();
        log.write_all_at(&[0; 512], ends[2].end).unwrap();
        mark.inspect(|mark| sync_mark::set(&log, *mark).unwrap());

        let databases = SqliteDatabases::new(folder.parent().unwrap());
        let counted = count(&databases).await;
        if !is_torn {
            assert!(counted.is_err(), "{mark:?}");
            continue;
        }
        assert_eq!(counted, Ok(SqlValue::Integer(2)), "{mark:?}");
        assert_eq!(sync_mark::read(&log), None);

        // Another crash finds nothing that needs the mark.
        let again = copy(&folder, &format!("again-{number}"));
        let databases = SqliteDatabases::new(again.parent().unwrap());
        assert_eq!(count(&databases).await, Ok(SqlValue::Integer(2)));
    }
}
