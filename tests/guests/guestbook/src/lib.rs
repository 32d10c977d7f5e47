//! Stores guests in an SQL table, which it creates on first use. The statements work on both SQLite and PostgreSQL.

mod bindings {
    wit_bindgen::generate!({ path: "../wit/guestbook", world: "guest", generate_all });
}

use bindings::exports::example::guestbook::book::Guest;
use bindings::wattle::sql::database::{Connection, Error, Transaction, Value};

const TABLE: &str = "CREATE TABLE IF NOT EXISTS guests \
                     (name text PRIMARY KEY CHECK (name <> ''), times integer NOT NULL)";
const SIGN: &str = "INSERT INTO guests VALUES ($1, 1) \
                    ON CONFLICT (name) DO UPDATE SET times = guests.times + 1 RETURNING times";
const LIST: &str = "SELECT name, times FROM guests ORDER BY times DESC, name LIMIT 100";

struct Book;

impl Guest for Book {
    fn sign(name: String) -> Result<i64, String> {
        with_table(|book| {
            let result = book.query(SIGN, &[Value::Text(name.clone())])?;
            match result.rows.first().map(Vec::as_slice) {
                Some([Value::Integer(times)]) => Ok(*times),
                _ => Err(Error::Other("the answer has no number".to_owned())),
            }
        })
    }

    fn sign_all(names: Vec<String>) -> Result<(), String> {
        with_table(|book| {
            // An error drops the transaction, which rolls it back.
            let transaction = book.begin()?;
            for name in &names {
                transaction.execute(SIGN, &[Value::Text(name.clone())])?;
            }
            Transaction::commit(transaction)
        })
    }

    fn guests() -> Result<Vec<(String, i64)>, String> {
        let result = with_table(|book| book.query(LIST, &[]))?;
        let guest = |row: &Vec<Value>| match row.as_slice() {
            [Value::Text(name), Value::Integer(times)] => Some((name.clone(), *times)),
            _ => None,
        };
        Ok(result.rows.iter().filter_map(guest).collect())
    }
}

/// Runs `work`. If the table is missing, creates it and runs `work` again.
fn with_table<T>(work: impl Fn(&Connection) -> Result<T, Error>) -> Result<T, String> {
    let book = Connection::open("default").map_err(describe)?;
    match work(&book) {
        Err(Error::NoSuchTable(_)) => {
            book.execute(TABLE, &[]).map_err(describe)?;
            work(&book).map_err(describe)
        }
        outcome => outcome.map_err(describe),
    }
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

bindings::export!(Book with_types_in bindings);
