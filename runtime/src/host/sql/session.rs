//! A component's connection, which turns `BEGIN`, `COMMIT` and `ROLLBACK` into transactions of the contract.
//!
//! Only a statement, or the end of the call, takes a session out of its transaction. After the database has rolled back,
//! the following statements therefore fail, and none is committed by itself.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use wattle_contracts::provider::{
    SqlControl, SqlError, SqlErrorKind, SqlReply, SqlRows, SqlStatement,
};

use super::call::SqlCall;
use super::recoverable::Recoverable;
use crate::host_services::{SqlDatabase, SqlTransaction};

/// Maximum size of the savepoint names and modes that are kept for one transaction, in bytes.
const MAX_KEPT_BYTES: usize = 16 << 10;

#[derive(Debug, thiserror::Error)]
pub(super) enum SessionError {
    #[error(
        "no transaction is open on this connection: run BEGIN first, on the same connection and in the same call"
    )]
    NoTransaction,
    #[error("a transaction is already open on this connection: end it first, or use SAVEPOINT")]
    Nested,
    #[error(
        "the transaction was rolled back, because a statement was cancelled or got no response: run ROLLBACK, and begin again"
    )]
    RolledBack,
    #[error("two-phase commit is not supported: use COMMIT or ROLLBACK")]
    TwoPhase,
    #[error("the transaction statement is followed by more text: run statements one by one")]
    Malformed,
    #[error("a transaction statement takes no parameters")]
    Parameters,
    #[error(
        "the transaction's savepoint names and modes exceed {MAX_KEPT_BYTES} bytes: release some savepoints"
    )]
    TooLarge,
}

impl From<SessionError> for SqlError {
    fn from(error: SessionError) -> Self {
        use SessionError as E;
        let kind = match error {
            E::NoTransaction | E::Nested | E::TwoPhase => SqlErrorKind::Refused,
            E::RolledBack => SqlErrorKind::RolledBack,
            E::Malformed | E::Parameters => SqlErrorKind::Syntax,
            E::TooLarge => SqlErrorKind::TooLarge,
        };
        Self::new(kind, error.to_string())
    }
}

/// An open database. Its user runs one statement at a time. Dropping it rolls back.
pub(crate) struct Session {
    pub(super) database: Arc<dyn SqlDatabase>,
    pub(super) name: Arc<str>,
    open: Mutex<Option<Open>>,
}

struct Open {
    transaction: Arc<dyn SqlTransaction>,
    /// Its `SET TRANSACTION` statements, which `AND CHAIN` repeats.
    modes: Vec<String>,
    /// Its savepoints, if the first of them has begun it. Releasing that one commits, as in SQLite.
    savepoints: Vec<String>,
}

impl Session {
    pub(super) fn new(database: Arc<dyn SqlDatabase>, name: &str) -> Self {
        Self { database, name: name.into(), open: Mutex::default() }
    }

    /// The transaction that a statement has begun.
    pub(super) fn transaction(&self) -> Option<Arc<dyn SqlTransaction>> {
        self.open().as_ref().map(|open| Arc::clone(&open.transaction))
    }

    /// Rolls back without waiting.
    pub(super) fn abandon(&self) {
        *self.open() = None;
    }

    pub(super) async fn run(
        &self,
        call: &SqlCall,
        statement: SqlStatement,
    ) -> Result<SqlReply, SqlError> {
        let Some(control) = SqlControl::parse(&statement.text) else {
            return call.forward(statement).await;
        };
        if !statement.parameters.is_empty() {
            return Err(SessionError::Parameters.into());
        }
        // Boxed, so that the future of an ordinary statement stays small.
        Box::pin(self.control(call, control, &statement)).await?;
        Ok(if statement.returns_rows {
            SqlReply::Rows(SqlRows::default())
        } else {
            SqlReply::Changed(0)
        })
    }

    async fn control(
        &self,
        call: &SqlCall,
        control: SqlControl<'_>,
        statement: &SqlStatement,
    ) -> Result<(), SqlError> {
        let kept = self.open().as_ref().map(Open::kept_bytes);
        let added = match control {
            SqlControl::Begin { modes: Some(text) } | SqlControl::Savepoint(text) => text.len(),
            SqlControl::SetModes => statement.text.len(),
            _ => 0,
        };
        if added > 0 && kept.unwrap_or(0) + added > MAX_KEPT_BYTES {
            return Err(SessionError::TooLarge.into());
        }
        match (control, kept.is_some()) {
            (SqlControl::TwoPhase, _) => Err(SessionError::TwoPhase.into()),
            (SqlControl::Malformed, _) => Err(SessionError::Malformed.into()),
            (SqlControl::Begin { modes }, _) => {
                let modes = modes.map(|modes| format!("SET TRANSACTION {modes}"));
                self.begin(call, Vec::from_iter(modes)).await
            }
            (SqlControl::Savepoint(name), false) => {
                let transaction = call.begin().await?;
                call.run_in(&*transaction, statement.clone()).await?;
                *self.open() = Some(Open::new(transaction, Vec::new(), vec![name.into()]));
                Ok(())
            }
            // Error handlers roll back after a failed `COMMIT`, too.
            (SqlControl::End { commit: false, chain: false }, false) => Ok(()),
            (_, false) => Err(SessionError::NoTransaction.into()),
            (SqlControl::End { commit, chain }, true) => self.end(call, commit, chain).await,
            (_, true) => {
                call.forward(statement.clone()).await?;
                let commits =
                    self.open().as_mut().is_some_and(|open| open.note(control, &statement.text));
                if commits { self.end(call, true, false).await } else { Ok(()) }
            }
        }
    }

    async fn begin(&self, call: &SqlCall, modes: Vec<String>) -> Result<(), SqlError> {
        let transaction = call.begin().await?;
        for mode in &modes {
            call.run_in(&*transaction, SqlStatement::change(mode, Vec::new())).await?;
        }
        *self.open() = Some(Open::new(transaction, modes, Vec::new()));
        Ok(())
    }

    async fn end(&self, call: &SqlCall, commit: bool, chain: bool) -> Result<(), SqlError> {
        let Open { transaction, modes, .. } =
            self.open().take().ok_or(SessionError::NoTransaction)?;
        call.end(&*transaction, commit).await?;
        if chain { self.begin(call, modes).await } else { Ok(()) }
    }

    fn open(&self) -> MutexGuard<'_, Option<Open>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Open {
    fn new(
        transaction: Arc<dyn SqlTransaction>,
        modes: Vec<String>,
        savepoints: Vec<String>,
    ) -> Self {
        Self { transaction: Arc::new(Recoverable::new(transaction)), modes, savepoints }
    }

    fn kept_bytes(&self) -> usize {
        self.modes.iter().chain(&self.savepoints).map(String::len).sum()
    }

    /// Follows a statement that has succeeded. Returns whether it has released the savepoint that began the transaction.
    fn note(&mut self, control: SqlControl<'_>, text: &str) -> bool {
        let (name, keeps) = match control {
            SqlControl::Release(name) => (name, false),
            SqlControl::RollBackTo(name) => (name, true),
            SqlControl::Savepoint(name) if !self.savepoints.is_empty() => {
                self.savepoints.push(name.into());
                return false;
            }
            SqlControl::SetModes => {
                self.modes.push(text.into());
                return false;
            }
            _ => return false,
        };
        let found = self.savepoints.iter().rposition(|saved| saved.eq_ignore_ascii_case(name));
        let Some(position) = found else { return false };
        self.savepoints.truncate(position + usize::from(keeps));
        self.savepoints.is_empty()
    }
}
