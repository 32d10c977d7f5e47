//! The requests and traits of a `wattle:sql` provider.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Error;
use crate::protocol::{self, Answer};
use crate::serve::{ContractHandler, HandlerOutput, unknown};

/// A request for a database. The node assigns transaction numbers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
pub enum Request {
    /// Answered with `rows`.
    Query(Statement),
    /// Answered with the `number` of rows that it has inserted, changed or deleted.
    Execute(Statement),
    /// Begins a transaction.
    Begin {
        /// The database.
        database: String,
        /// The number assigned to the transaction.
        transaction: u64,
    },
    /// Commits a transaction.
    Commit {
        /// Its number.
        transaction: u64,
    },
    /// Rolls back a transaction. An unknown number is not an error.
    RollBack {
        /// Its number.
        transaction: u64,
    },
}

/// One statement.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Statement {
    /// The database.
    pub database: String,
    /// The transaction to run it in. Without one, it runs in its own.
    pub transaction: Option<u64>,
    /// Its text, with `$1`, `$2` and so on.
    pub statement: String,
    /// The parameters, in order.
    pub parameters: Vec<Value>,
}

/// The value of a parameter or a column.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Value {
    /// SQL `NULL`.
    Null,
    /// True or false.
    Boolean(bool),
    /// An integer.
    Integer(i64),
    /// A finite number that is written with a fraction or an exponent.
    Real(f64),
    /// Text, also used for every type that has no variant here.
    Text(String),
    /// Bytes.
    Blob {
        /// In JSON they are base64 (RFC 4648, section 4).
        #[serde(serialize_with = "to_base64", deserialize_with = "from_base64")]
        blob: Vec<u8>,
    },
}

fn to_base64<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&STANDARD.encode(bytes))
}

fn from_base64<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
    STANDARD.decode(String::deserialize(from)?).map_err(serde::de::Error::custom)
}

/// The result of a query.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Rows {
    /// The names of the columns.
    pub columns: Vec<String>,
    /// Their types, as the database calls them; may be left out.
    #[serde(default)]
    pub types: Vec<String>,
    /// The rows, each with a value for every column.
    pub values: Vec<Vec<Value>>,
}

/// Named SQL databases. Methods are called from several threads.
pub trait Databases: Send + Sync {
    /// The type of an open transaction.
    type Transaction: Transaction;

    /// Begins a transaction. A standalone statement gets its own.
    fn begin(&self, database: &str) -> Result<Self::Transaction, Error>;

    /// Checks the provider's health; an error is shown to operators. Called every few seconds, and
    /// must return at once.
    fn health(&self) -> Result<(), String> {
        Ok(())
    }
}

/// An open transaction. Dropping it rolls it back.
pub trait Transaction: Send {
    /// Runs a statement and returns its rows.
    fn query(&mut self, statement: &str, parameters: &[Value]) -> Result<Rows, Error>;

    /// Runs a statement and returns the number of rows inserted, changed or deleted.
    fn execute(&mut self, statement: &str, parameters: &[Value]) -> Result<u64, Error>;

    /// Commits the transaction.
    fn commit(self) -> Result<(), Error>;
}

/// Databases with their idle transactions.
pub(crate) struct Served<D: Databases> {
    databases: D,
    open: Mutex<HashMap<u64, D::Transaction>>,
}

impl<D: Databases> Served<D> {
    pub(crate) fn new(databases: D) -> Self {
        Self { databases, open: Mutex::default() }
    }

    fn open(&self) -> MutexGuard<'_, HashMap<u64, D::Transaction>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self, number: u64) -> Result<D::Transaction, Error> {
        self.open()
            .remove(&number)
            .ok_or_else(|| Error::new("rolled-back", "the transaction is over"))
    }

    /// An error ends the transaction that the statement is in.
    fn run<T>(
        &self,
        statement: &Statement,
        run: impl FnOnce(&mut D::Transaction, &str, &[Value]) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut transaction = match statement.transaction {
            Some(number) => self.take(number)?,
            None => self.databases.begin(&statement.database)?,
        };
        let result = run(&mut transaction, &statement.statement, &statement.parameters)?;
        match statement.transaction {
            Some(number) => drop(self.open().insert(number, transaction)),
            None => transaction.commit()?,
        }
        Ok(result)
    }
}

impl<D: Databases> ContractHandler for Served<D> {
    fn perform(&self, request: protocol::Request, _: &[u8]) -> Result<HandlerOutput, Error> {
        let protocol::Request::Sql(request) = request else { return Err(unknown()) };
        let mut answer = Answer::default();
        match request {
            Request::Query(one) => answer.rows = Some(self.run(&one, Transaction::query)?),
            Request::Execute(one) => answer.number = Some(self.run(&one, Transaction::execute)?),
            Request::Begin { database, transaction } => {
                let begun = self.databases.begin(&database)?;
                self.open().insert(transaction, begun);
            }
            Request::Commit { transaction } => self.take(transaction)?.commit()?,
            Request::RollBack { transaction } => drop(self.take(transaction)),
        }
        Ok((answer, Vec::new()))
    }

    fn health(&self) -> Result<(), String> {
        self.databases.health()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::tests::ask;

    /// Keeps the statements that were committed.
    struct Log<'a>(&'a Mutex<Vec<String>>, Vec<String>);

    impl Databases for Log<'_> {
        type Transaction = Self;

        fn begin(&self, _: &str) -> Result<Self, Error> {
            Ok(Log(self.0, Vec::new()))
        }
    }

    impl Transaction for Log<'_> {
        fn query(&mut self, _: &str, parameters: &[Value]) -> Result<Rows, Error> {
            Ok(Rows { values: vec![parameters.to_vec()], ..Rows::default() })
        }

        fn execute(&mut self, statement: &str, _: &[Value]) -> Result<u64, Error> {
            self.1.push(statement.into());
            if statement == "wrong" { Err(Error::new("syntax", "what?")) } else { Ok(1) }
        }

        fn commit(self) -> Result<(), Error> {
            self.0.lock().unwrap().extend(self.1);
            Ok(())
        }
    }

    #[test]
    fn values_keep_their_types_and_only_committed_changes_apply() {
        let done = Mutex::default();
        let served = Served::new(Log(&done, Vec::new()));
        let values = r#"[null,true,3,3.0,"3",{"blob":"AP8="}]"#;
        let query = format!(r#""do":"query","database":"d","statement":"","parameters":{values}"#);
        assert!(ask(&served, &query, b"").0.contains(&format!(r#""values":[{values}]"#)));

        let execute = |statement: &str, transaction: &str| {
            let rest = format!(r#""statement":"{statement}","transaction":{transaction}"#);
            ask(&served, &format!(r#""do":"execute","database":"d","parameters":[],{rest}"#), b"").0
        };
        let step = |what: &str, number: u64| {
            ask(&served, &format!(r#""do":"{what}","database":"d","transaction":{number}"#), b"").0
        };
        assert_eq!(execute("alone", "null"), r#"{"id":1,"number":1}"#);
        for (number, end) in [(1, "commit"), (2, "roll-back")] {
            step("begin", number);
            execute(end, &number.to_string());
            assert_eq!(step(end, number), r#"{"id":1}"#);
        }
        step("begin", 3);
        assert_eq!(execute("wrong", "3"), r#"{"id":1,"error":"what?","kind":"syntax"}"#);
        assert!(step("commit", 3).contains("rolled-back"));
        assert_eq!(*done.lock().unwrap(), ["alone", "commit"]);
    }
}
