//! Imports that are not supported, or have no link.

use std::sync::Arc;

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_runtime::Actor;

use super::with_heap;
use crate::common::{Node, actor, context};

const RESOURCE: &str = r#"(export "handle" (type (sub resource)))"#;
const FALLIBLE: &str = "(result u32 (error string))";

/// A component that returns the `result` of the imported function `f`.
fn forwarding(interface: &str, other_items: &str, result: &str, node: &Arc<Node>) -> Arc<Actor> {
    let options = r#"(memory (core memory $heap "memory")) (realloc (core func $heap "realloc"))"#;
    let text = format!(
        r#"(import "{interface}" (instance $i {other_items} (export "f" (func (result {result})))))
        (core func $f (canon lower (func $i "f") {options}))
        (core module $m
            (import "" "f" (func $f (param i32)))
            (func (export "f") (result i32) (call $f (i32.const 16)) (i32.const 16)))
        (core instance $m (instantiate $m (with "" (instance (export "f" (func $f))))))
        (func (export "f") (result {result}) (canon lift (core func $m "f") {options}))"#
    );
    actor(&with_heap(&text), "t/a", node)
}

async fn call(actor: &Actor) -> Result<String, CallError> {
    actor.call_wave(context(), None, "f", "").await
}

#[tokio::test]
async fn an_unsupported_function_returns_an_error_or_else_traps_with_its_name() {
    for (interface, items, hint) in [
        ("a:blobs/blobs", RESOURCE, "it is a resource"),
        ("wasi:sockets/udp@0.2.0-rc-2023-10-18", RESOURCE, "use version 0.2."),
        ("wasi:keyvalue/store@0.2.0-draft3", "", "use version 0.2.0-draft or 0.2.0-draft2"),
        ("fermyon:spin/mysql@2.0.0", RESOURCE, "use `fermyon:spin/postgres`"),
    ] {
        let node = Node::new();
        let fallible = forwarding(interface, items, FALLIBLE, &node);
        assert_eq!(fallible.unsupported_imports()[0].contract.to_string(), interface);
        assert!(fallible.needs_release_0_3());
        let returned = call(&fallible).await.unwrap();
        assert!(returned.starts_with("err("), "{returned}");
        let logged = node.logged().remove(0).2;
        let trap = call(&forwarding(interface, items, "string", &node)).await.unwrap_err();
        assert_eq!(trap.kind, ErrorKind::Trapped);
        for text in [returned, logged, trap.message] {
            assert!(
                text.contains(&format!("`f` of `{interface}`")) && text.contains(hint),
                "{text}"
            );
        }
    }
}

#[tokio::test]
async fn a_missing_link_is_an_error_value_only_in_the_interface_of_a_platform() {
    let node = Node::new();
    // The second signature is statically known.
    for result in [FALLIBLE, "(result (list u8) (error string))"] {
        let returned = call(&forwarding("wasi:otel/metrics", "", result, &node)).await;
        assert_eq!(returned.unwrap(), r#"err("t/a has no link for wasi:otel/metrics")"#);
        let error = call(&forwarding("shop:bill/bill", "", result, &node)).await.unwrap_err();
        assert!(error.message.contains("no link for shop:bill/bill"), "{error}");
    }
}
