//! Types of parameters, NULLs, and large results.

use super::*;

pub(super) async fn conforms(databases: &dyn Databases, name: &str) {
    let run = async |text: &str, parameters: &[SqlValue]| {
        let reply = databases.run(DEFAULT, execute(text, parameters)).await;
        reply.unwrap_or_else(|error| panic!("{name}: {text}: {error}"))
    };
    let table = "CREATE TABLE sales (cents integer, big bigint, share double precision, note text, paid boolean, scan bytea)";
    run(table, &[]).await;
    let add = "INSERT INTO sales VALUES ($1, $2, $3, $4, $5, $6)";
    run(add, &[Null, Null, Null, Null, Null, Null]).await;
    let found = databases.run(DEFAULT, query("SELECT * FROM sales", &[])).await.unwrap();
    let nulls = rows("cents big share note paid scan", &[&[const { Null }; 6]]);
    assert_eq!(Ok(common(found)), nulls, "{name}");
    run("DELETE FROM sales", &[]).await;
    // Empty values are not NULL.
    let row = [Integer(100), Integer(i64::MIN), Real(0.1), text(""), Boolean(false), Blob(vec![])];
    run(add, &row).await;
    let found = databases.run(DEFAULT, query("SELECT * FROM sales", &[])).await.unwrap();
    assert_eq!(Ok(common(found)), rows("cents big share note paid scan", &[&row]), "{name}");

    for (statement, parameter, expected) in [
        ("SELECT cents / $1 FROM sales", Real(8.0), Real(12.5)),
        ("SELECT cents / $1 FROM sales", Integer(8), Integer(12)),
        ("SELECT 100 / $1", Real(8.0), Real(12.5)),
        ("SELECT cents * $1 FROM sales", Real(1.125), Real(112.5)),
        ("SELECT cents * $1 FROM sales", Integer(3), Integer(300)),
        ("SELECT cents * $1 FROM sales", Integer(1 << 40), Integer(100 << 40)),
        ("SELECT cents * $1 FROM sales", Null, Null),
        ("SELECT count(*) FROM sales WHERE cents < $1", Real(100.25), Integer(1)),
        ("SELECT count(*) FROM sales WHERE cents = $1", Null, Integer(0)),
        ("SELECT coalesce($1, cents) FROM sales", Null, Integer(100)),
        ("SELECT max(share) FROM sales WHERE cents > $1", Integer(100), Null),
        ("SELECT $1", Integer(i64::MAX), Integer(i64::MAX)),
        ("SELECT $1", Real(0.1), Real(0.1)),
        ("SELECT $1", text("007 ü"), text("007 ü")),
        ("SELECT $1", Blob(vec![0, 255]), Blob(vec![0, 255])),
        ("SELECT $1", Null, Null),
    ] {
        let what = format!("{name}: {statement} with {parameter:?}");
        assert_eq!(value(databases, statement, &[parameter]).await, Ok(expected), "{what}");
    }
    large_results(databases, name).await;
    run("DROP TABLE sales", &[]).await;
}

/// A result is complete, or an error.
async fn large_results(databases: &dyn Databases, name: &str) {
    let numbers = |count: usize, columns: &str| {
        format!(
            "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {count}) SELECT {columns} FROM n"
        )
    };
    let found = databases.run(DEFAULT, query(&numbers(5000, "i, NULL"), &[])).await.unwrap();
    let SqlReply::Rows(found) = found else { panic!("a query has rows") };
    let expected: Vec<_> = (1..=5000).map(|i| vec![Integer(i), Null]).collect();
    assert!(found.rows == expected, "{name}: {} rows", found.rows.len());

    let long = text(&"x".repeat(SqlRows::MAX_BYTES / 64));
    let found = value(databases, &numbers(64, "$1"), &[long]).await;
    assert_eq!(found.map(drop), Err(TooLarge), "{name}");
}
