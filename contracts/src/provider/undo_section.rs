//! Finds the section of a migration in which another tool expects the statements that undo it.

use super::{ScriptStatement, SqlDialect};

/// The beginnings of markers that can't be prose, in lower case and without spaces and dashes.
const DIRECTIVES: [&str; 9] = [
    "+goosedown",
    "+migratedown",
    "+micratedown",
    "+migdown",
    "migrate:down",
    "createabove/dropbelow",
    "//@undo",
    "@undo",
    "!downs",
];

/// The line of the marker with which the undo section of `text` begins. `statements` are those of `text`.
///
/// Only a comment between statements counts, and only if a statement follows it.
pub(super) fn find(
    text: &str,
    statements: &[ScriptStatement<'_>],
    dialect: SqlDialect,
) -> Option<usize> {
    let mut comments = dialect.line_comments(text).peekable();
    let (mut previous_end, mut has_up, mut likely) = (0, false, None);
    for next in statements {
        let is_removal = next.keyword().eq_ignore_ascii_case("delete")
            || dialect.tokens(next.text).any(|token| token.eq_ignore_ascii_case("drop"));
        let may_undo = previous_end > 0 && is_removal;
        while let Some((line, comment)) = comments.next_if(|(line, _)| *line < next.line) {
            let comment = comment.to_ascii_lowercase();
            if line >= previous_end && is_directive(&comment) {
                return Some(line);
            }
            // A heading has a line of its own.
            if line <= previous_end {
                continue;
            }
            // With its semicolon, a disabled `ROLLBACK;` is no heading.
            let words = comment.split(|c: char| !c.is_alphanumeric() && c != ';');
            let words: Vec<&str> = words.filter(|word| !word.is_empty()).take(3).collect();
            match words.as_slice() {
                ["down"] | ["down", "migration" | "migrations"] => return Some(line),
                ["up", ..] if previous_end == 0 => has_up = true,
                // Some tools allow any text after their marker, so the context has to tell it from prose.
                ["down", "migration", ..] if has_up && previous_end > 0 => {
                    likely = likely.or(Some(line));
                }
                ["down", ..] if has_up && may_undo => likely = likely.or(Some(line)),
                ["undo" | "rollback" | "revert" | "downgrade"] if may_undo => {
                    likely = likely.or(Some(line));
                }
                _ => {}
            }
        }
        previous_end = next.line + next.text.matches('\n').count();
    }
    likely
}

fn is_directive(comment: &str) -> bool {
    let compact: String = comment.chars().filter(|c| !c.is_whitespace() && *c != '-').collect();
    DIRECTIVES.iter().any(|directive| compact.starts_with(directive))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str) -> Option<usize> {
        find(text, &SqlDialect::Postgres.split(text).unwrap(), SqlDialect::Postgres)
    }

    #[test]
    fn the_markers_of_other_tools_are_found_in_any_case_and_spacing() {
        for (up, down) in [
            ("", "-- Down"),
            ("", "--down"),
            ("", "-- ==== Down ===="),
            ("", "-- Down Migration"),
            ("", "---- create above / drop below ----"),
            ("", "-- //@UNDO"),
            ("", "-- // @UNDO the table"),
            ("", "-- !Downs"),
            ("", "-- +goose Down"),
            ("", "-- +micrate Down"),
            ("", "-- migrate: down transaction:false"),
            ("", "-- Rollback"),
            ("-- Up", "-- Down: removes the table"),
            ("-- Up Migration", "-- Down Migration of the table"),
        ] {
            let text = format!("{up}\nCREATE TABLE a (b);\n {down} \nDROP TABLE a;");
            for text in [text.to_uppercase(), text.replace(' ', " \t"), text] {
                assert_eq!(line(&text), Some(3), "{text}");
            }
        }
        assert_eq!(line("-- Up\n-- Down\nDROP TABLE a;"), Some(2));
    }

    #[test]
    fn prose_and_quoted_text_are_no_markers() {
        for text in [
            "SELECT 1;\n-- down payments\nDROP TABLE a;",
            "SELECT 1;\n-- migrate down payments\nDROP TABLE a;",
            "-- Up\nSELECT 1;\n-- down payments\nCREATE TABLE a (b);",
            "-- Down migration is not needed\nDROP TABLE a;",
            "-- Rollback:\n-- CREATE TABLE a (b);\nDROP TABLE a;",
            "SELECT 1;\n-- ROLLBACK;\nDROP TABLE a;",
            "SELECT 1;\n--rollback DROP TABLE b;\nDROP TABLE a;",
            "SELECT 1; -- down\nDROP TABLE a;",
            "CREATE TABLE votes (\n-- down\nb int);\nDROP TABLE a;",
            "SELECT ';\n-- Down\n', $$;\n-- !Downs\n$$;\nDROP TABLE a;",
            "SELECT 1;\n/*\n-- Down\n*/\nDROP TABLE a;",
            "SELECT 1;\n-- Down\n-- DROP TABLE a;",
        ] {
            assert_eq!(line(text), None, "{text}");
        }
    }
}
