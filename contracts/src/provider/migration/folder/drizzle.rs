//! Drizzle's journal, which lists the migrations in their order, and the peculiarities of its files.

use std::collections::BTreeSet;

use serde::Deserialize;

use super::{
    Folder, MigrationSetError, Numbering, Source, classify, file_name, leading_number, normalized,
    refused, sections,
};

pub(in crate::provider) const JOURNAL: &str = "meta/_journal.json";

/// Separates two statements, with or without a semicolon.
const BREAKPOINT: &str = "--> statement-breakpoint";

/// The beginning of a table rebuild on SQLite.
const REBUILD: &str = "CREATE TABLE `__new_";

#[derive(Deserialize)]
struct Journal {
    entries: Vec<JournalEntry>,
}

#[derive(Deserialize)]
struct JournalEntry {
    /// The name of the file, without `.sql`.
    tag: String,
}

/// Whether the journal decides. Version 0.3 accepted such a folder without its snapshots, so that remains numbered files.
pub(super) fn has_journal(folder: &Folder<'_>) -> bool {
    folder.files.contains_key(JOURNAL) && folder.paths().any(|path| classify(path).is_err())
}

/// The files that a valid journal lists in the order of their numbers. Without snapshots, only these run as in Drizzle.
pub(in crate::provider) fn listed_in_order(journal: &[u8]) -> Option<BTreeSet<String>> {
    let journal: Journal = serde_json::from_str(&normalized(JOURNAL, journal).ok()?).ok()?;
    let mut listed = BTreeSet::new();
    let mut highest = None;
    for JournalEntry { tag } in journal.entries {
        if leading_number(&tag) > highest {
            highest = leading_number(&tag);
            listed.insert(format!("{tag}.sql"));
        }
    }
    Some(listed)
}

pub(super) fn read<'a>(folder: &Folder<'a>) -> Result<Vec<Source<'a>>, MigrationSetError> {
    let journal: Journal = serde_json::from_str(&folder.text(JOURNAL)?).map_err(|error| {
        let why = format!("this is not a valid journal of Drizzle: {error}");
        MigrationSetError::Text(JOURNAL.into(), error.line(), why)
    })?;

    let mut unlisted: BTreeSet<&str> = folder.sql_paths().collect();
    let mut numbering = Numbering::default();
    let mut sources = Vec::new();
    for JournalEntry { tag } in journal.entries {
        let listed = format!("{tag}.sql");
        let Some(path) = unlisted.take(listed.as_str()) else {
            let why = "Drizzle's meta/_journal.json lists this file twice, or the file is missing: restore it, or \
                       remove the entry";
            return Err(refused(&listed, why));
        };
        let target = numbering.target(file_name(&tag), None);
        sources.push(Source { path, target, text: script(&folder.text(path)?) });
    }
    if let Some(path) = unlisted.first() {
        let why = "Drizzle would not run this file, since meta/_journal.json does not list it: create it with \
                   `drizzle-kit generate --custom`, or move it out of the folder";
        return Err(refused(path, why));
    }
    Ok(sources)
}

/// Converts a file of Drizzle into a plain script with the same lines.
pub(super) fn script(text: &str) -> String {
    // Drizzle switches foreign keys on after the first of several rebuilds. That has no effect in its own transaction, but
    // here the later rebuilds would run `ON DELETE` actions.
    let (earlier, last_rebuild) = text.split_at(text.rfind(REBUILD).unwrap_or(0));
    let text = earlier.replace(
        &format!("PRAGMA foreign_keys=ON;{BREAKPOINT}"),
        &format!("PRAGMA foreign_keys=OFF;{BREAKPOINT}"),
    ) + last_rebuild;

    let mut parts = Vec::new();
    for (index, part) in text.split(BREAKPOINT).enumerate() {
        // A breakpoint is a comment, which would hide a statement after it on its line.
        let ends_line = part.lines().next().is_none_or(|rest| rest.trim().is_empty());
        let breakpoint = if index > 0 && ends_line { BREAKPOINT } else { "" };
        parts.push(format!("{breakpoint}{part}"));
    }
    sections::join(&parts)
}
