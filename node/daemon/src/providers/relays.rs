//! Runs a [`Relay`] for each database that this node serves and that is the outbox of a messaging provider.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, bail};
use futures::future::join_all;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use wattle_contracts::call::TraceContext;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlRequest, SqlStatement};
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::outbox::{RELAY_INTERVAL, Relay, RelayedMessage};
use wattle_mesh_net::{Mesh, MeshPublishError, Messenger};
use wattle_node_base::pace::Pace;
use wattle_node_providers::backends::LocalProvider;
use wattle_node_providers::sql::{Databases, MAX_TRANSACTION_TIME, open_databases};
use wattle_node_storage::state::GatePass;

use super::{ProviderHost, StoreEntry};

/// Interval at which a node checks whether it has begun or ceased to serve an outbox, and the delay after a failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Time after the last commit, which may have outlasted its caller, at which the rows are read once more, also the skipped ones.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// Minimum interval between two steps of a relay. Under load, the commits of that time share one read and one sync.
const MIN_STEP_INTERVAL: Duration = Duration::from_millis(10);

/// The running relays, by their SQL provider.
#[derive(Default)]
pub(super) struct Relays(Mutex<BTreeMap<ComponentId, RelayTask>>);

/// Dropping it stops the relay.
struct RelayTask {
    committed: Arc<Notify>,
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
    pub(crate) async fn outbox_with_rows(
        self: &Arc<Self>,
        messenger: &Messenger,
    ) -> Option<ComponentId> {
        let desired = self.state.published();
        let stores: BTreeSet<ComponentId> = Relay::stores(&desired).collect();
        for store in stores {
            if !matches!(desired.target(&store), Ok(Target::Provider(spec)) if self.serves_store(&store, spec))
            {
                continue;
            }
            let relay =
                StoreRelay { providers: Arc::clone(self), messenger: messenger.clone(), store };
            if relay.has_rows().await.unwrap_or(true) {
                return Some(relay.store);
            }
        }
        None
    }

    /// Starts and stops relays. Returns whether any app has an outbox.
    fn check_relays(self: &Arc<Self>, mesh: &Mesh, messenger: &Messenger) -> bool {
        let desired = self.refresher.fresh_desired_state();
        let mut stores: BTreeSet<ComponentId> = Relay::stores(&desired).collect();
        let has_any = !stores.is_empty();
        // Rows may be waiting, so a dead leader needs a successor even if nobody uses the database.
        let view = mesh.view();
        let is_reachable =
            |id| view.node(id).is_some_and(|node| node.is_self || node.is_reachable());
        stores.iter().for_each(|store| self.replicas.wake_if_leaderless(store, is_reachable));
        stores.retain(
            |store| matches!(desired.target(store), Ok(Target::Provider(spec)) if self.serves_store(store, spec)),
        );
        let mut relays = self.relays.lock();
        relays.retain(|store, _| stores.contains(store));
        for store in stores {
            relays.entry(store.clone()).or_insert_with(|| {
                let (providers, messenger) = (Arc::clone(self), messenger.clone());
                let committed = Arc::new(Notify::new());
                let relay = StoreRelay { providers, messenger, store };
                RelayTask { task: tokio::spawn(relay.run(Arc::clone(&committed))), committed }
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
            // Another node may have led in between, and added rows.
            Ok(()) = leads.changed(), if has_any => {
                providers.relays.lock().values().for_each(|relay| relay.committed.notify_one());
            }
            () = sleep(CHECK_INTERVAL), if has_any => {}
        }
    }
    providers.relays.lock().clear();
}

/// The driver for the databases of one provider.
struct StoreRelay {
    providers: Arc<ProviderHost>,
    messenger: Messenger,
    store: ComponentId,
}

/// The relay of one database.
struct DatabaseRelay {
    relay: Relay,
    /// The position of the first row that was skipped since the last poll.
    skipped: Option<i64>,
}

impl StoreRelay {
    async fn run(self, committed: Arc<Notify>) {
        let mut relays = BTreeMap::<String, DatabaseRelay>::new();
        let (mut delete_at, mut poll_at) = (Instant::now(), None::<Instant>);
        let (mut has_news, mut problem) = (true, None);
        loop {
            let now = Instant::now();
            if poll_at.take_if(|at| *at <= now).is_some() {
                has_news = true;
                for one in relays.values_mut() {
                    one.skipped.take().into_iter().for_each(|row| one.relay.retry_from(row));
                }
            }
            let may_delete = now >= delete_at;
            if may_delete {
                delete_at = now + RELAY_INTERVAL;
            }
            if let Err(error) = self.step(&mut relays, has_news, may_delete).await {
                let why = format!("{error:#}");
                if problem.replace(why.clone()).is_none_or(|before| before != why) {
                    tracing::warn!(store = %self.store, why, "messages wait in the database's outbox; retrying");
                }
                has_news = true;
                sleep(CHECK_INTERVAL).await;
                continue;
            }
            problem = None;
            sleep_until(now + MIN_STEP_INTERVAL).await;
            let has_skipped = relays.values().any(|one| one.skipped.is_some());
            if has_skipped {
                poll_at.get_or_insert(now + POLL_INTERVAL);
            }
            let is_idle = relays.values().all(|one| one.relay.is_idle());
            let due = if is_idle { poll_at } else { Some(delete_at) };
            has_news = tokio::select! {
                () = committed.notified() => true,
                () = sleep_until(due.unwrap_or(now)), if due.is_some() => false,
            };
            if has_news && !has_skipped {
                poll_at = Some(Instant::now() + POLL_INTERVAL);
            }
        }
    }

    /// Runs the statements that are due in each database.
    async fn step(
        &self,
        relays: &mut BTreeMap<String, DatabaseRelay>,
        has_news: bool,
        may_delete: bool,
    ) -> Result<()> {
        if has_news {
            let names = self.open().await?.0.names();
            for name in names.unwrap_or_else(|| vec![SqlRequest::DEFAULT.into()]) {
                let new = || DatabaseRelay { relay: Relay::new(self.store.clone()), skipped: None };
                relays.entry(name).or_insert_with(new).relay.notify();
            }
        }
        let mut result = Ok(());
        for (name, one) in relays {
            result = result.and(self.step_database(name, one, may_delete).await);
        }
        result
    }

    async fn step_database(
        &self,
        name: &str,
        one: &mut DatabaseRelay,
        may_delete: bool,
    ) -> Result<()> {
        while let Some(statement) =
            self.messenger.with_copies(|copies| one.relay.next(copies, may_delete))
        {
            let ran = self.run_statement(name, statement).await;
            let desired = self.providers.state.desired();
            let rows = ran.and_then(|ran| {
                Ok(self.messenger.with_copies(|copies| one.relay.handle(ran, &desired, copies))?)
            });
            // The database may come back with other rows, as after a restore.
            let rows = rows.inspect_err(|_| one.relay.retry_from(1))?;
            let mut messages = Vec::new();
            for row in rows {
                match row {
                    Ok(message) => messages.push(message),
                    Err(skipped) => self.skip(one, skipped.0, &skipped),
                }
            }
            self.keep(one, messages).await?;
        }
        Ok(())
    }

    /// Whether the outbox of any database has a row.
    async fn has_rows(&self) -> Result<bool> {
        let names = self.open().await?.0.names();
        for name in names.unwrap_or_else(|| vec![SqlRequest::DEFAULT.into()]) {
            let text = "SELECT 1 FROM wattle_outbox LIMIT 1".into();
            let any_row = SqlStatement { text, parameters: Vec::new(), returns_rows: true };
            match self.run_statement(&name, any_row).await? {
                Ok(SqlReply::Rows(found)) if found.rows.is_empty() => {}
                Err(error) if error.kind == SqlErrorKind::NoSuchTable => {}
                _ => return Ok(true),
            }
        }
        Ok(false)
    }

    /// Puts messages into the node's outbox, up to the first for which that has no room.
    async fn keep(&self, one: &mut DatabaseRelay, messages: Vec<RelayedMessage>) -> Result<()> {
        let (mut writes, mut failures) = (Vec::new(), Vec::new());
        for RelayedMessage { position, from, subject, body } in messages {
            match self.messenger.keep(&from, &subject, body, TraceContext::default()) {
                Ok(write) => writes.push(async move { write.await.err().map(|e| (position, e)) }),
                Err(MeshPublishError::Site(why)) => self.skip(one, position, &why),
                Err(error) => {
                    failures.push((position, error));
                    break;
                }
            }
        }
        let mut failures = join_all(writes).await.into_iter().flatten().chain(failures);
        let Some((position, error)) = failures.next() else { return Ok(()) };
        one.relay.retry_from(position);
        Err(error.into())
    }

    fn skip(&self, one: &mut DatabaseRelay, position: i64, why: &dyn std::fmt::Display) {
        if one.skipped.is_none() {
            tracing::warn!(store = %self.store, position, %why, "a message stays in the database's outbox");
        }
        one.skipped = Some(one.skipped.map_or(position, |first| first.min(position)));
    }

    async fn run_statement(
        &self,
        name: &str,
        statement: SqlStatement,
    ) -> Result<Result<SqlReply, SqlError>> {
        let (databases, _pass) = self.open().await?;
        Ok(timeout(MAX_TRANSACTION_TIME, databases.run(name, statement)).await?)
    }

    /// Opens the databases as a request does. A move of the store waits for the pass.
    async fn open(&self) -> Result<(Arc<dyn Databases>, Option<GatePass>)> {
        let (providers, store) = (&*self.providers, &self.store);
        let desired = providers.state.desired();
        let Target::Provider(spec) = desired.target(store)? else { bail!("it is not a provider") };
        let backend = providers.served_backend(store, spec)?;
        let server = LocalProvider::Backend(backend);
        let StoreEntry::Served(pass) = providers.enter_store(store, &server).await? else {
            bail!("it has moved")
        };
        Ok((open_databases(providers, store, backend).await?, pass))
    }
}
