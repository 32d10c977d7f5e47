//! The embedded `wattle:sql` backend: SQLite, with a folder for each database in the provider's folder.

mod applied;
mod check;
mod checksums;
pub(super) mod compare;
mod compiled;
mod connection;
mod copy;
mod counters;
mod foreign_keys;
mod functions;
mod handoff;
mod locks;
mod log;
mod math;
mod memory;
mod pool;
mod quota;
mod read_only;
mod reading;
mod reclaim;
mod replica;
mod shared_syncs;
mod statement;
mod sync_mark;
mod transfer;
mod vfs;
mod write_line;

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlRequest, SqlStatement};
use wattle_node_storage::state::StoreGate;
use wattle_runtime::PendingCommits;

pub(super) use self::applied::{AppliedDatabases, applied_files};
pub(super) use self::check::{check, count_rows, count_undelivered, is_database, repair};
use self::connection::Guarded;
pub use self::copy::open as open_file;
pub(super) use self::copy::{SqlSnapshot, check_sql_copy, checkpoint};
pub use self::memory::{MemoryDatabases, SqlEnvironment};
use self::pool::{InUse, Pool};
pub(super) use self::read_only::ReadOnlyFile;
use self::reading::ReadTransaction;
use self::replica::Lead;
pub(super) use self::replica::SqliteReplica;
pub use self::transfer::{drop_outbox, record_migrations, recorded_migrations};
pub(super) use self::transfer::{has_unnamed_messages, mark_source};
use crate::error::BackendError;
use crate::sql::files::{CHECKSUMS, FILE};
use crate::sql::{Databases, DatabasesSnapshot, FileImport, RowCounts, Transaction, snapshot};

/// Maximum number of databases of a provider. A component creates one by opening it.
const MAX_DATABASES: usize = 100;

fn too_many_databases() -> SqlError {
    let why = format!("the provider has {MAX_DATABASES} databases already: use one of them");
    SqlError::new(SqlErrorKind::TooLarge, why)
}

/// The databases of one provider.
pub(super) struct SqliteDatabases {
    files: PathBuf,
    gate: Arc<StoreGate>,
    /// The databases that were used since the node started, by name.
    open: Mutex<HashMap<String, Arc<Pool>>>,
    /// The tenure, if these are the databases of a replica.
    lead: Option<Arc<Lead>>,
}

impl SqliteDatabases {
    pub(super) fn new(files: &Path) -> Self {
        Self {
            files: files.to_owned(),
            gate: StoreGate::of(files),
            open: Mutex::default(),
            lead: None,
        }
    }

    fn pool(&self, database: &str) -> Result<Arc<Pool>, SqlError> {
        let mut open = self.open.lock();
        if let Some(pool) = open.get(database).filter(|pool| !pool.is_closed()) {
            return Ok(Arc::clone(pool));
        }
        // The name becomes part of a path, so guard against path traversal.
        SqlRequest::check_name(database)?;
        let folder = self.files.join(database);
        let is_database =
            |entry: &fs::DirEntry| !entry.file_name().as_encoded_bytes().starts_with(b".");
        let count = |all: fs::ReadDir| all.flatten().filter(is_database).count();
        if !folder.exists()
            && fs::read_dir(&self.files).is_ok_and(|all| count(all) >= MAX_DATABASES)
        {
            return Err(too_many_databases());
        }
        let view = self.lead.as_ref().map(|lead| lead.view(database)).transpose()?;
        let path = view.as_ref().map_or_else(|| folder.join(FILE), |view| view.path().to_owned());
        let pool = Pool::new(path, view, Arc::clone(&self.gate));
        open.insert(database.to_owned(), Arc::clone(&pool));
        Ok(pool)
    }
}

impl Databases for SqliteDatabases {
    fn run<'a>(
        &'a self,
        database: &'a str,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            let access = self.pool(database)?.enter()?;
            let request = access.clone();
            // Only a compiled statement shows whether it writes.
            let attempt = move |connection: &mut Guarded| {
                let prepared = statement::prepare(connection, &statement)?;
                if !prepared.readonly() {
                    let Some(turn) = request.try_turn() else { return Ok(Err(statement)) };
                    connection.hold_turn(turn);
                }
                statement::run_prepared_alone(connection, prepared, &statement).map(Ok)
            };
            let statement = match access.reader().await?.finish_unsynced(attempt).await {
                Ok(Err(statement)) => statement,
                Ok(Ok(reply)) => return access.until_durable().await.map(|()| reply),
                Err(error) => return access.until_durable().await.and(Err(error)),
            };
            let run = move |connection: &_| statement::run_alone(connection, &statement);
            access.writer().await?.finish(run).await
        })
    }

    fn begin<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Transaction>, SqlError>> {
        Box::pin(async move {
            let connection = self.pool(database)?.enter()?.writer().await?;
            let ((), connection) = connection.work(statement::begin).await?;
            Ok(Box::new(SqliteTransaction::new(connection)) as Box<dyn Transaction>)
        })
    }

    fn begin_read<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Option<Box<dyn Transaction>>, SqlError>> {
        Box::pin(async move {
            let transaction = ReadTransaction::begin(self.pool(database)?).await?;
            Ok(Some(Box::new(transaction) as Box<dyn Transaction>))
        })
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<DatabasesSnapshot, SqlError>> {
        Box::pin(async move {
            // A store that has moved must not pass for an empty one.
            let pass = self.gate.pass();
            let _pass =
                pass.map_err(|why| SqlError::new(SqlErrorKind::Unavailable, why.to_string()))?;

            let folder = self.files.clone();
            let taken = spawn_blocking(move || DatabasesSnapshot::take(&folder)).await;
            let taken = taken.unwrap_or_else(|error| Err(error.into()));
            taken.map_err(|error| SqlError::new(SqlErrorKind::Other, format!("{error:#}")))
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move {
            Ok(self.pool(SqlRequest::DEFAULT)?.take().await?.finish(|_| Ok(())).await?)
        })
    }

    fn import<'a>(
        &'a self,
        database: &'a str,
        from: PathBuf,
        provider: &'a ComponentId,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let (connection, provider) = (self.pool(database)?.take().await?, provider.to_string());
            connection
                .finish_mut(move |connection| transfer::import(connection, &from, &provider))
                .await
        })
    }

    fn import_file<'a>(
        &'a self,
        database: &'a str,
        import: FileImport,
    ) -> BoxFuture<'a, Result<RowCounts, SqlError>> {
        Box::pin(async move {
            let access = self.pool(database)?.enter()?;
            // Apps keep writing while the file is checked.
            let file = import.file.clone();
            let provider = import.provider.to_string();
            let source = access
                .reader()
                .await?
                .finish(move |_| transfer::open_source(&file, &provider))
                .await?;

            let work =
                move |connection: &mut Guarded| transfer::import_file(connection, &source, &import);
            access.writer().await?.finish_mut(work).await
        })
    }

    fn hold_writers<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Send>, SqlError>> {
        Box::pin(async move {
            let turn = self.pool(database)?.enter()?.writer().await?;
            Ok(Box::new(turn) as Box<dyn Send>)
        })
    }

    fn dismiss_writers(&self, database: &str) {
        if let Ok(pool) = self.pool(database) {
            pool.dismiss_writers();
        }
    }

    fn names(&self) -> Option<Vec<String>> {
        snapshot::names_in(&self.files).ok()
    }
}

/// A transaction on a connection of its own.
struct SqliteTransaction {
    /// `None` after an error.
    connection: Option<InUse>,
    /// The earlier commits that it sees, until somebody waits for them.
    seen: Option<PendingCommits>,
}

impl SqliteTransaction {
    /// The transaction whose snapshot is already fixed on `connection`.
    fn new(connection: InUse) -> Self {
        Self { seen: connection.pending_commits(), connection: Some(connection) }
    }

    fn take(&mut self) -> Result<InUse, SqlError> {
        let over = || SqlError::new(SqlErrorKind::RolledBack, "the transaction is over");
        self.connection.take().ok_or_else(over)
    }

    async fn work<T: Send + 'static>(
        &mut self,
        run: impl FnOnce(&Guarded) -> Result<T, SqlError> + Send + 'static,
    ) -> Result<T, SqlError> {
        let connection = self.take()?;
        if let Some(seen) = self.seen.take() {
            seen.durable().await?;
        }
        let (reply, connection) = connection.work(run).await?;
        self.connection = Some(connection);
        Ok(reply)
    }
}

impl Transaction for SqliteTransaction {
    fn run_ahead(&mut self) -> Option<PendingCommits> {
        self.seen.take()
    }

    fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        Box::pin(self.work(move |connection| statement::run(connection, &statement)))
    }

    fn try_run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        Box::pin(self.work(move |connection| statement::try_run(connection, &statement)))
    }

    fn fingerprint(&mut self) -> BoxFuture<'_, Result<Option<Digest>, SqlError>> {
        Box::pin(async move {
            let read = |connection: &Guarded| {
                // A savepoint makes full-text indexes write what they have buffered.
                connection
                    .run("SAVEPOINT wattle_flush; RELEASE wattle_flush")
                    // An unreadable row must not fail a migration. No data has this fingerprint.
                    .map(|()| {
                        connection
                            .as_node(compare::fingerprint)
                            .unwrap_or_else(|_| Digest::of(b"unreadable"))
                    })
                    .map_err(statement::explain)
            };
            self.work(read).await.map(Some)
        })
    }

    fn end(mut self: Box<Self>, commit: bool) -> BoxFuture<'static, Result<(), SqlError>> {
        Box::pin(async move {
            let end = move |connection: &_| statement::end(connection, commit);
            self.take()?.finish(end).await
        })
    }
}

/// Rolls back on a blocking thread, since that may take a moment.
impl Drop for SqliteTransaction {
    fn drop(&mut self) {
        if let (Some(connection), Ok(runtime)) = (self.connection.take(), Handle::try_current()) {
            runtime.spawn_blocking(move || drop(connection));
        }
    }
}

#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod rebuild_tests;
#[cfg(test)]
mod tests;
