//! Subjects of messages, and the patterns by which they are subscribed.
//!
//! As in NATS ("Subject-Based Messaging"): a subject is tokens separated by dots; in a pattern,
//! `*` stands for one token, and `>` at the end for one or more. In a grant, `{site}` stands for the publisher's site.

use std::str::FromStr;
use std::sync::Arc;

use super::{IdError, shown_as_text, topic_level};

/// The longest subject or pattern, in bytes.
pub(super) const MAX_LENGTH: usize = 255;
/// The maximum number of tokens in a subject or pattern.
pub(super) const MAX_TOKENS: usize = 16;

/// The token of a grant that stands for the id of the publisher's site.
const SITE: &str = "{site}";

/// The subject of a message: `orders.eu.placed`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Subject(Arc<str>);

/// Subjects that a component subscribes to or may publish to: `orders.*.placed`, `orders.>`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubjectPattern(Arc<str>);

impl Subject {
    /// Wraps a text that is a subject by construction.
    pub(super) fn from_valid(text: &str) -> Self {
        debug_assert_eq!(check_subject(text), Ok(()));
        Self(text.into())
    }

    /// The subject as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl SubjectPattern {
    /// Every subject.
    pub fn all() -> Self {
        Self(">".into())
    }

    /// The pattern as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it has the token `{site}`.
    pub fn is_site_bound(&self) -> bool {
        self.0.contains(SITE)
    }

    /// The pattern with `{site}` replaced by the wildcard `*`.
    #[must_use]
    pub fn for_any_site(&self) -> Self {
        Self(self.0.replace(SITE, "*").into())
    }

    /// Whether `subject` matches the pattern for a publisher at the site with the id `site`.
    pub fn matches_at(&self, subject: &Subject, site: &str) -> bool {
        let mut pairs = self.0.split('.').zip(subject.0.split('.'));
        self.matches(subject) && pairs.all(|(wanted, token)| wanted != SITE || token == site)
    }

    /// Whether `subject` matches the pattern, at any site.
    pub fn matches(&self, subject: &Subject) -> bool {
        self.matches_tokens(subject.0.split('.'))
    }

    /// The pattern of the subjects that match both patterns, if there are any.
    pub fn intersection(&self, other: &Self) -> Option<Self> {
        pattern_intersection(&self.for_any_site().0, &other.for_any_site().0)?.parse().ok()
    }

    /// Whether each of its subjects matches one of `others`.
    pub fn is_covered_by<'a>(&self, others: impl IntoIterator<Item = &'a Self> + Clone) -> bool {
        // As a token, a wildcard stands for one that no pattern names: only another wildcard matches it. If those
        // subjects are covered, all others of the same length are too.
        let shortest = self.0.split('.').count();
        let longest = if self.0.ends_with('>') { MAX_TOKENS } else { shortest };
        (shortest..=longest).all(|length| {
            let tokens = || self.0.split('.').chain(std::iter::repeat("*")).take(length);
            others.clone().into_iter().any(|other| {
                let mut pairs = other.0.split('.').zip(tokens());
                other.matches_tokens(tokens())
                    && pairs.all(|(theirs, own)| theirs != SITE || own == SITE)
            })
        })
    }

    fn matches_tokens<'a>(&self, mut tokens: impl Iterator<Item = &'a str>) -> bool {
        let mut wanted = self.0.split('.');
        loop {
            match (wanted.next(), tokens.next()) {
                (None, None) => return true,
                (Some(">"), Some(_)) => return true,
                (Some("*" | SITE), Some(_)) => {}
                (Some(one), Some(other)) if one == other => {}
                _ => return false,
            }
        }
    }

    /// The first token, unless it is a wildcard.
    pub fn first_token(&self) -> Option<&str> {
        self.0.split('.').next().filter(|token| !matches!(*token, "*" | ">" | SITE))
    }
}

/// The pattern of the subjects that match both patterns, if there are any. It takes text, since a broker's subjects
/// may have other characters than ours.
pub fn pattern_intersection(one: &str, other: &str) -> Option<String> {
    let (mut one, mut other) = (one.split('.'), other.split('.'));
    let mut tokens = Vec::new();
    loop {
        match (one.next(), other.next()) {
            (None, None) => break,
            (Some(">"), Some(token)) | (Some(token), Some(">")) => {
                tokens.extend([token].into_iter().chain(one).chain(other));
                break;
            }
            (Some("*"), Some(token)) | (Some(token), Some("*")) => tokens.push(token),
            (Some(a), Some(b)) if a == b => tokens.push(a),
            _ => return None,
        }
    }
    Some(tokens.join("."))
}

fn check_token(token: &str) -> Result<(), String> {
    if token.is_empty() {
        return Err("a token between dots is empty".into());
    }
    match token.chars().find(|c| !(c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))) {
        None => Ok(()),
        Some(bad) => Err(format!(
            "`{}` is not allowed: use only letters, digits, `-` and `_`, in tokens between dots",
            bad.escape_default()
        )),
    }
}

fn check_size(text: &str) -> Result<(), String> {
    if text.is_empty() {
        return Err("it is empty".into());
    }
    if text.len() > MAX_LENGTH {
        return Err(format!("it has more than {MAX_LENGTH} characters"));
    }
    if text.split('.').count() > MAX_TOKENS {
        return Err(format!("it has more than {MAX_TOKENS} tokens"));
    }
    Ok(())
}

fn check_subject(text: &str) -> Result<(), String> {
    check_size(text)?;
    for token in text.split('.') {
        if matches!(token, "*" | ">") {
            return Err(format!(
                "`{token}` is allowed only in patterns; expected a single subject"
            ));
        }
        check_token(token)?;
    }
    Ok(())
}

fn check_pattern(text: &str) -> Result<(), String> {
    check_size(text)?;
    let mut tokens = text.split('.').peekable();
    while let Some(token) = tokens.next() {
        match token {
            ">" if tokens.peek().is_some() => return Err("`>` is allowed only at the end".into()),
            "*" | ">" | SITE => {}
            _ => check_token(token)?,
        }
    }
    Ok(())
}

/// Adds the right spelling to the reason `why`, if `text` looks like an MQTT topic or filter.
fn with_spelling(text: &str, why: String) -> String {
    let token = |level| match level {
        "+" => "*".into(),
        "#" => ">".into(),
        level => topic_level::token(level),
    };
    if !text.contains('/') || check_size(text).is_err() {
        return why;
    }
    let pattern = text.split('/').map(token).collect::<Vec<_>>().join(".");
    if check_pattern(&pattern).is_err() {
        return why;
    }
    format!("{why}; for this MQTT topic, write `{pattern}`")
}

impl FromStr for Subject {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let bad = |why| {
            IdError::new(text, "a subject (such as orders.eu.placed)", with_spelling(text, why))
        };
        check_subject(text).map_err(bad)?;
        Ok(Self(text.into()))
    }
}

impl FromStr for SubjectPattern {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let expected = "a pattern of subjects (such as orders.*.placed or orders.>)";
        check_pattern(text)
            .map_err(|why| IdError::new(text, expected, with_spelling(text, why)))?;
        Ok(Self(text.into()))
    }
}

shown_as_text!(Subject);
shown_as_text!(SubjectPattern);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn matches(pattern: &str, subject: &str) -> bool {
        pattern.parse::<SubjectPattern>().unwrap().matches(&subject.parse().unwrap())
    }

    #[test]
    fn a_star_is_one_token_and_an_arrow_one_or_more() {
        assert!(matches("a.b", "a.b"));
        assert!(!matches("a.b", "a.b.c") && !matches("a.b.c", "a.b") && !matches("a.b", "a.c"));
        assert!(matches("a.*.c", "a.b.c") && !matches("a.*", "a") && !matches("a.*", "a.b.c"));
        assert!(matches("a.>", "a.b") && matches("a.>", "a.b.c") && !matches("a.>", "a"));
        assert!(matches(">", "a") && matches("*.b.>", "x.b.c.d") && !matches("*", "a.b"));
    }

    #[test]
    fn an_mqtt_filter_is_refused_with_its_spelling_as_a_pattern() {
        let why = "spBv1.0/+/A4:CF/#".parse::<SubjectPattern>().unwrap_err().to_string();
        assert!(why.contains("write `x--spBv1_2E0.*.x--A4_3ACF.>`"), "{why}");
    }

    #[test]
    fn bad_subjects_and_patterns_are_refused_with_the_reason() {
        for (bad, why) in [
            ("", "empty"),
            ("a..b", "empty"),
            (".a", "empty"),
            ("a b", "` ` is not allowed"),
            ("a.*", "only in patterns"),
            ("a.>", "only in patterns"),
            ("naïve", "is not allowed"),
            (&"x".repeat(256), "more than 255"),
            (&["t"; 17].join("."), "more than 16"),
        ] {
            let error = bad.parse::<Subject>().unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
        for (bad, why) in [(">.a", "at the end"), ("a.b*", "is not allowed"), ("a..>", "empty")] {
            let error = bad.parse::<SubjectPattern>().unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_text_does_not_panic_and_a_subject_matches_itself(text in ".{0,40}") {
            if let Ok(subject) = text.parse::<Subject>() {
                prop_assert!(text.parse::<SubjectPattern>().unwrap().matches(&subject));
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn intersection_and_cover_agree_with_matching(
            one in "([ab*]\\.){0,2}[ab*>]",
            others in proptest::collection::vec("([ab*]\\.){0,2}[ab*>]", 1..8),
        ) {
            let one: SubjectPattern = one.parse().unwrap();
            let others: Vec<SubjectPattern> = others.iter().map(|text| text.parse().unwrap()).collect();

            // No pattern names `c`, or has four tokens.
            let mut texts: Vec<String> = ["a", "b", "c"].map(Into::into).into();
            for at in 0..3 + 9 + 27 {
                texts.extend(["a", "b", "c"].map(|token| format!("{}.{token}", texts[at])));
            }
            let subjects: Vec<Subject> = texts.iter().map(|text| text.parse().unwrap()).collect();

            let common = one.intersection(&others[0]);
            for subject in &subjects {
                let is_common = common.as_ref().is_some_and(|common| common.matches(subject));
                assert_eq!(is_common, one.matches(subject) && others[0].matches(subject));
            }
            let mut own = subjects.iter().filter(|subject| one.matches(subject));
            let is_covered = own.all(|subject| others.iter().any(|other| other.matches(subject)));
            assert_eq!(one.is_covered_by(&others), is_covered);
        }
    }
}
