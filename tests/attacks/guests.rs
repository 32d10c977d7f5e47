//! Malicious components on a real node: each is contained and reported, while others are still served. An
//! endless loop, a memory bomb, deep recursion and too many concurrent calls are in
//! `tests/tests/nodes/limits.rs`.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use wattle_tests::manifest::ManifestText;
use wattle_tests::{TestMesh, TestNode};

/// Upper bound of a harmless call's duration. Malicious calls get two seconds more, so that a call blocked by
/// one is detected.
const SERVED: Duration = Duration::from_secs(10);

/// Writes a component and has it signed.
async fn guest(mesh: &TestMesh, name: &str, text: &str) -> PathBuf {
    let plain = mesh.write(&format!("{name}-plain.wasm"), wat::parse_str(text).unwrap());
    let signed = mesh.folder().join(format!("{name}.wasm"));
    mesh.publisher().sign(&plain, &signed).await;
    signed
}

async fn echo(mesh: &TestMesh, node: &TestNode) {
    let text = "app = \"echo\"\n\n[component.echo]\nwasm = \"echo.wasm\"\n";
    let manifest = ManifestText::new(text).write(mesh, "echo.toml").await;
    node.run(&manifest, "echo/echo", node).await;
}

/// The longest duration among `calls` harmless calls.
async fn longest(node: &TestNode, calls: usize) -> Duration {
    let mut longest = Duration::ZERO;
    for _ in 0..calls {
        let begun = Instant::now();
        assert_eq!(node.call("echo/echo", "echo", "[1]").await.unwrap(), "[1]");
        longest = longest.max(begun.elapsed());
    }
    longest
}

/// A function that takes a minute to compile, because compile time grows faster than its length.
fn slow_to_compile() -> String {
    let mut body = String::new();
    for step in 0u32..250_000 {
        let (from, to) = (step % 997, step.wrapping_mul(7919) % 997);
        let _ = write!(
            body,
            "(local.set {to} (i64.mul (i64.add (local.get {from}) (local.get {to})) (i64.load \
             (i32.wrap_i64 (local.get {from})))))"
        );
    }
    let locals = "i64 ".repeat(1000);
    format!(
        "(component (core module $m (memory 1) (func (export \"f\") (local {locals}) {body}))
            (core instance $i (instantiate $m))
            (func $f (canon lift (core func $i \"f\")))
            (export \"f\" (func $f)))"
    )
}

#[tokio::test]
async fn a_slow_compilation_is_aborted_and_other_components_are_served_meanwhile() {
    let mesh = TestMesh::new().await;
    // The function is large enough for the baseline compiler, which is not slow.
    let node = mesh.node("a").args(["--compile-time", "12", "--no-baseline-compiler"]);
    let node = node.start().await;
    echo(&mesh, &node).await;
    let slow = guest(&mesh, "slow", &slow_to_compile()).await;
    let text = format!("app = \"slow\"\n\n[component.slow]\nwasm = {slow:?}\n");
    let manifest = mesh.write("slow.toml", text);
    let begun = Instant::now();
    let (answer, longest) = tokio::join!(node.apply(&manifest), longest(&node, 5));
    let said = answer.refused();
    assert!(said.contains("longer than 12s") && said.contains("`slow`"), "{said}");
    assert!(longest < SERVED, "{longest:?}");
    assert!(begun.elapsed() < Duration::from_secs(60), "{:?}", begun.elapsed());
    // It is not compiled a second time.
    let said = node.apply(&manifest).await.refused();
    assert!(said.contains("longer than 12s"), "{said}");
}

const HOSTILE: &str = r#"(component
    (import "wasi:logging/logging" (instance $logging
        (type $l (enum "trace" "debug" "info" "warn" "error" "critical"))
        (export "level" (type $level (eq $l)))
        (export "log" (func (param "level" $level) (param "context" string)
            (param "message" string)))))
    (core module $memory (memory (export "memory") 600))
    (core instance $memory (instantiate $memory))
    (alias core export $memory "memory" (core memory $m))
    (core func $log (canon lower (func $logging "log") (memory $m)))
    (core module $code
        (import "" "memory" (memory 600))
        (import "" "log" (func $log (param i32 i32 i32 i32 i32)))
        (func (export "list") (result i32)
            (i32.store (i32.const 0) (i32.const 16))
            (i32.store (i32.const 4) (i32.const 4000000))
            (i32.const 0))
        (func (export "flood") (param $left i32)
            (loop $again
                (call $log (i32.const 2) (i32.const 64) (i32.const 4) (i32.const 64)
                    (i32.const 1000))
                (local.set $left (i32.sub (local.get $left) (i32.const 1)))
                (br_if $again (local.get $left)))))
    (core instance $code (instantiate $code (with "" (instance
        (export "memory" (memory $m)) (export "log" (func $log))))))
    (func $list (result (list string))
        (canon lift (core func $code "list") (memory $m)))
    (func $flood (param "lines" u32) (canon lift (core func $code "flood")))
    (export "list" (func $list))
    (export "flood" (func $flood)))"#;

#[tokio::test]
async fn a_huge_list_and_a_flood_of_log_lines_hit_their_limits() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    echo(&mesh, &node).await;
    let hostile = guest(&mesh, "hostile", HOSTILE).await;
    let text = format!(
        "app = \"bad\"\n\n[component.hostile]\nwasm = {hostile:?}\nlimits = {{ time = \"12s\" }}\n"
    );
    let manifest = mesh.write("bad.toml", text);
    node.run(&manifest, "bad/hostile", &node).await;

    // 32 MB in the guest, and many times that in the host.
    let error = node.call("bad/hostile", "list", "").await.unwrap_err();
    assert_eq!(error.kind, "trapped", "{error:?}");
    assert!(error.error.contains("its limit for arguments and results"), "{error:?}");

    let flood = node.call("bad/hostile", "flood", "4000000000");
    let (flood, meanwhile) = tokio::join!(flood, longest(&node, 5));
    let error = flood.unwrap_err();
    assert!(["deadline", "trapped"].contains(&&*error.kind), "{error:?}");
    assert!(meanwhile < SERVED, "{meanwhile:?}");
    // Only a fast machine reaches the limit of lines per second, so the runtime's tests prove that with a lower one.
    let log = node.verb(["logs", "bad/hostile", "--lines", "3"]).await.ok();
    assert!(log.len() > 1000, "no line of the flood in: {log}");
    assert!(longest(&node, 3).await < SERVED);
}
