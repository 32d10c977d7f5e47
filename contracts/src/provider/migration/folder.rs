//! Converts the migration folder of another tool into numbered files that have only the forward statements.
//!
//! This happens before the folder is signed, so nodes of every version read one format, and never receive an undo section.
//! Databases keep the number and the checksum of each migration. Neither may depend on later files, and a file that needs
//! no conversion keeps both.

pub(super) mod drizzle;
mod flyway;
mod sections;
mod subfolders;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::{MAX_PATH, MigrationFile, MigrationSetError, classify, is_ignored, normalized};
use crate::artifact;
use crate::provider::SqlDialect;
use crate::record::Migration;

/// The first lines of the files that sqlx and goose create.
const HEADERS: [&str; 2] = ["-- Add migration script here", "-- +goose Up"];

/// Converts a packed folder of migrations. Returns `None` if nodes can read it as it is.
///
/// With a `dialect`, the statements are checked too, so that errors name the original files. The result is the same.
pub fn convert_migrations(
    packed: &[u8],
    dialect: Option<SqlDialect>,
) -> Result<Option<Vec<u8>>, MigrationSetError> {
    let mut files = artifact::files(packed).ok_or(MigrationSetError::NotAFolder)?;
    let directions = files.keys().copied().filter_map(direction).collect();
    files.retain(|path, _| !is_ignored(path));
    let folder = Folder { files, directions };
    let has_journal = drizzle::has_journal(&folder);

    let sources = if has_journal {
        drizzle::read(&folder)?
    } else if subfolders::is_layout(&folder) {
        subfolders::read(&folder, dialect)?
    } else if flyway::is_layout(&folder) {
        flyway::read(&folder)?
    } else {
        read_numbered(&folder)?
    };

    let mut converted = BTreeMap::new();
    let mut is_changed = has_journal;
    for Source { path, target, text } in sources {
        let forward = sections::forward(path, &text)?;
        let is_converted = target != path || forward != text || has_journal;
        let is_of_tool = is_converted
            || path.ends_with(".up.sql")
            || HEADERS.iter().any(|one| text.starts_with(one));
        // The tools accept a migration that does nothing, and nodes don't.
        if is_of_tool && sections::is_empty(&forward) {
            is_changed = true;
            continue;
        }
        if let Some(dialect) = dialect.filter(|_| is_converted) {
            MigrationFile::parse(path, forward.as_bytes(), dialect)?.check_new(path)?;
        }
        is_changed |= is_converted;
        converted.insert(target, forward.into_bytes());
    }
    if !is_changed {
        return Ok(None);
    }
    artifact::of_files(&converted).map(Some).map_err(|_| MigrationSetError::TooLarge)
}

/// The files of a folder by their paths, without backups and `*.down.sql`.
struct Folder<'a> {
    files: BTreeMap<&'a str, &'a [u8]>,
    /// Its folders `up` and `down`, as [`direction`] returns them.
    directions: BTreeSet<(&'a str, bool)>,
}

impl<'a> Folder<'a> {
    fn paths(&self) -> impl Iterator<Item = &'a str> {
        self.files.keys().copied()
    }

    fn sql_paths(&self) -> impl Iterator<Item = &'a str> {
        self.paths().filter(|path| sql_stem(path).is_some())
    }

    /// The normalized text of a file, which is empty if the file is missing.
    fn text(&self, path: &str) -> Result<String, MigrationSetError> {
        normalized(path, self.files.get(path).copied().unwrap_or_default())
    }
}

/// One migration of a folder.
struct Source<'a> {
    path: &'a str,
    /// Its path in the converted folder.
    target: String,
    text: String,
}

/// Gives rising numbers to migrations that come in their tool's order.
#[derive(Default)]
struct Numbering {
    next: i64,
}

impl Numbering {
    /// The file name for the next migration, which gets the `wanted` number or else the next free one.
    fn target(&mut self, name: &str, wanted: Option<i64>) -> String {
        let number = self.next.max(wanted.unwrap_or(0));
        self.next = number.saturating_add(1);

        let mut stem = if leading_number(name) == Some(number) {
            name.to_owned()
        } else {
            format!("{number}{}{name}", Migration::NUMBER_SEPARATOR)
        };
        // Nodes would ignore a name that ends in `.down.sql`.
        while stem.len() + ".sql".len() > MAX_PATH || is_ignored(&format!("{stem}.sql")) {
            stem.pop();
        }
        stem + ".sql"
    }
}

/// Reads numbered files: Wattle's own layout, and that of sqlx, golang-migrate, goose and dbmate.
fn read_numbered<'a>(folder: &Folder<'a>) -> Result<Vec<Source<'a>>, MigrationSetError> {
    let nested = ["/migration.sql", "/up.sql", "_snapshot.json"];
    if let Some(path) = folder
        .paths()
        .find(|path| nested.iter().any(|end| path.ends_with(end)) && classify(path).is_err())
    {
        let why = "`migrations` must name the tool's own folder, such as prisma/migrations, or Drizzle's with \
                   meta/_journal.json in it";
        return Err(refused(path, why));
    }

    let mut sources = Vec::new();
    let mut numbers = BTreeMap::new();
    let mut last_of_dbmate = BTreeMap::new();
    for path in folder.paths() {
        let Some(target) = forward_path(folder, path) else { continue };
        // goose keeps the tests of its Go migrations beside them.
        if path.ends_with("_test.go") {
            continue;
        }
        let Some((database, number)) = classify(&target).map_err(|why| refused(path, why))? else {
            continue;
        };
        if let Some(other) = numbers.insert((database.to_owned(), number), path) {
            return Err(MigrationSetError::SameNumber(other.into(), path.into()));
        }
        let text = folder.text(path)?;
        if sections::is_of_dbmate(&text)
            && last_of_dbmate.insert(database.to_owned(), number) > Some(number)
        {
            let why = "dbmate sorts by name, and would run this file after one with a higher number: pad the \
                       numbers with zeros";
            return Err(refused(path, why));
        }
        sources.push(Source { path, target, text });
    }
    Ok(sources)
}

/// The path of a file without its folder `up`, if that has a folder `down` beside it. `None` for a file in the latter.
fn forward_path(folder: &Folder<'_>, path: &str) -> Option<String> {
    match direction(path) {
        Some((parent, is_up)) if folder.directions.contains(&(parent, !is_up)) => {
            is_up.then(|| format!("{parent}{}", file_name(path)))
        }
        _ => Some(path.to_owned()),
    }
}

/// For a file in a folder `up` or `down`: the path before that folder, and whether it is `up`.
fn direction(path: &str) -> Option<(&str, bool)> {
    let (folder, _) = path.rsplit_once('/')?;
    let name = file_name(folder);
    let is_up = name.eq_ignore_ascii_case("up");
    (is_up || name.eq_ignore_ascii_case("down")).then_some((folder.strip_suffix(name)?, is_up))
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// The name of an SQL file without its extension.
fn sql_stem(path: &str) -> Option<&str> {
    let (stem, extension) = file_name(path).rsplit_once('.')?;
    extension.eq_ignore_ascii_case("sql").then_some(stem)
}

fn leading_number(name: &str) -> Option<i64> {
    Migration::place(name).map(|(_, number)| number)
}

fn refused(path: &str, why: &'static str) -> MigrationSetError {
    MigrationSetError::Name(path.into(), why)
}
