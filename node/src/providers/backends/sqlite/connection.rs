//! A connection on which a component's statements can't reach beyond their database.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthAction, Authorization};
use rusqlite::limits::Limit;
use rusqlite::{Connection, InterruptHandle};
use wattle_contracts::provider::{SqlRows, SqlStatement};

use crate::data_dir::{make_private_folder, open_private};
use crate::state::Reserve;

/// How long a statement waits for others that write.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// What SQLite has in one page, in bytes, unless it is told otherwise.
const PAGE: u64 = 4096;

/// The largest row, in bytes: the largest parameters, and what else stands in it.
const MAX_ROW: i32 = (SqlRows::MAX_BYTES + (1 << 20)) as i32;

/// What is written is on the disk when a statement is done. Of a log that has become long, no more than this stays.
const SETTINGS: &str = "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA foreign_keys = ON; \
                        PRAGMA journal_size_limit = 16777216";

/// The pragmas that tell something, or keep something for the component alone. Full-text search uses the last one.
const HARMLESS: [&str; 15] = [
    "application_id",
    "defer_foreign_keys",
    "foreign_key_check",
    "foreign_key_list",
    "function_list",
    "index_info",
    "index_list",
    "index_xinfo",
    "integrity_check",
    "quick_check",
    "table_info",
    "table_list",
    "table_xinfo",
    "user_version",
    "data_version",
];

/// A connection to a database.
pub(super) struct Guarded {
    connection: Connection,
    marks: Arc<Marks>,
    reserve: Reserve,
}

/// What whoever checks a statement and this node tell each other.
#[derive(Default)]
struct Marks {
    /// The statement is one of this node, and may do anything.
    is_own: AtomicBool,
    /// There is something temporary, which the next one who gets the connection would see.
    is_marked: AtomicBool,
}

impl Guarded {
    /// Opens the database in the file `path`, made if it is not there.
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        let folder = path.parent().unwrap_or(path);
        make_private_folder(folder)?;
        drop(open_private(path)?);
        let mut connection = super::vfs::connect(path)?;
        connection.busy_timeout(BUSY_TIMEOUT)?;
        connection.execute_batch(SETTINGS)?;
        for (setting, is_on) in [
            (DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true),
            (DbConfig::SQLITE_DBCONFIG_TRUSTED_SCHEMA, false),
            // Between double quotes is a name, as in every other database.
            (DbConfig::SQLITE_DBCONFIG_DQS_DDL, false),
            (DbConfig::SQLITE_DBCONFIG_DQS_DML, false),
        ] {
            connection.set_db_config(setting, is_on)?;
        }
        connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, MAX_ROW)?;
        connection.set_limit(Limit::SQLITE_LIMIT_SQL_LENGTH, SqlStatement::MAX_TEXT as i32)?;
        connection.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
        let marks = Arc::<Marks>::default();
        let judge = Arc::clone(&marks);
        connection.authorizer(Some(move |asked: rusqlite::hooks::AuthContext<'_>| {
            judge.judge(&asked.action)
        }))?;
        Ok(Self { connection, marks, reserve: Reserve::of(folder) })
    }

    /// The connection, for statements of a component.
    pub(super) fn of_component(&self) -> &Connection {
        &self.connection
    }

    /// Stops what runs on it, from any thread.
    pub(super) fn interrupt_handle(&self) -> InterruptHandle {
        self.connection.get_interrupt_handle()
    }

    /// Runs a statement of this node's own.
    pub(super) fn run(&self, statement: &str) -> rusqlite::Result<()> {
        self.marks.is_own.store(true, Ordering::Relaxed);
        let done = self.connection.execute_batch(statement);
        self.marks.is_own.store(false, Ordering::Relaxed);
        done
    }

    /// Lets the database grow only as far as the disk has room for what components store. Where it has none, one can still
    /// delete.
    pub(super) fn leave_room(&self) -> rusqlite::Result<()> {
        let Some(left) = self.reserve.left() else { return Ok(()) };
        let path = self.connection.path().unwrap_or_default();
        let size = fs::metadata(path).map_or(0, |file| file.len());
        // For a while a change is there twice: in the log, too.
        let pages = ((size + left / 2) / PAGE).clamp(1, u64::from(u32::MAX) - 1);
        self.run(&format!("PRAGMA max_page_count = {pages}"))
    }

    /// Ends what was left open. Says whether the next one can have the connection.
    pub(super) fn settle(&self) -> bool {
        let is_settled = self.connection.is_autocommit() || self.run("ROLLBACK").is_ok();
        is_settled && !self.marks.is_marked.load(Ordering::Relaxed)
    }
}

impl Marks {
    /// Whether a statement may do something. SQLite asks while it reads the statement.
    fn judge(&self, action: &AuthAction<'_>) -> Authorization {
        use AuthAction as Action;
        if self.is_own.load(Ordering::Relaxed) {
            return Authorization::Allow;
        }
        let is_allowed = match action {
            Action::Attach { .. }
            | Action::Detach { .. }
            | Action::Transaction { .. }
            | Action::Savepoint { .. }
            | Action::Unknown { .. } => false,
            Action::Pragma { pragma_name, .. } => {
                HARMLESS.iter().any(|name| name.eq_ignore_ascii_case(pragma_name))
            }
            Action::Function { function_name } => {
                !function_name.eq_ignore_ascii_case("load_extension")
            }
            Action::CreateTempIndex { .. }
            | Action::CreateTempTable { .. }
            | Action::CreateTempTrigger { .. }
            | Action::CreateTempView { .. } => {
                self.is_marked.store(true, Ordering::Relaxed);
                true
            }
            _ => true,
        };
        if is_allowed { Authorization::Allow } else { Authorization::Deny }
    }
}
