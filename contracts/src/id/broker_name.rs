//! The subject of a message that comes from a broker, whatever its name is there.
//!
//! Each level of the name becomes one token, which is [escaped](super::topic_level) if necessary. If the result is too
//! long or too deep for a subject, its longest tokens are replaced by their digests. The other tokens keep their
//! places, so the patterns that matched the name on the broker still match.

use std::borrow::Cow;

use super::subject::{MAX_LENGTH, MAX_TOKENS};
use super::topic_level::{escape, is_token, token};
use super::{Digest, Subject};

/// The start of a token that replaces a part of a name, and the number of hex digits that follow.
const CUT: &str = "x--cut-";
const CUT_DIGITS: usize = 8;
const _: () = assert!(MAX_TOKENS * (CUT.len() + CUT_DIGITS + ".".len()) - 1 <= MAX_LENGTH);

/// The subject that stands for a name on a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerName {
    /// The subject.
    pub subject: Subject,
    /// Whether the subject lacks a part of the name.
    pub is_shortened: bool,
}

impl BrokerName {
    /// Converts an MQTT topic.
    pub fn of_topic(topic: &str) -> Self {
        Self::of_tokens(topic.split('/').map(token).collect())
    }

    /// Converts a name whose levels are separated by dots. A valid token stays as it is, even if it looks like an
    /// escape: subjects are published to these brokers unchanged, and must come back the same.
    pub fn of_dotted(name: &str) -> Self {
        let token =
            |level| if is_token(level) { Cow::Borrowed(level) } else { escape(level).into() };
        Self::of_tokens(name.split('.').map(token).collect())
    }

    /// Decodes a name. Each level that is not valid UTF-8 is replaced by its escape.
    pub fn decode(name: &[u8], separator: u8) -> Cow<'_, str> {
        if let Ok(name) = str::from_utf8(name) {
            return name.into();
        }

        let level = |level| str::from_utf8(level).map_or_else(|_| escape(level), str::to_owned);
        let levels: Vec<String> = name.split(|byte| *byte == separator).map(level).collect();
        levels.join(&char::from(separator).to_string()).into()
    }

    fn of_tokens(mut tokens: Vec<Cow<'_, str>>) -> Self {
        let mut is_shortened = tokens.len() > MAX_TOKENS;
        if is_shortened {
            let rest = tokens.split_off(MAX_TOKENS - 1).join(".");
            tokens.push(cut(&rest).into());
        }

        let mut subject = tokens.join(".");
        while subject.len() > MAX_LENGTH
            && let Some(longest) = tokens.iter_mut().max_by_key(|token| token.len())
        {
            *longest = cut(longest).into();
            subject = tokens.join(".");
            is_shortened = true;
        }

        Self { subject: Subject::from_valid(&subject), is_shortened }
    }
}

fn cut(part: &str) -> String {
    CUT.chars().chain(Digest::of(part.as_bytes()).hex().chars().take(CUT_DIGITS)).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::id::SubjectPattern;

    #[test]
    fn only_the_invalid_tokens_of_a_dotted_name_are_escaped() {
        for (name, subject) in [
            (&b"in.plain_1"[..], "in.plain_1"),
            ("in.müller".as_bytes(), "in.x--m_C3_BCller"),
            (b"in.m\xfcller", "in.x--m_FCller"),
            (b"in.sku/12", "in.x--sku_2F12"),
            (b"in..*.>", "in.x--.x--_2A.x--_3E"),
            (b"", "x--"),
            (b"x--spBv1_2E0.a", "x--spBv1_2E0.a"),
        ] {
            let expected = BrokerName { subject: subject.parse().unwrap(), is_shortened: false };
            assert_eq!(BrokerName::of_dotted(&BrokerName::decode(name, b'.')), expected);
        }
    }

    #[test]
    fn a_shortened_subject_matches_the_patterns_of_its_name() {
        for (name, pattern) in [
            (format!("in.{}.heat", "ü".repeat(43)), "in.*.heat"),
            (format!("in.{}", ["a"; 16].join(".")), "in.a.>"),
        ] {
            let BrokerName { subject, is_shortened } = BrokerName::of_dotted(&name);
            assert!(is_shortened && pattern.parse::<SubjectPattern>().unwrap().matches(&subject));
        }
    }

    proptest! {
        #[test]
        fn any_name_has_a_valid_subject(
            levels in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..12), 1..20),
        ) {
            for name in [
                BrokerName::of_dotted(&BrokerName::decode(&levels.join(&b'.'), b'.')),
                BrokerName::of_topic(&BrokerName::decode(&levels.join(&b'/'), b'/')),
            ] {
                prop_assert_eq!(name.subject.as_str().parse::<Subject>().unwrap(), name.subject);
            }
        }
    }
}
