//! SQL scripts, and folders of migrations.

use std::collections::BTreeMap;

use wattle_contracts::artifact;
use wattle_contracts::provider::{MigrationSet, SqlDialect, convert_migrations};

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
            assert!(set.drops(None).iter().all(|drop| drop.file == path));
        }
    }
    folder_holds(data);
}

/// Form feeds separate several files. Nodes skip no file of a converted folder, and its dialect changes nothing.
fn folder_holds(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let files = text.split('\x0c').filter_map(|file| file.split_once('\n'));
    let files: BTreeMap<String, Vec<u8>> =
        files.map(|(path, content)| (path.into(), content.into())).collect();
    let packed = artifact::of_files(&files).unwrap();
    for dialect in [SqlDialect::Sqlite, SqlDialect::Postgres] {
        let Ok(Some(converted)) = convert_migrations(&packed, Some(dialect)) else { continue };
        if let Ok(set) = MigrationSet::read(&converted, dialect) {
            assert_eq!(set.checksums().len(), artifact::files(&converted).unwrap().len());
        }
        assert_eq!(convert_migrations(&packed, None), Ok(Some(converted)));
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let seeds = [
        "001_init.sql\nCREATE TABLE [a;] (b DEFAULT 'c;''', \"d\", `e`); -- f\r\n/* g */ SELECT 1",
        "archive/2-x.SQL\nCREATE TEMP TRIGGER t AFTER INSERT ON a BEGIN SELECT CASE 1 WHEN 1 THEN 2 END; END;",
        "3.sql\n\u{feff}DO $é$ $$;$$ $é$; SELECT E'\\';', $1 /* /* ; */ */; CREATE RULE r DO (a; b);",
        "4.up.sql\nCREATE FUNCTION f() BEGIN ATOMIC SELECT 1; END;\n-- migrate:down\n",
        "5.sql\nCREATE TABLE n (a, b AS (a)); INSERT INTO n (a) SELECT t.* FROM t; DROP TABLE t; ALTER TABLE n RENAME TO t",
        "up/1.sql\n-- +goose Up\nSELECT 1\n-- +goose StatementEnd\nSELECT 2;\n-- +goose Down\nSELECT 3;\x0cdown/1.sql\n",
        "V1.1__a.sql\nSELECT '${a}'\x0cV1.1__a.sql.conf\nplaceholderReplacement=false\x0cB1.sql\nSELECT 1",
        "2026-03-01_a/up.sql\nSELECT 1\x0c0_b/migration.sql\nSELECT 1--> statement-breakpoint\nSELECT 2",
        "meta/_journal.json\n{\"entries\":[{\"tag\":\"a\"}]}\x0ca.sql\nSELECT 1",
    ];
    seeds.map(Vec::from).to_vec()
}
