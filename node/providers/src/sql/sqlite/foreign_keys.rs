//! Keeps foreign keys intact while tables are dropped and rebuilt.
//!
//! SQLite's [table rebuild](https://www.sqlite.org/lang_altertable.html#otheralter) switches foreign keys off before its
//! transaction begins. A component has a connection only during a transaction, so here the pragma works inside of one, and
//! the commit checks all keys. While they are on, SQLite's `DROP TABLE` runs the `ON DELETE` actions of other tables: that
//! is refused.

use std::collections::BTreeSet;

use parking_lot::{Mutex, MutexGuard};
use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthAction, Authorization};
use rusqlite::{Connection, OptionalExtension as _};
use wattle_contracts::provider::{SqlError, SqlErrorKind};

use super::statement::explain;

#[derive(Debug, thiserror::Error)]
enum ForeignKeyError {
    #[error(
        "foreign keys can be switched off only for a transaction: call `begin` of wattle:sql, and run the pragma in it"
    )]
    NoTransaction,
    #[error(
        "dropping the table `{table}` would delete or change the rows that refer to it in `{children}`: to rebuild it, \
         run `PRAGMA foreign_keys = OFF` first, in the same transaction; to remove it, drop or empty those tables first"
    )]
    Cascade { table: String, children: String },
    #[error(
        "FOREIGN KEY constraint failed: a row of `{child}` refers to a missing row of `{parent}`, so the transaction is \
         rolled back; `PRAGMA foreign_key_check` before the commit lists such rows"
    )]
    Violated { child: String, parent: String },
}

impl From<ForeignKeyError> for SqlError {
    fn from(error: ForeignKeyError) -> Self {
        let is_refused = matches!(error, ForeignKeyError::NoTransaction);
        let kind = if is_refused { SqlErrorKind::Refused } else { SqlErrorKind::Constraint };
        Self::new(kind, error.to_string())
    }
}

/// The foreign key state of one connection, as its authorizer observes it.
#[derive(Default)]
pub(super) struct ForeignKeys(Mutex<State>);

#[derive(Default)]
struct State {
    /// SQLite may have missed a violation.
    needs_check: bool,
    /// The value that the current statement gives to `PRAGMA foreign_keys`.
    switch: Option<bool>,
    /// The table that the current statement drops, and the other tables that its foreign key actions write to.
    dropped: Option<(String, BTreeSet<String>)>,
    has_cascaded: bool,
}

impl ForeignKeys {
    /// Observes an action of a statement that is being compiled. Decides only on `PRAGMA foreign_keys`.
    pub(super) fn authorize(&self, action: &AuthAction<'_>) -> Option<Authorization> {
        match *action {
            AuthAction::Pragma { pragma_name, pragma_value: Some(value) } => {
                if pragma_name.eq_ignore_ascii_case("foreign_keys") {
                    let switch = boolean(value);
                    self.state().switch = switch;
                    // `finish_statement` applies it: SQLite would ignore it in a transaction.
                    return Some(switch.map_or(Authorization::Deny, |_| Authorization::Ignore));
                }
                // Switching this off makes SQLite forget the violations that it has deferred.
                if pragma_name.eq_ignore_ascii_case("defer_foreign_keys")
                    && boolean(value) != Some(true)
                {
                    self.state().needs_check = true;
                }
            }
            AuthAction::DropTable { table_name } | AuthAction::DropTempTable { table_name } => {
                self.state().dropped = Some((table_name.to_owned(), BTreeSet::new()));
            }
            AuthAction::Delete { table_name } | AuthAction::Update { table_name, .. } => {
                if let Some((table, children)) = &mut self.state().dropped
                    && table_name != table
                    && !table_name.starts_with("sqlite_")
                {
                    children.insert(table_name.to_owned());
                }
            }
            _ => {}
        }
        None
    }

    /// Forgets the previous statement, which may have failed.
    pub(super) fn start_statement(&self) {
        let mut state = self.state();
        (state.switch, state.dropped, state.has_cascaded) = (None, None, false);
    }

    /// Completes a statement that has run, and has changed this many rows in all tables together. After an error, the
    /// caller must roll back.
    ///
    /// A drop is judged afterwards, since SQLite compiles a statement again while running it if the schema has changed.
    pub(super) fn finish_statement(
        &self,
        connection: &Connection,
        total_changes: u64,
    ) -> Result<(), SqlError> {
        let mut state = self.state();
        // `changes` counts the rows of the dropped table alone.
        if let Some((table, children)) = state.dropped.take()
            && !children.is_empty()
            && total_changes > connection.changes()
        {
            state.has_cascaded = true;
            let children = Vec::from_iter(children).join("`, `");
            return Err(ForeignKeyError::Cascade { table, children }.into());
        }
        if let Some(is_on) = state.switch.take() {
            if !is_on && connection.is_autocommit() {
                return Err(ForeignKeyError::NoTransaction.into());
            }
            state.needs_check |= !is_on;
            connection
                .set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, is_on)
                .map_err(explain)?;
        }
        Ok(())
    }

    /// Whether the current statement was refused for changes that it has already made.
    pub(super) fn has_cascaded(&self) -> bool {
        self.state().has_cascaded
    }

    /// Checks all foreign keys before a commit, if SQLite has not enforced them throughout.
    pub(super) fn check(&self, connection: &Connection) -> Result<(), SqlError> {
        if self.is_enforced() {
            return Ok(());
        }
        let violation = connection.query_row("PRAGMA foreign_key_check", [], |row| {
            Ok(ForeignKeyError::Violated { child: row.get(0)?, parent: row.get(2)? })
        });
        violation.optional().map_err(explain)?.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Whether enforcement was never suspended. Otherwise, the connection must not be reused.
    pub(super) fn is_enforced(&self) -> bool {
        !self.state().needs_check
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

/// Parses the boolean value of a pragma.
fn boolean(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "1" | "on" | "true" | "yes" => Some(true),
        "0" | "off" | "false" | "no" => Some(false),
        _ => None,
    }
}
