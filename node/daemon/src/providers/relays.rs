//! Runs a *relay* for each SQL provider that this node serves and that is the outbox of a messaging provider. It drives
//! the logs of its databases.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::bail;
use futures::future::BoxFuture;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlRequest, SqlStatement};
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::outbox::{LogName, ReadPace, Statements, log_stores};
use wattle_mesh_net::{LogError, LogHost, LogState, LogStep, Mesh, Messenger, OpenLog};
use wattle_node_base::pace::Pace;
use wattle_node_providers::backends::LocalProvider;
use wattle_node_providers::sql::{Databases, MAX_TRANSACTION_TIME, open_databases};
use wattle_node_storage::state::GatePass;

use super::{ProviderHost, StoreEntry};

/// Interval at which a node checks whether it has begun or ceased to serve an outbox, and the delay after a failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Time after the last commit, which may have outlasted its caller, at which the rows are read once more.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// The least pause after a failure.
const FAILURE_PAUSE: Duration = Duration::from_millis(250);

/// The longest pause of an idle relay. A deadline follows the wall clock, which can be set.
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// The running relays, by their SQL provider.
#[derive(Default)]
pub(super) struct Relays(Mutex<BTreeMap<ComponentId, RelayTask>>);

/// Dropping it stops the relay.
struct RelayTask {
    committed: Arc<Notify>,
    /// Whether it has read the rows that waited when it began.
    has_read: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Drop for RelayTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Wakes a relay when it is dropped.
pub(crate) struct CommitWatch(Arc<Notify>);

impl Drop for CommitWatch {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl Relays {
    /// Stops the relay of a provider whose databases are replaced or deleted. The next one begins with the first row.
    pub(super) fn forget(&self, store: &ComponentId) {
        self.lock().remove(store);
    }

    fn has_read(&self, store: &ComponentId) -> bool {
        self.lock().get(store).is_some_and(|relay| relay.has_read.load(Ordering::Relaxed))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ComponentId, RelayTask>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ProviderHost {
    /// Wakes the relay of `store`, if it has one, when the result is dropped: after a commit, or when its caller has gone.
    pub(crate) fn watch_commit(&self, store: &ComponentId) -> Option<CommitWatch> {
        self.relays.lock().get(store).map(|relay| CommitWatch(Arc::clone(&relay.committed)))
    }

    /// A store that this node serves, and whose outbox has rows or can't be read.
    pub(crate) async fn outbox_with_rows(&self) -> Option<ComponentId> {
        let desired = self.state.published();
        let stores: BTreeSet<ComponentId> = log_stores(&desired).collect();
        for store in stores {
            if !matches!(desired.target(&store), Ok(Target::Provider(spec)) if self.serves_store(&store, spec))
            {
                continue;
            }
            if self.has_rows(&store).await.unwrap_or(true) {
                return Some(store);
            }
        }
        None
    }

    /// The stores whose messages may be in no node's queues: those that this node serves and has not read, and those of
    /// which it has a replica without a leader.
    pub(crate) fn unread_logs(&self) -> BTreeSet<ComponentId> {
        let desired = self.state.desired();
        let view = self.state.mesh().map(|mesh| mesh.view());
        let is_peer = |id| {
            let node = view.as_ref().and_then(|view| view.node(id));
            node.is_some_and(|node| !node.is_self && node.is_reachable())
        };
        let mut leaderless = self.replicas.stores();
        for replica in self.replicas.statuses() {
            if replica.status.leader.is_some_and(is_peer) {
                leaderless.retain(|store| *store != replica.storage);
            }
        }

        let is_unread = |store: &ComponentId| match desired.target(store) {
            Ok(Target::Provider(spec)) if self.serves_store(store, spec) => {
                !self.relays.has_read(store)
            }
            _ => leaderless.contains(store),
        };
        log_stores(&desired).filter(is_unread).collect()
    }

    /// Starts and stops relays. Returns whether any app has an outbox.
    fn check_relays(self: &Arc<Self>, mesh: &Mesh, messenger: &Messenger) -> bool {
        let desired = self.refresher.fresh_desired_state();
        let mut stores: BTreeSet<ComponentId> = log_stores(&desired).collect();
        let has_any = !stores.is_empty();
        // Rows may be waiting, so a dead leader needs a successor even if nobody uses the database.
        let view = mesh.view();
        let is_reachable =
            |id| view.node(id).is_some_and(|node| node.is_self || node.is_reachable());
        stores.iter().for_each(|store| self.replicas.wake_if_leaderless(store, is_reachable));
        stores.retain(
            |store| matches!(desired.target(store), Ok(Target::Provider(spec)) if self.serves_store(store, spec)),
        );
        self.check_later(&desired, &stores);
        let mut relays = self.relays.lock();
        relays.retain(|store, _| stores.contains(store));
        for store in stores {
            relays.entry(store.clone()).or_insert_with(|| {
                let (providers, messenger) = (Arc::clone(self), messenger.clone());
                let committed = Arc::new(Notify::new());
                let has_read = Arc::new(AtomicBool::new(false));
                let work = relay(
                    providers,
                    messenger,
                    store,
                    Arc::clone(&committed),
                    Arc::clone(&has_read),
                );
                RelayTask { task: tokio::spawn(work), committed, has_read }
            });
        }
        has_any
    }
}

/// Relays the outboxes that this node serves, until `stop`.
pub(crate) async fn follow_outboxes(
    providers: Arc<ProviderHost>,
    mesh: Mesh,
    messenger: Messenger,
    stop: CancellationToken,
) {
    let (mut records, mut pace) = (mesh.watch_records(), Pace::new());
    let mut leads = providers.replicas.watch_leads();
    loop {
        records.mark_unchanged();
        let has_any = pace.run_throttled(|| providers.check_relays(&mesh, &messenger)).await;
        tokio::select! {
            () = stop.cancelled() => break,
            changed = records.changed() => if changed.is_err() { break },
            Ok(()) = leads.changed(), if has_any => {}
            () = sleep(CHECK_INTERVAL), if has_any => {}
        }
    }
    providers.relays.lock().clear();
    providers.later.clear();
}

/// Drives the logs of the databases of `store`.
async fn relay(
    providers: Arc<ProviderHost>,
    messenger: Messenger,
    store: ComponentId,
    committed: Arc<Notify>,
    has_read: Arc<AtomicBool>,
) {
    let mut logs = BTreeMap::<String, (OpenLog, LogDatabase)>::new();
    let (mut changes, mut leads) = (messenger.watch_logs(), providers.replicas.watch_leads());
    let mut problem: Option<String> = None;
    let mut has_news = true;
    let mut pace = ReadPace::default();
    let mut read_at = Instant::now();
    let mut poll_at = None;
    loop {
        let mut failure = None;
        if std::mem::take(&mut has_news) {
            let is_metered = providers.replicas.has_metered_tiebreaker(&store);
            read_at = Instant::now() + pace.handle_read(providers.state.now(), is_metered);
            match providers.log_names(&store).await {
                Ok(names) => {
                    if names.is_empty() {
                        problem = None;
                    }
                    logs.retain(|_, (_, open)| names.contains(&open.name));
                    names.into_iter().for_each(|name| {
                        let open = || {
                            (
                                messenger.open_log(name.clone()),
                                LogDatabase {
                                    providers: Arc::clone(&providers),
                                    name: name.clone(),
                                },
                            )
                        };
                        logs.entry(name.database.clone()).or_insert_with(open).0.committed();
                    });
                }
                Err(error) => {
                    failure = Some(LogError::Database(error));
                    poll_at = Some(Instant::now() + CHECK_INTERVAL);
                }
            }
        }

        changes.mark_unchanged();
        let mut pause = MAX_PAUSE;
        for (log, database) in logs.values() {
            pause = pause.min(match log.step(database).await {
                Ok(LogStep::Worked) => {
                    problem = None;
                    Duration::ZERO
                }
                Ok(LogStep::Idle(pause)) => pause,
                Err(error) => {
                    failure = Some(error);
                    FAILURE_PAUSE
                }
            });
        }
        if let Some(why) = failure.map(|error| error.to_string()) {
            if problem.replace(why.clone()).is_none_or(|before| before != why) {
                tracing::warn!(%store, why, "messages wait in the database's outbox; retrying");
            }
            sleep(FAILURE_PAUSE).await;
        }
        if problem.is_none() && !pause.is_zero() {
            has_read.store(true, Ordering::Relaxed);
        }

        let may_read = Instant::now() >= read_at;
        tokio::select! {
            biased;
            // Another node may have led in between, and changed the log.
            Ok(()) = leads.changed() => {
                logs.values().for_each(|(log, _)| log.reload());
                has_news = true;
            }
            () = committed.notified(), if may_read => {
                has_news = true;
                poll_at = Some(Instant::now() + POLL_INTERVAL);
            }
            () = tokio::task::yield_now(), if pause.is_zero() => {}
            () = sleep_until(poll_at.unwrap_or(read_at)), if poll_at.is_some() => {
                has_news = true;
                poll_at = None;
            }
            () = sleep_until(read_at), if !may_read => {}
            _ = changes.changed() => {}
            () = sleep(pause) => {}
        }
    }
}

/// The database of one log.
struct LogDatabase {
    providers: Arc<ProviderHost>,
    name: LogName,
}

impl LogHost for LogDatabase {
    fn run(&self, statements: Statements) -> BoxFuture<'_, Result<Vec<SqlReply>, SqlError>> {
        Box::pin(async move {
            let is_read = !statements.is_transaction;
            let replies = self.providers.run_in_log(&self.name, statements).await?;

            // The log sends the messages that it has read.
            let has_rows =
                |reply: &SqlReply| matches!(reply, SqlReply::Rows(it) if !it.rows.is_empty());
            if is_read && replies.iter().any(has_rows) {
                self.providers.replicas.hurry_batch(&self.name.store).await;
            }
            Ok(replies)
        })
    }

    fn state(&self) -> LogState {
        (self.providers.state.desired(), self.providers.replicas.epochs())
    }
}

impl ProviderHost {
    /// Runs a query on a database that this node serves.
    pub(crate) async fn read_log(
        &self,
        log: &LogName,
        query: SqlStatement,
    ) -> Result<SqlReply, SqlError> {
        let statements = Statements { all: vec![query], is_transaction: false };
        Ok(self.run_in_log(log, statements).await?.pop().unwrap_or(SqlReply::Done))
    }

    /// Runs statements on a database that this node serves, and returns the result of each.
    pub(super) async fn run_in_log(
        &self,
        log: &LogName,
        statements: Statements,
    ) -> Result<Vec<SqlReply>, SqlError> {
        let (databases, _pass) = self.open_served(&log.store).await?;
        let run = async {
            let mut replies = Vec::new();
            if !statements.is_transaction {
                for statement in statements.all {
                    replies.push(databases.run(&log.database, statement).await?);
                }
                return Ok(replies);
            }

            let mut transaction = databases.begin(&log.database).await?;
            for statement in statements.all {
                replies.push(transaction.run(statement).await?);
            }
            transaction.end(true).await.map(|()| replies)
        };
        let late =
            |_| SqlError::new(SqlErrorKind::Unavailable, "the database has not responded in time");
        timeout(MAX_TRANSACTION_TIME, run).await.map_err(late)?
    }

    /// The databases of `store`.
    pub(super) async fn log_names(&self, store: &ComponentId) -> Result<Vec<LogName>, SqlError> {
        let names = self.open_served(store).await?.0.names();
        let names = names.unwrap_or_else(|| vec![SqlRequest::DEFAULT.into()]).into_iter();
        Ok(names.map(|database| LogName { store: store.clone(), database }).collect())
    }

    /// Whether the outbox of any database of `store` has a row.
    async fn has_rows(&self, store: &ComponentId) -> Result<bool, SqlError> {
        for log in self.log_names(store).await? {
            let text = "SELECT 1 FROM wattle_outbox LIMIT 1".into();
            let any_row = SqlStatement { text, parameters: Vec::new(), returns_rows: true };
            match self.read_log(&log, any_row).await {
                Ok(SqlReply::Rows(found)) if found.rows.is_empty() => {}
                Err(error) if error.kind == SqlErrorKind::NoSuchTable => {}
                _ => return Ok(true),
            }
        }
        Ok(false)
    }

    /// Opens the databases as a request does. A move of the store waits for the pass.
    pub(super) async fn open_served(
        &self,
        store: &ComponentId,
    ) -> Result<(Arc<dyn Databases>, Option<GatePass>), SqlError> {
        let open = async {
            let desired = self.state.desired();
            let Target::Provider(spec) = desired.target(store)? else {
                bail!("it is not a provider")
            };
            let backend = self.served_backend(store, spec)?;
            let server = LocalProvider::Backend(backend);
            let StoreEntry::Served(pass) = self.enter_store(store, &server).await? else {
                bail!("it has moved")
            };
            Ok((open_databases(self, store, backend).await?, pass))
        };
        open.await.map_err(|error| SqlError::new(SqlErrorKind::Unavailable, format!("{error:#}")))
    }
}
