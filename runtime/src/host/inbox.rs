//! The transaction around a message handler, which records the message in the subscriber's inbox.
//!
//! All of the handler's statements on that database run in it, and the handler's own transactions are savepoints.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use futures::future::BoxFuture;
use wattle_contracts::message::{InboxEntry, InboxVerdict};
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement, SqlValue};

use crate::host_services::{CallContext, SqlDatabase, SqlTransaction};

const SAVE: &str = "SAVEPOINT wattle_handler";
const UNDO: &str = "ROLLBACK TO SAVEPOINT wattle_handler";
const RELEASE: &str = "RELEASE SAVEPOINT wattle_handler";

/// The open transaction of one message.
pub(crate) struct InboxTransaction {
    /// The name under which the handler opens the database.
    pub(crate) database: String,
    outer: Arc<dyn SqlTransaction>,
    /// The handler's transaction while its savepoint exists. If it was dropped, the savepoint has yet to be undone.
    nested: Mutex<Option<Weak<Savepoint>>>,
}

/// A transaction that the handler has begun.
struct Savepoint(Arc<InboxTransaction>);

impl InboxTransaction {
    /// Begins the transaction, in the database that the handler opens as `name`.
    pub(crate) async fn open(
        database: &dyn SqlDatabase,
        name: &str,
        context: &CallContext,
    ) -> Result<Arc<Self>, SqlError> {
        let outer = database.begin(context).await?;
        let inbox = Self { database: name.into(), outer, nested: Mutex::default() };
        if inbox.value(context, InboxEntry::is_installed()).await?.is_none() {
            inbox.run_all(context, InboxEntry::install()).await?;
        }
        Ok(Arc::new(inbox))
    }

    /// Looks up a message, and records it unless it is known or the inbox is behind.
    pub(crate) async fn claim(
        &self,
        context: &CallContext,
        entry: &InboxEntry,
    ) -> Result<InboxVerdict, SqlError> {
        let Some(SqlValue::Text(digits)) = self.value(context, entry.look_up()).await? else {
            let why = "`wattle_inbox_position` is not the table that Wattle creates: rename it";
            return Err(SqlError::new(SqlErrorKind::Other, why));
        };
        let verdict = entry.verdict(&digits);
        self.run_all(context, entry.record(&verdict)).await?;
        Ok(verdict)
    }

    async fn run_all(
        &self,
        context: &CallContext,
        statements: impl IntoIterator<Item = SqlStatement>,
    ) -> Result<(), SqlError> {
        for statement in statements {
            self.value(context, statement).await?;
        }
        Ok(())
    }

    /// Runs a statement, and returns the first value of its result.
    async fn value(
        &self,
        context: &CallContext,
        statement: SqlStatement,
    ) -> Result<Option<SqlValue>, SqlError> {
        match self.outer.run(context, statement).await? {
            SqlReply::Rows(found) => Ok(found.rows.into_iter().flatten().next()),
            SqlReply::Failed(error) => Err(error),
            _ => Ok(None),
        }
    }

    /// Begins a transaction of the handler.
    pub(crate) async fn begin(
        self: Arc<Self>,
        context: &CallContext,
    ) -> Result<Arc<dyn SqlTransaction>, SqlError> {
        self.undo_dropped(context).await?;
        if self.nested().is_some() {
            let why = "the handler has a transaction open on this database: end that one first";
            return Err(SqlError::new(SqlErrorKind::Refused, why));
        }
        self.outer.run(context, SqlStatement::change(SAVE, Vec::new())).await?;
        let savepoint = Arc::new(Savepoint(Arc::clone(&self)));
        *self.nested() = Some(Arc::downgrade(&savepoint));
        Ok(savepoint)
    }

    fn nested(&self) -> MutexGuard<'_, Option<Weak<Savepoint>>> {
        self.nested.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn undo_dropped(&self, context: &CallContext) -> Result<(), SqlError> {
        let is_dropped = self.nested().as_ref().is_some_and(|nested| nested.strong_count() == 0);
        if is_dropped { self.end_savepoint(context, false).await } else { Ok(()) }
    }

    /// The savepoint stays listed after a failure, so that it can't be committed by accident.
    async fn end_savepoint(&self, context: &CallContext, keep: bool) -> Result<(), SqlError> {
        if !keep {
            self.outer.run(context, SqlStatement::change(UNDO, Vec::new())).await?;
        }
        self.outer.run(context, SqlStatement::change(RELEASE, Vec::new())).await?;
        *self.nested() = None;
        Ok(())
    }
}

impl SqlTransaction for InboxTransaction {
    fn run<'a>(
        &'a self,
        context: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            self.undo_dropped(context).await?;
            self.outer.run(context, statement).await
        })
    }

    fn end<'a>(
        &'a self,
        context: &'a CallContext,
        commit: bool,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let is_nested = self.nested().is_some();
            if commit && is_nested {
                self.end_savepoint(context, false).await?;
            }
            self.outer.end(context, commit).await
        })
    }
}

impl SqlTransaction for Savepoint {
    fn run<'a>(
        &'a self,
        context: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        self.0.outer.run(context, statement)
    }

    fn end<'a>(
        &'a self,
        context: &'a CallContext,
        commit: bool,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            match self.0.end_savepoint(context, commit).await {
                Err(error) if !commit && error.kind == SqlErrorKind::RolledBack => Ok(()),
                ended => ended,
            }
        })
    }
}
