//! A database that echoes its parameters, in columns of the types that the statement names.

use std::future::ready;
use std::sync::Arc;

use futures::future::BoxFuture;
use wattle_contracts::provider::{
    SqlError, SqlErrorKind, SqlReply, SqlRows, SqlStatement, SqlValue,
};
use wattle_runtime::{CallContext, SqlDatabase, SqlTransaction};

/// Opens the named database. Access to `secret` is not granted.
pub fn open(name: &str) -> Result<Arc<dyn SqlDatabase>, SqlError> {
    match name {
        "secret" => Err(SqlError::new(SqlErrorKind::Refused, "the link does not grant `secret`")),
        _ => Ok(Arc::new(Mirror { name: name.to_owned() })),
    }
}

struct Mirror {
    name: String,
}

impl Mirror {
    fn answer(&self, statement: SqlStatement) -> Result<SqlReply, SqlError> {
        let SqlStatement { text, parameters, returns_rows } = statement;
        if text.starts_with("broken") {
            return Err(SqlError::new(SqlErrorKind::Syntax, "it can't be read"));
        }
        if !returns_rows {
            return Ok(SqlReply::Changed(7));
        }
        let types: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
        let columns = (0..types.len()).map(|place| format!("{}.{place}", self.name)).collect();
        // In SQLite, a value is a boolean only if its column is declared as one.
        let value = |(ty, value): (&String, SqlValue)| match value {
            SqlValue::Integer(number) if ty == "BOOLEAN" => SqlValue::Boolean(number != 0),
            value => value,
        };
        let row = types.iter().zip(parameters).map(value).collect();
        Ok(SqlReply::Rows(SqlRows { columns, types, rows: vec![row] }))
    }
}

impl SqlDatabase for Mirror {
    fn run<'a>(
        &'a self,
        _: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(ready(self.answer(statement)))
    }

    fn begin<'a>(
        &'a self,
        _: &'a CallContext,
    ) -> BoxFuture<'a, Result<Arc<dyn SqlTransaction>, SqlError>> {
        Box::pin(ready(Ok(Arc::new(Refusing) as Arc<dyn SqlTransaction>)))
    }
}

/// A transaction that fails on a statement containing `refused`, and quotes it in the error.
struct Refusing;

impl SqlTransaction for Refusing {
    fn run<'a>(
        &'a self,
        _: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(ready(if statement.text.contains("refused") {
            Err(SqlError::new(SqlErrorKind::Constraint, statement.text))
        } else {
            Ok(SqlReply::Changed(0))
        }))
    }

    fn end<'a>(&'a self, _: &'a CallContext, _commit: bool) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(ready(Ok(())))
    }
}
