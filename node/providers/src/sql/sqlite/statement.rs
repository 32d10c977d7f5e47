//! Executes statements on one connection, and converts their errors for the component.

use rusqlite::types::{Null, ValueRef};
use rusqlite::{Error, ErrorCode, Statement};
use wattle_contracts::provider::{
    SqlCounters, SqlError, SqlErrorKind, SqlReply, SqlStatement, SqlValue,
};
use wattle_contracts::wire::reasons::Reason;

use super::check::{damaged, is_damage};
use super::compiled::{Compiled, compile};
use super::connection::Guarded;
use super::quota::{MAX_HEAP, Quota};
use super::replica::MAX_TRANSACTION_BYTES;
use super::{counters, reclaim, vfs};
use crate::sql::RowCollector;

const REFUSED: &str = "the statement is not allowed: it may not begin or end a transaction (there \
     are functions for that), use another file, load an extension, or change how the connection \
     works";

/// Runs a statement in a transaction of its own.
pub(super) fn run_alone(
    connection: &Guarded,
    statement: &SqlStatement,
) -> Result<SqlReply, SqlError> {
    run_prepared_alone(connection, prepare(connection, statement)?, statement)
}

/// [`run_alone`] after [`prepare`].
pub(super) fn run_prepared_alone(
    connection: &Guarded,
    prepared: Compiled<'_>,
    statement: &SqlStatement,
) -> Result<SqlReply, SqlError> {
    if is_vacuum(&statement.text) {
        reclaim::vacuum(connection).map_err(explain)?;
        return Ok(if statement.returns_rows {
            RowCollector::default().into()
        } else {
            SqlReply::Changed(0)
        });
    }
    if prepared.readonly() {
        let reply = run_prepared(connection, prepared, statement)?;
        // A savepoint has begun a transaction, which is rolled back with the connection.
        if !connection.of_component().is_autocommit() {
            return Err(SqlError::new(SqlErrorKind::Refused, REFUSED));
        }
        return Ok(reply);
    }
    // If this fails before the commit, returning the connection rolls it back.
    begin(connection)?;
    let reply = run_prepared(connection, prepared, statement)?;
    end(connection, true)?;
    Ok(reply)
}

/// Whether a statement is a plain `VACUUM`, which can't be in a transaction. `VACUUM INTO` would write another file.
fn is_vacuum(text: &str) -> bool {
    let mut words =
        text.split(|c: char| c.is_whitespace() || c == ';').filter(|word| !word.is_empty());
    words.next().is_some_and(|word| word.eq_ignore_ascii_case("vacuum"))
        && words.all(|word| word.eq_ignore_ascii_case("main"))
}

/// Runs a statement in the open transaction.
pub(super) fn run(connection: &Guarded, statement: &SqlStatement) -> Result<SqlReply, SqlError> {
    connection.counters().note_transaction();
    run_prepared(connection, prepare(connection, statement)?, statement)
}

/// Like [`run`], but an error is a reply if SQLite has undone only the statement.
pub(super) fn try_run(
    connection: &Guarded,
    statement: &SqlStatement,
) -> Result<SqlReply, SqlError> {
    use SqlErrorKind::{Constraint, NoSuchTable, Refused, Syntax};
    run(connection, statement).or_else(|error| {
        // Other errors, such as a result that is too large, may follow the statement's changes.
        let is_undone = matches!(error.kind, Constraint | NoSuchTable | Refused | Syntax)
            && !connection.foreign_keys().has_cascaded();
        let is_open = !connection.of_component().is_autocommit();
        if is_undone && is_open { Ok(SqlReply::Failed(error)) } else { Err(error) }
    })
}

/// Begins a write transaction. Taking the lock now avoids wasted work in a transaction that would fail to get it
/// later.
pub(super) fn begin(connection: &Guarded) -> Result<(), SqlError> {
    reclaim::make_room(connection).map_err(explain)?;
    connection.leave_room().map_err(explain)?;
    connection.run_cached("BEGIN IMMEDIATE").map_err(explain)
}

pub(super) fn end(connection: &Guarded, commit: bool) -> Result<(), SqlError> {
    if commit {
        connection.foreign_keys().check(connection.of_component())?;
    }
    let _write = commit.then(|| connection.hold_backups());
    let _deferral = commit.then(|| connection.defer_sync());
    connection.run_cached(if commit { "COMMIT" } else { "ROLLBACK" }).map_err(explain)
}

/// Compiles a statement and binds its parameters.
pub(super) fn prepare<'c>(
    connection: &'c Guarded,
    statement: &SqlStatement,
) -> Result<Compiled<'c>, SqlError> {
    connection.foreign_keys().start_statement();
    let (_, text) = SqlCounters::split(&statement.text);
    let mut prepared = compile(connection.of_component(), text)?;
    let wrong = |why: String| SqlError::new(SqlErrorKind::Syntax, why);
    let (given, mut last) = (statement.parameters.len(), 0);
    for index in 1..=prepared.parameter_count() {
        // To SQLite, `$2` is a name like any other. A parameter without a number (`?`, `:name`, `@name`) is numbered
        // by its position. A cast in PostgreSQL's style, as in `$2::text`, is part of the name.
        let digits =
            prepared.parameter_name(index).and_then(|name| name.get(1..)?.split("::").next());
        let number = digits.and_then(|digits| digits.parse().ok()).unwrap_or(index);
        if number == 0 {
            return Err(wrong("parameters start at $1, but the statement has a $0".into()));
        }
        let value = statement.parameters.get(number - 1).ok_or_else(|| {
            wrong(format!("the statement has a parameter ${number}, but {given} values are given"))
        })?;
        if matches!(value, SqlValue::Real(real) if real.is_nan()) {
            return Err(wrong(format!(
                "the parameter ${number} is NaN, which SQLite would turn into NULL: pass null or a text"
            )));
        }
        bind(&mut prepared, index, value).map_err(explain)?;
        last = last.max(number);
    }
    if last == given {
        Ok(prepared)
    } else {
        Err(wrong(format!(
            "{given} values are given, but the statement has parameters up to ${last}"
        )))
    }
}

fn bind(prepared: &mut Statement<'_>, index: usize, value: &SqlValue) -> rusqlite::Result<()> {
    match value {
        SqlValue::Null => prepared.raw_bind_parameter(index, Null),
        SqlValue::Boolean(value) => prepared.raw_bind_parameter(index, value),
        SqlValue::Integer(value) => prepared.raw_bind_parameter(index, value),
        SqlValue::Real(value) => prepared.raw_bind_parameter(index, value),
        SqlValue::Text(value) => prepared.raw_bind_parameter(index, value),
        SqlValue::Blob(value) => prepared.raw_bind_parameter(index, value),
    }
}

/// Runs a statement after [`prepare`].
pub(super) fn run_prepared(
    connection: &Guarded,
    mut prepared: Compiled<'_>,
    statement: &SqlStatement,
) -> Result<SqlReply, SqlError> {
    let counters = connection.counters();
    let (carried, text) = SqlCounters::split(&statement.text);
    if let Some(carried) = carried {
        counters.resume(connection.of_component(), carried);
    }
    counters.start_statement(connection, text, prepared.readonly());
    let before = connection.of_component().total_changes();
    let (mut answer, mut columns) = (RowCollector::default(), None);
    let mut rows = prepared.raw_query();
    while let Some(row) = rows.next().map_err(explain)? {
        if !statement.returns_rows {
            continue;
        }
        // The first step compiles the statement again if the schema has changed, which may change its columns.
        let columns = columns.get_or_insert_with(|| describe(row.as_ref(), &mut answer));
        let value = |(place, (name, is_boolean)): (usize, &(String, bool))| {
            found(row.get_ref(place).map_err(explain)?, name, *is_boolean)
        };
        let values = columns.iter().enumerate().map(value).collect::<Result<_, _>>()?;
        answer.push(values)?;
    }
    drop(rows);
    if statement.returns_rows && columns.is_none() {
        describe(&prepared, &mut answer);
    }
    drop(prepared);
    counters.finish_statement(carried.is_some());
    let (foreign_keys, connection) = (connection.foreign_keys(), connection.of_component());
    let total_changes = connection.total_changes() - before;
    foreign_keys.finish_statement(connection, total_changes)?;
    let reply = if statement.returns_rows {
        answer.into()
    } else if total_changes == 0 {
        // After a statement that changes no rows, `changes` still has the previous statement's count.
        SqlReply::Changed(0)
    } else {
        SqlReply::Changed(connection.changes())
    };

    Ok(match (reply, carried.map(|_| counters.values(connection))) {
        (SqlReply::Rows(rows), Some(values)) => SqlReply::CountedRows(rows, Box::new(values)),
        (SqlReply::Changed(count), Some(values)) => SqlReply::CountedChanges(count, values),
        (reply, _) => reply,
    })
}

/// Adds the statement's columns to `answer`, and returns the name of each and whether it is boolean.
fn describe(prepared: &Statement<'_>, answer: &mut RowCollector) -> Vec<(String, bool)> {
    answer.describe(prepared.columns().map(|column| {
        (column.name().to_owned(), column.decl_type().unwrap_or_default().to_owned())
    }));
    let columns = prepared.columns();
    columns.map(|column| (column.name().to_owned(), is_boolean(column.decl_type()))).collect()
}

/// Whether a column is declared as boolean. SQLite stores its values as 0 and 1.
fn is_boolean(declared: Option<&str>) -> bool {
    declared.is_some_and(|of| of.eq_ignore_ascii_case("boolean") || of.eq_ignore_ascii_case("bool"))
}

fn found(value: ValueRef<'_>, column: &str, is_boolean: bool) -> Result<SqlValue, SqlError> {
    Ok(match value {
        ValueRef::Null => SqlValue::Null,
        ValueRef::Integer(value @ (0 | 1)) if is_boolean => SqlValue::Boolean(value == 1),
        ValueRef::Integer(value) => SqlValue::Integer(value),
        ValueRef::Real(value) => SqlValue::Real(value),
        ValueRef::Blob(value) => SqlValue::Blob(value.to_vec()),
        ValueRef::Text(value) => {
            SqlValue::Text(str::from_utf8(value).map(str::to_owned).map_err(|_| {
                let why = format!(
                    "the column `{column}` has a text that is not UTF-8: select it as a blob"
                );
                SqlError::new(SqlErrorKind::Other, why)
            })?)
        }
    })
}

/// Converts an error of SQLite to the error that a component gets.
pub(super) fn explain(error: Error) -> SqlError {
    if is_damage(&error) {
        return damaged();
    }
    if error
        .sqlite_error()
        .is_some_and(|error| error.extended_code.get() == vfs::TRANSACTION_TOO_LARGE)
    {
        let why = format!(
            "the transaction was rolled back: it can write at most {} MiB until every node with a replica of the store \
             is known to have finished its upgrade to Wattle 0.4; upgrade them, or change fewer rows at a time",
            MAX_TRANSACTION_BYTES >> 20
        );
        return SqlError::new(SqlErrorKind::TooLarge, why);
    }
    let (code, message) = match &error {
        Error::SqliteFailure(error, message) => {
            (error.code, message.clone().unwrap_or_else(|| error.to_string()))
        }
        Error::SqlInputError { error, msg, .. } => (error.code, msg.clone()),
        _ => return SqlError::new(SqlErrorKind::Other, error.to_string()),
    };
    let kind = match code {
        ErrorCode::ConstraintViolation => SqlErrorKind::Constraint,
        ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked => SqlErrorKind::Busy,
        ErrorCode::TooBig => SqlErrorKind::TooLarge,
        ErrorCode::OperationInterrupted => SqlErrorKind::Unavailable,
        ErrorCode::AuthorizationForStatementDenied => {
            return SqlError::new(SqlErrorKind::Refused, REFUSED);
        }
        // SQLite reports a file that it can't create or extend with any of these.
        ErrorCode::DiskFull | ErrorCode::SystemIoFailure | ErrorCode::CannotOpen
            if Quota::is_disk_nearly_full() =>
        {
            let why = format!(
                "SQLite reports \"{message}\": delete a few rows at a time, or give the node a larger disk; see: wattle \
                 help full-disk"
            );
            return SqlError::new(SqlErrorKind::Other, Reason::DiskFull.with(why));
        }
        ErrorCode::DiskFull => {
            let why = "the statement needs more than half of the disk's free space: change or sort fewer rows at a \
                       time, delete something, or give the node a larger disk; see: wattle help full-disk";
            return SqlError::new(SqlErrorKind::Other, why);
        }
        ErrorCode::OutOfMemory => {
            let why = format!(
                "the app's SQLite databases need more than {} MiB of memory together: use smaller values, or fewer \
                 statements at a time",
                MAX_HEAP >> 20
            );
            return SqlError::new(SqlErrorKind::TooLarge, why);
        }
        // SQLite has no specific codes for these errors.
        ErrorCode::Unknown if message == counters::UNKNOWN => SqlErrorKind::Refused,
        ErrorCode::Unknown if message.starts_with("no such table") => SqlErrorKind::NoSuchTable,
        ErrorCode::Unknown if message.starts_with("not authorized") => {
            return SqlError::new(SqlErrorKind::Refused, REFUSED);
        }
        ErrorCode::Unknown | ErrorCode::TypeMismatch | ErrorCode::ParameterOutOfRange => {
            SqlErrorKind::Syntax
        }
        _ => SqlErrorKind::Other,
    };
    SqlError::new(kind, message)
}
