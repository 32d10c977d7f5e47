//! Reads the files and credentials that users name, within size limits and in the encodings of their editors.

pub mod pem;

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

use anyhow::{Context as _, Result};
use wattle_contracts::credential::Credential;
use wattle_contracts::manifest::{decode, read_limited, too_large};
use zeroize::Zeroizing;

/// The value that unsets a setting, on the command line and in files.
pub const OFF: &str = "off";

/// The largest file with a key, a token, an invitation or a certificate, in bytes.
const MAX_CREDENTIAL_FILE: usize = 1 << 20;

/// A word of at least this many letters and digits may be a secret instead of a file name.
const MIN_SECRET_WORD: usize = 24;

/// Reads an environment variable. An empty one counts as unset: units and compose files leave placeholders empty.
pub fn variable(name: impl AsRef<OsStr>) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Reads a file of at most `max` bytes. A larger regular file is refused without reading it.
pub fn read_file(path: &Path, max: usize) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    if file.metadata()?.len() > max as u64 {
        return Err(too_large(max));
    }
    read_limited(file, max)
}

/// Decodes UTF-8 or UTF-16, with or without a byte order mark. The error never repeats the bytes.
pub fn secret_text(bytes: &[u8]) -> io::Result<Zeroizing<String>> {
    let why = "it is neither UTF-8 nor UTF-16 text; save it as UTF-8";
    decode("", bytes).map(Zeroizing::new).map_err(|_| io::Error::new(ErrorKind::InvalidData, why))
}

/// Like [`secret_text`] for ASCII content, around which there may be text in any code page.
fn ascii_text(bytes: &[u8]) -> Zeroizing<String> {
    secret_text(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into_owned().into())
}

/// Reads the text of a file with a credential.
pub fn credential_file(path: &Path) -> io::Result<Zeroizing<String>> {
    Ok(ascii_text(&Zeroizing::new(read_file(path, MAX_CREDENTIAL_FILE)?)))
}

/// Reads a credential from an argument: the credential itself, the name of a file, or `-` for standard input.
pub fn credential_argument(kind: Credential, argument: &str) -> Result<Zeroizing<String>> {
    let name = kind.name();
    if argument == "-" {
        let bytes = read_limited(io::stdin().lock(), MAX_CREDENTIAL_FILE).map(Zeroizing::new);
        let bytes = bytes.with_context(|| format!("can't read {name} from standard input"))?;
        return Ok(kind.find(&ascii_text(&bytes))?);
    }
    if Credential::is_any_in(argument) {
        return Ok(kind.find(argument)?);
    }
    let text = credential_file(Path::new(argument)).with_context(|| {
        let shown =
            if may_be_secret(argument) { "the value".into() } else { format!("`{argument}`") };
        format!("{shown} is neither {name} ({}…) nor a readable file with one", kind.prefix())
    })?;
    kind.find(&text).with_context(|| format!("can't use {argument}"))
}

/// Whether an argument may be a part of a credential that has lost its prefix.
pub fn may_be_secret(argument: &str) -> bool {
    argument.split(|c: char| !c.is_ascii_alphanumeric()).any(|word| word.len() >= MIN_SECRET_WORD)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_over_the_limit_is_refused_even_if_its_size_is_unknown() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(1024).unwrap();
        assert_eq!(read_file(file.path(), 1024).unwrap().len(), 1024);
        for path in [file.path(), Path::new("/dev/zero")] {
            let error = read_file(path, 1023).unwrap_err();
            assert_eq!(error.to_string(), "it is larger than the limit of 1023B");
        }
    }
}
