//! Converts the SQL files that `spin up --sqlite` runs to migrations.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use wattle_contracts::id::LocalName;
use wattle_contracts::manifest::{ManifestMigrations, read_limited};
use wattle_contracts::provider::{MigrationSet, SqlDialect};

use crate::import::{Draft, FileCopies, ImportError};

/// The folders that are searched, relative to the manifest.
const FOLDERS: [&str; 6] = ["", "migrations", "sql", "db", "db/migrations", "database"];

/// The beginnings of the names of files that create tables, of those that fill them, and of those that do neither.
const SCHEMAS: [&str; 7] = ["schema", "init", "create", "setup", "table", "db.", "migrat"];
const SEEDS: [&str; 2] = ["seed", "data"];
const OTHERS: [&str; 6] = ["drop", "down", "reset", "clean", "quer", "test"];

/// Maximum size of an SQL file, in bytes.
const MAX_FILE: usize = 16 << 20;

const DEFAULT: &str = "default";

/// Gives the provider the `given` files as migrations, or else those in the app's folder.
pub(super) fn add(
    draft: &mut Draft,
    provider: &LocalName,
    databases: &BTreeSet<&str>,
    given: &[(PathBuf, String)],
) -> Result<(), ImportError> {
    let files = if given.is_empty() { find(draft, provider, databases) } else { given.to_vec() };
    if files.is_empty() {
        draft.note(
            provider,
            "it has no migrations: if the app needs an SQL file, use --sqlite FILE",
        );
        return Ok(());
    }
    let mut copies = FileCopies::new();
    for ((file, database), number) in files.iter().zip(1..) {
        let stem = file.file_stem().unwrap_or_default().to_string_lossy();
        let folder = Path::new(if database == DEFAULT { "" } else { database });
        let copy = folder.join(format!("{number:03}_{stem}.sql"));
        match check(file, &copy) {
            Ok(()) => drop(copies.insert(copy, file.clone())),
            Err(why) if given.is_empty() => {
                draft.note(provider, format!("it has no migrations, because {why}"));
                return Ok(());
            }
            Err(why) => return Err(why),
        }
    }
    let names: Vec<_> = files.iter().map(|(file, _)| shown(draft, file)).collect();
    let path = draft.copy(provider, copies, &names.join(", "));
    draft.note(provider, "each SQL file is a migration, which runs once and not at every start");
    if let Some(provider) = draft.manifest.providers.get_mut(provider) {
        provider.migrations = Some(ManifestMigrations { path, signed: None });
    }
    Ok(())
}

/// The app's SQL files whose purpose and database are evident, in the order in which they run.
fn find(
    draft: &mut Draft,
    provider: &LocalName,
    databases: &BTreeSet<&str>,
) -> Vec<(PathBuf, String)> {
    let entries = FOLDERS.iter().flat_map(|folder| fs::read_dir(draft.folder.join(folder)));
    let paths = entries.flatten().flatten().map(|entry| entry.path()).filter(|path| path.is_file());
    let named = paths.filter_map(|path| Some((path.file_name()?.to_str()?.to_lowercase(), path)));
    let all: BTreeSet<_> =
        named.filter(|(name, _)| name.ends_with(".sql") && !name.starts_with('.')).collect();
    let has_numbered = all.iter().any(|(name, _)| number(name).is_some());
    let only = databases.first().filter(|_| databases.len() == 1);
    let mut found = BTreeSet::new();
    for (name, path) in &all {
        let own = databases.get(name.trim_end_matches(".sql"));
        let kind = |starts: &[&str]| starts.iter().position(|start| name.starts_with(start));
        let order = match number(name) {
            _ if name.ends_with(".down.sql") || kind(&OTHERS).is_some() => None,
            Some(number) => Some((0, number)),
            None if kind(&SEEDS).is_some() => Some((1, 0)),
            None if own.is_some() || all.len() == 1 => Some((0, 0)),
            // A schema beside numbered files is usually a dump of their result.
            None => kind(&SCHEMAS).filter(|_| !has_numbered).map(|at| (0, at as u64)),
        };
        match order.zip(own.or(only).or(databases.get(DEFAULT))) {
            Some((order, database)) => {
                found.insert((order, path.clone(), (*database).to_owned()));
            }
            None => {
                let file = shown(draft, path);
                draft.note(
                    provider,
                    format!("{file} is not used: to choose the files, name each with --sqlite"),
                );
            }
        }
    }
    found.into_iter().map(|(_, path, database)| (path, database)).collect()
}

fn number(name: &str) -> Option<u64> {
    name.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

/// Checks that `file` is a valid migration under the name `copy`.
fn check(file: &Path, copy: &Path) -> Result<(), ImportError> {
    let invalid = |why: String| ImportError::Unreadable(file.display().to_string(), why);
    let content = File::open(file).and_then(|file| read_limited(file, MAX_FILE));
    let content = content.map_err(|why| invalid(why.to_string()))?;
    let set = MigrationSet::of_files([(&*copy.to_string_lossy(), &*content)], SqlDialect::Sqlite);
    set.map(drop).map_err(|why| invalid(why.to_string()))
}

fn shown(draft: &Draft, file: &Path) -> String {
    file.strip_prefix(&draft.folder).unwrap_or(file).display().to_string()
}
