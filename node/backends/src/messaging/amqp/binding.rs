//! Converts subject patterns to AMQP binding keys.

use wattle_contracts::id::SubjectPattern;

/// The binding key for all subjects that `pattern` matches. Unlike `a.>`, `a.#` also matches the subject `a`, so the
/// node filters incoming messages again. All other characters of a pattern have the same meaning in AMQP.
pub(super) fn key(pattern: &SubjectPattern) -> String {
    pattern.as_str().replace('>', "#")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_becomes_a_binding_key_with_a_different_tail_wildcard() {
        for (pattern, expected) in [("a.*.>", "a.*.#"), (">", "#"), ("*", "*"), ("a.b_-", "a.b_-")]
        {
            assert_eq!(key(&pattern.parse().unwrap()), expected);
        }
    }
}
