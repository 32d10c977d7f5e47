//! Transactions that statements begin, savepoints, and the messages in them.

use wattle_sdk::sql::{self, Executor};
use wattle_sdk::{ErrorKind, Result, messages};

use super::{HOUR, fails};

const DUPLICATE: &str = "INSERT INTO steps VALUES (0)";

pub(super) fn all() -> Result<()> {
    let db = sql::open("default")?;
    run(&db, "CREATE TABLE steps (id INTEGER PRIMARY KEY); INSERT INTO steps VALUES (0)")?;
    [on_a_connection, after_errors, savepoints, in_a_transaction, with_messages, in_two_databases]
        .iter()
        .try_for_each(|check| check())
}

/// Runs statements one by one. A number stands for inserting it.
fn run(db: &Executor, statements: &str) -> Result<()> {
    statements.split("; ").try_for_each(|statement| {
        match statement.parse::<u8>() {
            Ok(id) => db.execute("INSERT INTO steps VALUES ($1)", [id]),
            Err(_) => db.execute(statement, ()),
        }
        .map(drop)
    })
}

/// Takes the committed numbers.
fn committed() -> Result<Vec<u8>> {
    let mut ids = sql::open("default")?.query("DELETE FROM steps WHERE id > 0 RETURNING id", ())?;
    ids.sort_unstable();
    Ok(ids)
}

fn on_a_connection() -> Result<()> {
    let db = sql::open("default")?;
    run(&db, "ROLLBACK; begin immediate; 1; COMMIT; /* a comment */ START TRANSACTION; 2; ABORT")?;
    run(&db, "BEGIN; 3; COMMIT AND CHAIN; 4; ROLLBACK AND CHAIN; 5; END TRANSACTION;")?;
    run(&*sql::open("default")?, "BEGIN; 6")?;
    assert_eq!(committed()?, [1, 3, 5], "a dropped connection rolls back");

    for statement in ["COMMIT", "RELEASE a", "ROLLBACK TO a", "PREPARE TRANSACTION 'a'"] {
        fails(run(&db, statement), ErrorKind::Refused);
    }
    for statement in ["BEGIN;SELECT 1", "BEGIN ISOLATION LEVEL SERIALIZABLE"] {
        fails(run(&db, statement), ErrorKind::Invalid);
    }
    fails(db.execute("BEGIN", [1]), ErrorKind::Invalid);
    Ok(())
}

fn after_errors() -> Result<()> {
    let db = sql::open("default")?;
    run(&db, "BEGIN; 1")?;
    fails(run(&db, "BEGIN"), ErrorKind::Refused);
    fails(db.begin(), ErrorKind::Refused);
    fails(run(&db, DUPLICATE), ErrorKind::Constraint);
    fails(run(&db, "DELETE FROM missing"), ErrorKind::NotFound);
    fails(run(&db, "RELEASE missing"), ErrorKind::Invalid);
    run(&db, "2; COMMIT")?;
    assert_eq!(committed()?, [1, 2], "only the failed statements are undone");

    fails(run(&db, "BEGIN; 3; INSERT OR ROLLBACK INTO steps VALUES (0)"), ErrorKind::Constraint);
    fails(run(&db, "4"), ErrorKind::RolledBack);
    fails(run(&db, "COMMIT"), ErrorKind::RolledBack);
    run(&db, "CREATE TABLE later (id REFERENCES steps DEFERRABLE INITIALLY DEFERRED)")?;
    fails(run(&db, "BEGIN; 5; INSERT INTO later VALUES (99); COMMIT"), ErrorKind::Constraint);
    run(&db, "6")?;
    assert_eq!(committed()?, [6], "a failed commit ends the transaction");
    Ok(())
}

fn savepoints() -> Result<()> {
    let db = sql::open("default")?;
    run(&db, "BEGIN; 1; SAVEPOINT a; 2; ROLLBACK TO SAVEPOINT a; 3; RELEASE a; COMMIT")?;
    run(&db, "BEGIN; SAVEPOINT a; 4; RELEASE a; ROLLBACK")?;
    run(&db, "SAVEPOINT a; 5; SAVEPOINT a; 6; ROLLBACK TO a; RELEASE a; 7; RELEASE \"A\"")?;
    assert_eq!(committed()?, [1, 3, 5, 7]);
    Ok(())
}

fn in_a_transaction() -> Result<()> {
    let db = sql::open("default")?;
    db.transaction(|transaction| {
        run(transaction, "BEGIN; 1; COMMIT; BEGIN; 2; ROLLBACK; SAVEPOINT a; 3; ROLLBACK TO a; 4")
    })?;
    let refused = ["BEGIN; 5; COMMIT; COMMIT", "6; ROLLBACK", "7; BEGIN; BEGIN"];
    for statements in refused {
        let transaction = db.begin()?;
        fails(run(&transaction, statements), ErrorKind::Refused);
        fails(transaction.commit(), ErrorKind::RolledBack);
    }
    assert_eq!(committed()?, [1, 4]);
    Ok(())
}

/// Publishes a message that becomes an event, which must not happen to an abandoned one.
fn note(text: &str) -> Result<()> {
    messages::publish_durable("checks.note", messages::json(&text)?).map(drop)
}

fn with_messages() -> Result<()> {
    let db = sql::open("default")?;
    run(&db, "BEGIN")?;
    note("abandoned with BEGIN")?;
    messages::schedule("undone", HOUR, "checks.note", "")?;
    run(&db, "ROLLBACK; BEGIN")?;
    note("durable")?;
    messages::schedule("kept", HOUR, "checks.note", "")?;
    run(&db, "SAVEPOINT a")?;
    note("abandoned with a savepoint")?;
    assert!(messages::cancel("kept")?);
    run(&db, "ROLLBACK TO a; COMMIT")?;
    assert!(messages::cancel("kept")? && !messages::cancel("undone")?);

    db.transaction(|transaction| {
        run(transaction, "BEGIN")?;
        note("abandoned with a block")?;
        run(transaction, "ROLLBACK")
    })?;
    let transaction = db.begin()?;
    fails(run(&transaction, DUPLICATE), ErrorKind::Constraint);
    fails(note("abandoned after an error"), ErrorKind::Other);
    fails(messages::cancel("kept"), ErrorKind::Other);
    Ok(())
}

fn in_two_databases() -> Result<()> {
    let older = sql::open("default")?.begin()?;
    let newer = sql::open("other")?.begin()?;
    note("abandoned with the newer transaction")?;
    drop(newer);
    messages::schedule("older", HOUR, "checks.note", "")?;
    older.commit()?;
    assert!(!sql::open("other")?.transaction(|_| messages::cancel("older"))?);
    assert!(messages::cancel("older")?);
    Ok(())
}
