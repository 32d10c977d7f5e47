//! Splits CSV into records and fields.
//!
//! The `csv` crate does not tell whether a field was quoted, which distinguishes the empty text from `NULL`. It also accepts a
//! file that ends within quotes.

use std::io::{self, BufRead, Bytes};
use std::mem::take;

/// Maximum length of a record, in bytes: enough for a store's largest row in hexadecimal.
const MAX_RECORD_BYTES: usize = 64 << 20;

/// Maximum number of fields of a record: the columns of a spreadsheet.
const MAX_FIELDS: usize = 16_384;

pub(super) struct Records<R> {
    bytes: Bytes<R>,
    separator: u8,
    /// The line of the next byte.
    line: i64,
    previous: u8,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Record {
    /// The line on which it begins, from 1.
    pub(super) line: i64,
    pub(super) fields: Vec<Field>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Field {
    pub(super) text: String,
    pub(super) is_quoted: bool,
}

/// The position in a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// Only spaces so far.
    Start,
    Bare,
    Quoted,
    /// After a quote that ends the field, unless another follows at once.
    Closed,
}

impl<R: BufRead> Records<R> {
    pub(super) fn new(source: R, separator: u8) -> Self {
        Self { bytes: source.bytes(), separator, line: 1, previous: 0 }
    }

    /// The next record. An empty line has one empty field.
    pub(super) fn read(&mut self) -> io::Result<Option<Record>> {
        let line = self.line;
        let invalid = |why: &str| io::Error::other(format!("line {line}: {why}"));
        let mut fields = Vec::new();
        let mut text = Vec::new();
        let mut state = State::Start;

        for _ in 0..MAX_RECORD_BYTES {
            let previous = self.previous;
            let byte = self.next_byte()?;
            let ends_record = matches!(byte, None | Some(b'\n' | b'\r'));
            match (state, byte) {
                (State::Quoted, None) => {
                    return Err(invalid("a double quote is not closed; is the file truncated?"));
                }
                (State::Quoted, Some(b'"')) => state = State::Closed,
                (State::Quoted, Some(byte)) => text.push(byte),
                (State::Start, Some(b'\n')) if previous == b'\r' => {}
                (State::Start, None) if fields.is_empty() && text.is_empty() => return Ok(None),
                _ if ends_record || byte == Some(self.separator) => {
                    let text = String::from_utf8(take(&mut text))
                        .map_err(|_| invalid("the text is not UTF-8"))?;
                    fields.push(Field { text, is_quoted: state == State::Closed });
                    if ends_record {
                        return Ok(Some(Record { line, fields }));
                    }
                    if fields.len() == MAX_FIELDS {
                        return Err(invalid("the row has too many columns"));
                    }
                    state = State::Start;
                }
                (State::Start, Some(b'"')) => {
                    text.clear();
                    state = State::Quoted;
                }
                (State::Closed, Some(b'"')) if previous == b'"' => {
                    text.push(b'"');
                    state = State::Quoted;
                }
                (State::Closed, Some(b' ')) => {}
                (State::Closed, _) => {
                    return Err(invalid(
                        "text follows a closing double quote: write a quote within quotes twice",
                    ));
                }
                (State::Start, Some(b' ')) => text.push(b' '),
                (State::Start | State::Bare, _) => {
                    text.extend(byte);
                    state = State::Bare;
                }
            }
        }
        Err(invalid("the row is longer than 64 MiB; is a double quote not closed?"))
    }

    fn next_byte(&mut self) -> io::Result<Option<u8>> {
        let byte = self.bytes.next().transpose()?;
        if byte == Some(b'\r') || (byte == Some(b'\n') && self.previous != b'\r') {
            self.line += 1;
        }
        self.previous = byte.unwrap_or(0);
        Ok(byte)
    }
}

impl Field {
    /// Whether it stands for no value.
    pub(super) fn is_blank(&self) -> bool {
        !self.is_quoted && self.text.trim().is_empty()
    }
}

/// The quoted field for `text`.
pub(super) fn quote(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "\"\""))
}
