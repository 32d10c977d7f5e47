//! Overlapping patterns, on brokers that send one copy of a message for each matching subscription.
//!
//! A backend subscribes to [`disjoint`] patterns there. These may match more than the manifest asks for, and so need
//! wider permissions.

use std::collections::BTreeSet;

use wattle_contracts::id::SubjectPattern;

/// The number of tokens that a broker's final wildcard matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tail {
    /// As `>` does in the mesh and on NATS.
    OneOrMore,
    /// As `#` does in MQTT and AMQP, where `a/#` also matches `a`.
    ZeroOrMore,
}

/// Patterns that match every subject of `patterns` exactly once on the broker. A pattern that overlaps no other is
/// unchanged, one that another covers is left out, and partial overlaps are widened: `a.*` and `*.b` become `*.*`.
pub fn disjoint(patterns: &BTreeSet<SubjectPattern>, tail: Tail) -> BTreeSet<SubjectPattern> {
    let mut result = BTreeSet::new();
    for pattern in patterns {
        let mut pattern = pattern.clone();
        while let Some(other) = result.iter().find(|other| overlap(&pattern, other, tail)).cloned()
        {
            result.remove(&other);
            pattern = widen(&pattern, &other, tail);
        }
        result.insert(pattern);
    }
    result
}

/// All patterns that any backend, of this or an earlier release, subscribes to for `patterns`.
pub fn subscribed_for(patterns: &BTreeSet<SubjectPattern>) -> BTreeSet<SubjectPattern> {
    let merged = [Tail::OneOrMore, Tail::ZeroOrMore].map(|tail| disjoint(patterns, tail));
    merged.into_iter().flatten().chain(patterns.iter().cloned()).collect()
}

/// Whether some subject matches both patterns.
fn overlap(one: &SubjectPattern, other: &SubjectPattern, tail: Tail) -> bool {
    let (mut one, mut other) = (one.as_str().split('.'), other.as_str().split('.'));
    loop {
        match (one.next(), other.next()) {
            (None, None) | (Some(">"), Some(_)) | (Some(_), Some(">")) => return true,
            (Some(">"), None) | (None, Some(">")) => return tail == Tail::ZeroOrMore,
            (Some(a), Some(b)) if a == b || a == "*" || b == "*" => {}
            _ => return false,
        }
    }
}

/// The narrowest pattern that covers two overlapping ones.
fn widen(one: &SubjectPattern, other: &SubjectPattern, tail: Tail) -> SubjectPattern {
    debug_assert!(overlap(one, other, tail));
    let (mut one, mut other) = (one.as_str().split('.'), other.as_str().split('.'));
    let mut tokens = Vec::new();
    loop {
        match (one.next(), other.next()) {
            (None, None) => break,
            (Some(a), Some(b)) if a != ">" && b != ">" => tokens.push(if a == b { a } else { "*" }),
            _ => {
                tokens.push(">");
                break;
            }
        }
    }
    // It is no longer than either of them, so it is valid.
    tokens.join(".").parse().unwrap_or_else(|_| SubjectPattern::all())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn set(patterns: &str) -> BTreeSet<SubjectPattern> {
        patterns.split(' ').map(|pattern| pattern.parse().unwrap()).collect()
    }

    #[test]
    fn only_overlapping_patterns_are_merged() {
        for (patterns, tail, expected) in [
            ("a.b a.c b.>", Tail::OneOrMore, "a.b a.c b.>"),
            ("a.> a.* a.b.c", Tail::OneOrMore, "a.>"),
            ("a.* *.b c.d.e", Tail::OneOrMore, "*.* c.d.e"),
            ("a a.>", Tail::OneOrMore, "a a.>"),
            ("a a.>", Tail::ZeroOrMore, "a.>"),
        ] {
            assert_eq!(disjoint(&set(patterns), tail), set(expected), "{patterns}");
        }
    }

    proptest! {
        #[test]
        fn a_wanted_subject_matches_exactly_one_disjoint_pattern(
            patterns in prop::collection::vec(r"([ab*]\.){0,2}[ab*>]", 1..6),
            subject in r"([abc]\.){0,3}[abc]",
            tail in prop::sample::select(vec![Tail::OneOrMore, Tail::ZeroOrMore]),
        ) {
            let (patterns, subject) = (set(&patterns.join(" ")), subject.parse().unwrap());
            let matches = |pattern: &&SubjectPattern| {
                let parent = pattern.as_str().strip_suffix(".>").filter(|_| tail == Tail::ZeroOrMore);
                let parent = parent.map(|parent| parent.parse::<SubjectPattern>().unwrap());
                pattern.matches(&subject) || parent.is_some_and(|parent| parent.matches(&subject))
            };
            let copies = disjoint(&patterns, tail).iter().filter(matches).count();
            prop_assert!(copies <= 1);
            prop_assert!(copies == 1 || !patterns.iter().any(|pattern| pattern.matches(&subject)));
        }
    }
}
