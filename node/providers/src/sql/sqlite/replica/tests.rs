//! The leader's replies, and the tools that read a replica's files.

use std::time::Duration;

use futures::FutureExt as _;
use tempfile::TempDir;
use tokio::sync::mpsc::UnboundedReceiver;
use wattle_contracts::provider::{SqlErrorKind, SqlValue};
use wattle_node_storage::state::{BlobSnapshot, IsCancelled};

use super::staged::STAGED;
use super::*;
use crate::replication::Request;
use crate::sql::Databases;
use crate::sql::files::CHECKSUMS;
use crate::sql::sqlite::fixture::{databases, execute, query, value};
use crate::sql::sqlite::{SqlSnapshot, check_sql_copy, count_rows, repair};

const DEFAULT: &str = "default";
const COUNT: &str = "SELECT count(*) FROM t";
const INSERT: &str = "INSERT INTO t (b) VALUES (randomblob(20))";
const PART_BYTES: usize = 128 << 10;

async fn serve(machine: &SqliteReplica) -> (Arc<dyn Databases>, UnboundedReceiver<Request>) {
    serve_group(machine, false).await
}

pub(super) async fn serve_group(
    machine: &SqliteReplica,
    all_read_0_4: bool,
) -> (Arc<dyn Databases>, UnboundedReceiver<Request>) {
    let (tenure, requests) = Tenure::new(0);
    let tenure = tenure.with_version_check(Arc::new(move || all_read_0_4));
    let Service::Sql(service) = machine.lead(tenure).await.unwrap() else { panic!("not SQL") };
    (service, requests)
}

fn never() -> IsCancelled {
    Arc::new(|| false)
}

/// The number of damaged databases in a provider's folder.
pub(super) fn damage(root: &Path) -> anyhow::Result<usize> {
    let folders = fs::read_dir(root).into_iter().flatten().map(|entry| entry.unwrap().path());
    folders.map(|folder| Ok(check::check("shop/orders", &folder, &never())?.len())).sum()
}

/// A leader and a follower. The leader was founded on a table `t` with one row, which was still in the embedded backend's log.
struct Pair {
    leader: SqliteReplica,
    follower: SqliteReplica,
    service: Arc<dyn Databases>,
    requests: UnboundedReceiver<Request>,
    log: Vec<(u64, Bytes)>,
    root: TempDir,
}

impl Pair {
    async fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let [mut leader, follower] =
            ["a/orders", "b/orders"].map(|name| SqliteReplica::new(&root.path().join(name)));
        leader.limits = Limits {
            max_pages: 2000,
            first_part_bytes: PART_BYTES,
            part_bytes: PART_BYTES,
            window: 2,
            ..LIMITS
        };
        let plain = databases(&leader.store.folder);
        for statement in ["CREATE TABLE t (id INTEGER PRIMARY KEY, b)", INSERT] {
            plain.run(DEFAULT, execute(statement, &[])).await.unwrap();
        }
        leader.open(true).await.unwrap();
        drop(plain);
        follower.clear().await.unwrap();
        let piece = leader.read(Vec::new(), 1 << 20).await.unwrap();
        assert_eq!(piece.next, None);
        follower.apply(vec![(0, piece.effect)]).await.unwrap();
        follower.caught_up().await.unwrap();
        let (service, requests) = serve(&leader).await;
        Self { leader, follower, service, requests, log: Vec::new(), root }
    }

    /// A pair that has applied `parts` parts of a transaction of `rows` large rows, and whether that succeeds.
    async fn streaming(rows: usize, parts: usize) -> (Self, tokio::task::JoinHandle<bool>) {
        let mut pair = Self::new().await;
        (pair.service, pair.requests) = serve_group(&pair.leader, true).await;
        let service = Arc::clone(&pair.service);
        let statement = execute(&insert_blobs(rows, 100_000), &[]);
        let reply = tokio::spawn(async move { service.run(DEFAULT, statement).await.is_ok() });

        let is_step = |(_, effect): &&(u64, Bytes)| Step::decode(effect).is_some();
        while pair.log.iter().filter(is_step).count() < parts {
            let request = pair.requests.recv().await.unwrap();
            pair.grant(request).await;
        }
        (pair, reply)
    }

    /// Drives `work`, while all its requests are committed and applied.
    async fn commit<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                outcome = &mut work => return outcome,
                request = self.requests.recv() => self.grant(request.unwrap()).await,
            }
        }
    }

    async fn grant(&mut self, request: Request) {
        if let Some(effect) = request.effect {
            let entry = (self.log.len() as u64 + 1, effect);
            self.leader.apply(vec![entry.clone()]).await.unwrap();
            self.follower.apply(vec![entry.clone()]).await.unwrap();
            self.log.push(entry);
        }
        _ = request.done.send(());
    }

    async fn value(&mut self, text: &str) -> Result<SqlValue, SqlErrorKind> {
        let service = Arc::clone(&self.service);
        self.commit(value(&*service, text, &[])).await
    }

    async fn execute(&mut self, text: &str) -> Result<(), SqlErrorKind> {
        let service = Arc::clone(&self.service);
        self.commit(service.run(DEFAULT, execute(text, &[])))
            .await
            .map(drop)
            .map_err(|error| error.kind)
    }
}

fn folder(replica: &SqliteReplica) -> PathBuf {
    replica.store.folder.join(DEFAULT)
}

fn insert_blobs(rows: usize, bytes: usize) -> String {
    format!(
        "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows}) \
         INSERT INTO t (b) SELECT randomblob({bytes}) FROM n"
    )
}

fn flip_last_byte(replica: &SqliteReplica) {
    let mut bytes = fs::read(folder(replica).join(FILE)).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(folder(replica).join(FILE), bytes).unwrap();
}

#[tokio::test]
async fn writes_pipeline_and_no_reply_or_page_leaves_a_leader_that_is_deposed() {
    let mut pair = Pair::new().await;
    let before = fs::read(folder(&pair.leader).join(FILE)).unwrap();
    let (mut replies, mut requests) = (Vec::new(), Vec::new());
    // The long transaction causes a checkpoint. The last two statements see rows that are not committed.
    let long = insert_blobs(50, 100_000);
    for text in [INSERT, &long, INSERT, COUNT, "INSERT INTO t (id) VALUES (2)"] {
        let (service, statement) = (Arc::clone(&pair.service), query(text, &[]));
        replies.push(tokio::spawn(async move { service.run(DEFAULT, statement).await }));
        requests.push(pair.requests.recv().await.unwrap());
    }
    let sizes: Vec<_> =
        requests.iter().map(|request| request.effect.as_ref().map(Bytes::len)).collect();
    assert!(
        matches!(sizes[..], [Some(..200), Some(5_000_000..), Some(_), None, None]),
        "{sizes:?}"
    );
    assert_eq!(count_rows(&folder(&pair.leader)).unwrap(), 1);
    crate::sql::sqlite::checkpoint(&folder(&pair.leader).join(FILE), true).unwrap();

    drop((requests, pair.requests));
    for reply in replies {
        assert_eq!(reply.await.unwrap().unwrap_err().kind, SqlErrorKind::Unavailable);
    }
    pair.leader.follow().await.unwrap();
    assert!(fs::read(folder(&pair.leader).join(FILE)).unwrap() == before);
    (pair.service, pair.requests) = serve(&pair.leader).await;
    assert_eq!(pair.value(COUNT).await, Ok(SqlValue::Integer(1)));
}

#[tokio::test]
async fn deferred_pages_reach_the_files_only_with_a_flush_or_beyond_their_limit() {
    let mut pair = Pair::new().await;
    let files = |replica: &SqliteReplica| {
        [FILE, CHECKSUMS].map(|name| fs::read(folder(replica).join(name)).unwrap())
    };
    let before = [files(&pair.leader), files(&pair.follower)];
    pair.leader.defer_writes(true);
    pair.follower.defer_writes(true);

    for _ in 0..20 {
        pair.execute(INSERT).await.unwrap();
    }
    assert_eq!(count_rows(&folder(&pair.follower)).unwrap(), 21);
    assert_eq!(damage(&pair.follower.store.folder).unwrap(), 0);
    assert!([files(&pair.leader), files(&pair.follower)] == before);
    // The kernel would write a mapped index of the view's log.
    let entries = fs::read_dir(folder(&pair.leader)).unwrap().map(|entry| entry.unwrap().path());
    let indexes: Vec<_> = entries.filter(|path| path.to_string_lossy().ends_with("-shm")).collect();
    assert!(matches!(&indexes[..], [index] if fs::read(index).unwrap().len() < PAGE_BYTES));

    // After a crash, no tool takes the old file for the whole store, and the log completes it.
    pair.follower = SqliteReplica::new(&pair.follower.store.folder);
    assert!(folder(&pair.follower).join(UNFLUSHED).exists());
    pair.follower.open(false).await.unwrap();
    pair.follower.apply(pair.log.clone()).await.unwrap();
    pair.follower.caught_up().await.unwrap();
    pair.leader.flush().await.unwrap();
    assert!(files(&pair.leader) != before[0] && files(&pair.leader)[0] == files(&pair.follower)[0]);

    for _ in 0..10 {
        pair.execute(&insert_blobs(3, 100_000)).await.unwrap();
        let deferred = pair.leader.store.databases()[0].deferred_pages();
        assert!((1..=MAX_DEFERRED_PAGES).contains(&deferred), "{deferred}");
    }
    pair.leader.flush().await.unwrap();
    assert!(files(&pair.leader)[0] == files(&pair.follower)[0]);
}

#[tokio::test]
async fn pages_that_a_failed_sync_has_lost_are_damaged_and_not_taken_for_durable() {
    let mut pair = Pair::new().await;
    pair.follower.flush().await.unwrap();
    let paths = [FILE, CHECKSUMS].map(|name| folder(&pair.follower).join(name));
    let old_checksums = fs::read(&paths[1]).unwrap();
    let database = Arc::clone(&pair.follower.store.databases()[0]);

    // The kernel has kept the pages, and dropped their checksums.
    pair.execute(INSERT).await.unwrap();
    fs::write(&paths[1], &old_checksums).unwrap();
    database.state.write().has_failed_sync = true;
    pair.follower.flush().await.unwrap();
    assert_eq!(damage(&pair.follower.store.folder).unwrap(), 0);

    // It has dropped both, so the files agree with each other.
    let flushed = pair.log.len();
    let [old_pages, old_checksums] = paths.each_ref().map(|path| fs::read(path).unwrap());
    pair.execute(INSERT).await.unwrap();
    fs::write(&paths[0], old_pages).unwrap();
    fs::write(&paths[1], old_checksums).unwrap();
    database.state.write().has_failed_sync = true;
    for _ in 0..2 {
        assert_eq!(pair.follower.flush().await.unwrap(), Some(0));
        pair.execute(INSERT).await.unwrap();
    }

    // The log that was kept heals a restarted replica, also if a sync fails during that replay.
    let restarted = SqliteReplica::new(&pair.root.path().join("c/orders"));
    fs::create_dir_all(folder(&restarted)).unwrap();
    for name in [FILE, CHECKSUMS, UNFLUSHED] {
        fs::copy(folder(&pair.follower).join(name), folder(&restarted).join(name)).unwrap();
    }
    restarted.open(false).await.unwrap();
    restarted.apply(pair.log[flushed..=flushed].to_vec()).await.unwrap();
    restarted.store.databases()[0].state.write().has_failed_sync = true;
    assert_eq!(restarted.flush().await.unwrap(), Some(0));
    restarted.apply(pair.log[flushed + 1..].to_vec()).await.unwrap();
    restarted.caught_up().await.unwrap();
    assert_eq!(restarted.flush().await.unwrap(), None);
    assert_eq!(count_rows(&folder(&restarted)).unwrap(), 5);

    // Without a restart, another replica mends them.
    for extent in pair.follower.store.damaged_pages(&|| false).unwrap() {
        let page = pair.leader.store.page_for(&extent, 0).unwrap();
        assert!(pair.follower.store.mend(&extent, &page).unwrap());
    }
    assert_eq!(pair.follower.flush().await.unwrap(), None);
    assert_eq!(count_rows(&folder(&pair.follower)).unwrap(), 5);
}

#[tokio::test]
async fn the_log_keeps_a_large_transaction_whose_sync_has_failed_until_its_commit() {
    let (mut pair, reply) = Pair::streaming(10, 3).await;
    pair.follower.store.databases()[0].staged.lock().has_failed_sync = true;
    assert_eq!(pair.follower.flush().await.unwrap(), Some(0));

    assert!(pair.commit(reply).await.unwrap());
    assert_eq!(pair.follower.flush().await.unwrap(), None);
    assert_eq!(count_rows(&folder(&pair.follower)).unwrap(), 11);
}

#[tokio::test]
async fn a_commit_is_proposed_even_if_its_caller_has_given_up() {
    let mut pair = Pair::new().await;
    let service = Arc::clone(&pair.service);
    for _ in 0..20 {
        let mut transaction = service.begin(DEFAULT).await.unwrap();
        pair.commit(transaction.run(execute(INSERT, &[]))).await.unwrap();
        let mut commit = transaction.end(true);
        assert!((&mut commit).now_or_never().is_none());
        std::thread::yield_now();
    }
    pair.execute(INSERT).await.unwrap();
    let rows = count_rows(&folder(&pair.follower)).unwrap();
    assert_eq!(pair.value(COUNT).await, Ok(SqlValue::Integer(rows as i64)));
}

#[tokio::test]
async fn a_transaction_delays_a_handover_and_is_rolled_back_with_the_tenure() {
    let pair = Pair::new().await;
    let (tenure, mut requests) = Tenure::new(0);
    let Service::Sql(service) = pair.leader.lead(tenure.clone()).await.unwrap() else {
        panic!("not SQL")
    };
    let (mut writing, committing) =
        (service.begin(DEFAULT).await.unwrap(), service.begin("other").await.unwrap());
    let confirm = requests.recv().await.unwrap();
    assert!(confirm.effect.is_none() && confirm.done.send(()).is_ok());
    writing.run(execute(INSERT, &[])).await.unwrap();
    assert!(tenure.gate().seal(Duration::from_millis(1)).await.is_none());

    drop(requests);
    pair.leader.follow().await.unwrap();
    assert_eq!(writing.run(execute(INSERT, &[])).await.unwrap_err().kind, SqlErrorKind::RolledBack);
    assert_eq!(committing.end(true).await.unwrap_err().kind, SqlErrorKind::RolledBack);
    assert!(service.check().await.is_err());
    // The database whose creation was not committed is not part of the data.
    assert_eq!(
        pair.leader.read(Vec::new(), 1 << 20).await.unwrap(),
        pair.follower.read(Vec::new(), 1 << 20).await.unwrap()
    );
}

#[tokio::test]
async fn a_transaction_that_is_too_large_has_no_effect() {
    let mut pair = Pair::new().await;
    // One is refused while it runs, and one at its commit.
    for rows in [150, 85] {
        assert_eq!(pair.execute(&insert_blobs(rows, 100_000)).await, Err(SqlErrorKind::TooLarge));
    }
    assert!(pair.log.is_empty());
    pair.execute(&insert_blobs(75, 100_000)).await.unwrap();
    assert_eq!(pair.value(COUNT).await, Ok(SqlValue::Integer(76)));
}

#[tokio::test]
async fn a_transaction_beyond_the_limit_streams_in_bounded_parts() {
    let (mut pair, reply) = Pair::streaming(100, 20).await;
    assert_eq!(count_rows(&folder(&pair.follower)).unwrap(), 1);
    assert!(pair.requests.len() <= pair.leader.limits.window);

    assert!(pair.commit(reply).await.unwrap());
    assert!(pair.log.iter().all(|(_, effect)| effect.len() < PART_BYTES + 2 * PAGE_BYTES));
    assert_eq!(pair.value(COUNT).await, Ok(SqlValue::Integer(101)));
    assert_eq!(count_rows(&folder(&pair.follower)).unwrap(), 101);
    assert!(pair.follower.progress() > 20);
    assert!(!folder(&pair.follower).join(STAGED).exists());
}

#[tokio::test]
async fn the_next_leader_discards_the_parts_of_an_unfinished_transaction() {
    let (mut pair, reply) = Pair::streaming(20, 3).await;
    pair.requests.close();
    assert!(!reply.await.unwrap());
    pair.leader.follow().await.unwrap();

    (pair.service, pair.requests) = serve_group(&pair.follower, true).await;
    assert_eq!(pair.value(COUNT).await, Ok(SqlValue::Integer(1)));
    for replica in [&pair.leader, &pair.follower] {
        assert!(!folder(replica).join(STAGED).exists());
    }
}

#[tokio::test]
async fn a_copy_from_the_middle_of_a_transaction_is_completed_by_the_log() {
    // The commit comes before the copy, in the staged file, after that, and after the copy.
    for commit_at in 0..6 {
        let (mut pair, reply) = Pair::streaming(10, 3).await;
        let start = pair.log.len();
        let mut reply = Some(reply);
        let late = SqliteReplica::new(&pair.root.path().join("c/orders"));
        late.clear().await.unwrap();

        let mut cursor = Some(Vec::new());
        let mut pieces = 0;
        while let Some(from) = cursor {
            if let Some(reply) = reply.take_if(|_| pieces == commit_at) {
                assert!(pair.commit(reply).await.unwrap());
            }
            let piece = pair.leader.read(from.clone(), PART_BYTES).await.unwrap();
            assert!(piece == pair.follower.read(from, PART_BYTES).await.unwrap());
            late.apply(vec![(0, piece.effect)]).await.unwrap();
            cursor = piece.next;
            pieces += 1;
        }
        if let Some(reply) = reply {
            assert!(pair.commit(reply).await.unwrap());
        }

        late.apply(pair.log[start..].to_vec()).await.unwrap();
        late.caught_up().await.unwrap();
        assert_eq!(damage(&late.store.folder).unwrap(), 0);
        assert_eq!(count_rows(&folder(&late)).unwrap(), 11);
    }
}

#[tokio::test]
async fn a_backup_from_the_middle_of_a_transaction_is_completed_by_the_log_unless_a_part_is_damaged()
 {
    for is_damaged in [false, true] {
        // This size causes a checkpoint, so the transaction streams from within its COMMIT.
        let (mut pair, reply) = Pair::streaming(50, 3).await;
        let start = pair.log.len();
        let from = folder(&pair.follower);
        let (files, database) =
            BlobSnapshot::take(&from, || SqlSnapshot::begin(&from.join(FILE)).unwrap());
        assert!(pair.commit(reply).await.unwrap());

        let restored = SqliteReplica::new(&pair.root.path().join("c/orders"));
        let to = folder(&restored);
        fs::create_dir_all(to.join(STAGED).parent().unwrap()).unwrap();
        database.copy_to(&to.join(FILE), &mut || Ok(())).unwrap();
        let mut staged = Vec::<u8>::new();
        io::copy(&mut files.open(&from.join(STAGED)).unwrap(), &mut staged).unwrap();
        staged[2 * PART_BYTES] ^= u8::from(is_damaged);
        fs::write(to.join(STAGED), staged).unwrap();

        restored.open(false).await.unwrap();
        let applied = restored.apply(pair.log[start..].to_vec()).await;
        assert_eq!(matches!(applied, Err(BackendError::Damaged(_))), is_damaged);
        assert_eq!(count_rows(&to).unwrap(), if is_damaged { 1 } else { 51 });
    }
}

#[tokio::test]
async fn a_lost_staged_file_is_damage() {
    for is_deleted in [false, true] {
        let (mut pair, reply) = Pair::streaming(10, 3).await;
        assert!(pair.commit(reply).await.unwrap());
        let is_commit = |(_, effect): &(u64, Bytes)| {
            Step::decode(effect).is_some_and(|step| matches!(step.action, Action::Commit { .. }))
        };
        let (parts, rest) = pair.log.split_at(pair.log.iter().position(is_commit).unwrap());

        let late = SqliteReplica::new(&pair.root.path().join("c/orders"));
        late.clear().await.unwrap();
        late.apply(parts.iter().map(|(_, effect)| (0, effect.clone())).collect()).await.unwrap();
        let staged = folder(&late).join(STAGED);
        if is_deleted {
            fs::remove_file(staged).unwrap();
        } else {
            let mut bytes = fs::read(&staged).unwrap();
            bytes[0] ^= 1;
            fs::write(staged, bytes).unwrap();
        }

        late.open(false).await.unwrap();
        late.apply(rest.to_vec()).await.unwrap();
        assert_eq!(late.flush().await.unwrap(), Some(rest[0].0));
        assert!(matches!(late.caught_up().await, Err(BackendError::Damaged(_))));
        assert!(matches!(late.open(false).await, Err(BackendError::Damaged(_))));
    }
}

#[tokio::test]
async fn a_transaction_without_room_for_its_copies_is_refused_before_it_streams() {
    let mut pair = Pair::new().await;
    pair.leader.limits.room = |_| Some(2 << 20);
    (pair.service, pair.requests) = serve_group(&pair.leader, true).await;

    pair.execute(&insert_blobs(10, 100_000)).await.unwrap_err();
    assert!(pair.log.iter().all(|(_, effect)| Step::decode(effect).is_none()));
    pair.execute(&insert_blobs(3, 100_000)).await.unwrap();
    assert_eq!(pair.value(COUNT).await, Ok(SqlValue::Integer(4)));
}

#[tokio::test]
async fn a_salvage_replays_the_sound_databases_beside_a_missing_one() {
    let mut pair = Pair::new().await;
    let crashed = SqliteReplica::new(&pair.root.path().join("c/orders"));
    fs::create_dir_all(folder(&crashed)).unwrap();
    fs::copy(folder(&pair.follower).join(FILE), folder(&crashed).join(FILE)).unwrap();
    let service = Arc::clone(&pair.service);
    pair.commit(service.run("archive", execute("CREATE TABLE t (a)", &[]))).await.unwrap();
    pair.execute(INSERT).await.unwrap();

    let files = pair.leader.lasting_files().unwrap();
    assert!(!crashed.salvage(pair.log.clone(), 0, files).await.unwrap());
    assert_eq!(count_rows(&folder(&crashed)).unwrap(), 2);
    assert!(!crashed.store.folder.join("archive").exists());
}

/// A replica that has stopped at the commit of a damaged transaction, and the number of effects that it had flushed.
async fn stopped_at_a_damaged_transaction() -> (Pair, SqliteReplica, usize) {
    let (mut pair, reply) = Pair::streaming(10, 3).await;
    let flushed = pair.log.len();
    let stopped = SqliteReplica::new(&pair.root.path().join("c/orders"));
    let from = folder(&pair.follower);
    let to = folder(&stopped);
    fs::create_dir_all(to.join(STAGED).parent().unwrap()).unwrap();
    fs::copy(from.join(FILE), to.join(FILE)).unwrap();
    let mut staged = fs::read(from.join(STAGED)).unwrap();
    staged[PART_BYTES / 2] ^= 1;
    fs::write(to.join(STAGED), staged).unwrap();
    assert!(pair.commit(reply).await.unwrap());

    stopped.open(false).await.unwrap();
    stopped.apply(pair.log[flushed..].to_vec()).await.unwrap_err();
    assert_eq!(damage(&stopped.store.folder).unwrap(), 1);
    (pair, stopped, flushed)
}

#[tokio::test]
async fn a_damaged_transaction_is_staged_again_from_the_log() {
    let (pair, stopped, flushed) = stopped_at_a_damaged_transaction().await;
    stopped.restage(pair.log.clone()).await.unwrap();
    stopped.apply(pair.log[flushed..].to_vec()).await.unwrap();
    stopped.caught_up().await.unwrap();
    assert_eq!(damage(&stopped.store.folder).unwrap(), 0);
    assert_eq!(count_rows(&folder(&stopped)).unwrap(), 11);
}

#[tokio::test]
async fn a_salvage_without_a_log_sets_aside_only_a_database_with_an_unfinished_commit() {
    for is_finished in [false, true] {
        let (_pair, stopped, _) = stopped_at_a_damaged_transaction().await;
        stopped.store.databases()[0].staged.lock().begin_commit().unwrap();
        if is_finished {
            fs::remove_file(folder(&stopped).join(STAGED)).unwrap();
        }

        stopped.salvage(Vec::new(), 0, Vec::new()).await.unwrap();
        assert_eq!(folder(&stopped).exists(), is_finished);
    }
}

#[tokio::test]
async fn a_salvage_drops_only_a_damaged_transaction_unless_its_commit_has_begun() {
    for has_begun in [false, true] {
        let (pair, stopped, flushed) = stopped_at_a_damaged_transaction().await;
        if has_begun {
            stopped.store.databases()[0].staged.lock().begin_commit().unwrap();
        }

        let log = pair.log[flushed..].to_vec();
        assert!(!stopped.salvage(log, flushed as u64, Vec::new()).await.unwrap());
        assert_eq!(folder(&stopped).exists(), !has_begun);
        assert!(has_begun || count_rows(&folder(&stopped)).unwrap() == 1);
    }
}

#[test]
fn the_encoding_of_a_step_is_stable() {
    let encode = |action| Step::encode("db", 7, &action).to_vec();
    let write = Action::Write { offset: 5, bytes: Bytes::from_static(b"x") };
    assert_eq!(encode(write), b"\x02\x02db\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x05x");
    assert_eq!(
        encode(Action::Commit { length: 6, samples: vec![(1, 2)] }),
        b"\x03\x02db\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x06\0\0\0\x01\0\0\0\0\0\0\0\x02"
    );
    assert_eq!(encode(Action::Discard), b"\x04\x02db\0\0\0\0\0\0\0\x07");
}

#[tokio::test]
async fn a_backup_keeps_its_snapshot_while_space_is_returned_and_takes_a_replay() {
    let mut pair = Pair::new().await;
    pair.execute(&insert_blobs(40, 100_000)).await.unwrap();
    let file = folder(&pair.follower).join(FILE);
    let snapshot = SqlSnapshot::begin(&file).unwrap();
    pair.execute("DELETE FROM t WHERE id > 2").await.unwrap();
    while fs::metadata(&file).unwrap().len() > 1 << 20 {
        let request = pair.requests.recv().await.unwrap();
        pair.grant(request).await;
    }

    let restored = SqliteReplica::new(&pair.root.path().join("c/orders"));
    fs::create_dir_all(folder(&restored)).unwrap();
    snapshot.copy_to(&folder(&restored).join(FILE), &mut || Ok(())).unwrap();
    check_sql_copy(&folder(&restored).join(FILE)).unwrap();
    restored.open(false).await.unwrap();
    assert_eq!(count_rows(&folder(&restored)).unwrap(), 41);
    restored.apply(pair.log.clone()).await.unwrap();
    assert!(fs::read(folder(&restored).join(FILE)).unwrap() == fs::read(&file).unwrap());
}

#[tokio::test]
async fn damage_is_reported_and_never_hidden_by_a_change_beside_it() {
    let mut pair = Pair::new().await;
    flip_last_byte(&pair.follower);
    assert_eq!(damage(&pair.follower.store.folder).unwrap(), 1);
    assert!(repair("shop/orders", &folder(&pair.follower), &never()).is_err());
    assert!(matches!(pair.follower.read(Vec::new(), 1 << 20).await, Err(BackendError::Damaged(_))));

    let service = Arc::clone(&pair.service);
    let _write = tokio::spawn(async move { service.run(DEFAULT, execute(INSERT, &[])).await });
    let effects = vec![(1, pair.requests.recv().await.unwrap().effect.unwrap())];
    pair.follower.apply(effects.clone()).await.unwrap();
    assert_eq!(damage(&pair.follower.store.folder).unwrap(), 1);

    // After a crash, a torn page looks the same, until the replay is complete.
    let root = pair.follower.store.folder.clone();
    drop(pair.follower);
    assert!(damage(&root).unwrap_err().to_string().contains("not caught up"));
    assert!(SqlSnapshot::begin(&root.join(DEFAULT).join(FILE)).is_err());
    let restarted = SqliteReplica::new(&root);
    restarted.open(false).await.unwrap();
    restarted.apply(effects).await.unwrap();
    assert!(damage(&root).is_err());
    restarted.caught_up().await.unwrap();
    assert_eq!(damage(&root).unwrap(), 1);
}

#[tokio::test]
async fn an_effect_that_does_not_match_a_database_leaves_it_whole() {
    let pair = Pair::new().await;
    let file = folder(&pair.follower).join(FILE);
    let before = fs::read(&file).unwrap();
    let mut first_page = [0; PAGE_BYTES];
    first_page[0] = 1;
    let mut of_empty_leader = Encoder::new(DEFAULT, 1);
    let checksum = xxhash_rust::xxh3::xxh3_64(&first_page);
    of_empty_leader.add(0, Some(&[0; PAGE_BYTES]), &first_page, checksum);

    let applied = pair.follower.apply(vec![(1, of_empty_leader.finish())]).await;
    assert!(matches!(applied, Err(BackendError::Mismatch(_))));
    assert!(fs::read(&file).unwrap() == before);
}

#[tokio::test]
async fn a_leader_whose_files_are_deleted_acknowledges_no_write_that_its_follower_lacks() {
    // The `-shm` file has only locks, which outlast its name.
    for (suffix, error, rows) in [("", Some(SqlErrorKind::Unavailable), 2), ("-shm", None, 3)] {
        let mut pair = Pair::new().await;
        pair.execute(INSERT).await.unwrap();
        let files = fs::read_dir(folder(&pair.leader)).unwrap().map(|entry| entry.unwrap().path());
        for file in files.filter(|file| file.to_str().unwrap().ends_with(suffix)) {
            fs::remove_file(file).unwrap();
        }
        assert_eq!(pair.execute(INSERT).await.err(), error, "{suffix}");
        assert_eq!(count_rows(&folder(&pair.follower)).unwrap(), rows, "{suffix}");
    }
}

#[tokio::test]
async fn a_replica_starts_only_when_no_tool_reads_its_files_directly() {
    let Pair { follower, root: _root, .. } = Pair::new().await;
    let restarted = SqliteReplica::new(&follower.store.folder);
    drop(follower);
    let snapshot = SqlSnapshot::begin(&folder(&restarted).join(FILE)).unwrap();
    let mut opening = restarted.open(false);
    assert!(tokio::time::timeout(Duration::from_millis(50), &mut opening).await.is_err());
    drop(snapshot);
    // The first attempt may have timed out on a slow machine.
    if opening.await.is_err() {
        restarted.open(false).await.unwrap();
    }
    assert_eq!(count_rows(&folder(&restarted)).unwrap(), 1);
}

#[tokio::test]
async fn a_malformed_effect_is_refused_and_repeated_ones_are_skipped() {
    let mut pair = Pair::new().await;
    let late = SqliteReplica::new(&pair.root.path().join("c/orders"));
    late.clear().await.unwrap();
    late.apply(vec![(0, pair.leader.read(Vec::new(), 1 << 20).await.unwrap().effect)])
        .await
        .unwrap();
    late.caught_up().await.unwrap();
    for _ in 0..3 {
        pair.execute(INSERT).await.unwrap();
    }
    let (mut effects, last) = (pair.log.clone(), &pair.log[2].1);
    for malformed in
        [Bytes::new(), last.slice(..last.len() - 1), Encoder::new("../other", 1).finish()]
    {
        effects[2].1 = malformed;
        assert!(matches!(late.apply(effects.clone()).await, Err(BackendError::Protocol(_))));
    }
    late.apply(pair.log.clone()).await.unwrap();
    late.apply(pair.log[..1].to_vec()).await.unwrap();
    assert_eq!(count_rows(&folder(&late)).unwrap(), 4);
}

#[test]
fn the_encoding_of_an_effect_is_stable() {
    let mut page = [0; PAGE_BYTES];
    page[17] = 9;
    let mut encoder = Encoder::new("db", 3);
    encoder.add(2, Some(&[0; PAGE_BYTES]), &page, 7);
    let head = b"\x01\x02db\0\0\0\x03\0\0\0\x02\0\0\0\0\0\0\0\x07";
    let exact = [&head[..], b"\0\x05\0\x11\0\x01\x09"].concat();
    assert_eq!(encoder.finish(), exact);

    // Wattle 0.3 writes whole words.
    for encoded in [exact, [&head[..], b"\0\x14\0\x10\0\x10", &page[16..32]].concat()] {
        let mut patched = [0; PAGE_BYTES];
        Effect::decode(encoded.into()).unwrap().patch(2, &mut patched);
        assert!(patched == page);
    }
}

#[tokio::test]
async fn a_database_that_shrinks_and_grows_again_before_a_commit_has_no_stale_bytes() {
    let mut pair = Pair::new().await;
    let fill = "INSERT INTO t (b) VALUES (printf('%.*c', 100000, 'x'))";
    pair.execute(fill).await.unwrap();
    let (mut replies, mut requests) = (Vec::new(), Vec::new());
    for text in ["DELETE FROM t", "VACUUM", fill] {
        let service = Arc::clone(&pair.service);
        replies.push(tokio::spawn(async move { service.run(DEFAULT, execute(text, &[])).await }));
        requests.push(pair.requests.recv().await.unwrap());
    }
    for request in requests {
        pair.grant(request).await;
    }
    for reply in replies {
        pair.commit(reply).await.unwrap().unwrap();
    }
    assert_eq!(damage(&pair.follower.store.folder).unwrap(), 0);
    assert_eq!(count_rows(&folder(&pair.follower)).unwrap(), 1);
}

#[tokio::test]
async fn a_mismatch_in_a_later_page_keeps_the_earlier_ones_and_the_size() {
    let pair = Pair::new().await;
    let file = folder(&pair.follower).join(FILE);
    let before = fs::read(&file).unwrap();
    let mut page = [0; PAGE_BYTES];
    page[0] = 1;
    let checksum = xxhash_rust::xxh3::xxh3_64(&page);
    let mut effect = Encoder::new(DEFAULT, 100);
    effect.add(0, None, &page, checksum);
    effect.add(2, Some(&[0; PAGE_BYTES]), &page, checksum);

    let applied = pair.follower.apply(vec![(1, effect.finish())]).await;
    assert!(matches!(applied, Err(BackendError::Mismatch(_))));
    assert!(fs::read(&file).unwrap() == before);
}

#[tokio::test]
async fn a_leader_serves_a_page_that_it_got_from_a_follower() {
    let mut pair = Pair::new().await;
    flip_last_byte(&pair.leader);
    pair.value(COUNT).await.unwrap_err();

    let extent = pair.leader.damaged_extents(never()).await.unwrap().remove(0);
    assert!(pair.leader.read_extent(extent.clone(), 0).await.unwrap().is_empty());
    assert!(!pair.leader.mend(extent.clone(), vec![0; PAGE_BYTES]).await.unwrap());
    let page = pair.follower.read_extent(extent.clone(), 0).await.unwrap();
    assert!(pair.leader.mend(extent, page).await.unwrap());
    assert_eq!(pair.value(COUNT).await, Ok(SqlValue::Integer(1)));
}

#[tokio::test]
async fn a_damaged_page_that_changes_is_mended_only_with_its_new_content() {
    let mut pair = Pair::new().await;
    flip_last_byte(&pair.follower);
    let old = pair.follower.damaged_extents(never()).await.unwrap().remove(0);
    let page = pair.leader.read_extent(old.clone(), 0).await.unwrap();
    pair.execute(INSERT).await.unwrap();
    assert!(!pair.follower.mend(old, page).await.unwrap());

    let new = pair.follower.damaged_extents(never()).await.unwrap().remove(0);
    let page = pair.leader.read_extent(new.clone(), 0).await.unwrap();
    assert!(pair.follower.mend(new, page).await.unwrap());
    assert_eq!(count_rows(&folder(&pair.follower)).unwrap(), 2);
}
