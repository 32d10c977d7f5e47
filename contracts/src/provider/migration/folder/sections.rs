//! Extracts the forward sections from a file of goose, dbmate or sql-migrate. Like those tools, it reads lines, not SQL.

use std::mem::take;

use super::MigrationSetError;
use crate::provider::SqlDialect;
use crate::provider::migration::{comment_of, is_down_marker};

/// A folder is converted without its manifest, so its dialect is unknown.
const DIALECTS: [SqlDialect; 2] = [SqlDialect::Postgres, SqlDialect::Sqlite];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Marker {
    Up,
    Down,
    StatementEnd,
}

impl Marker {
    fn of(line: &str) -> Option<Self> {
        let comment = comment_of(line)?;
        match comment.split_whitespace().collect::<Vec<_>>().as_slice() {
            ["+goose" | "+migrate", "up", ..] | ["migrate:up", ..] => Some(Self::Up),
            // Version 0.3 accepted other spellings, and databases have checksums that include their sections.
            ["+goose" | "+migrate", "down", ..] | ["migrate:down", ..] if is_down_marker(line) => {
                Some(Self::Down)
            }
            ["+goose" | "+migrate", "statementend"] => Some(Self::StatementEnd),
            _ => None,
        }
    }
}

/// `text` without its undo sections. Every statement stays on its line.
pub(super) fn forward(path: &str, text: &str) -> Result<String, MigrationSetError> {
    let wrong = |line, why: &str| MigrationSetError::Text(path.into(), line, why.into());
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut has_up = false;
    let mut is_undo = false;
    let mut has_unmarked_statement = false;
    for (line, number) in text.lines().zip(1..) {
        let marker = Marker::of(line);
        if marker.is_some() {
            has_unmarked_statement |= !has_up && !is_empty(&part);
            parts.push(take(&mut part));
        }
        match marker {
            Some(Marker::Up) if is_undo && !begins_another_section(line) => {
                return Err(wrong(number, "this marker follows the undo section: put that last"));
            }
            Some(Marker::Up) => {
                has_up = true;
                is_undo = false;
            }
            Some(Marker::Down) if has_unmarked_statement || !has_up => {
                let why = "the file has an undo section, so it must begin with the marker of its forward section, \
                           such as `-- +goose Up` or `-- migrate:up`";
                return Err(wrong(number, why));
            }
            Some(Marker::Down) => is_undo = true,
            Some(Marker::StatementEnd) | None => {}
        }
        if !is_undo {
            part.push_str(line);
        }
        part.push('\n');
    }
    parts.push(part);
    Ok(join(&parts).trim_ascii_end().to_owned())
}

/// Concatenates scripts that their tool runs one by one. A semicolon is added only where two statements would merge.
pub(super) fn join(parts: &[String]) -> String {
    let mut script = String::new();
    let mut is_open = false;
    for part in parts {
        if !is_empty(part) {
            if is_open {
                script.push(';');
            }
            let dialect = DIALECTS.into_iter().find(|dialect| dialect.split(part).is_ok());
            let last = dialect.and_then(|dialect| dialect.tokens(part).last());
            is_open = last.is_some_and(|token| token != ";");
        }
        script.push_str(part);
    }
    script
}

/// Whether `text` has no statement.
pub(super) fn is_empty(text: &str) -> bool {
    DIALECTS.iter().all(|dialect| dialect.split(text).is_ok_and(|found| found.is_empty()))
}

pub(super) fn is_of_dbmate(text: &str) -> bool {
    text.lines().filter_map(comment_of).any(|comment| comment.starts_with("migrate:down"))
}

/// Only dbmate has several forward sections. Its marker and each of its options have a colon, unlike prose.
fn begins_another_section(line: &str) -> bool {
    comment_of(line)
        .is_some_and(|comment| comment.split_whitespace().all(|word| word.contains(':')))
}
