//! Layouts with a subfolder for each migration: `migration.sql` of Prisma and Drizzle 1, and `up.sql` of Diesel.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Folder, MigrationSetError, Numbering, Source, drizzle, leading_number, refused, sql_stem,
};
use crate::provider::SqlDialect;

const DIESEL_FILE: &str = "up.sql";
const PRISMA_LOCK: &str = "migration_lock.toml";

/// Number of digits in a timestamp. Newer versions of Diesel append a counter.
const TIMESTAMP_DIGITS: usize = 14;

pub(super) fn is_layout(folder: &Folder<'_>) -> bool {
    folder.paths().any(|path| migration_name(path).is_some())
}

pub(super) fn read<'a>(
    folder: &Folder<'a>,
    dialect: Option<SqlDialect>,
) -> Result<Vec<Source<'a>>, MigrationSetError> {
    check_other_files(folder)?;
    if let Some(dialect) = dialect {
        check_prisma_provider(folder, dialect)?;
    }

    // All three tools compare versions as text.
    let mut versions = BTreeMap::new();
    for path in folder.paths() {
        let Some(name) = migration_name(path) else { continue };
        let version = if path.ends_with(DIESEL_FILE) {
            name.split('_').next().unwrap_or(name).replace('-', "")
        } else {
            name.to_owned()
        };
        if let Some((_, other)) = versions.insert(version, (name, path)) {
            return Err(MigrationSetError::SameNumber(other.into(), path.into()));
        }
    }

    // Drizzle's migrations are counted as in its journal, so that `drizzle-kit up` changes no number.
    let snapshot = versions.values().next().map(|(first, _)| format!("{first}/snapshot.json"));
    let is_drizzle = snapshot.is_some_and(|path| folder.files.contains_key(path.as_str()));
    let mut numbering = Numbering::default();
    let mut sources = Vec::new();
    for (version, (name, path)) in versions {
        let timestamp = leading_number(version.get(..TIMESTAMP_DIGITS).unwrap_or(&version));
        let target = numbering.target(name, timestamp.filter(|_| !is_drizzle));
        sources.push(Source { path, target, text: drizzle::script(&folder.text(path)?) });
    }
    Ok(sources)
}

/// The name of the subfolder, if `path` is its forward script.
fn migration_name(path: &str) -> Option<&str> {
    let (name, file) = path.split_once('/')?;
    ["migration.sql", DIESEL_FILE].contains(&file).then_some(name)
}

/// Refuses what looks like a migration, but would not run.
fn check_other_files(folder: &Folder<'_>) -> Result<(), MigrationSetError> {
    let mut names = BTreeSet::new();
    for name in folder.paths().filter_map(migration_name) {
        if !names.insert(name) {
            return Err(refused(name, "this has both migration.sql and up.sql: remove one"));
        }
    }
    for path in folder.paths() {
        let name = path.split('/').next().unwrap_or(path);
        if !names.contains(name) && (sql_stem(path).is_some() || leading_number(name).is_some()) {
            let why = "in this folder, each migration is a subfolder with a migration.sql or an up.sql: add that \
                       file, or move this one out of the folder";
            return Err(refused(path, why));
        }
    }
    Ok(())
}

/// SQLite accepts many statements that were generated for another database, but gives them another meaning.
fn check_prisma_provider(
    folder: &Folder<'_>,
    dialect: SqlDialect,
) -> Result<(), MigrationSetError> {
    let lock: toml::Table = toml::from_str(&folder.text(PRISMA_LOCK)?)
        .map_err(|_| refused(PRISMA_LOCK, "this is not valid TOML: restore the file"))?;
    match (lock.get("provider").and_then(toml::Value::as_str), dialect) {
        (None, _)
        | (Some("sqlite"), SqlDialect::Sqlite)
        | (Some("postgresql" | "postgres" | "cockroachdb"), SqlDialect::Postgres) => Ok(()),
        _ => Err(refused(
            PRISMA_LOCK,
            "Prisma generated these migrations for another kind of database: change the provider's `backend`, or \
             generate them again",
        )),
    }
}
