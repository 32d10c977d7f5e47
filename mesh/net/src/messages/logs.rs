//! Drives the logs of the databases that this node serves, and gives orders to all logs.

mod on_node;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::watch;
use wattle_contracts::provider::{SqlError, SqlReply};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::outbox::{
    CopiedMessage, LogContext, LogId, LogName, LogOutput, LogTask, Order, OrderError, Outbox,
    Statements, Ticket,
};
use wattle_mesh_core::stores::EpochDirectory;

use super::{KeptMessage, Messenger};
use crate::StoreError;
use crate::config::WallClock;

/// Interval at which the result of an order is checked.
const ORDER_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The declared apps, and the recorded histories of stores.
pub type LogState = (Arc<DesiredState>, Arc<EpochDirectory>);

/// The database of a log, and what its node knows.
pub trait LogHost: Sync {
    /// Runs statements on the database, and returns the result of each.
    fn run(&self, statements: Statements) -> BoxFuture<'_, Result<Vec<SqlReply>, SqlError>>;
    /// What the node knows now.
    fn state(&self) -> LogState;
}

/// The log of one database. Dropping it closes the log.
#[derive(Debug)]
pub struct OpenLog {
    messenger: Messenger,
    id: LogId,
}

/// The result of a step of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogStep {
    /// It has done a task, and may have another.
    Worked,
    /// It has no task for this time, unless something changes.
    Idle(Duration),
}

/// A failure of a log, or of an order for the logs.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The database has failed.
    #[error(transparent)]
    Database(#[from] SqlError),
    /// The node's disk has failed.
    #[error("failed to write to the node's disk: {0}")]
    Disk(#[from] StoreError),
    /// The order was refused or interrupted.
    #[error(transparent)]
    Order(#[from] OrderError),
    /// The order is not written yet.
    #[error(
        "a database with such messages has not recorded this yet, and the node keeps trying: see its log, and `wattle status`"
    )]
    Late,
}

/// An order whose result is awaited.
struct Awaited<'a>(&'a Messenger, Ticket);

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        self.0.outbox().0.forget_order(self.1);
    }
}

impl Messenger {
    /// Opens the log of a database that this node serves.
    pub fn open_log(&self, name: LogName) -> OpenLog {
        let id = self.outbox().0.open_log(name);
        OpenLog { messenger: self.clone(), id }
    }

    /// Changes whenever an idle log may have a task again.
    pub fn watch_logs(&self) -> watch::Receiver<()> {
        self.inner.logs_changed.subscribe()
    }

    /// Gives an order to all logs, and returns the number of messages or gaps that it has changed, once that is written.
    pub async fn order(&self, order: &Order, timeout: Duration) -> Result<usize, LogError> {
        let ticket = self.outbox().0.order(order);
        self.result_of(ticket, timeout).await
    }

    /// Like [`Messenger::order`], for only these `logs`.
    pub async fn order_in(
        &self,
        order: &Order,
        logs: &[LogName],
        timeout: Duration,
    ) -> Result<usize, LogError> {
        let ticket = self.outbox().0.order_in(order, logs);
        self.result_of(ticket, timeout).await
    }

    async fn result_of(&self, ticket: Ticket, timeout: Duration) -> Result<usize, LogError> {
        let awaited = Awaited(self, ticket);
        self.inner.logs_changed.send_replace(());
        let result = async {
            loop {
                let result = self.outbox().0.order_result(awaited.1);
                match result {
                    Some(result) => return Ok(result?),
                    None => tokio::time::sleep(ORDER_CHECK_INTERVAL).await,
                }
            }
        };
        tokio::time::timeout(timeout, result).await.unwrap_or(Err(LogError::Late))
    }
}

impl Messenger {
    /// The next task of a log, or the time until it may have one. A reservation is done when this returns.
    async fn next_log_task(
        &self,
        id: LogId,
        state: &LogState,
    ) -> Result<Result<LogTask, Duration>, StoreError> {
        let mut out = LogOutput::default();
        let task = self.with_context(state, |outbox, cx| {
            let task = outbox.next_log_task(id, cx, &mut out);
            task.ok_or_else(|| outbox.log_wake_at(id, cx).since(cx.now))
        });
        self.perform(id, out).await?;

        if let Ok(LogTask::Reserve(below)) = task {
            self.inner.store.reserve(below).await?;
            self.outbox().0.reserved(below);
        }
        Ok(task)
    }

    fn with_context<T>(
        &self,
        (desired, epochs): &LogState,
        work: impl FnOnce(&mut Outbox, LogContext<'_>) -> T,
    ) -> T {
        let cx = LogContext {
            now: self.now(),
            time: self.time(),
            wall: WallClock::default().now(),
            desired,
            epochs,
            routes: &self.reach(),
        };
        work(&mut self.outbox().0, cx)
    }

    async fn perform(
        &self,
        id: LogId,
        LogOutput { actions, copies, published, skipped, lost }: LogOutput,
    ) -> Result<(), StoreError> {
        let store = || self.outbox().0.log_name(id).map(|name| name.store.to_string());
        if let Some(why) = skipped {
            tracing::warn!(store = store(), %why, "a message stays in the database's outbox");
        }
        for (group, _) in lost {
            tracing::error!(
                store = store(), %group,
                "an inbox has lost messages that are no longer retained: see `wattle message outbox`"
            );
        }
        self.act(actions);
        self.inner.counters.published.fetch_add(published.len() as u64, Ordering::Relaxed);
        if copies.is_empty() {
            return Ok(());
        }

        let kept = |CopiedMessage { sequence, subject, body, taken, through, groups }| {
            (sequence, KeptMessage { subject, body, taken, through, groups })
        };
        self.store(copies.into_iter().map(kept).collect(), None).await
    }
}

impl OpenLog {
    /// Reports that a transaction may have committed.
    pub fn committed(&self) {
        self.messenger.outbox().0.log_committed(self.id);
    }

    /// Reports that another node may have served the database in between.
    pub fn reload(&self) {
        self.messenger.outbox().0.reload_log(self.id);
    }

    /// Does the next task. After an error, the log pauses by itself.
    pub async fn step(&self, host: &dyn LogHost) -> Result<LogStep, LogError> {
        let Self { messenger, id } = self;
        match messenger.next_log_task(*id, &host.state()).await? {
            Err(pause) => return Ok(LogStep::Idle(pause)),
            Ok(LogTask::Run(statements)) => {
                let (result, mut out) = (host.run(statements).await, LogOutput::default());
                let done = messenger.with_context(&host.state(), |outbox, cx| {
                    outbox.log_task_done(*id, result, cx, &mut out)
                });
                let performed = messenger.perform(*id, out).await;
                messenger.inner.wake.notify_one();
                done?;
                performed?;
            }
            Ok(LogTask::Reserve(_) | LogTask::OnNode(_)) => {}
        }
        Ok(LogStep::Worked)
    }
}

impl Drop for OpenLog {
    fn drop(&mut self) {
        self.messenger.outbox().0.close_log(self.id);
    }
}
