//! A simulated SQL provider: SQLite in memory, and its open transactions in virtual time.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use wattle_contracts::id::{ComponentId, Digest, NodeId};
use wattle_contracts::provider::{
    SqlDialect, SqlError, SqlErrorKind, SqlOperation as Op, SqlReply, SqlRequest,
};
use wattle_contracts::record::Migrations;
use wattle_mesh_core::migrations::retry_delay;
use wattle_mesh_core::time::Time;
use wattle_node_providers::sql::{
    Databases, MAX_TRANSACTION_TIME, Managed, MemoryDatabases, Migrator, SqlEnvironment,
    Transaction, run_all,
};
use wattle_node_stores::followers::LocalCopy;
use wattle_sim::wasm::{
    COPY_TRANSACTIONS, MigrationRefusal, SimulatedSchema, SimulatedSnapshot, SimulatedStore,
    StoreCall, StoreContext, StoreReply, StoreRequest, StoreResponse, StoreSnapshot,
};

/// The virtual time after which a migration counts as endless. A real node has no such limit.
const MAX_MIGRATION_TIME: Duration = Duration::from_secs(600);

/// The databases of one provider.
#[derive(Default)]
pub(super) struct SimulatedSql {
    databases: MemoryDatabases,
    /// By id. Ids are not reused after a restart.
    open: BTreeMap<u64, SimulatedTransaction>,
    last_id: u64,
    /// The schemas that were applied since the node started, or that failed, by the digests of their files.
    migrated: BTreeMap<Digest, (Result<(), MigrationRefusal>, Time)>,
    /// The last snapshot, until the next write.
    snapshot: Option<StoreSnapshot>,
    /// The state that it serves instead of `databases`, if it is a copy.
    copied: Option<Arc<dyn Databases>>,
}

struct SqlSnapshot(LocalCopy);

struct SimulatedTransaction {
    owner: (NodeId, ComponentId),
    until: Time,
    transaction: Box<dyn Transaction>,
}

impl SimulatedSql {
    fn end_abandoned(&mut self, context: &StoreContext<'_>) {
        self.open.retain(|_, open| open.until > context.now && !(context.is_gone)(open.owner.0));
    }

    async fn apply(&self, schema: &SimulatedSchema, is_fresh: &mut bool) -> Result<(), SqlError> {
        let SimulatedSchema { provider, migrations, files, .. } = schema;
        let migrator = Migrator {
            databases: &self.databases,
            dialect: SqlDialect::Sqlite,
            provider,
            migrations,
            kept: &[],
        };
        let plan = migrator.plan().await?;
        *is_fresh = plan.is_fresh;
        migrator.apply(&plan, files, &|_| {}).await?.commit().await.map(drop)
    }

    async fn handle(
        &mut self,
        call: &StoreCall,
        context: &StoreContext<'_>,
    ) -> Result<SqlReply, SqlError> {
        let StoreRequest::Sql(SqlRequest { database, operation }) = &call.request else {
            return Err(SqlError::new(SqlErrorKind::Other, "this is an SQL database"));
        };
        let databases = Managed(self.copied.as_deref().unwrap_or(&self.databases));
        let owner = (call.origin, call.source.clone());
        let mut take = |id: &u64| {
            self.open.get(id).filter(|open| open.owner == owner)?;
            self.open.remove(id)
        };
        match operation {
            Op::Run(statement) => databases.run(database, statement.clone()).await,
            Op::Begin => {
                let transaction = databases.begin(database).await?;
                let until = context.now.plus(context.time_left.min(MAX_TRANSACTION_TIME));
                self.last_id += 1;
                self.open.insert(self.last_id, SimulatedTransaction { owner, until, transaction });
                Ok(SqlReply::Begun { node: context.node, transaction: self.last_id })
            }
            Op::RunIn(id, statement) => {
                // An error drops the transaction.
                let mut open = take(id).ok_or_else(SqlError::transaction_over)?;
                let reply = open.transaction.serve(statement.clone()).await?;
                self.open.insert(*id, open);
                Ok(reply)
            }
            Op::Commit(id) => {
                take(id).ok_or_else(SqlError::transaction_over)?.transaction.end(true).await?;
                Ok(SqlReply::Done)
            }
            Op::CommitWith(id, statements) => {
                let open = take(id).ok_or_else(SqlError::transaction_over)?;
                run_all(open.transaction, statements.clone()).await?.end(true).await?;
                Ok(SqlReply::Done)
            }
            Op::RollBack(id) => {
                drop(take(id));
                Ok(SqlReply::Done)
            }
        }
    }
}

impl SimulatedStore for SimulatedSql {
    fn is_write(&self, request: &StoreRequest) -> bool {
        let StoreRequest::Sql(SqlRequest { database, operation }) = request else { return false };
        match operation {
            Op::Run(statement) => self.databases.is_write(database, statement),
            Op::Commit(_) | Op::CommitWith(..) => true,
            Op::Begin | Op::RunIn(..) | Op::RollBack(_) => false,
        }
    }

    fn execute(&mut self, call: &StoreCall, context: &StoreContext<'_>) -> Option<StoreResponse> {
        self.end_abandoned(context);
        if self.snapshot.is_some() && self.is_write(&call.request) {
            self.snapshot = None;
        }
        let environment = SqlEnvironment::new(context.wall, context.seed, context.time_left);
        let (result, takes) = environment.run(|| self.handle(call, context).now_or_never());
        let reply = match result? {
            Err(SqlError { kind: SqlErrorKind::Busy, .. })
                if context.waited < MemoryDatabases::BUSY_TIMEOUT =>
            {
                return None;
            }
            result => result.unwrap_or_else(SqlReply::Failed),
        };
        Some(StoreResponse { takes, ..StoreReply::Sql(reply).into() })
    }

    fn migrate(
        &mut self,
        schema: &SimulatedSchema,
        context: &StoreContext<'_>,
    ) -> Option<(Result<(), MigrationRefusal>, Duration)> {
        let digest = schema.migrations.digest;
        if let Some((outcome, _)) =
            self.migrated.get(&digest).filter(|(_, until)| context.now < *until)
        {
            return Some((outcome.clone(), Duration::ZERO));
        }
        self.end_abandoned(context);
        let (environment, mut is_fresh) =
            (SqlEnvironment::new(context.wall, context.seed, MAX_MIGRATION_TIME), false);
        let (result, takes) = environment.run(|| self.apply(schema, &mut is_fresh).now_or_never());
        let (outcome, until) = match result? {
            Ok(()) => (Ok(()), Time::NEVER),
            Err(SqlError { kind: SqlErrorKind::Busy, .. }) => return None,
            Err(SqlError { why, .. }) => {
                (Err(MigrationRefusal { why, is_fresh }), context.now.plus(retry_delay(takes)))
            }
        };
        self.snapshot = None;
        self.migrated.insert(digest, (outcome.clone(), until));
        Some((outcome, takes))
    }

    fn databases(&self) -> Vec<String> {
        self.databases.names().unwrap_or_default()
    }

    fn snapshot(&mut self) -> Option<StoreSnapshot> {
        if self.snapshot.is_none() {
            self.snapshot = Some(Arc::new(SqlSnapshot(LocalCopy(self.databases.frozen().ok()?))));
        }
        self.snapshot.clone()
    }

    fn serve_copy(&mut self, snapshot: &StoreSnapshot) {
        let snapshot: &dyn Any = &**snapshot;
        self.copied = snapshot.downcast_ref().map(|SqlSnapshot(copy)| Arc::clone(&copy.0));
        self.last_id = self.last_id.max(COPY_TRANSACTIONS);
    }

    fn restart(&mut self) {
        self.open.clear();
        self.migrated.clear();
    }
}

impl SimulatedSnapshot for SqlSnapshot {
    fn has_migrations(&self, migrations: &Migrations) -> bool {
        let environment = SqlEnvironment::new(Duration::ZERO, 0, MAX_MIGRATION_TIME);
        environment.run(|| self.0.has_migrations(migrations).now_or_never()).0 == Some(true)
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::provider::{SqlStatement, SqlValue};

    use super::*;

    /// A provider, and the circumstances of its next request.
    #[derive(Default)]
    struct Fixture {
        store: SimulatedSql,
        seconds: u64,
        waited: Duration,
        seed: u64,
        is_caller_gone: bool,
    }

    fn statement(text: &str) -> SqlStatement {
        SqlStatement { text: text.into(), parameters: Vec::new(), returns_rows: true }
    }

    impl Fixture {
        /// The reply, or `None` if the request waits for a lock.
        fn ask(&mut self, operation: Op) -> Option<Result<SqlReply, SqlErrorKind>> {
            let (node, wall) = (NodeId::from_bytes([1; 32]), Duration::from_secs(self.seconds));
            let request = StoreRequest::Sql(SqlRequest { database: "default".into(), operation });
            let call = StoreCall {
                source: "a/b".parse().unwrap(),
                origin: node,
                request,
                data: Vec::new(),
            };
            let context = StoreContext {
                node,
                now: Time::since_start(wall),
                wall,
                waited: self.waited,
                time_left: Duration::from_secs(1),
                seed: self.seed,
                is_gone: &|_| self.is_caller_gone,
            };
            match self.store.execute(&call, &context)?.reply {
                StoreReply::Sql(SqlReply::Failed(error)) => Some(Err(error.kind)),
                StoreReply::Sql(reply) => Some(Ok(reply)),
                other => panic!("{other:?}"),
            }
        }

        fn query(&mut self, text: &str) -> Result<Vec<SqlValue>, SqlErrorKind> {
            let SqlReply::Rows(found) = self.ask(Op::Run(statement(text))).unwrap()? else {
                panic!()
            };
            Ok(found.rows.concat())
        }

        /// Begins a transaction, and inserts a row in it.
        fn begin_insert(&mut self) -> u64 {
            self.query("CREATE TABLE IF NOT EXISTS t (a)").unwrap();
            let Some(Ok(SqlReply::Begun { transaction, .. })) = self.ask(Op::Begin) else {
                panic!()
            };
            self.ask(Op::RunIn(transaction, statement("INSERT INTO t VALUES (1)")))
                .unwrap()
                .unwrap();
            transaction
        }
    }

    #[test]
    fn time_and_randomness_come_from_the_simulation() {
        let query = |seed| {
            let mut fixture = Fixture { seed, seconds: 86_400, ..Fixture::default() };
            fixture
                .query("CREATE TABLE t (a DEFAULT CURRENT_TIMESTAMP, b DEFAULT (random()))")
                .unwrap();
            fixture.query("INSERT INTO t DEFAULT VALUES").unwrap();
            fixture.query("SELECT a, unixepoch('now'), b, randomblob(8) FROM t").unwrap()
        };
        let (one, other) = (query(1), query(2));
        assert_eq!(one, query(1));
        assert_eq!(
            one[..2],
            [SqlValue::Text("1970-01-02 00:00:00".into()), SqlValue::Integer(86_400)]
        );
        assert!(one[2] != other[2] && one[3] != other[3], "{one:?} {other:?}");
    }

    #[test]
    fn statements_follow_the_rules_of_the_embedded_backend() {
        let mut fixture = Fixture::default();
        fixture.query("CREATE TABLE parent (id integer PRIMARY KEY)").unwrap();
        fixture.query("CREATE TABLE child (id REFERENCES parent)").unwrap();
        fixture.query("CREATE TEMP TABLE scratch (a)").unwrap();
        fixture.query("VACUUM").unwrap();
        let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n";
        for (text, kind) in [
            ("BEGIN", SqlErrorKind::Refused),
            ("ATTACH ':memory:' AS other", SqlErrorKind::Refused),
            ("PRAGMA journal_mode = OFF", SqlErrorKind::Refused),
            ("SELECT 1; SELECT 2", SqlErrorKind::Syntax),
            ("SELECT * FROM scratch", SqlErrorKind::NoSuchTable),
            ("INSERT INTO child VALUES (1)", SqlErrorKind::Constraint),
            (endless, SqlErrorKind::Unavailable),
        ] {
            assert_eq!(fixture.query(text), Err(kind), "{text}");
        }
        assert_eq!(fixture.query("SELECT sqrt(4)"), Ok(vec![SqlValue::Real(2.0)]));
    }

    #[test]
    fn a_transaction_blocks_writers_and_is_invisible_to_readers() {
        let mut fixture = Fixture::default();
        let id = fixture.begin_insert();
        assert_eq!(fixture.query("SELECT a FROM t"), Ok(Vec::new()));
        assert_eq!(fixture.ask(Op::Run(statement("DELETE FROM t"))), None);
        fixture.waited = MemoryDatabases::BUSY_TIMEOUT;
        assert_eq!(fixture.ask(Op::Begin), Some(Err(SqlErrorKind::Busy)));
        assert_eq!(fixture.ask(Op::Commit(id)), Some(Ok(SqlReply::Done)));
        assert_eq!(fixture.query("SELECT a FROM t"), Ok(vec![SqlValue::Integer(1)]));
    }

    #[test]
    fn a_copy_has_only_commits_and_its_transaction_sees_one_state() {
        let mut store = Fixture::default();
        let mut copy = Fixture::default();
        let writing = store.begin_insert();
        copy.store.serve_copy(&store.store.snapshot().unwrap());
        let Some(Ok(SqlReply::Begun { transaction, .. })) = copy.ask(Op::Begin) else { panic!() };

        store.ask(Op::Commit(writing)).unwrap().unwrap();
        copy.store.serve_copy(&store.store.snapshot().unwrap());
        assert_eq!(copy.query("DELETE FROM t"), Err(SqlErrorKind::Refused));
        assert_eq!(copy.query("SELECT a FROM t"), Ok(vec![SqlValue::Integer(1)]));
        let earlier = copy.ask(Op::RunIn(transaction, statement("SELECT a FROM t")));
        assert!(matches!(earlier, Some(Ok(SqlReply::Rows(found))) if found.rows.is_empty()));
    }

    #[test]
    fn a_transaction_ends_with_a_restart_its_time_its_callers_node_or_an_error() {
        let endings: [fn(&mut Fixture, u64); 4] = [
            |fixture, _| fixture.store.restart(),
            |fixture, _| fixture.seconds = 1,
            |fixture, _| fixture.is_caller_gone = true,
            |fixture, id| _ = fixture.ask(Op::RunIn(id, statement("nonsense"))),
        ];
        for end in endings {
            let mut fixture = Fixture::default();
            let id = fixture.begin_insert();
            end(&mut fixture, id);
            assert_eq!(fixture.ask(Op::Commit(id)), Some(Err(SqlErrorKind::RolledBack)));
            assert_eq!(fixture.query("DELETE FROM t RETURNING a"), Ok(Vec::new()));
        }
    }
}
