//! A transaction at the calling end, where a request may fail before the serving node has seen it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures::future::BoxFuture;
use tokio::time::timeout_at;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlOperation, SqlReply, SqlStatement};

use super::{CallContext, PendingCommits, SqlTransaction};

/// The route to the node that has a transaction open.
pub trait TransactionRoute: Send + Sync + 'static {
    /// Executes `operation` there.
    fn ask(
        &self,
        context: &CallContext,
        operation: SqlOperation,
    ) -> impl Future<Output = Result<SqlReply, SqlError>> + Send;

    /// Sends `operation` without waiting for its reply.
    fn tell(&self, operation: SqlOperation);

    /// Whether [`SqlOperation::CommitWith`] can be sent, and saves round trips while the write lock is held.
    fn commits_with_statements(&self) -> bool {
        false
    }
}

/// A transaction that a component has open.
pub struct OpenTransaction<R: TransactionRoute> {
    route: R,
    id: u64,
    /// The earlier commits that its statements see, and for which the serving node does not wait.
    seen: Option<PendingCommits>,
    /// Whether its caller waits for those, so that its statements need not.
    is_ahead: AtomicBool,
    /// Whether an error forbids the commit.
    has_failed: AtomicBool,
    /// Whether the serving node has confirmed the end.
    has_ended: AtomicBool,
    /// The statements that go before the next step. Each stays until it has succeeded, so no commit can leave it out.
    staged: Mutex<Vec<SqlStatement>>,
    /// Whether the end is on its way, so that a statement staged now would miss it. It changes under the lock of `staged`.
    is_ending: AtomicBool,
}

impl<R: TransactionRoute> OpenTransaction<R> {
    /// The transaction `id` at the end of `route`.
    pub fn new(route: R, id: u64) -> Self {
        Self::behind(route, id, None)
    }

    /// The same, if the serving node has left the wait for the `seen` commits to this end.
    pub fn behind(route: R, id: u64, seen: Option<PendingCommits>) -> Self {
        Self {
            route,
            id,
            seen,
            is_ahead: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
            staged: Mutex::default(),
            is_ending: AtomicBool::new(false),
        }
    }

    /// Runs the staged statements, after all that a statement must wait for.
    async fn catch_up(&self, context: &CallContext) -> Result<(), SqlError> {
        if self.has_failed.load(Ordering::Relaxed) {
            return Err(SqlError::transaction_over());
        }
        if let Some(seen) = &self.seen
            && !self.is_ahead.load(Ordering::Relaxed)
        {
            // Boxed, to keep the future of other statements small.
            Box::pin(self.wait_for(seen, context)).await?;
        }

        while let Some(statement) = self.first_staged() {
            Box::pin(self.send(context, statement.clone())).await?;
            self.staged().retain(|staged| *staged != statement);
        }
        Ok(())
    }

    async fn send(
        &self,
        context: &CallContext,
        statement: SqlStatement,
    ) -> Result<SqlReply, SqlError> {
        let is_recoverable = statement.is_recoverable();
        let reply = self.route.ask(context, SqlOperation::RunIn(self.id, statement)).await;
        // The serving node knows nothing of a statement that was refused or lost on the way, and would commit the others.
        if reply.is_err() && !is_recoverable {
            self.fail();
        }
        reply
    }

    fn first_staged(&self) -> Option<SqlStatement> {
        self.staged().first().cloned()
    }

    fn staged(&self) -> MutexGuard<'_, Vec<SqlStatement>> {
        self.staged.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the `seen` commits are durable, and otherwise rolls back.
    async fn wait_for(&self, seen: &PendingCommits, context: &CallContext) -> Result<(), SqlError> {
        let why = match timeout_at(context.deadline, seen.durable()).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => {
                context.note_sql(&error);
                error.why
            }
            Err(_) => "the call has timed out".into(),
        };
        self.fail();

        let why = format!(
            "the transaction was rolled back, because the commits before it may be lost: begin another one ({why})"
        );
        Err(SqlError::new(SqlErrorKind::RolledBack, why))
    }

    /// Forbids the commit, and releases the locks.
    fn fail(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
        self.route.tell(SqlOperation::RollBack(self.id));
    }
}

impl<R: TransactionRoute> SqlTransaction for OpenTransaction<R> {
    fn run_ahead(&self) -> Option<PendingCommits> {
        self.is_ahead.store(true, Ordering::Relaxed);
        self.seen.clone()
    }

    fn run<'a>(
        &'a self,
        context: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            self.catch_up(context).await?;
            self.send(context, statement).await
        })
    }

    fn stage<'a>(
        &'a self,
        context: &'a CallContext,
        statements: Vec<SqlStatement>,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            self.catch_up(context).await?;
            if self.route.commits_with_statements() {
                let mut staged = self.staged();
                if self.is_ending.load(Ordering::Relaxed) {
                    return Err(SqlError::transaction_over());
                }
                staged.extend(statements);
                return Ok(());
            }
            for statement in statements {
                self.send(context, statement).await?;
            }
            Ok(())
        })
    }

    fn end<'a>(
        &'a self,
        context: &'a CallContext,
        commit: bool,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            if commit && self.has_failed.load(Ordering::Relaxed) {
                return Err(SqlError::transaction_over());
            }
            let staged = {
                let staged = self.staged();
                self.is_ending.store(true, Ordering::Relaxed);
                staged.clone()
            };
            let operation = match (commit, staged.is_empty()) {
                (true, true) => SqlOperation::Commit(self.id),
                (true, false) => SqlOperation::CommitWith(self.id, staged),
                (false, _) => SqlOperation::RollBack(self.id),
            };
            let ended = self.route.ask(context, operation).await;
            match ended {
                Ok(_) => self.has_ended.store(true, Ordering::Relaxed),
                Err(_) => self.fail(),
            }
            if commit && ended.is_ok() {
                self.seen.iter().for_each(PendingCommits::confirm);
            }
            ended.map(drop)
        })
    }
}

impl<R: TransactionRoute> Drop for OpenTransaction<R> {
    fn drop(&mut self) {
        // An earlier rollback may have been lost together with the request that failed.
        if !self.has_ended.load(Ordering::Relaxed) {
            self.fail();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use futures::FutureExt as _;
    use tokio::sync::oneshot;
    use tokio::time::Instant;
    use wattle_contracts::call::Source;
    use wattle_contracts::provider::SqlRequest;

    use super::*;

    /// Loses all requests while it is cut, and records the functions of the others.
    #[derive(Default)]
    struct Line {
        is_cut: AtomicBool,
        is_far: bool,
        arrived: Mutex<Vec<&'static str>>,
    }

    impl Line {
        fn carry(&self, operation: SqlOperation) -> Result<SqlReply, SqlError> {
            if self.is_cut.load(Ordering::Relaxed) {
                return Err(SqlError::new(SqlErrorKind::Busy, "overloaded"));
            }
            let function = match operation {
                SqlOperation::CommitWith(..) => "commit with statements",
                operation => SqlRequest { database: "default".into(), operation }.function(),
            };
            self.arrived.lock().unwrap().push(function);
            Ok(SqlReply::Done)
        }
    }

    impl TransactionRoute for Arc<Line> {
        async fn ask(&self, _: &CallContext, sent: SqlOperation) -> Result<SqlReply, SqlError> {
            self.carry(sent)
        }

        fn tell(&self, operation: SqlOperation) {
            _ = self.carry(operation);
        }

        fn commits_with_statements(&self) -> bool {
            self.is_far
        }
    }

    /// Runs `statement` and commits, with the line cut as `is_cut` says for each. Returns the result of the commit, and the
    /// functions that have arrived.
    async fn commit_after(
        statement: SqlStatement,
        is_cut: [bool; 2],
    ) -> (Result<(), SqlErrorKind>, Vec<&'static str>) {
        let line = Arc::<Line>::default();
        let context = CallContext::new(Source::Operator, Instant::now());
        let transaction = OpenTransaction::new(Arc::clone(&line), 7);

        line.is_cut.store(is_cut[0], Ordering::Relaxed);
        assert_eq!(transaction.run(&context, statement).await.is_err(), is_cut[0]);
        line.is_cut.store(is_cut[1], Ordering::Relaxed);
        let committed = transaction.end(&context, true).await.map_err(|error| error.kind);

        line.is_cut.store(false, Ordering::Relaxed);
        drop(transaction);
        let arrived = line.arrived.lock().unwrap().clone();
        (committed, arrived)
    }

    fn insert() -> SqlStatement {
        SqlStatement::change("INSERT INTO sales VALUES (1)", Vec::new())
    }

    #[tokio::test]
    async fn a_statement_that_does_not_arrive_rolls_its_transaction_back() {
        let seen = commit_after(insert(), [true, false]).await;
        assert_eq!(seen, (Err(SqlErrorKind::RolledBack), vec!["roll-back"]));
    }

    #[tokio::test]
    async fn a_recoverable_statement_that_does_not_arrive_leaves_its_transaction_open() {
        let seen = commit_after(insert().recoverable(), [true, false]).await;
        assert_eq!(seen, (Ok(()), vec!["commit"]));
    }

    #[tokio::test]
    async fn a_commit_that_does_not_arrive_is_followed_by_a_rollback() {
        let seen = commit_after(insert(), [false, true]).await;
        assert_eq!(seen, (Err(SqlErrorKind::Busy), vec!["execute", "roll-back"]));
    }

    /// A transaction with a staged statement.
    async fn with_staged(is_far: bool) -> (OpenTransaction<Arc<Line>>, Arc<Line>, CallContext) {
        let line = Arc::new(Line { is_far, ..Line::default() });
        let context = CallContext::new(Source::Operator, Instant::now());
        let transaction = OpenTransaction::new(Arc::clone(&line), 7);
        transaction.stage(&context, vec![insert()]).await.unwrap();
        (transaction, line, context)
    }

    #[tokio::test]
    async fn a_staged_statement_travels_with_the_commit_or_before_the_next_statement() {
        for (is_far, has_next, commit, expected) in [
            (true, false, true, ["commit with statements"].as_slice()),
            (true, false, false, &["roll-back"]),
            (true, true, true, &["execute", "query", "commit"]),
            (false, false, true, &["execute", "commit"]),
        ] {
            let (transaction, line, context) = with_staged(is_far).await;
            if has_next {
                let query = SqlStatement { returns_rows: true, ..insert() };
                transaction.run(&context, query).await.unwrap();
            }
            transaction.end(&context, commit).await.unwrap();
            assert_eq!(*line.arrived.lock().unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn nothing_can_be_staged_after_the_end() {
        for commit in [true, false] {
            let (transaction, _, context) = with_staged(true).await;
            transaction.run(&context, insert()).await.unwrap();
            transaction.end(&context, commit).await.unwrap();
            let error = transaction.stage(&context, vec![insert()]).await.unwrap_err();
            assert_eq!(error.kind, SqlErrorKind::RolledBack);
        }
    }

    #[tokio::test]
    async fn a_staged_statement_that_is_lost_forbids_the_commit_even_before_a_recoverable_one() {
        let (transaction, line, context) = with_staged(true).await;
        line.is_cut.store(true, Ordering::Relaxed);
        transaction.run(&context, insert().recoverable()).await.unwrap_err();

        line.is_cut.store(false, Ordering::Relaxed);
        let error = transaction.end(&context, true).await.unwrap_err();
        assert_eq!(error.kind, SqlErrorKind::RolledBack);
    }

    /// A transaction behind commits that are durable when the sender sends, and lost when it is dropped.
    fn behind(line: &Arc<Line>) -> (OpenTransaction<Arc<Line>>, oneshot::Sender<()>, CallContext) {
        let (decide, decision) = oneshot::channel();
        let lost = |_| SqlError::new(SqlErrorKind::Unavailable, "a failover");
        let seen = PendingCommits::new(async move { decision.await.map_err(lost) });
        let context = CallContext::new(Source::Operator, Instant::now() + Duration::from_secs(5));
        (OpenTransaction::behind(Arc::clone(line), 7, Some(seen)), decide, context)
    }

    #[tokio::test]
    async fn a_statement_waits_for_the_commits_that_its_caller_does_not_wait_for() {
        let line = Arc::<Line>::default();
        let (transaction, decide, context) = behind(&line);
        let mut statement = transaction.run(&context, insert());
        assert!((&mut statement).now_or_never().is_none());
        assert!(line.arrived.lock().unwrap().is_empty());

        decide.send(()).unwrap();
        statement.await.unwrap();
        assert_eq!(*line.arrived.lock().unwrap(), ["execute"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_transaction_is_rolled_back_if_those_commits_are_lost_or_late() {
        for is_lost in [true, false] {
            let line = Arc::<Line>::default();
            let (transaction, decide, context) = behind(&line);
            let _undecided = (!is_lost).then_some(decide);

            let error = transaction.run(&context, insert().recoverable()).await.unwrap_err();
            assert_eq!(error.kind, SqlErrorKind::RolledBack, "{error}");
            transaction.end(&context, true).await.unwrap_err();
            assert_eq!(*line.arrived.lock().unwrap(), ["roll-back"]);
        }
    }

    #[tokio::test]
    async fn only_a_successful_commit_proves_the_commits_that_it_has_run_ahead_of() {
        for (commit, is_cut) in [(true, false), (true, true), (false, false)] {
            let line = Arc::<Line>::default();
            let (transaction, _undecided, context) = behind(&line);
            let seen = transaction.run_ahead().unwrap();
            transaction.run(&context, insert()).await.unwrap();
            assert_eq!(seen.outcome(), None);

            line.is_cut.store(is_cut, Ordering::Relaxed);
            _ = transaction.end(&context, commit).await;
            assert_eq!(seen.outcome(), (commit && !is_cut).then_some(Ok(())));
        }
    }
}
