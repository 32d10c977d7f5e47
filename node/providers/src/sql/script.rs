//! Runs the statements of a script: an operator's, or a migration.

use wattle_contracts::provider::{
    ScriptStatement, SqlControl, SqlError, SqlErrorKind, SqlReply, SqlRows, SqlStatement, SqlValue,
};

use super::{Databases, Managed, Transaction};

/// The first words of queries. Only the database can tell whether such a statement also writes.
const QUERY_KEYWORDS: [&str; 6] = ["explain", "select", "show", "table", "values", "with"];

/// The standard statement that gives a transaction one snapshot, and refuses its writes.
const SET_READ_ONLY: &str = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY";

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
/// collected first, so that a slow reader holds no lock. Statements that only read take none at all.
pub async fn run_script(
    databases: &dyn Databases,
    database: &str,
    statements: &[ScriptStatement<'_>],
) -> Result<Vec<SqlReply>, ScriptFailure> {
    let databases = Managed(databases);
    check_blocks(statements)?;
    if statements.iter().any(is_query)
        && first_write(statements).is_none()
        && let Some(mut snapshot) = databases.begin_read(database).await?
    {
        match run_all(&mut *snapshot, statements).await? {
            Outcome::Replies(replies) => return Ok(replies),
            Outcome::Refused(_) => snapshot.end(false).await?,
        }
    }

    // SQLite's `VACUUM` is possible only by itself.
    if let [only] = statements {
        let reply = databases.run(database, request(only)).await;
        return Ok(vec![reply.map_err(failure_of(only))?]);
    }
    let mut transaction = databases.begin(database).await?;
    let replies = run_all(&mut *transaction, statements).await?.into_replies()?;
    transaction.end(true).await?;
    Ok(replies)
}

/// Like [`run_script`], but refuses statements that write, and commits nothing.
pub async fn run_queries(
    databases: &dyn Databases,
    database: &str,
    statements: &[ScriptStatement<'_>],
) -> Result<Vec<SqlReply>, ScriptFailure> {
    let databases = Managed(databases);
    check_blocks(statements)?;
    if let Some(write) = first_write(statements) {
        return Err(failure_of(write)(not_a_query()));
    }

    let mut snapshot = match databases.begin_read(database).await? {
        Some(snapshot) => snapshot,
        None => {
            let mut transaction = databases.begin(database).await?;
            let text = SET_READ_ONLY.into();
            transaction
                .run(SqlStatement { text, parameters: Vec::new(), returns_rows: false })
                .await?;
            transaction
        }
    };
    run_all(&mut *snapshot, statements).await?.into_replies()
}

/// The error for a statement that writes where only queries may run.
pub(super) fn not_a_query() -> SqlError {
    SqlError::new(
        SqlErrorKind::Refused,
        "this statement is not a query, and the request may only read",
    )
}

/// The outcome of statements that have had no error.
enum Outcome {
    Replies(Vec<SqlReply>),
    /// One of them writes, and the transaction only reads.
    Refused(ScriptFailure),
}

impl Outcome {
    fn into_replies(self) -> Result<Vec<SqlReply>, ScriptFailure> {
        match self {
            Self::Replies(replies) => Ok(replies),
            Self::Refused(failure) => Err(failure),
        }
    }
}

async fn run_all(
    transaction: &mut dyn Transaction,
    statements: &[ScriptStatement<'_>],
) -> Result<Outcome, ScriptFailure> {
    let mut replies = Vec::new();
    let mut bytes = 0;
    for statement in statements {
        let reply = transaction.run(request(statement)).await.map_err(failure_of(statement))?;
        if let SqlReply::Failed(error) = reply {
            return Ok(Outcome::Refused(failure_of(statement)(error)));
        }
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
    Ok(Outcome::Replies(replies))
}

/// The first statement that is neither a query nor controls the transaction.
fn first_write<'a, 's>(statements: &'a [ScriptStatement<'s>]) -> Option<&'a ScriptStatement<'s>> {
    statements.iter().find(|one| !is_query(one) && SqlControl::parse(one.text).is_none())
}

fn is_query(statement: &ScriptStatement<'_>) -> bool {
    let keyword = statement.keyword().to_ascii_lowercase();
    QUERY_KEYWORDS.contains(&keyword.as_str())
        || (keyword == "pragma" && !statement.text.contains('='))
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
