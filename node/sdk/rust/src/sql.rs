//! SQL databases. Parameters are `$1`, `$2` and so on. A row is read into any type with `serde::Deserialize`: a struct
//! by column names, a tuple by position, or a plain value if it has one column.

mod row;
mod value;

use std::ops::Deref;

use serde::de::DeserializeOwned;
pub use value::{Params, ToValue, Value};

use crate::backend::sql as backend;
use crate::{Error, ErrorKind, Result};

/// A connection, on which each statement is its own transaction. It has the methods of [`Executor`].
#[derive(Debug)]
pub struct Database(Executor);

/// A database or a transaction, which runs statements.
#[derive(Debug)]
pub struct Executor(backend::Session);

/// The untyped result of a query.
#[derive(Debug, Clone, PartialEq)]
pub struct Rows {
    /// The column names. PostgreSQL returns none if there are no rows.
    pub columns: Vec<String>,
    /// The rows, each with a value for each column.
    pub rows: Vec<Vec<Value>>,
}

/// Opens a database. Every provider has one that is named `default`.
pub fn open(name: &str) -> Result<Database> {
    Ok(Database(Executor(backend::Session::open(name)?)))
}

impl Database {
    /// Runs `work` in a transaction, which commits if it returns `Ok` and no statement has failed.
    ///
    /// `work` may return any error that an [`Error`] converts into. A closure that ends in `Ok(…)` leaves that type open, so
    /// name it with `-> Result<_>`. Otherwise a `?` after the call fails with "type annotations needed" (E0283).
    ///
    /// ```no_run
    /// use wattle_sdk::{Result, sql};
    ///
    /// sql::open("default")?.transaction(|tx| -> Result<_> {
    ///     tx.execute("DELETE FROM readings WHERE sensor = $1", ["oven"])?;
    ///     tx.execute("INSERT INTO readings (sensor, value) VALUES ($1, $2)", ("oven", 20.0))?;
    ///     Ok(())
    /// })?;
    /// # Ok::<(), wattle_sdk::Error>(())
    /// ```
    pub fn transaction<T, E: From<Error>>(
        &self,
        work: impl FnOnce(&Executor) -> Result<T, E>,
    ) -> Result<T, E> {
        let transaction = self.begin()?;
        let value = work(&transaction)?;
        transaction.commit()?;
        Ok(value)
    }

    /// Begins a transaction.
    pub fn begin(&self) -> Result<Transaction> {
        let Self(Executor(session)) = self;
        Ok(Transaction(Executor(session.begin()?)))
    }
}

/// An open transaction, with the methods of [`Executor`]. It rolls back when a statement fails, or when it is dropped.
#[derive(Debug)]
#[must_use = "a transaction rolls back without `commit`"]
pub struct Transaction(Executor);

impl Transaction {
    /// Commits the transaction.
    pub fn commit(self) -> Result<()> {
        let Self(Executor(session)) = self;
        session.commit()
    }
}

impl Executor {
    /// Runs a statement, and returns the number of rows that it has inserted, changed or deleted.
    pub fn execute(&self, statement: &str, params: impl Params) -> Result<u64> {
        self.0.execute(statement, params.values()?)
    }

    /// Returns all rows.
    pub fn query<T: DeserializeOwned>(
        &self,
        statement: &str,
        params: impl Params,
    ) -> Result<Vec<T>> {
        let Rows { columns, rows } = self.query_untyped(statement, params)?;
        rows.into_iter().map(|values| row::decode(&columns, values)).collect()
    }

    /// Returns the only row, if there is one. Several rows are an error.
    pub fn query_optional<T: DeserializeOwned>(
        &self,
        statement: &str,
        params: impl Params,
    ) -> Result<Option<T>> {
        let mut rows = self.query(statement, params)?;
        match rows.len() {
            0 | 1 => Ok(rows.pop()),
            count => Err(Error::invalid(format!("expected one row, but got {count}: {statement}"))),
        }
    }

    /// Returns the only row. Any other number of rows is an error.
    pub fn query_one<T: DeserializeOwned>(
        &self,
        statement: &str,
        params: impl Params,
    ) -> Result<T> {
        self.query_optional(statement, params)?.ok_or_else(|| {
            Error::new(ErrorKind::NotFound, format!("expected one row, but got none: {statement}"))
        })
    }

    /// Returns all rows, for a statement whose columns are not known in advance.
    pub fn query_untyped(&self, statement: &str, params: impl Params) -> Result<Rows> {
        self.0.query(statement, params.values()?)
    }
}

impl Deref for Database {
    type Target = Executor;

    fn deref(&self) -> &Executor {
        &self.0
    }
}

impl Deref for Transaction {
    type Target = Executor;

    fn deref(&self) -> &Executor {
        &self.0
    }
}
