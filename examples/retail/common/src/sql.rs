//! The component's database. Errors are texts for the HTTP client or the log.

use crate::bindings::wattle::sql::database::{Connection, Error, Transaction, Value};

/// A statement with its parameters. The database converts them to the types of their columns.
pub type Statement<'a> = (&'a str, &'a [&'a str]);

/// Runs one statement. Returns a line for each row, with spaces between the columns.
pub fn query(statement: &str, parameters: &[&str]) -> Result<String, String> {
    let answer = open()?.query(statement, &values(parameters)).map_err(describe)?;
    Ok(lines(&answer.rows))
}

/// Runs the statements in one transaction, and returns the rows of the last one like [`query`].
pub fn transaction(statements: &[Statement<'_>]) -> Result<String, String> {
    let transaction = open()?.begin().map_err(describe)?;
    let mut rows = Vec::new();
    for (statement, parameters) in statements {
        rows = transaction.query(statement, &values(parameters)).map_err(describe)?.rows;
    }
    Transaction::commit(transaction).map_err(describe)?;
    Ok(lines(&rows))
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
