//! Errors with a position in a manifest.

use std::fmt;
use std::ops::Range;

use crate::redact::{REDACTED, find_secret_name, redact};

/// An error in a manifest, with its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManifestError {
    /// The file, as it was named.
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    /// The column in characters, from 1.
    pub column: usize,
    /// The text of that line, without values that may be secret.
    pub excerpt: String,
    /// A description of the error, including what was expected.
    pub message: String,
}

impl fmt::Display for ManifestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, line, column, excerpt, message } = self;
        write!(f, "{file}:{line}:{column}: {message}")?;
        if !excerpt.trim().is_empty() {
            let gutter = line.to_string().len();
            let caret = column.saturating_sub(1);
            write!(f, "\n{line} | {excerpt}\n{:gutter$} | {:caret$}^", "", "")?;
        }
        Ok(())
    }
}

impl std::error::Error for ManifestError {}

/// The source text and name of a manifest or similar file, for converting byte offsets to positions.
#[derive(Debug, Clone, Copy)]
pub struct Text<'a> {
    /// The name of its file, in errors.
    pub file: &'a str,
    /// The contents of the file.
    pub text: &'a str,
}

impl Text<'_> {
    /// Line and column, from 1, of a byte offset.
    pub fn place(&self, offset: usize) -> (usize, usize) {
        let before = self.text.get(..offset).unwrap_or(self.text);
        let line_start = before.rfind('\n').map_or(0, |at| at + 1);
        let line = before.matches('\n').count() + 1;
        (line, before.get(line_start..).unwrap_or("").chars().count() + 1)
    }

    /// An error at `span`.
    pub fn error(&self, span: Range<usize>, message: impl fmt::Display) -> ManifestError {
        let (line, column) = self.place(span.start);
        let mut excerpt = self.text.lines().nth(line - 1).unwrap_or("").to_owned();
        let mut message = message.to_string();
        if let Some(start) = self.secret_value(line, &excerpt) {
            for string in excerpt.split_off(start).split(['"', '\'']).skip(1).step_by(2) {
                message = message.replace(&format!("\"{string}\""), REDACTED);
            }
            excerpt.extend([" ", REDACTED]);
        }
        ManifestError {
            file: self.file.into(),
            line,
            column,
            excerpt: redact(&excerpt).chars().take(200).collect(),
            message: redact(&message).into_owned(),
        }
    }

    /// The offset in `text`, which is line number `line`, from which it may be secret: the value after a name such as
    /// `password`, or any value in a table of secrets.
    fn secret_value(&self, line: usize, text: &str) -> Option<usize> {
        let table =
            self.text.lines().take(line).filter(|above| above.trim_start().starts_with('['));
        let is_in_secrets = table.last().is_some_and(|header| header.contains("secrets]"));
        let name = if is_in_secrets { 0 } else { find_secret_name(text)? };
        let after_name = text.get(name..)?.trim_start_matches(|c: char| {
            c.is_alphanumeric() || c.is_whitespace() || "_-.\"'".contains(c)
        });
        after_name.starts_with(['=', ':']).then(|| text.len() - after_name.len() + 1)
    }
}

#[cfg(test)]
mod tests {
    use crate::manifest::Manifest;

    #[test]
    fn an_error_never_shows_a_secret_of_its_line() {
        for lines in [
            "secrets = { db = \"hunter2\" }",
            "secrets = \"hunter2\"",
            "[component.a.secrets]\ndb = hunter2",
            "config = { DB_PASSWORD = hunter2 }",
            "config = { url = \"redis://:hunter2@cache\", port = 1 }",
            "wattle-private-key:hunter2",
        ] {
            let text = format!("app = \"a\"\n[component.a]\nwasm = \"a\"\n{lines}\n");
            let error = Manifest::parse("a.toml", &text).unwrap_err().to_string();
            assert!(error.contains("[redacted]") && !error.contains("hunter2"), "{error}");
        }
    }
}
