//! The text encodings in which spreadsheets save a CSV file.

use anyhow::{Result, bail, ensure};
use encoding_rs::{Encoding, UTF_16BE, UTF_16LE, WINDOWS_1252};

/// The first bytes of the workbooks of Excel and LibreOffice.
const WORKBOOKS: [&[u8]; 2] = [b"PK\x03\x04", b"\xd0\xcf\x11\xe0"];

/// The text of a file, with whether it was taken for Windows-1252 because it is not Unicode.
pub(super) fn decode(bytes: &[u8]) -> Result<(String, bool)> {
    ensure!(
        !WORKBOOKS.iter().any(|start| bytes.starts_with(start)),
        "it is a workbook, not text: save the sheet as CSV (UTF-8)"
    );

    let stated = Encoding::for_bom(bytes).or(match bytes {
        [_, 0, ..] => Some((UTF_16LE, 0)),
        [0, ..] => Some((UTF_16BE, 0)),
        _ => None,
    });
    if let Some((encoding, mark)) = stated {
        let rest = bytes.get(mark..).unwrap_or_default();
        return match encoding.decode_without_bom_handling_and_without_replacement(rest) {
            Some(text) => Ok((without_marks(&text), false)),
            None => bail!("it is not valid {}: save it again as CSV (UTF-8)", encoding.name()),
        };
    }

    if let Ok(text) = str::from_utf8(bytes) {
        return Ok((without_marks(text), false));
    }
    ensure!(
        bytes.utf8_chunks().all(|chunk| chunk.valid().is_ascii()),
        "it is neither UTF-8 nor Windows-1252, or mixes both: save it again as CSV (UTF-8)"
    );
    Ok((WINDOWS_1252.decode_without_bom_handling(bytes).0.into_owned(), true))
}

/// Removes the byte order marks of files that were joined.
fn without_marks(text: &str) -> String {
    text.replace('\u{feff}', "")
}
