//! A component that serves SQL databases by exporting `wattle:sql/database`.
//!
//! The database is opened for each standalone statement, like a bucket for each request. A
//! transaction keeps its instance.

use std::sync::{Arc, LazyLock};

use futures::future::BoxFuture;
use wasmtime::component::ResourceAny;
use wattle_contracts::call::CallError;
use wattle_contracts::id::ContractId;
use wattle_contracts::provider::{SqlError, SqlReply, SqlRows, SqlStatement};

use super::Actor;
use super::session::Session;
use crate::host::sql::{Answer, Error, Value};
use crate::host_services::CallContext;

static DATABASE: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wattle", "sql", "database"));

/// The outer error is a failure of the component. The inner one is an error that it returns.
type Outcome<T> = Result<Result<T, SqlError>, CallError>;

/// An open transaction in an instance of a component. Dropping it discards the instance.
pub struct ComponentTransaction {
    session: Session,
    connection: ResourceAny,
    transaction: ResourceAny,
}

impl Actor {
    /// Runs a standalone statement in a database that the component exports.
    pub fn sql<'a>(
        self: &'a Arc<Self>,
        context: CallContext,
        database: &'a str,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Outcome<SqlReply>> {
        Box::pin(async move {
            let (mut session, connection) = match self.connect(context, database).await? {
                Ok(open) => open,
                Err(error) => return Ok(Err(error)),
            };
            let functions = ["[method]connection.query", "[method]connection.execute"];
            let reply = run(&mut session, connection, functions, statement).await?;
            close(session, connection).await;
            Ok(reply)
        })
    }

    /// Begins a transaction, which must end by the deadline of `context`.
    pub fn begin_transaction<'a>(
        self: &'a Arc<Self>,
        context: CallContext,
        database: &'a str,
    ) -> BoxFuture<'a, Outcome<ComponentTransaction>> {
        Box::pin(async move {
            let (mut session, connection) = match self.connect(context, database).await? {
                Ok(open) => open,
                Err(error) => return Ok(Err(error)),
            };
            let begun: Result<ResourceAny, Error> =
                session.call((&DATABASE, "[method]connection.begin"), (connection,)).await?;
            match begun {
                Ok(transaction) => {
                    Ok(Ok(ComponentTransaction { session, connection, transaction }))
                }
                Err(error) => {
                    close(session, connection).await;
                    Ok(Err(error.into()))
                }
            }
        })
    }

    async fn connect(
        self: &Arc<Self>,
        context: CallContext,
        database: &str,
    ) -> Outcome<(Session, ResourceAny)> {
        let mut session = Session::begin(self, context)?;
        let opened: Result<ResourceAny, Error> =
            session.call((&DATABASE, "[static]connection.open"), (database.to_owned(),)).await?;
        match opened {
            Ok(connection) => Ok(Ok((session, connection))),
            Err(error) => {
                session.end();
                Ok(Err(error.into()))
            }
        }
    }
}

impl ComponentTransaction {
    /// Runs a statement in it.
    pub fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Outcome<SqlReply>> {
        Box::pin(async move {
            self.session.renew();
            let functions = ["[method]transaction.query", "[method]transaction.execute"];
            run(&mut self.session, self.transaction, functions, statement).await
        })
    }

    /// Commits or rolls back the transaction.
    pub fn end(self, commit: bool) -> BoxFuture<'static, Outcome<()>> {
        Box::pin(async move {
            let Self { mut session, connection, transaction } = self;
            session.renew();
            let function =
                if commit { "[static]transaction.commit" } else { "[static]transaction.roll-back" };
            let ended: Result<(), Error> =
                session.call((&DATABASE, function), (transaction,)).await?;
            close(session, connection).await;
            Ok(ended.map_err(Into::into))
        })
    }
}

/// Runs a statement on a connection or in a transaction, which has these two functions.
async fn run(
    session: &mut Session,
    handle: ResourceAny,
    [query, execute]: [&str; 2],
    statement: SqlStatement,
) -> Outcome<SqlReply> {
    let SqlStatement { text, parameters, returns_rows } = statement;
    let parameters: Vec<Value> = parameters.into_iter().map(Into::into).collect();
    let arguments = (handle, text, parameters);
    let reply = if returns_rows {
        let found: Result<Answer, Error> = session.call((&DATABASE, query), arguments).await?;
        found.map(|Answer { columns, types, rows }| {
            let rows = rows.into_iter().map(|row| row.into_iter().map(Into::into).collect());
            SqlReply::Rows(SqlRows { columns, types, rows: rows.collect() })
        })
    } else {
        let changed: Result<u64, Error> = session.call((&DATABASE, execute), arguments).await?;
        changed.map(SqlReply::Changed)
    };
    Ok(reply.map_err(Into::into))
}

/// Closes the connection. A failure goes to the component's log, and changes neither the commit nor
/// the reply.
async fn close(mut session: Session, connection: ResourceAny) {
    _ = session.release(connection).await;
    session.end();
}
