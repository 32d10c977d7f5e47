//! Components for the release candidates of WASI 0.2.

use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request};
use wattle_runtime::{Actor, HttpBody, HttpOutError, HttpTimeouts};
use wit_bindgen_core::wit_parser::Resolve;
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};

use crate::common::{Node, actor, component, context, engine};

fn actor_of(wit: &str, module: &str, node: &Arc<Node>) -> Arc<Actor> {
    let mut resolve = Resolve::new();
    let package = resolve.push_str("test.wit", wit).unwrap();
    let world = resolve.select_world(&[package], None).unwrap();
    let mut module = wat::parse_str(module).unwrap();
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
    let bytes = ComponentEncoder::default().module(&module).unwrap().encode().unwrap();
    actor(&component(&engine(), &bytes), "t/old", node)
}

fn relay(upstream: Result<&'static str, HttpOutError>) -> (Arc<Actor>, Arc<Node>) {
    let node = Node::new();
    *node.upstream.lock().unwrap() = Some(upstream);
    let module = include_str!("candidates/october.wat").replace("@RC", "@0.2.0-rc-2023-10-18");
    (actor_of(include_str!("candidates/october.wit"), &module, &node), node)
}

fn request(method: Method) -> Request<HttpBody> {
    Request::builder().method(method).uri("http://here/").body(HttpBody::empty()).unwrap()
}

#[tokio::test]
async fn a_component_of_the_first_candidate_serves_and_sends_requests() {
    for (upstream, status, body) in [
        (Ok("fresh"), 201, "fresh"),
        (Err(HttpOutError::ConnectTimeout), 501, "ErrorCode::ConnectionTimeout"),
        (Err(HttpOutError::Protocol), 502, "ErrorCode::HttpProtocolError"),
        (Err(HttpOutError::Denied), 503, "ErrorCode::HttpRequestDenied"),
    ] {
        let (relay, node) = relay(upstream);
        assert_eq!(relay.unsupported_imports(), []);
        assert!(relay.component().needs_release_0_4());
        let response = relay.http(context(), request(Method::GET)).await.unwrap();
        assert_eq!(response.status(), status);
        assert_eq!(response.headers()["from"], "old");
        assert_eq!(response.into_body().whole(999).await.unwrap(), body);

        let (sent, timeouts) = node.sent.lock().unwrap().pop().unwrap();
        assert_eq!(format!("{} {}", sent.method, sent.uri), "PUT http://up.example/path");
        assert_eq!(sent.headers["from"], "old");
        let [connect, between_bytes] = [1500, 20].map(|millis| Some(Duration::from_millis(millis)));
        assert_eq!(timeouts, HttpTimeouts { connect, first_byte: None, between_bytes });
    }
}

#[tokio::test]
async fn a_function_that_the_release_has_dropped_fails_with_its_name() {
    let (relay, _) = relay(Ok("fresh"));
    let error = relay.http_whole(context(), request(Method::POST), 999).await.unwrap_err();
    let expected = "`[method]output-stream.forward` of `wasi:io/streams@0.2.0-rc-2023-10-18`";
    assert!(error.message.contains(expected), "{error}");
}

#[tokio::test]
async fn the_second_candidate_counts_timeouts_in_milliseconds() {
    // A handle can't cross versions in WIT, so the released getter is declared beside the old setter.
    let wit = "package test:options;
        world options { import wasi:http/types@0.2.0-rc-2023-11-10; export nanos: func() -> u64; }
        package wasi:http@0.2.0-rc-2023-11-10 { interface types { resource request-options {
            constructor();
            set-first-byte-timeout-ms: func(ms: option<u64>) -> result;
            first-byte-timeout: func() -> option<u64>;
        } } }";
    let module = r#"(module
        (import "TYPES" "[constructor]request-options" (func $new (result i32)))
        (import "TYPES" "[method]request-options.set-first-byte-timeout-ms" (func $set (param i32 i32 i64) (result i32)))
        (import "TYPES" "[method]request-options.first-byte-timeout" (func $get (param i32 i32)))
        (memory (export "memory") 1)
        (func (export "nanos") (result i64) (local $options i32)
            (drop (call $set (local.tee $options (call $new)) (i32.const 1) (i64.const 7)))
            (call $get (local.get $options) (i32.const 0))
            (i64.load (i32.const 8))))"#;
    let module = module.replace("TYPES", "wasi:http/types@0.2.0-rc-2023-11-10");
    let actor = actor_of(wit, &module, &Node::new());
    assert_eq!(actor.call_wave(context(), None, "nanos", "").await.unwrap(), "7000000");
}
