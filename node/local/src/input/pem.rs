//! Certificates and private keys in PEM, also indented, on one line, or joined without a line break.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

use super::ascii_text;

const DASHES: &str = "-----";

/// Unusable PEM. It replaces the errors of rustls, which contain the input.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// The input contains no certificate.
    #[error("it must be PEM (-----BEGIN CERTIFICATE-----)")]
    NoCertificate,
    /// The input contains no private key.
    #[error("it must be PEM (-----BEGIN PRIVATE KEY-----)")]
    NoKey,
    /// The private key needs a passphrase.
    #[error("the key is encrypted")]
    Encrypted,
    /// A section can't be decoded.
    #[error("a PEM section is cut off or has an invalid character; copy all of it again")]
    Damaged,
}

/// Parses all certificates; there is at least one.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let pem = sections(&ascii_text(pem), "CERTIFICATE")?;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    Some(all.map_err(|_| PemError::Damaged)?)
        .filter(|all| !all.is_empty())
        .ok_or(PemError::NoCertificate)
}

/// Parses the first private key.
pub fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    let pem = sections(&ascii_text(pem), "PRIVATE KEY")?;
    // PKCS #8 says so in its label, and OpenSSL's older format in a header.
    let is_encrypted =
        ["BEGIN ENCRYPTED", "Proc-Type:4,ENCRYPTED"].iter().any(|mark| pem.contains(mark));
    let missing = if is_encrypted { PemError::Encrypted } else { PemError::NoKey };
    match PrivateKeyDer::pem_slice_iter(pem.as_bytes()).next() {
        Some(Ok(key)) if !is_encrypted => Ok(key),
        Some(Err(_)) if !is_encrypted => Err(PemError::Damaged),
        _ => Err(missing),
    }
}

/// The sections of `text` whose labels end with `kind`, in the strict form that rustls reads.
fn sections(text: &str, kind: &str) -> Result<Zeroizing<String>, PemError> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let text = Zeroizing::new(lines.collect::<Vec<_>>().join("\n"));
    let mut strict = Zeroizing::new(String::with_capacity(2 * text.len()));
    let mut parts = text.split(DASHES);
    while let Some(part) = parts.next() {
        let Some(label) = part.strip_prefix("BEGIN") else { continue };
        let label = label.split_whitespace().collect::<Vec<_>>().join(" ");
        if !label.ends_with(kind) {
            continue;
        }
        // The header `Proc-Type` has a single dash, so it stays in the body.
        let body = parts.next().ok_or(PemError::Damaged)?;
        parts.next().filter(|end| end.starts_with("END")).ok_or(PemError::Damaged)?;
        strict.extend([DASHES, "BEGIN ", &label, DASHES, "\n"]);
        // Variables and JSON have `\n` instead of line breaks, and mail quotes lines with `>`.
        let pieces = body.split("\\r").flat_map(|piece| piece.split("\\n"));
        strict.extend(pieces.flat_map(str::chars).filter(|c| !c.is_whitespace() && *c != '>'));
        strict.extend(["\n", DASHES, "END ", &label, DASHES, "\n"]);
    }
    Ok(strict)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CERTIFICATE: &str =
        include_str!("../../../daemon/src/gateway/certificate/testdata/rsa.crt");
    const KEY: &str = include_str!("../../../daemon/src/gateway/certificate/testdata/rsa-key.pem");

    #[test]
    fn pem_is_read_as_it_was_pasted_or_saved() {
        let expected = (
            PrivateKeyDer::from_pem_slice(KEY.as_bytes()).unwrap(),
            vec![CertificateDer::from_pem_slice(CERTIFICATE.as_bytes()).unwrap(); 2],
        );
        let all = [CERTIFICATE, KEY, CERTIFICATE].concat();
        let utf16 = [0xfeff].into_iter().chain(all.encode_utf16()).flat_map(u16::to_le_bytes);
        let line_ends = ["\r\n", "\r", " ", "", "\\n", "\n    ", "\n> "];
        let mut forms: Vec<Vec<u8>> = line_ends.map(|end| all.replace('\n', end).into()).into();
        forms.extend([
            utf16.collect(),
            format!("\u{feff}{all}").into(),
            [&b"Bag Attributes: B\xfccher\n# -----BEGIN CERTIFICATE-----\n"[..], all.as_bytes()]
                .concat(),
        ]);
        for (number, form) in forms.iter().enumerate() {
            let read = (private_key(form).unwrap(), certificates(form).unwrap());
            assert!(read == expected, "form {number}");
        }
    }

    #[test]
    fn damaged_pem_is_refused() {
        let (cut, _) = KEY.split_once("-----END").unwrap();
        assert_eq!(private_key(cut.as_bytes()).err(), Some(PemError::Damaged));
        let mistyped = KEY.replacen('\n', "\n?", 2);
        assert_eq!(private_key(mistyped.as_bytes()).err(), Some(PemError::Damaged));
        assert_eq!(private_key(CERTIFICATE.as_bytes()).err(), Some(PemError::NoKey));
        assert_eq!(certificates(KEY.as_bytes()), Err(PemError::NoCertificate));
    }
}
