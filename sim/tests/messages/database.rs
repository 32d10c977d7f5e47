//! An SQLite database in memory, with its backups.

use rand::RngExt as _;
use rusqlite::backup::Backup;
use rusqlite::types::Value;
use rusqlite::{Connection, Row, params_from_iter};
use wattle_contracts::provider::{
    SqlError, SqlErrorKind, SqlReply, SqlRows, SqlStatement, SqlValue,
};
use wattle_sim::rng::Seeded;

pub(crate) struct Database {
    connection: Connection,
    /// The backups of its present history, the oldest first.
    backups: Vec<Connection>,
}

impl Database {
    /// Creates a database with `schema`, and backs it up.
    pub(crate) fn new(schema: &str) -> Self {
        let connection = Connection::open_in_memory().unwrap();
        connection.set_prepared_statement_cache_capacity(64);
        connection.execute_batch(schema).unwrap();
        let mut database = Self { connection, backups: Vec::new() };
        database.back_up();
        database
    }

    pub(crate) fn back_up(&mut self) {
        self.backups.push(self.copy().connection);
    }

    /// Another database with the same data.
    pub(crate) fn copy(&self) -> Self {
        let mut connection = Connection::open_in_memory().unwrap();
        Backup::new(&self.connection, &mut connection).unwrap().step(-1).unwrap();
        Self { connection, backups: Vec::new() }
    }

    /// Goes back to one of the last backups, and returns its index.
    pub(crate) fn restore(&mut self, rng: &mut Seeded) -> usize {
        let index = rng.random_range(self.backups.len().saturating_sub(3)..self.backups.len());
        self.backups.truncate(index + 1);
        self.forget_statements();
        Backup::new(&self.backups[index], &mut self.connection).unwrap().step(-1).unwrap();
        index
    }

    /// Takes the data of `earlier`, and keeps its backups.
    pub(crate) fn return_to(&mut self, earlier: &Self) {
        self.forget_statements();
        Backup::new(&earlier.connection, &mut self.connection).unwrap().step(-1).unwrap();
    }

    /// Runs a statement. Only a missing table may fail it.
    pub(crate) fn run(&self, statement: &SqlStatement) -> Result<SqlReply, SqlError> {
        let mut prepared = match self.connection.prepare_cached(&statement.text) {
            Ok(prepared) => prepared,
            Err(error) if error.to_string().contains("no such table") => {
                return Err(SqlError::new(SqlErrorKind::NoSuchTable, error.to_string()));
            }
            Err(error) => panic!("{error}: {}", statement.text),
        };

        // SQLite numbers `$2` by its first appearance, and not by its name.
        let parameters: Vec<Value> = (1..=prepared.parameter_count())
            .map(|index| prepared.parameter_name(index).unwrap()[1..].parse::<usize>().unwrap())
            .map(|number| to_sqlite(&statement.parameters[number - 1]))
            .collect();
        let width = prepared.column_count();
        let read = |row: &Row<'_>| (0..width).map(|at| row.get(at).map(from_sqlite)).collect();
        let rows = prepared.query_map(params_from_iter(parameters), read).unwrap();
        let rows: Vec<Vec<SqlValue>> = rows.map(Result::unwrap).collect();
        Ok(if statement.returns_rows {
            SqlReply::Rows(SqlRows { columns: Vec::new(), types: Vec::new(), rows })
        } else {
            SqlReply::Changed(self.connection.changes())
        })
    }

    pub(crate) fn execute(&self, text: &str) {
        self.connection.execute_batch(text).unwrap();
    }

    pub(crate) fn end(&self, commits: bool) {
        self.execute(if commits { "COMMIT" } else { "ROLLBACK" });
    }

    pub(crate) fn forget_statements(&self) {
        self.connection.flush_prepared_statement_cache();
    }

    /// The rows of a query; none if a table is missing.
    pub(crate) fn select<T>(
        &self,
        text: &str,
        read: impl FnMut(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Vec<T> {
        match self.connection.prepare_cached(text) {
            Ok(mut query) => query.query_map([], read).unwrap().map(Result::unwrap).collect(),
            Err(error) if error.to_string().contains("no such table") => Vec::new(),
            Err(error) => panic!("{error}: {text}"),
        }
    }

    /// The first column of a query.
    pub(crate) fn numbers(&self, text: &str) -> Vec<usize> {
        self.select(text, |row| Ok(row.get::<_, i64>(0)? as usize))
    }
}

fn to_sqlite(value: &SqlValue) -> Value {
    match value.clone() {
        SqlValue::Null => Value::Null,
        SqlValue::Boolean(value) => Value::Integer(value.into()),
        SqlValue::Integer(value) => Value::Integer(value),
        SqlValue::Real(value) => Value::Real(value),
        SqlValue::Text(value) => Value::Text(value),
        SqlValue::Blob(value) => Value::Blob(value),
    }
}

fn from_sqlite(value: Value) -> SqlValue {
    match value {
        Value::Null => SqlValue::Null,
        Value::Integer(value) => SqlValue::Integer(value),
        Value::Real(value) => SqlValue::Real(value),
        Value::Text(value) => SqlValue::Text(value),
        Value::Blob(value) => SqlValue::Blob(value),
    }
}
