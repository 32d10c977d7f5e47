//! The mapping between subjects and MQTT topics.
//!
//! Each token is one level, which may be [escaped](wattle_contracts::id::topic_level).

use std::borrow::Cow;
use std::collections::BTreeSet;

use wattle_contracts::id::topic_level::level;
use wattle_contracts::id::{Subject, SubjectPattern};
use wattle_node_providers::messaging::patterns::{Tail, disjoint};

/// The topic of a subject.
pub(super) fn of_subject(subject: &Subject) -> String {
    subject.as_str().split('.').map(level).collect::<Vec<_>>().join("/")
}

/// The filter of a pattern. `a/#` also matches the topic `a`, which the node then drops.
pub(super) fn filter(pattern: &SubjectPattern) -> String {
    filter_with(pattern, level)
}

/// The filter to which release 0.2, which had no escapes, subscribed for a pattern.
pub(super) fn unescaped_filter(pattern: &SubjectPattern) -> String {
    filter_with(pattern, |token| Cow::Borrowed(token))
}

/// Whether a pattern has an escape.
pub(crate) fn has_escape(pattern: &SubjectPattern) -> bool {
    filter(pattern) != unescaped_filter(pattern)
}

fn filter_with(pattern: &SubjectPattern, level: fn(&str) -> Cow<'_, str>) -> String {
    let levels = pattern.as_str().split('.').map(|token| match token {
        "*" => "+".into(),
        ">" => "#".into(),
        token => level(token),
    });
    levels.collect::<Vec<_>>().join("/")
}

/// Patterns whose filters match each wanted topic exactly once.
pub(super) fn without_overlaps(patterns: &BTreeSet<SubjectPattern>) -> BTreeSet<SubjectPattern> {
    // A leading wildcard does not match a topic such as `$SYS/uptime`, so it must not absorb the pattern for one.
    let (reserved, ordinary): (BTreeSet<_>, BTreeSet<_>) =
        patterns.iter().cloned().partition(|pattern| filter(pattern).starts_with('$'));
    [reserved, ordinary].iter().flat_map(|group| disjoint(group, Tail::ZeroOrMore)).collect()
}

/// All filters that match `topic`. Their number doubles with each level.
pub(super) fn matching_filters(topic: &str) -> Vec<String> {
    let mut filters = Vec::new();
    let mut parents = vec![String::new()];
    for level in topic.split('/') {
        filters.extend(parents.iter().map(|parent| format!("{parent}#")));
        let children = |parent: &String| [format!("{parent}{level}/"), format!("{parent}+/")];
        parents = parents.iter().flat_map(children).collect();
    }
    for mut filter in parents {
        filters.push(format!("{filter}#"));
        filter.pop();
        filters.push(filter);
    }
    filters
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use wattle_contracts::id::BrokerName;
    use wattle_contracts::id::topic_level::token;

    use super::*;

    /// The subject of a topic, unless it is shortened.
    fn subject(topic: &str) -> Option<Subject> {
        let BrokerName { subject, is_shortened } = BrokerName::of_topic(topic);
        (!is_shortened).then_some(subject)
    }

    #[test]
    fn any_topic_has_a_subject_and_plain_ones_are_unchanged() {
        for (topic, expected) in [
            ("orders/eu_west/placed-2", "orders.eu_west.placed-2"),
            ("spBv1.0/plant/NDATA", "x--spBv1_2E0.plant.NDATA"),
            ("tele/A4:CF:12/10.0.0.7", "tele.x--A4_3ACF_3A12.x--10_2E0_2E0_2E7"),
            ("Halle 2/Tür_1", "x--Halle_202.x--T_C3_BCr_5F1"),
            ("/a//b/", "x--.a.x--.b.x--"),
            ("$SYS/broker", "x--_24SYS.broker"),
            ("*/>", "x--_2A.x--_3E"),
            // Not the escapes of anything.
            ("a_2Eb/x--a/x--a_2eb/x--_2B/x--_41", "a_2Eb.x--a.x--a_2eb.x--_2B.x--_41"),
            // A level that looks like an escape is escaped itself.
            ("x--a_2Eb", "x--x--a_5F2Eb"),
        ] {
            let expected: Subject = expected.parse().unwrap();
            assert_eq!(subject(topic).as_ref(), Some(&expected));
            assert_eq!(of_subject(&expected), topic);
        }
        for topic in [&"a/".repeat(16), &"ü".repeat(43)] {
            assert_eq!(subject(topic), None, "{topic}");
        }
    }

    #[test]
    fn patterns_become_filters_with_the_same_escapes() {
        for (pattern, expected) in
            [("a.*.>", "a/+/#"), (">", "#"), ("x--spBv1_2E0.*", "spBv1.0/+"), ("x--.>", "/#")]
        {
            assert_eq!(filter(&pattern.parse().unwrap()), expected);
        }
        let patterns = [">", "a.b", "x--_24SYS.>"].map(|pattern| pattern.parse().unwrap());
        let filters: Vec<_> = without_overlaps(&patterns.into()).iter().map(filter).collect();
        assert_eq!(filters, ["#", "$SYS/#"]);
    }

    const LEVEL: &str = "(x--){0,2}([aE2_. $-]|_2E|_5F|_2F){0,4}|[^/+#\\x00]{0,4}";

    proptest! {
        #[test]
        fn a_topic_survives_the_round_trip(levels in prop::collection::vec(LEVEL, 1..5)) {
            let topic = levels.join("/");
            prop_assert_eq!(of_subject(&subject(&topic).unwrap()), topic);
        }

        #[test]
        fn a_subject_survives_the_round_trip(
            tokens in prop::collection::vec("(x--){1,3}([aE2_-]|_2E|_5F|_2F|_C3|_BC){0,4}|[a-z_]{1,4}", 1..5),
        ) {
            let original: Subject = tokens.join(".").parse().unwrap();
            prop_assert_eq!(subject(&of_subject(&original)), Some(original));
        }

        #[test]
        fn a_pattern_that_matches_a_subject_has_a_filter_that_matches_its_topic(
            levels in prop::collection::vec((LEVEL, any::<bool>()), 1..5),
            has_tail: bool,
        ) {
            let topic = levels.iter().map(|(level, _)| level.as_str()).collect::<Vec<_>>().join("/");
            let mut tokens: Vec<_> =
                levels.iter().map(|(level, is_wild)| if *is_wild { "*".into() } else { token(level) }).collect();
            if has_tail {
                *tokens.last_mut().unwrap() = ">".into();
            }
            let pattern: SubjectPattern = tokens.join(".").parse().unwrap();
            prop_assert!(pattern.matches(&subject(&topic).unwrap()));
            prop_assert!(matching_filters(&topic).contains(&filter(&pattern)));
        }
    }
}
