//! `wattle:sql` on the node that serves a provider: the backend trait, and the open transactions.

mod answer;
mod component;
#[cfg(test)]
pub(crate) mod conformance;
mod control;
mod managed;
#[cfg(not(feature = "sqlite"))]
mod no_sqlite;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
mod process;
#[cfg(feature = "sqlite")]
pub(crate) mod sqlite;
mod transactions;

use std::sync::LazyLock;

use futures::future::BoxFuture;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::ContractId;
use wattle_contracts::provider::{SqlError, SqlErrorKind, SqlReply, SqlStatement};

use crate::error::BackendError;

pub use self::answer::Answer;
pub use self::component::ComponentDatabases;
pub use self::managed::Managed;
#[cfg(not(feature = "sqlite"))]
pub use self::no_sqlite::{SqlSnapshot, check_sql_copy};
#[cfg(feature = "sqlite")]
pub use self::sqlite::{MemoryDatabases, SqlEnvironment, SqlSnapshot, check_sql_copy};
pub use self::transactions::{Owner, Transactions, is_over};

/// The contract under which operations travel.
pub static CONTRACT: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed("wattle", "sql", "database"));

/// The databases of one provider. Whoever drops what they return before it is done gives the work up.
pub trait Databases: Send + Sync {
    /// Runs a statement by itself: after an error, nothing of it was done.
    fn run<'a>(
        &'a self,
        database: &'a str,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>>;

    /// Begins a transaction.
    fn begin<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Transaction>, SqlError>>;

    /// Whether they can be used; why not, for an operator.
    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>>;
}

/// An open transaction. Dropped, it is rolled back.
pub trait Transaction: Send {
    /// Runs a statement in it. After an error, it is not used any more.
    fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>>;

    /// Has all of it done, or nothing.
    fn end(self: Box<Self>, commit: bool) -> BoxFuture<'static, Result<(), SqlError>>;
}

/// The SQL error that a component gets for a call that failed.
pub fn failed(error: CallError) -> SqlError {
    let kind = match error.kind {
        ErrorKind::NotLinked | ErrorKind::NotAllowed => SqlErrorKind::Refused,
        ErrorKind::Unreachable | ErrorKind::Deadline => SqlErrorKind::Unavailable,
        ErrorKind::Overloaded => SqlErrorKind::Busy,
        ErrorKind::Trapped | ErrorKind::Cancelled | ErrorKind::Internal => SqlErrorKind::Other,
    };
    SqlError::new(kind, error.message)
}
