//! The escape that turns any level of an MQTT topic, or of another broker's name, into a token of a subject.
//!
//! A level that is not a valid token is escaped: `x--`, followed by the level with every byte other than a
//! letter, a digit or `-` written as `_` and two upper-case hex digits. So `spBv1.0` is `x--spBv1_2E0`. Only
//! the exact result of escaping is an escape; any other token is its own level. That makes the mapping
//! one-to-one.

use std::borrow::Cow;
use std::fmt::Write as _;

/// The start of every escape.
pub const PREFIX: &str = "x--";

/// The level that `token` stands for.
pub fn level(token: &str) -> Cow<'_, str> {
    unescape(token).map_or(Cow::Borrowed(token), Cow::Owned)
}

/// The token that stands for `level`.
pub fn token(level: &str) -> Cow<'_, str> {
    if needs_escape(level) { escape(level).into() } else { level.into() }
}

fn needs_escape(level: &str) -> bool {
    !is_token(level) || unescape(level).is_some()
}

/// Whether `level` is a valid token of a subject.
pub(super) fn is_token(level: &str) -> bool {
    !level.is_empty() && level.bytes().all(|byte| is_literal(byte) || byte == b'_')
}

fn is_literal(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'-'
}

pub(super) fn escape(level: impl AsRef<[u8]>) -> String {
    let mut token = String::from(PREFIX);
    for &byte in level.as_ref() {
        if is_literal(byte) {
            token.push(char::from(byte));
        } else {
            _ = write!(token, "_{byte:02X}");
        }
    }
    token
}

/// The level that `token` is the escape of, if any.
fn unescape(token: &str) -> Option<String> {
    // The bound also limits the recursion over repeated prefixes.
    let escaped = token.strip_prefix(PREFIX).filter(|_| token.len() <= usize::from(u8::MAX))?;
    let mut parts = escaped.split('_');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (hex, literal) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(hex, 16).ok()?);
        bytes.extend_from_slice(literal.as_bytes());
    }
    let level = String::from_utf8(bytes).ok()?;
    let is_level = !level.contains(['/', '+', '#', '\0']);
    (is_level && escape(&level) == token && needs_escape(&level)).then_some(level)
}
