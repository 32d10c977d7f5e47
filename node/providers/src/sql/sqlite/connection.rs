//! A connection on which a component's statements can't reach beyond their database.

use std::cell::Cell;
use std::fs;
use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::{Connection, InterruptHandle, OpenFlags};
use tokio::sync::OwnedSemaphorePermit;
use wattle_contracts::provider::{SqlRows, SqlStatement};
use wattle_node_local::data_dir::{make_private_folder, open_private};
use wattle_node_storage::state::{Reserve, StoreWrite};

use super::counters::Counters;
use super::foreign_keys::ForeignKeys;
use super::quota::{Quota, heap};
use super::replica::{LogStart, View};
use super::shared_syncs::{Deferral, SharedSyncs};

/// Timeout of a statement's wait for other writers.
pub(super) const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// SQLite's default page size, in bytes.
pub(super) const PAGE: u64 = 4096;

/// The size to which a long write-ahead log is cut back, in bytes.
pub(super) const MAX_IDLE_WAL: u64 = 16 << 20;

/// The length of the log at which a checkpoint is due, in pages: SQLite's default, or less on a nearly full disk.
const CHECKPOINT_PAGES: RangeInclusive<u64> = 32..=1000;

/// Maximum size of a row, in bytes: the largest parameters, and room for its other columns.
const MAX_ROW: i32 = (SqlRows::MAX_BYTES + (1 << 20)) as i32;

/// Number of compiled statements that a connection keeps.
const CACHED_STATEMENTS: usize = 32;

/// The pragmas of each connection. A commit syncs the log, unless it [shares that](super::shared_syncs).
const SETTINGS: &str =
    "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA foreign_keys = ON";

/// The pragmas that only report information, or that store something for the component alone. Full-text search uses
/// the last one.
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

/// The pragmas that a statement may read, but not set. R-trees read the page size.
const READABLE: [&str; 2] = ["foreign_keys", "page_size"];

/// A connection to a database.
pub(super) struct Guarded {
    connection: Connection,
    state: Arc<AuthorizerState>,
    counters: Counters,
    reserve: Reserve,
    /// The turn to write, if a single statement has taken it on the blocking thread.
    turn: Cell<Option<OwnedSemaphorePermit>>,
    /// The last limits of [`Self::leave_room`], in pages: of the database, and of its log.
    limits: Cell<(u64, u64)>,
    syncs: Option<Arc<SharedSyncs>>,
}

/// The state that the authorizer shares with the node.
#[derive(Default)]
struct AuthorizerState {
    /// The statement is the node's own, and is not restricted.
    is_own: AtomicBool,
    /// The connection has temporary objects, which its next user would see.
    has_temporary_objects: AtomicBool,
    /// `PRAGMA defer_foreign_keys` was set. Outside a transaction, it would last until the next user's commit.
    has_deferred_keys: AtomicBool,
    /// A write has begun since [`Guarded::take_written`].
    has_written: AtomicBool,
    /// A trigger or a view that calls `changes()` has been compiled.
    has_nested_changes: AtomicBool,
    foreign_keys: ForeignKeys,
}

impl Guarded {
    /// Opens the database in the file `path`, and creates it if it is missing.
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        anyhow::ensure!(heap::is_installed(), "this build can't limit SQLite's memory");
        let folder = path.parent().unwrap_or(path);
        if View::of(path).is_none() {
            make_private_folder(folder)?;
            // Without OFD locks, closing the file would unlock it for the other connections.
            if !fs::metadata(path).is_ok_and(|file| file.mode() & 0o077 == 0) {
                drop(open_private(path)?);
            }
        }
        let connection = super::vfs::connect(path)?;
        connection.busy_timeout(BUSY_TIMEOUT)?;
        if size_of_database(path)? == 0 {
            // Lets the file shrink. Later, only a rebuild can switch it on.
            connection.execute_batch("PRAGMA auto_vacuum = INCREMENTAL")?;
        }
        connection
            .execute_batch(&format!("{SETTINGS}; PRAGMA journal_size_limit = {MAX_IDLE_WAL}"))?;
        Ok(Self::restrict(connection, Reserve::of(folder))?)
    }

    /// Opens an exported file, which has no checksums beside it.
    pub(super) fn open_read_only(path: &Path) -> anyhow::Result<Self> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let connection = Connection::open_with_flags(path, flags)?;
        super::functions::install(&connection)?;
        Ok(Self::restrict(connection, Reserve::of(path.parent().unwrap_or(path)))?)
    }

    /// Applies the restrictions on components to an open connection.
    pub(super) fn restrict(mut connection: Connection, reserve: Reserve) -> rusqlite::Result<Self> {
        for (setting, is_on) in [
            (DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true),
            (DbConfig::SQLITE_DBCONFIG_TRUSTED_SCHEMA, false),
            // Double quotes enclose an identifier, as in every other database.
            (DbConfig::SQLITE_DBCONFIG_DQS_DDL, false),
            (DbConfig::SQLITE_DBCONFIG_DQS_DML, false),
        ] {
            connection.set_db_config(setting, is_on)?;
        }
        connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, MAX_ROW)?;
        connection.set_limit(Limit::SQLITE_LIMIT_SQL_LENGTH, SqlStatement::MAX_TEXT as i32)?;
        connection.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
        connection.set_prepared_statement_cache_capacity(CACHED_STATEMENTS);
        let state = Arc::<AuthorizerState>::default();
        let authorizer = Arc::clone(&state);
        connection.authorizer(Some(move |asked: AuthContext<'_>| {
            authorizer.observe(&asked);
            authorizer.authorize(&asked.action)
        }))?;
        let counters = Counters::install(&connection)?;
        Ok(Self {
            connection,
            state,
            counters,
            reserve,
            turn: Cell::default(),
            limits: Cell::default(),
            syncs: None,
        })
    }

    /// Lets its commits leave their syncs to `syncs`, for which its users must then wait.
    pub(super) fn share_syncs(&mut self, syncs: Arc<SharedSyncs>) {
        self.syncs = Some(syncs);
    }

    /// Allows that for the next commit on this thread, until the result is dropped.
    pub(super) fn defer_sync(&self) -> Option<Deferral> {
        self.syncs.as_ref().map(Deferral::begin)
    }

    /// Keeps the turn to write until the connection is returned.
    pub(super) fn hold_turn(&self, turn: OwnedSemaphorePermit) {
        self.turn.set(Some(turn));
    }

    pub(super) fn take_turn(&self) -> Option<OwnedSemaphorePermit> {
        self.turn.take()
    }

    /// The connection, for statements of a component.
    pub(super) fn of_component(&self) -> &Connection {
        &self.connection
    }

    /// The connection, as the destination of a copy.
    pub(super) fn exclusive(&mut self) -> &mut Connection {
        &mut self.connection
    }

    /// The guard of its foreign keys.
    pub(super) fn foreign_keys(&self) -> &ForeignKeys {
        &self.state.foreign_keys
    }

    /// The counters of its current user.
    pub(super) fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Whether a trigger or a view may call `changes()`.
    pub(super) fn has_nested_changes(&self) -> bool {
        self.state.has_nested_changes.load(Ordering::Relaxed)
    }

    /// A handle that interrupts the running statement, from any thread.
    pub(super) fn interrupt_handle(&self) -> InterruptHandle {
        self.connection.get_interrupt_handle()
    }

    /// Runs a statement of this node's own.
    pub(super) fn run(&self, statement: &str) -> rusqlite::Result<()> {
        self.as_node(|connection| connection.execute_batch(statement))
    }

    /// The same for a frequent one, which stays compiled.
    pub(super) fn run_cached(&self, statement: &str) -> rusqlite::Result<()> {
        self.as_node(|connection| connection.prepare_cached(statement)?.execute([]).map(drop))
    }

    /// Runs a query of this node's own that returns a count.
    pub(super) fn number(&self, query: &str) -> rusqlite::Result<u64> {
        let number = self.as_node(|connection| connection.query_row(query, [], |row| row.get(0)));
        number.map(i64::unsigned_abs)
    }

    /// Does `work` without the restrictions on components.
    pub(super) fn as_node<T>(
        &self,
        work: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<T> {
        self.state.is_own.store(true, Ordering::Relaxed);
        let done = work(&self.connection);
        self.state.is_own.store(false, Ordering::Relaxed);
        done
    }

    /// The free space of the database's disk.
    pub(super) fn reserve(&self) -> &Reserve {
        &self.reserve
    }

    /// Keeps a backup from taking its snapshots during a commit.
    ///
    /// A backup does not see a view. A commit there may wait for its replica, which waits for the backup, so holding the
    /// backup up would be a deadlock.
    pub(super) fn hold_backups(&self) -> Option<StoreWrite> {
        (!self.is_view()).then(StoreWrite::begin)
    }

    /// Whether the database is the view of a replica.
    pub(super) fn is_view(&self) -> bool {
        self.connection.path().is_some_and(|path| View::of(Path::new(path)).is_some())
    }

    /// Whether a write has begun since the last call.
    pub(super) fn take_written(&self) -> bool {
        self.state.has_written.swap(false, Ordering::Relaxed)
    }

    /// Limits the database's growth to the disk space that is available for components' data. Deleting still works
    /// when none is left. Call this before each write.
    pub(super) fn leave_room(&self) -> rusqlite::Result<()> {
        self.state.has_written.store(true, Ordering::Relaxed);
        let Some(room) = self.reserve.room() else { return Ok(()) };
        Quota::note_room(room);
        let left = room.left();
        // Rounded down to its first eight bits, so that the limits rarely change.
        let left = left & !(u64::MAX.unbounded_shr(left.leading_zeros() + 8));
        let path = Path::new(self.connection.path().unwrap_or_default());
        let size = size_of_database(path).unwrap_or(0);
        // A change is temporarily stored twice: in the database and in the log.
        let pages = ((size + left / 2) / PAGE).clamp(1, u64::from(u32::MAX) - 1);
        // The log must start over before it reaches its limit.
        let longest =
            View::of(path).map_or(*CHECKPOINT_PAGES.end(), |_| LogStart::CHECKPOINT_PAGES);
        let log = (left / PAGE / 8).clamp(*CHECKPOINT_PAGES.start(), longest);
        if self.limits.get() != (pages, log) {
            self.run(&format!(
                "PRAGMA max_page_count = {pages}; PRAGMA wal_autocheckpoint = {log}"
            ))?;
            self.limits.set((pages, log));
        }
        Ok(())
    }

    /// Rolls back an open transaction, and forgets the user. Returns whether the connection can be reused.
    pub(super) fn settle(&self) -> bool {
        let is_settled = self.connection.is_autocommit() || self.run("ROLLBACK").is_ok();
        self.counters.reset(&self.connection);
        let has_deferred_keys = self.state.has_deferred_keys.swap(false, Ordering::Relaxed);
        is_settled
            && (!has_deferred_keys || self.run("PRAGMA defer_foreign_keys = OFF").is_ok())
            && !self.state.has_temporary_objects.load(Ordering::Relaxed)
            && self.foreign_keys().is_enforced()
    }
}

/// The size of a database or a view without its log, in bytes.
pub(super) fn size_of_database(path: &Path) -> std::io::Result<u64> {
    View::of(path).map_or_else(|| Ok(fs::metadata(path)?.len()), |view| view.size())
}

impl AuthorizerState {
    /// Notes state that a statement leaves on the connection.
    fn observe(&self, asked: &AuthContext<'_>) {
        if self.is_own.load(Ordering::Relaxed) {
            return;
        }
        match asked.action {
            AuthAction::Function { function_name }
                if asked.accessor.is_some() && function_name.eq_ignore_ascii_case("changes") =>
            {
                self.has_nested_changes.store(true, Ordering::Relaxed);
            }
            AuthAction::Pragma { pragma_name, pragma_value: Some(_) }
                if pragma_name.eq_ignore_ascii_case("defer_foreign_keys") =>
            {
                self.has_deferred_keys.store(true, Ordering::Relaxed);
            }
            // SQLite reports `CREATE TABLE temp.x` as an ordinary table, but every new object is inserted into its schema.
            AuthAction::Insert { .. } | AuthAction::Pragma { pragma_value: Some(_), .. }
                if asked.database_name == Some("temp") =>
            {
                self.has_temporary_objects.store(true, Ordering::Relaxed);
            }
            _ => {}
        }
    }

    /// Authorizes an action. SQLite calls this while it compiles a statement.
    fn authorize(&self, action: &AuthAction<'_>) -> Authorization {
        use AuthAction as Action;
        if self.is_own.load(Ordering::Relaxed) {
            return Authorization::Allow;
        }
        if let Some(decision) = self.foreign_keys.authorize(action) {
            return decision;
        }
        let is_allowed = match action {
            Action::Attach { .. }
            | Action::Detach { .. }
            | Action::Transaction { .. }
            | Action::Unknown { .. } => false,
            Action::Pragma { pragma_name, pragma_value } => {
                let is_named = |name: &&str| name.eq_ignore_ascii_case(pragma_name);
                HARMLESS.iter().any(is_named)
                    || pragma_value.is_none() && READABLE.iter().any(is_named)
            }
            Action::Function { function_name } => {
                !function_name.eq_ignore_ascii_case("load_extension")
            }
            Action::CreateTempIndex { .. }
            | Action::CreateTempTable { .. }
            | Action::CreateTempTrigger { .. }
            | Action::CreateTempView { .. } => {
                self.has_temporary_objects.store(true, Ordering::Relaxed);
                true
            }
            _ => true,
        };
        if is_allowed { Authorization::Allow } else { Authorization::Deny }
    }
}
