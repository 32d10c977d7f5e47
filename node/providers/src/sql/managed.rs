//! Gives transaction control statements the same meaning on every backend.
//!
//! A statement by itself shares no connection with the next one, so it can't control a transaction and is refused. Inside a
//! transaction of the contract, `BEGIN` opens a block that is a savepoint: a script may bring its own `BEGIN` and `COMMIT`,
//! and no statement can end the transaction around it. A `BEGIN` on a component's connection does not get here: the runtime
//! turns it into a transaction of the contract.

use futures::future::BoxFuture;
use wattle_contracts::id::Digest;
use wattle_contracts::provider::{SqlControl, SqlError, SqlErrorKind, SqlReply, SqlStatement};
use wattle_runtime::PendingCommits;

use super::{Databases, RowCollector, Transaction};
use crate::error::BackendError;

/// The name of a block's savepoint.
const SAVEPOINT: &str = "wattle_block";

/// The error for a transaction control statement that can't be executed.
#[derive(Debug, thiserror::Error)]
enum ControlError {
    #[error(
        "a transaction statement has no effect here, because each statement is committed by itself: call `begin` of \
         wattle:sql, and run the statements on the transaction that it returns"
    )]
    NoTransaction,
    #[error(
        "a statement can't end a transaction that no BEGIN statement has opened: call `commit` or `roll-back` of wattle:sql"
    )]
    NoBlock,
    #[error("an earlier BEGIN is still open: end it first, or use SAVEPOINT")]
    NestedBlock,
    #[error("two-phase commit is not supported: call `commit` or `roll-back` of wattle:sql")]
    TwoPhase,
    #[error("the transaction statement is followed by more text: run statements one by one")]
    Malformed,
    #[error("a transaction statement takes no parameters")]
    Parameters,
}

impl From<ControlError> for SqlError {
    fn from(error: ControlError) -> Self {
        let is_syntax = matches!(error, ControlError::Malformed | ControlError::Parameters);
        let kind = if is_syntax { SqlErrorKind::Syntax } else { SqlErrorKind::Refused };
        Self::new(kind, error.to_string())
    }
}

/// The databases of a backend, as components get them.
pub struct Managed<'d>(pub &'d dyn Databases);

impl Databases for Managed<'_> {
    fn run<'a>(
        &'a self,
        database: &'a str,
        statement: SqlStatement,
    ) -> BoxFuture<'a, Result<SqlReply, SqlError>> {
        let error = match SqlControl::parse(&statement.text) {
            None => return self.0.run(database, statement),
            Some(SqlControl::TwoPhase) => ControlError::TwoPhase,
            Some(_) => ControlError::NoTransaction,
        };
        Box::pin(std::future::ready(Err(error.into())))
    }

    fn begin<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Transaction>, SqlError>> {
        Box::pin(async move {
            let inner = self.0.begin(database).await?;
            Ok(Box::new(ManagedTransaction { inner, block: Block::Closed }) as Box<dyn Transaction>)
        })
    }

    fn begin_read<'a>(
        &'a self,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Option<Box<dyn Transaction>>, SqlError>> {
        Box::pin(async move {
            let Some(inner) = self.0.begin_read(database).await? else { return Ok(None) };
            Ok(Some(Box::new(ManagedTransaction { inner, block: Block::Closed })
                as Box<dyn Transaction>))
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        self.0.check()
    }
}

struct ManagedTransaction {
    inner: Box<dyn Transaction>,
    block: Block,
}

/// The state of the block between the statements `BEGIN` and `COMMIT`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Block {
    Closed,
    /// Open, without a savepoint yet: PostgreSQL refuses to set the isolation level after one.
    Empty,
    Saved,
}

impl ManagedTransaction {
    async fn execute(&mut self, text: String) -> Result<(), SqlError> {
        let statement = SqlStatement { text, parameters: Vec::new(), returns_rows: false };
        self.inner.run(statement).await.map(drop)
    }

    async fn begin_block(&mut self, modes: Option<&str>) -> Result<(), SqlError> {
        if self.block != Block::Closed {
            return Err(ControlError::NestedBlock.into());
        }
        if let Some(modes) = modes {
            self.execute(format!("SET TRANSACTION {modes}")).await?;
        }
        self.block = Block::Empty;
        Ok(())
    }

    async fn end_block(&mut self, commit: bool, chain: bool) -> Result<(), SqlError> {
        match self.block {
            Block::Closed => return Err(ControlError::NoBlock.into()),
            Block::Empty => {}
            Block::Saved => {
                if !commit {
                    self.execute(format!("ROLLBACK TO SAVEPOINT {SAVEPOINT}")).await?;
                }
                self.execute(format!("RELEASE SAVEPOINT {SAVEPOINT}")).await?;
            }
        }
        self.block = if chain { Block::Empty } else { Block::Closed };
        Ok(())
    }
}

impl Transaction for ManagedTransaction {
    fn run_ahead(&mut self) -> Option<PendingCommits> {
        self.inner.run_ahead()
    }

    fn run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        Box::pin(async move {
            match SqlControl::parse(&statement.text) {
                None
                | Some(
                    SqlControl::Savepoint(_) | SqlControl::Release(_) | SqlControl::RollBackTo(_),
                ) => {
                    if self.block == Block::Empty {
                        self.execute(format!("SAVEPOINT {SAVEPOINT}")).await?;
                        self.block = Block::Saved;
                    }
                    return self.inner.run(statement).await;
                }
                Some(SqlControl::SetModes) => return self.inner.run(statement).await,
                Some(SqlControl::TwoPhase) => return Err(ControlError::TwoPhase.into()),
                Some(SqlControl::Malformed) => return Err(ControlError::Malformed.into()),
                Some(_) if !statement.parameters.is_empty() => {
                    return Err(ControlError::Parameters.into());
                }
                Some(SqlControl::Begin { modes }) => self.begin_block(modes).await?,
                Some(SqlControl::End { commit, chain }) => self.end_block(commit, chain).await?,
            }
            Ok(if statement.returns_rows {
                RowCollector::default().into()
            } else {
                SqlReply::Changed(0)
            })
        })
    }

    fn try_run(&mut self, statement: SqlStatement) -> BoxFuture<'_, Result<SqlReply, SqlError>> {
        use SqlControl::{Release, RollBackTo, Savepoint};
        match (SqlControl::parse(&statement.text), self.block) {
            (None | Some(Savepoint(_) | Release(_) | RollBackTo(_)), Block::Closed) => {
                self.inner.try_run(statement)
            }
            _ => self.run(statement),
        }
    }

    fn fingerprint(&mut self) -> BoxFuture<'_, Result<Option<Digest>, SqlError>> {
        self.inner.fingerprint()
    }

    fn end(self: Box<Self>, commit: bool) -> BoxFuture<'static, Result<(), SqlError>> {
        self.inner.end(commit)
    }
}
