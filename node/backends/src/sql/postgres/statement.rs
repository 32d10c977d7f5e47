//! The execution of one statement on one connection, and its error for a component.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use postgres_protocol::Oid;
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use tokio_postgres::error::SqlState;
use tokio_postgres::fallible_iterator::FallibleIterator as _;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement};
use wattle_contracts::wire::reasons::Reason;
use wattle_node_providers::sql::RowCollector;

use super::catalog::Catalog;
use super::parameters::ParameterTypes;
use super::value::decode;
use super::{queue_begin, queue_command};
use crate::postgres::connections::InUse;
use crate::postgres::failure::{Failure, ServerError};
use crate::postgres::wire::{DataRow, Format};

/// Selects ISO dates and exact floats until the next `Sync`, also behind a pooler.
const USUAL_OUTPUT: &str = "SELECT pg_catalog.set_config('DateStyle', 'ISO', true), \
                            pg_catalog.set_config('extra_float_digits', '3', true)";

/// A query that last took less than this may share a connection with others.
const QUICK: Duration = Duration::from_millis(10);

/// The context of a statement.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    /// A plain query outside of a transaction. The connection keeps up to `prepared` of them.
    Plain { prepared: usize },
    /// The first statement of a new transaction.
    Begin,
    /// A statement in an open transaction.
    Transaction,
}

/// Runs a statement, in one round trip if its types are cached.
pub(super) async fn run(
    connection: &mut InUse,
    catalog: &Catalog,
    statement: &SqlStatement,
    scope: Scope,
) -> Result<SqlReply, Failure> {
    let SqlStatement { text, parameters, .. } = statement;
    if text.contains('\0') {
        let why = "the statement contains a NUL character";
        return Err(SqlError::new(SqlErrorKind::Syntax, why).into());
    }
    let key = ParameterTypes::cache_key(statement);
    let (types, were_types_cached) = match catalog.parameters.get(&key) {
        Some(types) => (types, true),
        None if parameters.is_empty() => (Arc::default(), false),
        None => {
            let types = Arc::new(Box::pin(ParameterTypes::resolve(connection, statement)).await?);
            catalog.parameters.insert(key, Arc::clone(&types), 1 + parameters.len() / 8);
            (types, false)
        }
    };

    let begun = Instant::now();
    let query = Queued::new(connection, statement, Arc::clone(&types), were_types_cached, scope)?;
    let mut response = query.receive(connection, catalog, statement).await?;
    types.is_quick.store(begun.elapsed() < QUICK, Ordering::Relaxed);
    let mut described = Vec::with_capacity(response.columns.len());
    for (name, oid) in response.take_columns() {
        described.push((name, catalog.type_name(connection, oid).await?));
    }
    Ok(response.reply(statement, described))
}

/// A statement that is in a connection's output.
pub(super) struct Queued {
    types: Arc<ParameterTypes>,
    were_types_cached: bool,
    preamble: usize,
    /// Its key among the connection's prepared statements.
    prepared: Option<u128>,
    was_prepared: bool,
}

impl Queued {
    pub(super) fn new(
        connection: &mut InUse,
        statement: &SqlStatement,
        types: Arc<ParameterTypes>,
        were_types_cached: bool,
        scope: Scope,
    ) -> Result<Self, Failure> {
        let SqlStatement { text, parameters, .. } = statement;
        let preamble = match scope {
            Scope::Plain { .. } if connection.has_unusual_output => {
                queue_command(&mut connection.wire, USUAL_OUTPUT)?;
                1
            }
            Scope::Begin => queue_begin(connection)?,
            Scope::Plain { .. } | Scope::Transaction => 0,
        };
        let (prepared, was_prepared) = match scope {
            Scope::Plain { prepared: limit @ 1.. } => {
                let prepared = types.prepared_key(text);
                (Some(prepared), reserve(connection, prepared, limit)?)
            }
            _ => (None, false),
        };
        let name = prepared.map(prepared_name).unwrap_or_default();
        let wire = &mut connection.wire;
        if was_prepared {
            wire.bind(&name, parameters, Format::Text)?;
            frontend::describe(b'P', "", &mut wire.output)?;
        } else {
            frontend::parse(&name, text, types.declared.iter().copied(), &mut wire.output)?;
            frontend::describe(b'S', &name, &mut wire.output)?;
            wire.bind(&name, parameters, Format::Text)?;
        }
        frontend::execute("", 0, &mut wire.output)?;
        frontend::sync(&mut wire.output);
        Ok(Self { types, were_types_cached, preamble, prepared, was_prepared })
    }

    /// Reads its response, which must be the connection's next one.
    pub(super) async fn receive(
        self,
        connection: &mut InUse,
        catalog: &Catalog,
        statement: &SqlStatement,
    ) -> Result<Response, Failure> {
        let Self { types, were_types_cached, preamble, prepared, was_prepared } = self;
        let mut response = Response { preamble, ..Response::default() };
        let mut outcome = connection.exchange(|message| response.handle(message, statement)).await;
        let is_outdated = match &outcome {
            Ok(()) => types.are_outdated_by(&response.parameter_types, &statement.parameters),
            // The schema may have changed, or a pooler has switched to a connection without the prepared statement.
            Err(Failure::Server(error)) => {
                (were_types_cached || was_prepared)
                    && !response.is_bound
                    && matches!(error.class(), "0A" | "22" | "26" | "42")
            }
            Err(_) => false,
        };
        if is_outdated {
            catalog.parameters.remove(&ParameterTypes::cache_key(statement));
            let why =
                "the types of the statement's parameters have changed with the schema: try again";
            let failure =
                outcome.err().unwrap_or_else(|| SqlError::new(SqlErrorKind::Busy, why).into());
            outcome = Err(Failure::Outdated(Box::new(failure)));
        }
        if let Some(prepared) = prepared
            && (is_outdated || !was_prepared)
        {
            connection.prepared.insert(prepared, response.is_bound && !is_outdated);
        }
        connection.may_have_prepared |= response.may_have_prepared;
        outcome.map(|()| response)
    }
}

/// Returns whether the statement `key` is prepared. If it is not, frees its name and a place among `limit`.
fn reserve(connection: &mut InUse, key: u128, limit: usize) -> Result<bool, Failure> {
    let mut closed = match connection.prepared.get(&key) {
        Some(true) => return Ok(true),
        None if connection.prepared.len() >= limit => {
            connection.prepared.drain().map(|(key, _)| key).collect()
        }
        _ => Vec::new(),
    };
    closed.push(key);
    for key in closed {
        frontend::close(b'S', &prepared_name(key), &mut connection.wire.output)?;
    }
    Ok(false)
}

fn prepared_name(key: u128) -> String {
    format!("wattle_{key:x}")
}

/// The server's response to a statement, as far as it has arrived.
#[derive(Default)]
pub(super) struct Response {
    /// The number of commands before the statement that have not completed yet.
    preamble: usize,
    parameter_types: Vec<Oid>,
    /// Whether the statement got as far as its execution.
    is_bound: bool,
    columns: Vec<(String, Oid)>,
    answer: RowCollector,
    changed: u64,
    may_have_prepared: bool,
}

impl Response {
    /// The name and type of each column; none if there are no rows.
    pub(super) fn take_columns(&mut self) -> Vec<(String, Oid)> {
        if self.answer.has_rows() { std::mem::take(&mut self.columns) } else { Vec::new() }
    }

    /// The reply, given the name and type name of each column.
    pub(super) fn reply(
        mut self,
        statement: &SqlStatement,
        columns: Vec<(String, String)>,
    ) -> SqlReply {
        if !statement.returns_rows {
            return SqlReply::Changed(self.changed);
        }
        self.answer.describe(columns.into_iter());
        self.answer.into()
    }

    fn handle(&mut self, message: Message, statement: &SqlStatement) -> Result<(), Failure> {
        match message {
            Message::CommandComplete(_) if self.preamble > 0 => self.preamble -= 1,
            _ if self.preamble > 0 => {}
            Message::ParameterDescription(description) => {
                self.parameter_types = description.parameters().collect()?;
            }
            Message::BindComplete => self.is_bound = true,
            Message::RowDescription(description) if statement.returns_rows => {
                let fields = description.fields();
                self.columns = fields
                    .map(|field| Ok((field.name().to_owned(), field.type_oid())))
                    .collect()?;
            }
            Message::DataRow(body) if statement.returns_rows => {
                let row = DataRow(body);
                let mut values = Vec::with_capacity(self.columns.len());
                for (printed, (name, oid)) in row.values().zip(&self.columns) {
                    values.push(decode(*oid, printed?).ok_or_else(|| {
                        let why =
                            format!("the server sent an invalid value in the column `{name}`");
                        SqlError::new(SqlErrorKind::Other, why)
                    })?);
                }
                self.answer.push(values)?;
            }
            Message::CommandComplete(completion) => {
                let tag = completion.tag()?;
                self.changed =
                    tag.rsplit(' ').next().and_then(|last| last.parse().ok()).unwrap_or(0);
                self.may_have_prepared = matches!(tag, "PREPARE" | "DO");
            }
            _ => {}
        }
        Ok(())
    }
}

/// The component's error for a failure on `servers`.
pub(super) fn explain(servers: &str, failure: Failure) -> SqlError {
    let at = |kind, why: &dyn std::fmt::Display| {
        SqlError::new(kind, format!("PostgreSQL at {servers}: {why}"))
    };
    match failure {
        Failure::Caller(error) => {
            error.downcast().map_or_else(|other| at(SqlErrorKind::Other, &other), |own| *own)
        }
        Failure::TooLarge(_) => SqlError::new(SqlErrorKind::TooLarge, failure.to_string()),
        Failure::Unsupported(why) => SqlError::new(SqlErrorKind::Refused, why),
        Failure::Outdated(failure) => explain(servers, *failure),
        Failure::Busy(_) => at(SqlErrorKind::Busy, &failure),
        Failure::Unreachable { .. } | Failure::Late(_) | Failure::Broken(_) | Failure::ReadOnly => {
            at(SqlErrorKind::Unavailable, &failure)
        }
        Failure::Server(error) if error.code == SqlState::DISK_FULL => {
            SqlError::new(SqlErrorKind::Other, Reason::BackendFull.with(error))
        }
        Failure::Server(error) => match kind(&error) {
            kind @ SqlErrorKind::Unavailable => at(kind, &error),
            kind => SqlError::new(kind, error.to_string()),
        },
        Failure::Refused(_) | Failure::NoTable { .. } => at(SqlErrorKind::Other, &failure),
    }
}

impl From<SqlError> for Failure {
    fn from(error: SqlError) -> Self {
        Self::Caller(error.into())
    }
}

fn kind(error: &ServerError) -> SqlErrorKind {
    match error.code {
        SqlState::UNDEFINED_TABLE => SqlErrorKind::NoSuchTable,
        SqlState::INSUFFICIENT_PRIVILEGE
        | SqlState::ACTIVE_SQL_TRANSACTION
        | SqlState::INVALID_TRANSACTION_TERMINATION => SqlErrorKind::Refused,
        // The server's code for a wrong number of parameters.
        SqlState::PROTOCOL_VIOLATION => SqlErrorKind::Syntax,
        SqlState::IN_FAILED_SQL_TRANSACTION => SqlErrorKind::RolledBack,
        SqlState::LOCK_NOT_AVAILABLE
        | SqlState::T_R_DEADLOCK_DETECTED
        | SqlState::T_R_SERIALIZATION_FAILURE => SqlErrorKind::Busy,
        _ => match error.class() {
            "23" => SqlErrorKind::Constraint,
            "22" | "3B" | "42" => SqlErrorKind::Syntax,
            "54" => SqlErrorKind::TooLarge,
            "08" | "57" => SqlErrorKind::Unavailable,
            _ => SqlErrorKind::Other,
        },
    }
}
