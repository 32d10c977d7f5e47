//! A large component serves with baseline code until the node has optimized it. Its compilation delays no stop, and
//! fails no command.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, getpgid, kill_process, test_kill_process};
use wattle_tests::http::{HttpConnection, served, served_within};
use wattle_tests::node::meet;
use wattle_tests::process::children_of;
use wattle_tests::wait::{COMPILE_TIMEOUT, PATIENCE, eventually};
use wattle_tests::{TestMesh, TestNode, Up};

const SWITCHED: &str = "switched to optimized code";

const APP: &str = r#"app = "shop"

[component.hello]
wasm = "large.wasm"
replicas = "all"

[[http]]
component = "hello"
"#;

/// `hello`, with another module that has 2 MiB of code. `version` is in a custom section.
fn large_hello(version: u8) -> Vec<u8> {
    let code = format!("(func {})", "f64.const 0 drop ".repeat(7_000)).repeat(31);
    let text = format!("(component (core module {code}))");
    let hello = std::fs::read(wattle_tests::paths::guest("hello")).unwrap();
    // Without the second file's header.
    [&hello, &wat::parse_str(text).unwrap()[8..], &[0, 2, 0, version]].concat()
}

/// Writes and signs the file that [`APP`] names.
async fn publish(mesh: &TestMesh, version: u8) {
    let file = mesh.write("large.wasm", large_hello(version));
    mesh.publisher().sign(&file, &file).await;
}

#[tokio::test]
async fn a_large_component_switches_to_optimized_code_without_a_failed_request() {
    let mesh = TestMesh::new().await;
    let nodes = [mesh.node("a").http(), mesh.node("b").http().args(["--no-baseline-compiler"])];
    let [mut a, b] = Up::start_all(nodes).await;
    meet(&[&a, &b], PATIENCE).await;
    publish(&mesh, 1).await;
    let (manifest, gateway, is_done) =
        (mesh.write("app.toml", APP), a.http().await, AtomicBool::new(false));
    let switch = async {
        a.apply(&manifest).await.ok();
        a.has_logged_within(SWITCHED, COMPILE_TIMEOUT).await;
        is_done.store(true, Ordering::Relaxed);
    };
    let requests = async {
        served_within(gateway, "shop", "/", COMPILE_TIMEOUT).await;
        let mut connection = HttpConnection::open(gateway).await;
        loop {
            let is_last = is_done.load(Ordering::Relaxed);
            assert_eq!(connection.get("shop", "/").await.text, "hello\n");
            if is_last {
                break;
            }
        }
    };
    tokio::join!(switch, requests);
    a.sees_running("shop/hello", &[&a, &b]).await;
    assert!(!b.process().log().contains(SWITCHED));

    // The next version shares that module, so it needs no baseline code.
    publish(&mesh, 2).await;
    a.apply(&manifest).await.ok();
    assert_eq!(served(gateway, "shop", "/").await.text, "hello\n");
    assert_eq!(a.process().log().matches(SWITCHED).count(), 1);

    a.restart().await;
    assert_eq!(served(a.http().await, "shop", "/").await.text, "hello\n");
}

/// A child that has not yet replaced its program still blocks the thread that started it.
fn is_compiler(child: &Pid) -> bool {
    let arguments = std::fs::read_to_string(format!("/proc/{}/cmdline", child.as_raw_nonzero()));
    arguments.is_ok_and(|arguments| arguments.contains("\0compile\0"))
}

/// Waits until `node` compiles.
async fn compiler_of(node: &TestNode) -> Pid {
    eventually("the node compiles", COMPILE_TIMEOUT, async || {
        let children = children_of(node.process().id());
        children.into_iter().find(is_compiler).ok_or_else(|| node.process().log())
    })
    .await
}

#[tokio::test]
async fn apply_waits_for_a_compilation_in_another_cell() {
    /// Longer than `apply` waits for a start.
    const PAUSE: Duration = Duration::from_secs(35);

    let mesh = TestMesh::new().await;
    let shop = mesh.node("b").label("cell", "shop").args(["--no-baseline-compiler"]);
    let [a, b] = Up::start_all([mesh.node("a").label("cell", "office"), shop]).await;
    meet(&[&a, &b], PATIENCE).await;
    publish(&mesh, 1).await;
    let manifest =
        mesh.write("app.toml", APP.replace("replicas = \"all\"", "on = { cell = \"shop\" }"));
    let delay = async {
        let compiler = compiler_of(&b).await;
        kill_process(compiler, Signal::STOP).unwrap();
        tokio::time::sleep(PAUSE).await;
        kill_process(compiler, Signal::CONT).unwrap();
    };
    let (applied, ()) = tokio::join!(a.apply(&manifest), delay);
    applied.ok();
}

#[tokio::test]
async fn a_node_that_stops_ends_its_compiler_and_compiles_again_after_its_start() {
    let mesh = TestMesh::new().await;
    let nodes = [mesh.node("a"), mesh.node("b").http().args(["--no-baseline-compiler"])];
    let [a, mut b] = Up::start_all(nodes).await;
    meet(&[&a, &b], PATIENCE).await;
    publish(&mesh, 1).await;
    let manifest =
        mesh.write("app.toml", APP.replace("replicas = \"all\"", "on = { name = \"b\" }"));
    a.verb(["apply", "--wait", "0", manifest.to_str().unwrap()]).await.ok();

    let compiler = compiler_of(&b).await;
    assert_eq!(getpgid(Some(compiler)), Ok(compiler), "Ctrl-C would reach it");
    // So that it never finishes.
    kill_process(compiler, Signal::STOP).unwrap();
    assert!(b.stop(PATIENCE).await.success());
    assert!(test_kill_process(compiler).is_err(), "the compiler is still there");

    b.restart().await;
    assert_eq!(served_within(b.http().await, "shop", "/", COMPILE_TIMEOUT).await.text, "hello\n");
    let failures = b.audit("component-failed").await;
    assert!(failures.is_empty(), "{failures:?}");
}
