//! Large components start with baseline code.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use wattle_contracts::call::ErrorKind;
use wattle_contracts::id::Digest;
use wattle_runtime::{CacheConfig, CompilerProcess, Component, Engine, EngineConfig};

use crate::common::{Node, actor, component, context, contract, wat, within};

/// Appends a custom section of 2 MiB.
fn large(component: Vec<u8>) -> Vec<u8> {
    [component, vec![0, 0x80, 0x80, 0x80, 1], vec![0; 2 << 20]].concat()
}

fn config() -> EngineConfig {
    EngineConfig { instances: 4, baseline: true, ..EngineConfig::default() }
}

#[tokio::test]
async fn baseline_code_has_the_same_limits() {
    let component = component(&Engine::new(config()).unwrap(), &large(wat::bad()));
    assert!(component.is_baseline());
    let (bad, interface) = (actor(&component, "t/bad", &Node::new()), contract("test:bad/bad"));
    let call = |context, function, arguments| {
        bad.call_wave(context, Some(&interface), function, arguments)
    };
    for (function, arguments, why) in [
        ("fail", "", "innermost functions: inner < fail"),
        ("recurse", "1", "call stack exhausted"),
        ("grow-or-fail", "2000", "its limit of 64 MiB"),
    ] {
        let error = call(context(), function, arguments).await.unwrap_err();
        assert!(error.kind == ErrorKind::Trapped && error.message.contains(why), "{error}");
    }
    let spun = call(within(Duration::from_millis(50)), "spin", "").await;
    assert_eq!(spun.unwrap_err().kind, ErrorKind::Deadline);
    assert_eq!(call(context(), "fine", "").await.unwrap(), "7");
}

#[tokio::test]
async fn optimized_code_takes_over_the_actor_and_the_cache() {
    let directory = tempfile::tempdir().unwrap();
    let cache = CacheConfig {
        directory: directory.path().into(),
        limit: CacheConfig::LIMIT,
        secret: [1; 32],
    };
    let engine = Engine::new(EngineConfig { cache: Some(cache), ..config() }).unwrap();
    let bytes = large(wat::bad());
    let first = actor(&component(&engine, &bytes), "t/bad", &Node::new());
    let optimized =
        Component::load_optimized(&engine, &Digest::of(&bytes), &bytes, &[], &|| true).unwrap();
    assert!(!optimized.is_baseline());
    let second = first.with_code(&optimized).unwrap();
    for actor in [&first, &second] {
        assert_eq!(actor.call_wave(context(), None, "fine", "").await.unwrap(), "7");
    }
    assert_eq!(second.measures().instances, 2);
    assert!(!component(&engine, &bytes).is_baseline());
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
}

#[test]
fn a_small_component_and_one_that_the_baseline_compiler_refuses_are_optimized_at_once() {
    let engine = Engine::new(config()).unwrap();
    let tail_call =
        ::wat::parse_str("(component (core module (func $f (return_call $f))))").unwrap();
    for bytes in [wat::bad(), large(tail_call)] {
        assert!(!component(&engine, &bytes).is_baseline());
    }
}

#[test]
fn optimizing_outlasts_the_time_limit_and_ends_when_it_is_no_longer_wanted() {
    let args = vec!["600".into()];
    let endless =
        CompilerProcess { program: "/bin/sleep".into(), args, memory: None, time: Duration::ZERO };
    let engine = Engine::new(EngineConfig { compiler: Some(endless), ..config() }).unwrap();
    let (bytes, checks) = (wat::bad(), AtomicUsize::new(0));
    let is_wanted = || checks.fetch_add(1, Ordering::Relaxed) < 5;
    let loaded = Component::load_optimized(&engine, &Digest::of(&bytes), &bytes, &[], &is_wanted);
    let error = loaded.err().unwrap().to_string();
    assert!(error.ends_with("compiling it was cancelled"), "{error}");
}
