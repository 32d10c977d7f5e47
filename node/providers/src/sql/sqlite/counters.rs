//! `last_insert_rowid()`, `changes()` and `total_changes()` for a connection that callers take in turns.
//!
//! A caller has the connection for one statement or transaction. A component's statement [carries](SqlCounters) the values
//! from which the functions go on. Without those, they fail where SQLite's own would return the previous caller's value.

#![expect(unsafe_code, reason = "rusqlite can't set the rowid, or safely read it in a function")]

use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::functions::FunctionFlags;
use rusqlite::{Connection, Error, ffi};
use wattle_contracts::provider::{SqlCounters, SqlDialect};

use super::connection::Guarded;

/// The error of a function whose value is not the caller's.
pub(super) const UNKNOWN: &str = "the value of last_insert_rowid(), changes() or total_changes() is \
     unknown: only a component's connection keeps it between transactions, and only on nodes of \
     Wattle 0.4 or later; run both statements in one transaction, or use RETURNING";

/// The rowid until the caller inserts a row. It is arbitrary, and SQLite never assigns it by itself.
const NO_ROWID: i64 = i64::MIN + 0x5eed_7a11_0c3b;

/// The query with which the `spin:sqlite` adapter begins a transaction, also on released nodes. It gets the zeros of a new
/// connection, and then restores its own rowid.
const ADAPTER_QUERY: &str = "SELECT last_insert_rowid(), changes()";

/// The first words of the writes that set `changes()`.
const COUNTED_VERBS: [&str; 5] = ["insert", "update", "delete", "replace", "with"];

type Read = fn(&State, &Connection) -> Option<i64>;

const FUNCTIONS: [(&str, Read); 3] = [
    ("last_insert_rowid", |_, connection| rowid(connection)),
    ("changes", State::changes),
    ("total_changes", State::total_changes),
];

/// The counters of one connection.
pub(super) struct Counters(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// SQLite's values from before the caller's statements. It has no function to set them.
    changes_before: u64,
    total_before: u64,
    /// The values that the caller's last statement has carried.
    carried: Option<SqlCounters>,
    is_in_transaction: bool,
    /// A statement of the caller has set `changes()`.
    has_counted: bool,
    /// The running statement, until `has_counted` is set.
    statement: StatementKind,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum StatementKind {
    /// A write in which only triggers and views can ask for the number of changes.
    Write,
    /// A write that asks for the number of earlier changes.
    AskingWrite,
    AdapterQuery,
    #[default]
    Other,
}

impl Counters {
    /// Replaces the functions of `connection`.
    pub(super) fn install(connection: &Connection) -> rusqlite::Result<Self> {
        let counters = Self(Arc::default());
        let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
        for (name, read) in FUNCTIONS {
            let state = Arc::clone(&counters.0);
            connection.create_scalar_function(name, 0, flags, move |call| {
                // SAFETY: the reference stays on this thread, and only reads counters.
                let connection = unsafe { call.get_connection() }?;
                let value = read(&state.lock(), &connection);
                value.ok_or_else(|| Error::UserFunctionError(UNKNOWN.into()))
            })?;
        }
        counters.reset(connection);
        Ok(counters)
    }

    /// Forgets the caller.
    pub(super) fn reset(&self, connection: &Connection) {
        set_rowid(connection, NO_ROWID);
        *self.0.lock() = State {
            changes_before: connection.changes(),
            total_before: connection.total_changes(),
            ..State::default()
        };
    }

    /// Notes that the caller keeps the connection between statements.
    pub(super) fn note_transaction(&self) {
        self.0.lock().is_in_transaction = true;
    }

    /// Goes on from the values that a statement carries.
    pub(super) fn resume(&self, connection: &Connection, carried: SqlCounters) {
        set_rowid(connection, carried.rowid.unwrap_or(NO_ROWID));
        let mut state = self.0.lock();
        state.carried = Some(carried);
        state.total_before = connection.total_changes();
    }

    /// The values that the caller's next statement is to carry.
    pub(super) fn values(&self, connection: &Connection) -> SqlCounters {
        let state = self.0.lock();
        SqlCounters {
            rowid: rowid(connection),
            changes: state.changes(connection).map(i64::unsigned_abs),
            total_changes: state.total_changes(connection).map(i64::unsigned_abs),
        }
    }

    /// Call this before each statement of the caller.
    pub(super) fn start_statement(&self, guarded: &Guarded, text: &str, is_read_only: bool) {
        let connection = guarded.of_component();
        let mut state = self.0.lock();
        state.statement = if state.is_in_transaction && text == ADAPTER_QUERY {
            if connection.last_insert_rowid() == NO_ROWID {
                set_rowid(connection, 0);
            }
            StatementKind::AdapterQuery
        } else if is_read_only || state.has_counted {
            StatementKind::Other
        } else {
            StatementKind::of_write(text)
        };

        // A trigger's steps set SQLite's own value, which can't be told from one that the previous caller has left.
        let is_write = matches!(state.statement, StatementKind::Write | StatementKind::AskingWrite);
        drop(state);
        if is_write {
            if guarded.has_nested_changes() && connection.changes() != 0 {
                _ = guarded.as_node(clear_changes);
            }
            self.0.lock().changes_before = connection.changes();
        }
    }

    /// Call this after each statement that has succeeded. One that `has_carried` no values, between others that have, is
    /// the node's own and does not count.
    pub(super) fn finish_statement(&self, has_carried: bool) {
        let mut state = self.0.lock();
        if !has_carried && state.carried.is_some() {
            state.has_counted = false;
        } else if matches!(state.statement, StatementKind::Write | StatementKind::AskingWrite) {
            state.has_counted = true;
        }
    }
}

impl State {
    fn changes(&self, connection: &Connection) -> Option<i64> {
        let changes = connection.changes();
        let carried = self.carried.and_then(|carried| carried.changes);
        let own = match self.statement {
            _ if self.has_counted => changes,
            StatementKind::AdapterQuery => carried.unwrap_or(0),
            StatementKind::Write | StatementKind::AskingWrite if changes != self.changes_before => {
                changes
            }
            // Each step of a trigger sets the value, and adds it to the total.
            StatementKind::Write if changes <= self.own_total(connection) => changes,
            StatementKind::Write => 0,
            StatementKind::AskingWrite | StatementKind::Other => carried?,
        };
        Some(own as i64)
    }

    fn total_changes(&self, connection: &Connection) -> Option<i64> {
        let earlier = match self.carried {
            Some(carried) => carried.total_changes?,
            None if self.is_in_transaction || self.statement == StatementKind::Write => 0,
            None => return None,
        };
        Some(earlier.saturating_add(self.own_total(connection)) as i64)
    }

    fn own_total(&self, connection: &Connection) -> u64 {
        connection.total_changes().saturating_sub(self.total_before)
    }
}

impl StatementKind {
    fn of_write(text: &str) -> Self {
        let mut tokens = SqlDialect::Sqlite.tokens(text).skip_while(|token| *token == ";");
        if !tokens.next().is_some_and(|verb| is_among(verb, &COUNTED_VERBS)) {
            return Self::Other;
        }
        let (mut name, mut previous) = ("", "");
        for token in tokens {
            if (previous, token) == ("(", ")") && is_among(name, &["changes", "total_changes"]) {
                return Self::AskingWrite;
            }
            (name, previous) = (previous, token);
        }
        Self::Write
    }
}

fn is_among(token: &str, words: &[&str]) -> bool {
    let name = token.trim_matches(['"', '`', '[', ']']);
    words.iter().any(|word| name.eq_ignore_ascii_case(word))
}

/// Sets SQLite's `changes()` to 0, with a write that changes nothing.
fn clear_changes(connection: &Connection) -> rusqlite::Result<()> {
    const ANY_TABLE: &str = "SELECT name FROM main.sqlite_schema \
                             WHERE type = 'table' AND rootpage > 0 AND name NOT GLOB 'sqlite_*'";
    let table: String = connection.query_row(ANY_TABLE, [], |row| row.get(0))?;
    connection
        .execute_batch(&format!("DELETE FROM main.\"{}\" WHERE 0", table.replace('"', "\"\"")))
}

fn rowid(connection: &Connection) -> Option<i64> {
    Some(connection.last_insert_rowid()).filter(|rowid| *rowid != NO_ROWID)
}

fn set_rowid(connection: &Connection, rowid: i64) {
    // SAFETY: the connection is open, and only this thread uses it.
    unsafe { ffi::sqlite3_set_last_insert_rowid(connection.handle(), rowid) }
}
