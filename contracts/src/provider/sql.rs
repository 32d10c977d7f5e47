//! The messages of `wattle:sql`, between the node of a component and the one that serves its database.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::SqlCounters;
use crate::call::{CallError, ErrorKind};
use crate::id::NodeId;
use crate::wire::reasons::Reason;

/// An operation on a database.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SqlRequest {
    /// The database, as the component opened it.
    pub database: String,
    /// The operation.
    pub operation: SqlOperation,
}

/// An operation on a database. The semantics are those of the WIT documentation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SqlOperation {
    /// Runs a statement outside a transaction.
    Run(SqlStatement),
    /// Begins a transaction.
    Begin,
    /// Runs a statement in the transaction with this number.
    RunIn(u64, SqlStatement),
    /// Commits the transaction.
    Commit(u64),
    /// Rolls back the transaction.
    RollBack(u64),
    /// Runs statements in the transaction, and commits it unless one fails. It counts as `execute`, and needs Wattle 0.4.
    CommitWith(u64, Vec<SqlStatement>),
}

impl SqlOperation {
    /// The maximum number of statements of [`Self::CommitWith`].
    pub const MAX_STATEMENTS: usize = 8;

    /// The open transaction to which it belongs.
    pub fn transaction(&self) -> Option<u64> {
        match self {
            Self::RunIn(id, _) | Self::RollBack(id) => Some(*id),
            Self::Commit(id) | Self::CommitWith(id, _) => Some(*id),
            Self::Run(_) | Self::Begin => None,
        }
    }

    /// The transaction that it commits.
    pub fn committed(&self) -> Option<u64> {
        match self {
            Self::Commit(id) | Self::CommitWith(id, _) => Some(*id),
            Self::Run(_) | Self::Begin | Self::RunIn(..) | Self::RollBack(_) => None,
        }
    }

    /// Its statements.
    pub fn statements(&self) -> &[SqlStatement] {
        match self {
            Self::Run(statement) | Self::RunIn(_, statement) => std::slice::from_ref(statement),
            Self::CommitWith(_, statements) => statements,
            Self::Begin | Self::Commit(_) | Self::RollBack(_) => &[],
        }
    }
}

/// One statement.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SqlStatement {
    /// Its text, with `$1`, `$2` and so on for the parameters.
    pub text: String,
    /// The parameters, in order.
    pub parameters: Vec<SqlValue>,
    /// Whether to return the rows, or only the number of changed rows.
    pub returns_rows: bool,
}

/// A value of a parameter or a column.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SqlValue {
    /// SQL `NULL`.
    Null,
    /// True or false.
    Boolean(bool),
    /// An integer.
    Integer(i64),
    /// A floating-point number.
    Real(f64),
    /// Text, also used for every type that has no variant here.
    Text(String),
    /// Bytes.
    Blob(Vec<u8>),
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SqlReply {
    /// Success, without a value.
    Done,
    /// The result of a query.
    Rows(SqlRows),
    /// The number of changed rows.
    Changed(u64),
    /// A transaction was started.
    Begun {
        /// The node that holds the transaction. All its statements must be sent there.
        node: NodeId,
        /// The transaction's number on that node.
        transaction: u64,
    },
    /// The operation failed.
    Failed(SqlError),
    /// [`Self::Rows`] for a statement that carried counters, which only nodes of 0.4 and later send.
    CountedRows(SqlRows, Box<SqlCounters>),
    /// [`Self::Changed`] for such a statement.
    CountedChanges(u64, SqlCounters),
}

/// The result of a query.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct SqlRows {
    /// The column names. Some databases return none if there are no rows.
    pub columns: Vec<String>,
    /// The type of each column, as the database calls it; empty where it has none.
    pub types: Vec<String>,
    /// A value for each column.
    pub rows: Vec<Vec<SqlValue>>,
}

/// An error from an SQL operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SqlError {
    /// The kind of error.
    pub kind: SqlErrorKind,
    /// A message that says what failed and what to do.
    pub why: String,
}

/// The kinds of SQL errors, as in the WIT documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SqlErrorKind {
    /// A constraint is violated.
    Constraint,
    /// The statement can't be parsed, or the parameters don't match it.
    Syntax,
    /// There is no such table.
    NoSuchTable,
    /// Concurrent users have held the same data for too long.
    Busy,
    /// A size limit is exceeded.
    TooLarge,
    /// The database is unreachable or timed out.
    Unavailable,
    /// Access is denied.
    Refused,
    /// The transaction was rolled back.
    RolledBack,
    /// Anything else.
    Other,
}

impl SqlError {
    /// Creates an error of this kind.
    pub fn new(kind: SqlErrorKind, why: impl Into<String>) -> Self {
        Self { kind, why: CallError::truncate(why.into()) }
    }

    /// The error that a component gets for a call that failed.
    pub fn of_call(error: CallError) -> Self {
        let kind = match error.kind {
            ErrorKind::NotLinked | ErrorKind::NotAllowed => SqlErrorKind::Refused,
            ErrorKind::Unreachable | ErrorKind::Deadline => SqlErrorKind::Unavailable,
            ErrorKind::Overloaded => SqlErrorKind::Busy,
            ErrorKind::Trapped | ErrorKind::Cancelled | ErrorKind::Internal => SqlErrorKind::Other,
        };
        Self::new(kind, error.message)
    }

    /// The error for a transaction that is no longer open.
    pub fn transaction_over() -> Self {
        Self::new(
            SqlErrorKind::RolledBack,
            "the transaction is over and was rolled back: one of its statements failed, it was \
             open for too long, or the caller's node was unreachable; begin another one",
        )
    }

    /// Whether the database's state is the cause, and not the statements, so that they may succeed when they are repeated.
    pub fn is_temporary(&self) -> bool {
        match self.kind {
            SqlErrorKind::Unavailable | SqlErrorKind::Busy => true,
            SqlErrorKind::RolledBack => Reason::LeaderChanged.matches(&self.why),
            _ => false,
        }
    }

    fn too_large(why: String) -> Self {
        Self::new(SqlErrorKind::TooLarge, why)
    }
}

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

impl std::error::Error for SqlError {}

impl SqlValue {
    /// The size counted for a value in addition to its text or bytes: roughly its size in memory, in bytes.
    const OVERHEAD: usize = 16;

    /// The size that counts towards limits, in bytes.
    pub fn size(&self) -> usize {
        Self::OVERHEAD
            + match self {
                Self::Text(text) => text.len(),
                Self::Blob(bytes) => bytes.len(),
                Self::Null | Self::Boolean(_) | Self::Integer(_) | Self::Real(_) => 0,
            }
    }
}

impl SqlStatement {
    /// The longest text, in bytes.
    pub const MAX_TEXT: usize = 1024 * 1024;
    /// The maximum number of parameters, which is SQLite's highest parameter number.
    pub const MAX_PARAMETERS: usize = 32_766;
    /// Marks a recoverable statement. It is a comment, so a node of version 0.2 runs the statement as any other.
    pub(super) const RECOVERABLE: &str = "/* wattle:recoverable */";

    /// Asks the serving node to keep the transaction open if the statement fails, as far as the database does.
    #[must_use]
    pub fn recoverable(mut self) -> Self {
        self.text.insert_str(0, Self::RECOVERABLE);
        self
    }

    /// Whether it has the mark of [`Self::recoverable`].
    pub fn is_recoverable(&self) -> bool {
        self.text.starts_with(Self::RECOVERABLE)
    }

    /// Its text without the mark of [`Self::recoverable`].
    pub fn unmarked_text(&self) -> &str {
        self.text.strip_prefix(Self::RECOVERABLE).unwrap_or(&self.text)
    }

    /// Removes the mark of [`Self::recoverable`], and returns whether the statement had it.
    pub fn take_recoverable(&mut self) -> bool {
        let is_marked = self.is_recoverable();
        if is_marked {
            self.text.drain(..Self::RECOVERABLE.len());
        }
        is_marked
    }

    /// A statement that returns the number of changed rows.
    pub fn change(text: &str, parameters: Vec<SqlValue>) -> Self {
        Self { text: text.into(), parameters, returns_rows: false }
    }

    /// The size of the text and the parameters, in bytes.
    pub fn size(&self) -> usize {
        // The counters are the node's, and don't count against a component's grant.
        let marked = self.text.strip_prefix(Self::RECOVERABLE).unwrap_or(&self.text);
        let counters = marked.len() - SqlCounters::split(marked).1.len();
        self.text.len() - counters + self.parameters.iter().map(SqlValue::size).sum::<usize>()
    }

    fn check(&self) -> Result<(), SqlError> {
        let (length, most) = (self.text.len(), Self::MAX_TEXT);
        if length > most {
            return Err(SqlError::too_large(format!(
                "the statement has {length} bytes, where at most {most} are allowed: pass values as parameters"
            )));
        }
        if self.text.trim().is_empty() {
            return Err(SqlError::new(SqlErrorKind::Syntax, "the statement is empty"));
        }
        let (count, most) = (self.parameters.len(), Self::MAX_PARAMETERS);
        if count > most {
            return Err(SqlError::too_large(format!(
                "the statement has {count} parameters, where at most {most} are allowed: write fewer rows at a time"
            )));
        }
        let most = SqlRows::MAX_BYTES;
        if self.parameters.iter().map(SqlValue::size).sum::<usize>() <= most {
            Ok(())
        } else {
            Err(SqlError::too_large(format!(
                "the parameters have more than {most} bytes together: write fewer rows at a time"
            )))
        }
    }
}

impl SqlRows {
    /// The maximum number of rows in a result.
    pub const MAX_ROWS: usize = 100_000;
    /// The maximum total size of the values in a result, or of all parameters, in bytes.
    pub const MAX_BYTES: usize = 16 * 1024 * 1024;
}

impl SqlRequest {
    /// The longest name of a database, in bytes.
    pub const MAX_NAME: usize = 63;

    /// The database that every provider has.
    pub const DEFAULT: &str = "default";

    /// The [function](Self::function) of a rollback.
    pub const ROLL_BACK: &str = "roll-back";

    /// Checks the limits common to all databases. Both the sender and the serving node check, since
    /// the latter trusts no caller.
    pub fn check(&self) -> Result<(), SqlError> {
        Self::check_name(&self.database)?;
        let statements = self.operation.statements();
        if statements.len() > SqlOperation::MAX_STATEMENTS {
            let most = SqlOperation::MAX_STATEMENTS;
            return Err(SqlError::too_large(format!(
                "a commit can have at most {most} statements"
            )));
        }
        statements.iter().try_for_each(SqlStatement::check)
    }

    /// Checks that `name` is a valid database name.
    pub fn check_name(name: &str) -> Result<(), SqlError> {
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        if (1..=Self::MAX_NAME).contains(&name.len()) && name.bytes().all(fits) {
            Ok(())
        } else {
            let (name, most): (String, _) = (name.chars().take(80).collect(), Self::MAX_NAME);
            let why = format!(
                "`{name}` is not the name of a database: it must have 1 to {most} letters, \
                 digits, `-` and `_`"
            );
            Err(SqlError::new(SqlErrorKind::Refused, why))
        }
    }

    /// The contract function that the request corresponds to.
    pub fn function(&self) -> &'static str {
        match &self.operation {
            SqlOperation::Run(statement) | SqlOperation::RunIn(_, statement) => {
                if statement.returns_rows { "query" } else { "execute" }
            }
            SqlOperation::CommitWith(..) => "execute",
            SqlOperation::Begin => "begin",
            SqlOperation::Commit(_) => "commit",
            SqlOperation::RollBack(_) => Self::ROLL_BACK,
        }
    }

    /// The size of the text and the parameters, in bytes.
    pub fn size(&self) -> usize {
        self.operation.statements().iter().map(SqlStatement::size).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    fn run(text: &str, parameters: Vec<SqlValue>) -> SqlRequest {
        let statement = SqlStatement { text: text.into(), parameters, returns_rows: true };
        SqlRequest { database: "default".into(), operation: SqlOperation::Run(statement) }
    }

    #[test]
    fn an_exceeded_limit_is_reported_with_the_maximum() {
        run("SELECT $1", vec![SqlValue::Integer(1); SqlStatement::MAX_PARAMETERS]).check().unwrap();
        let half = || SqlValue::Blob(vec![0; SqlRows::MAX_BYTES / 2]);
        for (request, kind, part) in [
            (
                run(&"x".repeat(SqlStatement::MAX_TEXT + 1), vec![]),
                SqlErrorKind::TooLarge,
                "1048576",
            ),
            (run("x", vec![SqlValue::Null; 32_767]), SqlErrorKind::TooLarge, "32767 parameters"),
            (run("x", vec![half(), half()]), SqlErrorKind::TooLarge, "16777216 bytes together"),
            (run(" \n", vec![]), SqlErrorKind::Syntax, "empty"),
        ] {
            let error = request.check().unwrap_err();
            assert_eq!(error.kind, kind, "{error}");
            assert!(error.why.contains(part), "{error}");
        }
    }

    #[test]
    fn a_commit_with_statements_has_their_limits_their_size_and_fixed_bytes() {
        let request = |texts: &[&str]| {
            let statements = texts.iter().map(|text| SqlStatement::change(text, Vec::new()));
            let operation = SqlOperation::CommitWith(7, statements.collect());
            SqlRequest { database: "d".into(), operation }
        };
        let two = request(&["a", "bc"]);
        assert_eq!((two.check(), two.size(), two.function()), (Ok(()), 3, "execute"));
        assert_eq!(hex::encode(wire::encode(&two).unwrap()), "0164050702016100000262630000");

        assert_eq!(request(&["a", " "]).check().unwrap_err().kind, SqlErrorKind::Syntax);
        assert_eq!(request(&["a"; 9]).check().unwrap_err().kind, SqlErrorKind::TooLarge);
    }

    #[test]
    fn a_database_name_is_valid_on_every_backend() {
        for name in ["default", "Orders-2026_eu", &"a".repeat(63)] {
            SqlRequest::check_name(name).unwrap();
        }
        for name in ["", "a/b", "..", "a b", "a\0", "é", &"a".repeat(64)] {
            SqlRequest::check_name(name).unwrap_err();
        }
    }

    #[test]
    fn the_largest_reply_can_be_read_by_another_node() {
        let row = vec![SqlValue::Blob(vec![7; SqlRows::MAX_BYTES - SqlValue::OVERHEAD])];
        let numbers = SqlRows::MAX_BYTES / SqlValue::OVERHEAD;
        let many = vec![vec![SqlValue::Integer(i64::MAX); 11]; numbers / 11];
        for rows in [vec![row], many] {
            let (columns, types) = (vec!["a".into(); 11], vec!["bytea".into(); 11]);
            let reply = SqlReply::Rows(SqlRows { columns, types, rows });
            let bytes = wire::encode(&reply).unwrap();
            assert!(wire::decode_large::<SqlReply>(&bytes).unwrap() == reply);
        }
    }
}
