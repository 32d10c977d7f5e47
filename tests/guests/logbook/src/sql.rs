//! `wattle:sql`: each connection and transaction wraps one of the backing database.

use crate::bindings::exports::wattle::sql::database::{
    Answer, Connection, Error, Guest, GuestConnection, GuestTransaction, Transaction, Value,
};
use crate::bindings::wattle::sql::database as behind;
use crate::{Logbook, note};

impl Guest for Logbook {
    type Connection = behind::Connection;
    type Transaction = behind::Transaction;
}

impl GuestConnection for behind::Connection {
    fn open(name: String) -> Result<Connection, Error> {
        Ok(Connection::new(Self::open(&name)?))
    }

    fn query(&self, statement: String, parameters: Vec<Value>) -> Result<Answer, Error> {
        Ok(Self::query(self, &statement, &passed(parameters))?.into())
    }

    fn execute(&self, statement: String, parameters: Vec<Value>) -> Result<u64, Error> {
        note("execute", &statement);
        Ok(Self::execute(self, &statement, &passed(parameters))?)
    }

    fn begin(&self) -> Result<Transaction, Error> {
        Ok(Transaction::new(Self::begin(self)?))
    }
}

impl GuestTransaction for behind::Transaction {
    fn query(&self, statement: String, parameters: Vec<Value>) -> Result<Answer, Error> {
        Ok(Self::query(self, &statement, &passed(parameters))?.into())
    }

    fn execute(&self, statement: String, parameters: Vec<Value>) -> Result<u64, Error> {
        note("execute", &statement);
        Ok(Self::execute(self, &statement, &passed(parameters))?)
    }

    fn commit(this: Transaction) -> Result<(), Error> {
        note("commit", "a transaction");
        Ok(Self::commit(this.into_inner())?)
    }

    fn roll_back(this: Transaction) -> Result<(), Error> {
        Ok(Self::roll_back(this.into_inner())?)
    }
}

fn passed(parameters: Vec<Value>) -> Vec<behind::Value> {
    parameters.into_iter().map(Into::into).collect()
}

impl From<behind::Answer> for Answer {
    fn from(behind::Answer { columns, types, rows }: behind::Answer) -> Self {
        let rows = rows.into_iter().map(|row| row.into_iter().map(Into::into).collect());
        Self { columns, types, rows: rows.collect() }
    }
}

impl From<Value> for behind::Value {
    fn from(value: Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Boolean(value) => Self::Boolean(value),
            Value::Integer(value) => Self::Integer(value),
            Value::Real(value) => Self::Real(value),
            Value::Text(value) => Self::Text(value),
            Value::Blob(value) => Self::Blob(value),
        }
    }
}

impl From<behind::Value> for Value {
    fn from(value: behind::Value) -> Self {
        match value {
            behind::Value::Null => Self::Null,
            behind::Value::Boolean(value) => Self::Boolean(value),
            behind::Value::Integer(value) => Self::Integer(value),
            behind::Value::Real(value) => Self::Real(value),
            behind::Value::Text(value) => Self::Text(value),
            behind::Value::Blob(value) => Self::Blob(value),
        }
    }
}

impl From<behind::Error> for Error {
    fn from(error: behind::Error) -> Self {
        match error {
            behind::Error::Constraint(why) => Self::Constraint(why),
            behind::Error::Syntax(why) => Self::Syntax(why),
            behind::Error::NoSuchTable(why) => Self::NoSuchTable(why),
            behind::Error::Busy(why) => Self::Busy(why),
            behind::Error::TooLarge(why) => Self::TooLarge(why),
            behind::Error::Unavailable(why) => Self::Unavailable(why),
            behind::Error::Refused(why) => Self::Refused(why),
            behind::Error::RolledBack(why) => Self::RolledBack(why),
            behind::Error::Other(why) => Self::Other(why),
        }
    }
}
