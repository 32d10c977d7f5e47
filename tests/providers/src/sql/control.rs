//! Transaction control statements, outside and inside of a transaction of the contract.

use super::*;

const ADD_1: &str = "INSERT INTO steps VALUES (1)";
const ADD_2: &str = "INSERT INTO steps VALUES (2)";
const ADD_4: &str = "INSERT INTO steps VALUES (4)";

/// Runs statements in one transaction and ends it. Returns the sum of the rows that it has left, and its error.
async fn script(
    databases: &dyn Databases,
    statements: &[&str],
    commit: bool,
) -> (SqlValue, Option<SqlErrorKind>) {
    let ran = async {
        let mut open = databases.begin(DEFAULT).await?;
        for statement in statements {
            open.run(execute(statement, &[])).await?;
        }
        open.end(commit).await
    };
    let error = ran.await.err().map(|error| error.kind);
    let sum = value(databases, "SELECT coalesce(sum(n), 0) FROM steps", &[]).await.unwrap();
    databases.run(DEFAULT, execute("DELETE FROM steps", &[])).await.unwrap();
    (sum, error)
}

pub(super) async fn conforms(databases: &dyn Databases, name: &str) {
    databases.run(DEFAULT, execute("CREATE TABLE steps (n integer)", &[])).await.unwrap();
    for statement in [
        "BEGIN",
        "begin immediate",
        "START TRANSACTION ISOLATION LEVEL SERIALIZABLE",
        "-- done\nCOMMIT;",
        "; /* a /* b */ */ End",
        "ROLLBACK",
        "ABORT",
        "SAVEPOINT a",
        "RELEASE a",
        "ROLLBACK TO a",
        "SET TRANSACTION READ ONLY",
        "PREPARE TRANSACTION 'a'",
        "COMMIT PREPARED 'a'",
        "BEGIN; INSERT INTO steps VALUES (8); COMMIT;",
    ] {
        let error = databases.run(DEFAULT, execute(statement, &[])).await.unwrap_err();
        assert_eq!(error.kind, Refused, "{name}: {statement}");
        assert!(error.why.contains("of wattle:sql"), "{name}: {statement}: {error}");
    }
    let batch = "INSERT INTO steps VALUES (8); COMMIT";
    assert_eq!(value(databases, batch, &[]).await, Err(Syntax), "{name}");

    for (statements, sum) in [
        (&["BEGIN", ADD_1, "COMMIT"][..], 1),
        (&[ADD_1, "-- try\nbegin transaction;", ADD_2, "ROLLBACK", ADD_4], 5),
        (&["START TRANSACTION", ADD_1, "END", "BEGIN", ADD_2, "ABORT", "BEGIN", "COMMIT"], 1),
        (&["BEGIN", ADD_1, "COMMIT AND CHAIN", ADD_2, "ROLLBACK AND CHAIN", ADD_4], 5),
        (&["SAVEPOINT a", ADD_1, "SAVEPOINT b", ADD_2, "ROLLBACK TO b", "RELEASE a", ADD_4], 5),
        (&["BEGIN", "SAVEPOINT a", ADD_1, "RELEASE a", "ROLLBACK", ADD_2], 2),
    ] {
        let what = format!("{name}: {statements:?}");
        assert_eq!(script(databases, statements, true).await, (Integer(sum), None), "{what}");
        assert_eq!(script(databases, statements, false).await, (Integer(0), None), "{what}");
    }
    for (statements, kind) in [
        (&[ADD_1, "COMMIT"][..], Refused),
        (&[ADD_1, "/* undo */ rollback"], Refused),
        (&["BEGIN", ADD_1, "COMMIT", "; END"], Refused),
        (&["BEGIN", ADD_1, "BEGIN"], Refused),
        (&[ADD_1, "PREPARE TRANSACTION 'a'"], Refused),
        (&[ADD_1, batch], Syntax),
        (&["BEGIN", ADD_1, "COMMIT; SELECT 1"], Syntax),
        (&[ADD_1, "SAVEPOINT a; COMMIT"], Syntax),
        (&[ADD_1, "ROLLBACK TO unknown_name"], Syntax),
    ] {
        let outcome = script(databases, statements, true).await;
        assert_eq!(outcome, (Integer(0), Some(kind)), "{name}: {statements:?}");
    }
    databases.run(DEFAULT, execute("DROP TABLE steps", &[])).await.unwrap();
}
