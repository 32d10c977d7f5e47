//! Dropping and rebuilding tables that foreign keys refer to.

use SqlErrorKind::{Constraint, Refused};
use wattle_contracts::provider::SqlValue::Integer;

use super::*;
use crate::sql::Managed;
use crate::sql::sqlite::fixture::{databases, execute, value};

const OFF: &str = "PRAGMA foreign_keys = OFF";
const CREATE: &str = "CREATE TABLE next (id integer PRIMARY KEY, name text UNIQUE)";
const COPY: &str = "INSERT INTO next SELECT * FROM guests";
const DROP: &str = "DROP TABLE guests";
const RENAME: &str = "ALTER TABLE next RENAME TO guests";

struct Shop {
    databases: Arc<dyn Databases>,
    folder: tempfile::TempDir,
}

impl Shop {
    fn empty() -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self { databases: databases(folder.path()), folder }
    }

    /// Two guests, of whom the first has two orders.
    async fn new(on_delete: &str) -> Self {
        let shop = Self::empty();
        shop.transaction(&[
            "CREATE TABLE guests (id integer PRIMARY KEY, name text)",
            &format!("CREATE TABLE orders (guest integer REFERENCES Guests ON DELETE {on_delete})"),
            "INSERT INTO guests VALUES (1, 'anna'), (2, 'ben')",
            "INSERT INTO orders VALUES (1), (1)",
        ])
        .await
        .unwrap();
        shop
    }

    async fn run(&self, statement: &str) -> Result<SqlReply, SqlError> {
        self.databases.run("default", execute(statement, &[])).await
    }

    async fn transaction(&self, statements: &[&str]) -> Result<(), SqlError> {
        let mut open = Managed(&*self.databases).begin("default").await?;
        for statement in statements {
            open.run(execute(statement, &[])).await?;
        }
        open.end(true).await
    }

    /// All rows are there, and foreign keys are enforced.
    async fn assert_intact(&self) {
        let joined = "SELECT count(*) FROM orders JOIN guests ON id = guest";
        assert_eq!(value(&*self.databases, joined, &[]).await, Ok(Integer(2)));
        assert_eq!(self.run("INSERT INTO orders VALUES (9)").await.unwrap_err().kind, Constraint);
    }
}

#[tokio::test]
async fn the_standard_rebuild_keeps_the_rows_that_refer_to_the_table() {
    for action in ["CASCADE", "SET NULL", "RESTRICT", "NO ACTION"] {
        let shop = Shop::new(action).await;
        shop.transaction(&[OFF, CREATE, COPY, DROP, RENAME]).await.unwrap();
        shop.assert_intact().await;
        let twin = shop.run("INSERT INTO guests VALUES (3, 'anna')").await.unwrap_err();
        assert_eq!(twin.kind, Constraint, "{action}");
        // The sequence of statements from SQLite's manual.
        let on = "PRAGMA foreign_keys=ON";
        shop.transaction(&[OFF, "BEGIN", CREATE, COPY, DROP, RENAME, "COMMIT", on]).await.unwrap();
        shop.assert_intact().await;
    }
}

#[tokio::test]
async fn a_drop_that_would_change_other_tables_is_refused() {
    for action in ["CASCADE", "SET NULL", "SET DEFAULT"] {
        let shop = Shop::new(action).await;
        let defer = "PRAGMA defer_foreign_keys = ON";
        for error in [
            shop.run(DROP).await.unwrap_err(),
            shop.transaction(&[defer, CREATE, COPY, DROP, RENAME]).await.unwrap_err(),
            shop.transaction(&[OFF, "PRAGMA foreign_keys = 1", DROP]).await.unwrap_err(),
            // The references follow a renamed table.
            shop.transaction(&["ALTER TABLE guests RENAME TO old", "DROP TABLE old"])
                .await
                .unwrap_err(),
        ] {
            assert_eq!(error.kind, Constraint, "{action}: {error}");
            assert!(error.why.contains("in `orders`") && error.why.contains(OFF), "{error}");
        }
        shop.assert_intact().await;
        shop.run("DELETE FROM orders").await.unwrap();
        shop.run(DROP).await.unwrap();
    }
}

#[tokio::test]
async fn a_drop_is_refused_also_on_a_connection_that_has_not_seen_the_table() {
    let shop = Shop::new("CASCADE").await;
    shop.run("ALTER TABLE guests RENAME TO earlier").await.unwrap();
    let stale = Shop { databases: databases(shop.folder.path()), ..Shop::empty() };
    stale.run("SELECT * FROM earlier").await.unwrap();
    shop.run("ALTER TABLE earlier RENAME TO guests").await.unwrap();
    assert_eq!(stale.run("DROP TABLE IF EXISTS guests").await.unwrap_err().kind, Constraint);
    shop.assert_intact().await;
}

#[tokio::test]
async fn a_table_that_refers_only_to_itself_can_be_dropped() {
    let shop = Shop::empty();
    shop.transaction(&[
        "CREATE TABLE tree (id integer PRIMARY KEY AUTOINCREMENT, up REFERENCES tree ON DELETE CASCADE)",
        "INSERT INTO tree VALUES (1, NULL), (2, 1), (3, 2)",
        "DROP TABLE tree",
    ])
    .await
    .unwrap();
}

#[tokio::test]
async fn a_violation_is_never_committed() {
    let shop = Shop::new("CASCADE").await;
    let orphan = "INSERT INTO orders VALUES (9)";
    for statements in [
        &[OFF, CREATE, DROP, RENAME][..],
        &[OFF, DROP],
        &[OFF, orphan, "PRAGMA foreign_keys = ON"],
        &["PRAGMA defer_foreign_keys = ON", orphan, "PRAGMA defer_foreign_keys = OFF"],
    ] {
        let error = shop.transaction(statements).await.unwrap_err();
        assert_eq!(error.kind, Constraint, "{statements:?}: {error}");
        assert!(error.why.contains("a row of `orders`"), "{error}");
        shop.assert_intact().await;
    }
}

#[tokio::test]
async fn foreign_keys_are_off_for_one_transaction_only() {
    let shop = Shop::new("CASCADE").await;
    let error = shop.run(OFF).await.unwrap_err();
    assert!(error.kind == Refused && error.why.contains("`begin`"), "{error}");
    shop.run("PRAGMA foreign_keys = ON").await.unwrap();
    shop.transaction(&[OFF, "SELEC"]).await.unwrap_err();
    assert_eq!(value(&*shop.databases, "PRAGMA foreign_keys", &[]).await, Ok(Integer(1)));
    shop.run("DELETE FROM guests").await.unwrap();
    assert_eq!(value(&*shop.databases, "SELECT count(*) FROM orders", &[]).await, Ok(Integer(0)));
}
