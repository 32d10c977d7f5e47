//! Makes a component's output safe for a terminal.

use std::iter::Peekable;
use std::str::{Chars, from_utf8};

/// Decodes a byte stream into text without control characters, except tabs and line endings.
#[derive(Debug, Default)]
pub(super) struct PlainText {
    /// An incomplete character or line ending.
    rest: Vec<u8>,
}

impl PlainText {
    /// Decodes the next bytes.
    pub(super) fn next(&mut self, bytes: &[u8]) -> String {
        self.rest.extend_from_slice(bytes);
        let whole = self.rest.len() - unfinished(&self.rest);
        let whole: Vec<u8> = self.rest.drain(..whole).collect();
        shown(&whole)
    }

    /// Flushes the remaining bytes at the end of the stream.
    pub(super) fn end(&mut self) -> String {
        shown(&std::mem::take(&mut self.rest))
    }
}

/// The number of trailing bytes whose meaning depends on the next ones.
fn unfinished(bytes: &[u8]) -> usize {
    if bytes.ends_with(b"\r") {
        return 1;
    }
    let last = bytes.utf8_chunks().last().map(|chunk| chunk.invalid()).unwrap_or_default();
    match from_utf8(last) {
        Err(error) if error.error_len().is_none() => last.len(),
        _ => 0,
    }
}

fn shown(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let mut characters = text.chars().peekable();
    let mut shown = String::with_capacity(text.len());
    while let Some(character) = characters.next() {
        match character {
            '\n' | '\t' => shown.push(character),
            '\r' if ends_line(&mut characters) => {}
            _ if character.is_control() => shown.extend(character.escape_default()),
            _ => shown.push(character),
        }
    }
    shown
}

fn ends_line(following: &mut Peekable<Chars<'_>>) -> bool {
    following.peek() == Some(&'\n')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_the_same_however_it_is_split() {
        let bytes = "naïve \u{1b}[2J 雪\r\nno\rway\t\u{9b}1m".as_bytes();
        for cut in 0..=bytes.len() {
            let (first, second) = bytes.split_at(cut);
            let mut plain = PlainText::default();
            let shown = [plain.next(first), plain.next(second), plain.end()].concat();
            assert_eq!(shown, "naïve \\u{1b}[2J 雪\nno\\rway\t\\u{9b}1m", "cut at {cut}");
        }
    }

    #[test]
    fn invalid_utf8_is_marked() {
        let mut plain = PlainText::default();
        assert_eq!(plain.next(b"a\xffb\xe9"), "a\u{fffd}b");
        assert_eq!(plain.end(), "\u{fffd}");
    }
}
