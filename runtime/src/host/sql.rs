//! `wattle:sql` over whatever [`crate::SqlDatabase`] the node links a component to.

mod call;
mod recoverable;
mod session;

use std::sync::Arc;

use wasmtime::component::{HasSelf, Linker, Resource};
use wattle_contracts::call::CallError;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement, SqlValue};
use wattle_runtime_wasi::StoreData;

pub(crate) use self::call::{CallTransactions, SqlCall};
pub(crate) use self::session::Session;
use self::wattle::sql::database;
pub(crate) use self::wattle::sql::database::{Answer, Error, Value};
use crate::host_services::{CallContext, SqlTransaction};
use crate::state::State;

wasmtime::component::bindgen!({
    path: "../contracts/wit/wattle-sql-0.1.0",
    world: "wattle:sql/imports",
    imports: { default: async | trappable },
    with: {
        "wattle:sql/database.connection": Connection,
        "wattle:sql/database.transaction": Transaction,
    },
});

/// The version of the WIT that the bindings are generated from.
pub(super) const VERSION: &str = "0.1.0";

pub(super) fn add(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    database::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

/// A database that a component has open.
#[derive(Clone)]
#[expect(unreachable_pub, reason = "the generated code exports it again, inside this module")]
pub struct Connection(Arc<Session>);

/// A transaction that a component has open.
#[derive(Clone)]
#[expect(unreachable_pub, reason = "the generated code exports it again, inside this module")]
pub struct Transaction(Arc<dyn SqlTransaction>);

/// The outer error traps the component. The inner one is returned to it.
type Outcome<T> = wasmtime::Result<Result<T, database::Error>>;

impl From<SqlError> for database::Error {
    fn from(SqlError { kind, why }: SqlError) -> Self {
        match kind {
            SqlErrorKind::Constraint => Self::Constraint(why),
            SqlErrorKind::Syntax => Self::Syntax(why),
            SqlErrorKind::NoSuchTable => Self::NoSuchTable(why),
            SqlErrorKind::Busy => Self::Busy(why),
            SqlErrorKind::TooLarge => Self::TooLarge(why),
            SqlErrorKind::Unavailable => Self::Unavailable(why),
            SqlErrorKind::Refused => Self::Refused(why),
            SqlErrorKind::RolledBack => Self::RolledBack(why),
            SqlErrorKind::Other => Self::Other(why),
        }
    }
}

impl From<Error> for SqlError {
    fn from(error: Error) -> Self {
        match error {
            Error::Constraint(why) => Self::new(SqlErrorKind::Constraint, why),
            Error::Syntax(why) => Self::new(SqlErrorKind::Syntax, why),
            Error::NoSuchTable(why) => Self::new(SqlErrorKind::NoSuchTable, why),
            Error::Busy(why) => Self::new(SqlErrorKind::Busy, why),
            Error::TooLarge(why) => Self::new(SqlErrorKind::TooLarge, why),
            Error::Unavailable(why) => Self::new(SqlErrorKind::Unavailable, why),
            Error::Refused(why) => Self::new(SqlErrorKind::Refused, why),
            Error::RolledBack(why) => Self::new(SqlErrorKind::RolledBack, why),
            Error::Other(why) => Self::new(SqlErrorKind::Other, why),
        }
    }
}

impl From<Value> for SqlValue {
    fn from(value: Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Boolean(value) => Self::Boolean(value),
            Value::Integer(value) => Self::Integer(value),
            Value::Real(value) => Self::Real(value),
            Value::Text(value) => Self::Text(value),
            Value::Blob(value) => Self::Blob(value),
        }
    }
}

impl From<SqlValue> for Value {
    fn from(value: SqlValue) -> Self {
        match value {
            SqlValue::Null => Self::Null,
            SqlValue::Boolean(value) => Self::Boolean(value),
            SqlValue::Integer(value) => Self::Integer(value),
            SqlValue::Real(value) => Self::Real(value),
            SqlValue::Text(value) => Self::Text(value),
            SqlValue::Blob(value) => Self::Blob(value),
        }
    }
}

fn statement(text: String, parameters: Vec<Value>, returns_rows: bool) -> SqlStatement {
    let parameters = parameters.into_iter().map(Into::into).collect();
    SqlStatement { text, parameters, returns_rows }
}

/// Extracts the result with `read`. A reply of an unexpected kind is an error.
fn result<T>(
    reply: Result<SqlReply, SqlError>,
    read: impl FnOnce(SqlReply) -> Option<T>,
) -> Result<T, database::Error> {
    read(reply?).ok_or_else(|| {
        database::Error::Other("internal: the response does not match the request".into())
    })
}

/// Turns a failed reply into its error, and reports it if the database was unavailable.
fn noted(context: &CallContext, reply: Result<SqlReply, SqlError>) -> Result<SqlReply, SqlError> {
    match reply {
        Ok(SqlReply::Failed(error)) | Err(error) => {
            context.note_sql(&error);
            Err(error)
        }
        reply => reply,
    }
}

fn answer(reply: SqlReply) -> Option<Answer> {
    let SqlReply::Rows(found) = reply else { return None };
    let row = |row: Vec<SqlValue>| row.into_iter().map(Into::into).collect();
    let rows = found.rows.into_iter().map(row).collect();
    Some(Answer { columns: found.columns, types: found.types, rows })
}

fn changed(reply: SqlReply) -> Option<u64> {
    match reply {
        SqlReply::Changed(count) => Some(count),
        _ => None,
    }
}

impl State {
    async fn run_on(
        &mut self,
        connection: &Resource<Connection>,
        statement: SqlStatement,
    ) -> wasmtime::Result<Result<SqlReply, SqlError>> {
        let Connection(session) = self.table().get(connection)?.clone();
        Ok(self.sql_call(session)?.run(statement).await)
    }

    /// The context for a step of `transaction`. A reused instance may have kept one that is not in its message's inbox.
    fn step_of(&mut self, transaction: &dyn SqlTransaction) -> Result<CallContext, CallError> {
        let inbox = self.transactions().inbox.as_deref();
        let is_in_inbox = inbox.is_some_and(|inbox| inbox.has_savepoint(transaction));
        let outbound = if is_in_inbox { self.outbound_in_transaction() } else { self.outbound() }?;
        Ok(outbound.for_databases())
    }

    async fn run_in(
        &mut self,
        transaction: &Resource<Transaction>,
        statement: SqlStatement,
    ) -> wasmtime::Result<Result<SqlReply, SqlError>> {
        let Transaction(transaction) = self.table().get(transaction)?.clone();
        let context = self.step_of(&*transaction)?;
        Ok(noted(&context, transaction.run(&context, statement).await))
    }

    async fn end(&mut self, transaction: Resource<Transaction>, commit: bool) -> Outcome<()> {
        let Transaction(transaction) = self.table().delete(transaction)?;
        let context = self.step_of(&*transaction)?;
        let ended = transaction.end(&context, commit).await;
        Ok(ended.inspect_err(|error| context.note_sql(error)).map_err(Into::into))
    }
}

impl database::Host for StoreData {}

impl database::HostConnection for StoreData {
    async fn open(&mut self, name: String) -> Outcome<Resource<Connection>> {
        let state = State::of(self)?;
        match state.open_session(&name) {
            Ok(session) => Ok(Ok(state.table().push(Connection(session))?)),
            Err(error) => Ok(Err(error.into())),
        }
    }

    async fn query(
        &mut self,
        connection: Resource<Connection>,
        text: String,
        parameters: Vec<Value>,
    ) -> Outcome<Answer> {
        let reply = State::of(self)?.run_on(&connection, statement(text, parameters, true)).await?;
        Ok(result(reply, answer))
    }

    async fn execute(
        &mut self,
        connection: Resource<Connection>,
        text: String,
        parameters: Vec<Value>,
    ) -> Outcome<u64> {
        let reply =
            State::of(self)?.run_on(&connection, statement(text, parameters, false)).await?;
        Ok(result(reply, changed))
    }

    async fn begin(&mut self, connection: Resource<Connection>) -> Outcome<Resource<Transaction>> {
        let state = State::of(self)?;
        let Connection(session) = state.table().get(&connection)?.clone();
        let call = state.sql_call(session)?;
        match call.begin().await {
            Ok(transaction) => {
                state.transactions().add(&call, &transaction);
                Ok(Ok(state.table().push(Transaction(transaction))?))
            }
            Err(error) => Ok(Err(error.into())),
        }
    }

    async fn drop(&mut self, connection: Resource<Connection>) -> wasmtime::Result<()> {
        self.table().delete(connection)?;
        Ok(())
    }
}

impl database::HostTransaction for StoreData {
    async fn query(
        &mut self,
        transaction: Resource<Transaction>,
        text: String,
        parameters: Vec<Value>,
    ) -> Outcome<Answer> {
        let reply =
            State::of(self)?.run_in(&transaction, statement(text, parameters, true)).await?;
        Ok(result(reply, answer))
    }

    async fn execute(
        &mut self,
        transaction: Resource<Transaction>,
        text: String,
        parameters: Vec<Value>,
    ) -> Outcome<u64> {
        let reply =
            State::of(self)?.run_in(&transaction, statement(text, parameters, false)).await?;
        Ok(result(reply, changed))
    }

    async fn commit(&mut self, transaction: Resource<Transaction>) -> Outcome<()> {
        State::of(self)?.end(transaction, true).await
    }

    async fn roll_back(&mut self, transaction: Resource<Transaction>) -> Outcome<()> {
        State::of(self)?.end(transaction, false).await
    }

    async fn drop(&mut self, transaction: Resource<Transaction>) -> wasmtime::Result<()> {
        self.table().delete(transaction)?;
        Ok(())
    }
}
