//! `wattle:passwords`. The known answers are from the reference implementation of Argon2, and from OpenSSL.

use std::sync::Arc;
use std::time::Duration;

use wasmtime::component::Val;
use wattle_contracts::call::ErrorKind;
use wattle_runtime::{Actor, Limits};
use wit_bindgen_core::wit_parser::Resolve;
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};

use crate::common::{Node, actor_with, component, contract, engine, eventually, within};

pub(crate) const HASHING: &str = "wattle:passwords/hashing@0.1.0";
const PASSWORD: &str = "grüner Tee";
const SALT_AND_OUTPUT: &str = "c2FsdCBvZiBhIHRlc3Q$jgHVQ9dsFbSvkBQLXiFZd/mUW1WRtv0v";
const PATIENCE: Duration = Duration::from_secs(30);

/// A component that exports the interface by passing each call on to the host.
pub(crate) fn relay() -> Vec<u8> {
    let mut resolve = Resolve::new();
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../contracts/wit/wattle-passwords-0.1.0");
    resolve.push_dir(folder).unwrap();
    let world =
        format!("package test:relay; world relay {{ import {HASHING}; export {HASHING}; }}");
    let package = resolve.push_str("relay.wit", &world).unwrap();
    let world = resolve.select_world(&[package], None).unwrap();
    let (mut imports, mut exports) = (String::new(), String::new());
    for (name, count) in [("hash", 2), ("verify", 4), ("pbkdf2", 7)] {
        let params = "i32 ".repeat(count);
        let arguments: Vec<_> = (0..count).map(|index| format!("(local.get {index})")).collect();
        imports += &format!(r#"(import "{HASHING}" "{name}" (func ${name} (param {params} i32)))"#);
        exports += &format!(
            r#"(func (export "{HASHING}#{name}") (param {params}) (result i32)
                (call ${name} {} (i32.const 0)) (i32.const 0))"#,
            arguments.join(" ")
        );
    }
    let mut module = wat::parse_str(format!(
        r#"(module {imports} {exports}
            (memory (export "memory") 4)
            (global $next (mut i32) (i32.const 16))
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
                (global.get $next)
                (global.set $next (i32.add (global.get $next) (local.get 3)))))"#
    ))
    .unwrap();
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
    ComponentEncoder::default().module(&module).unwrap().encode().unwrap()
}

/// Each test has its own `app`, since the turns of an app are shared in the process.
fn hasher(app: &str, limits: Limits) -> Arc<Actor> {
    let relay = component(&engine(), &relay());
    actor_with(&relay, &format!("{app}/login"), &Node::new(), limits).unwrap()
}

async fn call(actor: &Actor, function: &str, arguments: &str) -> String {
    actor.call_wave(within(PATIENCE), Some(&contract(HASHING)), function, arguments).await.unwrap()
}

fn to_verify(password: &str, hash: &str) -> String {
    format!("{:?}, {hash:?}", password.as_bytes())
}

async fn verify(actor: &Actor, password: &str, hash: &str) -> String {
    call(actor, "verify", &to_verify(password, hash)).await
}

fn with_cost(cost: &str) -> String {
    format!("$argon2id$v=19${cost}${SALT_AND_OUTPUT}")
}

#[tokio::test]
async fn a_new_hash_has_its_own_salt_and_matches_only_its_password() {
    let actor = hasher("new", Limits::default());
    let password = format!("{:?}", PASSWORD.as_bytes());
    let result = call(&actor, "hash", &password).await;
    assert_ne!(result, call(&actor, "hash", &password).await);
    let hash = result.split('"').nth(1).unwrap();
    assert!(hash.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{hash}");
    assert_eq!(verify(&actor, PASSWORD, hash).await, "ok(true)");
    assert_eq!(verify(&actor, "gruner Tee", hash).await, "ok(false)");
}

#[tokio::test]
async fn hashes_of_the_reference_implementation_are_verified() {
    let actor = hasher("known", Limits::default());
    for (head, output) in [
        ("argon2id$v=19", "jgHVQ9dsFbSvkBQLXiFZd/mUW1WRtv0v"),
        ("argon2i$v=19", "/O6QxvziTpHRz1xAatgQH2R1+T8wY1zq"),
        ("argon2d$v=19", "/c/afkT7R/V5xF6GrcUX/tdoDE+rufyz"),
        ("argon2i$v=16", "9Rm/To4lWplhnaIhAwPxkoDZGw8vZJev"),
        ("argon2i", "9Rm/To4lWplhnaIhAwPxkoDZGw8vZJev"),
    ] {
        let hash = format!("${head}$m=64,t=3,p=2$c2FsdCBvZiBhIHRlc3Q${output}");
        assert_eq!(verify(&actor, PASSWORD, &hash).await, "ok(true)", "{hash}");
        assert_eq!(verify(&actor, "", &hash).await, "ok(false)", "{hash}");
    }
}

#[tokio::test]
async fn pbkdf2_gives_the_known_keys() {
    let actor = hasher("keys", Limits::default());
    // The last bytes of 70, which are in a later block for every digest.
    for (digest, end) in [
        ("sha1", [0x60, 0x0a, 0x66, 0x7c, 0x3a, 0x56]),
        ("sha256", [0x87, 0xf9, 0x42, 0x0a, 0x90, 0xb7]),
        ("sha384", [0x56, 0xd1, 0x1f, 0x6f, 0x53, 0xa7]),
        ("sha512", [0x14, 0x70, 0x36, 0xfe, 0x5f, 0x7d]),
    ] {
        let list = |bytes: &[u8]| bytes.iter().copied().map(Val::U8).collect::<Vec<_>>();
        let [password, salt] = [&b"tea"[..], b"salt"].map(|bytes| Val::List(list(bytes)));
        let arguments = [Val::Enum(digest.into()), password, salt, Val::U32(1000), Val::U32(70)];
        let hashing = contract(HASHING);
        let results = actor.call_values(within(PATIENCE), &hashing, "pbkdf2", &arguments).await;
        let results = results.unwrap();
        let [Val::Result(Ok(Some(key)))] = &results[..] else { panic!("{results:?}") };
        let Val::List(key) = &**key else { panic!("{key:?}") };
        assert_eq!(key[64..], list(&end), "{digest}");
    }
}

#[tokio::test]
async fn a_malformed_hash_is_an_error_and_not_a_wrong_password() {
    let actor = hasher("malformed", Limits::default());
    for hash in [
        String::new(),
        "my secret".into(),
        "$2b$10$secret".into(),
        "$argon2id$v=19$m=64,t=3,p=2$c2FsdCBvZiBhIHRlc3Q".into(),
        format!("$argon2x$v=19$m=64,t=3,p=2${SALT_AND_OUTPUT}"),
        format!("$argon2id$v=20$m=64,t=3,p=2${SALT_AND_OUTPUT}"),
        with_cost("m=64,t=3"),
        with_cost("m=64,t=0,p=2"),
        with_cost("m=1,t=3,p=2"),
        with_cost("m=64,t=3,p=0"),
        with_cost("m=99999999999,t=3,p=2"),
        with_cost("m=64,t=3,p=2,keyid=a2V5"),
    ] {
        let result = verify(&actor, PASSWORD, &hash).await;
        assert!(result.starts_with("err(invalid(") && !result.contains("my secret"), "{result}");
    }
    let result = call(&actor, "pbkdf2", "sha256, [], [], 0, 32").await;
    assert!(result.starts_with("err(invalid("), "{result}");
}

#[tokio::test]
async fn an_absurd_cost_is_refused_with_its_limit() {
    let actor = hasher("absurd", Limits::default());
    let argon2 = |cost| ("verify", to_verify(PASSWORD, &with_cost(cost)));
    let pbkdf2 = |cost| ("pbkdf2", format!("sha256, [], [], {cost}"));
    for ((function, arguments), limit) in [
        (argon2("m=65536,t=1,p=1"), "63 MiB left of its limit of 64 MiB; raise `limits.memory`"),
        (argon2("m=4294967295,t=4294967295,p=1"), "memory times passes is 4194304 KiB"),
        (argon2("m=8,t=4000000,p=1"), "memory times passes is 4194304 KiB"),
        (argon2("m=8,t=1,p=1,t=4000000"), "memory times passes is 4194304 KiB"),
        (argon2("m=64,t=1,p=4294967295"), "the limit is 255 lanes"),
        (pbkdf2("4294967295, 32"), "the limit is 10000000"),
        (pbkdf2("600000, 1024"), "the limit is 10000000"),
        (pbkdf2("1, 4294967295"), "the limit is 65536"),
        (("hash", format!("{:?}", vec![0; 65537])), "the limit is 65536"),
    ] {
        let result = call(&actor, function, &arguments).await;
        assert!(result.starts_with("err(too-costly(") && result.contains(limit), "{result}");
    }
}

#[tokio::test]
async fn a_hash_counts_towards_the_memory_of_all_instances() {
    let actor = hasher("total", Limits { memory_together: 8 << 20, ..Limits::default() });
    let result = call(&actor, "hash", "[]").await;
    assert!(result.contains("their total limit of 8 MiB"), "{result}");
    for _ in 0..3 {
        assert_eq!(verify(&actor, "", &with_cost("m=6000,t=1,p=1")).await, "ok(false)");
    }
}

#[tokio::test]
async fn calls_that_time_out_while_they_wait_are_never_computed() {
    let actor = hasher("flood", Limits::default());
    let (hashing, arguments) = (contract(HASHING), to_verify("", &with_cost("m=8192,t=64,p=1")));
    // Computing all of them would take longer than the test's patience.
    let flood = (0..30).map(|_| {
        actor.call_wave(within(Duration::from_millis(20)), Some(&hashing), "verify", &arguments)
    });
    for _ in 0..10 {
        let results = futures::future::join_all(flood.clone()).await;
        let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
        assert!(!errors.is_empty() && errors.iter().all(|error| error.kind == ErrorKind::Deadline));
    }
    assert_eq!(verify(&actor, PASSWORD, &with_cost("m=64,t=3,p=2")).await, "ok(true)");
    eventually(PATIENCE, || actor.measures().memory == 0).await;
}
