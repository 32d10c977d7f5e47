//! wasmCloud components: messages, secrets, named links, and PostgreSQL.

use wattle_runtime::IncomingMessage;

use super::{adapted, imports};
use crate::common::{Node, actor, context, contract, engine};

/// The handler, with its memory.
const HANDLER: &str = concat!(include_str!("heap.wat"), include_str!("wasmcloud.wat"), ")");

#[tokio::test]
async fn a_handler_of_wasmcloud_gets_messages_links_and_secrets() {
    let (engine, node) = (engine(), Node::new());
    let loaded = adapted(&engine, &wat::parse_str(HANDLER).unwrap());
    let mut called = imports(&loaded);
    called.sort();
    let expected = [
        "wasi:keyvalue/store@0.2.0-draft",
        "wattle:messaging/producer@0.1.0",
        "wattle:secrets/store@0.1.0",
    ];
    assert_eq!(called, expected);

    // It opens a store through the link that the body names, and publishes the secret named after
    // the subject.
    let handler = actor(&loaded, "shop/handler", &node);
    let long = "x".repeat(64);
    for (subject, link, expected) in [
        ("token", "default", Ok("sésame".as_bytes())),
        ("noise", "cache", Ok(&[b'a', 0xff][..])),
        ("none", "default", Err("no secret")),
        ("sealed", "default", Err("no secret")),
        ("token", "secret", Err("no store")),
        ("token", long.as_str(), Err("at most 63 characters")),
    ] {
        let body = link.as_bytes().to_vec();
        let message = IncomingMessage {
            subject: subject.into(),
            body,
            id: None,
            site: None,
            app: None,
            inbox: None,
            reply: None,
        };
        let handled = handler.handle_message(context(), message).await;
        let published = node.published.lock().unwrap().pop();
        match expected {
            Ok(secret) => {
                handled.unwrap();
                assert_eq!(published, Some((subject.into(), secret.to_vec())));
            }
            Err(part) => {
                let error = handled.unwrap_err().to_string();
                assert!(error.contains(part), "{subject}, {link}: {error}");
                assert_eq!(published, None);
            }
        }
    }
}

#[tokio::test]
async fn queries_of_wasmcloud_have_the_types_of_their_columns() {
    let (loaded, node) = (super::with_heap(include_str!("postgres.wat")), Node::new());
    assert_eq!(imports(&loaded), ["wattle:sql/database@0.1.0"]);
    let database = actor(&loaded, "shop/database", &node);
    let contract = contract("test:postgres/query");
    let ask = async |function: &str, arguments: String| {
        database.call_wave(context(), Some(&contract), function, &arguments).await.unwrap()
    };
    let moment = "{date: ymd((2026, 3, 1)), time: {hour: 12, min: 0, sec: 5, micro: 500000}}";
    let with_offset =
        |offset: &str| format!("timestamp-tz({{timestamp: {moment}, offset: {offset}}})");
    let written = with_offset("western-hemisphere-secs(5400)");
    let read = with_offset("eastern-hemisphere-secs(0)");
    // A column type, a parameter, and the returned value.
    let all = [
        ("int8", "big-int(-5)", "int8(-5)"),
        ("int4", "integer(-70000)", "int4(-70000)"),
        ("int2", "small-int(-2)", "int2(-2)"),
        ("int8", "serial(4294967295)", "int8(4294967295)"),
        ("bool", "boolean(true)", "bool(true)"),
        ("float8", "double((4503599627370496, -51, -1))", "float8((4503599627370496, -51, -1))"),
        ("float4", "real((8388608, -24, 1))", "float4((4503599627370496, -53, 1))"),
        ("numeric", "decimal(\"12.50\")", "numeric(\"12.50\")"),
        ("text", "char((2, [104, 105]))", "text(\"hi\")"),
        ("varchar", "varchar((some(9), [104, 105]))", "varchar((none, [104, 105]))"),
        ("uuid", "uuid(\"1-2\")", "uuid(\"1-2\")"),
        ("jsonb", "jsonb(\"[]\")", "json(\"[]\")"),
        ("bytea", "bytea([0, 255])", "bytea([0, 255])"),
        ("date", "date(ymd((2026, 3, 1)))", "date(ymd((2026, 3, 1)))"),
        ("date", "date(negative-infinity)", "text(\"-infinity\")"),
        ("timestamptz", written.as_str(), "text(\"2026-03-01T12:00:05.500000-01:30:00\")"),
        ("timestamptz", "text(\"2026-03-01T12:00:05.5Z\")", read.as_str()),
        ("text", "null", "null"),
    ];
    let types = all.map(|(ty, ..)| ty).join(" ");
    let parameters = all.map(|(_, parameter, _)| parameter).join(", ");
    let found = ask("query", format!("\"{types}\", [{parameters}]")).await;
    let values = all.iter().enumerate().map(|(place, (.., value))| {
        format!("{{column-name: \"default.{place}\", value: {value}}}")
    });
    assert_eq!(found, format!("ok([[{}]])", values.collect::<Vec<_>>().join(", ")));

    for (statement, parameters, expected) in [
        ("broken", "", "err(invalid-query("),
        ("int8", "point(((1, 0, 1), (1, 0, 1)))", "err(invalid-params(\"a parameter is of a kind"),
    ] {
        let found = ask("query", format!("\"{statement}\", [{parameters}]")).await;
        assert!(found.starts_with(expected), "{statement}: {found}");
    }
    // Statements are split at semicolons outside quotes and comments. A comment alone is not a statement.
    for (text, expected) in [
        ("CREATE TABLE a (b text); -- done;", None),
        ("", None),
        ("a; 'b;' /* ; /* ; */ */ refused; c", Some("'b;' /* ; /* ; */ */ refused")),
        ("a;$b$;$ ;$b$ refused; c", Some("$b$;$ ;$b$ refused")),
        ("a; -- ';\nrefused -- b;", Some("refused")),
    ] {
        let found = ask("query-batch", format!("{text:?}")).await;
        // An apostrophe is written with a backslash.
        let expected = expected.map(|text| format!("err(unexpected({text:?}))"));
        assert_eq!(found.replace("\\'", "'"), expected.unwrap_or_else(|| "ok".into()), "{text}");
    }
}
