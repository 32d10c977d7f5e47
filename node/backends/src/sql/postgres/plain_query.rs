//! Recognizes plain queries, whose text shows that they change neither data nor the session.
//!
//! Such a query needs no transaction around it and no reset after it. The text is not parsed: quoted text is treated
//! like any other. A doubtful statement does not count as plain, which only costs time.

/// The words that may precede a `(`: keywords, and built-in functions without side effects.
const HARMLESS: &[&str] = &[
    "abs",
    "all",
    "and",
    "any",
    "array",
    "as",
    "avg",
    "between",
    "by",
    "cast",
    "ceil",
    "coalesce",
    "concat",
    "count",
    "date_trunc",
    "distinct",
    "else",
    "except",
    "exists",
    "extract",
    "filter",
    "floor",
    "from",
    "greatest",
    "having",
    "in",
    "intersect",
    "join",
    "least",
    "length",
    "like",
    "lower",
    "max",
    "min",
    "not",
    "now",
    "nullif",
    "on",
    "or",
    "over",
    "round",
    "row_number",
    "select",
    "substring",
    "sum",
    "then",
    "trim",
    "union",
    "upper",
    "using",
    "when",
    "where",
];

/// Whether `text` is a `SELECT` that creates no table and calls only harmless functions.
pub(super) fn is_plain_query(text: &str) -> bool {
    let mut words = text.split(|c| !is_in_word(c)).filter(|word| !word.is_empty());
    let mut before_brackets = text.rsplit('(').skip(1);
    // A comment could separate a function's name from its parenthesis.
    !text.contains("--")
        && !text.contains("/*")
        && words.next().is_some_and(|first| first.eq_ignore_ascii_case("select"))
        && words.all(|word| !word.eq_ignore_ascii_case("into"))
        && before_brackets.all(ends_harmlessly)
}

fn ends_harmlessly(before_bracket: &str) -> bool {
    let text = before_bracket.trim_end();
    let (rest, word) = text.split_at(text.trim_end_matches(is_in_word).len());
    match word {
        // A quote may end a quoted function name, or the `UESCAPE` clause of one.
        "" => !rest.ends_with(['"', '\'']),
        // With a schema, it may be a user-defined function.
        _ => {
            !rest.trim_end().ends_with('.')
                && HARMLESS.iter().any(|harmless| word.eq_ignore_ascii_case(harmless))
        }
    }
}

fn is_in_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '$') || !c.is_ascii()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_queries_are_plain() {
        for text in [
            "SELECT value FROM bench WHERE id = $1",
            " select count(*), max (price) from goods where id in (1, 2) and (a + (b * 2)) > 3;",
            "SELECT \"näme\" FROM a JOIN b USING (id) WHERE NOT EXISTS (SELECT 1 FROM c)",
            "SELECT into_cart FROM goods",
        ] {
            assert!(is_plain_query(text), "{text}");
        }
    }

    #[test]
    fn statements_that_may_write_are_not_plain() {
        for text in [
            "",
            "INSERT INTO goods VALUES (1) RETURNING id",
            "WITH gone AS (DELETE FROM goods RETURNING id) SELECT * FROM gone",
            "SET search_path = other",
            "SELECT * INTO TEMP copy FROM goods",
            "SELECT nextval('ids')",
            "SELECT count(pg_advisory_lock (1))",
            "SELECT set_config\n('search_path', 'other', false)",
            "SELECT \"set_config\"('search_path', 'other', false)",
            "SELECT U&\"set_config\" UESCAPE '!' ('search_path', 'other', false)",
            "SELECT set_config/* */('search_path', 'other', false)",
            "SELECT set_config -- and\n('search_path', 'other', false)",
            "SELECT shop . count(1)",
            "SELECT écount(1)",
        ] {
            assert!(!is_plain_query(text), "{text}");
        }
    }
}
