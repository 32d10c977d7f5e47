//! The transaction around a message handler, which records the message in the subscriber's inbox.
//!
//! All of the handler's statements on that database run in it, and the handler's own transactions are savepoints.
//! A *follower* is a message that joins the transaction of the messages before it, in a savepoint of its own.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use futures::future::BoxFuture;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::message::{InboxEntry, InboxVerdict};
use wattle_contracts::provider::{
    SqlError, SqlErrorKind, SqlReply, SqlSessionCounters, SqlStatement, SqlValue,
};

use crate::host_services::{CallContext, PendingCommits, SqlDatabase, SqlTransaction};

const SAVE: &str = "SAVEPOINT wattle_handler";
const UNDO: &str = "ROLLBACK TO SAVEPOINT wattle_handler";
const RELEASE: &str = "RELEASE SAVEPOINT wattle_handler";

const SAVE_FOLLOWER: &str = SqlSessionCounters::NEXT_HANDLER;
const UNDO_FOLLOWER: &str = "ROLLBACK TO SAVEPOINT wattle_message";
const RELEASE_FOLLOWER: &str = "RELEASE SAVEPOINT wattle_message";

/// One message's part of an open transaction.
pub(crate) struct InboxTransaction {
    /// The name under which the handler opens the database.
    pub(crate) database: String,
    outer: Arc<dyn SqlTransaction>,
    /// The earlier commits that the transaction has run ahead of.
    pub(crate) pending: Option<PendingCommits>,
    /// The handler's transaction while its savepoint exists. If it was dropped, the savepoint has yet to be undone.
    nested: Mutex<Option<Weak<Savepoint>>>,
    is_follower: bool,
    usage: Mutex<Usage>,
}

/// What a handler has done that concerns the other messages of its transaction.
#[derive(Default)]
struct Usage {
    /// It has used, or tried to use, something outside the database.
    has_left: bool,
    /// It may have left a setting or a temporary table on the connection.
    has_changed_connection: bool,
    /// Number of its statements without a response. They may still run.
    in_doubt: usize,
    /// It has returned. A reused instance may still hold its transaction.
    is_over: bool,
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
        let pending = outer.run_ahead();
        let inbox = Self::new(name.into(), outer, pending, false);
        if inbox.value(context, InboxEntry::is_installed()).await?.is_none() {
            inbox.run_all(context, InboxEntry::install()).await?;
        }
        Ok(Arc::new(inbox))
    }

    /// Begins the part of the next message, after [`Self::finish`].
    pub(crate) async fn follow(&self, context: &CallContext) -> Result<Arc<Self>, SqlError> {
        let next =
            Self::new(self.database.clone(), Arc::clone(&self.outer), self.pending.clone(), true);
        next.control(context, SAVE_FOLLOWER).await?;
        Ok(Arc::new(next))
    }

    fn new(
        database: String,
        outer: Arc<dyn SqlTransaction>,
        pending: Option<PendingCommits>,
        is_follower: bool,
    ) -> Self {
        Self {
            database,
            outer,
            pending,
            nested: Mutex::default(),
            is_follower,
            usage: Mutex::default(),
        }
    }

    /// Ends this message's part, and leaves the transaction open. Unless `keep` is set, a follower's changes are undone.
    /// After an error, the transaction must be rolled back.
    pub(crate) async fn finish(&self, context: &CallContext, keep: bool) -> Result<(), SqlError> {
        let is_nested = self.nested().is_some();
        if keep && is_nested {
            self.end_savepoint(context, false).await?;
        }

        if self.is_follower {
            // Such a statement could arrive after the rollback, and commit with the earlier messages.
            if self.usage().in_doubt > 0 {
                let why = "a statement of the handler has got no response";
                return Err(SqlError::new(SqlErrorKind::RolledBack, why));
            }
            if !keep {
                self.control(context, UNDO_FOLLOWER).await?;
            }
            self.control(context, RELEASE_FOLLOWER).await?;
        }
        self.usage().is_over = true;
        Ok(())
    }

    /// Records that the handler is about to use something outside the database. A follower may not.
    pub(crate) fn leave(&self) -> Result<(), CallError> {
        self.usage().has_left = true;
        self.check_stopped()
    }

    /// Fails if the handler is a follower that has tried to leave. Its result then does not count.
    pub(crate) fn check_stopped(&self) -> Result<(), CallError> {
        if self.is_follower && self.usage().has_left {
            let why = "the handler runs again when the earlier messages have committed";
            return Err(CallError::new(ErrorKind::Trapped, why));
        }
        Ok(())
    }

    /// Whether `transaction` is the one that the handler has begun in this one.
    pub(crate) fn has_savepoint(&self, transaction: &dyn SqlTransaction) -> bool {
        self.nested().as_ref().is_some_and(|nested| std::ptr::addr_eq(nested.as_ptr(), transaction))
    }

    /// Whether another message may follow this one.
    pub(crate) fn may_be_followed(&self) -> bool {
        let usage = self.usage();
        !usage.has_left && !usage.has_changed_connection && usage.in_doubt == 0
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
        match self.send(context, statement).await? {
            SqlReply::Rows(found) => Ok(found.rows.into_iter().flatten().next()),
            SqlReply::Failed(error) => Err(error),
            _ => Ok(None),
        }
    }

    async fn control(&self, context: &CallContext, text: &str) -> Result<(), SqlError> {
        self.value(context, SqlStatement::change(text, Vec::new())).await.map(drop)
    }

    /// Runs a statement, and tracks its usage.
    async fn send(
        &self,
        context: &CallContext,
        statement: SqlStatement,
    ) -> Result<SqlReply, SqlError> {
        {
            let mut usage = self.usage();
            if usage.is_over {
                let why = "the transaction has ended with its message: begin another one";
                return Err(SqlError::new(SqlErrorKind::RolledBack, why));
            }
            usage.has_changed_connection |= may_change_connection(&statement.text);
            usage.in_doubt += 1;
        }

        let reply = self.outer.run(context, statement).await;
        if !reply.as_ref().is_err_and(|error| error.kind == SqlErrorKind::Unavailable) {
            self.usage().in_doubt -= 1;
        }
        reply
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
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
        self.control(context, SAVE).await?;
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
            self.control(context, UNDO).await?;
        }
        self.control(context, RELEASE).await?;
        *self.nested() = None;
        Ok(())
    }
}

/// Whether a statement may be a pragma, or create a temporary object. A false alarm only costs a commit.
fn may_change_connection(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let has = |word: &str| {
        let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        // The search is much faster than the split, and nearly always settles it.
        text.contains(word) && words.any(|found| found == word)
    };
    has("pragma") || (has("create") && (has("temp") || has("temporary")))
}

impl SqlTransaction for InboxTransaction {
    fn run<'a>(
        &'a self,
        context: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            self.undo_dropped(context).await?;
            self.send(context, statement).await
        })
    }

    fn end<'a>(
        &'a self,
        context: &'a CallContext,
        commit: bool,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        self.outer.end(context, commit)
    }
}

impl SqlTransaction for Savepoint {
    fn run<'a>(
        &'a self,
        context: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(self.0.send(context, statement))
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
