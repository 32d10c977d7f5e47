//! SQLite in memory, with a node's rules for parameters, transactions and errors.

use std::cell::Cell;
use std::rc::Rc;

use rusqlite::config::DbConfig;
use rusqlite::types::Value as Stored;
use rusqlite::{Connection, ErrorCode, Statement};

use super::{Service, reach, with};
use crate::sql::{Rows, Value};
use crate::{Error, ErrorKind, Result};

#[derive(Debug)]
pub(crate) struct Session {
    connection: Rc<Connection>,
    mode: Cell<Mode>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Autocommit,
    Transaction,
    Ended,
}

impl Session {
    pub(crate) fn open(name: &str) -> Result<Self> {
        let connection = match with(|state| state.databases.get(name).cloned()) {
            Some(connection) => connection,
            None => Rc::new(connect().map_err(convert)?),
        };
        with(|state| state.databases.insert(name.into(), Rc::clone(&connection)));
        Ok(Self { connection, mode: Mode::Autocommit.into() })
    }

    pub(crate) fn begin(&self) -> Result<Self> {
        self.script("BEGIN")?;
        with(|state| {
            if state.broker.has_outbox {
                state.broker.uncommitted.get_or_insert_default();
                state.outbox.draft.get_or_insert_with(|| state.outbox.committed.clone());
            }
        });
        Ok(Self { connection: Rc::clone(&self.connection), mode: Mode::Transaction.into() })
    }

    pub(crate) fn commit(self) -> Result<()> {
        self.script("COMMIT")?;
        self.mode.set(Mode::Ended);
        with(|state| {
            state.broker.published.extend(state.broker.uncommitted.take().unwrap_or_default());
            if let Some(draft) = state.outbox.draft.take() {
                state.outbox.committed = draft;
            }
            state.catch_up();
        });
        Ok(())
    }

    pub(crate) fn execute(&self, statement: &str, params: Vec<Value>) -> Result<u64> {
        let before = self.connection.total_changes();
        self.query(statement, params)?;
        // After a statement that changes no rows, `changes` still has the previous count.
        Ok(if self.connection.total_changes() == before { 0 } else { self.connection.changes() })
    }

    pub(crate) fn query(&self, statement: &str, params: Vec<Value>) -> Result<Rows> {
        self.check().and_then(|()| self.run(statement, &params)).inspect_err(|_| self.roll_back())
    }

    /// Runs any number of statements without parameters.
    pub(crate) fn script(&self, statements: &str) -> Result<()> {
        self.check()?;
        self.connection.execute_batch(statements).map_err(convert)
    }

    fn check(&self) -> Result<()> {
        match self.mode.get() {
            Mode::Ended => Err(Error::new(
                ErrorKind::RolledBack,
                "the transaction was rolled back by an earlier error",
            )),
            Mode::Autocommit if !self.connection.is_autocommit() => Err(Error::new(
                ErrorKind::Busy,
                "a transaction is open on this database: run the statement in it",
            )),
            _ => reach(Service::Sql),
        }
    }

    fn run(&self, statement: &str, params: &[Value]) -> Result<Rows> {
        let mut prepared = self.connection.prepare(statement).map_err(convert)?;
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
        if self.connection.is_autocommit() != (self.mode.get() == Mode::Autocommit) {
            let _ = self.connection.execute_batch("ROLLBACK");
            return Err(Error::new(
                ErrorKind::Refused,
                "a statement may not begin or end a transaction: use `begin` and `commit`",
            ));
        }
        Ok(Rows { columns, rows })
    }

    fn roll_back(&self) {
        if self.mode.get() == Mode::Transaction {
            self.mode.set(Mode::Ended);
            // This fails only if SQLite has rolled back by itself.
            let _ = self.connection.execute_batch("ROLLBACK");
            with(|state| {
                state.broker.uncommitted = None;
                state.outbox.draft = None;
                state.catch_up();
            });
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.roll_back();
    }
}

fn connect() -> rusqlite::Result<Connection> {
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

fn convert(error: rusqlite::Error) -> Error {
    let message = error.to_string();
    let kind = match error.sqlite_error_code() {
        Some(ErrorCode::ConstraintViolation) => ErrorKind::Constraint,
        // SQLite has no code for this error.
        _ if message.starts_with("no such table") => ErrorKind::NotFound,
        _ => ErrorKind::Invalid,
    };
    Error::new(kind, message)
}
