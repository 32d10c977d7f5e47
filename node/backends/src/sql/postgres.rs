//! `wattle:sql` on PostgreSQL.
//!
//! Each statement runs in a transaction of its own. If the connection breaks before the commit, the statement has had
//! no effect and can be retried. The session is reset after each statement. A plain query needs neither the
//! transaction nor the reset.

mod catalog;
mod parameters;
mod pipeline;
mod plain_query;
mod statement;
mod value;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use tokio::time::timeout;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{
    SqlControl, SqlError, SqlErrorKind, SqlReply, SqlRequest, SqlStatement, SqlValue,
};
use wattle_node_providers::backends::{Kind, Service, Setting, Settings};
use wattle_node_providers::error::{BackendError, InvalidValue, SettingsError};
use wattle_node_providers::sql::{Databases, Transaction};

use self::catalog::Catalog;
use self::pipeline::Pipeline;
use self::plain_query::is_plain_query;
use self::statement::{Scope, explain, run};
use crate::postgres::MAX_REPEATS;
use crate::postgres::connection::SessionState;
use crate::postgres::connections::{Connections, InUse};
use crate::postgres::endpoint::{CONNECTIONS_SETTING, Endpoint, PASSWORD_SETTING, URL_SETTING};
use crate::postgres::failure::{Failure, Remedy};
use crate::postgres::wire::{DataRow, Format, Wire};
use crate::settings::number_in;
use crate::tls::{SET_AUTHORITY, SET_CERTIFICATE, SET_KEY};

pub(crate) const SQL: Kind = Kind {
    name: "postgres",
    contract: "wattle:sql",
    settings: &[
        URL_SETTING,
        PASSWORD_SETTING,
        SET_AUTHORITY,
        SET_CERTIFICATE,
        SET_KEY,
        CONNECTIONS_SETTING,
        Setting { name: PREPARED, check: |number| prepared(number).map(drop) },
    ],
    open: |provider, _, settings| {
        Ok(Service::Sql(Arc::new(PostgresDatabases::open(provider, settings)?)))
    },
};

/// The number of plain queries that each connection keeps prepared. It is 0 by default, since a pooler may not track them.
const PREPARED: &str = "prepared_statements";
const MAX_PREPARED: usize = 10_000;

fn prepared(number: &str) -> Result<usize, InvalidValue> {
    number_in(number, 0..=MAX_PREPARED)
}

/// Maximum number of a provider's databases that have connections at the same time.
const MAX_DATABASES: usize = 16;

/// Timeout of the check when a provider is declared.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Removes the session state that a component may have left. `DISCARD ALL` can't follow `COMMIT` in one message, after
/// which a pooler gives the connection away. Behind a pooler, `RESET ALL` also resets the encoding.
const RESET: &str = "SET SESSION AUTHORIZATION DEFAULT; RESET ROLE; RESET ALL; SET client_encoding = 'UTF8'; \
                     CLOSE ALL; UNLISTEN *; SELECT pg_advisory_unlock_all(); DISCARD TEMP; DISCARD SEQUENCES";

/// The databases of a server that a provider's user can use.
struct PostgresDatabases {
    endpoint: Endpoint,
    /// The open databases, by name.
    open: Mutex<HashMap<String, Arc<Database>>>,
    /// The servers, for errors.
    servers: Arc<str>,
    /// The setting [`PREPARED`].
    prepared: usize,
}

struct Database {
    connections: Connections,
    catalog: Catalog,
    pipeline: Pipeline,
}

impl PostgresDatabases {
    fn open(provider: &ComponentId, settings: &Settings) -> Result<Self, SettingsError> {
        let endpoint = Endpoint::new(provider, settings)?;
        let servers = endpoint.names().into();
        let most = settings.get(PREPARED).map_or(Ok(0), |number| prepared(number));
        let prepared = most.map_err(|why| SettingsError::invalid_of(PREPARED, provider, why))?;
        Ok(Self { endpoint, open: Mutex::default(), servers, prepared })
    }

    fn database(&self, name: &str) -> Result<Arc<Database>, SqlError> {
        let mut open = self.open.lock();
        if let Some(database) = open.get(name) {
            return Ok(Arc::clone(database));
        }
        if open.len() >= MAX_DATABASES {
            open.retain(|_, database| Arc::strong_count(database) > 1);
        }
        if open.len() >= MAX_DATABASES {
            let why = format!("{MAX_DATABASES} databases of this provider are in use: try again");
            return Err(SqlError::new(SqlErrorKind::Busy, why));
        }
        let connections = self.endpoint.connect((name != SqlRequest::DEFAULT).then_some(name));
        let (catalog, pipeline) = (Catalog::default(), Pipeline::default());
        let database = Arc::new(Database { connections, catalog, pipeline });
        open.insert(name.to_owned(), Arc::clone(&database));
        Ok(database)
    }

    /// Repeats `attempt` after failures that have committed nothing and that another attempt may avoid.
    async fn repeat<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, SqlError>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let mut repeats = 0..MAX_REPEATS;
        loop {
            let failure = match attempt().await {
                Ok(done) => return Ok(done),
                Err(failure) => failure,
            };
            // The component must handle a missing table itself.
            let may_help = matches!(failure.remedy(), Some(Remedy::Repeat | Remedy::Reconnect));
            if !may_help || repeats.next().is_none() {
                return Err(explain(&self.servers, failure));
            }
        }
    }
}

impl Database {
    async fn query(&self, statement: &SqlStatement, prepared: usize) -> Result<SqlReply, Failure> {
        let mut connection = self.connections.take().await?;
        let scope = Scope::Plain { prepared };
        match run(&mut connection, &self.catalog, statement, scope).await {
            // The plans of the other connections may be outdated, too.
            Err(Failure::Outdated(_)) => {
                run(&mut connection, &self.catalog, statement, scope).await
            }
            outcome => outcome,
        }
    }

    async fn run_in_own_transaction(&self, statement: &SqlStatement) -> Result<SqlReply, Failure> {
        let mut connection = self.connections.take().await?;
        let outcome = run(&mut connection, &self.catalog, statement, Scope::Begin).await;
        self.note_refused_write(&outcome);
        if outcome.is_ok() {
            commit(connection).await?;
        } else {
            roll_back(connection).await;
        }
        outcome
    }

    fn note_refused_write(&self, outcome: &Result<SqlReply, Failure>) {
        if outcome.as_ref().is_err_and(Failure::is_refused_write) {
            self.connections.note_write();
        }
    }

    async fn begin(&self) -> Result<InUse, Failure> {
        let mut connection = self.connections.take().await?;
        queue_begin(&mut connection)?;
        frontend::sync(&mut connection.wire.output);
        connection.exchange(|_| Ok(())).await?;
        Ok(connection)
    }

    /// Checks that the server responds, and that it takes writes if the app needs them.
    async fn check(&self) -> Result<(), Failure> {
        let mut connection = self.connections.take().await?;
        frontend::query("SHOW transaction_read_only", &mut connection.wire.output)?;
        let mut is_read_only = false;
        let shown = connection.exchange(|message| {
            if let Message::DataRow(body) = message {
                is_read_only = DataRow(body).text(0)? == "on";
            }
            Ok(())
        });
        shown.await?;
        if !is_read_only {
            self.connections.note_writable();
        } else if self.connections.needs_writes() {
            connection.leave_server();
            return Err(Failure::ReadOnly);
        }
        Ok(())
    }
}

/// Queues a command without parameters.
fn queue_command(wire: &mut Wire, text: &str) -> io::Result<()> {
    wire.execute(text, [], &[] as &[SqlValue], Format::Text)
}

/// Queues the start of a transaction, and returns the number of its commands.
fn queue_begin(connection: &mut InUse) -> io::Result<usize> {
    // Unlike a SELECT, these may precede SET TRANSACTION.
    let commands: &[&str] = if connection.has_unusual_output {
        &["BEGIN", "SET LOCAL DateStyle = 'ISO'", "SET LOCAL extra_float_digits = 3"]
    } else {
        &["BEGIN"]
    };
    connection.needs_reset = true;
    commands.iter().try_for_each(|command| queue_command(&mut connection.wire, command))?;
    Ok(commands.len())
}

async fn commit(mut connection: InUse) -> Result<(), Failure> {
    match end(&mut connection, "COMMIT").await {
        // If only the reset has failed, the connection is closed.
        (Some(true), _) => Ok(()),
        (None, Err(Failure::Broken(error))) => {
            let why = format!("the connection broke while the change was committed: {error}");
            Err(SqlError::new(SqlErrorKind::Unavailable, why).into())
        }
        (None, Err(failure)) => Err(failure),
        (Some(false), _) | (None, Ok(())) => Err(rolled_back().into()),
    }
}

fn rolled_back() -> SqlError {
    let why = "the transaction was rolled back, because one of its statements had failed";
    SqlError::new(SqlErrorKind::RolledBack, why)
}

/// This can't fail: a connection that does not roll back is closed, which has the same effect.
async fn roll_back(mut connection: InUse) {
    if connection.needs_reset
        && matches!(connection.state(), SessionState::Idle | SessionState::InTransaction)
    {
        _ = end(&mut connection, "ROLLBACK").await;
    }
}

/// Ends the transaction and resets the session. Also returns whether the server has committed, if it has reported that.
async fn end(connection: &mut InUse, verb: &str) -> (Option<bool>, Result<(), Failure>) {
    let mut text = format!("{verb}; {RESET}");
    // Only on demand, since it also removes the connection's own statements.
    if std::mem::take(&mut connection.may_have_prepared) {
        text.push_str("; DEALLOCATE ALL");
        connection.prepared.clear();
    }
    if let Err(error) = frontend::query(&text, &mut connection.wire.output) {
        return (None, Err(error.into()));
    }
    let mut is_committed = None;
    let ended = connection.exchange(|message| {
        if let (Message::CommandComplete(completion), None) = (message, is_committed) {
            is_committed = Some(completion.tag()? == "COMMIT");
        }
        Ok(())
    });
    let outcome = ended.await;
    connection.needs_reset = outcome.is_err();
    (is_committed, outcome)
}

impl Databases for PostgresDatabases {
    fn run<'a>(
        &'a self,
        database: &'a str,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            let database = self.database(database)?;
            if is_plain_query(&statement.text) {
                if let Some(outcome) = database.query_in_pipeline(&statement, self.prepared).await {
                    return outcome.map_err(|failure| explain(&self.servers, failure));
                }
                self.repeat(|| database.query(&statement, self.prepared)).await
            } else {
                self.repeat(|| database.run_in_own_transaction(&statement)).await
            }
        })
    }

    fn begin<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Transaction>, SqlError>> {
        Box::pin(async move {
            let database = self.database(database)?;
            let connection = self.repeat(|| database.begin()).await?;
            let servers = Arc::clone(&self.servers);
            Ok(Box::new(PostgresTransaction { connection, database, servers, has_failed: false })
                as Box<dyn Transaction>)
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move {
            let database = self.database(SqlRequest::DEFAULT)?;
            let checked = self.repeat(|| async {
                match database.check().await {
                    // Another host may have taken over.
                    Err(Failure::ReadOnly) => database.check().await,
                    outcome => outcome,
                }
            });
            let late = |_| explain(&self.servers, Failure::Late(CHECK_TIMEOUT));
            timeout(CHECK_TIMEOUT, checked)
                .await
                .map_err(late)
                .flatten()
                .map_err(BackendError::from)
        })
    }
}

/// A transaction, on a connection of its own.
struct PostgresTransaction {
    connection: InUse,
    database: Arc<Database>,
    servers: Arc<str>,
    /// Whether a statement has failed since the last rollback to a savepoint. The server does not see every such error.
    has_failed: bool,
}

impl Transaction for PostgresTransaction {
    fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            let Self { connection, database, servers, has_failed } = self;
            if *has_failed
                && !matches!(SqlControl::parse(&statement.text), Some(SqlControl::RollBackTo(_)))
            {
                let why = "an earlier statement of the transaction has failed: run ROLLBACK, or ROLLBACK TO a savepoint";
                return Err(SqlError::new(SqlErrorKind::RolledBack, why));
            }
            let outcome = run(connection, &database.catalog, &statement, Scope::Transaction).await;
            *has_failed = outcome.is_err();
            database.note_refused_write(&outcome);
            outcome.map_err(|failure| explain(servers, failure))
        })
    }

    fn try_run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            let outcome = self.run(statement).await;
            let is_open = self.connection.state() == SessionState::InTransaction;
            outcome.or_else(|error| if is_open { Ok(SqlReply::Failed(error)) } else { Err(error) })
        })
    }

    fn end(self: Box<Self>, is_commit: bool) -> BoxFuture<'static, Result<(), SqlError>> {
        Box::pin(async move {
            let Self { connection, servers, has_failed, .. } = *self;
            if is_commit && !has_failed {
                return commit(connection).await.map_err(|failure| explain(&servers, failure));
            }
            roll_back(connection).await;
            if is_commit { Err(rolled_back()) } else { Ok(()) }
        })
    }
}
