//! A bank. No constraint guards it: a transfer that is applied twice, or in part, stays visible.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use crate::bindings::wasi::clocks::monotonic_clock::subscribe_duration;
use crate::bindings::wattle::sql::database::{Connection, Transaction, Value};
use crate::{describe, numbers};

/// The pause between two reads of the key that ends a held transaction.
const PAUSE_NANOS: u64 = 5_000_000;

pub(crate) fn open(accounts: i64, balance: i64) -> Result<String, String> {
    transact(|bank| {
        run(bank, "DROP TABLE IF EXISTS accounts", &[])?;
        run(bank, "DROP TABLE IF EXISTS transfers", &[])?;
        run(bank, "CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER)", &[])?;
        run(bank, "CREATE TABLE transfers (id INTEGER)", &[])?;
        for id in 0..accounts {
            run(bank, "INSERT INTO accounts VALUES ($1, $2)", &[id, balance])?;
        }
        Ok(String::new())
    })
}

/// Computes the balances here, so that a stale read loses an update.
pub(crate) fn transfer(id: i64, from: i64, to: i64, amount: i64) -> Result<String, String> {
    transact(|bank| {
        run(bank, "INSERT INTO transfers VALUES ($1)", &[id])?;
        for (account, change) in [(from, -amount), (to, amount)] {
            let found = run(bank, "SELECT balance FROM accounts WHERE id = $1", &[account])?;
            let balance = found.first().ok_or("CORRUPT: an account is missing")? + change;
            run(bank, "UPDATE accounts SET balance = $1 WHERE id = $2", &[balance, account])?;
        }
        Ok(String::new())
    })
}

/// Keeps a transaction open for as long as the client wants.
pub(crate) fn hold(key: &str) -> Result<String, String> {
    transact(|bank| {
        run(bank, "INSERT INTO transfers VALUES (0)", &[])?;
        numbers::set(key, "1")?;
        while numbers::get(key)? != "2" {
            // An optimised node would otherwise reach its limit of outbound calls.
            subscribe_duration(PAUSE_NANOS).block();
        }
        Ok(String::new())
    })
}

/// Reads outside a transaction.
pub(crate) fn audit() -> Result<String, String> {
    let statement = "SELECT sum(balance), (SELECT count(*) FROM transfers) FROM accounts";
    let answer = connect()?.query(statement, &[]).map_err(describe)?;
    Ok(join(&integers(answer.rows)?))
}

pub(crate) fn books() -> Result<String, String> {
    transact(|bank| {
        let balances = run(bank, "SELECT balance FROM accounts ORDER BY id", &[])?;
        let transfers = run(bank, "SELECT id FROM transfers", &[])?;
        Ok(format!("{}/{}", join(&balances), join(&transfers)))
    })
}

fn connect() -> Result<Connection, String> {
    Connection::open("default").map_err(describe)
}

fn transact(work: impl FnOnce(&Transaction) -> Result<String, String>) -> Result<String, String> {
    let connection = connect()?;
    let transaction = connection.begin().map_err(describe)?;
    let text = work(&transaction)?;
    Transaction::commit(transaction).map_err(describe)?;
    Ok(text)
}

fn run(bank: &Transaction, statement: &str, parameters: &[i64]) -> Result<Vec<i64>, String> {
    let parameters: Vec<Value> = parameters.iter().copied().map(Value::Integer).collect();
    integers(bank.query(statement, &parameters).map_err(describe)?.rows)
}

fn integers(rows: Vec<Vec<Value>>) -> Result<Vec<i64>, String> {
    let integer = |value| match value {
        Value::Integer(number) => Ok(number),
        other => Err(format!("CORRUPT: {other:?} is not a number")),
    };
    rows.into_iter().flatten().map(integer).collect()
}

fn join(numbers: &[i64]) -> String {
    numbers.iter().map(|number| number.to_string()).collect::<Vec<_>>().join(" ")
}
