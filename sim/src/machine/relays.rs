//! Drives the logs on this node's disk, and that of each of its databases that is the outbox of a messaging provider.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{
    SqlError, SqlErrorKind, SqlOperation, SqlReply, SqlRequest, SqlStatement,
};
use wattle_mesh_core::outbox::{
    CopiedMessage, LogContext, LogId, LogName, LogOutput, LogTask, NodeReply, NodeTask, NodeWrite,
    Outbox, OutboxWriter, Statements, log_stores,
};
use wattle_mesh_core::time::Time;

use super::messages::Settling;
use super::{Cx, Effect, Machine, Then, Wake};
use crate::simulated_mesh::disk::Op;
use crate::simulated_mesh::event::SimEvent;
use crate::wasm::{StoreCall, StoreContext, StoreRequest};

/// Timeout of one statement of a log.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The part of one node in the outboxes of databases.
#[derive(Debug, Default)]
pub(super) struct SimRelays {
    open: BTreeMap<LogName, LogId>,
    wakes: Option<Time>,
    is_reserving: bool,
    /// Created on first use, so that other apps draw no random number for it.
    pub(super) writer: Option<OutboxWriter>,
}

impl Machine {
    /// Steps the logs after the node's view or records have changed.
    pub(super) fn review_relays(&mut self, cx: &mut Cx<'_>) {
        self.messages.outbox.review_logs();
        self.step_relays(true, cx);
    }

    /// Steps the logs in a turn of their own, after the outbox has changed.
    pub(super) fn wake_relays(&mut self, at: Time, cx: &mut Cx<'_>) {
        let has_logs = !self.relays.open.is_empty() || !self.messages.outbox.node_logs().is_empty();
        if has_logs && at < self.relays.wakes.unwrap_or(Time::NEVER) {
            self.relays.wakes = Some(at);
            cx.wake(at, Wake::Relays);
        }
    }

    /// Makes the logs look for new rows, in a turn of their own.
    pub(super) fn wake_relays_after_commit(&mut self, cx: &mut Cx<'_>) {
        for id in self.relays.open.values() {
            self.messages.outbox.log_committed(*id);
        }
        self.wake_relays(cx.now, cx);
    }

    pub(super) fn sequences_reserved(&mut self, below: u64, cx: &mut Cx<'_>) {
        self.relays.is_reserving = false;
        self.messages.outbox.reserved(below);
        self.step_relays(false, cx);
    }

    /// Opens and closes logs, and runs their tasks. A transaction `may_have_committed`.
    pub(super) fn step_relays(&mut self, may_have_committed: bool, cx: &mut Cx<'_>) {
        self.relays.wakes.take_if(|at| *at <= cx.now);
        for id in self.messages.outbox.node_logs() {
            self.step_log(id, cx);
        }
        if self.settings.code.is_none() {
            return;
        }

        let is_served = |store: &ComponentId| self.serves_store(store);
        let stores: BTreeSet<_> = log_stores(&self.desired).filter(is_served).collect();
        let mut before = std::mem::take(&mut self.relays.open);
        for store in stores {
            for database in self.stores.databases(&store) {
                let name = LogName { store: store.clone(), database };
                let id = before.remove(&name);
                let id = id.unwrap_or_else(|| self.messages.outbox.open_log(name.clone()));
                self.relays.open.insert(name, id);
            }
        }
        before.into_values().for_each(|id| self.messages.outbox.close_log(id));

        for id in self.relays.open.clone().into_values() {
            if may_have_committed {
                self.messages.outbox.log_committed(id);
            }
            self.step_log(id, cx);
        }
    }

    /// Handles the end of a write of a log on the node, which has failed unless it has a `result`.
    pub(super) fn node_log_written(
        &mut self,
        id: LogId,
        result: Option<(NodeReply, Vec<Settling>)>,
        cx: &mut Cx<'_>,
    ) {
        let (reply, settled) = result.unzip();
        for (group, sequence, how) in settled.iter().flatten() {
            self.note_settled((group, *sequence, how), cx);
        }
        let reply =
            reply.ok_or_else(|| SqlError::new(SqlErrorKind::Unavailable, "the write has failed"));
        _ = self.with_log(cx, |outbox, at, out| outbox.node_task_done(id, reply, at, out));
        cx.wake(cx.now, Wake::Messages);
        self.step_log(id, cx);
    }

    fn run_on_node(&mut self, id: LogId, task: NodeTask, cx: &mut Cx<'_>) {
        let is_write = task.is_write();
        let Ok((reply, NodeWrite { entries, settled, pruned })) = task.run(cx.disk);
        if !is_write {
            _ = self.with_log(cx, |outbox, at, out| outbox.node_task_done(id, Ok(reply), at, out));
            return;
        }

        let entries = entries.into_iter().map(|(key, value)| Op::LogEntry(key, value));
        let results = settled.iter().cloned().map(|(group, at, how)| Op::Settle(group, at, how));
        let ops = entries.chain(results).chain(pruned.into_iter().map(Op::Prune)).collect();
        cx.out.push(Effect::Write { ops, then: Then::NodeLog(id, reply, settled) });
    }

    fn step_log(&mut self, id: LogId, cx: &mut Cx<'_>) {
        let Some(name) = self.messages.outbox.log_name(id).cloned() else { return };
        let mut has_worked = false;
        while !self.relays.is_reserving
            && let Some(task) =
                self.with_log(cx, |outbox, at, out| outbox.next_log_task(id, at, out))
        {
            match task {
                LogTask::Reserve(below) => {
                    self.relays.is_reserving = true;
                    cx.out.push(Effect::Write {
                        ops: vec![Op::Reserve(below)],
                        then: Then::Reserved(below),
                    });
                }
                LogTask::OnNode(task) => {
                    self.run_on_node(id, task, cx);
                    has_worked = true;
                }
                LogTask::Run(statements) => {
                    let result = self.run_in_log(&name, statements, cx);
                    // The log tries again by itself.
                    _ = self
                        .with_log(cx, |outbox, at, out| outbox.log_task_done(id, result, at, out));
                    has_worked = true;
                }
            }
        }

        if has_worked {
            cx.wake(cx.now, Wake::Messages);
        }
        let wake = self.with_log(cx, |outbox, at, _| outbox.log_wake_at(id, at));
        self.wake_relays(wake, cx);
    }

    /// Runs `step` on the outbox, and executes its output.
    fn with_log<T>(
        &mut self,
        cx: &mut Cx<'_>,
        step: impl FnOnce(&mut Outbox, LogContext<'_>, &mut LogOutput) -> T,
    ) -> T {
        let mut out = LogOutput::default();
        let result = self.with_reach(|outbox, routes| {
            let machine = routes.0;
            let (desired, epochs) = (&machine.desired, machine.epochs());
            let at =
                LogContext { now: cx.now, time: cx.age, wall: cx.wall, desired, epochs, routes };
            step(outbox, at, &mut out)
        });

        for (id, groups) in out.published {
            cx.happens(SimEvent::Published { id, groups });
        }
        let (mut ops, mut sequences) = (Vec::new(), Vec::new());
        for CopiedMessage { sequence, subject, body, taken, through, groups } in out.copies {
            let size = body.len();
            ops.push(Op::Keep { sequence, subject, size, taken, through, origin: None, groups });
            ops.push(Op::Body(sequence, body.into()));
            sequences.push(sequence);
        }
        if !ops.is_empty() {
            cx.out.push(Effect::Write { ops, then: Then::Written(sequences) });
        }
        self.act_on_messages(out.actions, cx);
        result
    }

    /// Runs statements on a database of this node at once.
    pub(super) fn run_in_log(
        &self,
        log: &LogName,
        statements: Statements,
        cx: &mut Cx<'_>,
    ) -> Result<Vec<SqlReply>, SqlError> {
        if !statements.is_transaction {
            return statements.all.into_iter().map(|query| self.read_log(log, query, cx)).collect();
        }
        let SqlReply::Begun { transaction, .. } =
            self.execute_in_log(log, SqlOperation::Begin, cx)?
        else {
            return Err(SqlError::new(SqlErrorKind::Other, "the transaction has not begun"));
        };
        let run =
            |statement| self.execute_in_log(log, SqlOperation::RunIn(transaction, statement), cx);
        let replies: Result<Vec<_>, _> = statements.all.into_iter().map(run).collect();
        let end = if replies.is_ok() { SqlOperation::Commit } else { SqlOperation::RollBack };
        let ended = self.execute_in_log(log, end(transaction), cx);
        replies.and_then(|replies| ended.map(|_| replies))
    }

    pub(super) fn read_log(
        &self,
        log: &LogName,
        query: SqlStatement,
        cx: &mut Cx<'_>,
    ) -> Result<SqlReply, SqlError> {
        self.execute_in_log(log, SqlOperation::Run(query), cx)
    }

    pub(super) fn execute_in_log(
        &self,
        log: &LogName,
        operation: SqlOperation,
        cx: &mut Cx<'_>,
    ) -> Result<SqlReply, SqlError> {
        let request = StoreRequest::Sql(SqlRequest { database: log.database.clone(), operation });
        let call =
            StoreCall { source: log.store.clone(), origin: self.me, request, data: Vec::new() };
        let context = StoreContext {
            node: self.me,
            now: cx.now,
            wall: Duration::from_millis(cx.wall.0),
            waited: Duration::ZERO,
            time_left: STATEMENT_TIMEOUT,
            seed: cx.rng.random(),
            is_gone: &|_| false,
        };
        match self.stores.run_sql(&log.store, &call, &context) {
            Some(SqlReply::Failed(error)) => Err(error),
            Some(reply) => Ok(reply),
            None => Err(SqlError::new(SqlErrorKind::Busy, "the database is locked")),
        }
    }
}
