//! The databases on the leader: those of the embedded backend, on views, with each reply held back until it is safe.
//!
//! A connection, and with it SQLite's write lock, is returned before the wait, so that commits share a round of the log. A
//! transaction keeps the lock, so it leaves the wait for earlier commits to its caller if that can [hold its outputs back](Transaction::run_ahead).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::{BoxFuture, Shared};
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement};
use wattle_contracts::wire::reasons::Reason;
use wattle_node_storage::state::GatePass;
use wattle_runtime::PendingCommits;

use super::lead::{Lead, not_leading};
use crate::error::BackendError;
use crate::replication::{Deposed, Pending};
use crate::sql::sqlite::SqliteDatabases;
use crate::sql::{Databases, DatabasesSnapshot, FileImport, RowCounts, Transaction};

pub(super) struct LeaderDatabases {
    local: SqliteDatabases,
    lead: Arc<Lead>,
}

struct LeaderTransaction {
    local: Box<dyn Transaction>,
    lead: Arc<Lead>,
    /// Covers all that the transaction reads, since it holds the write lock from its beginning.
    snapshot: Shared<Pending>,
    /// Its caller waits for the snapshot, so its statements don't.
    is_ahead: bool,
    _pass: GatePass,
}

/// An operator's queries on a snapshot that a majority has.
struct LeaderRead {
    local: Box<dyn Transaction>,
    lead: Arc<Lead>,
}

impl LeaderDatabases {
    pub(super) fn new(folder: &Path, lead: Arc<Lead>) -> Self {
        let (files, gate) = (folder.to_owned(), Arc::clone(lead.tenure.gate()));
        let local = SqliteDatabases {
            files,
            gate,
            open: Default::default(),
            lead: Some(Arc::clone(&lead)),
        };
        Self { local, lead }
    }

    /// Runs `work`, which is a transaction of its own, and holds its outcome back until that is safe.
    async fn alone<T>(&self, work: BoxFuture<'_, Result<T, SqlError>>) -> Result<T, SqlError> {
        let (_pass, mark) = (self.hold()?, self.lead.mark());
        let outcome = tokio::select! {
            outcome = work => outcome,
            () = self.lead.tenure.ended() => return Err(in_doubt(Deposed)),
        };
        self.lead.barrier(mark).await.map_err(in_doubt)?;
        outcome
    }

    fn hold(&self) -> Result<GatePass, SqlError> {
        let tenure = &self.lead.tenure;
        tenure.hold().ok().filter(|_| !tenure.is_over()).ok_or_else(not_leading)
    }
}

impl Databases for LeaderDatabases {
    fn run<'a>(
        &'a self,
        database: &'a str,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(self.alone(self.local.run(database, statement)))
    }

    fn begin<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Transaction>, SqlError>> {
        Box::pin(async move {
            let (_pass, mark) = (self.hold()?, self.lead.mark());
            let local = tokio::select! {
                local = self.local.begin(database) => local?,
                () = self.lead.tenure.ended() => return Err(not_leading()),
            };
            let (lead, snapshot) = (Arc::clone(&self.lead), self.lead.barrier(mark));
            Ok(Box::new(LeaderTransaction { local, lead, snapshot, is_ahead: false, _pass })
                as Box<dyn Transaction>)
        })
    }

    fn begin_read<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Option<Box<dyn Transaction>>, SqlError>> {
        Box::pin(async move {
            let mark = self.lead.mark();
            let local = tokio::select! {
                biased;
                () = self.lead.tenure.ended() => return Err(not_leading()),
                local = self.local.begin_read(database) => local?,
            };

            // The snapshot may have commits that no majority has yet.
            self.lead.barrier(mark).await.map_err(|_| not_leading())?;
            let lead = Arc::clone(&self.lead);
            Ok(local.map(|local| Box::new(LeaderRead { local, lead }) as Box<dyn Transaction>))
        })
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<DatabasesSnapshot, SqlError>> {
        Box::pin(async move {
            // A commit is acknowledged before it is applied, and the snapshot has only what is applied.
            self.lead.until_applied().await?;
            let snapshot = self.local.snapshot().await;
            self.lead.tenure.confirm().await.map_err(|_| not_leading())?;
            snapshot
        })
    }

    /// Asks no other replica, so that an idle store stays asleep.
    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move {
            let _pass = self.hold()?;
            self.local.check().await
        })
    }

    fn import<'a>(
        &'a self,
        database: &'a str,
        from: PathBuf,
        provider: &'a ComponentId,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(self.alone(self.local.import(database, from, provider)))
    }

    fn import_file<'a>(
        &'a self,
        database: &'a str,
        import: FileImport,
    ) -> BoxFuture<'a, Result<RowCounts, SqlError>> {
        Box::pin(self.alone(self.local.import_file(database, import)))
    }

    fn hold_writers<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Send>, SqlError>> {
        Box::pin(async move {
            let pass = self.hold()?;
            Ok(Box::new((self.local.hold_writers(database).await?, pass)) as Box<dyn Send>)
        })
    }

    fn dismiss_writers(&self, database: &str) {
        self.local.dismiss_writers(database);
    }

    fn names(&self) -> Option<Vec<String>> {
        self.local.names()
    }
}

impl LeaderTransaction {
    /// The snapshot, if a statement must wait for it.
    fn awaited(&self) -> Option<Shared<Pending>> {
        (!self.is_ahead).then(|| self.snapshot.clone())
    }
}

/// Runs a statement of a transaction, and holds its outcome back until the transaction's `snapshot` is safe.
async fn while_leading<T>(
    lead: &Lead,
    snapshot: Option<Shared<Pending>>,
    statement: BoxFuture<'_, Result<T, SqlError>>,
) -> Result<T, SqlError> {
    let outcome = tokio::select! {
        outcome = statement => outcome,
        () = lead.tenure.ended() => return Err(rolled_back()),
    };
    if let Some(snapshot) = snapshot {
        snapshot.await.map_err(|_| rolled_back())?;
    }
    if lead.tenure.is_over() { Err(rolled_back()) } else { outcome }
}

impl Transaction for LeaderTransaction {
    fn run_ahead(&mut self) -> Option<PendingCommits> {
        // Without a commit to share, a failover had better roll the transaction back than stop its caller.
        if !self.lead.has_pending_proposal() {
            return None;
        }
        self.is_ahead = true;
        let snapshot = self.snapshot.clone();
        Some(PendingCommits::new(async { snapshot.await.map_err(in_doubt) }))
    }

    fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        Box::pin(while_leading(&self.lead, self.awaited(), self.local.run(statement)))
    }

    fn try_run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        Box::pin(while_leading(&self.lead, self.awaited(), self.local.try_run(statement)))
    }

    fn fingerprint(&mut self) -> BoxFuture<'_, Result<Option<Digest>, SqlError>> {
        Box::pin(while_leading(&self.lead, None, self.local.fingerprint()))
    }

    fn end(self: Box<Self>, commit: bool) -> BoxFuture<'static, Result<(), SqlError>> {
        Box::pin(async move {
            let Self { local, lead, snapshot, _pass, .. } = *self;
            if lead.tenure.is_over() {
                return if commit { Err(rolled_back()) } else { Ok(()) };
            }
            let mark = lead.mark();
            let outcome = local.end(commit).await;
            if commit {
                lead.proposal_since(mark).unwrap_or(snapshot).await.map_err(in_doubt)?;
            }
            outcome
        })
    }
}

impl Transaction for LeaderRead {
    fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            // The end of the tenure closes the view. The next leader can run the queries again.
            tokio::select! {
                biased;
                () = self.lead.tenure.ended() => Err(not_leading()),
                outcome = self.local.run(statement) => outcome,
            }
        })
    }

    fn end(self: Box<Self>, commit: bool) -> BoxFuture<'static, Result<(), SqlError>> {
        self.local.end(commit)
    }
}

fn in_doubt(deposed: Deposed) -> SqlError {
    SqlError::new(SqlErrorKind::Unavailable, deposed.to_string())
}

fn rolled_back() -> SqlError {
    SqlError::new(SqlErrorKind::RolledBack, Reason::LeaderChanged.to_string())
}
