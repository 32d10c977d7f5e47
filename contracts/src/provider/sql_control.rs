//! Recognizes transaction control statements, in the dialects of PostgreSQL and SQLite.
//!
//! Only the leading keywords are read. That is enough, because every backend refuses a text with more than one statement.

/// A statement that controls a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SqlControl<'a> {
    /// `BEGIN` or `START TRANSACTION`.
    Begin {
        /// The text of its transaction modes, such as `READ ONLY`.
        modes: Option<&'a str>,
    },
    /// `COMMIT`, `END`, `ROLLBACK` or `ABORT`.
    End {
        /// Whether the changes are kept.
        commit: bool,
        /// Whether it has `AND CHAIN`, which begins the next transaction.
        chain: bool,
    },
    /// `SAVEPOINT`, with the name. Names are without their quotes.
    Savepoint(&'a str),
    /// `RELEASE`.
    Release(&'a str),
    /// `ROLLBACK TO`.
    RollBackTo(&'a str),
    /// `SET TRANSACTION`.
    SetModes,
    /// `PREPARE TRANSACTION`, `COMMIT PREPARED` or `ROLLBACK PREPARED`.
    TwoPhase,
    /// The beginning or end of a transaction, followed by another statement or by unknown words.
    Malformed,
}

impl<'a> SqlControl<'a> {
    /// Returns `None` for an ordinary statement.
    pub fn parse(text: &'a str) -> Option<Self> {
        let mut cursor = Cursor::new(text);
        // Both databases ignore empty statements.
        cursor.skip_semicolons();
        if cursor.eat(&["begin"]) {
            cursor.eat(&["deferred", "immediate", "exclusive"]);
            cursor.eat(&["transaction", "work"]);
            Self::begin(cursor)
        } else if cursor.eat(&["start"]) {
            cursor.eat(&["transaction"]).then(|| Self::begin(cursor))?
        } else if cursor.eat(&["commit", "end"]) {
            Some(Self::end(cursor, true))
        } else if cursor.eat(&["rollback", "abort"]) {
            Some(Self::end(cursor, false))
        } else if cursor.eat(&["savepoint"]) {
            Some(Self::Savepoint(cursor.name()))
        } else if cursor.eat(&["release"]) {
            Some(Self::Release(cursor.savepoint_name()))
        } else if cursor.eat(&["set"]) {
            cursor.eat(&["local", "session"]);
            cursor.eat(&["transaction"]).then_some(Self::SetModes)
        } else if cursor.eat(&["prepare"]) && cursor.eat(&["transaction"]) {
            // A prepared statement may have the name `transaction`.
            (!cursor.eat(&["as"]) && !cursor.0.starts_with('(')).then_some(Self::TwoPhase)
        } else {
            None
        }
    }

    fn begin(mut cursor: Cursor<'a>) -> Option<Self> {
        let modes = cursor.0;
        if cursor.word().is_empty() {
            cursor.skip_semicolons();
            return Some(if cursor.0.is_empty() {
                Self::Begin { modes: None }
            } else {
                Self::Malformed
            });
        }
        cursor.eat(&["not"]);
        // Other words begin a procedural block, in the dialect of a database behind a custom provider.
        cursor
            .eat(&["isolation", "read", "deferrable"])
            .then_some(Self::Begin { modes: Some(modes) })
    }

    fn end(mut cursor: Cursor<'a>, commit: bool) -> Self {
        if cursor.eat(&["prepared"]) {
            return Self::TwoPhase;
        }
        cursor.eat(&["transaction", "work"]);
        if !commit && cursor.eat(&["to"]) {
            return Self::RollBackTo(cursor.savepoint_name());
        }
        let mut chain = false;
        if cursor.eat(&["and"]) {
            chain = !cursor.eat(&["no"]);
            if !cursor.eat(&["chain"]) {
                return Self::Malformed;
            }
        }
        cursor.skip_semicolons();
        if cursor.0.is_empty() { Self::End { commit, chain } } else { Self::Malformed }
    }
}

/// The unread text. It never starts with white space or a comment.
struct Cursor<'a>(&'a str);

impl<'a> Cursor<'a> {
    fn new(mut text: &'a str) -> Self {
        loop {
            text = text.trim_start_matches([' ', '\t', '\n', '\r', '\x0b', '\x0c', '\u{feff}']);
            if let Some(comment) = text.strip_prefix("--") {
                text = comment.split_once(['\n', '\r']).map_or("", |(_, rest)| rest);
            } else if let Some(comment) = text.strip_prefix("/*") {
                text = after_block_comment(comment);
            } else {
                return Self(text);
            }
        }
    }

    /// The next keyword or unquoted name; empty before anything else.
    fn word(&self) -> &'a str {
        let ends = |c: char| c.is_ascii() && !c.is_ascii_alphanumeric() && c != '_' && c != '$';
        self.0.split(ends).next().unwrap_or_default()
    }

    /// The next name, without its quotes.
    fn name(&self) -> &'a str {
        let (close, rest) = match self.0.split_at_checked(1) {
            Some(("[", rest)) => ("]", rest),
            Some((quote @ ("\"" | "'" | "`"), rest)) => (quote, rest),
            _ => return self.word(),
        };
        let mut quotes = rest.match_indices(close).map(|(at, _)| at).peekable();
        while let Some(at) = quotes.next() {
            // A doubled quote is part of the name.
            if quotes.next_if_eq(&(at + 1)).is_none() {
                return rest.split_at(at).0;
            }
        }
        rest
    }

    /// The name after the optional keyword `SAVEPOINT`, which may also be the name.
    fn savepoint_name(mut self) -> &'a str {
        let first = self.name();
        if self.eat(&["savepoint"]) && self.0.starts_with(|c| c != ';') {
            self.name()
        } else {
            first
        }
    }

    /// Consumes the next word if it is one of `keywords`.
    fn eat(&mut self, keywords: &[&str]) -> bool {
        let word = self.word();
        let is_match = keywords.iter().any(|keyword| word.eq_ignore_ascii_case(keyword));
        if is_match {
            *self = Self::new(self.0.split_at(word.len()).1);
        }
        is_match
    }

    fn skip_semicolons(&mut self) {
        while let Some(rest) = self.0.strip_prefix(';') {
            *self = Self::new(rest);
        }
    }
}

/// The text after a block comment whose `/*` has been read.
///
/// Comments nest, as in PostgreSQL. SQLite reads such a text differently, but its authorizer refuses what gets through.
fn after_block_comment(comment: &str) -> &str {
    let (mut rest, mut depth) = (comment.as_bytes(), 1_usize);
    while depth > 0 {
        (rest, depth) = match rest {
            [b'/', b'*', rest @ ..] => (rest, depth + 1),
            [b'*', b'/', rest @ ..] => (rest, depth - 1),
            [_, rest @ ..] => (rest, depth),
            [] => break,
        };
    }
    comment.split_at(comment.len() - rest.len()).1
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BEGIN: Option<SqlControl<'_>> = Some(SqlControl::Begin { modes: None });
    const COMMIT: Option<SqlControl<'_>> = Some(SqlControl::End { commit: true, chain: false });
    const ROLLBACK: Option<SqlControl<'_>> = Some(SqlControl::End { commit: false, chain: false });

    const STATEMENTS: &[(&str, Option<SqlControl<'_>>)] = &[
        ("BEGIN", BEGIN),
        ("BEGIN WORK", BEGIN),
        ("BEGIN IMMEDIATE TRANSACTION", BEGIN),
        ("START TRANSACTION", BEGIN),
        ("COMMIT", COMMIT),
        ("END TRANSACTION", COMMIT),
        ("COMMIT WORK AND NO CHAIN", COMMIT),
        ("COMMIT AND CHAIN", Some(SqlControl::End { commit: true, chain: true })),
        ("ROLLBACK", ROLLBACK),
        ("ABORT WORK", ROLLBACK),
        ("SAVEPOINT a", Some(SqlControl::Savepoint("a"))),
        ("RELEASE a", Some(SqlControl::Release("a"))),
        ("RELEASE SAVEPOINT [a-1]", Some(SqlControl::Release("a-1"))),
        ("SAVEPOINT 'a''b'", Some(SqlControl::Savepoint("a''b"))),
        ("ROLLBACK TRANSACTION TO SAVEPOINT a", Some(SqlControl::RollBackTo("a"))),
        ("SET LOCAL TRANSACTION READ ONLY", Some(SqlControl::SetModes)),
        ("PREPARE TRANSACTION 'a'", Some(SqlControl::TwoPhase)),
        ("COMMIT PREPARED 'a'", Some(SqlControl::TwoPhase)),
        ("ROLLBACK PREPARED 'a'", Some(SqlControl::TwoPhase)),
        ("BEGIN ; DELETE FROM a ; COMMIT", Some(SqlControl::Malformed)),
        ("COMMIT ; DELETE FROM a", Some(SqlControl::Malformed)),
        ("COMMIT AND", Some(SqlControl::Malformed)),
        ("SELECT 'commit'", None),
        ("COMMITTED", None),
        ("SET transaction_timeout = 5", None),
        ("PREPARE transaction AS SELECT 1", None),
        ("PREPARE transaction (int) AS SELECT $1", None),
        ("BEGIN NOT ATOMIC SELECT 1 ; END", None),
        ("DO $$ BEGIN END $$", None),
    ];

    #[test]
    fn transaction_modes_are_kept() {
        for modes in ["ISOLATION LEVEL SERIALIZABLE, READ ONLY;", "read write", "NOT DEFERRABLE"] {
            let text = format!("START TRANSACTION {modes}");
            assert_eq!(SqlControl::parse(&text), Some(SqlControl::Begin { modes: Some(modes) }));
        }
    }

    proptest! {
        #[test]
        fn case_comments_and_empty_statements_change_nothing(
            (text, expected) in prop::sample::select(STATEMENTS),
            gap in r"([ \t\n\r\x0c]|--[a-z;/*é ]{0,9}[\n\r]|/\*[a-z;é-]{0,9}(/\*commit\*/)?\*/){1,3}",
            semicolons in ";{0,2}",
            is_lowercase: bool,
        ) {
            let text = if is_lowercase { text.to_lowercase() } else { text.to_owned() };
            let text = format!("{gap}{semicolons}{gap}{}{gap}{semicolons}", text.replace(' ', &gap));
            prop_assert_eq!(SqlControl::parse(&text), expected);
        }

        #[test]
        fn any_text_is_read_and_only_a_keyword_makes_it_a_control_statement(
            text in r"(/\*|\*/|--|[;\n ]|begin|end|read|\PC){0,12}",
        ) {
            let has_keyword = text.contains("begin") || text.contains("end");
            prop_assert!(SqlControl::parse(&text).is_none() || has_keyword);
        }
    }
}
