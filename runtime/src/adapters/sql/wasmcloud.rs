//! The functions of `wasmcloud:postgres`. Each call to a component has one connection, to the database `default`.

#[cfg(feature = "wasi-0-3")]
pub(super) mod version_2;

use wasmtime::component::Linker;
use wattle_contracts::provider::{
    SqlControl, SqlDialect, SqlError, SqlErrorKind, SqlRequest, SqlRows, SqlStatement,
};
use wattle_runtime_wasi::StoreData;

use super::connection::{BadParameter, Connection, Reply};
use super::functions::{Functions, Outcome, Work};
use super::wasmcloud_values::{parameter, value};
use super::wit::wasmcloud::postgres0_1_1_draft::types::{
    PgValue, PreparedStatementExecError as ExecError, QueryError, ResultRow, ResultRowEntry,
    StatementPrepareError,
};
use crate::host::sql::SqlCall;
use crate::state::State;

/// A prepared statement's token is its text after this prefix, so it is valid in every instance and on every node.
const TOKEN: &str = "prepared:";

/// Maximum size of the column names in one result, which version 0.1 repeats in each row, in bytes.
const MAX_REPEATED_NAMES: usize = 64 << 20;

type Arguments = (String, Vec<PgValue>);

pub(super) fn add_query(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut functions = Functions::of(linker, "wasmcloud:postgres/query@0.1.1-draft")?;
    functions.blocking("query", |state, arguments| {
        Ok(run::<SqlRows, QueryError>(state, arguments)?.map(|found| named_rows(found?)))
    })?;
    functions.blocking("query-batch", batch::<QueryError>)
}

pub(super) fn add_prepared(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut functions = Functions::of(linker, "wasmcloud:postgres/prepared@0.1.1-draft")?;
    functions.blocking("prepare", prepare::<StatementPrepareError>)?;
    functions.blocking("exec", |state, (token, values): Arguments| {
        let Some(text) = token.strip_prefix(TOKEN) else {
            return Ok(Work::ready(Err(ExecError::UnknownPreparedQuery)));
        };
        let work = run::<u64, QueryError>(state, (text.into(), values))?;
        Ok(work.map(|changed| changed.map_err(ExecError::QueryError)))
    })
}

fn prepare<E: Send + 'static>(_: &mut State, (text,): (String,)) -> Outcome<String, E> {
    Ok(Work::ready(Ok(format!("{TOKEN}{text}"))))
}

fn run<T: Reply, E>(state: &mut State, (text, values): Arguments) -> Outcome<T, E>
where
    E: From<SqlError> + From<BadParameter> + Send + 'static,
{
    let parameters: Result<_, _> = values.into_iter().map(parameter).collect();
    match (parameters, Connection::implicit(state, SqlRequest::DEFAULT)) {
        (Ok(parameters), Ok(connection)) => connection.run(state, text, parameters),
        (Err(error), _) => Ok(Work::ready(Err(error.into()))),
        (_, Err(error)) => Ok(Work::ready(Err(error.into()))),
    }
}

fn batch<E: From<SqlError> + Send + 'static>(
    state: &mut State,
    (script,): (String,),
) -> Outcome<(), E> {
    let split = SqlDialect::Postgres.split(&script).map_err(|error| {
        SqlError::new(SqlErrorKind::Syntax, format!("line {}: {error}", error.line))
    });
    let (split, connection) = match (split, Connection::implicit(state, SqlRequest::DEFAULT)) {
        (Ok(split), Ok(connection)) => (split, connection),
        (Err(error), _) | (_, Err(error)) => return Ok(Work::ready(Err(error.into()))),
    };
    let mut statements = Vec::new();
    for statement in split {
        _ = state.outbound()?;
        statements.push(SqlStatement::change(statement.text, Vec::new()));
    }
    connection.queue(state, script.len(), |call, turn| async move {
        let outcome = run_script(&call, statements).await;
        drop(turn);
        Ok(outcome?)
    })
}

/// A script is a transaction of its own, unless it begins, continues or ends one of the connection.
async fn run_script(call: &SqlCall, statements: Vec<SqlStatement>) -> Result<(), SqlError> {
    let leaves_open =
        statements.iter().rev().find_map(|statement| match SqlControl::parse(&statement.text)? {
            SqlControl::Begin { .. } => Some(true),
            SqlControl::End { chain, .. } => Some(chain),
            _ => None,
        });
    if call.has_begun() || leaves_open.is_some_and(|is_open| is_open || statements.len() == 1) {
        for statement in statements {
            call.run(statement).await?;
        }
        return Ok(());
    }
    let transaction = call.begin().await?;
    for statement in statements {
        call.run_in(&*transaction, statement).await?;
    }
    call.end(&*transaction, true).await
}

fn named_rows(SqlRows { columns, types, rows }: SqlRows) -> Result<Vec<ResultRow>, QueryError> {
    if columns.iter().map(String::len).sum::<usize>().saturating_mul(rows.len())
        > MAX_REPEATED_NAMES
    {
        let most = MAX_REPEATED_NAMES >> 20;
        return Err(QueryError::Unexpected(format!(
            "the statement has run, but the column names of all its rows exceed {most} MiB: shorten them with AS"
        )));
    }
    let entry = |(found, (name, of)): (_, (&String, &String))| {
        let value = match value(of, found) {
            // As in wasmCloud 1.
            PgValue::Jsonb(text) => PgValue::Json(text),
            other => other,
        };
        ResultRowEntry { column_name: name.clone(), value }
    };
    let described = || columns.iter().zip(&types);
    Ok(rows.into_iter().map(|row| row.into_iter().zip(described()).map(entry).collect()).collect())
}

impl From<SqlError> for QueryError {
    fn from(error: SqlError) -> Self {
        match error.kind {
            SqlErrorKind::Syntax | SqlErrorKind::NoSuchTable => Self::InvalidQuery(error.why),
            _ => Self::Unexpected(error.why),
        }
    }
}

impl From<BadParameter> for QueryError {
    fn from(error: BadParameter) -> Self {
        Self::InvalidParams(error.to_string())
    }
}
