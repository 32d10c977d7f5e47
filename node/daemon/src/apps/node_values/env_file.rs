//! Env files: one `NAME=VALUE` line per value, as service managers, containers and frameworks read them.
//!
//! These tools disagree on some syntax, so an ambiguous line is rejected when its value is requested. `$NAME` is not
//! expanded, since passwords contain dollar signs.

use std::io::ErrorKind;
use std::path::Path;

use wattle_contracts::id::NodeValueName;
use wattle_contracts::manifest::decode;
use zeroize::Zeroizing;

use super::error::{FileError, NotText};
use super::file::whole;

/// The largest such file, in bytes.
const MAX_FILE: usize = 1 << 20;

/// The value `name` in the file at `path`, if any. A missing file has no values.
pub(super) fn read(
    path: &Path,
    name: &NodeValueName,
) -> Result<Option<Zeroizing<Vec<u8>>>, FileError> {
    let bytes = match whole(path, MAX_FILE) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        bytes => bytes?,
    };
    // The error would show a line.
    let text = decode("", &bytes).map_err(|_| NotText)?;
    let text = Zeroizing::new(text);
    let value = find(&text, name)?;
    Ok(value.map(|value| Zeroizing::new(value.as_bytes().to_vec())))
}

/// The last value with this name, which may also be spelled like an environment variable.
fn find(text: &str, wanted: &NodeValueName) -> Result<Option<Zeroizing<String>>, FileError> {
    let variable = wanted.as_variable();
    let (mut found, mut rest, mut number) = (None, text, 0);
    while !rest.is_empty() {
        number += 1;
        let wrong = |why| FileError::Line(number, why);
        let (line, after) = rest.split_once('\n').unwrap_or((rest, ""));
        if line.trim().is_empty() || line.trim_start().starts_with(['#', ';']) {
            rest = after;
            continue;
        }
        let (name, value) = line
            .split_once('=')
            .ok_or_else(|| wrong("expected NAME=VALUE, or `#` before a comment"))?;
        let name = name.trim();
        let name = name.strip_prefix("export ").map_or(name, str::trim_start);
        let is_wanted = name == wanted.as_str() || name == variable;
        let value = value.trim();
        let Some(quote) = value.chars().next().filter(|first| ['"', '\''].contains(first)) else {
            if is_wanted && value.split_whitespace().any(|word| word.starts_with('#')) {
                return Err(wrong("does `#` begin a comment? Put the value in quotes"));
            }
            found = if is_wanted { Some(Zeroizing::new(value.to_owned())) } else { found };
            rest = after;
            continue;
        };
        // A value in quotes may have several lines.
        let all = rest.split_once('=').and_then(|(_, value)| value.split_once(quote));
        let (_, quoted) = all.unwrap_or_default();
        let (value, behind) =
            unquoted(quoted, quote).ok_or_else(|| wrong("a quote is not closed"))?;
        let (end, after) = behind.split_once('\n').unwrap_or((behind, ""));
        if !end.trim().is_empty() && !end.trim_start().starts_with('#') {
            return Err(wrong("unexpected text after the closing quote"));
        }
        number += value_lines(quoted, behind);
        found = if is_wanted { Some(value) } else { found };
        rest = after;
    }
    Ok(found)
}

/// The number of line breaks in a quoted value.
fn value_lines(quoted: &str, behind: &str) -> usize {
    let value = quoted.get(..quoted.len().saturating_sub(behind.len())).unwrap_or_default();
    value.matches('\n').count()
}

/// Splits `text` at the closing quote. Backslash escapes apply inside double quotes.
fn unquoted(text: &str, quote: char) -> Option<(Zeroizing<String>, &str)> {
    // Allocate the full size up front: reallocating would leave copies in memory.
    let mut value = Zeroizing::new(String::with_capacity(text.len()));
    let mut chars = text.chars();
    loop {
        match chars.next()? {
            end if end == quote => return Some((value, chars.as_str())),
            '\\' if quote == '"' => match chars.next()? {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                't' => value.push('\t'),
                plain @ ('"' | '\\' | '$' | '`' | '\'') => value.push(plain),
                other => value.extend(['\\', other]),
            },
            other => value.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn value(text: &str) -> Result<Option<String>, FileError> {
        find(text, &"db-host".parse().unwrap()).map(|value| value.map(|value| value.to_string()))
    }

    #[test]
    fn a_line_is_read_as_service_managers_and_frameworks_do() {
        for (text, expected) in [
            ("DB_HOST=a.example", "a.example"),
            ("db-host = a.example \n", "a.example"),
            ("# DB_HOST=x\r\n\r\nexport DB_HOST=a.example\r\nDB_PORT=1\r\n", "a.example"),
            ("DB_HOST=old\nDB_HOST=new", "new"),
            ("DB_HOST=a=b#c$d\\n", "a=b#c$d\\n"),
            ("DB_HOST='a # b\\n' # c", "a # b\\n"),
            ("DB_HOST=\"a\\nb\\\"\\x $c\"", "a\nb\"\\x $c"),
            ("KEY=\"-----\nDB_HOST=x\n-----\"\nDB_HOST='a\nb'\n", "a\nb"),
            ("DB_HOST=", ""),
            ("DB_HOST=\"\"", ""),
        ] {
            assert_eq!(value(text).unwrap().as_deref(), Some(expected), "{text}");
        }
        assert_eq!(value("DB_HOSTS=x\n;DB_HOST=y").unwrap(), None);
    }

    #[test]
    fn an_ambiguous_line_is_reported_only_by_its_number() {
        for (text, part) in [
            ("A=1\nDB_HOST=hush # mine", "line 2: does `#`"),
            ("A='1\n2'\n\nhush", "line 4: expected NAME=VALUE"),
            ("DB_HOST=#hush", "line 1: does `#`"),
            ("DB_HOST=\"hush", "line 1: a quote is not closed"),
            ("DB_HOST='hush'hush", "line 1: unexpected text after"),
        ] {
            let error = value(text).unwrap_err().to_string();
            assert!(error.contains(part) && !error.contains("hush"), "{error}");
        }
        // Ambiguous lines for other names are ignored.
        assert_eq!(value("A=1 # one\nDB_HOST=x").unwrap().as_deref(), Some("x"));
    }

    proptest! {
        #[test]
        fn a_quoted_value_round_trips_and_arbitrary_text_does_not_panic(text in "(?s).{0,30}", lines in "[DB_HOST=\"'\\\\\n# x]{0,40}") {
            let written = text.replace('\\', "\\\\").replace('"', "\\\"");
            let read = value(&format!("A=1\nDB_HOST=\"{written}\"\nB=2\n"));
            prop_assert_eq!(read.unwrap(), Some(text));
            let _ = value(&lines);
        }
    }
}
