//! The transactions that components have open on this node. Each is rolled back at its deadline, whatever has happened
//! to its component.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement};
use wattle_runtime::PendingCommits;

use super::{Portable, Transaction, run_all};

/// Maximum number of open transactions on a node.
const MAX_OPEN: usize = 10_000;

/// The least time between two searches for transactions whose deadline has passed.
const SWEEP_INTERVAL: Duration = Duration::from_millis(10);

/// The component that began a transaction, and its database. No other caller can use the transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    /// The node on which the component runs.
    pub node: NodeId,
    /// The component that began the transaction.
    pub component: ComponentId,
    /// The provider that serves the database.
    pub provider: ComponentId,
    /// The name of the database within the provider.
    pub database: String,
}

/// The open transactions, by id.
#[derive(Default)]
pub struct Transactions(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    open: HashMap<u64, Open>,
    /// The task that ends late transactions, and its time. A task for each would wake a thread twice while the write lock is held.
    sweep: Option<(AbortHandle, Instant)>,
}

struct Open {
    owner: Owner,
    until: Instant,
    /// `None` while a statement runs, so that cancelling the statement drops the transaction.
    transaction: Option<Box<dyn Transaction>>,
    /// Interrupts the running statement, which would otherwise keep the locks of an ended transaction.
    ended: CancellationToken,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.ended.cancel();
    }
}

impl Transactions {
    /// Stores `transaction` for its owner until the deadline `until`, and returns its id.
    pub fn insert(
        &self,
        owner: Owner,
        transaction: Box<dyn Transaction>,
        until: Instant,
    ) -> Result<u64, SqlError> {
        let mut table = self.0.lock();
        if table.open.len() >= MAX_OPEN {
            let why = format!("{MAX_OPEN} transactions are open on this node: try again");
            return Err(SqlError::new(SqlErrorKind::Busy, why));
        }
        // The id is random, so that other components can't guess it.
        let id = rand::random();
        let ended = CancellationToken::new();
        table.open.insert(id, Open { owner, until, transaction: Some(transaction), ended });
        table.sweep_by(until, &self.0);
        Ok(id)
    }

    /// Lets the transaction [run ahead](Transaction::run_ahead), if `reply` says that it has begun on this node.
    pub fn run_ahead(&self, reply: &SqlReply) -> Option<PendingCommits> {
        let SqlReply::Begun { transaction: id, .. } = reply else { return None };
        self.0.lock().open.get_mut(id)?.transaction.as_mut()?.run_ahead()
    }

    /// Runs a statement in the transaction `id` of `owner`. An error ends it, unless the statement is
    /// [recoverable](SqlStatement::recoverable).
    pub async fn run(
        &self,
        id: u64,
        owner: &Owner,
        statement: SqlStatement,
    ) -> Result<SqlReply, SqlError> {
        let (mut transaction, until, ended) = {
            let mut table = self.0.lock();
            let open = table.open.get_mut(&id).filter(|open| open.owner == *owner);
            let found = open
                .and_then(|open| Some((open.transaction.take()?, open.until, open.ended.clone())));
            found.ok_or_else(SqlError::transaction_over)?
        };
        let ran = timeout_at(until, ended.run_until_cancelled(transaction.serve(statement))).await;
        let reply =
            ran.ok().flatten().unwrap_or_else(|| Err(SqlError::transaction_over())).inspect_err(
                |_| {
                    self.0.lock().open.remove(&id);
                },
            )?;
        match self.0.lock().open.get_mut(&id) {
            Some(open) => open.transaction = Some(transaction),
            // It has just been rolled back.
            None => return Err(SqlError::transaction_over()),
        }
        Ok(reply)
    }

    /// Ends the transaction `id` of `owner`.
    pub async fn end(&self, id: u64, owner: &Owner, commit: bool) -> Result<(), SqlError> {
        match self.take(id, owner) {
            Some((transaction, _)) => transaction.end(commit).await,
            None if commit => Err(SqlError::transaction_over()),
            None => Ok(()),
        }
    }

    /// Runs `statements` in the transaction `id` of `owner`, and commits it. The database's thread goes from one to the next.
    pub async fn commit_with(
        &self,
        id: u64,
        owner: &Owner,
        statements: Vec<SqlStatement>,
    ) -> Result<(), SqlError> {
        let (transaction, until) = self.take(id, owner).ok_or_else(SqlError::transaction_over)?;
        Portable::new(async move {
            let ran = timeout_at(until, run_all(transaction, statements)).await;
            ran.map_err(|_| SqlError::transaction_over())??.end(true).await
        })
        .await
    }

    /// Removes the transaction `id` of `owner`. Returns it with its deadline, unless a statement is running in it.
    fn take(&self, id: u64, owner: &Owner) -> Option<(Box<dyn Transaction>, Instant)> {
        let mut table = self.0.lock();
        table.open.get(&id).filter(|open| open.owner == *owner)?;
        let mut open = table.open.remove(&id)?;
        drop(table);
        Some((open.transaction.take()?, open.until))
    }

    /// Rolls back the transactions of components on nodes that are gone, since their locks block other callers.
    /// Returns the owner of each.
    pub fn end_all_of(&self, is_gone: impl Fn(NodeId) -> bool) -> Vec<Owner> {
        let ended: Vec<_> =
            self.0.lock().open.extract_if(|_, open| is_gone(open.owner.node)).collect();
        // Not dropped under the lock: that may wait for the database.
        ended.into_iter().map(|(_, open)| open.owner.clone()).collect()
    }
}

impl Table {
    /// Makes sure of a sweep at `time` or earlier. `shared` holds this table.
    fn sweep_by(&mut self, time: Instant, shared: &Arc<Mutex<Self>>) {
        if self.sweep.as_ref().is_some_and(|(task, at)| *at <= time && !task.is_finished()) {
            return;
        }
        let task = tokio::spawn(sweep(Arc::downgrade(shared), time)).abort_handle();
        if let Some((later, _)) = self.sweep.replace((task, time)) {
            later.abort();
        }
    }
}

/// Rolls back the transactions whose deadline has passed at `time`, and plans the next sweep.
async fn sweep(table: Weak<Mutex<Table>>, time: Instant) {
    sleep_until(time).await;
    let Some(shared) = table.upgrade() else { return };
    let mut table = shared.lock();
    let now = Instant::now();
    let late: Vec<_> = table.open.extract_if(|_, open| open.until <= now).collect();

    table.sweep = None;
    if let Some(next) = table.open.values().map(|open| open.until).min() {
        table.sweep_by(next.max(now + SWEEP_INTERVAL), &shared);
    }
    // Not under the lock: a rollback may wait for the database.
    drop(table);
    drop(late);
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::BoxFuture;

    use super::*;

    /// Counts how often it was committed, and how often it was dropped.
    struct Counted(Arc<[AtomicUsize; 2]>);

    impl Transaction for Counted {
        fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
            Box::pin(async move {
                match statement.text.as_str() {
                    "fail" => Err(SqlError::new(SqlErrorKind::Constraint, "told to")),
                    "hang" => std::future::pending().await,
                    _ => Ok(SqlReply::Changed(1)),
                }
            })
        }

        fn end(self: Box<Self>, commit: bool) -> BoxFuture<'static, Result<(), SqlError>> {
            self.0[0].fetch_add(usize::from(commit), Ordering::SeqCst);
            Box::pin(async move { Ok(()) })
        }
    }

    impl Drop for Counted {
        fn drop(&mut self) {
            self.0[1].fetch_add(1, Ordering::SeqCst);
        }
    }

    fn owner(node: u8) -> Owner {
        Owner {
            node: NodeId::from_bytes([node; 32]),
            component: "shop/till".parse().unwrap(),
            provider: "shop/orders".parse().unwrap(),
            database: "default".into(),
        }
    }

    fn statement(text: &str) -> SqlStatement {
        SqlStatement { text: text.into(), parameters: Vec::new(), returns_rows: false }
    }

    struct Tested {
        all: Transactions,
        counts: Arc<[AtomicUsize; 2]>,
    }

    impl Tested {
        fn new() -> Self {
            Self { all: Transactions::default(), counts: Arc::default() }
        }

        fn begin(&self) -> u64 {
            let until = Instant::now() + Duration::from_secs(30);
            let transaction = Box::new(Counted(Arc::clone(&self.counts)));
            self.all.insert(owner(1), transaction, until).unwrap()
        }

        async fn run(&self, id: u64, text: &str) -> Result<SqlReply, SqlErrorKind> {
            let ran = self.all.run(id, &owner(1), statement(text)).await;
            ran.map_err(|error| error.kind)
        }

        /// The numbers of committed and of dropped transactions.
        fn counts(&self) -> [usize; 2] {
            self.counts.each_ref().map(|count| count.load(Ordering::SeqCst))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_transaction_belongs_only_to_its_owner_and_ends_once() {
        let tested = Tested::new();
        let id = tested.begin();
        assert_eq!(tested.run(id, "one").await, Ok(SqlReply::Changed(1)));
        let other = tested.all.run(id, &owner(2), statement("one")).await.unwrap_err();
        assert_eq!(other.kind, SqlErrorKind::RolledBack);
        tested.all.end(id, &owner(2), true).await.unwrap_err();
        assert_eq!(tested.counts(), [0, 0]);
        tested.all.end(id, &owner(1), true).await.unwrap();
        assert_eq!(tested.counts(), [1, 1]);
        tested.all.end(id, &owner(1), true).await.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn a_transaction_whose_node_is_gone_is_rolled_back_before_its_timeout() {
        let tested = Tested::new();
        let id = tested.begin();
        tested.all.end_all_of(|node| node == owner(2).node);
        assert_eq!(tested.run(id, "one").await, Ok(SqlReply::Changed(1)));
        tested.all.end_all_of(|node| node == owner(1).node);
        assert_eq!(tested.counts(), [0, 1]);
        assert_eq!(tested.run(id, "one").await, Err(SqlErrorKind::RolledBack));
    }

    #[tokio::test(start_paused = true)]
    async fn the_running_statement_of_a_node_that_is_gone_is_interrupted() {
        let tested = Tested::new();
        let (id, begun) = (tested.begin(), Instant::now());
        let (ran, owners) = tokio::join!(tested.run(id, "hang"), async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            tested.all.end_all_of(|node| node == owner(1).node)
        });
        assert!(begun.elapsed() < Duration::from_secs(2));
        assert_eq!(ran, Err(SqlErrorKind::RolledBack));
        assert_eq!(owners, [owner(1)]);
        assert_eq!(tested.counts(), [0, 1]);
        let late = tested.all.end(id, &owner(1), true).await.unwrap_err();
        assert_eq!(late.kind, SqlErrorKind::RolledBack);
    }

    #[tokio::test(start_paused = true)]
    async fn a_transaction_cannot_be_committed_after_an_error() {
        let tested = Tested::new();
        let id = tested.begin();
        assert_eq!(tested.run(id, "fail").await, Err(SqlErrorKind::Constraint));
        assert_eq!(tested.counts(), [0, 1]);
        assert_eq!(tested.run(id, "one").await, Err(SqlErrorKind::RolledBack));
        tested.all.end(id, &owner(1), true).await.unwrap_err();
        tested.all.end(id, &owner(1), false).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_with_statements_happens_only_for_its_owner_and_if_all_succeed() {
        let tested = Tested::new();
        let commit = async |id, node, last| {
            let statements = vec![statement("one"), statement(last)];
            tested.all.commit_with(id, &owner(node), statements).await.map_err(|error| error.kind)
        };
        let id = tested.begin();
        assert_eq!(commit(id, 2, "two").await, Err(SqlErrorKind::RolledBack));
        assert_eq!(commit(id, 1, "fail").await, Err(SqlErrorKind::Constraint));
        assert_eq!(commit(id, 1, "two").await, Err(SqlErrorKind::RolledBack));
        assert_eq!(commit(tested.begin(), 1, "hang").await, Err(SqlErrorKind::RolledBack));
        assert_eq!(tested.counts(), [0, 2]);

        assert_eq!(commit(tested.begin(), 1, "two").await, Ok(()));
        assert_eq!(tested.counts(), [1, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn each_transaction_is_rolled_back_at_its_own_deadline_in_any_order() {
        let tested = Tested::new();
        let start = Instant::now();
        for seconds in [2, 3, 1] {
            let transaction = Box::new(Counted(Arc::clone(&tested.counts)));
            tested.all.insert(owner(1), transaction, start + Duration::from_secs(seconds)).unwrap();
        }
        for (millis, dropped) in [(990, 0), (1010, 1), (1990, 1), (2010, 2), (3010, 3)] {
            sleep_until(start + Duration::from_millis(millis)).await;
            assert_eq!(tested.counts(), [0, dropped], "after {millis} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_abandoned_or_cancelled_transaction_is_rolled_back() {
        let tested = Tested::new();
        tested.begin();
        tokio::time::sleep(Duration::from_secs(31)).await;
        assert_eq!(tested.counts(), [0, 1]);

        let id = tested.begin();
        let given_up = tokio::time::timeout(Duration::from_secs(1), tested.run(id, "hang")).await;
        assert!(given_up.is_err());
        assert_eq!(tested.counts(), [0, 2]);
        assert_eq!(tested.run(id, "one").await, Err(SqlErrorKind::RolledBack));

        let id = tested.begin();
        assert_eq!(tested.run(id, "hang").await, Err(SqlErrorKind::RolledBack));
        assert_eq!(tested.counts(), [0, 3]);
        assert!(tested.all.0.lock().open.len() <= 1);
    }
}
