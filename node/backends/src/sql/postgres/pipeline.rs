//! Sends quick plain queries in batches while all connections are in use.
//!
//! A plain query can be repeated, so a batch delivers only results. After an error, or behind a query that stalls, the
//! caller runs its query again on a connection of its own.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::sleep;
use wattle_contracts::provider::{SqlReply, SqlStatement, SqlValue};

use super::Database;
use super::parameters::ParameterTypes;
use super::statement::{Queued, Response, Scope};
use crate::postgres::connections::InUse;
use crate::postgres::failure::Failure;

/// Maximum number of queries in a batch.
const MAX_BATCH: usize = 16;

/// Maximum size of a query with its parameters, in bytes. A batch is written before anything is read, so it must fit
/// into the sockets' buffers.
const MAX_QUERY_BYTES: usize = 2048;

/// The time after which the unanswered queries of a batch leave it, except for the one that is running.
const STALL_TIME: Duration = Duration::from_millis(100);

/// The queries that wait for a connection.
#[derive(Default)]
pub(super) struct Pipeline(Mutex<State>);

#[derive(Default)]
struct State {
    waiting: VecDeque<Waiting>,
    /// Whether a task is taking connections for them.
    is_dispatching: bool,
}

struct Waiting {
    statement: SqlStatement,
    types: Arc<ParameterTypes>,
    reply: oneshot::Sender<Result<SqlReply, Failure>>,
}

impl Database {
    /// Runs a plain query in a batch. `None` if the caller must run it alone.
    pub(super) async fn query_in_pipeline(
        self: &Arc<Self>,
        statement: &SqlStatement,
        prepared: usize,
    ) -> Option<Result<SqlReply, Failure>> {
        let size =
            statement.text.len() + statement.parameters.iter().map(SqlValue::size).sum::<usize>();
        if !self.connections.are_all_in_use() || size > MAX_QUERY_BYTES {
            return None;
        }
        let types = self.catalog.parameters.get(&ParameterTypes::cache_key(statement));
        let types = types.filter(|types| types.is_quick.load(Ordering::Relaxed))?;
        let (reply, outcome) = oneshot::channel();
        {
            let mut state = self.pipeline.0.lock();
            state.waiting.push_back(Waiting { statement: statement.clone(), types, reply });
            if !std::mem::replace(&mut state.is_dispatching, true) {
                tokio::spawn(Arc::clone(self).dispatch(Scope::Plain { prepared }));
            }
        }
        outcome.await.ok()
    }

    /// Starts a batch on each connection that becomes free, until no query waits.
    async fn dispatch(self: Arc<Self>, scope: Scope) {
        loop {
            let waited = {
                let mut state = self.pipeline.0.lock();
                state.waiting.retain(|query| !query.reply.is_closed());
                state.is_dispatching = !state.waiting.is_empty();
                state.waiting.len()
            };
            if waited == 0 {
                return;
            }
            let taken = self.connections.take().await;
            let waiting = &mut self.pipeline.0.lock().waiting;
            match taken {
                Ok(connection) => {
                    // Some poolers release a connection at its first response.
                    let most = if connection.is_direct() { MAX_BATCH } else { 1 };
                    let batch = waiting.drain(..most.min(waiting.len())).collect();
                    tokio::spawn(Arc::clone(&self).run_batch(connection, batch, scope));
                }
                Err(Failure::Busy(limit)) => {
                    for query in waiting.drain(..waited) {
                        drop(query.reply.send(Err(Failure::Busy(limit))));
                    }
                }
                Err(_) => waiting.clear(),
            }
        }
    }

    /// Returning early closes the connection, and cancels its query.
    async fn run_batch(self: Arc<Self>, mut connection: InUse, batch: Vec<Waiting>, scope: Scope) {
        connection.is_pipelining = true;
        let mut sent = VecDeque::with_capacity(batch.len());
        for query in batch {
            let types = Arc::clone(&query.types);
            let Ok(queued) = Queued::new(&mut connection, &query.statement, types, true, scope)
            else {
                return;
            };
            sent.push_back((queued, query));
        }
        let (mut stall, mut has_left_any) = (pin!(sleep(STALL_TIME)), false);
        while let Some((queued, Waiting { statement, types, mut reply })) = sent.pop_front() {
            let response = {
                let mut receive = pin!(queued.receive(&mut connection, &self.catalog, &statement));
                tokio::select! {
                    biased;
                    response = &mut receive => response,
                    () = &mut stall => {
                        types.is_quick.store(false, Ordering::Relaxed);
                        has_left_any = !sent.is_empty();
                        sent.clear();
                        tokio::select! {
                            response = receive => response,
                            () = reply.closed() => return,
                        }
                    }
                }
            };
            connection.is_pipelining = has_left_any || !sent.is_empty();
            match response {
                Ok(response) => {
                    drop(self.reply_of(response, &statement).map(|found| reply.send(Ok(found))))
                }
                Err(Failure::Server(_) | Failure::Outdated(_)) => {}
                Err(_) => return,
            }
        }
    }

    /// `None` if the name of a column's type would need a query.
    fn reply_of(&self, mut response: Response, statement: &SqlStatement) -> Option<SqlReply> {
        let named = |(name, oid)| Some((name, self.catalog.known_type_name(oid)?));
        let columns = response.take_columns().into_iter().map(named).collect::<Option<_>>()?;
        Some(response.reply(statement, columns))
    }
}
