//! Limits on a component's use of shared resources and of host memory.

use std::time::Duration;

use wattle_contracts::call::{ErrorKind, Source};
use wattle_contracts::id::Digest;
use wattle_contracts::record::LimitSpec;
use wattle_runtime::{Actor, CallContext, Component, Engine, EngineConfig, Limits};

use crate::common::{Node, actor, actor_with, component, context, engine, wat};

fn bytes(text: &str) -> Vec<u8> {
    ::wat::parse_str(text).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// A component with `instances` instances of a module that has `parts`. It exports `f`, which returns 7.
fn of(parts: &str, instances: usize) -> Vec<u8> {
    let more = "(core instance (instantiate $m))".repeat(instances - 1);
    bytes(&format!(
        r#"(component
            (core module $m {parts} (func (export "f") (result i32) (i32.const 7)))
            (core instance $i (instantiate $m))
            {more}
            (func $f (result u32) (canon lift (core func $i "f")))
            (export "f" (func $f)))"#
    ))
}

/// The same with the instances in nested components, as in a composition.
fn composed(parts: &str, instances: usize) -> Vec<u8> {
    let pairs = "(instance (instantiate $part))".repeat((instances - 1) / 2);
    let more = "(core instance (instantiate $m))".repeat((instances - 1) % 2);
    bytes(&format!(
        r#"(component
            (core module $m {parts} (func (export "f") (result i32) (i32.const 7)))
            (component $part (core instance (instantiate $m)) (core instance (instantiate $m)))
            (core instance $i (instantiate $m))
            {pairs} {more}
            (func (export "f") (result u32) (canon lift (core func $i "f"))))"#
    ))
}

async fn f(
    actor: &Actor,
    context: CallContext,
) -> Result<String, wattle_contracts::call::CallError> {
    actor.call_wave(context, None, "f", "").await
}

#[tokio::test]
async fn the_memories_of_all_parts_count_towards_one_limit() {
    let parts = component(&engine(), &composed("(memory 16)", 8));
    assert!(parts.needs_release_0_4());
    let within = |memory| {
        actor_with(&parts, "t/parts", &Node::new(), Limits { memory, ..Limits::default() }).unwrap()
    };
    assert_eq!(f(&within(8 << 20), context()).await.unwrap(), "7");
    let error = f(&within((8 << 20) - 1), context()).await.unwrap_err();
    assert!(error.message.contains("memory"), "{error}");
}

/// Refused at load time with a pool, and at call time without one.
#[tokio::test]
async fn too_many_tables_memories_or_core_instances_are_refused_and_named() {
    let engine = Engine::new(EngineConfig::default()).unwrap();
    let config = EngineConfig { deterministic: true, ..EngineConfig::default() };
    let (without_pool, node) = (Engine::new(config).unwrap(), Node::new());
    let untimed = || CallContext::untimed(Source::Operator);
    for (part, most, what) in
        [("(table 1 funcref)", 512, "table"), ("(memory 1)", 256, "memor"), ("", 1024, "instance")]
    {
        let with = |count: usize| composed(part, count);
        let most_of_it = with(most);
        assert_eq!(
            f(&actor(&component(&engine, &most_of_it), "t/t", &node), context()).await.unwrap(),
            "7"
        );
        let alone = actor(&component(&without_pool, &most_of_it), "t/t", &node);
        assert_eq!(f(&alone, untimed()).await.unwrap(), "7");

        let too_many = with(most + 1);
        let refused = Component::load(&engine, &Digest::of(&too_many), &too_many);
        let why = refused.err().unwrap().to_string();
        assert!(why.contains(what) && why.contains(&(most + 1).to_string()), "{why}");
        let alone = actor(&component(&without_pool, &too_many), "t/t", &node);
        let error = f(&alone, untimed()).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Trapped);
        let says = error.message.contains(what) && error.message.contains("limit exceeded");
        assert!(says, "{error}");
    }
    // Nothing of it is left, and others are served.
    assert_eq!(engine.live_instances(), Some(0));
    let fine = actor(&component(&engine, &of("", 1)), "t/fine", &node);
    assert_eq!(f(&fine, context()).await.unwrap(), "7");
}

#[tokio::test]
async fn tables_share_one_growth_limit() {
    let (engine, node) = (engine(), Node::new());
    let table = bytes(
        r#"(component
            (core module $m
                (table $a 10 funcref) (table $b 10 funcref)
                (func (export "grow") (param $more i32) (result i32)
                    (table.grow $a (ref.null func) (local.get $more)))
                (func (export "both") (param $more i32) (result i32)
                    (drop (table.grow $a (ref.null func) (local.get $more)))
                    (table.grow $b (ref.null func) (local.get $more))))
            (core instance $i (instantiate $m))
            (func $grow (param "more" u32) (result s32) (canon lift (core func $i "grow")))
            (func $both (param "more" u32) (result s32) (canon lift (core func $i "both")))
            (export "grow" (func $grow))
            (export "both" (func $both)))"#,
    );
    let table = actor(&component(&engine, &table), "t/table", &node);
    let grow = |function, more| table.call_wave(context(), None, function, more);
    assert_eq!(grow("grow", "99980").await.unwrap(), "10");
    assert_eq!(grow("grow", "99981").await.unwrap(), "-1");
    assert_eq!(grow("both", "40000").await.unwrap(), "10");
    assert_eq!(grow("both", "60000").await.unwrap(), "-1");
    // A table whose initial size exceeds the limit fails to load.
    let large = of("(table 100001 funcref)", 1);
    let why = Component::load(&engine, &Digest::of(&large), &large).err().unwrap().to_string();
    assert!(why.contains("100001"), "{why}");
}

/// Exports `hold: func(count: u32)`, which holds `count` clock pollables.
fn pollables() -> Vec<u8> {
    bytes(
        r#"(component
            (import "wasi:io/poll@0.2.0" (instance $poll
                (export "pollable" (type (sub resource)))))
            (alias export $poll "pollable" (type $pollable))
            (import "wasi:clocks/monotonic-clock@0.2.0" (instance $clock
                (alias outer 1 $pollable (type $outer))
                (export "pollable" (type $p (eq $outer)))
                (export "subscribe-duration" (func (param "when" u64) (result (own $p))))))
            (core func $subscribe (canon lower (func $clock "subscribe-duration")))
            (core module $m
                (import "" "subscribe" (func $subscribe (param i64) (result i32)))
                (func (export "hold") (param $left i32)
                    (loop $again
                        (drop (call $subscribe (i64.const 1000000000)))
                        (local.set $left (i32.sub (local.get $left) (i32.const 1)))
                        (br_if $again (local.get $left)))))
            (core instance $i (instantiate $m
                (with "" (instance (export "subscribe" (func $subscribe))))))
            (func $hold (param "count" u32) (canon lift (core func $i "hold")))
            (export "hold" (func $hold)))"#,
    )
}

/// Resources are held in host memory. Each pollable here takes two: the sleep, and the pollable itself.
#[tokio::test]
async fn host_resources_are_limited() {
    let (engine, node) = (engine(), Node::new());
    let holder = actor(&component(&engine, &pollables()), "t/holder", &node);
    let hold = |count| holder.call_wave(context(), None, "hold", count);
    hold("400").await.unwrap();
    for _ in 0..2 {
        let error = hold("1001").await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Trapped);
        assert!(error.message.contains("its limit is 1000 streams"), "{error}");
    }
    assert_eq!(engine.live_instances(), Some(0));
    hold("400").await.unwrap();
}

/// Random bytes are generated in host memory.
#[tokio::test]
async fn random_bytes_per_request_are_limited() {
    let (engine, node) = (engine(), Node::new());
    let dice = bytes(
        r#"(component
            (import "wasi:random/random@0.2.0" (instance $random
                (export "get-random-bytes" (func (param "len" u64) (result (list u8))))))
            (core module $heap
                (memory (export "memory") 4)
                (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024)))
            (core instance $heap (instantiate $heap))
            (core func $bytes (canon lower (func $random "get-random-bytes")
                (memory (core memory $heap "memory"))
                (realloc (core func $heap "realloc"))))
            (core module $m
                (import "" "memory" (memory 1))
                (import "" "bytes" (func $bytes (param i64 i32)))
                (func (export "roll") (param $count i64) (result i32)
                    (call $bytes (local.get $count) (i32.const 0))
                    (i32.load (i32.const 4))))
            (core instance $i (instantiate $m (with "" (instance
                (export "memory" (memory $heap "memory")) (export "bytes" (func $bytes))))))
            (func $roll (param "count" u64) (result u32) (canon lift (core func $i "roll")))
            (export "roll" (func $roll)))"#,
    );
    let dice = actor(&component(&engine, &dice), "t/dice", &node);
    let roll = |count| dice.call_wave(context(), None, "roll", count);
    assert_eq!(roll("65536").await.unwrap(), "65536");
    assert_eq!(roll("200000").await.unwrap(), "200000");
    assert_eq!(roll("16777217").await.unwrap_err().kind, ErrorKind::Trapped);
    assert_eq!(roll("18446744073709551615").await.unwrap_err().kind, ErrorKind::Trapped);
}

/// Otherwise each request could hold a method as large as the component's memory, in host memory.
#[tokio::test]
async fn a_request_method_has_a_maximum_length() {
    let (engine, node) = (engine(), Node::new());
    let methods = bytes(
        r#"(component
            (import "wasi:http/types@0.2.0" (instance $http
                (export "fields" (type $fields (sub resource)))
                (export "outgoing-request" (type $request (sub resource)))
                (type $method-type (variant
                    (case "get") (case "head") (case "post") (case "put") (case "delete")
                    (case "connect") (case "options") (case "trace") (case "patch")
                    (case "other" string)))
                (export "method" (type $method (eq $method-type)))
                (export "[constructor]fields" (func (result (own $fields))))
                (export "[constructor]outgoing-request" (func
                    (param "headers" (own $fields)) (result (own $request))))
                (export "[method]outgoing-request.set-method" (func
                    (param "self" (borrow $request)) (param "method" $method)
                    (result (result))))))
            (core module $memory (memory (export "memory") 4))
            (core instance $heap (instantiate $memory))
            (core func $fields (canon lower (func $http "[constructor]fields")))
            (core func $request (canon lower (func $http "[constructor]outgoing-request")))
            (core func $set (canon lower
                (func $http "[method]outgoing-request.set-method")
                (memory (core memory $heap "memory"))))
            (core module $m
                (import "" "memory" (memory 1))
                (import "" "fields" (func $fields (result i32)))
                (import "" "request" (func $request (param i32) (result i32)))
                (import "" "set" (func $set (param i32 i32 i32 i32) (result i32)))
                (func (export "name") (param $length i32) (result i32)
                    (memory.fill (i32.const 0) (i32.const 65) (local.get $length))
                    (call $set (call $request (call $fields))
                        (i32.const 9) (i32.const 0) (local.get $length))))
            (core instance $i (instantiate $m (with "" (instance
                (export "memory" (memory $heap "memory"))
                (export "fields" (func $fields)) (export "request" (func $request))
                (export "set" (func $set))))))
            (func $name (param "length" u32) (result u32) (canon lift (core func $i "name")))
            (export "name" (func $name)))"#,
    );
    let methods = actor(&component(&engine, &methods), "t/methods", &node);
    let name = |length| methods.call_wave(context(), None, "name", length);
    assert_eq!(name("8").await.unwrap(), "0");
    assert_eq!(name("64").await.unwrap(), "0");
    assert_eq!(name("65").await.unwrap(), "1");
    assert_eq!(name("200000").await.unwrap(), "1");
}

/// Each open bucket keeps its name outside the component's memory.
#[tokio::test]
async fn a_bucket_name_has_a_maximum_length() {
    let (engine, node) = (engine(), Node::new());
    let buckets = bytes(
        r#"(component
            (import "wasi:keyvalue/store@0.2.0-draft" (instance $store
                (export "bucket" (type $bucket (sub resource)))
                (type $error-type (variant
                    (case "no-such-store") (case "access-denied") (case "other" string)))
                (export "error" (type $error (eq $error-type)))
                (export "open" (func (param "identifier" string)
                    (result (result (own $bucket) (error $error)))))))
            (core module $heap
                (memory (export "memory") 4)
                (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024)))
            (core instance $heap (instantiate $heap))
            (core func $open (canon lower (func $store "open")
                (memory (core memory $heap "memory"))
                (realloc (core func $heap "realloc"))))
            (core module $m
                (import "" "memory" (memory 1))
                (import "" "open" (func $open (param i32 i32 i32)))
                (func (export "open") (param $length i32) (result i32)
                    (call $open (i32.const 4096) (local.get $length) (i32.const 0))
                    (i32.load8_u (i32.const 0))))
            (core instance $i (instantiate $m (with "" (instance
                (export "memory" (memory $heap "memory")) (export "open" (func $open))))))
            (func $open-it (param "length" u32) (result u32) (canon lift (core func $i "open")))
            (export "open" (func $open-it)))"#,
    );
    let buckets = actor(&component(&engine, &buckets), "t/buckets", &node);
    let open = |length| buckets.call_wave(context(), None, "open", length);
    assert_eq!(open("256").await.unwrap(), "0");
    assert_eq!(open("257").await.unwrap(), "1");
    assert_eq!(open("200000").await.unwrap(), "1");
}

#[test]
fn no_call_may_take_longer_than_an_hour_whatever_is_declared() {
    let limits = Limits { time: Duration::from_secs(1_000_000), ..Limits::default() };
    let last = component(&engine(), &wat::last("t:a/a"));
    let last = actor_with(&last, "t/last", &Node::new(), limits).unwrap();
    assert_eq!(last.limits().time, LimitSpec::MAX_TIME);
}
