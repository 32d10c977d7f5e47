//! A large component serves with baseline code until the node has optimized it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use wattle_tests::http::{HttpConnection, get, served};
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, Up};

const SWITCHED: &str = "switched to optimized code";

/// The compiler has a low priority, so it gets little of a busy machine.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(300);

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

#[tokio::test]
async fn a_large_component_switches_to_optimized_code_without_a_failed_request() {
    let mesh = TestMesh::new().await;
    let nodes = [mesh.node("a").http(), mesh.node("b").http().args(["--no-baseline-compiler"])];
    let [mut a, b] = Up::start_all(nodes).await;
    meet(&[&a, &b], PATIENCE).await;
    let file = mesh.write("large.wasm", large_hello(1));
    mesh.publisher().sign(&file, &file).await;
    let (manifest, gateway, is_done) =
        (mesh.write("app.toml", APP), a.http().await, AtomicBool::new(false));
    let switch = async {
        a.apply(&manifest).await.ok();
        eventually("a switches to optimized code", COMPILE_TIMEOUT, async || {
            let log = a.process().log();
            holds(log.contains(SWITCHED), log)
        })
        .await;
        is_done.store(true, Ordering::Relaxed);
    };
    let requests = async {
        eventually("the app is served", COMPILE_TIMEOUT, async || {
            let answer = get(gateway, "shop", "/").await;
            holds(answer.status == 200, answer)
        })
        .await;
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
    mesh.write("large.wasm", large_hello(2));
    mesh.publisher().sign(&file, &file).await;
    a.apply(&manifest).await.ok();
    assert_eq!(served(gateway, "shop", "/").await.text, "hello\n");
    assert_eq!(a.process().log().matches(SWITCHED).count(), 1);

    a.restart().await;
    assert_eq!(served(a.http().await, "shop", "/").await.text, "hello\n");
}
