//! Components for WASI 0.3, which run on an engine of their own.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use tokio::sync::mpsc;
use wattle_contracts::call::ErrorKind;
use wattle_contracts::id::Digest;
use wattle_runtime::{
    Actor, CacheConfig, CompilerProcess, Component, Engine, EngineConfig, HttpBody, Limits,
    serve_compiler,
};

use crate::common::{
    Link, Loopback, Node, actor, actor_with, component, context, contract, engine, eventually,
    guest_bytes, within,
};

fn logs(node: &Node) -> Vec<String> {
    node.logged().into_iter().map(|(_, _, line)| line).collect()
}

/// Compiled as on a node, by a process whose response is prepared here, and loaded from the cache
/// the next time.
#[tokio::test]
async fn a_component_for_wasi_0_3_compiles_for_its_engine_and_uses_outgoing_http_and_stores() {
    let directory = tempfile::tempdir().unwrap();
    let (code, bytes) = (directory.path().join("code"), guest_bytes("forwarder"));
    let mut answer = Vec::new();
    let asked = [&(64u64 << 20).to_le_bytes()[..], &[0], &bytes].concat();
    serve_compiler(&mut asked.as_slice(), &mut answer).unwrap();
    std::fs::write(&code, answer).unwrap();

    let node = Node::new();
    *node.upstream.lock().unwrap() = Some(Ok("fine"));
    for visit in 1..=2 {
        let compiler = CompilerProcess {
            program: "/bin/sh".into(),
            args: vec!["-c".into(), "cat \"$0\"".into(), code.clone().into()],
            memory: None,
            time: Duration::from_secs(60),
        };
        let cache = CacheConfig {
            directory: directory.path().join("cache"),
            limit: CacheConfig::LIMIT,
            secret: [1; 32],
        };
        let (cache, compiler) = (Some(cache), Some(compiler));
        let config = EngineConfig { instances: 4, cache, compiler, ..EngineConfig::default() };
        let engine = Engine::new(config).unwrap();
        let component = Component::load(&engine, &Digest::of(&bytes), &bytes).unwrap();
        let forwarder = actor(&component, "shop/forwarder", &node);
        let request = Request::get("http://shop.example/up.example/x").body(HttpBody::empty());
        let response = forwarder.http(context(), request.unwrap()).await.unwrap();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, format!("hello {visit}\nfine"));
        // It keeps running after its response, until it learns that the response was delivered.
        eventually(Duration::from_secs(10), || engine.live_instances() == Some(0)).await;
        assert_eq!(logs(&node), vec!["sent: Ok(())"; visit]);
        // The next engine has no working compiler.
        let _ = std::fs::remove_file(&code);
    }
}

#[tokio::test]
async fn bodies_stream_both_ways_until_the_client_has_gone() {
    let (engine, node) = (engine(), Node::new());
    let component = component(&engine, &guest_bytes("forwarder"));
    let forwarder = actor(&component, "shop/forwarder", &node);
    let (send, receive) = mpsc::channel::<Bytes>(1);
    let stream = futures::stream::unfold(receive, |mut receive| async move {
        let chunk = receive.recv().await?;
        Some((Ok::<_, Infallible>(Frame::data(chunk)), receive))
    });
    let body = HttpBody::new(StreamBody::new(stream));
    let request = Request::post("http://shop.example/").body(body).unwrap();
    let mut body = forwarder.http(context(), request).await.unwrap().into_body();
    for piece in ["one", "two", "three"] {
        send.send(Bytes::from_static(piece.as_bytes())).await.unwrap();
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), piece);
    }
    assert_eq!(engine.live_instances(), Some(1));
    drop(body);
    // It notices on its next write.
    send.send(Bytes::from_static(b"four")).await.unwrap();
    eventually(Duration::from_secs(5), || engine.live_instances() == Some(0)).await;
    assert_eq!(logs(&node), ["sent: Err(ErrorCode::ConnectionTerminated)"]);
}

/// Calls `next` of `test:async/next`, and returns one more.
const CALLER: &str = r#"(component
    (import "test:async/next@0.1.0" (instance $next
        (type $next (func async (result u32)))
        (export "next" (func (type $next)))))
    (core func $next (canon lower (func $next "next")))
    (core module $m
        (import "" "next" (func $next (result i32)))
        (func (export "next") (result i32) (i32.add (call $next) (i32.const 1))))
    (core instance $i (instantiate $m (with "" (instance (export "next" (func $next))))))
    (type $f (func async (result u32)))
    (func $f (type $f) (canon lift (core func $i "next")))
    (instance $e (export "next" (func $f)))
    (export "test:async/next@0.1.0" (instance $e)))"#;

/// The draft's names for what 0.3.0 has, and a function that never returns.
const DRAFT: &str = r#"(component
    (import "wasi:random/random@0.3.0-rc-2026-03-15" (instance $random
        (export "get-random-u64" (func (result u64)))))
    (core func $random (canon lower (func $random "get-random-u64")))
    (core module $m
        (import "" "random" (func $random (result i64)))
        (func (export "next") (result i32) (drop (call $random)) (i32.const 7))
        (func (export "spin") (loop (br 0))))
    (core instance $i (instantiate $m (with "" (instance (export "random" (func $random))))))
    (func $next (result u32) (canon lift (core func $i "next")))
    (func $spin (canon lift (core func $i "spin")))
    (instance $e (export "next" (func $next)) (export "spin" (func $spin)))
    (export "test:async/next@0.1.0" (instance $e)))"#;

#[tokio::test]
async fn components_call_each_other_with_async_functions_within_their_limits() {
    let (engine, node) = (engine(), Node::new());
    let load = |text: &str| component(&engine, &::wat::parse_str(text).unwrap());
    let draft = load(DRAFT);
    let names: Vec<String> = draft.imports().iter().map(|i| i.contract.to_string()).collect();
    assert_eq!(names, ["wasi:random/random@0.3.0"]);
    let next = contract("test:async/next@0.1.0");
    let ask = async |actor: &Actor| actor.call_wave(context(), Some(&next), "next", "").await;

    let draft = actor(&draft, "t/draft", &node);
    assert_eq!(ask(&draft).await.unwrap(), "7");
    // Each caller and its callee have an instance on the same engine.
    let inner = Node::new();
    inner.link("test:async/next@0.1.0", Link::Local(Arc::clone(&draft)));
    let caller = load(CALLER);
    let middle = actor(&caller, "t/middle", &inner);
    for link in [Link::Local(Arc::clone(&middle)), Link::Remote(Arc::new(Loopback(middle)))] {
        node.link("test:async/next@0.1.0", link);
        let outer = actor(&caller, "t/outer", &node);
        assert_eq!(ask(&outer).await.unwrap(), "9");
    }
    let few = Limits { outstanding: 0, ..Limits::default() };
    let crowded = ask(&actor_with(&caller, "t/few", &node, few).unwrap()).await.unwrap_err();
    assert!(crowded.message.contains("limit of 0 concurrent calls"), "{crowded}");

    let rehearsal = EngineConfig { deterministic: true, ..EngineConfig::default() };
    let bytes = ::wat::parse_str(CALLER).unwrap();
    let rehearsed = Component::load(&Engine::new(rehearsal).unwrap(), &Digest::of(&bytes), &bytes);
    assert!(rehearsed.err().unwrap().to_string().contains("`--wasm`"));

    let time = within(Duration::from_millis(200));
    let late = draft.call_wave(time, Some(&next), "spin", "").await.unwrap_err();
    assert_eq!(late.kind, ErrorKind::Deadline, "{late}");
    assert_eq!(engine.live_instances(), Some(0));
}

#[test]
fn a_component_may_import_both_the_draft_and_the_release() {
    let imports = ["0.3.0-rc-2026-03-15", "0.3.0"].map(|version| {
        format!(r#"(import "wasi:random/random@{version}" (instance (export "get-random-u64" (func (result u64)))))"#)
    });
    let both = component(&engine(), &crate::common::wat::importing(&imports.concat()));
    assert_eq!(actor(&both, "t/both", &Node::new()).unsupported_imports(), []);
}

/// Imports a plain and an `async` method of a descriptor, and counts the preopened folders.
const FOLDERS: &str = r#"(component
    (import "wasi:filesystem/types@0.3.0" (instance $types
        (export "descriptor" (type $d (sub resource)))
        (type $codes (variant
            (case "access") (case "already") (case "bad-descriptor") (case "busy")
            (case "deadlock") (case "quota") (case "exist") (case "file-too-large")
            (case "illegal-byte-sequence") (case "in-progress") (case "interrupted")
            (case "invalid") (case "io") (case "is-directory") (case "loop")
            (case "too-many-links") (case "message-size") (case "name-too-long")
            (case "no-device") (case "no-entry") (case "no-lock") (case "insufficient-memory")
            (case "insufficient-space") (case "not-directory") (case "not-empty")
            (case "not-recoverable") (case "unsupported") (case "no-tty") (case "no-such-device")
            (case "overflow") (case "not-permitted") (case "pipe") (case "read-only")
            (case "invalid-seek") (case "text-file-busy") (case "cross-device")
            (case "other" (option string))))
        (export "error-code" (type $code (eq $codes)))
        (export "[method]descriptor.append-via-stream" (func
            (param "self" (borrow $d)) (param "data" (stream u8))
            (result (future (result (error $code))))))
        (type $sync (func async (param "self" (borrow $d)) (result (result (error $code)))))
        (export "[method]descriptor.sync" (func (type $sync)))))
    (alias export $types "descriptor" (type $descriptor))
    (import "wasi:filesystem/preopens@0.3.0" (instance $preopens
        (export "descriptor" (type $d (eq $descriptor)))
        (export "get-directories" (func (result (list (tuple (own $d) string)))))))
    (core module $heap
        (memory (export "memory") 1)
        (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 64)))
    (core instance $h (instantiate $heap))
    (core func $get (canon lower (func $preopens "get-directories")
        (memory (core memory $h "memory")) (realloc (core func $h "realloc"))))
    (core module $m
        (import "" "memory" (memory 1))
        (import "" "get" (func $get (param i32)))
        (data (i32.const 4) "\ff")
        (func (export "count") (result i32) (call $get (i32.const 0)) (i32.load (i32.const 4))))
    (core instance $i (instantiate $m (with "" (instance
        (export "memory" (memory $h "memory")) (export "get" (func $get))))))
    (func $count (result u32) (canon lift (core func $i "count")))
    (instance $e (export "count" (func $count)))
    (export "test:files/folders@0.1.0" (instance $e)))"#;

#[tokio::test]
async fn a_component_that_imports_the_files_of_wasi_0_3_runs_and_has_no_folder() {
    let (engine, node) = (engine(), Node::new());
    let folders = contract("test:files/folders@0.1.0");
    for version in ["@0.3.0", "@0.3.0-rc-2026-03-15"] {
        let bytes = ::wat::parse_str(FOLDERS.replace("@0.3.0", version)).unwrap();
        let reader = actor(&component(&engine, &bytes), "t/reader", &node);
        assert_eq!(reader.unsupported_imports(), []);
        assert_eq!(reader.call_wave(context(), Some(&folders), "count", "").await.unwrap(), "0");
    }
}
