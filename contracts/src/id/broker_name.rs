//! The subject of a message that comes from a broker, whatever its name is there.
//!
//! Each level of the name becomes one token, which is [escaped](super::topic_level) if necessary. If the result is too
//! long or too deep for a subject, its longest tokens are replaced by their digests. The other tokens keep their
//! places, and [`BrokerName::fit`] brings back those that a pattern needs, so the message still finds its subscribers.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::subject::{MAX_LENGTH, MAX_TOKENS};
use super::topic_level::{escape, is_token, token};
use super::{Digest, Subject, SubjectPattern};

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

    /// Restores the tokens of a `shortened` subject that `patterns` spell out, and replaces others instead.
    pub fn fit(shortened: &Subject, patterns: &BTreeSet<SubjectPattern>) -> Subject {
        let mut tokens: Vec<Cow<'_, str>> = shortened.as_str().split('.').map(Cow::from).collect();
        let mut needed = BTreeSet::new();
        for pattern in patterns {
            let pairs = tokens.iter_mut().zip(pattern.as_str().split('.'));
            for (index, (token, wanted)) in pairs.enumerate() {
                if is_token(wanted) && (*token == wanted || *token == cut(wanted)) {
                    *token = Cow::Borrowed(wanted);
                    needed.insert(index);
                }
            }
        }
        shorten(tokens, &needed)
    }

    fn of_tokens(mut tokens: Vec<Cow<'_, str>>) -> Self {
        let is_shortened = tokens.len() > MAX_TOKENS || length(&tokens) > MAX_LENGTH;
        if tokens.len() > MAX_TOKENS {
            let rest = tokens.split_off(MAX_TOKENS - 1).join(".");
            tokens.push(cut(&rest).into());
        }
        Self { subject: shorten(tokens, &BTreeSet::new()), is_shortened }
    }
}

/// Replaces the longest tokens until all fit into a subject. Those whose indexes are `needed` are replaced last.
fn shorten(mut tokens: Vec<Cow<'_, str>>, needed: &BTreeSet<usize>) -> Subject {
    while length(&tokens) > MAX_LENGTH {
        let all = tokens.iter_mut().enumerate();
        let long = all.filter(|(_, token)| token.len() > CUT.len() + CUT_DIGITS);
        let next = long.max_by_key(|(index, token)| (!needed.contains(index), token.len()));
        let Some((_, token)) = next else { break };
        *token = cut(token).into();
    }
    Subject::from_valid(&tokens.join("."))
}

/// The length of the subject of these tokens, in bytes.
fn length(tokens: &[Cow<'_, str>]) -> usize {
    tokens.iter().map(|token| token.len()).sum::<usize>() + tokens.len().saturating_sub(1)
}

fn cut(part: &str) -> String {
    CUT.chars().chain(Digest::of(part.as_bytes()).hex().chars().take(CUT_DIGITS)).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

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

    #[test]
    fn a_wildcard_never_becomes_a_token() {
        let subject: Subject = format!("in.{}", cut("*")).parse().unwrap();
        assert_eq!(BrokerName::fit(&subject, &BTreeSet::from(["in.*".parse().unwrap()])), subject);
    }

    proptest! {
        #[test]
        fn a_fitted_subject_matches_the_patterns_that_spell_out_its_levels(
            levels in prop::collection::vec("[a-z]{30,50}", 9..=10),
            spelled in prop::array::uniform2(0..2_usize),
        ) {
            let pattern = |index: usize| format!("{}{}.>", "*.".repeat(index), levels[index]);
            let patterns: BTreeSet<SubjectPattern> =
                spelled.into_iter().map(|index| pattern(index).parse().unwrap()).collect();
            let name = BrokerName::of_dotted(&levels.join("."));
            let fitted = BrokerName::fit(&name.subject, &patterns);
            prop_assert!(patterns.iter().all(|pattern| pattern.matches(&fitted)), "{}", fitted);
        }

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
