//! Random histories of three replicas, which must end in identical files with the rows of an unreplicated provider.

use std::collections::VecDeque;

use proptest::prelude::{ProptestConfig, any, proptest};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;
use tokio::task::JoinHandle;
use wattle_contracts::provider::{SqlErrorKind, SqlReply};

use super::staged::STAGED;
use super::tests::{damage, serve_group};
use super::*;
use crate::sql::Databases;
use crate::sql::files::CHECKSUMS;
use crate::sql::sqlite::fixture::{databases, execute, query};

const DATABASES: [&str; 2] = ["default", "archive"];
const STEPS: usize = 80;
const SECTOR_BYTES: usize = 512;

/// Many transactions stream. They never wait, since the history decides when their parts are applied.
const TINY: Limits =
    Limits { first_part_bytes: 256, part_bytes: 64 << 10, window: usize::MAX, ..LIMITS };

struct Replica {
    folder: PathBuf,
    machine: SqliteReplica,
    applied: usize,
    flushed: usize,
    /// The latest index of which the files may have parts.
    reached: usize,
    /// The content of the files at the last flush.
    durable: BTreeMap<PathBuf, Vec<u8>>,
    durable_staged: BTreeMap<PathBuf, Vec<u8>>,
}

/// One statement by itself, or several in a transaction.
struct Work {
    database: &'static str,
    statements: Vec<String>,
    commit: bool,
}

struct History {
    random: SmallRng,
    streams: bool,
    replicas: Vec<Replica>,
    /// The committed effects, and those that the leader has proposed after them.
    log: Arc<Mutex<Vec<Bytes>>>,
    committed: usize,
    /// Each piece of work that is not committed yet, with its outcome and the length of the log after it.
    tentative: VecDeque<(Work, Result<(), SqlErrorKind>, usize)>,
    leader: usize,
    service: Option<(Arc<dyn Databases>, JoinHandle<()>)>,
    /// An unreplicated provider that does the committed work.
    model: Arc<dyn Databases>,
    _root: TempDir,
}

impl Work {
    fn random(random: &mut SmallRng) -> Self {
        let count = if random.random() { 1 } else { random.random_range(2..6) };
        let database = DATABASES[usize::from(random.random_ratio(1, 5))];
        let statements = (0..count).map(|_| statement(random)).collect();
        Self { database, statements, commit: random.random_ratio(5, 6) }
    }

    async fn run(&self, databases: &dyn Databases) -> Result<(), SqlErrorKind> {
        let run = async {
            if let [alone] = &self.statements[..] {
                return databases.run(self.database, execute(alone, &[])).await.map(drop);
            }
            let mut transaction = databases.begin(self.database).await?;
            for statement in &self.statements {
                transaction.run(execute(statement, &[])).await?;
            }
            transaction.end(self.commit).await
        };
        run.await.map_err(|error| error.kind)
    }
}

fn statement(random: &mut SmallRng) -> String {
    let (n, table) = (random.random_range(1..1000), random.random_range(0..2));
    let fill = |rows: u32, bytes: u32| {
        format!(
            "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows}) \
             INSERT INTO t{table} (a, b) SELECT i + {n}, randomblob({bytes}) FROM n"
        )
    };
    match random.random_range(0..32) {
        0..8 => fill(n % 20, n * 7),
        // More than SQLite's cache, so that it spills to the log before it ends.
        8 => fill(45, 50_000),
        9..13 => format!("UPDATE t{table} SET a = a + 1 WHERE id % 5 = {}", n % 5),
        13..17 => format!("DELETE FROM t{table} WHERE id % 3 = {} OR length(b) > 9999", n % 3),
        17..21 => format!("INSERT INTO notes VALUES ('bread is out {n}')"),
        21 => "INSERT INTO notes (notes) VALUES ('optimize')".into(),
        22 => format!("DROP TABLE t{table}"),
        23..26 => table_definition(table),
        26 => format!("CREATE INDEX i{n} ON t{table} (a)"),
        27 => format!("ALTER TABLE t{table} ADD COLUMN c{n} DEFAULT {n}"),
        28 => format!("PRAGMA user_version = {n}"),
        29 => format!("UPDATE t{table} SET a = NULL"),
        _ => "VACUUM".into(),
    }
}

fn table_definition(table: u32) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS t{table} (id INTEGER PRIMARY KEY AUTOINCREMENT, a NOT NULL, b)"
    )
}

async fn rows(databases: &dyn Databases) -> Vec<Result<SqlReply, SqlErrorKind>> {
    let mut found = Vec::new();
    for database in DATABASES {
        for text in [
            "PRAGMA integrity_check",
            "PRAGMA user_version",
            "SELECT sql FROM sqlite_schema ORDER BY name",
            "SELECT id, a, length(b) FROM t0 ORDER BY id",
            "SELECT id, a, length(b) FROM t1 ORDER BY id",
            "SELECT line FROM notes WHERE notes MATCH 'bread' ORDER BY line",
        ] {
            found.push(databases.run(database, query(text, &[])).await.map_err(|error| error.kind));
        }
    }
    found
}

fn action(effect: &Bytes) -> Option<Action> {
    Step::decode(effect).map(|step| step.action)
}

impl Replica {
    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let paths = DATABASES
            .iter()
            .flat_map(|name| [FILE, CHECKSUMS].map(|file| self.folder.join(name).join(file)));
        paths.filter_map(|path| Some((path.clone(), fs::read(path).ok()?))).collect()
    }

    fn staged(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let paths = DATABASES.iter().map(|name| self.folder.join(name).join(STAGED));
        paths.filter_map(|path| Some((path.clone(), fs::read(path).ok()?))).collect()
    }

    async fn flush(&mut self) {
        let first_left = self.machine.flush().await.unwrap();
        assert!(first_left.is_none() || self.applied < self.reached);
        self.flushed = first_left.map_or(self.applied, |index| index as usize - 1);
        self.durable = self.files();
        self.durable_staged = self.staged();
    }

    /// Keeps a random part of what was written since the last flush.
    async fn lose_power(&mut self, random: &mut SmallRng) {
        self.machine = SqliteReplica::new(&self.folder);
        for (path, new) in self.files() {
            let old = self.durable.get(&path).cloned().unwrap_or_default();
            let mut mixed = vec![0; if random.random() { old.len() } else { new.len() }];
            for (at, sector) in mixed.chunks_mut(SECTOR_BYTES).enumerate() {
                let source = if random.random() { &old } else { &new };
                let source = source.chunks(SECTOR_BYTES).nth(at).unwrap_or_default();
                let length = source.len().min(sector.len());
                sector[..length].copy_from_slice(&source[..length]);
            }
            fs::write(path, mixed).unwrap();
        }
        for (path, new) in self.staged() {
            let old = self.durable_staged.get(&path).filter(|old| new.starts_with(old));
            let length = random.random_range(old.map_or(0, Vec::len)..=new.len());
            fs::write(path, &new[..length]).unwrap();
        }
        self.machine.open(false).await.unwrap();
        self.applied = self.flushed.saturating_sub(random.random_range(0..4));
        // The log had not saved the later index, so the next replay can't begin there either.
        self.flushed = self.applied;
    }
}

impl History {
    async fn new(seed: u64, streams: bool) -> Self {
        let root = tempfile::tempdir().unwrap();
        let mut replicas = Vec::new();
        for name in ["a", "b", "c"] {
            let folder = root.path().join(name).join("orders");
            let machine = SqliteReplica::new(&folder);
            machine.open(true).await.unwrap();
            replicas.push(Replica {
                folder,
                machine,
                applied: 0,
                flushed: 0,
                reached: 0,
                durable: BTreeMap::new(),
                durable_staged: BTreeMap::new(),
            });
        }
        let mut history = Self {
            random: SmallRng::seed_from_u64(seed),
            streams,
            replicas,
            log: Arc::default(),
            committed: 0,
            tentative: VecDeque::new(),
            leader: 0,
            service: None,
            model: databases(&root.path().join("model/orders")),
            _root: root,
        };
        history.elect().await;
        for database in DATABASES {
            let notes = "CREATE VIRTUAL TABLE notes USING fts5 (line)".into();
            let statements = vec![table_definition(0), table_definition(1), notes];
            history.run(Work { database, statements, commit: true }).await;
        }
        history.commit(seed as usize % 4).await;
        history
    }

    async fn step(&mut self) {
        let (at, count) = (self.random.random_range(0..3), self.random.random_range(0..4));
        match self.random.random_range(0..24) {
            0..12 => self.work().await,
            12..15 => self.commit(count).await,
            15..19 => self.apply(at, count * count).await,
            19 => self.replicas[at].flush().await,
            20 => {
                self.depose().await;
                self.elect().await;
            }
            21 => {
                let is_leader = at == self.leader;
                self.replicas[at].lose_power(&mut self.random).await;
                if is_leader {
                    self.depose().await;
                    self.elect().await;
                }
            }
            22 if at != self.leader => self.copy_to(at).await,
            _ => {
                let replica = &self.replicas[at];
                match damage(&replica.folder) {
                    Ok(damage) => assert_eq!(damage, 0),
                    Err(error) => assert!(replica.applied <= replica.reached, "{error:#}"),
                }
            }
        }
    }

    async fn work(&mut self) {
        let work = Work::random(&mut self.random);
        self.run(work).await;
    }

    async fn run(&mut self, work: Work) {
        let outcome = work.run(&*self.service.as_ref().unwrap().0).await;
        self.tentative.push_back((work, outcome, self.log.lock().len()));
    }

    async fn commit(&mut self, count: usize) {
        for (work, outcome, length) in self.tentative.drain(..count.min(self.tentative.len())) {
            assert_eq!(work.run(&*self.model).await, outcome, "{:?}", work.statements);
            self.committed = length;
        }
    }

    async fn apply(&mut self, at: usize, count: usize) {
        let replica = &mut self.replicas[at];
        let end = replica.applied.saturating_add(count).min(self.committed);
        let effects: Vec<_> =
            (replica.applied..end).map(|at| (at as u64 + 1, self.log.lock()[at].clone())).collect();
        let is_commit =
            |(_, effect): &(u64, Bytes)| matches!(action(effect), Some(Action::Commit { .. }));
        replica.machine.defer_writes(self.random.random_bool(0.7));
        for batch in effects.split_inclusive(is_commit) {
            replica.machine.apply(batch.to_vec()).await.unwrap();
            // The commit of a streamed transaction syncs its database.
            if let Some((_, commit)) = batch.last().filter(|last| is_commit(last)) {
                let folder = replica.folder.join(Step::decode(commit).unwrap().database);
                let files = replica.files().into_iter();
                replica.durable.extend(files.filter(|(path, _)| path.starts_with(&folder)));
            }
        }
        replica.applied = end;
        if end >= replica.reached {
            replica.machine.caught_up().await.unwrap();
            replica.reached = end;
        }
        // Catching up may flush.
        replica.durable.retain(|path, _| path.with_file_name(UNFLUSHED).exists() || !path.exists());
        for (path, bytes) in replica.files() {
            if !path.with_file_name(UNFLUSHED).exists() {
                replica.durable.insert(path, bytes);
            }
        }
    }

    /// Ends the tenure, and drops what is not committed.
    async fn depose(&mut self) {
        let (_service, log) = self.service.take().unwrap();
        log.abort();
        _ = log.await;
        self.replicas[self.leader].machine.follow().await.unwrap();
        self.tentative.clear();

        // Some parts of the next transaction may have reached a majority.
        let mut log = self.log.lock();
        let is_part = |effect: &&Bytes| matches!(action(effect), Some(Action::Write { .. }));
        let parts = log[self.committed..].iter().take_while(is_part).count();
        if parts > 0 {
            self.committed += self.random.random_range(0..=parts);
        }
        log.truncate(self.committed);
    }

    async fn elect(&mut self) {
        self.leader = self.random.random_range(0..3);
        self.apply(self.leader, usize::MAX).await;
        let machine = &mut self.replicas[self.leader].machine;
        machine.limits = TINY;
        let (service, mut requests) = serve_group(machine, self.streams).await;
        let log = Arc::clone(&self.log);
        // Every request succeeds at once, so that uncommitted work piles up.
        let log = tokio::spawn(async move {
            while let Some(request) = requests.recv().await {
                log.lock().extend(request.effect);
                _ = request.done.send(());
            }
        });
        self.service = Some((service, log));
    }

    /// Replaces a follower's data with a copy that is read while the leader works.
    async fn copy_to(&mut self, at: usize) {
        let (start, mut cursor) = (self.replicas[self.leader].applied, Some(Vec::new()));
        self.replicas[at].machine.clear().await.unwrap();
        while let Some(from) = cursor {
            let size = self.random.random_range(1..400) * PAGE_BYTES;
            let piece = self.replicas[self.leader].machine.read(from, size).await.unwrap();
            if !piece.effect.is_empty() {
                self.replicas[at].machine.apply(vec![(0, piece.effect)]).await.unwrap();
            }
            cursor = piece.next;
            self.work().await;
            self.commit(2).await;
            self.apply(self.leader, 2).await;
        }
        (self.replicas[at].applied, self.replicas[at].reached) =
            (start, self.replicas[self.leader].applied);
        self.replicas[at].flush().await;
    }

    async fn finish(mut self) {
        self.commit(usize::MAX).await;
        let expected = rows(&*self.model).await;
        assert_eq!(rows(&*self.service.as_ref().unwrap().0).await, expected);
        self.committed = self.log.lock().len();
        self.depose().await;
        let mut contents = Vec::new();
        for at in 0..3 {
            self.apply(at, usize::MAX).await;
            self.replicas[at].flush().await;
            let folder = &self.replicas[at].folder;
            assert_eq!(damage(folder).unwrap(), 0);
            contents.push(DATABASES.map(|name| fs::read(folder.join(name).join(FILE)).unwrap()));
        }
        assert!(contents.iter().all(|content| *content == contents[0]), "the files differ");
        let Replica { folder, machine, .. } = self.replicas.pop().unwrap();
        drop(machine);
        assert_eq!(rows(&*databases(&folder)).await, expected);
    }
}

fn check_history(seed: u64, streams: bool) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut history = History::new(seed, streams).await;
        for _ in 0..STEPS {
            history.step().await;
        }
        history.finish().await;
    });
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4, max_shrink_iters: 0, ..ProptestConfig::default() })]

    #[test]
    fn replicas_end_in_identical_files_with_the_committed_rows(seed in any::<u64>()) {
        check_history(seed, false);
    }

    #[test]
    fn streamed_transactions_end_in_identical_files_with_the_committed_rows(seed in any::<u64>()) {
        check_history(seed, true);
    }
}
