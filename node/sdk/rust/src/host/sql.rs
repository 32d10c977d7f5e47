//! `wattle:sql`.

use super::wattle::sql::database as wit;
use crate::sql::{Rows, Value};
use crate::{Error, ErrorKind, Result};

#[derive(Debug)]
pub(crate) enum Session {
    Connection(wit::Connection),
    Transaction(wit::Transaction),
}

impl Session {
    pub(crate) fn open(name: &str) -> Result<Self> {
        wit::Connection::open(name).map(Self::Connection).map_err(convert)
    }

    pub(crate) fn begin(&self) -> Result<Self> {
        match self {
            Self::Connection(connection) => {
                connection.begin().map(Self::Transaction).map_err(convert)
            }
            Self::Transaction(_) => Err(Error::invalid("transactions don't nest: use a savepoint")),
        }
    }

    pub(crate) fn commit(self) -> Result<()> {
        match self {
            Self::Connection(_) => Ok(()),
            Self::Transaction(transaction) => {
                wit::Transaction::commit(transaction).map_err(convert)
            }
        }
    }

    pub(crate) fn execute(&self, statement: &str, params: Vec<Value>) -> Result<u64> {
        let params: Vec<_> = params.into_iter().map(lower).collect();
        let changed = match self {
            Self::Connection(connection) => connection.execute(statement, &params),
            Self::Transaction(transaction) => transaction.execute(statement, &params),
        };
        changed.map_err(convert)
    }

    pub(crate) fn query(&self, statement: &str, params: Vec<Value>) -> Result<Rows> {
        let params: Vec<_> = params.into_iter().map(lower).collect();
        let answer = match self {
            Self::Connection(connection) => connection.query(statement, &params),
            Self::Transaction(transaction) => transaction.query(statement, &params),
        };
        let wit::Answer { columns, rows, .. } = answer.map_err(convert)?;
        let rows = rows.into_iter().map(|row| row.into_iter().map(lift).collect()).collect();
        Ok(Rows { columns, rows })
    }
}

fn lower(value: Value) -> wit::Value {
    match value {
        Value::Null => wit::Value::Null,
        Value::Boolean(value) => wit::Value::Boolean(value),
        Value::Integer(value) => wit::Value::Integer(value),
        Value::Real(value) => wit::Value::Real(value),
        Value::Text(value) => wit::Value::Text(value),
        Value::Blob(value) => wit::Value::Blob(value),
    }
}

fn lift(value: wit::Value) -> Value {
    match value {
        wit::Value::Null => Value::Null,
        wit::Value::Boolean(value) => Value::Boolean(value),
        wit::Value::Integer(value) => Value::Integer(value),
        wit::Value::Real(value) => Value::Real(value),
        wit::Value::Text(value) => Value::Text(value),
        wit::Value::Blob(value) => Value::Blob(value),
    }
}

fn convert(error: wit::Error) -> Error {
    let (kind, why) = match error {
        wit::Error::Constraint(why) => (ErrorKind::Constraint, why),
        wit::Error::Syntax(why) => (ErrorKind::Invalid, why),
        wit::Error::NoSuchTable(why) => (ErrorKind::NotFound, why),
        wit::Error::Busy(why) => (ErrorKind::Busy, why),
        wit::Error::TooLarge(why) => (ErrorKind::TooLarge, why),
        wit::Error::Unavailable(why) => (ErrorKind::Unavailable, why),
        wit::Error::Refused(why) => (ErrorKind::Refused, why),
        wit::Error::RolledBack(why) => (ErrorKind::RolledBack, why),
        wit::Error::Other(why) => (ErrorKind::Other, why),
    };
    Error::new(kind, why)
}
