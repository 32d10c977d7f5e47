//! Drives a [`LaterQueue`] for each database of the outboxes that this node serves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlRequest};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::outbox::{LaterQueue, LaterStep, log_stores};
use wattle_mesh_net::WallClock;
use wattle_node_providers::sql::{Databases, MAX_TRANSACTION_TIME, Transaction};

use super::ProviderHost;

/// Maximum interval between two looks at the wall clock while a message is scheduled. The clock may be set at any time.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Pause after each move. It leaves the write lock to the app, and the messages of that time share one commit.
const MOVE_PAUSE: Duration = Duration::from_millis(20);

/// The tasks that publish scheduled messages, by their SQL provider.
#[derive(Default)]
pub(super) struct LaterTasks(Mutex<BTreeMap<ComponentId, LaterTask>>);

/// Dropping it stops the task.
struct LaterTask {
    queues: Arc<Queues>,
    task: JoinHandle<()>,
}

/// The queues of one provider.
#[derive(Default)]
struct Queues {
    state: Mutex<QueuesState>,
    changed: Notify,
}

#[derive(Default)]
struct QueuesState {
    by_database: BTreeMap<String, LaterQueue>,
    /// Whether every database of the provider has its queue.
    is_listed: bool,
}

/// Reports a statement that may have scheduled a message when it is dropped: after the statement, or when its caller has gone.
pub(crate) struct ScheduleWatch<'a> {
    providers: &'a Arc<ProviderHost>,
    store: &'a ComponentId,
    database: String,
    due: UnixMillis,
}

impl LaterTasks {
    /// Reads the tables of `store` again from the next check on, since its databases are changed, replaced or closed.
    pub(super) fn forget(&self, store: &ComponentId) {
        if let Some(one) = self.lock().get(store) {
            one.queues.lock().is_listed = false;
        }
    }

    /// Stops all tasks.
    pub(super) fn clear(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ComponentId, LaterTask>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ProviderHost {
    /// Starts a task for each of the served `outboxes`, and stops those of stores that this node no longer serves.
    pub(super) fn check_later(
        self: &Arc<Self>,
        desired: &DesiredState,
        outboxes: &BTreeSet<ComponentId>,
    ) {
        // The version that makes a store an outbox may reach this node after its first message.
        self.later.lock().retain(|store, _| self.is_serving(desired, store));
        for store in outboxes {
            let queues = self.later_queues(store);
            if !queues.lock().is_listed {
                queues.changed.notify_one();
            }
        }
    }

    /// Watches a component's `request`, if it may schedule a message.
    pub(crate) fn watch_schedule<'a>(
        self: &'a Arc<Self>,
        store: &'a ComponentId,
        request: &SqlRequest,
    ) -> Option<ScheduleWatch<'a>> {
        let due = LaterQueue::due_of(&request.operation, || WallClock::default().now())?;
        Some(ScheduleWatch { providers: self, store, database: request.database.clone(), due })
    }

    /// A store that this node serves, and whose outbox has scheduled messages or can't be read.
    pub(crate) async fn outbox_with_scheduled(&self) -> Option<ComponentId> {
        let desired = self.state.published();
        let mut stores: BTreeSet<ComponentId> = log_stores(&desired).collect();
        stores.retain(|store| self.is_serving(&desired, store));
        for store in stores {
            let has_any = timeout(MAX_TRANSACTION_TIME, self.has_scheduled(&store)).await;
            if !matches!(has_any, Ok(Ok(false))) {
                return Some(store);
            }
        }
        None
    }

    async fn has_scheduled(&self, store: &ComponentId) -> Result<bool, SqlError> {
        let (databases, _pass) = self.open_served(store).await?;
        for name in databases.names().unwrap_or_default() {
            let result = databases.run(&name, LaterQueue::earliest_query()).await;
            if LaterQueue::earliest(result)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The queues of `store`, whose task is started if it does not run.
    fn later_queues(self: &Arc<Self>, store: &ComponentId) -> Arc<Queues> {
        let mut tasks = self.later.lock();
        let one = tasks.entry(store.clone()).or_insert_with(|| {
            let queues = Arc::<Queues>::default();
            let driver = LaterDriver {
                providers: Arc::clone(self),
                store: store.clone(),
                queues: Arc::clone(&queues),
            };
            LaterTask { queues, task: tokio::spawn(driver.run()) }
        });
        Arc::clone(&one.queues)
    }

    fn is_serving(&self, desired: &DesiredState, store: &ComponentId) -> bool {
        matches!(desired.target(store), Ok(Target::Provider(spec)) if self.serves_store(store, spec))
    }
}

impl Drop for LaterTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Drop for ScheduleWatch<'_> {
    fn drop(&mut self) {
        let queues = self.providers.later_queues(self.store);
        queues.lock().queue(&self.database).note(self.due);
        queues.changed.notify_one();
    }
}

impl Queues {
    fn lock(&self) -> MutexGuard<'_, QueuesState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl QueuesState {
    fn queue(&mut self, database: &str) -> &mut LaterQueue {
        self.by_database.entry(database.into()).or_default()
    }

    /// The names of the queues. If the list is outdated, each of the `databases` gets a queue that reads its table.
    fn list(&mut self, databases: &dyn Databases) -> Vec<String> {
        if !std::mem::replace(&mut self.is_listed, true) {
            let names = databases.names().unwrap_or_default();
            // A read would create a database that was deleted.
            self.by_database.retain(|name, _| names.contains(name));
            names.iter().for_each(|name| self.queue(name).reload());
        }
        self.by_database.keys().cloned().collect()
    }

    /// The time until there is work; `None` if nothing is scheduled.
    fn wait(&self, wall: UnixMillis) -> Option<Duration> {
        if !self.is_listed {
            return Some(Duration::ZERO);
        }
        self.by_database.values().filter_map(|queue| queue.wait(wall)).min()
    }
}

/// The driver for the databases of one provider.
struct LaterDriver {
    providers: Arc<ProviderHost>,
    store: ComponentId,
    queues: Arc<Queues>,
}

impl LaterDriver {
    async fn run(self) {
        let mut leads = self.providers.replicas.watch_leads();
        let mut problem = None;
        loop {
            // Another node may have led in between, and added rows.
            if leads.borrow_and_update().has_changed() {
                self.queues.lock().is_listed = false;
            }
            let wait = self.queues.lock().wait(WallClock::default().now());
            if wait != Some(Duration::ZERO) {
                let pause = wait.unwrap_or_default().min(CLOCK_CHECK_INTERVAL);
                tokio::select! {
                    () = self.queues.changed.notified() => {}
                    Ok(()) = leads.changed() => leads.mark_changed(),
                    () = sleep(pause), if wait.is_some() => {}
                }
                continue;
            }

            let why = self.step().await.err().map(|error| error.why);
            if let Some(why) = why.as_ref().filter(|_| why != problem) {
                tracing::warn!(store = %self.store, why, "can't look for scheduled messages that are due; retrying");
            }
            sleep(if why.is_some() { LaterQueue::RETRY_DELAY } else { MOVE_PAUSE }).await;
            problem = why;
        }
    }

    /// Performs the work that is due in each database.
    async fn step(&self) -> Result<(), SqlError> {
        let (databases, _pass) = self.providers.open_served(&self.store).await?;
        let names = self.queues.lock().list(&*databases);
        let mut result = Ok(());
        for name in names {
            result = result.and(self.step_database(&*databases, &name).await);
        }
        result
    }

    async fn step_database(&self, databases: &dyn Databases, name: &str) -> Result<(), SqlError> {
        let clock = WallClock::default();
        let late = |_| SqlError::new(SqlErrorKind::Unavailable, "the database did not respond");
        let mut transaction = None;
        let mut next = self.queues.lock().queue(name).start(clock.now());
        while let Some(step) = next {
            let performed = self.perform(step, (databases, name), &mut transaction);
            let result = timeout(MAX_TRANSACTION_TIME, performed).await.map_err(late).flatten();
            let mut state = self.queues.lock();
            next = state.queue(name).handle(clock.now(), result)?;
        }
        Ok(())
    }

    async fn perform(
        &self,
        step: LaterStep,
        (databases, name): (&dyn Databases, &str),
        transaction: &mut Option<Box<dyn Transaction>>,
    ) -> Result<SqlReply, SqlError> {
        match step {
            LaterStep::Run(statement) => match transaction {
                Some(open) => open.run(statement).await,
                None => databases.run(name, statement).await,
            },
            LaterStep::Begin => {
                *transaction = Some(databases.begin(name).await?);
                Ok(SqlReply::Done)
            }
            LaterStep::Commit => {
                let _watch = self.providers.watch_commit(&self.store);
                transaction.take().ok_or_else(SqlError::transaction_over)?.end(true).await?;
                Ok(SqlReply::Done)
            }
        }
    }
}
