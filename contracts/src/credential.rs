//! Finds keys, tokens, invitations and certificates in text that was mailed, pasted or edited.
//!
//! Each is one word: a prefix, then Base58 with a checksum. The checksum shows where a wrapped one ends.

use zeroize::Zeroizing;

/// The longest credential that is searched for, in characters. Decoding Base58 takes quadratic time.
const MAX_LENGTH: usize = 32 * 1024;

/// The number of words after a credential that may look like a part of it: "Best regards".
const MAX_TRAILING_WORDS: usize = 16;

/// The start of every prefix.
const COMMON_PREFIX: &str = "wattle-";

/// A kind of credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Credential {
    /// A private key.
    PrivateKey,
    /// The key rotations that are stored with a mesh's private key.
    KeyRotations,
    /// An invitation.
    Invitation,
    /// A token for a node's API.
    Token,
    /// A node's certificate.
    Certificate,
}

/// A text without a usable credential. The message never repeats the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    /// The text has no credential.
    #[error("not {}: expected text that starts with `{}`", .0.name(), .0.prefix())]
    Missing(Credential),
    /// The text has a credential of another kind.
    #[error("not {}: this is {}", .expected.name(), .found.name())]
    OtherKind {
        /// The kind that was searched for.
        expected: Credential,
        /// The kind in the text.
        found: Credential,
    },
    /// The checksum does not match.
    #[error("not {}: a character is wrong or missing (its checksum fails); copy all of it again", .0.name())]
    Damaged(Credential),
    /// The text has different credentials of the kind.
    #[error("there is more than one `{}`: keep only the one to use", .0.prefix())]
    Ambiguous(Credential),
}

impl Credential {
    /// All kinds.
    pub const ALL: [Self; 5] =
        [Self::PrivateKey, Self::KeyRotations, Self::Invitation, Self::Token, Self::Certificate];

    /// The prefix of its text form.
    pub const fn prefix(self) -> &'static str {
        match self {
            Self::PrivateKey => "wattle-private-key:",
            Self::KeyRotations => "wattle-handovers:",
            Self::Invitation => "wattle-invite:",
            Self::Token => "wattle-token:",
            Self::Certificate => "wattle-paper:",
        }
    }

    /// Its name in errors, with the article.
    pub fn name(self) -> &'static str {
        match self {
            Self::PrivateKey => "a key",
            Self::KeyRotations => "a list of key rotations",
            Self::Invitation => "an invitation",
            Self::Token => "an API token",
            Self::Certificate => "a node's certificate",
        }
    }

    /// Whether `text` has the prefix of any credential.
    pub fn is_any_in(text: &str) -> bool {
        let words = Words::of(text);
        Self::ALL.iter().any(|kind| words.joined.contains(kind.prefix()))
    }

    /// Returns the credential of this kind in `text`, on one line. It may be wrapped, indented, quoted with `>`, and
    /// surrounded by other text. Of several private keys the first counts; several of another kind are an error.
    pub fn find(self, text: &str) -> Result<Zeroizing<String>, CredentialError> {
        let words = Words::of(text);
        let mut bodies = words.bodies(self);
        let Some(first) = bodies.next() else {
            let other = Self::ALL.into_iter().find(|kind| words.bodies(*kind).next().is_some());
            let other = other.map(|found| CredentialError::OtherKind { expected: self, found });
            return Err(other.unwrap_or(CredentialError::Missing(self)));
        };
        let body = words.checked(first).ok_or(CredentialError::Damaged(self))?;
        let is_first_used = matches!(self, Self::PrivateKey | Self::KeyRotations);
        if !is_first_used && bodies.any(|(_, other)| !other.starts_with(body)) {
            return Err(CredentialError::Ambiguous(self));
        }
        Ok(Zeroizing::new([self.prefix(), body].concat()))
    }
}

/// Whether `c` is in the Base58 alphabet.
pub(crate) fn is_base58(c: char) -> bool {
    c.is_ascii_alphanumeric() && !matches!(c, '0' | 'O' | 'I' | 'l')
}

/// A text with its comment lines, and everything that line wrapping inserts, removed.
struct Words {
    joined: Zeroizing<String>,
    /// The offsets in `joined` at which a word ends, in ascending order.
    ends: Vec<usize>,
}

impl Words {
    fn of(text: &str) -> Self {
        let is_gap = |c: char| {
            // Soft hyphens, zero-width spaces and byte order marks are invisible.
            c.is_whitespace() || matches!(c, '\u{ad}' | '\u{200b}' | '\u{2060}' | '\u{feff}')
        };
        let mut joined = Zeroizing::new(String::with_capacity(text.len()));
        let mut ends = Vec::new();
        for line in text.split(['\n', '\r']) {
            let line = line.trim_start_matches(|c| is_gap(c) || c == '>').trim_end_matches(is_gap);
            if line.starts_with('#') {
                continue;
            }
            // Shells continue a line after `\`, and quoted-printable mail after `=`.
            for word in line.trim_end_matches(['\\', '=']).split(is_gap) {
                joined.push_str(word);
                ends.push(joined.len());
            }
        }
        ends.dedup();
        Self { joined, ends }
    }

    /// The Base58 characters after each prefix of `kind`, with their offset.
    fn bodies(&self, kind: Credential) -> impl Iterator<Item = (usize, &str)> {
        self.joined.match_indices(kind.prefix()).filter_map(|(at, prefix)| {
            let start = at + prefix.len();
            let rest = self.joined.get(start..)?;
            let rest = rest.split_once(COMMON_PREFIX).map_or(rest, |(before, _)| before);
            let body = rest.split(|c| !is_base58(c)).next()?;
            (!body.is_empty()).then_some((start, body))
        })
    }

    /// The part of `body` that ends with a word and has a valid checksum.
    fn checked<'a>(&self, (start, body): (usize, &'a str)) -> Option<&'a str> {
        let lengths = self.ends.iter().rev().filter_map(|end| end.checked_sub(start));
        let shorter = lengths.filter(|length| (1..body.len()).contains(length));
        let lengths = [body.len()].into_iter().chain(shorter.take(MAX_TRAILING_WORDS));
        let mut parts =
            lengths.filter(|length| *length <= MAX_LENGTH).filter_map(|n| body.get(..n));
        parts
            .find(|part| bs58::decode(part).with_check(None).into_vec().map(Zeroizing::new).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Credential::{Certificate, Invitation, PrivateKey, Token};
    use super::*;

    fn one(kind: Credential, bytes: &[u8]) -> String {
        format!("{}{}", kind.prefix(), bs58::encode(bytes).with_check().into_string())
    }

    fn find(kind: Credential, text: &str) -> Result<String, CredentialError> {
        kind.find(text).map(|found| found.to_string())
    }

    #[test]
    fn a_credential_is_found_among_other_text() {
        let (invitation, key) = (one(Invitation, &[7; 90]), one(PrivateKey, &[8; 32]));
        for text in [
            format!("Run this:\n\n  wattle up -d --invite {invitation}\n\nBest regards\nAnn"),
            format!("Use the wattle-invite:… below.\n\"{invitation}\"."),
            format!("# {}\n{invitation}", one(Invitation, &[1; 90])),
            format!("{key}{invitation}{key}"),
            format!("{invitation}\n> {invitation}\nThanks"),
        ] {
            assert_eq!(find(Invitation, &text).as_ref(), Ok(&invitation), "{text}");
        }
        assert_eq!(find(PrivateKey, &format!("{key}\n{}", one(PrivateKey, &[9; 32]))), Ok(key));
    }

    #[test]
    fn an_unusable_text_is_refused_with_the_cause() {
        let token = one(Token, &[7; 90]);
        for (kind, text, error) in [
            (Token, String::new(), CredentialError::Missing(Token)),
            (Token, token[..token.len() - 1].to_owned(), CredentialError::Damaged(Token)),
            (Token, format!("{token}x"), CredentialError::Damaged(Token)),
            (Token, format!("{token}\n{}", one(Token, &[1])), CredentialError::Ambiguous(Token)),
            (
                Certificate,
                token,
                CredentialError::OtherKind { expected: Certificate, found: Token },
            ),
        ] {
            assert_eq!(find(kind, &text), Err(error), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_credential_survives_wrapping_at_any_width(
            bytes in prop::collection::vec(any::<u8>(), 1..200),
            width in 1_usize..80,
            gap in prop::sample::select(vec![" ", "\n", "\r\n", "\r\n\r\n", "\n    ", "\n> > ", " \\\n", "=\r\n", "\u{200b}"]),
        ) {
            let token = one(Token, &bytes);
            let lines: Vec<&str> = token.as_bytes().chunks(width).map(|line| str::from_utf8(line).unwrap()).collect();
            let text = format!("\u{feff}{}{gap}see you", lines.join(gap));
            prop_assert_eq!(find(Token, &text), Ok(token));
        }
    }
}
