//! A connection or a transaction, with a node's rules for `BEGIN`, `COMMIT`, `ROLLBACK` and savepoints.

// This file is the node's own parser.
mod control;
mod counters;
mod sqlite;

use std::cell::Cell;
use std::rc::Rc;

use rusqlite::Connection;

use self::control::SqlControl;
use self::counters::Counters;
use self::sqlite::{connect, convert};
use super::{Service, reach, with};
use crate::sql::{Rows, Value};
use crate::{Error, ErrorKind, Result};

/// The savepoint that `BEGIN` sets inside a transaction.
const BLOCK: &str = "wattle_block";

#[derive(Debug)]
pub(crate) struct Session {
    database: String,
    connection: Rc<Connection>,
    /// A transaction shares them with its connection.
    counters: Rc<Cell<Counters>>,
    /// Whether the function `begin` has made it. Any error then rolls it back, and no statement can commit it.
    is_transaction: bool,
    phase: Cell<Phase>,
    /// The id of its transaction in the outbox.
    draft: Cell<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Autocommit,
    Open,
    /// A `SAVEPOINT` has begun the transaction, so releasing it commits.
    InSavepoint,
    /// A `BEGIN` is open inside a transaction of the function `begin`.
    InBlock,
    RolledBack,
}

impl Session {
    pub(crate) fn open(name: &str) -> Result<Self> {
        let connection = match with(|state| state.databases.get(name).cloned()) {
            Some(connection) => connection,
            None => Rc::new(connect().map_err(convert)?),
        };
        with(|state| state.databases.insert(name.into(), Rc::clone(&connection)));
        Ok(Self {
            database: name.into(),
            connection,
            counters: Rc::default(),
            is_transaction: false,
            phase: Phase::Autocommit.into(),
            draft: 0.into(),
        })
    }

    pub(crate) fn begin(&self) -> Result<Self> {
        if self.phase.get() != Phase::Autocommit {
            return Err(nested());
        }
        let mut transaction = Self::open(&self.database)?;
        transaction.is_transaction = true;
        transaction.counters = Rc::clone(&self.counters);
        transaction.start(Phase::Open)?;
        Ok(transaction)
    }

    pub(crate) fn commit(self) -> Result<()> {
        self.end(true)
    }

    pub(crate) fn execute(&self, statement: &str, params: Vec<Value>) -> Result<u64> {
        let before = self.counters.get();
        self.query(statement, params)?;
        let after = self.counters.get();
        // After a statement that changes no rows, `changes` still has the previous count.
        Ok(if after.total_changes == before.total_changes { 0 } else { after.changes })
    }

    pub(crate) fn query(&self, statement: &str, params: Vec<Value>) -> Result<Rows> {
        let result = match SqlControl::parse(statement) {
            None => self.run(statement, &params),
            Some(_) if !params.is_empty() => {
                Err(Error::invalid("a transaction statement takes no parameters"))
            }
            Some(control) => self
                .control(control, statement)
                .map(|()| Rows { columns: Vec::new(), rows: Vec::new() }),
        };
        result.inspect_err(|error| {
            // SQLite rolls back by itself after `OR ROLLBACK`.
            let is_lost = error.kind() == ErrorKind::Unavailable || self.connection.is_autocommit();
            if self.is_transaction || is_lost {
                self.fail();
            }
        })
    }

    /// Runs any number of statements without parameters.
    pub(crate) fn script(&self, statements: &str) -> Result<()> {
        self.check()?;
        self.connection.execute_batch(statements).map_err(convert)
    }

    fn run(&self, statement: &str, params: &[Value]) -> Result<Rows> {
        self.check()?;
        let of_others = self.counters.get().lend_to(&self.connection).map_err(convert)?;
        let rows = sqlite::run(&self.connection, statement, params)?;
        // A statement that fails does not count.
        self.counters.set(Counters::read(&self.connection, of_others));
        Ok(rows)
    }

    fn check(&self) -> Result<()> {
        match self.phase.get() {
            Phase::RolledBack => Err(Error::new(
                ErrorKind::RolledBack,
                "the transaction was rolled back by an earlier error",
            )),
            Phase::Autocommit if !self.connection.is_autocommit() => Err(Error::new(
                ErrorKind::Busy,
                "a transaction is open on this database: run the statement in it",
            )),
            _ => reach(Service::Sql),
        }
    }

    fn control(&self, control: SqlControl<'_>, statement: &str) -> Result<()> {
        use SqlControl::{
            Begin, End, Malformed, Release, RollBackTo, Savepoint, SetModes, TwoPhase,
        };
        if self.is_transaction {
            self.check()?;
        }
        match (control, self.phase.get()) {
            (TwoPhase, _) => Err(refused("two-phase commit is not supported")),
            (Malformed, _) => Err(Error::invalid(
                "the transaction statement is followed by more text: run statements one by one",
            )),
            (Begin { modes: Some(_) }, Phase::Autocommit) => Err(no_modes()),
            (Begin { .. }, Phase::Autocommit) => self.start(Phase::Open),
            (Begin { modes }, Phase::Open) if self.is_transaction => {
                modes.map_or_else(|| self.begin_block(), |_| Err(no_modes()))
            }
            (Begin { .. }, _) => Err(nested()),
            (Savepoint(name), Phase::Autocommit) => {
                self.start(Phase::InSavepoint)?;
                self.savepoint(statement, name).or_else(|error| self.end(false).and(Err(error)))
            }
            (End { commit: false, chain: false }, Phase::Autocommit) => Ok(()),
            (_, Phase::Autocommit) => {
                Err(refused("no transaction is open on this connection: run BEGIN first"))
            }
            (End { commit, chain }, Phase::InBlock) => {
                self.end_block(commit)?;
                if chain { self.begin_block() } else { Ok(()) }
            }
            (End { .. }, _) if self.is_transaction => Err(refused(
                "a statement can't end a transaction that no BEGIN statement has opened: call `commit`",
            )),
            (End { commit, chain }, _) => {
                self.end(commit)?;
                if chain { self.start(Phase::Open) } else { Ok(()) }
            }
            (SetModes, _) => self.check().and(Err(no_modes())),
            (Savepoint(name), _) => self.savepoint(statement, name),
            (RollBackTo(name), _) => self.roll_back_to(statement, name),
            (Release(name), _) => self.release(statement, name),
        }
    }

    fn start(&self, phase: Phase) -> Result<()> {
        self.script("BEGIN")?;
        self.phase.set(phase);
        self.draft.set(with(|state| state.outbox.begin(&self.database)));
        Ok(())
    }

    /// Ends the transaction, even if it fails to commit.
    fn end(&self, commit: bool) -> Result<()> {
        let outcome = if commit { self.script("COMMIT") } else { Ok(()) };
        let is_committed = commit && outcome.is_ok();
        if !is_committed {
            self.fail();
        }
        self.phase.set(Phase::Autocommit);
        with(|state| state.end_draft(self.draft.get()));
        outcome
    }

    /// Rolls back the transaction, if one is open. Later statements and messages fail until it is ended.
    fn fail(&self) {
        if !matches!(self.phase.get(), Phase::Autocommit | Phase::RolledBack) {
            self.phase.set(Phase::RolledBack);
            // This fails only if SQLite has rolled back by itself.
            let _ = self.connection.execute_batch("ROLLBACK");
            with(|state| state.outbox.fail(self.draft.get()));
        }
    }

    fn begin_block(&self) -> Result<()> {
        self.savepoint(&format!("SAVEPOINT {BLOCK}"), BLOCK)?;
        self.phase.set(Phase::InBlock);
        Ok(())
    }

    fn end_block(&self, commit: bool) -> Result<()> {
        if !commit {
            self.roll_back_to(&format!("ROLLBACK TO {BLOCK}"), BLOCK)?;
        }
        self.phase.set(Phase::Open);
        self.release(&format!("RELEASE {BLOCK}"), BLOCK)
    }

    fn savepoint(&self, statement: &str, name: &str) -> Result<()> {
        self.run(statement, &[])?;
        with(|state| state.outbox.save(self.draft.get(), name));
        Ok(())
    }

    fn roll_back_to(&self, statement: &str, name: &str) -> Result<()> {
        self.run(statement, &[])?;
        with(|state| state.outbox.roll_back_to(self.draft.get(), name));
        Ok(())
    }

    fn release(&self, statement: &str, name: &str) -> Result<()> {
        self.run(statement, &[])?;
        let was_first = with(|state| state.outbox.release(self.draft.get(), name));
        if was_first && self.phase.get() == Phase::InSavepoint { self.end(true) } else { Ok(()) }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if self.phase.get() != Phase::Autocommit {
            let _ = self.end(false);
        }
    }
}

fn refused(why: &str) -> Error {
    Error::new(ErrorKind::Refused, why)
}

fn nested() -> Error {
    refused("a transaction is already open on this connection: end it first, or use SAVEPOINT")
}

fn no_modes() -> Error {
    Error::invalid("SQLite has no transaction modes")
}
