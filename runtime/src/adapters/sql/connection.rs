//! The connection behind every SQL adapter.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt as _;
use tokio::sync::{Mutex, OwnedMutexGuard};
use wasmtime::component::Resource;
use wattle_contracts::provider::{
    SqlError, SqlErrorKind, SqlReply, SqlRows, SqlStatement, SqlValue,
};

use super::counters::Counters;
use super::functions::{Outcome, Work};
use crate::host::sql::{Session, SqlCall};
use crate::state::State;

/// The adapters' state during one call to a component.
#[derive(Default)]
pub(crate) struct CallState {
    /// The connections of interfaces that have no handles, by database. Each has cost an outbound call.
    implicit: BTreeMap<String, Connection>,
    #[cfg(feature = "wasi-0-3")]
    pub(super) budget: Option<super::streaming::Budget>,
}

#[derive(Clone)]
pub(super) struct Connection {
    session: Arc<Session>,
    /// Its lock is also the queue in which concurrent statements keep their order.
    counters: Arc<Mutex<Counters>>,
}

pub(super) type Handle = Resource<Connection>;

impl Connection {
    fn new(state: &mut State, database: &str) -> Result<Self, SqlError> {
        Ok(Self { session: state.open_session(database)?, counters: Arc::default() })
    }

    pub(super) fn open<E: Send + 'static>(
        state: &mut State,
        database: &str,
        failed: fn(SqlError) -> E,
    ) -> Outcome<Handle, E> {
        Ok(Work::ready(match Self::new(state, database) {
            Ok(connection) => Ok(state.table().push(connection)?),
            Err(error) => Err(failed(error)),
        }))
    }

    pub(super) fn of(state: &mut State, handle: &Handle) -> wasmtime::Result<Self> {
        Ok(state.table().get(handle)?.clone())
    }

    /// The call's own connection to `database`.
    pub(super) fn implicit(state: &mut State, database: &str) -> Result<Self, SqlError> {
        if let Some(connection) = state.transactions().adapters.implicit.get(database) {
            return Ok(connection.clone());
        }
        let connection = Self::new(state, database)?;
        state.transactions().adapters.implicit.insert(database.into(), connection.clone());
        Ok(connection)
    }

    /// Queues `work`, which holds `bytes` of arguments. The next one starts when it drops the counters.
    pub(super) fn queue<F: Future + Send>(
        self,
        state: &mut State,
        bytes: usize,
        work: impl FnOnce(SqlCall, OwnedMutexGuard<Counters>) -> F + Send + 'static,
    ) -> wasmtime::Result<Work<F::Output>> {
        let (call, turn) = (state.sql_call(self.session)?, enqueue(self.counters));
        Ok(Work { bytes, future: Box::pin(async move { work(call, turn.await).await }) })
    }

    pub(super) fn run<T: Reply, E: From<SqlError>>(
        self,
        state: &mut State,
        text: String,
        parameters: Vec<SqlValue>,
    ) -> Outcome<T, E> {
        let statement = SqlStatement { text, parameters, returns_rows: T::HAS_ROWS };
        self.queue(state, statement.size(), |call, turn| async move {
            let reply = call.run(statement).await;
            drop(turn);
            Ok(T::read(reply?)?)
        })
    }

    /// The counters after all queued statements.
    pub(super) fn counters(self) -> Work<Counters> {
        Work { bytes: 0, future: Box::pin(enqueue(self.counters).map(|counters| *counters)) }
    }
}

/// Takes a place in the lock's queue now, whenever the result is first polled.
fn enqueue(counters: Arc<Mutex<Counters>>) -> impl Future<Output = OwnedMutexGuard<Counters>> {
    let mut waiting = Box::pin(tokio::task::unconstrained(counters.lock_owned()));
    match waiting.as_mut().now_or_never() {
        Some(turn) => std::future::ready(turn).left_future(),
        None => waiting.right_future(),
    }
}

/// The result of a statement: its rows, or the number of changed rows.
pub(super) trait Reply: Sized + Send + 'static {
    const HAS_ROWS: bool;

    fn read(reply: SqlReply) -> Result<Self, SqlError>;
}

impl Reply for SqlRows {
    const HAS_ROWS: bool = true;

    fn read(reply: SqlReply) -> Result<Self, SqlError> {
        let SqlReply::Rows(mut found) = reply else { return Err(mismatch()) };
        // A custom provider may omit the types.
        found.types.resize(found.columns.len(), String::new());
        Ok(found)
    }
}

impl Reply for u64 {
    const HAS_ROWS: bool = false;

    fn read(reply: SqlReply) -> Result<Self, SqlError> {
        if let SqlReply::Changed(count) = reply { Ok(count) } else { Err(mismatch()) }
    }
}

fn mismatch() -> SqlError {
    SqlError::new(SqlErrorKind::Other, "internal: the response does not match the request")
}

/// A parameter that can't be sent to a database.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadParameter {
    #[error("a parameter is larger than {}, the largest integer of a database", i64::MAX)]
    Integer,
    #[error("the fraction of a time is a second or more")]
    Fraction,
    #[error("a timestamp is outside the years -9999 to 9999: pass it in seconds since 1970")]
    Timestamp,
    #[error("a value of {0} is not UTF-8")]
    NotUtf8(&'static str),
    #[error(
        "a parameter is of a kind that is not supported: pass it as text, and name its type in the statement: $1::point"
    )]
    Unsupported,
}
