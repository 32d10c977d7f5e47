//! SQLite in memory, with a node's rules for parameters, values and errors.

use rusqlite::config::DbConfig;
use rusqlite::types::Value as Stored;
use rusqlite::{Connection, ErrorCode, Statement};

use crate::sql::{Rows, Value};
use crate::{Error, ErrorKind, Result};

pub(super) fn run(connection: &Connection, statement: &str, params: &[Value]) -> Result<Rows> {
    let mut prepared = connection.prepare(statement).map_err(convert)?;
    bind(&mut prepared, params)?;
    let is_boolean = |declared: &str| matches!(&*declared.to_lowercase(), "bool" | "boolean");
    let (columns, booleans): (Vec<_>, Vec<_>) = prepared
        .columns()
        .map(|column| (column.name().to_owned(), column.decl_type().is_some_and(is_boolean)))
        .unzip();
    let rows = prepared.raw_query().mapped(|row| {
        booleans
            .iter()
            .enumerate()
            .map(|(index, is_boolean)| Ok(lift(row.get(index)?, *is_boolean)))
            .collect()
    });
    let rows = rows.collect::<Result<_, _>>().map_err(convert)?;
    Ok(Rows { columns, rows })
}

pub(super) fn connect() -> rusqlite::Result<Connection> {
    let connection = Connection::open_in_memory()?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, true)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DDL, false)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    Ok(connection)
}

/// Binds `$2` to the second value. SQLite itself would number the parameters in the order of their appearance.
fn bind(prepared: &mut Statement<'_>, params: &[Value]) -> Result<()> {
    let mismatch = || {
        Error::invalid(format!("{} values don't match the statement's parameters", params.len()))
    };
    let mut last = 0;
    for index in 1..=prepared.parameter_count() {
        let digits =
            prepared.parameter_name(index).and_then(|name| name.get(1..)?.split("::").next());
        let number = digits.and_then(|digits| digits.parse().ok()).unwrap_or(index);
        let value =
            number.checked_sub(1).and_then(|index| params.get(index)).ok_or_else(mismatch)?;
        prepared.raw_bind_parameter(index, lower(value.clone())?).map_err(convert)?;
        last = last.max(number);
    }
    if last == params.len() { Ok(()) } else { Err(mismatch()) }
}

fn lower(value: Value) -> Result<Stored> {
    Ok(match value {
        Value::Null => Stored::Null,
        Value::Boolean(value) => Stored::Integer(value.into()),
        Value::Integer(value) => Stored::Integer(value),
        Value::Real(value) if value.is_nan() => {
            return Err(Error::invalid("SQLite can't store NaN: pass null or a text"));
        }
        Value::Real(value) => Stored::Real(value),
        Value::Text(value) => Stored::Text(value),
        Value::Blob(value) => Stored::Blob(value),
    })
}

fn lift(value: Stored, is_boolean: bool) -> Value {
    match value {
        Stored::Null => Value::Null,
        Stored::Integer(value @ (0 | 1)) if is_boolean => Value::Boolean(value == 1),
        Stored::Integer(value) => Value::Integer(value),
        Stored::Real(value) => Value::Real(value),
        Stored::Text(value) => Value::Text(value),
        Stored::Blob(value) => Value::Blob(value),
    }
}

pub(super) fn convert(error: rusqlite::Error) -> Error {
    let message = error.to_string();
    let kind = match error.sqlite_error_code() {
        Some(ErrorCode::ConstraintViolation) => ErrorKind::Constraint,
        // SQLite has no code for this error.
        _ if message.starts_with("no such table") => ErrorKind::NotFound,
        _ => ErrorKind::Invalid,
    };
    Error::new(kind, message)
}
