//! The text encodings in which spreadsheets save a CSV file.

use std::io::BufRead;

use anyhow::{Result, bail, ensure};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

/// The first bytes of the workbooks of Excel and LibreOffice.
const WORKBOOKS: [&[u8]; 2] = [b"PK\x03\x04", b"\xd0\xcf\x11\xe0"];

/// The text of a file, with whether it was taken for Windows-1252 because it is not Unicode.
pub(super) fn decode(bytes: &[u8]) -> Result<(String, bool)> {
    let encoding = detect(bytes)?;
    Ok((without_marks(&encoding.decode_without_bom_handling(bytes).0), encoding == WINDOWS_1252))
}

/// The encoding in which all of `file` is valid.
pub(crate) fn detect(mut file: impl BufRead) -> Result<&'static Encoding> {
    let start = file.fill_buf()?;
    ensure!(
        !WORKBOOKS.iter().any(|workbook| start.starts_with(workbook)),
        "it is a workbook, not text: save the sheet as CSV (UTF-8)"
    );
    let stated = Encoding::for_bom(start).map(|(encoding, _)| encoding).or(match start {
        [_, 0, ..] => Some(UTF_16LE),
        [0, ..] => Some(UTF_16BE),
        _ => None,
    });

    let encoding = stated.unwrap_or(UTF_8);
    let mut decoder = encoding.new_decoder_without_bom_handling();
    let mut text = String::with_capacity(64 << 10);
    let mut is_valid = true;
    let mut has_unicode = false;
    let mut is_last = false;
    while !is_last {
        let bytes = file.fill_buf()?;
        is_last = bytes.is_empty();
        text.clear();
        let (_, read, has_errors) = decoder.decode_to_string(bytes, &mut text, is_last);
        file.consume(read);
        is_valid &= !has_errors;
        has_unicode = has_unicode || !text.split(char::REPLACEMENT_CHARACTER).all(str::is_ascii);
    }

    if is_valid {
        return Ok(encoding);
    }
    if stated.is_some() {
        bail!("it is not valid {}: save it again as UTF-8", encoding.name());
    }
    ensure!(
        !has_unicode,
        "it is neither UTF-8 nor Windows-1252, or mixes both: save it again as UTF-8"
    );
    Ok(WINDOWS_1252)
}

/// Removes the byte order marks of files that were joined.
fn without_marks(text: &str) -> String {
    text.replace('\u{feff}', "")
}
