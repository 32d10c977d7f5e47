//! `fermyon:spin/sqlite` and `spin:sqlite`, whose types are the same in all versions.

use wasmtime::component::Linker;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlRows, SqlStatement, SqlValue};
use wattle_runtime_wasi::StoreData;

use super::connection::{Connection, Handle};
use super::functions::{Functions, Outcome, Work};
use super::wit::spin::sqlite3_0_0::sqlite::{Error, QueryResult, RowResult, Value};
use crate::state::State;

type Arguments<H = Handle> = (H, String, Vec<Value>);

/// Spin 1, where a connection is a number.
pub(super) fn add_1(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut functions = Functions::of(linker, "fermyon:spin/sqlite")?;
    functions.blocking("open", |state, name| {
        Ok(open(state, name)?.map(|opened| opened.map(|handle| handle.rep())))
    })?;
    functions.blocking("execute", |state, (number, text, values): Arguments<u32>| {
        let handle = Handle::new_borrow(number);
        if state.table().get(&handle).is_err() {
            return Ok(Work::ready(Err(Error::InvalidConnection)));
        }
        execute(state, (handle, text, values))
    })?;
    functions.instance.func_wrap("close", |mut store, (number,): (u32,)| {
        let (table, handle) = (store.data_mut().table(), Handle::new_own(number));
        // The number may be that of another kind of resource.
        if table.get(&handle).is_ok() {
            table.delete(handle)?;
        }
        Ok(())
    })
}

pub(super) fn add_2(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut functions = Functions::of(linker, "fermyon:spin/sqlite@2.0.0")?;
    functions.resource::<Connection>("connection")?;
    functions.blocking("[static]connection.open", open)?;
    functions.blocking("[method]connection.execute", execute)
}

pub(super) fn add_3(linker: &mut Linker<StoreData>, version: &str) -> wasmtime::Result<()> {
    let mut functions = Functions::of(linker, &format!("spin:sqlite/sqlite@{version}"))?;
    functions.resource::<Connection>("connection")?;
    functions.both("[static]connection.open", open)?;
    functions.blocking("[method]connection.execute", |state, arguments| {
        Ok(execute_counted(state, arguments)?.map(query_result))
    })?;
    #[cfg(feature = "wasi-0-3")]
    functions.streaming(
        "[method]connection.execute-async",
        execute_counted,
        |names, _| names,
        |_, values| row(values),
    )?;
    functions.both("[method]connection.last-insert-rowid", |state, (handle,): (Handle,)| {
        Ok(Connection::of(state, &handle)?.counters().map(|counters| counters.rowid))
    })?;
    functions.both("[method]connection.changes", |state, (handle,): (Handle,)| {
        Ok(Connection::of(state, &handle)?.counters().map(|counters| counters.changes))
    })
}

fn open(state: &mut State, (database,): (String,)) -> Outcome<Handle, Error> {
    Connection::open(state, &database, |error| match error.kind {
        SqlErrorKind::Refused => Error::AccessDenied,
        _ => error.into(),
    })
}

fn execute(state: &mut State, (handle, text, values): Arguments) -> Outcome<QueryResult, Error> {
    Ok(Connection::of(state, &handle)?.run(state, text, parameters(values))?.map(query_result))
}

fn execute_counted(
    state: &mut State,
    (handle, text, values): Arguments,
) -> Outcome<SqlRows, Error> {
    let statement = SqlStatement { text, parameters: parameters(values), returns_rows: true };
    Connection::of(state, &handle)?.queue(
        state,
        statement.size(),
        |call, mut counters| async move { Ok(counters.run(&call, statement).await?) },
    )
}

fn parameters(values: Vec<Value>) -> Vec<SqlValue> {
    let convert = |value| match value {
        Value::Integer(value) => SqlValue::Integer(value),
        Value::Real(value) => SqlValue::Real(value),
        Value::Text(value) => SqlValue::Text(value),
        Value::Blob(value) => SqlValue::Blob(value),
        Value::Null => SqlValue::Null,
    };
    values.into_iter().map(convert).collect()
}

fn query_result(found: Result<SqlRows, Error>) -> Result<QueryResult, Error> {
    let SqlRows { columns, rows, .. } = found?;
    Ok(QueryResult { columns, rows: rows.into_iter().map(row).collect() })
}

fn row(values: Vec<SqlValue>) -> RowResult {
    let convert = |value| match value {
        SqlValue::Boolean(value) => Value::Integer(value.into()),
        SqlValue::Integer(value) => Value::Integer(value),
        SqlValue::Real(value) => Value::Real(value),
        SqlValue::Text(value) => Value::Text(value),
        SqlValue::Blob(value) => Value::Blob(value),
        SqlValue::Null => Value::Null,
    };
    RowResult { values: values.into_iter().map(convert).collect() }
}

impl From<SqlError> for Error {
    fn from(error: SqlError) -> Self {
        Self::Io(error.why)
    }
}
