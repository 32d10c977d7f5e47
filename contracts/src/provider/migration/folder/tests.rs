use proptest::prelude::*;

use super::*;
use crate::id::Digest;
use crate::provider::MigrationSet;
use crate::record::Migrations;

const SQL: &str = "SELECT 1;";
const DBMATE: &str = "-- migrate:up\nSELECT 1;\n-- migrate:down";

fn pack(files: &[(&str, &str)]) -> Vec<u8> {
    let files = files.iter().map(|(path, text)| (path.to_string(), text.as_bytes().to_vec()));
    artifact::of_files(&files.collect()).unwrap()
}

fn read(files: &[(&str, &str)]) -> Result<MigrationSet, MigrationSetError> {
    let packed = pack(files);
    let packed = convert_migrations(&packed, Some(SqlDialect::Sqlite))?.unwrap_or(packed);
    assert_eq!(convert_migrations(&packed, None), Ok(None));
    MigrationSet::of_files(artifact::files(&packed).unwrap(), SqlDialect::Sqlite)
}

fn list(files: &[(&str, &str)]) -> Vec<Migration> {
    let migrations =
        Migrations { digest: Digest::of(b""), files: read(files).unwrap().checksums() };
    migrations.by_database().into_values().flatten().collect()
}

fn list_paths(paths: &str) -> Vec<Migration> {
    list(&paths.split(' ').map(|path| (path, SQL)).collect::<Vec<_>>())
}

/// Databases keep these numbers, so they must never change.
#[test]
fn each_layout_is_numbered_in_the_order_of_its_tool() {
    for (paths, expected) in [
        (
            "B1__a.sql V1.10__c.sql x/V1_2__b.sql V2.sql V9.0__e.sql U2__d.sql flyway.conf",
            "1~B1__a.sql 2~V1_2__b.sql 3~V1.10__c.sql 4~V2.sql 9~V9.0__e.sql",
        ),
        (
            "0_a/migration.sql 20260301120000_b/migration.sql 20260301120000_c/migration.sql",
            "0_a.sql 20260301120000_b.sql 20260301120001~20260301120000_c.sql",
        ),
        (
            "20260101000000_a/up.sql 20260101000000_a/down.sql 2026-03-01-120000-0000_b/up.sql",
            "20260101000000_a.sql 20260301120000~2026-03-01-120000-0000_b.sql",
        ),
        ("2026_a/migration.sql 2026_a/snapshot.json", "0~2026_a.sql"),
        ("up/1.sql down/1.sql x/Up/1.sql x/Down/1.down.sql", "1.sql x/1.sql"),
    ] {
        let found: Vec<String> = list_paths(paths).into_iter().map(|one| one.path).collect();
        assert_eq!(found.join(" "), expected);
    }
    let odd_names = format!("1_{}/migration.sql 2.down/migration.sql", "é".repeat(100));
    assert_eq!(list_paths(&odd_names).len(), 2);
}

#[test]
fn a_folder_that_nodes_can_read_is_left_unchanged() {
    let goose =
        "-- +goose Up\r\n-- +goose StatementBegin\r\nSELECT 1\r\n-- +goose StatementEnd\r\n";
    let mut files = vec![
        ("1.up.sql", SQL),
        ("1.down.sql", SQL),
        ("2.sql", goose),
        ("3.sql", "SELECT 1;\n-- Down\nSELECT 2;"),
        ("4.sql", "-- +goose Up\nSELECT 1;\n-- +goose  Down\nSELECT 2;"),
        ("up/1.sql", SQL),
        ("meta/_journal.json", "{}"),
    ];
    assert_eq!(convert_migrations(&pack(&files), Some(SqlDialect::Sqlite)), Ok(None));

    let checksums =
        |packed: &[u8]| MigrationSet::read(packed, SqlDialect::Sqlite).unwrap().checksums();
    let before = checksums(&pack(&files));
    files.push(("5.sql", DBMATE));
    let converted = convert_migrations(&pack(&files), Some(SqlDialect::Sqlite));
    let mut after = checksums(&converted.unwrap().unwrap());
    after.remove("5.sql").unwrap();
    assert_eq!(before, after);
}

#[test]
fn upgrading_the_layout_of_drizzle_changes_no_migration() {
    let text = "SELECT 1\n--> statement-breakpoint\nSELECT 2;--> statement-breakpoint SELECT 3";
    let journal = r#"{"entries": [{"tag": "0000_z"}, {"tag": "0000_a"}]}"#;
    let old = [
        ("meta/_journal.json", journal),
        ("meta/0000_snapshot.json", "{}"),
        ("0000_z.sql", text),
        ("0000_a.sql", SQL),
    ];
    let new = [("5_z/migration.sql", text), ("5_z/snapshot.json", ""), ("7_a/migration.sql", SQL)];
    assert!(Migration::pending(&list(&old), &list(&new)).unwrap().is_empty());
    assert_eq!(read(&old).unwrap().statements("0000_z.sql").unwrap().len(), 3);
}

#[test]
fn users_name_a_migration_as_its_tool_does() {
    let flyway = "V1__a.sql V1_1__b.sql V2__c.sql";
    for (paths, names, index) in [
        (flyway, "2 V2 V2__c.sql 3~V2__c.sql", 2),
        (flyway, "1.1 V1_1", 1),
        ("2026-03-01_a/up.sql", "2026-03-01 20260301 2026-03-01_a/ 2026-03-01_a/up.sql", 0),
        ("001_2.sql 002_a.sql", "2 002 002_a 002_a.sql", 1),
    ] {
        let all = list_paths(paths);
        for name in names.split(' ') {
            let named: Vec<_> = all.iter().filter(|one| one.is_named(name)).collect();
            assert_eq!(named, [&all[index]], "{name}");
        }
    }
}

#[test]
fn a_file_that_shifts_later_numbers_is_named_in_the_conflict() {
    let short = list(&[("V1.sql", SQL), ("V2.sql", "SELECT 2")]);
    let long = list(&[("V1.sql", SQL), ("V1.1.sql", "SELECT 3"), ("V2.sql", "SELECT 2")]);
    let inserted = Migration::pending(&short, &long).unwrap_err().to_string();
    assert!(inserted.starts_with("2~V1.1.sql is new"), "{inserted}");
    let removed = Migration::pending(&long, &short).unwrap_err().to_string();
    assert!(removed.starts_with("2~V1.1.sql was removed"), "{removed}");
}

#[test]
fn what_would_have_another_meaning_is_refused_by_its_name() {
    for (first, path, text, problem) in [
        ("V1.sql", "R__views.sql", SQL, "repeatable"),
        ("V1.sql", "B1__all.sql", SQL, "baseline"),
        ("V1.sql", "afterMigrate.sql", SQL, "callbacks"),
        ("V1.sql", "V2__a.java", "", "only Flyway's SQL"),
        ("V1.sql", "V2_a.sql", SQL, "would not run"),
        ("V1.sql", "V1.0__b.sql", SQL, "same number"),
        ("V1.sql", "V2.sql", "\nSELECT '${user}'", ":2: Flyway's placeholder ${user}"),
        ("V1.sql", "V1.sql.conf", "shouldExecute=false", "shouldExecute"),
        ("1.sql", "2_a.go", "", "Go migrations"),
        ("1.sql", "2.sql", "-- +goose ENVSUB ON\nSELECT '$A'", ":2: goose's ENVSUB"),
        ("1.sql", "2.sql", "-- no-transaction\nVACUUM", ":2: VACUUM"),
        ("1.sql", "2.sql", "SELECT 1;\n-- +goose Down", "must begin with the marker"),
        ("1.sql", "2.sql", "-- +goose Up\n-- +goose Down\n-- +goose Up", "follows the undo"),
        ("1.sql", "2.sql", "-- migrate:up\nSELECT '\n-- migrate:down\n'", "does not end"),
        ("1.sql", "migrations/1_a/migration.sql", SQL, "the tool's own folder"),
        ("10.sql", "9.sql", DBMATE, "sorts by name"),
        ("1_a/up.sql", "2_b/down.sql", SQL, "each migration is a subfolder"),
        ("1_a/up.sql", "2_b/up.sql", "SELECT 1;\n-- Down\nSELECT 2", "would undo"),
        ("1_a/up.sql", "2_b/up.sql", "DROP INDEX CONCURRENTLY a", "CONCURRENTLY"),
        ("1_a/migration.sql", "migration_lock.toml", "provider = 'mysql'", "another kind"),
        ("a.sql", "meta/_journal.json", r#"{"entries": []}"#, "a.sql: Drizzle would not run"),
        ("a.sql", "meta/_journal.json", r#"{"entries": [{"tag": "b"}]}"#, "missing"),
        ("1.sql", "meta/_journal.json", r#"{"entries": []}"#, "1.sql:1: Drizzle's"),
        ("a.sql", "meta/_journal.json", "<<<<<<< HEAD", "not a valid journal"),
    ] {
        let first_text = if text == DBMATE { DBMATE } else { SQL };
        let error = read(&[(first, first_text), (path, text)]).unwrap_err().to_string();
        assert!(error.contains(path) && error.contains(problem), "{path}: {error}");
    }
}

proptest! {
    #[test]
    fn later_versions_change_no_earlier_number(
        versions in prop::collection::btree_set(prop::collection::vec(1..12_u8, 1..4), 2..9),
    ) {
        let names = versions.iter().map(|parts| {
            format!("V{}.sql", parts.iter().map(u8::to_string).collect::<Vec<_>>().join("."))
        });
        let names: Vec<String> = names.collect();
        let all = list_paths(&names.join(" "));
        prop_assert!(all.iter().zip(&names).all(|(one, name)| one.is_named(name)));
        prop_assert!(all.starts_with(&list_paths(&names[..names.len() / 2].join(" "))));
    }

    #[test]
    fn exactly_the_forward_statements_remain_on_their_lines(
        sections in prop::collection::vec((";?", "[a-z;'\"/*$ ]{0,12}"), 1..5),
    ) {
        let mut text = String::new();
        for (end, undo) in &sections {
            text += &format!("-- migrate:up transaction:false\nSELECT 1{end}\n--migrate:down\n{undo}\n");
        }
        let set = read(&[("1.sql", &text)]).unwrap();
        let found: Vec<_> =
            set.statements("1.sql").unwrap().iter().map(|one| (one.line, one.text)).collect();
        let expected: Vec<_> = (0..sections.len()).map(|at| (4 * at + 2, "SELECT 1")).collect();
        prop_assert_eq!(found, expected);
    }
}
