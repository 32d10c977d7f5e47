//! Runs the statements of a script: an operator's, or a migration.

use wattle_contracts::provider::{
    ScriptStatement, SqlControl, SqlError, SqlErrorKind, SqlReply, SqlRows, SqlStatement, SqlValue,
};

use super::{Databases, Managed};

/// The error of a script, with the line of the statement that caused it, if one did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScriptFailure {
    /// The line on which the statement begins.
    pub line: Option<usize>,
    /// The error.
    pub error: SqlError,
}

impl From<SqlError> for ScriptFailure {
    fn from(error: SqlError) -> Self {
        Self { line: None, error }
    }
}

/// Runs an operator's statements in one transaction, and returns the result of each after the commit. Results are
/// collected first, so that a slow reader holds no lock.
pub async fn run_script(
    databases: &dyn Databases,
    database: &str,
    statements: &[ScriptStatement<'_>],
) -> Result<Vec<SqlReply>, ScriptFailure> {
    let databases = Managed(databases);
    check_blocks(statements)?;
    // By itself, a query needs no write lock, and SQLite's `VACUUM` is possible.
    if let [only] = statements {
        let reply = databases.run(database, request(only)).await;
        return Ok(vec![reply.map_err(failure_of(only))?]);
    }
    let (mut transaction, mut replies, mut bytes) =
        (databases.begin(database).await?, Vec::new(), 0);
    for statement in statements {
        let reply = transaction.run(request(statement)).await.map_err(failure_of(statement))?;
        if let SqlReply::Rows(found) = &reply {
            bytes += found.rows.iter().flatten().map(SqlValue::size).sum::<usize>();
        }
        if bytes > SqlRows::MAX_BYTES {
            let why = format!(
                "the results have more than {} bytes together: select less",
                SqlRows::MAX_BYTES
            );
            return Err(failure_of(statement)(SqlError::new(SqlErrorKind::TooLarge, why)));
        }
        replies.push(reply);
    }
    transaction.end(true).await?;
    Ok(replies)
}

/// Refuses a script whose last `BEGIN` has no end. Its author does not expect a commit.
pub(super) fn check_blocks(statements: &[ScriptStatement<'_>]) -> Result<(), ScriptFailure> {
    let mut open = None;
    for statement in statements {
        match SqlControl::parse(statement.text) {
            Some(SqlControl::Begin { .. } | SqlControl::End { chain: true, .. }) => {
                open = Some(statement)
            }
            Some(SqlControl::End { .. }) => open = None,
            _ => {}
        }
    }
    let error =
        || SqlError::new(SqlErrorKind::Syntax, "this transaction has no COMMIT or ROLLBACK");
    open.map_or(Ok(()), |begin| Err(failure_of(begin)(error())))
}

fn failure_of(statement: &ScriptStatement<'_>) -> impl Fn(SqlError) -> ScriptFailure + use<> {
    let line = Some(statement.line);
    move |error| ScriptFailure { line, error }
}

/// A backend returns either rows or their number, so the number is requested only where no rows can come.
fn request(statement: &ScriptStatement<'_>) -> SqlStatement {
    let keyword = statement.keyword().to_ascii_lowercase();
    let is_change = ["insert", "update", "delete", "replace", "merge"].contains(&keyword.as_str());
    let returns_rows = !is_change || statement.text.to_ascii_lowercase().contains("returning");
    SqlStatement { text: statement.text.into(), parameters: Vec::new(), returns_rows }
}
