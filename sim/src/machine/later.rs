//! Drives a [`LaterQueue`] for each database of the outboxes that this node serves.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlOperation, SqlReply};
use wattle_mesh_core::outbox::{LaterQueue, LaterStep, LogName, log_stores};
use wattle_mesh_core::time::Time;

use super::{Cx, Machine, Wake};

/// Maximum interval between two looks at the wall clock while a message is scheduled. A real node looks more often.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The pause before a move that waits for a lock is tried again.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The scheduled messages of one node's databases.
#[derive(Debug, Default)]
pub(super) struct SimLater {
    queues: BTreeMap<LogName, LaterQueue>,
    /// The earliest wake-up that is requested.
    wakes: Option<Time>,
}

impl Machine {
    /// Publishes the scheduled messages that are due.
    pub(super) fn step_later(&mut self, cx: &mut Cx<'_>) {
        self.later.wakes.take_if(|at| *at <= cx.now);
        let scheduled = self.stores.take_scheduled();
        if self.settings.code.is_none() || self.is_stopping() {
            return;
        }

        let is_served = |store: &ComponentId| self.serves_store(store);
        let stores: BTreeSet<_> = log_stores(&self.desired).filter(is_served).collect();
        let mut before = std::mem::take(&mut self.later.queues);
        let mut waits = Vec::new();
        for store in stores {
            for database in self.stores.databases(&store) {
                let key = LogName { store: store.clone(), database };
                let mut queue = before.remove(&key).unwrap_or_default();
                let dues = scheduled.iter().filter(|(of, _)| *of == key);
                dues.for_each(|(_, due)| queue.note(*due));
                waits.extend(match self.step_later_queue(&key, &mut queue, cx) {
                    Ok(()) => queue.wait(cx.wall),
                    Err(error) if error.kind == SqlErrorKind::Busy => Some(LOCK_RETRY_DELAY),
                    Err(_) => Some(LaterQueue::RETRY_DELAY),
                });
                self.later.queues.insert(key, queue);
            }
        }

        let at = waits.into_iter().min().map(|wait| cx.now.plus(wait.min(CLOCK_CHECK_INTERVAL)));
        if let Some(at) = at.filter(|at| self.later.wakes.is_none_or(|planned| *at < planned)) {
            self.later.wakes = Some(at);
            cx.wake(at, Wake::Later);
        }
    }

    fn step_later_queue(
        &mut self,
        database: &LogName,
        queue: &mut LaterQueue,
        cx: &mut Cx<'_>,
    ) -> Result<(), SqlError> {
        while let Some(first) = queue.start(cx.wall) {
            let (mut next, mut open) = (Ok(Some(first)), None);
            while let Ok(Some(step)) = next {
                let result = self.perform_later_step(database, step, &mut open, cx);
                next = queue.handle(cx.wall, result);
            }
            if let Some(transaction) = open {
                _ = self.execute_in_log(database, SqlOperation::RollBack(transaction), cx);
            }
            next?;
        }
        Ok(())
    }

    fn perform_later_step(
        &mut self,
        database: &LogName,
        step: LaterStep,
        open: &mut Option<u64>,
        cx: &mut Cx<'_>,
    ) -> Result<SqlReply, SqlError> {
        match step {
            LaterStep::Run(statement) => {
                let operation = match *open {
                    Some(transaction) => SqlOperation::RunIn(transaction, statement),
                    None => SqlOperation::Run(statement),
                };
                self.execute_in_log(database, operation, cx)
            }
            LaterStep::Begin => {
                let reply = self.execute_in_log(database, SqlOperation::Begin, cx)?;
                if let SqlReply::Begun { transaction, .. } = reply {
                    *open = Some(transaction);
                }
                Ok(reply)
            }
            LaterStep::Commit => {
                let commit = SqlOperation::Commit(open.take().unwrap_or_default());
                let reply = self.execute_in_log(database, commit, cx);
                self.step_relays(true, cx);
                reply
            }
        }
    }
}
