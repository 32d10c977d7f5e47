//! A transaction that outlives a failed statement, so that a component can roll back to a savepoint.

use std::sync::{Arc, Mutex, PoisonError};

use futures::future::BoxFuture;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement};

use super::session::SessionError;
use crate::host_services::{CallContext, SqlTransaction};

/// Empty once it is rolled back, and while a statement runs, so that cancelling the statement rolls it back.
pub(super) struct Recoverable(Mutex<Option<Arc<dyn SqlTransaction>>>);

impl Recoverable {
    pub(super) fn new(transaction: Arc<dyn SqlTransaction>) -> Self {
        Self(Mutex::new(Some(transaction)))
    }

    fn replace(&self, with: Option<Arc<dyn SqlTransaction>>) -> Option<Arc<dyn SqlTransaction>> {
        std::mem::replace(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner), with)
    }
}

impl SqlTransaction for Recoverable {
    fn run<'a>(
        &'a self,
        context: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            let transaction = self.replace(None).ok_or(SessionError::RolledBack)?;
            let reply = match transaction.run(context, statement.recoverable()).await {
                Ok(SqlReply::Failed(error)) => Err(error),
                reply => reply,
            };
            // A statement with an unknown effect must not be committed.
            if !reply.as_ref().is_err_and(|error| error.kind == SqlErrorKind::Unavailable) {
                self.replace(Some(transaction));
            }
            reply
        })
    }

    fn end<'a>(
        &'a self,
        context: &'a CallContext,
        commit: bool,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            match self.replace(None) {
                Some(transaction) => transaction.end(context, commit).await,
                None if commit => Err(SessionError::RolledBack.into()),
                None => Ok(()),
            }
        })
    }
}
