//! The files of a provider's migrations, and the status of a database that is asked to apply them.

mod drops;
mod folder;
mod unsupported;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::drops::{DroppedObject, MigrationDrop};
pub use self::folder::convert_migrations;
use self::folder::drizzle;
use super::{ScriptError, ScriptStatement, SqlDialect, SqlRequest, undo_section};
use crate::artifact;
use crate::id::Digest;
use crate::manifest::decode;
use crate::record::{Migration, Migrations};

/// Maximum number of migrations of a provider. An app's record lists them for two versions.
const MAX_FILES: usize = 500;
/// Maximum total size of the migrations of a provider, in bytes.
const MAX_BYTES: usize = 16 << 20;
/// Maximum length of a migration's path, in bytes.
const MAX_PATH: usize = 128;
/// Maximum number of databases with migrations. Each has a transaction open while they are applied.
const MAX_DATABASES: usize = 8;
/// Length of a checksum, in hexadecimal digits.
const CHECKSUM_DIGITS: usize = 16;

/// The endings of backups, and of the files with which other tools undo a migration.
const IGNORED: [&str; 9] =
    ["~", ".bak", ".orig", ".old", ".rej", ".swp", ".tmp", ".sig", ".down.sql"];

/// The undo markers that 0.3 knows. Its nodes can't read a file with such a line, even in a string.
const DOWN_MARKERS: [&str; 3] = ["+goose down", "+migrate down", "migrate:down"];

const UNDO_REFUSAL: &str = "this section would undo the migration at once: remove it, or reword the comment if its statements are meant to run";
const JOURNAL_REFUSAL: &str = "Drizzle's meta/_journal.json does not list this file in the order of its number: restore \
                               Drizzle's snapshots, or move the file out of the folder";

/// The validated migrations of a provider.
#[derive(Debug, Clone)]
pub struct MigrationSet {
    dialect: SqlDialect,
    /// By path.
    files: BTreeMap<String, MigrationFile>,
}

#[derive(Debug, Clone)]
struct MigrationFile {
    /// It is the same in every encoding and with any line endings.
    text: String,
    /// The first line of its undo section.
    undo_line: Option<usize>,
    /// The line for which it is refused as a new migration, and the reason.
    refusal: Option<(usize, &'static str)>,
}

/// The reason why a folder is not a set of migrations.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MigrationSetError {
    /// The artifact is not a folder.
    #[error("expected a folder of numbered .sql files")]
    NotAFolder,
    /// The folder has no migration.
    #[error("the folder has no migration: add one, such as 001_init.sql")]
    Empty,
    /// A limit is exceeded.
    #[error(
        "a provider can have {MAX_FILES} migrations of {} MiB together, for {MAX_DATABASES} databases: load large data with \
         wattle store sql --file",
        MAX_BYTES >> 20
    )]
    TooLarge,
    /// Two files of one database have the same number.
    #[error("{0} and {1} have the same number: renumber the newer one")]
    SameNumber(String, String),
    /// The file has a name that no migration can have.
    #[error("{0}: {1}")]
    Name(String, &'static str),
    /// The file is not a valid script.
    #[error("{0}:{1}: {2}")]
    Text(String, usize, String),
}

/// The status of a provider's databases with respect to the migrations of one version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MigrationStatus {
    /// The databases have all of them.
    Applied,
    /// They are being applied, and this is the current step.
    Running(String),
    /// The databases can't be reached, for this reason.
    Unreachable(String),
    /// They were refused, for this reason. Nothing was changed.
    Failed(String),
    /// The records of the serving node don't have this version.
    NotDeclared,
    /// The update has not reached these databases.
    NotDue,
}

impl MigrationSet {
    /// Reads the migrations in a packed folder, which may be signed.
    ///
    /// They may have undo sections, since 0.3 declared such files: see [`Self::check_new_files`].
    pub fn read(packed: &[u8], dialect: SqlDialect) -> Result<Self, MigrationSetError> {
        Self::parse(artifact::files(packed).ok_or(MigrationSetError::NotAFolder)?, dialect)
    }

    /// Reads new migrations among `files`, each with its path. Other files, such as a README, are ignored.
    pub fn of_files<'a>(
        files: impl IntoIterator<Item = (&'a str, &'a [u8])>,
        dialect: SqlDialect,
    ) -> Result<Self, MigrationSetError> {
        let set = Self::parse(files, dialect)?;
        set.check_new_files(&[])?;
        Ok(set)
    }

    fn parse<'a>(
        files: impl IntoIterator<Item = (&'a str, &'a [u8])>,
        dialect: SqlDialect,
    ) -> Result<Self, MigrationSetError> {
        let mut parsed = BTreeMap::<String, MigrationFile>::new();
        let mut bytes = 0;
        let mut databases = BTreeMap::<&str, BTreeMap<i64, &str>>::new();
        let mut journal = None;
        for (path, content) in files {
            if path == drizzle::JOURNAL {
                journal = Some(content);
            }
            let wrong = |why| MigrationSetError::Name(path.into(), why);
            let Some((database, number)) = classify(path).map_err(wrong)? else { continue };
            if let Some(other) = databases.entry(database).or_default().insert(number, path) {
                return Err(MigrationSetError::SameNumber(other.into(), path.into()));
            }
            bytes += content.len();
            if bytes > MAX_BYTES || parsed.len() == MAX_FILES || databases.len() > MAX_DATABASES {
                return Err(MigrationSetError::TooLarge);
            }
            parsed.insert(path.to_owned(), MigrationFile::parse(path, content, dialect)?);
        }
        if let Some(listed) = journal.and_then(drizzle::listed_in_order) {
            for (path, file) in &mut parsed {
                if !path.contains('/') && !listed.contains(path) {
                    file.refusal = Some((1, JOURNAL_REFUSAL));
                }
            }
        }
        if parsed.is_empty() {
            Err(MigrationSetError::Empty)
        } else {
            Ok(Self { dialect, files: parsed })
        }
    }

    /// Refuses a file with an undo section or an unsupported feature, unless one of the `declared` versions has it. A
    /// database may have the checksum of such a file, so it can't be corrected.
    pub fn check_new_files(&self, declared: &[&Migrations]) -> Result<(), MigrationSetError> {
        for (path, file) in self.files.iter().filter(|(_, file)| file.refusal.is_some()) {
            let checksum = file.checksum();
            let is_declared = declared.iter().flat_map(|one| &one.files).any(|(other, sum)| {
                *sum == checksum && Migration::place(other) == Migration::place(path)
            });
            if !is_declared {
                file.check_new(path)?;
            }
        }
        Ok(())
    }

    /// The checksum of each file, by its path.
    pub fn checksums(&self) -> BTreeMap<String, String> {
        self.files.iter().map(|(path, file)| (path.clone(), file.checksum())).collect()
    }

    /// The statements of the file `path` without its undo section, if it is one of the set.
    pub fn statements(&self, path: &str) -> Option<Vec<ScriptStatement<'_>>> {
        let file = self.files.get(path)?;
        let mut statements = self.dialect.split(&file.text).ok()?;
        if let Some(marker) = file.undo_line {
            statements.retain(|statement| statement.line <= marker);
        }
        Some(statements)
    }
}

impl MigrationFile {
    fn parse(path: &str, content: &[u8], dialect: SqlDialect) -> Result<Self, MigrationSetError> {
        let wrong = |line, why: &str| MigrationSetError::Text(path.into(), line, why.into());
        let text = normalized(path, content)?;
        if let Some(at) = text.lines().position(is_down_marker) {
            return Err(wrong(at + 1, UNDO_REFUSAL));
        }
        let statements =
            dialect.split(&text).map_err(|ScriptError { line, problem }| wrong(line, problem))?;
        if statements.is_empty() {
            let why = "the file has no statement, and could not be edited once it is applied";
            return Err(wrong(1, why));
        }

        let undo_line = undo_section::find(&text, &statements, dialect);
        let refusal = match undo_line {
            Some(line) => Some((line, UNDO_REFUSAL)),
            None => unsupported::find(&text, &statements, dialect),
        };
        Ok(Self { text, undo_line, refusal })
    }

    fn check_new(&self, path: &str) -> Result<(), MigrationSetError> {
        match self.refusal {
            Some((line, why)) => Err(MigrationSetError::Text(path.into(), line, why.into())),
            None => Ok(()),
        }
    }

    fn checksum(&self) -> String {
        // Many editors trim lines whenever they save a file.
        let lines: Vec<&str> = self.text.lines().map(str::trim_end).collect();
        Digest::of(lines.join("\n").as_bytes()).hex().chars().take(CHECKSUM_DIGITS).collect()
    }
}

/// The database and the number of a migration; `None` for a file that is not meant as one.
fn classify(path: &str) -> Result<Option<(&str, i64)>, &'static str> {
    let name = path.rsplit('/').next().unwrap_or(path).to_ascii_lowercase();
    let (is_sql, is_numbered) =
        (name.ends_with(".sql"), name.starts_with(|c: char| c.is_ascii_digit()));
    if is_ignored(path) || !(is_sql || is_numbered) {
        return Ok(None);
    }
    if name.ends_with(".go") {
        return Err("goose's Go migrations can't run on a node: write it as a .sql file");
    }
    if !is_sql {
        return Err(
            "the name of a migration must end in .sql: rename the file, or move it out of the folder",
        );
    }
    if path.len() > MAX_PATH || path.contains(char::is_control) {
        return Err(
            "the path of a migration must have at most 128 bytes, and no control character",
        );
    }
    let unnumbered = "the name of a migration must begin with a number of at most 18 digits, as in 001_init.sql: rename \
                      the file, or move it out of the folder";
    let (database, number) = Migration::place(path).filter(|_| is_numbered).ok_or(unnumbered)?;
    if path.matches('/').count() > 1 || SqlRequest::check_name(database).is_err() {
        return Err(
            "a subfolder has the migrations of one database, and its name: letters, digits, `-` and `_`",
        );
    }
    Ok(Some((database, number)))
}

/// Whether a file is hidden, a backup, or the undo file of a migration.
fn is_ignored(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path).to_ascii_lowercase();
    name.starts_with('.') || IGNORED.iter().any(|end| name.ends_with(end))
}

/// The text of a file, which is the same in every encoding and with any line endings.
fn normalized(path: &str, content: &[u8]) -> Result<String, MigrationSetError> {
    let text = decode(path, content)
        .map_err(|error| MigrationSetError::Text(path.into(), error.line, error.message))?;
    Ok(text.replace("\r\n", "\n").trim_ascii_end().to_owned())
}

/// The text of a line that is a comment, in lower case.
fn comment_of(line: &str) -> Option<String> {
    Some(line.trim_start().strip_prefix("--")?.trim().to_ascii_lowercase())
}

fn is_down_marker(line: &str) -> bool {
    comment_of(line).is_some_and(|text| DOWN_MARKERS.iter().any(|marker| text.starts_with(marker)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "CREATE TABLE café (a);\nSELECT 1;\n";

    fn read(files: &[(&str, &[u8])]) -> Result<BTreeMap<String, String>, String> {
        let set = MigrationSet::of_files(files.iter().copied(), SqlDialect::Sqlite);
        set.map(|set| set.checksums()).map_err(|error| error.to_string())
    }

    #[test]
    fn encodings_line_endings_and_other_files_change_no_checksum() {
        let plain = read(&[("1.sql", TEXT.as_bytes())]).unwrap();
        let windows = format!("\u{feff}{}\r\n", TEXT.replace('\n', " \r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for content in [windows.as_bytes(), &utf16, TEXT.trim_end().as_bytes()] {
            assert_eq!(read(&[("1.sql", content)]).unwrap(), plain);
        }
        for other in ["README.md", "1.sql~", "1.sql.bak", "1.down.sql", "._1.sql", "docs/a/b.png"] {
            assert_eq!(read(&[("1.sql", TEXT.as_bytes()), (other, b"\xff'")]).unwrap(), plain);
        }
        assert_ne!(read(&[("1.sql", b"CREATE TABLE cafe (a);")]).unwrap(), plain);
    }

    #[test]
    fn a_new_file_with_an_undo_section_is_refused_in_any_encoding() {
        let windows = "\u{feff}-- Up\r\nSELECT 1;\r\n-- Down\r\nSELECT 2;\r\n";
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for content in [windows.as_bytes(), &utf16] {
            assert_eq!(read(&[("1.sql", content)]), Err(format!("1.sql:3: {UNDO_REFUSAL}")));
        }
    }

    #[test]
    fn a_declared_file_keeps_its_checksum_and_runs_without_its_undo_section() {
        let text = "CREATE TABLE a (b);\n-- Down\nDROP TABLE a;";
        let digest = Digest::of(text.as_bytes());
        let checksum: String = digest.hex().chars().take(CHECKSUM_DIGITS).collect();
        let declared = Migrations { digest, files: BTreeMap::from([("1.sql".into(), checksum)]) };
        let parse = |path: &str, text: &str| {
            MigrationSet::parse([(path, text.as_bytes())], SqlDialect::Sqlite).unwrap()
        };
        let set = parse("1.sql", text);
        assert_eq!(set.checksums(), declared.files);
        let first = ScriptStatement { line: 1, text: "CREATE TABLE a (b)" };
        assert_eq!(set.statements("1.sql").unwrap(), [first]);
        for (path, text, is_accepted) in [
            ("1.sql", text, true),
            ("001_renamed.sql", text, true),
            ("2.sql", text, false),
            ("1.sql", "SELECT 1;\n-- Down\nDROP TABLE a;", false),
        ] {
            let checked = parse(path, text).check_new_files(&[&declared]);
            assert_eq!(checked.is_ok(), is_accepted, "{path}: {text}");
        }
    }

    #[test]
    fn a_bad_file_is_refused_by_its_name() {
        let (text, huge) = (TEXT.as_bytes(), vec![b' '; MAX_BYTES]);
        for (path, content, problem) in [
            ("001_copy.sql", text, "1.sql and 001_copy.sql have the same number"),
            ("default/1.sql", text, "1.sql and default/1.sql have the same number"),
            ("schema.sql", text, "schema.sql: the name of a migration must begin with a number"),
            (
                "2_tax/up.sql",
                text,
                "2_tax/up.sql: the name of a migration must begin with a number",
            ),
            ("2.sql.txt", text, "2.sql.txt: the name of a migration must end in .sql"),
            ("a b/2.sql", text, "a b/2.sql: a subfolder"),
            ("2.sql", b"-- later\n", "2.sql:1: the file has no statement"),
            ("2.sql", b"SELECT 1;\nSELECT 'caf\xe9';", "2.sql:2: this is not UTF-8"),
            ("2.sql", b"SELECT 1;\n\nSELECT 'a;", "2.sql:3: a string begins here"),
            ("2.sql", b"SELECT 1;\n-- +goose Down\nSELECT 2;", "2.sql:2: this section would undo"),
            ("2.sql", &huge, "a provider can have 500 migrations of 16 MiB"),
        ] {
            let error = read(&[("1.sql", text), (path, content)]).unwrap_err();
            assert!(error.starts_with(problem), "{error}");
        }
        assert!(read(&[("README.md", text)]).unwrap_err().contains("no migration"));
        assert_eq!(read(&[("1.SQL", text), ("archive/1.sql", text)]).unwrap().len(), 2);
    }
}
