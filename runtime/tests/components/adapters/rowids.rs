//! The last rowid and the changes of `spin:sqlite`, on a connection of the node that other callers use, too.

use std::future::ready;
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use wattle_contracts::call::TraceContext;
use wattle_contracts::id::{ComponentId, ContractId};
use wattle_contracts::provider::{
    SqlError, SqlErrorKind, SqlReply, SqlRows, SqlStatement, SqlValue,
};
use wattle_runtime::{
    Actor, ActorConfig, CallContext, HostServices, HttpBody, HttpOutError, HttpTimeouts,
    ImportRoute, KeyValue, KeyValueError, Limits, LogLevel, SqlDatabase, SqlTransaction,
};

use super::{call, with_heap};
use crate::common::{Node, id};

/// The counters that another caller leaves on the connection before each use.
const OTHERS: [i64; 2] = [40, 41];

/// A host with one connection. Each statement ends with its effect: `rowid=7 changes=2`.
#[derive(Clone, Default)]
struct Shared(Arc<Mutex<Connection>>);

#[derive(Default)]
struct Connection {
    /// The last rowid, and the changes.
    counters: [i64; 2],
    transactions: usize,
    /// The component's statements of the open transaction.
    pending: Vec<String>,
    done: Vec<String>,
}

impl Connection {
    fn run(&mut self, statement: SqlStatement) -> Result<SqlReply, SqlError> {
        let SqlStatement { text, parameters, returns_rows } = statement;
        let told = |name| text.split(' ').find_map(|word| word.strip_prefix(name)?.parse().ok());
        if text.contains("broken") {
            return Err(SqlError::new(SqlErrorKind::Syntax, "it can't be read"));
        }
        if let [SqlValue::Integer(rowid)] = parameters[..] {
            self.counters = [rowid, 1];
        } else if !text.contains("TEMP") && !text.contains("changes()") {
            let [rowid, changes] = self.counters;
            self.counters = [told("rowid=").unwrap_or(rowid), told("changes=").unwrap_or(changes)];
            self.pending.push(text.replace("last_insert_rowid()", &rowid.to_string()));
        }
        if !returns_rows {
            return Ok(SqlReply::Changed(self.counters[1].cast_unsigned()));
        }
        let (columns, types) = (vec![String::new(); 2], vec![String::new(); 2]);
        let rows = vec![self.counters.map(SqlValue::Integer).into()];
        Ok(SqlReply::Rows(SqlRows { columns, types, rows }))
    }

    fn take(&mut self) {
        self.counters = OTHERS;
        self.pending.clear();
    }

    fn commit(&mut self) {
        self.done.append(&mut self.pending);
    }
}

impl SqlDatabase for Shared {
    fn run<'a>(
        &'a self,
        _: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        let mut connection = self.0.lock().unwrap();
        connection.take();
        let reply = connection.run(statement);
        connection.commit();
        Box::pin(ready(reply))
    }

    fn begin<'a>(
        &'a self,
        _: &'a CallContext,
    ) -> BoxFuture<'a, Result<Arc<dyn SqlTransaction>, SqlError>> {
        let mut connection = self.0.lock().unwrap();
        connection.take();
        connection.transactions += 1;
        Box::pin(ready(Ok(Arc::new(self.clone()) as Arc<dyn SqlTransaction>)))
    }
}

impl SqlTransaction for Shared {
    fn run<'a>(
        &'a self,
        _: &'a CallContext,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        Box::pin(ready(self.0.lock().unwrap().run(statement)))
    }

    fn end<'a>(&'a self, _: &'a CallContext, commit: bool) -> BoxFuture<'a, Result<(), SqlError>> {
        if commit {
            self.0.lock().unwrap().commit();
        }
        Box::pin(ready(Ok(())))
    }
}

impl HostServices for Shared {
    fn sql(&self, _: &ComponentId, _: &str) -> Result<Arc<dyn SqlDatabase>, SqlError> {
        Ok(Arc::new(self.clone()))
    }

    fn import_route(&self, of: &ComponentId, to: &ContractId, name: &str) -> Arc<dyn ImportRoute> {
        Node::new().import_route(of, to, name)
    }

    fn key_value(&self, _: &ComponentId, _: &str) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        Err(KeyValueError::NoSuchStore)
    }

    fn log(&self, _: &ComponentId, _: TraceContext, _: LogLevel, _: &str, _: &str) {}

    fn send_http<'a>(
        &'a self,
        _: CallContext,
        _: &'a ComponentId,
        _: http::Request<HttpBody>,
        _: HttpTimeouts,
    ) -> BoxFuture<'a, Result<http::Response<HttpBody>, HttpOutError>> {
        Box::pin(ready(Err(HttpOutError::NotFound)))
    }
}

/// Runs statements, each with the number of rows, the rowid and the changes that are expected after it.
async fn check(cases: &[(&str, (i32, i64, u64))]) -> Connection {
    let host = Shared::default();
    let config = ActorConfig { id: id("shop/probe"), config: [].into(), limits: Limits::default() };
    let component = with_heap(include_str!("spin-sqlite-3.wat"));
    let probe = Actor::new(&component, config, Arc::new(host.clone())).unwrap();
    let (statements, expected): (Vec<&str>, Vec<_>) = cases.iter().copied().unzip();
    assert_eq!(call(&probe, "run", &format!("{statements:?}")).await, format!("{expected:?}"));
    std::mem::take(&mut *host.0.lock().unwrap())
}

#[tokio::test]
async fn a_connection_has_the_counters_of_its_own_statements() {
    let connection = check(&[
        ("SELECT 1", (1, 0, 0)),
        ("INSERT INTO a rowid=7 changes=2", (1, 7, 2)),
        ("SELECT 2", (1, 7, 2)),
        ("UPDATE a changes=3", (0, 7, 3)),
        ("DELETE FROM a returning changes=4", (1, 7, 4)),
        ("INSERT OR IGNORE INTO a changes=0", (1, 7, 0)),
        ("INSERT INTO broken", (-1, 7, 0)),
        ("UPDATE broken", (-1, 7, 0)),
        ("SELECT last_insert_rowid()", (1, 7, 0)),
    ])
    .await;
    assert_eq!(connection.done.last().unwrap(), "SELECT 7");
}

#[tokio::test]
async fn a_connection_that_replaces_another_starts_at_zero() {
    check(&[("INSERT INTO a rowid=7 changes=2", (1, 7, 2)), ("", (1, 0, 0))]).await;
}

#[tokio::test]
async fn the_rowid_of_another_caller_is_distinguished_from_an_equal_own_rowid() {
    let (upsert, insert) = ("INSERT INTO a changes=1", "INSERT INTO b rowid=40 changes=1");
    let connection = check(&[(upsert, (1, 0, 1)), (insert, (1, 40, 1))]).await;
    assert_eq!(connection.done, [upsert, insert]);
}

#[tokio::test]
async fn a_statement_is_classified_past_comments_quotes_and_brackets() {
    let connection = check(&[
        ("-- select\n/* values */ replace into a rowid=1 changes=1", (1, 1, 1)),
        (r#"WITH "select" AS (SELECT ')') INSERT INTO a rowid=2 changes=2"#, (1, 2, 2)),
        ("with [values] as (values (1)) delete from a changes=3", (0, 2, 3)),
        ("WITH replace AS (SELECT 1) SELECT 'insert into'", (1, 2, 3)),
        ("CREATE TRIGGER t AFTER UPDATE ON a BEGIN DELETE FROM b; END", (1, 2, 3)),
        ("/* insert into", (1, 2, 3)),
    ])
    .await;
    // Only inserts block other writers between two calls.
    assert_eq!(connection.transactions, 2);
}
