//! One value in a file of its own, as editors save it and service managers mount it.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use wattle_contracts::manifest::decode;
use wattle_contracts::record::ConfigRecord;
use zeroize::Zeroizing;

use super::error::NotText;

/// The largest file with a value, in bytes: that of a configuration value, with what editors add.
const MAX_FILE: usize = ConfigRecord::MAX_VALUE + 5;

/// The code point below which UTF-16 is taken for alphabetic text.
const ALPHABETS_END: u16 = 0x600;

/// Reads the value in a file, without its final line break and its byte order mark.
pub(super) fn read(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut value = unmarked(whole(path, MAX_FILE)?);
    for end in *b"\n\r" {
        if value.last() == Some(&end) {
            value.pop();
        }
    }
    if value.len() <= ConfigRecord::MAX_VALUE {
        Ok(value)
    } else {
        Err(too_large(ConfigRecord::MAX_VALUE))
    }
}

/// Reads a whole file of at most `most` bytes. Its permissions are not checked: they are up to whoever mounts it.
pub(super) fn whole(path: &Path, most: usize) -> io::Result<Zeroizing<Vec<u8>>> {
    let about = fs::metadata(path)?;
    // Opening a pipe would block until it has a writer.
    if !about.is_file() {
        return Err(io::Error::other("it is not a file"));
    }
    // Allocate the full size up front: reallocating would leave copies in memory.
    let size = usize::try_from(about.len()).unwrap_or(most).min(most);
    let mut bytes = Zeroizing::new(Vec::with_capacity(size + 1));
    File::open(path)?.take(most as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() <= most { Ok(bytes) } else { Err(too_large(most)) }
}

fn too_large(most: usize) -> io::Error {
    io::Error::other(format!("it has more than {most} bytes"))
}

/// Decodes a value as the text of a configuration value.
pub(super) fn text(value: &[u8]) -> Result<String, NotText> {
    // The error would show a part of the value.
    let text = decode("", value).map_err(|_| NotText)?;
    // In UTF-16, the final line break is only visible after decoding.
    let is_wide =
        value.contains(&0) || value.starts_with(&[0xFF, 0xFE]) || value.starts_with(&[0xFE, 0xFF]);
    let end = ["\r\n", "\n"].into_iter().find(|end| is_wide && text.ends_with(end));
    Ok(text.strip_suffix(end.unwrap_or_default()).unwrap_or(&text).to_owned())
}

/// Removes the byte order mark. UTF-16 counts as text only if it is alphabetic, so a binary key that happens to start
/// like the mark is unchanged.
fn unmarked(bytes: Zeroizing<Vec<u8>>) -> Zeroizing<Vec<u8>> {
    let wide = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let units = rest.chunks(2).map(|pair| pair.try_into().ok().map(unit));
        let letters = units.map(|unit| unit.filter(|unit| *unit < ALPHABETS_END));
        let text: Option<String> = letters.map(|unit| char::from_u32(unit?.into())).collect();
        text.map(|text| Zeroizing::new(text.into_bytes()))
    };
    let text = match bytes.as_slice() {
        [0xEF, 0xBB, 0xBF, rest @ ..] => Some(Zeroizing::new(rest.to_vec())),
        [0xFF, 0xFE, rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => wide(rest, u16::from_be_bytes),
        _ => None,
    };
    text.unwrap_or(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saved(bytes: &[u8]) -> io::Result<Vec<u8>> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("value");
        fs::write(&path, bytes).unwrap();
        read(&path).map(|value| value.to_vec())
    }

    #[test]
    fn a_value_is_read_the_same_however_it_was_saved() {
        let utf16 = |bytes: fn(u16) -> [u8; 2]| {
            "\u{feff}größe\r\n".encode_utf16().flat_map(bytes).collect::<Vec<u8>>()
        };
        for bytes in [
            "größe".into(),
            "größe\n".into(),
            "größe\r\n".into(),
            "größe\r".into(),
            "\u{feff}größe\n".into(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ] {
            assert_eq!(saved(&bytes).unwrap(), "größe".as_bytes());
        }
        // Only one final line break is removed.
        for (bytes, value) in [("a\n\n", "a\n"), (" a \n", " a "), ("\n", ""), ("", "")] {
            assert_eq!(saved(bytes.as_bytes()).unwrap(), value.as_bytes());
        }
        let key = [0xFF, 0xFE, 7, 0, 9, 8, 1];
        assert_eq!(saved(&key).unwrap(), key);
        assert_eq!(
            saved(&vec![b'x'; ConfigRecord::MAX_VALUE]).unwrap().len(),
            ConfigRecord::MAX_VALUE
        );
        assert!(saved(&vec![b'x'; ConfigRecord::MAX_VALUE + 1]).is_err());
    }

    #[test]
    fn a_value_that_is_not_text_is_reported_without_its_content() {
        assert_eq!(text("größe\n".as_bytes()).unwrap(), "größe\n");
        // Scripts that look like a binary key, and editors that write no byte order mark.
        let wide = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        for written in ["\u{feff}価格\r\n", "price\n"] {
            let read = text(&saved(&wide(written)).unwrap()).unwrap();
            assert_eq!(read, written.trim_matches(['\u{feff}', '\r', '\n']));
        }
        let error = text(b"hush \xFC").unwrap_err().to_string();
        assert!(error.contains("UTF-8") && !error.contains("hush"), "{error}");
    }
}
