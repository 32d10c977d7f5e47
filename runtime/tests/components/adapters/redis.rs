//! Spin's Redis sets and commands, on top of a key-value store.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use wattle_runtime::Actor;

use super::{call, message, with_heap};
use crate::common::{Node, actor, context};

const PROBE: &str = include_str!("spin-redis.wat");

fn probe() -> (Arc<Node>, Arc<Actor>) {
    let node = Node::new();
    let probe = actor(&with_heap(PROBE), "shop/probe", &node);
    (node, probe)
}

fn binary(bytes: impl AsRef<[u8]>) -> String {
    format!("binary({:?})", bytes.as_ref())
}

async fn execute(probe: &Actor, command: &str, arguments: &[&[u8]]) -> String {
    let arguments: Vec<String> = arguments.iter().map(binary).collect();
    call(probe, "execute", &format!("{command:?}, [{}]", arguments.join(", "))).await
}

/// Executes a command line with space-separated arguments.
async fn run(probe: &Actor, line: &str) -> String {
    let mut words = line.split(' ');
    let command = words.next().unwrap();
    execute(probe, command, &words.map(str::as_bytes).collect::<Vec<_>>()).await
}

fn keys(node: &Node) -> Vec<String> {
    node.store.values.lock().unwrap().keys().cloned().collect()
}

#[tokio::test]
async fn a_set_has_each_member_once() {
    let (node, probe) = probe();
    for (function, arguments, expected) in [
        ("smembers", r#""tags""#, "ok([])"),
        ("sadd", r#""tags", ["a", "é", "a", ""]"#, "ok(3)"),
        ("sadd", r#""tags", ["a", "b"]"#, "ok(1)"),
        ("sadd", r#""other", []"#, "ok(0)"),
        ("srem", r#""tags", ["a", "a", "none"]"#, "ok(1)"),
        ("smembers", r#""tags""#, r#"ok(["", "b", "é"])"#),
        ("smembers", r#""tag""#, "ok([])"),
    ] {
        assert_eq!(call(&probe, function, arguments).await, expected, "{function}({arguments})");
    }
    // The stored keys are readable, and start with the set's name, as grants on keys require.
    assert_eq!(keys(&node), ["tags\x1f:", "tags\x1f:b", "tags\x1f:é", "tags\x1fset"]);
}

#[tokio::test]
async fn commands_reply_as_redis_does() {
    let (node, probe) = probe();
    let number = |number: u8| format!("int64({number})");
    let ok = || r#"status("OK")"#.to_owned();
    for (line, expected) in [
        ("PING", r#"status("PONG")"#.to_owned()),
        ("ping hello", binary("hello")),
        ("get a", "nil".to_owned()),
        ("append a one", number(3)),
        ("Append a two", number(6)),
        ("GET a", binary("onetwo")),
        ("strlen a", number(6)),
        ("strlen none", number(0)),
        ("set a ", ok()),
        ("mset b 1 c 2", ok()),
        ("mget a none c", format!("{}, nil, {}", binary(""), binary("2"))),
        ("incr b", number(2)),
        ("incrby b 40", number(42)),
        ("sadd s x y x", number(2)),
        ("scard s", number(2)),
        ("sismember s x", number(1)),
        ("srem s x z", number(1)),
        ("sismember s x", number(0)),
        ("smembers s", binary("y")),
        ("sadd empty x", number(1)),
        ("srem empty x", number(1)),
        ("exists a s empty none a", number(3)),
        ("del a b c s empty none", number(4)),
        ("publish orders:new 7", number(0)),
    ] {
        assert_eq!(run(&probe, line).await, format!("ok([{expected}])"), "{line}");
    }
    assert_eq!(*node.published.lock().unwrap(), [("orders.new".into(), b"7".to_vec())]);
    call(&probe, "execute", r#""set", [int64(1), int64(-9223372036854775808)]"#).await;
    assert_eq!(run(&probe, "get 1").await, format!("ok([{}])", binary("-9223372036854775808")));
    assert_eq!(keys(&node), ["1"]);
}

#[tokio::test]
async fn an_unsupported_command_is_refused_with_the_supported_ones() {
    let (node, probe) = probe();
    for (line, part) in [
        ("HSET a b c", "`HSET` is not a command"),
        ("se a b", "`se` is not a command"),
        ("set a b EX 5", "without options: APPEND DEL"),
        ("get", "a wrong number of arguments"),
        ("mset a b c", "a wrong number of arguments"),
        ("incrby a -1", "does not count down"),
        ("incrby a 9223372036854775808", "from 0 to 9223372036854775807"),
        ("incrby a ", "a whole number"),
    ] {
        let error = run(&probe, line).await;
        assert!(error.starts_with("err(other(") && error.contains(part), "{line}: {error}");
    }
    assert!(execute(&probe, "publish", &[b"\xff", b""]).await.contains("not UTF-8"));
    assert_eq!(keys(&node), [""; 0]);
}

#[tokio::test]
async fn names_and_members_never_collide() {
    let (_, probe) = probe();
    let odd: [&[u8]; 9] =
        [b"", b"s", b"s\x1f:", b"s\x1f:s", b"s\x1fset", b"\xff", b"\x1fff", b"\xc3", b"\xc3\xa9"];
    for name in odd {
        assert_eq!(execute(&probe, "exists", &[name]).await, "ok([int64(0)])", "{name:?}");
        execute(&probe, "set", &[name, name]).await;
        let added = execute(&probe, "sadd", &[&[name], &odd[..]].concat()).await;
        assert_eq!(added, "ok([int64(9)])", "{name:?}");
    }
    // Arbitrary bytes are not valid text.
    assert_eq!(call(&probe, "smembers", r#""s""#).await, "err(type-error)");
    for name in odd {
        assert_eq!(execute(&probe, "get", &[name]).await, format!("ok([{}])", binary(name)));
        let members = execute(&probe, "smembers", &[name]).await;
        assert_eq!(members.matches("binary").count(), odd.len(), "{name:?}");
        assert!(odd.iter().all(|member| members.contains(&binary(member))), "{members}");
        assert_eq!(execute(&probe, "del", &[name]).await, "ok([int64(1)])");
    }
}

#[tokio::test]
async fn a_set_of_several_pages_is_read_and_deleted_as_a_whole() {
    let (node, probe) = probe();
    let others = (0..2500).map(|number| (format!("k{number}"), Vec::new()));
    node.store.values.lock().unwrap().extend(others);
    let members: Vec<String> = (0..2500).map(|number| format!("{number:04}")).collect();
    assert_eq!(call(&probe, "sadd", &format!("\"k5\", {members:?}")).await, "ok(2500)");
    assert_eq!(call(&probe, "smembers", r#""k5""#).await, format!("ok({members:?})"));
    assert_eq!(run(&probe, "del k5").await, "ok([int64(1)])");
    assert_eq!(keys(&node).len(), 2499);
    // To delete a value, the bucket is not listed.
    node.store.operations.store(0, Ordering::Relaxed);
    assert_eq!(run(&probe, "del k6").await, "ok([int64(1)])");
    assert_eq!(node.store.operations.load(Ordering::Relaxed), 3);
}

#[tokio::test]
async fn the_redis_trigger_of_spin_2_receives_messages() {
    // It fails if the first byte of the message is odd.
    let handler = r#"
        (core module $m
            (import "heap" "memory" (memory 1))
            (func (export "handle") (param i32 i32) (result i32)
                (i32.store8 (i32.const 16) (i32.and (i32.load8_u (local.get 0)) (i32.const 1)))
                (i32.const 16)))
        (core instance $m (instantiate $m (with "heap" (instance $heap))))
        (type $cases (enum "success" "error"))
        (export $error "error" (type $cases))
        (func $handle (param "message" (list u8)) (result (result (error $error)))
            (canon lift (core func $m "handle") (memory (core memory $heap "memory")) (realloc (core func $heap "realloc"))))
        (instance $inbound (export "handle-message" (func $handle)))
        (export "fermyon:spin/inbound-redis" (instance $inbound))"#;
    let handler = actor(&with_heap(handler), "shop/handler", &Node::new());
    let exported = &handler.component().exports()[1].contract;
    assert_eq!(exported.to_string(), "wattle:messaging/incoming-handler@0.1.0");
    handler.handle_message(context(), message("orders", "2")).await.unwrap();
    let error = handler.handle_message(context(), message("orders", "1")).await.unwrap_err();
    assert!(error.message.ends_with("it returned an error"), "{error}");
}
