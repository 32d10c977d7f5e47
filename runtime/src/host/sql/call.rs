//! The SQL state of one call to a component, and its access to a session.

use std::sync::{Arc, Weak};

use wattle_contracts::call::CallError;
use wattle_contracts::provider::{SqlError, SqlReply, SqlRequest, SqlStatement};

use super::noted;
use super::session::{Session, SessionError};
use crate::host::inbox::InboxTransaction;
use crate::host_services::{CallContext, SqlTransaction};
use crate::state::State;

/// The SQL transactions of one call, which its durable messages may join.
#[derive(Default)]
pub(crate) struct CallTransactions {
    /// The transaction around a message handler.
    pub(crate) inbox: Option<Arc<InboxTransaction>>,
    /// The state of the SQL adapters.
    pub(crate) adapters: crate::adapters::sql::CallState,
    /// The newest is last.
    begun: Vec<Begun>,
    /// Whether the last tick did not preempt the call.
    was_spared: bool,
}

enum Begun {
    /// By the function `begin`, on the database of this name.
    Function(Arc<str>, Weak<dyn SqlTransaction>),
    /// A session on which a statement may have begun a transaction.
    Statement(Weak<Session>),
}

impl CallTransactions {
    pub(super) fn add(&mut self, call: &SqlCall, transaction: &Arc<dyn SqlTransaction>) {
        let name = Arc::clone(&call.session.name);
        self.begun.push(Begun::Function(name, Arc::downgrade(transaction)));
    }

    /// Call this before anything that is not a statement on the inbox's database: see [`InboxTransaction::leave`].
    pub(crate) fn leave_inbox(&self) -> Result<(), CallError> {
        self.inbox.as_deref().map_or(Ok(()), InboxTransaction::leave)
    }

    /// Whether the call goes on at this tick. One that has begun a transaction does at every other one.
    ///
    /// A tick has nearly always passed while it waited for the write lock. Yielding then would make all other writers wait for the
    /// tasks of its thread.
    pub(crate) fn spares_tick(&mut self) -> bool {
        let is_open = |begun: &Begun| match begun {
            Begun::Function(_, open) => open.strong_count() > 0,
            Begun::Statement(session) => {
                session.upgrade().is_some_and(|session| session.transaction().is_some())
            }
        };
        self.was_spared = !self.was_spared && self.begun.iter().any(is_open);
        self.was_spared
    }

    /// Rolls back the transactions that statements have begun. A reused instance may keep their connections.
    pub(crate) fn end_sessions(&mut self) {
        self.inbox = None;
        for begun in self.begun.drain(..) {
            if let Begun::Statement(session) = begun
                && let Some(session) = session.upgrade()
            {
                session.abandon();
            }
        }
    }

    fn make_newest(&mut self, session: &Arc<Session>) {
        let session = Arc::downgrade(session);
        self.begun.retain(|begun| match begun {
            Begun::Function(_, open) => open.strong_count() > 0,
            Begun::Statement(other) => other.strong_count() > 0 && !other.ptr_eq(&session),
        });
        self.begun.push(Begun::Statement(session));
    }
}

impl State {
    /// Opens the database `name` of the component's link.
    pub(crate) fn open_session(&mut self, name: &str) -> Result<Arc<Session>, SqlError> {
        self.count_host_call();
        let actor = self.actor();
        let opened =
            SqlRequest::check_name(name).and_then(|()| actor.host_services.sql(&actor.id, name));
        let database = opened.inspect_err(|error| self.context().note_sql(error))?;
        Ok(Arc::new(Session::new(self.gate().guard(database), name)))
    }

    /// Counts an outbound call on `session`.
    pub(crate) fn sql_call(&mut self, session: Arc<Session>) -> Result<SqlCall, CallError> {
        let inbox = self.transactions().inbox.clone();
        let inbox = inbox.filter(|inbox| *inbox.database == *session.name);
        let outbound =
            if inbox.is_some() { self.outbound_in_transaction() } else { self.outbound() }?;
        if session.transaction().is_none() {
            self.transactions().make_newest(&session);
        }
        Ok(SqlCall { context: outbound.for_databases(), session, inbox })
    }

    /// The open transactions of this call, each with the name of its database, the newest last.
    pub(in crate::host) fn open_transactions(&mut self) -> Vec<(String, Arc<dyn SqlTransaction>)> {
        let all = self.transactions();
        let inbox = all.inbox.clone();
        let inbox = inbox.map(|inbox| (inbox.database.clone(), inbox as Arc<dyn SqlTransaction>));
        let begun = all.begun.iter().filter_map(|begun| match begun {
            Begun::Function(name, open) => Some((name.to_string(), open.upgrade()?)),
            Begun::Statement(session) => {
                let session = session.upgrade()?;
                Some((session.name.to_string(), session.transaction()?))
            }
        });
        inbox.into_iter().chain(begun).collect()
    }
}

/// One use of a session. It does not borrow the instance, so an `async` import can hold it.
pub(crate) struct SqlCall {
    context: CallContext,
    session: Arc<Session>,
    inbox: Option<Arc<InboxTransaction>>,
}

impl SqlCall {
    /// Runs any statement of the component, including those that begin or end a transaction.
    pub(crate) async fn run(&self, statement: SqlStatement) -> Result<SqlReply, SqlError> {
        self.session.run(self, statement).await
    }

    /// Whether a statement has begun a transaction that is still open.
    pub(crate) fn has_begun(&self) -> bool {
        self.session.transaction().is_some()
    }

    /// The transaction in which the session's statements run.
    pub(crate) fn transaction(&self) -> Option<Arc<dyn SqlTransaction>> {
        self.session.transaction().or_else(|| Some(self.inbox.clone()? as Arc<dyn SqlTransaction>))
    }

    /// Begins a transaction that belongs to the caller. In a handler with an inbox, it is a savepoint.
    pub(crate) async fn begin(&self) -> Result<Arc<dyn SqlTransaction>, SqlError> {
        if self.has_begun() {
            return Err(SessionError::Nested.into());
        }
        let begun = match self.inbox.clone() {
            Some(inbox) => inbox.begin(&self.context).await,
            None => self.session.database.begin(&self.context).await,
        };
        begun.inspect_err(|error| self.context.note_sql(error))
    }

    pub(crate) async fn run_in(
        &self,
        transaction: &dyn SqlTransaction,
        statement: SqlStatement,
    ) -> Result<SqlReply, SqlError> {
        noted(&self.context, transaction.run(&self.context, statement).await)
    }

    pub(crate) async fn end(
        &self,
        transaction: &dyn SqlTransaction,
        commit: bool,
    ) -> Result<(), SqlError> {
        transaction
            .end(&self.context, commit)
            .await
            .inspect_err(|error| self.context.note_sql(error))
    }

    /// Sends a statement to the database as it is.
    pub(super) async fn forward(&self, statement: SqlStatement) -> Result<SqlReply, SqlError> {
        match self.transaction() {
            Some(open) => self.run_in(&*open, statement).await,
            None => noted(&self.context, self.session.database.run(&self.context, statement).await),
        }
    }
}
