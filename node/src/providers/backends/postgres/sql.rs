//! `wattle:sql` on PostgreSQL.
//!
//! Each statement is in a transaction of its own, so that a connection which breaks before that is committed has done
//! nothing, and the statement can be repeated. What a statement has set for its connection ends with it. A plain query needs
//! neither.

mod plain_query;
mod statement;
mod value;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::{BoxFuture, join};
use tokio::time::timeout;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlRequest, SqlStatement};

use self::plain_query::is_plain_query;
use self::statement::{explain, run, run_prepared};
use super::connections::{Connections, InUse};
use super::endpoint::{CONNECTIONS_SETTING, Endpoint, PASSWORD_SETTING, URL_SETTING, wrong};
use super::failure::{Failure, Remedy};
use super::{Kind, MAX_REPEATS, Settings};
use crate::providers::backends::{Service, Setting};
use crate::providers::sql::{Databases, Transaction};

pub(in crate::providers::backends) const SQL: Kind = Kind {
    name: "postgres",
    contract: "wattle:sql",
    settings: &[
        URL_SETTING,
        PASSWORD_SETTING,
        CONNECTIONS_SETTING,
        Setting { name: PREPARED, check: |number| prepared(number).map(drop) },
    ],
    open: |provider, _, settings| {
        Ok(Service::Sql(Arc::new(PostgresDatabases::open(provider, settings)?)))
    },
};

/// How many plain queries each connection keeps prepared. None unless it is said: a pooler may give a name that one node has
/// prepared to another one.
const PREPARED: &str = "prepared_statements";
const MAX_PREPARED: usize = 10_000;

fn prepared(number: &str) -> Result<usize, String> {
    let number = number.parse().ok().filter(|number| *number <= MAX_PREPARED);
    number.ok_or_else(|| format!("expected a number from 0 to {MAX_PREPARED}"))
}

/// To so many databases of a provider there are connections at a time.
const MAX_DATABASES: usize = 16;

/// Who declares a provider waits so long for it.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// What must not be there for the next one who gets the connection. `DISCARD ALL` would also take the statements that the
/// library prepares.
const RESET: &str = "SET SESSION AUTHORIZATION DEFAULT; RESET ALL; CLOSE ALL; UNLISTEN *; \
                     SELECT pg_advisory_unlock_all(); DISCARD TEMP; DISCARD SEQUENCES";

/// The databases of a server that a provider's user can use.
struct PostgresDatabases {
    endpoint: Endpoint,
    /// By their names.
    open: Mutex<HashMap<String, Arc<Connections>>>,
    /// The servers, for errors; without what is secret.
    servers: Arc<str>,
    /// The setting [`PREPARED`].
    prepared: usize,
}

impl PostgresDatabases {
    fn open(provider: &ComponentId, settings: &Settings) -> Result<Self, String> {
        let endpoint = Endpoint::new(provider, settings)?;
        let servers = endpoint.names().into();
        let most = settings.get(PREPARED).map_or(Ok(0), |number| prepared(number));
        let prepared = most.map_err(|why| wrong(PREPARED, provider, why))?;
        Ok(Self { endpoint, open: Mutex::default(), servers, prepared })
    }

    fn connections(&self, database: &str) -> Result<Arc<Connections>, SqlError> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(connections) = open.get(database) {
            return Ok(Arc::clone(connections));
        }
        if open.len() >= MAX_DATABASES {
            open.retain(|_, connections| Arc::strong_count(connections) > 1);
        }
        let other = |why| SqlError::new(SqlErrorKind::Other, why);
        if open.len() >= MAX_DATABASES {
            let why = format!("{MAX_DATABASES} databases of this provider are in use: try again");
            return Err(SqlError::new(SqlErrorKind::Busy, why));
        }
        // The URL says which one is meant where a component names none.
        let named = (database != SqlRequest::DEFAULT).then_some(database);
        let connections = Arc::new(self.endpoint.connect(named).map_err(other)?);
        open.insert(database.to_owned(), Arc::clone(&connections));
        Ok(connections)
    }

    async fn run_alone(
        &self,
        database: &str,
        statement: &SqlStatement,
    ) -> Result<SqlReply, SqlError> {
        let connections = self.connections(database)?;
        let is_plain = is_plain_query(&statement.text);
        let mut repeats = 0..MAX_REPEATS;
        loop {
            let ran = match is_plain {
                true => query_once(&connections, statement, self.prepared).await,
                false => run_once(&connections, statement).await,
            };
            match ran {
                Ok(reply) => return Ok(reply),
                Err(failure) if helps(&connections, &failure) && repeats.next().is_some() => {}
                Err(failure) => return Err(explain(&self.servers, failure)),
            }
        }
    }
}

/// A plain query, in one round trip; so many of them may be kept `prepared`.
async fn query_once(
    connections: &Connections,
    statement: &SqlStatement,
    prepared: usize,
) -> Result<SqlReply, Failure> {
    let connection = connections.take().await?;
    let ran = match prepared {
        0 => run(connection.client()?, statement).await,
        most => run_prepared(connection.pooled()?, statement, most).await,
    };
    if ran.as_ref().err().is_none_or(is_answered) {
        connection.give_back();
    }
    ran
}

/// Whether it is the server that says so, which is done with the statement then.
fn is_answered(failure: &Failure) -> bool {
    matches!(failure, Failure::Statement(error) if error.code().is_some())
}

/// A statement in a transaction of its own.
async fn run_once(
    connections: &Connections,
    statement: &SqlStatement,
) -> Result<SqlReply, Failure> {
    let connection = connections.take().await?;
    let client = connection.client()?;
    // In one go: the second does not wait until the first is answered.
    let (begun, ran) = join(client.batch_execute("BEGIN"), run(client, statement)).await;
    begun?;
    finish(connection, ran).await
}

async fn begin_once(connections: &Connections) -> Result<InUse, Failure> {
    let connection = connections.take().await?;
    connection.client()?.batch_execute("BEGIN").await?;
    Ok(connection)
}

/// Whether what has failed can be done again, nothing of it being committed; does what is to be done before.
fn helps(connections: &Connections, failure: &Failure) -> bool {
    let remedy = failure.remedy().filter(|_| !is_about_parameters(failure));
    match remedy {
        Some(Remedy::Repeat) => {}
        Some(Remedy::LeaveServer) => connections.leave_server(),
        Some(Remedy::Reconnect) => connections.renew(),
        // Tables are the component's own.
        Some(Remedy::CreateTable) | None => return false,
    }
    true
}

/// Where their number is wrong, the server speaks of the protocol, as of a connection that is no use any more.
fn is_about_parameters(failure: &Failure) -> bool {
    matches!(failure, Failure::Statement(error) if error.code() == Some(&SqlState::PROTOCOL_VIOLATION))
}

/// Commits what has `ran`, or rolls it back where that is an error; then the connection can be used again.
async fn finish<T>(connection: InUse, ran: Result<T, Failure>) -> Result<T, Failure> {
    match &ran {
        Ok(_) => end(connection, true).await?,
        // The server has answered. Else the connection is closed, which rolls back, too.
        Err(failure) if is_answered(failure) => {
            end(connection, false).await.unwrap_or_default();
        }
        Err(_) => {}
    }
    ran
}

async fn end(connection: InUse, commit: bool) -> Result<(), Failure> {
    let ended = end_on(connection.client()?, commit).await;
    if ended.is_ok() {
        connection.give_back();
    }
    ended
}

async fn end_on(client: &Client, commit: bool) -> Result<(), Failure> {
    let verb = if commit { "COMMIT" } else { "ROLLBACK" };
    match client.batch_execute(&format!("{verb}; {RESET}")).await {
        Err(error) if commit && is_open(&error) => {
            let why = format!("the connection broke while the change was committed: {error}");
            Err(SqlError::new(SqlErrorKind::Unavailable, why).into())
        }
        outcome => Ok(outcome?),
    }
}

/// Whether a commit that has failed so may be done all the same: the connection broke, or the server was stopped.
fn is_open(error: &Error) -> bool {
    let is_broken = |code: &SqlState| matches!(code.code().get(..2), Some("08" | "57"));
    error.code().is_none_or(is_broken)
}

impl Databases for PostgresDatabases {
    fn run<'a>(
        &'a self,
        database: &'a str,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(async move { self.run_alone(database, &statement).await })
    }

    fn begin<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Transaction>, SqlError>> {
        Box::pin(async move {
            let connections = self.connections(database)?;
            let mut repeats = 0..MAX_REPEATS;
            let connection = loop {
                match begin_once(&connections).await {
                    Ok(connection) => break connection,
                    Err(failure) if helps(&connections, &failure) && repeats.next().is_some() => {}
                    Err(failure) => return Err(explain(&self.servers, failure)),
                }
            };
            let servers = Arc::clone(&self.servers);
            Ok(Box::new(PostgresTransaction { connection, servers }) as Box<dyn Transaction>)
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let text = "SELECT 1".into();
            let asks = SqlStatement { text, parameters: Vec::new(), returns_rows: true };
            match timeout(CHECK_TIMEOUT, self.run_alone(SqlRequest::DEFAULT, &asks)).await {
                Ok(answer) => answer.map(drop).map_err(|error| error.why),
                Err(_) => Err(format!("no answer within {CHECK_TIMEOUT:?}")),
            }
        })
    }
}

/// A transaction, on a connection of its own.
struct PostgresTransaction {
    connection: InUse,
    servers: Arc<str>,
}

impl Transaction for PostgresTransaction {
    fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            let ran = async { run(self.connection.client()?, &statement).await };
            ran.await.map_err(|failure| explain(&self.servers, failure))
        })
    }

    fn end(self: Box<Self>, commit: bool) -> BoxFuture<'static, Result<(), SqlError>> {
        Box::pin(async move {
            let Self { connection, servers } = *self;
            end(connection, commit).await.map_err(|failure| explain(&servers, failure))
        })
    }
}

#[cfg(test)]
mod tests;
