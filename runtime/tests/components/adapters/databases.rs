//! Spin's database interfaces, on top of the databases that nodes serve.

use wattle_runtime::Val;

use super::{ask, lines, probe};
use crate::common::{context, contract};

/// The lines in a result, or its error.
fn outcome(value: Val) -> Result<Vec<String>, String> {
    match value {
        Val::Result(Ok(Some(found))) => Ok(lines(*found)),
        Val::Result(Err(Some(error))) => match *error {
            Val::String(error) => Err(error),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_spin_database_maps_to_a_node_database() {
    let (_, probe) = probe();
    let statement = "INTEGER REAL TEXT BLOB BOOLEAN";
    let found = outcome(ask(&probe, "spin-sqlite", &["default", statement]).await).unwrap();
    let columns = ["default.0", "default.1", "default.2", "default.3", "default.4"];
    assert_eq!(found[..5], columns);
    let values = [
        "Value::Integer(-1)",
        "Value::Real(0.5)",
        r#"Value::Text("é")"#,
        "Value::Blob([0, 255])",
        "Value::Null",
    ];
    assert_eq!(found[5..], values);
    // A boolean is a number to Spin.
    let found = outcome(ask(&probe, "spin-sqlite", &["default", "BOOLEAN"]).await).unwrap();
    assert_eq!(found, ["default.0", "Value::Integer(1)"]);
    for (database, statement, expected) in [
        ("secret", "x", "Error::AccessDenied"),
        ("default", "broken", r#"Error::Io("it can't be read")"#),
    ] {
        let error = outcome(ask(&probe, "spin-sqlite", &[database, statement]).await).unwrap_err();
        assert_eq!(error, expected);
    }
}

#[tokio::test]
async fn values_of_postgresql_have_the_width_of_their_columns() {
    let (_, probe) = probe();
    let types = "bool int2 int2 int4 int8 int2 int4 int8 numeric float4 float8 text bytea uuid";
    let address = "postgres://shop:secret@db.example/carts?sslmode=require";
    let found = outcome(ask(&probe, "spin-postgres", &[address, types]).await).unwrap();
    let kinds = "Boolean Int16 Int16 Int32 Int64 Int16 Int32 Int64 Other Floating32 Floating64 Str \
                 Binary Other";
    let columns = kinds.split_whitespace().enumerate();
    let columns = columns.map(|(place, kind)| format!("carts.{place} DbDataType::{kind}"));
    assert_eq!(found[..14], columns.collect::<Vec<_>>());
    let values = [
        "DbValue::Boolean(true)",
        "DbValue::Int16(-8)",
        "DbValue::Int16(-16)",
        "DbValue::Int32(-32)",
        "DbValue::Int64(-9223372036854775808)",
        "DbValue::Int16(255)",
        "DbValue::Int32(65535)",
        "DbValue::Int64(4294967295)",
        "DbValue::Int64(64)",
        "DbValue::Floating32(0.5)",
        "DbValue::Floating64(0.25)",
        r#"DbValue::Str("é")"#,
        "DbValue::Binary([0, 255])",
        "DbValue::DbNull",
    ];
    assert_eq!(found[14..], values);

    // Only the database name in an address is used.
    for (address, database) in [
        ("postgres://shop@db.example", "default"),
        ("postgres://shop@db.example/", "default"),
        ("postgres://shop@db.example/carts", "carts"),
        ("host=db.example user=shop dbname=carts password=x", "carts"),
        ("host=db.example user=shop", "default"),
        ("host=db.example password=a://b dbname = 'carts'", "carts"),
        ("postgres://shop:a/b@db.example/carts", "carts"),
        ("postgres://db.example?sslrootcert=/ca.pem&dbname=carts", "carts"),
        ("", "default"),
    ] {
        let found = outcome(ask(&probe, "spin-postgres", &[address, "bool"]).await).unwrap();
        assert_eq!(found[0], format!("{database}.0 DbDataType::Boolean"), "{address}");
    }
    for (address, statement, expected) in [
        (
            "postgres://db.example/secret",
            "bool",
            r#"Error::ConnectionFailed("the link does not grant `secret`")"#,
        ),
        ("postgres://db.example/carts", "broken", r#"Error::QueryFailed("it can't be read")"#),
    ] {
        let error = outcome(ask(&probe, "spin-postgres", &[address, statement]).await).unwrap_err();
        assert_eq!(error, expected);
    }
}

#[tokio::test]
async fn a_parameter_that_no_database_has_is_refused() {
    let (_, probe) = probe();
    let contract = contract("example:adapted/probe@0.1.0");
    for (too_large, expected) in [(false, Ok(7)), (true, Err("9223372036854775807"))] {
        let arguments = [Val::String("".into()), Val::Bool(too_large)];
        let results = probe.call_values(context(), &contract, "spin-change", &arguments).await;
        match (results.unwrap().remove(0), expected) {
            (Val::Result(Ok(Some(changed))), Ok(expected)) => {
                assert_eq!(*changed, Val::U64(expected));
            }
            (Val::Result(Err(Some(error))), Err(part)) => {
                let error = format!("{error:?}");
                assert!(error.contains("BadParameter") && error.contains(part), "{error}");
            }
            other => panic!("{other:?}"),
        }
    }
}
