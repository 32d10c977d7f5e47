//! Drives the logs that are on this node's disk.

use std::time::Duration;

use futures::future::join_all;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{SqlError, SqlErrorKind};
use wattle_mesh_core::outbox::{LogId, LogOutput, LogTask, NodeTask};

use super::{LogError, LogState, Messenger};

/// The least pause after a failure.
const FAILURE_PAUSE: Duration = Duration::from_millis(250);

/// Number of those pauses after which messages are delivered although their log has not been read.
const MAX_OPENING_FAILURES: u32 = 20;

/// The longest pause of idle logs.
const MAX_PAUSE: Duration = Duration::from_secs(3600);

impl Messenger {
    /// A provider whose log on this node may have messages that [`Messenger::status`] does not list yet.
    pub fn unread_node_log(&self) -> Option<ComponentId> {
        self.outbox().0.unread_node_log().cloned()
    }

    /// The providers whose logs on this node have not been read since its start.
    pub fn opening_node_logs(&self) -> Vec<ComponentId> {
        self.outbox().0.opening_node_logs()
    }

    /// Reads the logs after a start, unless that keeps failing. A message that leaves earlier can't tell whether its inbox is
    /// behind, and its result is not recorded.
    pub(in crate::messages) async fn read_node_logs(&self) {
        let mut failures = 0;
        while failures < MAX_OPENING_FAILURES && !self.opening_node_logs().is_empty() {
            if !self.step_node_logs().await.is_ok_and(|pause| pause.is_zero()) {
                failures += 1;
                tokio::time::sleep(FAILURE_PAUSE).await;
            }
        }
    }

    /// Runs the tasks of the logs for as long as the future is polled.
    pub(in crate::messages) async fn run_node_logs(&self) {
        let (mut changes, mut problem) = (self.watch_logs(), None);
        loop {
            changes.mark_unchanged();
            match self.step_node_logs().await {
                Ok(Duration::ZERO) => {
                    problem = None;
                    tokio::task::yield_now().await;
                }
                Ok(pause) => _ = tokio::time::timeout(pause, changes.changed()).await,
                Err(error) => {
                    let why = error.to_string();
                    if problem.replace(why.clone()).is_none_or(|before| before != why) {
                        tracing::warn!(
                            why,
                            "failed to read or write the log of messages; retrying"
                        );
                    }
                    tokio::time::sleep(FAILURE_PAUSE).await;
                }
            }
        }
    }

    /// Lets retained messages give way if the disk has no room for new data.
    pub(in crate::messages) fn check_room(&self) {
        if self.inner.store.is_full() {
            self.outbox().0.disk_is_full();
        }
    }

    /// Does the next task of each log, and returns the time until there is another.
    async fn step_node_logs(&self) -> Result<Duration, LogError> {
        let ids = self.outbox().0.node_logs();
        let state = (!ids.is_empty()).then(|| self.inner.handler.log_state()).flatten();
        let Some(state) = state else { return Ok(MAX_PAUSE) };

        let pauses = join_all(ids.into_iter().map(|id| self.step_node_log(id, &state))).await;
        pauses.into_iter().try_fold(MAX_PAUSE, |least, pause| Ok(least.min(pause?)))
    }

    async fn step_node_log(&self, id: LogId, state: &LogState) -> Result<Duration, LogError> {
        match self.next_log_task(id, state).await? {
            Err(pause) => return Ok(pause),
            Ok(LogTask::OnNode(task)) => self.run_on_node(id, task, state).await?,
            Ok(LogTask::Reserve(_) | LogTask::Run(_)) => {}
        }
        Ok(Duration::ZERO)
    }

    async fn run_on_node(
        &self,
        id: LogId,
        task: NodeTask,
        state: &LogState,
    ) -> Result<(), LogError> {
        let is_write = task.is_write();
        let result = self.inner.store.run_in_log(task).await;
        let result = result.map_err(|error| SqlError::new(SqlErrorKind::Unavailable, error.0));

        let mut out = LogOutput::default();
        let done =
            self.with_context(state, |outbox, cx| outbox.node_task_done(id, result, cx, &mut out));
        if is_write {
            self.check_room();
        }
        self.inner.wake.notify_one();
        let performed = self.perform(id, out).await;
        done?;
        Ok(performed?)
    }
}
