//! The messages of a stream that a provider has handled, carried over from old consumers to their successor.
//!
//! A consumer has one filter and one position. The successor of several starts at the earliest of their positions, and
//! skips what the others had already delivered. Its description holds this table, so all nodes skip the same messages.

pub(super) use wattle_contracts::id::pattern_intersection as intersection;

/// The start of a consumer's description, before the table in JSON.
const DESCRIPTION: &str = "Wattle, skips up to these sequence numbers: ";
/// The server's limit for a description, in bytes.
const MAX_DESCRIPTION: usize = 4096;

/// Patterns, each with the last sequence number that was handled. The first pattern that matches a subject applies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Handled(Vec<(String, u64)>);

impl Handled {
    /// The table for a new consumer of `filter`. The first of the `predecessors` that covers a subject applies. Other
    /// subjects begin after the sequence number `since`.
    pub(super) fn inherit<'a>(
        filter: &str,
        predecessors: impl IntoIterator<Item = &'a Self>,
        since: u64,
    ) -> Self {
        let inherited = predecessors.into_iter().flat_map(|table| table.0.iter().cloned());
        let mut table = Self::default();
        for (pattern, last) in inherited.chain([(filter.to_owned(), since)]) {
            if let Some(pattern) = intersection(&pattern, filter)
                && !table.0.iter().any(|(earlier, _)| covers(earlier, &pattern))
            {
                table.0.push((pattern, last));
            }
        }
        // Merging entries at the earliest position may repeat messages, but loses none.
        while table.description().len() > MAX_DESCRIPTION {
            let merged = Self(table.0.split_off(table.0.len().saturating_sub(2)));
            table.0.push((filter.to_owned(), merged.start() - 1));
        }
        table
    }

    /// This table after a consumer of `filter` has handled everything up to `position`.
    pub(super) fn advanced(&self, filter: &str, position: u64) -> Self {
        if self.0.iter().all(|(_, last)| *last <= position) {
            return Self(vec![(filter.to_owned(), position)]);
        }
        Self(self.0.iter().map(|(pattern, last)| (pattern.clone(), position.max(*last))).collect())
    }

    pub(super) fn contains(&self, subject: &str, sequence: u64) -> bool {
        let applies = |(pattern, _): &&(String, u64)| intersection(pattern, subject).is_some();
        self.0.iter().any(|(_, last)| sequence <= *last)
            && self.0.iter().find(applies).is_some_and(|(_, last)| sequence <= *last)
    }

    /// The first sequence number that may be unhandled.
    pub(super) fn start(&self) -> u64 {
        self.0.iter().map(|(_, last)| *last).min().unwrap_or(0).saturating_add(1)
    }

    pub(super) fn description(&self) -> String {
        format!("{DESCRIPTION}{}", serde_json::json!(self.0))
    }

    /// `None` for a consumer that version 0.2 or an operator created.
    pub(super) fn from_description(description: &str) -> Option<Self> {
        serde_json::from_str(description.strip_prefix(DESCRIPTION)?).ok().map(Self)
    }
}

fn covers(wide: &str, narrow: &str) -> bool {
    intersection(wide, narrow).is_some_and(|common| common == narrow)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use wattle_contracts::id::SubjectPattern;

    use super::*;

    const PATTERN: &str = "([ab*]\\.){0,2}[ab*>]";

    fn matches(pattern: &str, subject: &str) -> bool {
        pattern.parse::<SubjectPattern>().unwrap().matches(&subject.parse().unwrap())
    }

    #[test]
    fn a_table_too_large_for_a_description_skips_less() {
        let subject = |number| format!("a.{}{number}", "x".repeat(200));
        let old: Vec<_> =
            (1..40).map(|n| Handled::default().advanced(&subject(n), n + 1)).collect();
        let table = Handled::inherit("a.>", &old, 100);
        assert!(table.description().len() <= MAX_DESCRIPTION);
        assert!(table.contains(&subject(5), 6));
        assert!((1..40).all(|n| !table.contains(&subject(n), n + 2)));
    }

    proptest! {
        #[test]
        fn successive_consumers_skip_exactly_what_was_handled(
            old in vec((PATTERN, 0..20_u64), 0..4),
            successors in vec((PATTERN, 0..20_u64, 0..20_u64), 1..4),
            subjects in vec("([ab]\\.){0,2}[ab]", 8),
        ) {
            let mut tables: Vec<_> =
                old.iter().map(|(filter, at)| Handled::default().advanced(filter, *at)).collect();
            let last_of = |subject: &String| old.iter().find(|(f, _)| matches(f, subject)).map(|o| o.1);
            let mut model: Vec<Option<u64>> = subjects.iter().map(last_of).collect();
            for (filter, since, position) in successors {
                let table = Handled::inherit(&filter, &tables, since);
                let stored = Handled::from_description(&table.description());
                prop_assert_eq!(stored.as_ref(), Some(&table));
                for (subject, last) in subjects.iter().zip(&mut model) {
                    *last = matches(&filter, subject).then(|| last.unwrap_or(since));
                    if let Some(last) = last {
                        prop_assert!(table.contains(subject, *last) && !table.contains(subject, *last + 1));
                        prop_assert!(table.start() <= *last + 1);
                        *last = position.max(*last);
                    }
                }
                tables = vec![table.advanced(&filter, position)];
            }
        }
    }
}
