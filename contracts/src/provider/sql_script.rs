//! Splits an SQL script into statements, since a backend runs one at a time.
//!
//! Only the lexical structure is read. A wrong split can't run unnoticed: every backend refuses a text with several
//! statements, and a fragment is a syntax error.

use super::SqlStatement;
use crate::record::{Backend, ProviderKind};

/// The lexical rules of a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SqlDialect {
    /// Names may be in brackets or backticks, and comments don't nest.
    Sqlite,
    /// Strings may be dollar-quoted or have backslash escapes, and comments nest.
    Postgres,
}

/// One statement of a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScriptStatement<'a> {
    /// The line on which it begins, from 1.
    pub line: usize,
    /// Its text, without surrounding comments and the final semicolon.
    pub text: &'a str,
}

/// A script that can't be split.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{problem}")]
pub struct ScriptError {
    /// The line of the problem, from 1.
    pub line: usize,
    /// A description of the problem.
    pub problem: &'static str,
}

impl SqlDialect {
    /// The dialect of an SQL backend. That of a custom provider is unknown.
    pub fn of(backend: &Backend) -> Option<Self> {
        match (backend.contract.as_str(), backend.name.as_str()) {
            ("wattle:sql", Backend::EMBEDDED) => Some(Self::Sqlite),
            ("wattle:sql", "postgres") => Some(Self::Postgres),
            _ => None,
        }
    }

    /// The dialect of a provider, if it is one of SQL databases on a known backend.
    pub fn of_kind(kind: &ProviderKind) -> Option<Self> {
        if let ProviderKind::Backend(backend) = kind { Self::of(backend) } else { None }
    }

    /// The statements of `script`, without empty ones.
    pub fn split(self, script: &str) -> Result<Vec<ScriptStatement<'_>>, ScriptError> {
        let (mut statements, mut open) = (Vec::new(), None::<OpenStatement<'_>>);
        let (mut rest, mut line) = (script, 1);
        while !rest.is_empty() {
            let start = script.len() - rest.len();
            let (token, after) =
                self.token(rest).map_err(|problem| ScriptError { line, problem })?;
            if token == ";" && open.as_ref().is_none_or(OpenStatement::may_end) {
                statements.extend(open.take().map(|open| open.close(script)).transpose()?);
            } else if !is_blank(token) {
                let begun = || OpenStatement { line, start, ..OpenStatement::default() };
                open.get_or_insert_with(begun).push(token, start + token.len(), self);
            }
            (rest, line) = (after, line + token.matches('\n').count());
        }
        statements.extend(open.map(|open| open.close(script)).transpose()?);
        Ok(statements)
    }

    /// The words, quoted texts and other characters of `text`, without comments, up to the first unterminated token.
    pub fn tokens(self, mut text: &str) -> impl Iterator<Item = &str> {
        let all = std::iter::from_fn(move || {
            let (token, rest) = (!text.is_empty()).then(|| self.token(text))?.ok()?;
            text = rest;
            Some(token)
        });
        all.filter(|token| !is_blank(token))
    }

    /// The `--` comments of `text`, each with its line, up to the first unterminated token.
    pub(super) fn line_comments(self, mut text: &str) -> impl Iterator<Item = (usize, &str)> {
        let mut line = 1_usize;
        let all = std::iter::from_fn(move || {
            let (token, rest) = (!text.is_empty()).then(|| self.token(text))?.ok()?;
            text = rest;
            line += token.matches('\n').count();
            Some((line, token))
        });
        all.filter(|(_, token)| token.starts_with("--"))
    }

    /// Splits the first token off `text`, which is not empty.
    fn token(self, text: &str) -> Result<(&str, &str), &'static str> {
        const OPEN_STRING: &str = "a string begins here and does not end";
        const OPEN_NAME: &str = "a quoted name begins here and does not end";
        let through =
            |end: &str, from: usize| Some(text.get(from..)?.find(end)? + from + end.len());
        let length = match (text.as_bytes(), self) {
            ([b'-', b'-', ..], _) => text.find('\n').unwrap_or(text.len()),
            ([b'/', b'*', ..], _) => {
                self.comment_length(text).ok_or("a comment begins here and does not end")?
            }
            // A doubled quote reads as two tokens, which splits the same way.
            ([b'\'', ..], _) => through("'", 1).ok_or(OPEN_STRING)?,
            ([b'"', ..], _) => through("\"", 1).ok_or(OPEN_NAME)?,
            ([b'`', ..], Self::Sqlite) => through("`", 1).ok_or(OPEN_NAME)?,
            ([b'[', ..], Self::Sqlite) => through("]", 1).ok_or(OPEN_NAME)?,
            ([b'e' | b'E', b'\'', ..], Self::Postgres) => {
                escaped_length(text).ok_or(OPEN_STRING)?
            }
            ([b'$', ..], Self::Postgres) => match dollar_tag(text) {
                Some(tag) => through(tag, tag.len()).ok_or(OPEN_STRING)?,
                None => 1,
            },
            ([0, ..], _) => return Err("there is a null character"),
            _ => text.find(|c| !is_word_character(c)).unwrap_or(text.len()).max(1),
        };
        Ok(text.split_at(length))
    }

    fn comment_length(self, text: &str) -> Option<usize> {
        let (mut rest, mut depth) = (text.as_bytes().get(2..)?, 1_usize);
        while depth > 0 {
            (rest, depth) = match rest {
                [b'/', b'*', rest @ ..] if self == Self::Postgres => (rest, depth + 1),
                [b'*', b'/', rest @ ..] => (rest, depth - 1),
                [_, rest @ ..] => (rest, depth),
                [] => return None,
            };
        }
        Some(text.len() - rest.len())
    }
}

impl<'a> ScriptStatement<'a> {
    /// Its first word.
    pub fn keyword(&self) -> &'a str {
        self.text.split(|c| !is_word_character(c)).next().unwrap_or_default()
    }
}

/// The statement that is being read.
#[derive(Default)]
struct OpenStatement<'a> {
    line: usize,
    start: usize,
    end: usize,
    tokens: usize,
    last: &'a str,
    is_create: bool,
    is_trigger: bool,
    /// The depth of PostgreSQL's parentheses, within which a rule lists its statements.
    depth: usize,
    /// Whether it is between the `BEGIN` and `END` of a trigger or function.
    is_in_body: bool,
}

impl<'a> OpenStatement<'a> {
    fn push(&mut self, token: &'a str, end: usize, dialect: SqlDialect) {
        let is = |word: &str| token.eq_ignore_ascii_case(word);
        let follows = |word: &str| self.last.eq_ignore_ascii_case(word);
        if self.is_in_body {
            // The `END` of a `CASE` never follows a semicolon.
            self.is_in_body = !(is("end") && (follows(";") || follows("atomic")));
        } else if self.is_create {
            self.is_in_body =
                (self.is_trigger && is("begin")) || (is("atomic") && follows("begin"));
            let is_temporary = follows("temp") || follows("temporary");
            self.is_trigger |=
                is("trigger") && (self.tokens == 1 || (self.tokens == 2 && is_temporary));
        }
        self.is_create |= self.tokens == 0 && is("create");
        match token {
            "(" if dialect == SqlDialect::Postgres => self.depth += 1,
            ")" => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        (self.last, self.end, self.tokens) = (token, end, self.tokens + 1);
    }

    fn may_end(&self) -> bool {
        self.depth == 0 && !self.is_in_body
    }

    fn close(self, script: &'a str) -> Result<ScriptStatement<'a>, ScriptError> {
        let (line, text) = (self.line, script.get(self.start..self.end).unwrap_or_default());
        if text.len() > SqlStatement::MAX_TEXT {
            return Err(ScriptError {
                line,
                problem: "the statement is longer than 1 MiB: split it",
            });
        }
        Ok(ScriptStatement { line, text })
    }
}

fn is_word_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || !c.is_ascii() || c == '_' || c == '$'
}

fn is_blank(token: &str) -> bool {
    token.starts_with("--") || token.starts_with("/*") || token.trim_ascii().is_empty()
}

/// The length of the string `E'…'` at the start of `text`.
fn escaped_length(text: &str) -> Option<usize> {
    let mut rest = text.as_bytes().get(2..)?;
    loop {
        rest = match rest {
            [b'\\', _, rest @ ..] | [b'\'', b'\'', rest @ ..] => rest,
            [b'\'', rest @ ..] => return Some(text.len() - rest.len()),
            [_, rest @ ..] => rest,
            [] => return None,
        };
    }
}

/// The `$$` or `$name$` at the start of `text`.
fn dollar_tag(text: &str) -> Option<&str> {
    let name = text.get(1..)?.split(|c| c == '$' || !is_word_character(c)).next()?;
    let is_parameter = name.starts_with(|c: char| c.is_ascii_digit());
    text.get(..name.len() + 2).filter(|tag| tag.ends_with('$') && !is_parameter)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::SqlDialect::{Postgres, Sqlite};
    use super::*;

    /// Single statements that contain semicolons, or seem to open something.
    const STATEMENTS: &[(SqlDialect, &str)] = &[
        (Sqlite, "INSERT INTO t VALUES ('a;''b', \"c;\", `d;`, [e;], '\\')"),
        (Sqlite, "SELECT 1 /* /* ; */ + -- ;\n 2"),
        (Sqlite, "SELECT $a$"),
        (Sqlite, "BEGIN"),
        (Sqlite, "CREATE TABLE trigger (begin, end)"),
        (
            Sqlite,
            "create temp trigger t after insert on a begin\n select case when 1 then 2 end;\n delete from b; /**/ end",
        ),
        (Postgres, "SELECT E'\\';''\\';', '\\', a[1], $1, a$b$, 'é;'"),
        (Postgres, "SELECT 1 /* /* ; */ ; */ + 2"),
        (Postgres, "DO $$ BEGIN PERFORM 1; END $$"),
        (Postgres, "CREATE FUNCTION f() RETURNS text AS $é$ SELECT $$;$$; $é$ LANGUAGE sql"),
        (
            Postgres,
            "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; END",
        ),
        (Postgres, "CREATE PROCEDURE p() BEGIN ATOMIC END"),
        (Postgres, "CREATE TRIGGER t AFTER INSERT ON a FOR EACH ROW EXECUTE FUNCTION f()"),
        (Postgres, "CREATE RULE r AS ON INSERT TO a DO (DELETE FROM b; DELETE FROM c)"),
    ];

    #[test]
    fn an_unterminated_token_is_reported_with_its_line() {
        for (dialect, rest) in [
            (Sqlite, "'a;"),
            (Sqlite, "[a;"),
            (Sqlite, "/* a;"),
            (Sqlite, "\0"),
            (Postgres, "$a$ $b$"),
            (Postgres, "E'\\'"),
            (Postgres, "/* /* */"),
        ] {
            let script = format!("SELECT 1;\nSELECT\n{rest}");
            assert_eq!(dialect.split(&script).unwrap_err().line, 3, "{rest}");
        }
        let long = format!("\nSELECT '{}'", "a".repeat(SqlStatement::MAX_TEXT));
        assert_eq!(Sqlite.split(&long).unwrap_err().line, 2);
    }

    proptest! {
        #[test]
        fn joined_statements_are_found_again_with_their_lines(
            dialect in prop::sample::select(&[Sqlite, Postgres][..]),
            chosen in prop::collection::vec(prop::sample::select(STATEMENTS), 0..12),
            gap in r"([ \n;]|-- '[a-z;]{0,3}\n|/\* '[a-z;\n]{0,3}\*/){0,3}",
        ) {
            let (mut script, mut expected) = (String::new(), Vec::new());
            for (_, text) in chosen.into_iter().filter(|(of, _)| *of == dialect) {
                script += &gap;
                expected.push(ScriptStatement { line: script.matches('\n').count() + 1, text });
                script += &format!("{text}{gap};");
            }
            prop_assert_eq!(dialect.split(&script).unwrap(), expected);
        }
    }
}
