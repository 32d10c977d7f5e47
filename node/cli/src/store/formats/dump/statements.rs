//! Reads the statements of an SQLite script one by one. [`SqlDialect::split`] needs the whole script, and short statements.

use std::io::{self, BufRead, Read as _};

use wattle_contracts::provider::SqlDialect;

/// Maximum length of a statement, in bytes: enough for a store's largest row in hexadecimal.
const MAX_STATEMENT_BYTES: usize = 64 << 20;

pub(super) struct Statements<R> {
    source: R,
    /// The line of the next byte.
    line: usize,
}

/// The token in which a byte is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Within {
    /// None that can contain a semicolon. It has the previous byte, which may begin a comment.
    Code(u8),
    /// A string, a name or a comment that ends with this byte.
    Until(u8),
    /// A `/*` comment, with the previous byte.
    Comment(u8),
}

impl<R: BufRead> Statements<R> {
    pub(super) fn new(source: R) -> Self {
        Self { source, line: 1 }
    }

    /// The next statement with the comments before it, and the line of its first word.
    pub(super) fn read(&mut self) -> io::Result<Option<(usize, String)>> {
        let mut text = String::new();
        let mut is_complete = self.read_piece(&mut text)?;
        let is_trigger = ["create trigger", "create temp trigger", "create temporary trigger"]
            .iter()
            .any(|words| begins_with(&text, words));
        let mut last_piece = 0;
        while is_trigger && is_complete && !begins_with(text.split_at(last_piece).1, "end ;") {
            last_piece = text.len();
            is_complete = self.read_piece(&mut text)?;
        }

        let first = SqlDialect::Sqlite.tokens(&text).next();
        let start = first.map_or(0, |word| word.as_ptr().addr() - text.as_ptr().addr());
        let line = self.line + text.split_at(start).0.matches('\n').count();
        self.line += text.matches('\n').count();
        if is_complete {
            Ok(Some((line, text)))
        } else if SqlDialect::Sqlite.split(&text).is_ok_and(|rest| rest.is_empty()) {
            Ok(None)
        } else {
            Err(io::Error::other(format!(
                "line {line}: the statement has no end: the file is truncated, or lacks a quote or a semicolon"
            )))
        }
    }

    /// Appends the text through the next semicolon that is a token. Returns false if the script ends before it.
    fn read_piece(&mut self, text: &mut String) -> io::Result<bool> {
        let invalid = |why: &str| io::Error::other(format!("after line {}: {why}", self.line));
        let mut within = Within::Code(0);
        while within != Within::Code(b';') {
            let mut bytes = Vec::new();
            self.source.by_ref().take(MAX_STATEMENT_BYTES as u64).read_until(b';', &mut bytes)?;
            if bytes.is_empty() {
                return Ok(false);
            }
            if text.len() + bytes.len() >= MAX_STATEMENT_BYTES {
                return Err(invalid("a statement is longer than 64 MiB"));
            }
            // SQLite would stop at it, and run only the start of the statement.
            if bytes.contains(&0) {
                return Err(invalid("there is a null character"));
            }
            let mut previous = 0;
            for &byte in &bytes {
                // SQLite would take the rest of the file for a part of the comment.
                if within == Within::Until(b'\n')
                    && previous == b'\r'
                    && !matches!(byte, b'\r' | b'\n')
                {
                    return Err(invalid(
                        "a comment ends with a carriage return alone: save the file with LF or CRLF line endings",
                    ));
                }
                within = within.after(byte);
                previous = byte;
            }
            text.push_str(str::from_utf8(&bytes).map_err(|_| invalid("the text is not UTF-8"))?);
        }
        Ok(true)
    }
}

impl Within {
    fn after(self, byte: u8) -> Self {
        match (self, byte) {
            (Self::Code(_), b'\'' | b'"' | b'`') => Self::Until(byte),
            (Self::Code(_), b'[') => Self::Until(b']'),
            (Self::Code(b'-'), b'-') => Self::Until(b'\n'),
            (Self::Code(b'/'), b'*') => Self::Comment(0),
            (Self::Code(_), _) => Self::Code(byte),
            (Self::Until(end), _) if byte == end => Self::Code(0),
            (Self::Until(_), _) => self,
            (Self::Comment(b'*'), b'/') => Self::Code(0),
            (Self::Comment(_), _) => Self::Comment(byte),
        }
    }
}

/// Whether the first tokens of `text` are these `words`.
fn begins_with(text: &str, words: &str) -> bool {
    let mut tokens = SqlDialect::Sqlite.tokens(text);
    words.split(' ').all(|word| tokens.next().is_some_and(|token| token.eq_ignore_ascii_case(word)))
}
