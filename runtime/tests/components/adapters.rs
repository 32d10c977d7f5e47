//! Components that were built for other systems, and their adapters.

#[cfg(feature = "wasi-0-3")]
mod concurrent;
mod databases;
mod files;
mod interfaces;
mod postgres;
mod redis;
mod rowids;
mod unserved;
mod wasmcloud;

use std::sync::Arc;

use wattle_contracts::id::Digest;
use wattle_runtime::{Actor, Adapter, Component, Engine, IncomingMessage, Val};

use crate::common::{Node, actor, component, context, contract, engine, guest_bytes};

/// A component with the adapters that a node gives it.
fn adapted(engine: &Engine, bytes: &[u8]) -> Component {
    let adapters = Adapter::needed_by(bytes, &[]);
    Component::load_adapted(engine, &Digest::of(bytes), bytes, &adapters)
        .unwrap_or_else(|error| panic!("{error}"))
}

/// Builds a component from `heap.wat` followed by `text`.
fn with_heap(text: &str) -> Component {
    let text = [include_str!("adapters/heap.wat"), text, ")"].concat();
    adapted(&engine(), &wat::parse_str(text).unwrap())
}

/// Calls a function of such a component. Arguments and result are WAVE.
async fn call(probe: &Actor, function: &str, arguments: &str) -> String {
    let contract = contract("test:spin/probe");
    let result = probe.call_wave(context(), Some(&contract), function, arguments).await;
    result.unwrap_or_else(|error| panic!("{function}({arguments}): {error}"))
}

/// A live message.
fn message(subject: &str, body: &str) -> IncomingMessage {
    IncomingMessage {
        subject: subject.into(),
        body: body.into(),
        id: None,
        site: None,
        app: None,
        inbox: None,
        reply: None,
    }
}

/// The imports that a component calls. Interfaces without functions only name types.
fn imports(component: &Component) -> Vec<String> {
    let called = component.imports().iter().filter(|import| !import.functions.is_empty());
    called.map(|import| import.contract.to_string()).collect()
}

/// The guest `adapted`, in a node with 2,500 keys.
fn probe() -> (Arc<Node>, Arc<Actor>) {
    let (engine, node) = (engine(), Node::new());
    let keys = (0..2500).map(|number| (format!("k{number:04}"), b"value".to_vec()));
    node.store.values.lock().unwrap().extend(keys);
    let probe = actor(&adapted(&engine, &guest_bytes("adapted")), "shop/probe", &node);
    (node, probe)
}

async fn ask(probe: &Actor, function: &str, arguments: &[&str]) -> Val {
    let contract = contract("example:adapted/probe@0.1.0");
    let arguments: Vec<Val> = arguments.iter().map(|text| Val::String((*text).into())).collect();
    let results = probe.call_values(context(), &contract, function, &arguments).await;
    results.unwrap_or_else(|error| panic!("{function}: {error}")).remove(0)
}

fn lines(value: Val) -> Vec<String> {
    let Val::List(lines) = value else { panic!("{value:?}") };
    let text = |line| match line {
        Val::String(line) => line,
        other => panic!("{other:?}"),
    };
    lines.into_iter().map(text).collect()
}

#[tokio::test]
async fn a_store_of_spin_is_a_bucket() {
    let (node, probe) = probe();
    let said = lines(ask(&probe, "spin-store", &["default"]).await);
    let expected = [
        r#"get-keys: Ok((2500, Some("k0000"), Some("k2499")))"#,
        "get: Ok(None)",
        "set: Ok(())",
        "exists: Ok(true)",
        r#"get: Ok(Some("one"))"#,
        "delete: Ok(())",
        "exists: Ok(false)",
    ];
    assert_eq!(said, expected);
    assert_eq!(node.store.values.lock().unwrap().len(), 2500);
    assert_eq!(lines(ask(&probe, "spin-store", &["secret"]).await), ["open: Error::AccessDenied"]);
}

#[tokio::test]
async fn redis_of_spin_is_a_bucket_and_its_channels_are_subjects() {
    let (node, probe) = probe();
    let said = lines(ask(&probe, "spin-redis", &[]).await);
    let expected = [
        "set: Ok(())",
        r#"get: Ok(Some("one"))"#,
        "incr: (Ok(1), Ok(2))",
        "del: Ok(2)",
        "get: Ok(None)",
        "publish: Ok(())",
        "smembers: Ok([])",
    ];
    assert_eq!(said, expected);
    assert_eq!(*node.published.lock().unwrap(), [("orders.new".into(), b"7".to_vec())]);
}

#[tokio::test]
async fn a_topic_of_spin_is_a_subject_and_at_least_once_is_durable() {
    let (node, probe) = probe();
    let said = lines(ask(&probe, "spin-mqtt", &["hall/1/heat"]).await);
    // This node keeps no durable messages.
    assert_eq!(
        said,
        ["publish: Ok(())", r#"publish: Err(Error::Other("the message was not assigned an id"))"#]
    );
    assert_eq!(node.published.lock().unwrap()[0], ("hall.1.heat".into(), b"21".to_vec()));
}

#[tokio::test]
async fn a_variable_of_spin_is_a_configuration_value_or_a_secret() {
    let (_, probe) = probe();
    let get = async |name| match ask(&probe, "spin-variable", &[name]).await {
        Val::Result(Ok(Some(value)) | Err(Some(value))) => match *value {
            Val::String(text) => text,
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    };
    assert_eq!(get("greeting").await, "hello");
    assert_eq!(get("token").await, "sésame");
    assert_eq!(get("none").await, r#"Error::Undefined("none")"#);
    assert_eq!(get("sealed").await, r#"Error::Provider("this node can't open it")"#);
    let noise = get("noise").await;
    assert!(noise.contains("Error::Other") && noise.contains("is not UTF-8 text"), "{noise}");
}

#[tokio::test]
async fn the_second_key_value_draft_is_served_with_compare_and_swap() {
    let (_, probe) = probe();
    let said = lines(ask(&probe, "draft-store", &["default"]).await);
    let expected = [
        "list-keys: Ok((2500, 3))",
        r#"wrong cursor: Err(Error::Other("the cursor is not one that this store returned"))"#,
        "set: Ok(())",
        r#"get: Ok(Some("one"))"#,
        "exists: Ok(true)",
        "delete: Ok(())",
        "set-many: Ok(())",
        r#"get-many: Ok([("b", Some("two")), ("none", None), ("c", Some("three"))])"#,
        "delete-many: Ok(())",
        "increment: Ok(2)",
        "increment: Ok(42)",
        "count down: Ok(-8)",
        "first swap: Ok(())",
        r#"stale swap: Err(Ok(Some("first")))"#,
        "retried swap: Ok(())",
        r#"get: Ok(Some("retried"))"#,
    ];
    assert_eq!(said, expected);
}

#[tokio::test]
async fn a_component_goes_on_after_an_instance_has_ended_with_an_open_swap() {
    let (_, probe) = probe();
    for _ in 0..3 {
        let said = lines(ask(&probe, "draft-store", &["default"]).await);
        assert_eq!(said.last().unwrap(), r#"get: Ok(Some("retried"))"#);
    }
}

#[tokio::test]
async fn configuration_has_its_older_name_too() {
    let (_, probe) = probe();
    let Val::Result(Ok(Some(found))) = ask(&probe, "old-config", &["greeting"]).await else {
        panic!("no configuration")
    };
    let hello = Val::Option(Some(Box::new(Val::String("hello".into()))));
    assert_eq!(*found, Val::Tuple(vec![hello, Val::U32(1)]));
}

#[test]
fn a_component_imports_what_its_adapters_do_and_no_more() {
    let engine = engine();
    let all = imports(&adapted(&engine, &guest_bytes("adapted")));
    assert!(all.iter().all(|name| name.starts_with("wasi:") || name.starts_with("wattle:")));
    assert!(all.iter().any(|name| name == "wasi:keyvalue/atomics@0.2.0-draft2"), "{all:?}");
    // Without `atomics` and expiry, the second draft is adapted to the first, which earlier releases serve.
    let all = imports(&adapted(
        &engine,
        &wat::parse_str(r#"(component (import "wasi:keyvalue/store@0.2.0-draft2" (instance (export "open" (func)))))"#)
            .unwrap(),
    ));
    assert_eq!(all, ["wasi:keyvalue/store@0.2.0-draft"]);
    // A component that only reads variables needs no link to a store.
    let reader = wat::parse_str(
        r#"(component (import "fermyon:spin/variables@2.0.0" (instance
            (type $cases (variant (case "invalid-name" string) (case "undefined" string)
                (case "provider" string) (case "other" string)))
            (export "error" (type $error (eq $cases)))
            (export "get" (func (param "name" string) (result (result string (error $error))))))))"#,
    )
    .unwrap();
    let all = imports(&adapted(&engine, &reader));
    assert_eq!(all, ["wasi:config/store@0.2.0-rc.1", "wattle:secrets/store@0.1.0"]);
    let embedder = wat::parse_str(
        r#"(component (import "fermyon:spin/llm@2.0.0" (instance
            (type $cases (variant (case "model-not-supported") (case "runtime-error" string)
                (case "invalid-input" string)))
            (export "error" (type $error (eq $cases)))
            (type $counts (record (field "prompt-token-count" u32)))
            (export "embeddings-usage" (type $usage (eq $counts)))
            (type $fields (record (field "embeddings" (list (list f32))) (field "usage" $usage)))
            (export "embeddings-result" (type $found (eq $fields)))
            (export "generate-embeddings" (func (param "model" string) (param "text" (list string))
                (result (result $found (error $error))))))))"#,
    )
    .unwrap();
    assert_eq!(imports(&adapted(&engine, &embedder)), ["wattle:inference/models@0.1.0"]);
}

#[test]
fn a_mismatched_adapter_is_refused_with_the_cause() {
    let engine = engine();
    let importing = |ty: &str| {
        let text = format!(r#"(component (import "a:b/c@1.0.0" (instance (export "f" {ty}))))"#);
        wat::parse_str(text).unwrap()
    };
    let adapter = |name: &str| {
        let text = format!(
            r#"(component
                (core module $m (func (export "f")))
                (core instance $i (instantiate $m))
                (func $f (canon lift (core func $i "f")))
                (instance $e (export "f" (func $f)))
                (export "{name}" (instance $e)))"#
        );
        let file = wat::parse_str(text).unwrap();
        Adapter { digest: Digest::of(&file), file: file.into() }
    };
    let load = |component: &[u8], adapter: Adapter| {
        let loaded =
            Component::load_adapted(&engine, &Digest::of(component), component, &[adapter]);
        loaded.map(|component| imports(&component)).map_err(|error| error.to_string())
    };
    let fits = importing("(func)");
    assert_eq!(load(&fits, adapter("a:b/c@1.0.0")), Ok(Vec::new()));
    // The same component with another adapter compiles to different code.
    assert_eq!(imports(&component(&engine, &fits)), ["a:b/c@1.0.0"]);
    let error = load(&importing("(func (param \"x\" u8))"), adapter("a:b/c@1.0.0")).unwrap_err();
    assert!(error.contains("`a:b/c@1.0.0` does not fit"), "{error}");
    let error = load(&fits, adapter("d:e/f")).unwrap_err();
    assert!(error.contains("d:e/f is unused"), "{error}");
}

#[cfg(not(feature = "wasi-0-3"))]
#[test]
fn a_component_for_wasi_0_3_is_refused_with_a_remedy() {
    let engine = engine();
    let plain = r#"(component (import "wasi:clocks/types@0.3.0" (instance)))"#;
    let asynchronous = r#"(component (import "wasi:http/types@0.3.0" (instance
        (export "body" (func (result (stream u8)))))))"#;
    for text in [plain, asynchronous] {
        let bytes = wat::parse_str(text).unwrap();
        let error =
            Component::load(&engine, &Digest::of(&bytes), &bytes).err().unwrap().to_string();
        assert!(error.contains("@0.3.0`") && error.contains("build it for"), "{error}");
    }
}
