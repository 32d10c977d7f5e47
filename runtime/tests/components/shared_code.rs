//! Large components share the code of their core modules, and nothing else.

use std::path::Path;
use std::sync::Arc;

use wattle_contracts::id::Digest;
use wattle_runtime::{Actor, ActorConfig, CacheConfig, Component, Engine, EngineConfig, Limits};

use crate::common::{Node, actor, component, context, within};

/// An interpreter as JavaScript has one: 2 MiB of code in one module, and the app as its data. `next` adds one to the
/// first byte of the memory, with the help of another module.
fn interpreter(data: &str, pages: u32, more_code: &str, second_instance: bool) -> Vec<u8> {
    let padding = format!("(func {})", "f64.const 0 drop ".repeat(7_000)).repeat(31);
    let instance = r#"(instantiate $main (with "helper" (instance $helper)))"#;
    let other =
        if second_instance { format!("(core instance $other {instance})") } else { String::new() };
    let second = if second_instance { "$other" } else { "$main" };
    wat::parse_str(format!(
        r#"(component
            (core module $helper (func (export "one") (result i32) i32.const 1))
            (core module $main
                (import "helper" "one" (func $one (result i32)))
                (memory (export "memory") {pages})
                (data (i32.const 0) "{data}")
                (func (export "next") (result i32)
                    (i32.store8 (i32.const 0) (i32.add (i32.load8_u (i32.const 0)) (call $one)))
                    (i32.load8_u (i32.const 0)))
                (func (export "grow") (param i32) (result i32) (memory.grow (local.get 0)))
                (func $peek (export "peek") (param i32) (result i32) (i32.load8_u (local.get 0)))
                {more_code} {padding})
            (core instance $helper (instantiate $helper))
            (core instance $main {instance}) {other}
            (core module $both
                (import "a" "next" (func $a (result i32))) (import "b" "next" (func $b (result i32)))
                (func (export "twice") (result i32) (drop (call $a)) (call $b)))
            (core instance $both (instantiate $both (with "a" (instance $main)) (with "b" (instance {second}))))
            (func (export "next") (result u32) (canon lift (core func $main "next")))
            (func (export "twice") (result u32) (canon lift (core func $both "twice")))
            (func (export "grow") (param "pages" u32) (result s32) (canon lift (core func $main "grow")))
            (func (export "peek") (param "at" u32) (result u32) (canon lift (core func $main "peek"))))"#
    ))
    .unwrap()
}

fn engine(directory: &Path) -> Engine {
    let cache =
        CacheConfig { directory: directory.into(), limit: CacheConfig::LIMIT, secret: [1; 32] };
    let config = EngineConfig {
        instances: 4,
        baseline: true,
        cache: Some(cache),
        ..EngineConfig::default()
    };
    Engine::new(config).unwrap()
}

async fn call(actor: &Actor, function: &str, arguments: &str) -> String {
    let called = actor.call_wave(context(), None, function, arguments).await;
    called.unwrap_or_else(|error| error.message)
}

fn start(component: &Component) -> Arc<Actor> {
    actor(component, "t/app", &Node::new())
}

#[tokio::test]
async fn the_next_version_starts_with_optimized_code_and_its_own_data() {
    let directory = tempfile::tempdir().unwrap();
    let files = || std::fs::read_dir(directory.path()).unwrap().count();
    let engine = engine(directory.path());
    let (old, new) = (interpreter("\\0a", 2, "", false), interpreter("\\14\\01", 3, "", false));
    let first = component(&engine, &old);
    assert!(first.is_baseline());
    assert_eq!(call(&start(&first), "next", "").await, "11");
    let first = Component::load_optimized(&engine, &Digest::of(&old), &old, &[], &|| true).unwrap();
    assert_eq!(files(), 2);

    let second = component(&engine, &new);
    assert!(!second.is_baseline());
    assert_eq!(files(), 3);
    assert_eq!(second.instances_within(256), 256);
    let (first, second) = (start(&first), start(&second));
    for _ in 0..2 {
        assert_eq!(call(&first, "twice", "").await, "12");
        assert_eq!(call(&second, "twice", "").await, "22");
    }
    assert_eq!(call(&first, "peek", "1").await, "0");
    let third_page = (2 << 16).to_string();
    assert_eq!(call(&second, "peek", &third_page).await, "0");
    let trap = call(&first, "peek", &third_page).await;
    assert!(trap.contains("out of bounds") && trap.contains("peek"), "{trap}");
    assert_eq!(call(&second, "grow", "1").await, "3");
    assert_eq!(call(&second, "grow", "2000").await, "-1");

    let restarted = component(&self::engine(directory.path()), &new);
    assert!(!restarted.is_baseline());
    let limits = Limits { memory: 256 << 20, ..Limits::default() };
    let time = limits.time;
    let config = ActorConfig { id: "t/large".parse().unwrap(), config: [].into(), limits };
    let outside_the_pool = Actor::new(&restarted, config, Node::new()).unwrap();
    let grown = outside_the_pool.call_wave(within(time), None, "grow", "2000").await;
    assert_eq!(grown.unwrap(), "3");
}

#[tokio::test]
async fn a_module_keeps_its_memory_if_it_has_two_instances_or_uses_data_segments() {
    let directory = tempfile::tempdir().unwrap();
    let engine = engine(directory.path());
    let two_instances = component(&engine, &interpreter("\\0a", 1, "", true));
    assert_eq!(call(&start(&two_instances), "twice", "").await, "11");
    let filled = r#"(data $late "\28") (start $fill)
        (func $fill (memory.init $late (i32.const 0) (i32.const 0) (i32.const 1)))"#;
    let segments = component(&engine, &interpreter("\\0a", 1, filled, false));
    assert_eq!(call(&start(&segments), "twice", "").await, "42");
}

#[test]
fn an_invalid_component_is_reported_as_it_was_given() {
    let directory = tempfile::tempdir().unwrap();
    let engine = engine(directory.path());
    let invalid = interpreter("", 1, "(func (result i32))", false);
    for bytes in [&invalid[..], &invalid[..invalid.len() - 2000]] {
        let error = Component::load(&engine, &Digest::of(bytes), bytes).err().unwrap().to_string();
        let plain = wasmtime::component::Component::new(&wasmtime::Engine::default(), bytes);
        let cause = plain.err().unwrap().root_cause().to_string();
        assert!(error.ends_with(&cause), "{error}\n{cause}");
    }
}
