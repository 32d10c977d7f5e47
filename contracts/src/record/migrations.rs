//! The migrations of an SQL provider, as its app's record lists them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::id::Digest;
use crate::provider::SqlRequest;

/// The signed migrations of a provider. The list lets a node check a database, or a later version, without the files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migrations {
    /// The artifact with the files.
    pub digest: Digest,
    /// The checksum of each file, by its path: `NAME`, or `DATABASE/NAME`.
    pub files: BTreeMap<String, String>,
}

/// One migration of a database.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Migration {
    /// The number with which its name begins.
    pub number: i64,
    /// Its path in the folder.
    pub path: String,
    /// The checksum of its text.
    pub checksum: String,
}

/// A difference between the migrations that a database has, and those of a version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MigrationConflict {
    /// The file has another text.
    #[error("{0} was edited: restore it, and put the change into a new file")]
    Edited(String),
    /// The file is missing.
    #[error("{0} was removed: restore it")]
    Removed(String),
    /// The file has another number.
    #[error("{0} was renumbered as {1}: restore its number")]
    Renumbered(String, String),
    /// The first file is new, and precedes the second.
    #[error("{0} is new, but comes before {1}: give it a higher number")]
    Inserted(String, String),
}

impl Migrations {
    /// The migrations of each database, in their order.
    pub fn by_database(&self) -> BTreeMap<&str, Vec<Migration>> {
        let mut databases = BTreeMap::<_, Vec<_>>::new();
        for (path, checksum) in &self.files {
            let Some((database, number)) = Migration::place(path) else { continue };
            let migration = Migration { number, path: path.clone(), checksum: checksum.clone() };
            databases.entry(database).or_default().push(migration);
        }
        databases.values_mut().for_each(|migrations| migrations.sort());
        databases
    }
}

impl Migration {
    /// Follows the number that is put before the name of another tool's migration, as in `2~V1.1__tax.sql`.
    pub(crate) const NUMBER_SEPARATOR: char = '~';

    /// Whether a user means this migration by `text`: its file, its subfolder, or the version in that name.
    ///
    /// A number that was put before the name does not count, since it may be the version of another migration.
    pub fn is_named(&self, text: &str) -> bool {
        let ends = ["/migration.sql", "/up.sql", "/"];
        let text = ends.iter().find_map(|end| text.strip_suffix(end)).unwrap_or(text);
        let text = text.strip_prefix("up/").unwrap_or(text);
        let name = self.original_name();
        if text == self.path || text == name || Some(text) == name.strip_suffix(".sql") {
            return true;
        }
        let version = |text: &str| -> Option<Vec<u64>> {
            let parts = text.trim_start_matches(['V', 'B']).split(['.', '_']);
            parts.map(|part| part.replace('-', "").parse().ok()).collect()
        };
        if !self.path.contains(Self::NUMBER_SEPARATOR) {
            return text.parse() == Ok(self.number);
        }
        let separator = if name.starts_with(['V', 'B']) { "__" } else { "_" };
        let own = name.trim_end_matches(".sql").split(separator).next().and_then(version);
        own.is_some() && own == version(text)
    }

    /// Its file name, without a number that was put before it.
    fn original_name(&self) -> &str {
        let name = self.path.rsplit('/').next().unwrap_or(&self.path);
        let rest = name.trim_start_matches(|c: char| c.is_ascii_digit());
        rest.strip_prefix(Self::NUMBER_SEPARATOR).unwrap_or(name)
    }

    /// The database and the number that a path names.
    pub fn place(path: &str) -> Option<(&str, i64)> {
        let (database, name) = path.split_once('/').unwrap_or((SqlRequest::DEFAULT, path));
        Some((database, name.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()?))
    }

    /// The `wanted` migrations that a database lacks if it has `applied` these. It may have later ones, after a rollback.
    pub fn pending<'a>(
        applied: &[Self],
        wanted: &'a [Self],
    ) -> Result<&'a [Self], MigrationConflict> {
        let differs =
            |(old, new): &(&Self, &Self)| old.number != new.number || old.checksum != new.checksum;
        let Some((old, new)) = applied.iter().zip(wanted).find(differs) else {
            return Ok(wanted.get(applied.len()..).unwrap_or_default());
        };
        // The migrations of other tools may be counted, so that adding or removing one shifts those after it.
        let is_later_in = |list: &[Self], one: &Self| {
            list.iter().any(|other| {
                other.number > one.number && other.original_name() == one.original_name()
            })
        };
        if old.original_name() != new.original_name() {
            if is_later_in(wanted, old) {
                return Err(MigrationConflict::Inserted(new.path.clone(), old.path.clone()));
            }
            if is_later_in(applied, new) {
                return Err(MigrationConflict::Removed(old.path.clone()));
            }
        }

        let is_moved = |one: &&Self| one.checksum == old.checksum && one.number > old.number;
        let moved = Some(new).filter(|new| new.checksum == old.checksum);
        let old_path = old.path.clone();
        Err(match moved.or_else(|| wanted.iter().find(is_moved)) {
            Some(moved) => MigrationConflict::Renumbered(old_path, moved.path.clone()),
            None if old.number == new.number => MigrationConflict::Edited(old_path),
            None if old.number < new.number => MigrationConflict::Removed(old_path),
            None => MigrationConflict::Inserted(new.path.clone(), old_path),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(files: &str) -> Vec<Migration> {
        let files =
            files.split_whitespace().map(|file| (file.into(), file[file.len() - 1..].into()));
        let migrations = Migrations { digest: Digest::of(b""), files: files.collect() };
        migrations.by_database().remove(SqlRequest::DEFAULT).unwrap_or_default()
    }

    #[test]
    fn a_version_may_only_append_to_the_migrations_of_a_database() {
        let pending = |wanted: &str| {
            Migration::pending(&list("2a 4b"), &list(wanted))
                .map(<[_]>::to_vec)
                .map_err(|why| why.to_string())
        };
        assert_eq!(pending("2a 004-renamed-b 10d 9c other/1x"), Ok(list("9c 10d")));
        assert_eq!(pending("2a"), Ok(Vec::new()), "a rollback");
        for (wanted, problem) in [
            ("2a 4x", "4b was edited"),
            ("4b", "2a was removed"),
            ("2a 3b", "4b was renumbered as 3b"),
            ("2a 4x 5b", "4b was renumbered as 5b"),
            ("2a 3x 4b", "3x is new, but comes before 4b"),
        ] {
            assert!(pending(wanted).unwrap_err().starts_with(problem), "{wanted}");
        }
    }
}
