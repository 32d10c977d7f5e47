//! The component's database. Errors are texts for the HTTP client or the log.

use crate::bindings::wattle::sql::database::{self, Connection, Error, Value};

/// Runs one statement. Returns a line for each row, with spaces between the columns. The database
/// converts the parameters to the types of their columns.
pub fn query(statement: &str, parameters: &[&str]) -> Result<String, String> {
    let answer = open()?.query(statement, &values(parameters)).map_err(describe)?;
    Ok(lines(&answer.rows))
}

/// An open transaction. Dropping it rolls it back.
pub struct Transaction(database::Transaction);

impl Transaction {
    /// Begins a transaction.
    pub fn begin() -> Result<Self, String> {
        open()?.begin().map(Self).map_err(describe)
    }

    /// Runs a statement like [`query`].
    pub fn query(&self, statement: &str, parameters: &[&str]) -> Result<String, String> {
        let answer = self.0.query(statement, &values(parameters)).map_err(describe)?;
        Ok(lines(&answer.rows))
    }

    /// Commits the transaction.
    pub fn commit(self) -> Result<(), String> {
        database::Transaction::commit(self.0).map_err(describe)
    }
}

fn open() -> Result<Connection, String> {
    Connection::open("default").map_err(describe)
}

fn values(parameters: &[&str]) -> Vec<Value> {
    parameters.iter().map(|text| Value::Text((*text).to_owned())).collect()
}

fn lines(rows: &[Vec<Value>]) -> String {
    let text = |value: &Value| match value {
        Value::Text(text) => text.clone(),
        Value::Integer(number) => number.to_string(),
        _ => "-".to_owned(),
    };
    rows.iter().map(|row| row.iter().map(text).collect::<Vec<_>>().join(" ") + "\n").collect()
}

fn describe(error: Error) -> String {
    match error {
        Error::Constraint(why)
        | Error::Syntax(why)
        | Error::NoSuchTable(why)
        | Error::Busy(why)
        | Error::TooLarge(why)
        | Error::Unavailable(why)
        | Error::Refused(why)
        | Error::RolledBack(why)
        | Error::Other(why) => why,
    }
}
