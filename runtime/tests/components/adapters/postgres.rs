//! PostgreSQL through versions 3 and 4 of `spin:postgres`.

use std::sync::Arc;

use wattle_runtime::Actor;

use super::{call, with_heap};
use crate::common::{Node, actor};

const VERSION_3: &str = include_str!("spin-postgres-3.wat");
const VERSION_4: &str = include_str!("spin-postgres-4.wat");

/// A column type, a parameter, and the returned value if it differs.
type Case = (&'static str, &'static str, Option<&'static str>);

const IN_BOTH: &[Case] = &[
    ("bool", "boolean(true)", None),
    ("int2", "int8(-8)", Some("int16(-8)")),
    ("int2", "int16(-16)", None),
    ("int4", "int32(-32)", None),
    ("int4", "int64(-9223372036854775808)", None),
    ("float4", "floating32(19.2)", None),
    ("float8", "floating64(0.1)", None),
    ("varchar", r#"str("é")"#, None),
    ("bytea", "binary([0, 255])", None),
    ("date", "db-null", None),
    ("date", "date((2024, 2, 29))", None),
    ("date", r#"str("-0043-03-15")"#, Some("date((-43, 3, 15))")),
    ("date", r#"str("2024-02-29 or so")"#, None),
    ("text", "date((-43, 3, 15))", Some(r#"str("0044-03-15 BC")"#)),
    ("time", "time((1, 2, 3, 4005999))", Some("time((1, 2, 3, 4005000))")),
    ("time", r#"str("23:59:59.5")"#, Some("time((23, 59, 59, 500000000))")),
    ("timestamp", "datetime((1999, 12, 31, 23, 59, 58, 1000))", None),
    ("timestamptz", "timestamp(-1)", Some("datetime((1969, 12, 31, 23, 59, 59, 0))")),
    ("text", "timestamp(951868799)", Some(r#"str("2000-02-29T23:59:59Z")"#)),
    ("text", "timestamp(4107542400)", Some(r#"str("2100-03-01T00:00:00Z")"#)),
];

fn probe(text: &str) -> Arc<Actor> {
    actor(&with_heap(text), "shop/probe", &Node::new())
}

/// Queries all cases in one row, and returns the result.
async fn check(probe: &Actor, cases: &[Case]) -> String {
    let types: Vec<_> = cases.iter().map(|case| case.0).collect();
    let given: Vec<_> = cases.iter().map(|case| case.1).collect();
    let expected: Vec<_> = cases.iter().map(|case| case.2.unwrap_or(case.1)).collect();
    let arguments = format!("{:?}, [{}]", types.join(" "), given.join(", "));
    let answer = call(probe, "query", &arguments).await;
    let rows = answer.split_once("rows: ").map_or(&*answer, |(_, rows)| rows);
    assert_eq!(rows, format!("[[{}]]}})", expected.join(", ")));
    answer
}

#[tokio::test]
async fn numbers_and_dates_have_the_types_of_their_columns() {
    for version in [VERSION_3, VERSION_4] {
        let probe = probe(version);
        let answer = check(&probe, IN_BOTH).await;
        assert!(answer.contains(r#"{name: "default.17", data-type: datetime}"#), "{answer}");
        assert_eq!(call(&probe, "execute", r#""DELETE FROM carts", []"#).await, "ok(7)");
        let error = call(&probe, "execute", r#""time", [time((0, 0, 0, 1000000000))]"#).await;
        assert!(error.starts_with("err(bad-parameter("), "{error}");
    }
}

#[tokio::test]
async fn types_that_version_3_lacks_become_text() {
    let probe = probe(VERSION_3);
    let cases = ["numeric", "uuid", "jsonb", "mood"].map(|ty| (ty, r#"str("1.50")"#, None));
    assert_eq!(check(&probe, &cases).await.matches("data-type: other").count(), 4);
    let error = call(&probe, "query", r#""broken", []"#).await;
    assert_eq!(error, r#"err(query-failed("it can\'t be read"))"#);
}

#[tokio::test]
async fn parameters_of_version_4_are_written_as_postgresql_reads_them() {
    let probe = probe(VERSION_4);
    let text = |parameter, text| ("text", parameter, Some(text));
    let cases = [
        ("mood", r#"str("glad")"#, None),
        ("uuid", r#"uuid("fedcba98-fedc-fedc-fedc-fedcba987654")"#, None),
        ("jsonb", "jsonb([123, 125])", None),
        ("numeric", r#"decimal("1.50")"#, None),
        ("int4range", "range-int32((some((-3, inclusive)), none))", None),
        (
            "int4range",
            r#"str("empty")"#,
            Some("range-int32((some((0, inclusive)), some((0, exclusive))))"),
        ),
        ("numrange", r#"range-decimal((none, some(("2.5", inclusive))))"#, None),
        ("_int8", "array-int64([none, some(5000000000)])", None),
        ("_numeric", "array-decimal([])", None),
        ("interval", "interval({micros: 5, days: 0, months: -2})", None),
        text("range-int32((some((-3, exclusive)), some((7, inclusive))))", r#"str("(-3,7]")"#),
        text("range-int64((some((5000000000, inclusive)), none))", r#"str("[5000000000,)")"#),
        text(r#"range-decimal((none, some(("2.5", inclusive))))"#, r#"str("(,\"2.5\"]")"#),
        text("array-int32([some(-1), none, some(3)])", r#"str("{-1,NULL,3}")"#),
        text("array-int64([none, some(5000000000)])", r#"str("{NULL,5000000000}")"#),
        text("array-decimal([])", r#"str("{}")"#),
        text(r#"array-str([some("a\"\\"), some("NULL")])"#, r#"str("{\"a\\\"\\\\\",\"NULL\"}")"#),
        text(
            "interval({micros: 5, days: 0, months: -2})",
            r#"str("-2 months +0 days +5 microseconds")"#,
        ),
    ];
    let answer = check(&probe, &cases).await;
    assert!(answer.contains(r#"data-type: other("mood")"#), "{answer}");
    let error = call(&probe, "query", r#""jsonb", [jsonb([255])]"#).await;
    assert_eq!(error, r#"err(bad-parameter("a value of jsonb is not UTF-8"))"#);
    let error = call(&probe, "execute", r#""broken", []"#).await;
    assert_eq!(error, r#"err(query-failed(text("it can\'t be read")))"#);
}
