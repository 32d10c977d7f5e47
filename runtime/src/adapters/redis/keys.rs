//! The keys of Redis values and sets in the bucket. Stored data depends on them.
//!
//! With `^` for [`ESCAPE`], a value is `NAME`, a member of a set is `NAME^:MEMBER`, and the marker of a set is
//! `NAME^set`. Within a name or a member, that character and each byte that is not UTF-8 is `^` and two hexadecimal
//! digits. Names therefore never collide, and a grant of a key prefix also covers sets.

use std::fmt::Write as _;

const ESCAPE: char = '\x1f';

pub(super) fn value(name: impl AsRef<[u8]>) -> String {
    let mut key = String::new();
    for chunk in name.as_ref().utf8_chunks() {
        key.push_str(&chunk.valid().replace(ESCAPE, "\u{1f}1f"));
        for byte in chunk.invalid() {
            let _ = write!(key, "{ESCAPE}{byte:02x}");
        }
    }
    key
}

pub(super) fn member(set: &[u8], member: &[u8]) -> String {
    format!("{}{ESCAPE}:{}", value(set), value(member))
}

pub(super) fn marker(set: &[u8]) -> String {
    format!("{}{ESCAPE}set", value(set))
}

/// Reverses [`value`]. `None` for a key with an invalid escape, which the adapter has not written.
pub(super) fn unescape(key: &str) -> Option<Vec<u8>> {
    let mut parts = key.split(ESCAPE);
    let mut name = Vec::from(parts.next()?);
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        name.push(u8::from_str_radix(digits, 16).ok()?);
        name.extend(rest.bytes());
    }
    Some(name)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn keys_are_those_of_version_0_2() {
        assert_eq!(member(b"a\x1f\xc3\xa9", b"\xe2\x82z"), "a^1fé^:^e2^82z".replace('^', "\x1f"));
    }

    proptest! {
        #[test]
        fn a_name_round_trips_and_is_never_the_key_of_a_set(name: Vec<u8>, other: Vec<u8>) {
            prop_assert_eq!(unescape(&marker(&name)), None);
            prop_assert_eq!(unescape(&member(&name, &other)), None);
            prop_assert_eq!(unescape(&value(&name)), Some(name));
        }
    }
}
