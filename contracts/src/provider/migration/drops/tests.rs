use proptest::prelude::*;

use super::*;
use crate::id::Digest;
use crate::provider::SqlDialect;

const INIT: &str = "CREATE TABLE t (id int, a numeric(9, 2), b text, c int GENERATED ALWAYS AS (a) STORED, UNIQUE (a));
                    CREATE TABLE gone (a int); DROP TABLE gone;";

/// The drops of the files after [`INIT`], which `|` separates.
fn drops(dialect: SqlDialect, texts: &str) -> String {
    let texts = [INIT].into_iter().chain(texts.split('|'));
    let files: Vec<_> = texts.zip(1..).map(|(text, n)| (format!("{n}.sql"), text)).collect();
    let files = files.iter().map(|(path, text)| (path.as_str(), text.as_bytes()));
    let applied =
        Migrations { digest: Digest::of(b""), files: [("1.sql".into(), String::new())].into() };
    let drops = MigrationSet::of_files(files, dialect).unwrap().drops(Some(&applied));
    let names = drops.into_iter().map(|drop| match drop.object {
        DroppedObject::Table { table } => table,
        DroppedObject::Column { table, column } => format!("{table}.{column}"),
        DroppedObject::UnknownColumns { table } => format!("{table}.?"),
        DroppedObject::Cascade { name } => format!("{name}.*"),
    });
    names.collect::<Vec<_>>().join(" ")
}

fn rebuild(table: &str, columns: &str, values: &str) -> String {
    format!(
        "CREATE TABLE `new` ({columns}); INSERT INTO \"new\" ({columns}) SELECT {values} FROM {table};
         DROP TABLE {table}; ALTER TABLE [new] RENAME TO {table};"
    )
}

#[test]
fn only_existing_data_counts_as_dropped() {
    for (texts, expected) in [
        ("drop table if exists main.\"T\"", "t"),
        ("DROP TABLE t; CREATE TABLE t (id, a, b)", "t"),
        ("ALTER TABLE t DROP b; ALTER TABLE t ADD b", "t.b"),
        ("ALTER TABLE t RENAME b TO d; ALTER TABLE t RENAME TO u", ""),
        ("ALTER TABLE t RENAME TO u | DROP TABLE u", "t"),
        ("CREATE TABLE u (a); ALTER TABLE t ADD d | DROP TABLE u; ALTER TABLE t DROP d", ""),
        ("DROP TABLE IF EXISTS gone; DROP INDEX t; SELECT 'DROP TABLE t' -- DROP TABLE t", ""),
        ("CREATE TABLE u AS SELECT count(*) FROM t; DROP TABLE t", "t"),
        ("CREATE TABLE u AS SELECT * FROM t WHERE 0; DROP TABLE t; ALTER TABLE u RENAME TO t", "t"),
        ("CREATE TABLE IF NOT EXISTS imported (a); DROP TABLE imported", "imported"),
        ("DROP TABLE imported; ALTER TABLE other DROP COLUMN a", "imported other.a"),
    ] {
        assert_eq!(drops(SqlDialect::Sqlite, texts), expected, "{texts}");
    }
}

#[test]
fn a_rebuild_drops_only_the_columns_that_it_does_not_copy() {
    let aside = "ALTER TABLE t RENAME TO old; CREATE TABLE t (id, a); INSERT INTO t SELECT id, a FROM old | DROP TABLE old";
    let back = "CREATE TEMP TABLE x AS SELECT * FROM t; DROP TABLE t; CREATE TABLE t (id, b);
                INSERT INTO t SELECT id, b FROM x; DROP TABLE x";
    for (texts, expected) in [
        (rebuild("t", "id, a, b", "*"), ""),
        (rebuild("t", "id, a, renamed", "t.id, coalesce(\"a\", 0) AS a, b"), ""),
        (rebuild("t", "id, a", "id, a"), "t.b"),
        (rebuild("t", "id, a, b", "id, 0 AS a, 'b'"), "t.a t.b"),
        (rebuild("imported", "id", "id"), "imported.?"),
        (rebuild("imported", "id", "*"), ""),
        (aside.into(), "t.b"),
        (back.into(), "t.a"),
    ] {
        assert_eq!(drops(SqlDialect::Sqlite, &texts), expected, "{texts}");
    }
}

#[test]
fn the_forms_of_postgresql_are_understood() {
    for (texts, expected) in [
        ("DROP TABLE public.T, audit.t, \"T\" CASCADE", "T audit.t t"),
        ("ALTER TABLE ONLY t DROP CONSTRAINT a, ALTER a DROP DEFAULT, DROP IF EXISTS b", "t.b"),
        ("DO $x$ BEGIN IF true THEN ALTER TABLE t DROP COLUMN a; END IF; END $x$", "t.a"),
        ("CREATE FUNCTION f() RETURNS void AS $$ DROP TABLE t $$ LANGUAGE sql", ""),
        ("DROP TYPE unused; DROP SCHEMA audit CASCADE", "audit.*"),
        (
            "CREATE TABLE n (LIKE t); INSERT INTO n SELECT * FROM t; DROP TABLE t; ALTER TABLE n RENAME TO t",
            "",
        ),
    ] {
        assert_eq!(drops(SqlDialect::Postgres, texts), expected, "{texts}");
    }
}

proptest! {
    #[test]
    fn any_sequence_of_changes_reports_exactly_the_lost_columns(
        steps in prop::collection::vec((0..4_u8, 0..3_usize, any::<bool>()), 0..8),
    ) {
        // The current name of each column, and its first.
        let mut columns = ["id", "a", "b"].map(|name| (name.to_owned(), name)).to_vec();
        let mut lost = Vec::new();
        let mut texts = String::from("SELECT 1;");
        for (step, (kind, at, is_new_file)) in steps.into_iter().enumerate() {
            let at = at % columns.len();
            let name = columns[at].0.clone();
            let is_drop = kind < 2 && columns.len() > 1;
            if is_drop {
                lost.push(format!("t.{}", columns.remove(at).1));
            }
            texts += if is_new_file { "|" } else { "\n" };
            if kind == 0 && is_drop {
                texts += &format!("ALTER TABLE t DROP {name};");
            } else if kind == 2 {
                columns[at].0 = format!("c{step}");
                texts += &format!("ALTER TABLE t RENAME COLUMN {name} TO c{step};");
            } else {
                let names: Vec<&str> = columns.iter().map(|(name, _)| name.as_str()).collect();
                texts += &rebuild("t", &names.join(","), &names.join(","));
            }
        }
        let found = drops(SqlDialect::Sqlite, &texts);
        let mut found: Vec<&str> = found.split_whitespace().collect();
        found.sort_unstable();
        lost.sort_unstable();
        prop_assert_eq!(found, lost);
    }
}
