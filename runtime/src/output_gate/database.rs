//! A database whose transactions close the gate, and whose statements wait for it.

use std::sync::Arc;

use futures::future::BoxFuture;
use wattle_contracts::provider::{SqlError, SqlReply, SqlStatement};

use super::{GateWait, OutputGate};
use crate::host_services::{CallContext, PendingCommits, SqlDatabase, SqlTransaction};

struct GatedDatabase {
    inner: Arc<dyn SqlDatabase>,
    gate: Arc<OutputGate>,
}

struct GatedTransaction {
    inner: Arc<dyn SqlTransaction>,
    gate: Arc<OutputGate>,
    /// The commits that it has run ahead of.
    own: Option<PendingCommits>,
}

impl OutputGate {
    /// Puts `database` behind the gate. An instance must not get one in any other way.
    pub(crate) fn guard(self: &Arc<Self>, database: Arc<dyn SqlDatabase>) -> Arc<dyn SqlDatabase> {
        Arc::new(GatedDatabase { inner: database, gate: Arc::clone(self) })
    }
}

impl SqlDatabase for GatedDatabase {
    fn run<'a>(
        &'a self,
        context: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        after(self.gate.wait(), || self.inner.run(context, statement))
    }

    fn begin<'a>(
        &'a self,
        context: &'a CallContext,
    ) -> BoxFuture<'a, Result<Arc<dyn SqlTransaction>, SqlError>> {
        Box::pin(async move {
            self.gate.wait().pass_to_database().await?;
            let inner = self.inner.begin(context).await?;
            let own = self.gate.close_for(|| inner.run_ahead());
            let gate = Arc::clone(&self.gate);
            Ok(Arc::new(GatedTransaction { inner, gate, own }) as Arc<dyn SqlTransaction>)
        })
    }
}

impl SqlTransaction for GatedTransaction {
    fn run<'a>(
        &'a self,
        context: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        after(self.gate.wait_except(self.own.as_ref()), || self.inner.run(context, statement))
    }

    fn stage<'a>(
        &'a self,
        context: &'a CallContext,
        statements: Vec<SqlStatement>,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        after(self.gate.wait_except(self.own.as_ref()), || self.inner.stage(context, statements))
    }

    fn end<'a>(
        &'a self,
        context: &'a CallContext,
        commit: bool,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        // A rollback reveals nothing, and releases the lock.
        let wait =
            if commit { self.gate.wait_except(self.own.as_ref()) } else { GateWait::default() };
        after(wait, move || self.inner.end(context, commit))
    }
}

/// Begins `work` when `wait` is over.
fn after<'a, T: 'a>(
    wait: GateWait,
    work: impl FnOnce() -> BoxFuture<'a, Result<T, SqlError>> + Send + 'a,
) -> BoxFuture<'a, Result<T, SqlError>> {
    if wait.is_over() {
        return work();
    }
    Box::pin(async move {
        wait.pass_to_database().await?;
        work().await
    })
}
