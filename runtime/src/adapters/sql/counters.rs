//! The last rowid and the number of changes of a `spin:sqlite` connection.
//!
//! SQLite keeps both for each of the node's connections, which callers take in turns. Only a transaction stays on one.

use wattle_contracts::provider::{
    SqlControl, SqlDialect, SqlError, SqlErrorKind, SqlRows, SqlStatement, SqlValue,
};

use super::connection::Reply as _;
use crate::host::sql::SqlCall;
use crate::host_services::SqlTransaction;

#[derive(Clone, Copy, Default)]
pub(super) struct Counters {
    pub(super) rowid: i64,
    pub(super) changes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    Insert,
    UpdateOrDelete,
    Other,
}

impl Counters {
    /// Runs a statement. An error leaves the counters unchanged.
    pub(super) async fn run(
        &mut self,
        call: &SqlCall,
        statement: SqlStatement,
    ) -> Result<SqlRows, SqlError> {
        let text = &statement.text;
        let verb = Verb::of(text);
        let reads_rowid = has_word(text, "last_insert_rowid") && SqlControl::parse(text).is_none();
        if !reads_rowid && verb == Verb::Other {
            return SqlRows::read(call.run(statement).await?);
        }
        if !reads_rowid && verb == Verb::UpdateOrDelete && !has_word(text, "returning") {
            self.changes =
                u64::read(call.run(SqlStatement { returns_rows: false, ..statement }).await?)?;
            return Ok(SqlRows::default());
        }
        let counted = Counted { call, statement, verb, reads_rowid, own: *self };
        let rows;
        (rows, *self) = match call.transaction() {
            Some(open) => Box::pin(counted.run_in(&*open)).await?,
            None => Box::pin(counted.run_alone()).await?,
        };
        Ok(rows)
    }
}

/// A statement whose counters must be read from the database.
struct Counted<'a> {
    call: &'a SqlCall,
    statement: SqlStatement,
    verb: Verb,
    reads_rowid: bool,
    own: Counters,
}

impl Counted<'_> {
    async fn run_alone(&self) -> Result<(SqlRows, Counters), SqlError> {
        let mut restores = self.reads_rowid;
        // An attempt from the restored rowid always has a result.
        loop {
            let open = self.call.begin().await?;
            let before = self.rowid_before(&*open, restores).await?;
            let attempt = self.attempt(&*open, before).await?;
            self.call.end(&*open, attempt.is_some()).await?;
            match attempt {
                Some(done) => return Ok(done),
                None => restores = true,
            }
        }
    }

    async fn run_in(&self, open: &dyn SqlTransaction) -> Result<(SqlRows, Counters), SqlError> {
        let mut restores = self.reads_rowid;
        loop {
            let before = self.rowid_before(open, restores).await?;
            let may_repeat = self.may_be_ambiguous(before);
            if may_repeat {
                self.query(open, "SAVEPOINT wattle_rowid", None).await?;
            }
            let attempt = self.attempt(open, before).await;
            if matches!(attempt, Ok(None)) {
                self.query(open, "ROLLBACK TO wattle_rowid", None).await?;
            }
            let released = if may_repeat {
                self.query(open, "RELEASE wattle_rowid", None).await.map(drop)
            } else {
                Ok(())
            };
            match (attempt?, released?) {
                (Some(done), ()) => return Ok(done),
                (None, ()) => restores = true,
            }
        }
    }

    /// The rowid of the node's connection, which first gets the component's own if `restores` is set.
    async fn rowid_before(
        &self,
        open: &dyn SqlTransaction,
        restores: bool,
    ) -> Result<i64, SqlError> {
        let rowid = self.read(open).await?.rowid;
        if !restores || rowid == self.own.rowid {
            return Ok(rowid);
        }
        // This is slow: the node replaces a connection that has a temporary table.
        self.query(open, "CREATE TEMP TABLE IF NOT EXISTS wattle_last_rowid (unused)", None)
            .await?;
        self.query(
            open,
            "REPLACE INTO temp.wattle_last_rowid (rowid) VALUES (?)",
            Some(self.own.rowid),
        )
        .await?;
        Ok(self.own.rowid)
    }

    fn may_be_ambiguous(&self, before: i64) -> bool {
        self.verb == Verb::Insert && before != self.own.rowid
    }

    /// Returns `None` if an insert has changed rows and left another caller's rowid. It may have inserted the same rowid,
    /// updated on a conflict, or used a table without rowids.
    async fn attempt(
        &self,
        open: &dyn SqlTransaction,
        before: i64,
    ) -> Result<Option<(SqlRows, Counters)>, SqlError> {
        let rows = SqlRows::read(self.call.run_in(open, self.statement.clone()).await?)?;
        let mut after = self.read(open).await?;
        if after.rowid == before {
            if after.changes > 0 && self.may_be_ambiguous(before) {
                return Ok(None);
            }
            after.rowid = self.own.rowid;
        }
        if self.verb == Verb::Other {
            after.changes = self.own.changes;
        }
        Ok(Some((rows, after)))
    }

    async fn read(&self, open: &dyn SqlTransaction) -> Result<Counters, SqlError> {
        let found = self.query(open, "SELECT last_insert_rowid(), changes()", None).await?;
        let Some(&[SqlValue::Integer(rowid), SqlValue::Integer(changes)]) =
            found.rows.first().map(Vec::as_slice)
        else {
            let why = "the database does not report its last rowid: link the component to an SQLite provider";
            return Err(SqlError::new(SqlErrorKind::Other, why));
        };
        Ok(Counters { rowid, changes: changes.unsigned_abs() })
    }

    async fn query(
        &self,
        open: &dyn SqlTransaction,
        text: &str,
        parameter: Option<i64>,
    ) -> Result<SqlRows, SqlError> {
        let parameters = Vec::from_iter(parameter.map(SqlValue::Integer));
        let statement = SqlStatement { text: text.into(), parameters, returns_rows: true };
        SqlRows::read(self.call.run_in(open, statement).await?)
    }
}

impl Verb {
    fn of(text: &str) -> Self {
        let is =
            |token: &str, words: &[&str]| words.iter().any(|word| token.eq_ignore_ascii_case(word));
        let mut tokens =
            SqlDialect::Sqlite.tokens(text).skip_while(|token| *token == ";").peekable();
        if !tokens
            .peek()
            .is_some_and(|first| is(first, &["with", "insert", "replace", "update", "delete"]))
        {
            return Self::Other;
        }
        let mut depth = 0_usize;
        // No table of a `WITH` clause can have one of these names.
        for token in tokens {
            match token {
                "(" => depth += 1,
                ")" => depth = depth.saturating_sub(1),
                _ if depth > 0 => {}
                _ if is(token, &["into"]) => return Self::Insert,
                _ if is(token, &["update", "delete"]) => return Self::UpdateOrDelete,
                _ if is(token, &["select", "values"]) => break,
                _ => {}
            }
        }
        Self::Other
    }
}

fn has_word(text: &str, word: &str) -> bool {
    SqlDialect::Sqlite.tokens(text).any(|token| token.eq_ignore_ascii_case(word))
}
