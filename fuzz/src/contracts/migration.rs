//! SQL scripts, and folders of migrations.

use wattle_contracts::provider::{MigrationSet, SqlDialect};

/// The input is a path, a line feed, and the content of that file. Each statement splits into itself, and an accepted
/// file has statements.
pub fn holds(data: &[u8]) {
    let at = data.iter().position(|byte| *byte == b'\n').unwrap_or(0);
    let (path, content) =
        (String::from_utf8_lossy(&data[..at]), data.get(at + 1..).unwrap_or_default());
    let script = String::from_utf8_lossy(content);
    let lines = script.matches('\n').count() + 1;
    for dialect in [SqlDialect::Sqlite, SqlDialect::Postgres] {
        for statement in dialect.split(&script).unwrap_or_default() {
            assert!((1..=lines).contains(&statement.line));
            let again = dialect.split(statement.text).unwrap();
            assert_eq!(again.iter().map(|one| one.text).collect::<Vec<_>>(), [statement.text]);
        }
        if let Ok(set) = MigrationSet::of_files([(&*path, content)], dialect) {
            assert!(set.checksums().contains_key(&*path));
            assert!(!set.statements(&path).unwrap().is_empty());
        }
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let seeds = [
        "001_init.sql\nCREATE TABLE [a;] (b DEFAULT 'c;''', \"d\", `e`); -- f\r\n/* g */ SELECT 1",
        "archive/2-x.SQL\nCREATE TEMP TRIGGER t AFTER INSERT ON a BEGIN SELECT CASE 1 WHEN 1 THEN 2 END; END;",
        "3.sql\n\u{feff}DO $é$ $$;$$ $é$; SELECT E'\\';', $1 /* /* ; */ */; CREATE RULE r DO (a; b);",
        "4.up.sql\nCREATE FUNCTION f() BEGIN ATOMIC SELECT 1; END;\n-- migrate:down\n",
    ];
    seeds.map(Vec::from).to_vec()
}
