//! Compiles a component's statements, and caches the frequent kinds.

use std::ops::{Deref, DerefMut};

use rusqlite::fallible_iterator::FallibleIterator as _;
use rusqlite::{Batch, CachedStatement, Connection, Statement};
use wattle_contracts::provider::{SqlError, SqlErrorKind};

use super::statement::explain;

/// Maximum length of a cached statement, in bytes.
const MAX_CACHED_TEXT: usize = 4096;

/// The first words of the statements that are cached. The authorizer must see the others compiled each time, since it
/// tracks pragmas, drops and temporary objects.
const CACHED_VERBS: [&str; 6] = ["select", "insert", "update", "delete", "replace", "with"];

/// The start of another cached statement, which precedes each message in a transaction. It mostly does nothing.
const CREATE_IF_MISSING: &str = "CREATE TABLE IF NOT EXISTS ";

/// A compiled statement.
pub(super) enum Compiled<'c> {
    Cached(CachedStatement<'c>),
    Once(Statement<'c>),
}

impl<'c> Deref for Compiled<'c> {
    type Target = Statement<'c>;

    fn deref(&self) -> &Statement<'c> {
        match self {
            Self::Cached(statement) => statement,
            Self::Once(statement) => statement,
        }
    }
}

impl DerefMut for Compiled<'_> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        match self {
            Self::Cached(statement) => statement,
            Self::Once(statement) => statement,
        }
    }
}

/// Compiles a text that must be exactly one statement.
pub(super) fn compile<'c>(
    connection: &'c Connection,
    text: &str,
) -> Result<Compiled<'c>, SqlError> {
    let wrong = |why| SqlError::new(SqlErrorKind::Syntax, why);
    // SQLite would ignore the rest, which may be a `WHERE` clause.
    if text.contains('\0') {
        return Err(wrong("the statement has a null character: pass values as parameters"));
    }
    if is_cacheable(text) {
        return connection.prepare_cached(text).map(Compiled::Cached).map_err(explain);
    }
    // `Connection::prepare` recurses once for each further statement, so a long script would overflow the stack.
    let mut batch = Batch::new(connection, text);
    let first = batch.next().map_err(explain)?.ok_or_else(|| wrong("the statement is empty"))?;
    match batch.next() {
        Ok(None) => Ok(Compiled::Once(first)),
        Ok(Some(_)) | Err(_) => Err(wrong("there is more than one statement: run them one by one")),
    }
}

/// Whether `text` is evidently one statement of a cached kind.
fn is_cacheable(text: &str) -> bool {
    let text = text.trim_ascii_end();
    let text = text.strip_suffix(';').unwrap_or(text);
    let verb = text.split_ascii_whitespace().next().unwrap_or_default();
    text.len() <= MAX_CACHED_TEXT
        && (CACHED_VERBS.iter().any(|cached| verb.eq_ignore_ascii_case(cached))
            || text.starts_with(CREATE_IF_MISSING))
        && !text.contains(';')
        // The cache trims all of Unicode's spaces, which SQLite takes for part of a name.
        && !text.ends_with(char::is_whitespace)
}
