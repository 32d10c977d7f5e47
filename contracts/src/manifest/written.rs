//! Tolerant reading of text files: editors' encodings, typographic quotes and spaces from word
//! processors and chats, and Markdown code fences. Only unambiguous input is repaired.

use std::borrow::Cow;
use std::io::{self, ErrorKind, Read};

use super::position::{ManifestError, Text};
use super::quoted as toml_string;
use crate::quantity::format_size;

/// The largest manifest, scenario or settings file, in bytes.
pub const MAX_TEXT_FILE: usize = 8 << 20;

/// Space characters that TOML does not accept as whitespace.
const SPACES: [char; 7] =
    ['\u{a0}', '\u{2007}', '\u{202f}', '\u{3000}', '\u{feff}', '\u{200b}', '\u{2003}'];

/// Typographic quotation marks.
const QUOTES: [char; 10] = ['“', '”', '„', '‟', '«', '»', '‘', '’', '‚', '‛'];

/// Reads `reader` to its end, or fails once it has more than `max` bytes.
pub fn read_limited(reader: impl Read, max: usize) -> io::Result<Vec<u8>> {
    // Enough for any secret at once: growing would leave copies behind.
    let mut bytes = Vec::with_capacity(max.min(64 << 10) + 1);
    reader.take(max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > max { Err(too_large(max)) } else { Ok(bytes) }
}

/// The error for input of more than `max` bytes.
pub fn too_large(max: usize) -> io::Error {
    let message = format!("it is larger than the limit of {}", format_size(max as u64));
    io::Error::new(ErrorKind::FileTooLarge, message)
}

/// Decodes a file from UTF-8, or from UTF-16 as some editors save it. Lines may end with a bare carriage return.
pub fn decode(file: &str, bytes: &[u8]) -> Result<String, ManifestError> {
    let text = match bytes {
        [0xEF, 0xBB, 0xBF, text @ ..] => utf8(file, text),
        [0xFF, 0xFE, text @ ..] => utf16(file, text, u16::from_le_bytes),
        [0xFE, 0xFF, text @ ..] => utf16(file, text, u16::from_be_bytes),
        [first, 0, ..] if *first != 0 => utf16(file, bytes, u16::from_le_bytes),
        [0, second, ..] if *second != 0 => utf16(file, bytes, u16::from_be_bytes),
        _ => utf8(file, bytes),
    }?;
    // TOML allows a carriage return only before a line feed.
    let has_alone = text.matches('\r').count() > text.matches("\r\n").count();
    Ok(if has_alone { text.replace("\r\n", "\n").replace('\r', "\n") } else { text })
}

fn utf8(file: &str, bytes: &[u8]) -> Result<String, ManifestError> {
    std::str::from_utf8(bytes).map(Into::into).map_err(|error| {
        let (text, at) = (String::from_utf8_lossy(bytes), error.valid_up_to());
        let message =
            "this is not UTF-8, and its code page can't be detected: save the file as UTF-8";
        Text { file, text: &text }.error(at..at, message)
    })
}

fn utf16(file: &str, bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, ManifestError> {
    let units = bytes.as_chunks::<2>().0.iter().copied().map(unit);
    String::from_utf16(&units.collect::<Vec<u16>>()).map_err(|_| {
        Text { file, text: "" }
            .error(0..0, "this is neither UTF-8 nor UTF-16: save the file as UTF-8")
    })
}

/// Normalizes the text to TOML, preserving line numbers.
pub fn as_toml(text: &str) -> Cow<'_, str> {
    let text = unfenced(text);
    if text.contains(|c| SPACES.contains(&c) || QUOTES.contains(&c)) {
        Cow::Owned(normalize_punctuation(&text))
    } else {
        text
    }
}

/// Removes a surrounding Markdown code fence. Its lines become empty, so positions don't change.
fn unfenced(text: &str) -> Cow<'_, str> {
    let is_fence = |line: &&str| line.trim_start().starts_with("```");
    if !text.lines().find(|line| !line.trim().is_empty()).is_some_and(|line| is_fence(&line)) {
        return Cow::Borrowed(text);
    }
    let mut fences = 0;
    let lines = text.lines().map(|line| {
        fences += usize::from(is_fence(&line));
        if fences == 1 && !is_fence(&line) { line } else { "" }
    });
    Cow::Owned(lines.collect::<Vec<_>>().join("\n"))
}

/// The TOML context of a character.
#[derive(Clone, Copy, PartialEq)]
enum At {
    Code,
    Comment,
    /// A string with this closing delimiter.
    String(&'static str),
}

fn normalize_punctuation(text: &str) -> String {
    const ENDS: [&str; 4] = ["\"\"\"", "'''", "\"", "'"];
    let (mut out, mut at, mut rest) = (String::with_capacity(text.len()), At::Code, text);
    while let Some(next) = rest.chars().next() {
        let mut taken = next.len_utf8();
        match at {
            At::Code => {
                if let Some(end) = ENDS.into_iter().find(|end| rest.starts_with(end)) {
                    (at, taken) = (At::String(end), end.len());
                } else if next == '#' {
                    at = At::Comment;
                } else if SPACES.contains(&next) {
                    out.push(' ');
                    rest = rest.get(taken..).unwrap_or("");
                    continue;
                } else if let Some(quoted) = quoted(rest) {
                    out.extend(["\"", quoted, "\""]);
                    let after = rest.get(taken + quoted.len()..).unwrap_or("");
                    rest =
                        after.get(after.chars().next().map_or(0, char::len_utf8)..).unwrap_or("");
                    continue;
                }
            }
            At::Comment if next == '\n' => at = At::Code,
            At::Comment => {}
            At::String(end) if rest.starts_with(end) => (at, taken) = (At::Code, end.len()),
            // A string that is not triple-quoted ends with its line.
            At::String("\"" | "'") if next == '\n' => at = At::Code,
            At::String("\"" | "\"\"\"") if next == '\\' => {
                taken += rest.chars().nth(1).map_or(0, char::len_utf8);
            }
            At::String(_) => {}
        }
        out.push_str(rest.get(..taken).unwrap_or(rest));
        rest = rest.get(taken..).unwrap_or("");
    }
    out
}

/// The text between two typographic quotes, if `text` starts with one.
fn quoted(text: &str) -> Option<&str> {
    let inner = text.strip_prefix(QUOTES)?;
    let inner = inner.get(..inner.find(QUOTES)?)?;
    (!inner.contains(['"', '\\', '\n'])).then_some(inner)
}

/// Appends a suggested fix, if one is known, to an error message of the TOML library.
pub fn with_hint(message: &str) -> String {
    let message = message.trim();
    let found = |before: &str, after: char| {
        let (_, rest) = message.split_once(before)?;
        rest.split_once(after).map(|(found, _)| found)
    };
    let hint = match () {
        () if message.contains("map, expected a sequence") => {
            "; this is a list of tables: use double brackets, such as [[http]]".into()
        }
        () if message.contains("expected a map") => {
            "; a label needs a name: write { role = \"store\" }".into()
        }
        () if message.contains("sequence, expected a string") => {
            "; write one value, without brackets".into()
        }
        () if message.contains("map, expected a string") => {
            "; write one value, and put a name with a dot in quotes: \"a.b\" = \"value\"".into()
        }
        () if message.contains("expected a string") => found("`", '`')
            .map(|value| format!("; write it in quotes: {}", toml_string(value)))
            .unwrap_or_default(),
        () if message.contains("expected u32") => match found("string \"", '"') {
            Some(number) if number.parse::<u32>().is_ok() => {
                format!("; write {number} without quotes")
            }
            _ => String::new(),
        },
        () => String::new(),
    };
    message.to_owned() + &hint
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TEXT: &str = "app = \"b\u{fc}cher\"\n";

    #[test]
    fn a_file_is_read_as_editors_save_it() {
        let utf16 =
            |bytes: fn(u16) -> [u8; 2]| TEXT.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        let (little, big) = (utf16(u16::to_le_bytes), utf16(u16::to_be_bytes));
        for bytes in [
            TEXT.as_bytes().to_vec(),
            [b"\xEF\xBB\xBF", TEXT.as_bytes()].concat(),
            [&[0xFF, 0xFE], &*little].concat(),
            [&[0xFE, 0xFF], &*big].concat(),
            little,
            big,
        ] {
            assert_eq!(decode("app.toml", &bytes).unwrap(), TEXT);
        }
        assert_eq!(decode("app.toml", b"a = 1\r\rb = 2\r").unwrap(), "a = 1\n\nb = 2\n");
        assert_eq!(decode("app.toml", b"a = 1\r\n").unwrap(), "a = 1\r\n");
        let error = decode("app.toml", b"a = 1\nb = \"b\xFCcher\"").unwrap_err();
        assert_eq!((error.line, error.column), (2, 7));
        assert!(error.message.contains("save the file as UTF-8"), "{error}");
    }

    #[test]
    fn word_processor_punctuation_is_normalised_outside_strings() {
        let text =
            "```toml\na\u{a0}= “x y” # “note”\nb = \"“kept”\u{a0}\"\nc = ‘z’\n```\nand so on\n";
        let toml = "\na = \"x y\" # “note”\nb = \"“kept”\u{a0}\"\nc = \"z\"\n\n";
        assert_eq!(as_toml(text), toml);
        // Ambiguous input is left unchanged, so that it causes an error.
        for text in ["a = “x\ny”", "a = “x", "a = “x\"y”"] {
            assert_eq!(as_toml(text), text);
        }
        for text in ["a = \"\"\"\n“x”\n\"\"\"", "a = '“x”'", "a = \"\\\"“x”\""] {
            assert_eq!(as_toml(text), text);
        }
    }

    #[test]
    fn a_hint_suggests_the_correction() {
        for (message, hint) in [
            ("invalid type: map, expected a sequence", "[[http]]"),
            ("invalid type: integer `8080`, expected a string", "\"8080\""),
            ("invalid type: sequence, expected a string", "one value, without brackets"),
            ("invalid type: map, expected a string", "\"a.b\" = \"value\""),
            ("invalid type: string \"2\", expected u32", "write 2 without quotes"),
            ("invalid type: string \"laptop\", expected a map", "{ role = \"store\" }"),
        ] {
            let text = with_hint(message);
            assert!(text.starts_with(message) && text.ends_with(hint), "{text}");
        }
        assert_eq!(with_hint(" unknown field `x` "), "unknown field `x`");
    }

    proptest! {
        #[test]
        fn arbitrary_files_do_not_panic_and_line_numbers_are_preserved(bytes in any::<Vec<u8>>(), text in "(?s)[a“”\"'#\\\\ \u{a0}\n=`]{0,40}") {
            let _ = decode("x", &bytes);
            let toml = as_toml(&text);
            if !text.contains("```") {
                prop_assert_eq!(toml.matches('\n').count(), text.matches('\n').count());
            }
        }
    }
}
