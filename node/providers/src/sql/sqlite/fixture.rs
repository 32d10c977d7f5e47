//! Statements and databases for the tests of SQLite's internals.

use std::path::Path;
use std::sync::Arc;

use wattle_contracts::provider::{SqlErrorKind, SqlReply, SqlRequest, SqlStatement, SqlValue};

use super::SqliteDatabases;
use crate::sql::Databases;

pub(super) fn databases(files: &Path) -> Arc<dyn Databases> {
    Arc::new(SqliteDatabases::new(files))
}

pub(super) fn text(text: &str) -> SqlValue {
    SqlValue::Text(text.into())
}

pub(super) fn query(text: &str, parameters: &[SqlValue]) -> SqlStatement {
    SqlStatement { text: text.into(), parameters: parameters.to_vec(), returns_rows: true }
}

pub(super) fn execute(text: &str, parameters: &[SqlValue]) -> SqlStatement {
    SqlStatement { returns_rows: false, ..query(text, parameters) }
}

/// The first value that a query finds.
pub(super) async fn value(
    databases: &dyn Databases,
    text: &str,
    parameters: &[SqlValue],
) -> Result<SqlValue, SqlErrorKind> {
    let reply = databases
        .run(SqlRequest::DEFAULT, query(text, parameters))
        .await
        .map_err(|error| error.kind)?;
    let SqlReply::Rows(mut found) = reply else { panic!("a query has rows") };
    Ok(found.rows.remove(0).remove(0))
}
