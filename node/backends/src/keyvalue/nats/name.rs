//! The encoding of a component's keys in JetStream: `BUCKET.KEY`.
//!
//! A JetStream key is a subject, which allows few characters. Any other character is escaped as `=` and two hex digits
//! for each byte: the key `a b` is `a=20b`. Dots between tokens are kept, so that other programs can watch
//! `orders.eu.*`.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

const IN_BUCKET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'/');
const IN_KEY: &AsciiSet = &IN_BUCKET.remove(b'.');

/// The encoding of the empty string, since a subject can't have an empty token.
const EMPTY: &str = "=";
const DOT: &str = "=2E";

/// The prefix of a bucket's keys.
pub(super) fn of_bucket(bucket: &str) -> String {
    format!("{}.", written(bucket, IN_BUCKET))
}

pub(super) fn of_key(bucket: &str, key: &str) -> String {
    let key = written(key, IN_KEY);
    let mut name = of_bucket(bucket);
    let mut rest = key.chars().peekable();
    while let Some(sign) = rest.next() {
        match sign {
            // This dot would create an empty token.
            '.' if name.ends_with('.') || rest.peek().is_none() => name.push_str(DOT),
            sign => name.push(sign),
        }
    }
    name
}

/// Decodes a name to its bucket and key. Returns `None` if no component can have written it.
pub(super) fn read(name: &str) -> Option<(String, String)> {
    let text = |part: &str| {
        let part = if part == EMPTY { "" } else { part };
        Some(percent_decode_str(&part.replace('=', "%")).decode_utf8().ok()?.into_owned())
    };
    let (bucket, key) = name.split_once('.')?;
    let (bucket, key) = (text(bucket)?, text(key)?);
    // Another program may have encoded the same key differently, so that no component would find it.
    (of_key(&bucket, &key) == name).then_some((bucket, key))
}

fn written(text: &str, set: &'static AsciiSet) -> String {
    match text {
        "" => EMPTY.to_owned(),
        text => utf8_percent_encode(text, set).to_string().replace('%', "="),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_key_looks_as_the_component_wrote_it_as_far_as_nats_allows() {
        for (bucket, key, name) in [
            ("carts", "orders/eu.1", "carts.orders/eu.1"),
            ("a.b", "*", "a=2Eb.=2A"),
            ("", "", "=.="),
            ("b", ".a..b.", "b.=2Ea.=2Eb=2E"),
            ("é", "=%", "=C3=A9.=3D=25"),
        ] {
            assert_eq!(of_key(bucket, key), name);
            assert_eq!(read(name), Some((bucket.into(), key.into())));
        }
        for other in ["a", "a=2eb.c", "a.=41", "a.b=", "a.=FF", "a."] {
            assert_eq!(read(other), None, "{other}");
        }
    }

    proptest! {
        #[test]
        fn any_key_round_trips(bucket in any::<String>(), key in "[.=%a-c>* é]{0,12}") {
            let name = of_key(&bucket, &key);
            prop_assert_eq!(read(&name), Some((bucket, key)));
            prop_assert!(name.split('.').all(|token| !token.is_empty()));
            prop_assert!(name.chars().all(|c| c.is_ascii_alphanumeric() || "-/_=.".contains(c)));
        }
    }
}
