//! Checks of error positions in a text.

use wattle_contracts::manifest::ManifestError;

/// Checks that the position exists in the text: at a character, or at the end of a line.
pub fn stands(text: &str, (line, column): (usize, usize)) {
    assert!(line >= 1 && column >= 1);
    let found = text.split('\n').nth(line - 1).expect("there is such a line");
    assert!(column <= found.chars().count() + 1, "{line}:{column} in {found:?}");
}

/// Checks that an error has a valid position, a message and a short excerpt.
pub fn is_placed(text: &str, error: &ManifestError) {
    stands(text, (error.line, error.column));
    assert!(!error.message.trim().is_empty());
    assert!(error.excerpt.chars().count() <= 200);
    let place = format!("{}:{}:{}: ", error.file, error.line, error.column);
    assert!(error.to_string().starts_with(&place));
}
