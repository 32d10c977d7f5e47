//! SQLite's counters for a component's connection.
//!
//! The caller keeps them, since each statement may run on another connection or node. They travel in a comment before the
//! statement, because the serving node is chosen after the request is encoded, and a node of 0.3 ignores a comment.

use std::fmt::Write as _;
use std::str::FromStr;
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Serialize};

use super::{SqlControl, SqlDialect, SqlOperation, SqlReply, SqlStatement};

const START: &str = "/* wattle:counters ";
const END: &str = "*/";

/// Maximum length of the comment, in bytes: it has three numbers, each followed by a space.
const MAX_COMMENT: usize = START.len() + 3 * 21 + END.len();

/// The counters of a new connection.
const INITIAL: SqlCounters =
    SqlCounters { rowid: Some(0), changes: Some(0), total_changes: Some(0) };

/// The values of SQLite's functions. One is `None` if it is unknown, since an older node has run a statement.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SqlCounters {
    /// `last_insert_rowid()`.
    pub rowid: Option<i64>,
    /// `changes()`.
    pub changes: Option<u64>,
    /// `total_changes()`.
    pub total_changes: Option<u64>,
}

/// The counters of one connection to an embedded database, at the calling end.
#[derive(Debug)]
pub struct SqlSessionCounters(Mutex<SqlCounters>);

impl SqlCounters {
    /// Separates the counters that a statement's text carries from the rest of it.
    pub fn split(text: &str) -> (Option<Self>, &str) {
        Self::parse(text).map_or((None, text), |(counters, rest)| (Some(counters), rest))
    }

    fn parse(text: &str) -> Option<(Self, &str)> {
        fn number<T: FromStr>(word: &str) -> Option<Option<T>> {
            if word.is_empty() { Some(None) } else { word.parse().ok().map(Some) }
        }

        let mut words = text.strip_prefix(START)?.splitn(4, ' ');
        let counters = Self {
            rowid: number(words.next()?)?,
            changes: number(words.next()?)?,
            total_changes: number(words.next()?)?,
        };
        let rest = words.next()?.strip_prefix(END)?;
        (text.len() - rest.len() <= MAX_COMMENT).then_some((counters, rest))
    }

    fn comment(self) -> String {
        let mut comment = String::with_capacity(MAX_COMMENT);
        comment.push_str(START);
        let signed = |count: Option<u64>| count.map(u64::cast_signed);
        for number in [self.rowid, signed(self.changes), signed(self.total_changes)] {
            if let Some(number) = number {
                _ = write!(comment, "{number}");
            }
            comment.push(' ');
        }
        comment + END
    }
}

impl Default for SqlSessionCounters {
    fn default() -> Self {
        Self(Mutex::new(INITIAL))
    }
}

impl SqlSessionCounters {
    /// The savepoint at which another message's handler takes over an inbox's transaction. It resets the counters.
    pub const NEXT_HANDLER: &str = "SAVEPOINT wattle_message";

    /// Adds the counters to `operation`, if it may use them. Returns whether its reply must pass through [`Self::update`].
    pub fn attach(&self, operation: &mut SqlOperation) -> bool {
        let (SqlOperation::Run(statement) | SqlOperation::RunIn(_, statement)) = operation else {
            return false;
        };
        let own = statement.text.strip_prefix(SqlStatement::RECOVERABLE).unwrap_or(&statement.text);
        let start = statement.text.len() - own.len();
        if own == Self::NEXT_HANDLER {
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = INITIAL;
        }

        // A node does not recognize `VACUUM` after a comment.
        let verb = SqlDialect::Sqlite.tokens(own).find(|token| *token != ";");
        if verb.is_some_and(|verb| verb.eq_ignore_ascii_case("vacuum"))
            || SqlControl::parse(own).is_some()
        {
            return false;
        }

        if statement.text.len() + MAX_COMMENT <= SqlStatement::MAX_TEXT {
            let counters = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
            statement.text.insert_str(start, &counters.comment());
        }
        true
    }

    /// Takes the counters out of `reply`. An error leaves them unchanged.
    pub fn update(&self, reply: SqlReply) -> SqlReply {
        let (reply, counters) = match reply {
            SqlReply::CountedRows(rows, counters) => (SqlReply::Rows(rows), *counters),
            SqlReply::CountedChanges(count, counters) => (SqlReply::Changed(count), counters),
            failed @ SqlReply::Failed(_) => return failed,
            uncounted => (uncounted, SqlCounters::default()),
        };
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = counters;
        reply
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_return_with_the_next_statement_unless_an_older_node_has_replied() {
        let session = SqlSessionCounters::default();
        let known = SqlCounters { rowid: Some(i64::MIN), changes: None, total_changes: Some(3) };
        for (reply, expected) in [
            (SqlReply::CountedChanges(1, known), known),
            (SqlReply::Changed(1), SqlCounters::default()),
        ] {
            assert_eq!(session.update(reply), SqlReply::Changed(1));
            let plain = SqlStatement::change("SELECT 1", Vec::new()).recoverable();
            let mut operation = SqlOperation::RunIn(1, plain.clone());
            assert!(session.attach(&mut operation));

            let SqlOperation::RunIn(_, mut sent) = operation else { panic!("another operation") };
            assert_eq!(sent.size(), plain.size());
            assert!(sent.take_recoverable());
            assert_eq!(SqlCounters::split(&sent.text), (Some(expected), "SELECT 1"));
        }
    }
}
