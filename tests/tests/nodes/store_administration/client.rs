//! The command line of the nodes, with a journal of the commands and of the acknowledged writes.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::time::{sleep, timeout};
use wattle_tests::command;
use wattle_tests::wait::{PATIENCE, eventually};

use super::schedule::{Declaration, Kind, NODES, Schedule};

pub(super) const STORE: &str = "shop/data";

/// A request to a node whose disk hangs may never end.
const WRITE_TIMEOUT: Duration = Duration::from_secs(8);

/// Pause between the writes during a step. Each starts a process.
const WRITE_INTERVAL: Duration = Duration::from_millis(500);

/// The failure of a command.
#[derive(Debug, thiserror::Error)]
pub(super) enum CommandError {
    #[error("the command failed at {node}: {stderr}")]
    Failed { node: &'static str, stderr: String },
    #[error("the write at {node} did not end within {WRITE_TIMEOUT:?}, and may still take effect")]
    WriteTimeout { node: &'static str },
}

/// Prints the schedule and the journal if the test fails.
pub(super) struct Client {
    /// The first declaration, whose kind and sites never change.
    store: Declaration,
    folders: Vec<PathBuf>,
    begun: Instant,
    journal: RefCell<Vec<String>>,
    attempts: Cell<usize>,
    /// The keys that must exist, each with the index of its site.
    pub(super) acknowledged: RefCell<BTreeMap<String, usize>>,
}

impl Client {
    pub(super) fn new(schedule: &Schedule, folders: Vec<PathBuf>) -> Self {
        let mut journal = vec![format!("--- seed {}: {:?}", schedule.seed, schedule.store)];
        journal
            .extend(schedule.turns.iter().map(|it| format!("{:?} at {}", it.step, NODES[it.node])));

        Self {
            store: schedule.store,
            folders,
            begun: Instant::now(),
            journal: RefCell::new(journal),
            attempts: Cell::new(0),
            acknowledged: RefCell::default(),
        }
    }

    pub(super) fn note(&self, text: &str) {
        let seconds = self.begun.elapsed().as_secs_f64();
        self.journal.borrow_mut().push(format!("{seconds:6.1} s  {}", text.trim_end()));
    }

    /// Runs a command through `node`, and returns its output or its error.
    pub(super) async fn run(&self, node: usize, words: &[&str]) -> Result<String, CommandError> {
        let data = ["--data", self.folders[node].to_str().unwrap()];
        let answer = command::wattle(words.iter().copied().chain(data)).await;
        let is_ok = answer.code == Some(0);

        let outcome = if is_ok { "ok" } else { "FAILED" };
        self.note(&format!("{}: {}: {outcome} {}", NODES[node], words.join(" "), answer.stderr));
        if is_ok {
            Ok(answer.stdout)
        } else {
            Err(CommandError::Failed { node: NODES[node], stderr: answer.stderr })
        }
    }

    /// Like [`Self::run`], for the store of one site.
    pub(super) async fn run_at(
        &self,
        node: usize,
        site: Option<&str>,
        words: &[&str],
    ) -> Result<String, CommandError> {
        let mut words = words.to_vec();
        if let Some(site) = site {
            words.extend(["--site", site]);
        }
        self.run(node, &words).await
    }

    /// Repeats a command until it succeeds.
    pub(super) async fn insist(&self, node: usize, words: &[&str]) -> String {
        eventually(&format!("{words:?} succeeds"), PATIENCE, async || {
            self.run(node, words).await.map_err(|error| error.to_string())
        })
        .await
    }

    /// The rows of `wattle store ls`.
    pub(super) async fn list(&self) -> Vec<Value> {
        serde_json::from_str(&self.insist(0, &["store", "ls", "--json"]).await).unwrap()
    }

    /// The keys of `store`, read through `node`.
    pub(super) async fn read(
        &self,
        node: usize,
        store: &str,
        site: Option<&str>,
    ) -> BTreeSet<String> {
        let is_sql = self.store.kind == Kind::Sql;
        let words = if is_sql {
            vec!["sql", store, "--csv", "SELECT id FROM sales"]
        } else {
            vec!["kv", "ls", store]
        };

        let text = eventually(&format!("{store} can be read"), PATIENCE, async || {
            match self.run_at(node, site, &words).await {
                Err(CommandError::Failed { stderr, .. }) if stderr.contains("no such table") => {
                    Ok(String::new())
                }
                outcome => outcome.map_err(|error| error.to_string()),
            }
        })
        .await;
        text.lines().skip(usize::from(is_sql)).map(str::to_owned).collect()
    }

    /// Writes new keys through `node` until its site's store acknowledges one.
    pub(super) async fn write(&self, node: usize) {
        eventually("a write is acknowledged", 2 * PATIENCE, async || {
            self.try_write(node).await.map_err(|error| error.to_string())
        })
        .await;
    }

    /// Writes through all nodes in turn until `work` ends.
    pub(super) async fn writing<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            outcome = Box::pin(work) => outcome,
            () = Box::pin(self.keep_writing()) => unreachable!("the writes never end"),
        }
    }

    async fn keep_writing(&self) {
        loop {
            // A write that fails may or may not take effect.
            let _ = self.try_write(self.attempts.get() % NODES.len()).await;
            sleep(WRITE_INTERVAL).await;
        }
    }

    async fn try_write(&self, node: usize) -> Result<(), CommandError> {
        let key = format!("sale-{}", self.attempts.replace(self.attempts.get() + 1));
        let insert =
            format!("CREATE TABLE IF NOT EXISTS sales (id); INSERT INTO sales VALUES ('{key}')");
        let words = match self.store.kind {
            Kind::Sql => vec!["sql", STORE, insert.as_str()],
            Kind::KeyValue | Kind::EachSide => vec!["kv", "put", STORE, key.as_str(), "sold"],
        };

        let site = self.store.site_of(node);
        let write = self.run_at(node, self.store.sites()[site], &words);
        timeout(WRITE_TIMEOUT, write)
            .await
            .map_err(|_| CommandError::WriteTimeout { node: NODES[node] })??;
        self.acknowledged.borrow_mut().insert(key, site);
        Ok(())
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}\n---", self.journal.get_mut().join("\n"));
        }
    }
}
