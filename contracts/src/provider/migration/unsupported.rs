//! Finds the parts of a migration that other tools can run, and nodes can't.

use super::comment_of;
use crate::provider::{ScriptStatement, SqlDialect};

/// The line of the first such part of `text`, with an explanation. `statements` are those of `text`.
pub(super) fn find(
    text: &str,
    statements: &[ScriptStatement<'_>],
    dialect: SqlDialect,
) -> Option<(usize, &'static str)> {
    if let Some(line) = environment_variable(text) {
        let why = "goose's ENVSUB is not supported, since nodes run the signed text: write the value into the file";
        return Some((line, why));
    }
    statements.iter().find_map(|one| Some((one.line, needs_no_transaction(one, dialect)?)))
}

/// The first line in which goose would substitute an environment variable.
fn environment_variable(text: &str) -> Option<usize> {
    let mut is_on = false;
    for (line, number) in text.lines().zip(1..) {
        match comment_of(line) {
            Some(comment) => {
                let words: Vec<&str> = comment.split_whitespace().collect();
                if let ["+goose", "envsub", state] = words.as_slice() {
                    is_on = *state == "on";
                }
            }
            None if is_on && line.contains('$') => return Some(number),
            None => {}
        }
    }
    None
}

/// The refusal of a statement for which the tools have an option such as `NO TRANSACTION`.
fn needs_no_transaction(
    statement: &ScriptStatement<'_>,
    dialect: SqlDialect,
) -> Option<&'static str> {
    let words: Vec<String> =
        dialect.tokens(statement.text).take(4).map(str::to_ascii_lowercase).collect();
    match words.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["vacuum", ..] => Some(
            "VACUUM can't run in a transaction, which every migration has: remove it, and run it with wattle store sql",
        ),
        ["create" | "drop", "index", "concurrently", ..]
        | ["create", "unique", "index", "concurrently"]
        | ["reindex", _, "concurrently", ..] => Some(
            "CONCURRENTLY can't run in a transaction, which every migration has: remove that word",
        ),
        ["pragma", "journal_mode", ..] => {
            Some("the journal mode is always WAL, and can't be set: remove this pragma")
        }
        _ => None,
    }
}
