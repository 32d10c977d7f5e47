//! A component or program that can't start fails `apply`, and `status` does not say that its app serves.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use serde_json::Value;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::requirement::programs;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, ports};

const API: &str = "example:parts/api@0.1.0";

const APP: &str = "app = 'parts'\n[component.main]\nwasm = 'main.wasm'\n";

/// A component that exports [`API`]. Its module has `more` definitions.
pub(crate) fn part(more: &str) -> String {
    format!(
        r#"(component
            (core module $code (func (export "answer") (result i32) i32.const 4711) {more})
            (core instance $code (instantiate $code))
            (func $answer (result u32) (canon lift (core func $code "answer")))
            (instance $api (export "answer" (func $answer)))
            (export "{API}" (instance $api)))"#
    )
}

/// A component whose initialization traps.
pub(crate) fn trapping_part() -> String {
    part("(func $init unreachable) (start $init)")
}

/// A component whose initialization calls [`API`].
pub(crate) fn calling_part() -> String {
    format!(
        r#"(component
            (import "{API}" (instance $api (export "answer" (func (result u32)))))
            (core func $answer (canon lower (func $api "answer")))
            (core module $code
                (import "api" "answer" (func $answer (result i32)))
                (func $init call $answer drop)
                (start $init))
            (core instance (instantiate $code (with "api" (instance (export "answer" (func $answer)))))))"#
    )
}

/// Writes and signs the component `text` as `NAME.wasm`.
pub(crate) async fn publish(mesh: &TestMesh, name: &str, text: &str) {
    let file = mesh.write(&format!("{name}.wasm"), wat::parse_str(text).unwrap());
    mesh.publisher().sign(&file, &file).await;
}

/// Waits until the only app fails, with `reason` in its health.
async fn fails(node: &TestNode, reason: &str) {
    eventually("the app fails", PATIENCE, async || {
        let health = node.api("/v1/apps").await["apps"][0]["health"].take();
        holds(health["state"] == "failing" && health.to_string().contains(reason), health)
    })
    .await;
}

#[tokio::test]
async fn a_component_that_cannot_be_instantiated_runs_neither_at_first_nor_after_a_restart_or_move()
{
    const REASON: &str = "parts/main failed in its initialization";
    let mesh = TestMesh::new().await;
    let [mut a, b] = Up::start_all(["a", "b"].map(|name| mesh.node(name))).await;
    meet(&[&a, &b], PATIENCE).await;
    publish(&mesh, "main", &trapping_part()).await;
    let on = |node: &str| mesh.write("app.toml", format!("{APP}on = {{ name = '{node}' }}\n"));

    let why = a.apply(&on("a")).await.refused();
    assert!(why.contains(REASON), "{why}");
    fails(&a, REASON).await;

    a.restart().await;
    fails(&a, REASON).await;
    meet(&[&a, &b], PATIENCE).await;
    let why = a.apply(&on("b")).await.refused();
    assert!(why.contains(REASON), "{why}");
    for node in [&a, &b] {
        assert_eq!(node.audit("component-started").await, Vec::<Value>::new());
    }

    publish(&mesh, "main", &part("")).await;
    a.apply(&on("b")).await.ok();
    assert_eq!(a.call("parts/main", "answer", "").await.unwrap(), "4711");
}

#[tokio::test]
async fn a_component_whose_initialization_calls_another_starts_once_that_one_runs() {
    let mesh = TestMesh::new().await;
    let a = mesh.node("a").start().await;
    publish(&mesh, "main", &part("")).await;
    publish(&mesh, "front", &calling_part()).await;
    let app = format!(
        "{APP}on = {{ name = 'b' }}\n[component.front]\nwasm = 'front.wasm'\nuses = ['main']\non = {{ name = 'a' }}\n"
    );
    a.apply(&mesh.write("app.toml", app)).await.refused();
    assert_eq!(a.audit("component-started").await, Vec::<Value>::new());

    let _b = mesh.node("b").start().await;
    a.sees_running("parts/front", &[&a]).await;
}

#[tokio::test]
async fn too_many_memories_are_refused_also_in_a_component_that_gets_baseline_code() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let code = format!("(func {})", "f64.const 0 drop ".repeat(7_000)).repeat(31);
    let memories = "(core instance (instantiate $memory))".repeat(257);
    let nested = format!("(component $inner (core module $memory (memory 1)) {memories})");
    let text = format!("(component (core module {code}) {nested} (instance (instantiate $inner)))");
    publish(&mesh, "main", &text).await;

    let why = node.apply(&mesh.write("app.toml", APP)).await.refused();
    assert!(why.contains("needs 257 memories"), "{why}");
    assert_eq!(node.api("/v1/apps").await["apps"], Value::Array(Vec::new()));
}

/// Applies a provider of `contract` whose program exits at once, on the node called `on`.
async fn a_program_that_exits_fails_apply(contract: &str, on: &str) {
    let mesh = TestMesh::new().await;
    // The programs of a node that runs as root have another user.
    fs::set_permissions(mesh.folder(), Permissions::from_mode(0o711)).unwrap();
    let flags = ["--allow-processes", mesh.publisher().public()];
    let [asked, other] = Up::start_all(["asked", "other"].map(|n| mesh.node(n).args(flags))).await;
    meet(&[&asked, &other], PATIENCE).await;
    mesh.publisher().sign_beside(&mesh.write("device.sh", "#!/bin/sh\nexit 3\n")).await;
    let app = format!(
        "app = 'hall'\n[provider.device]\ncontract = '{contract}'\nprocess = 'device.sh'\non = {{ name = '{on}' }}\n"
    );

    let why = asked.apply(&mesh.write("app.toml", app)).await.refused();
    assert!(why.contains("hall/device can't start on") && why.contains("exit status: 3"), "{why}");
    fails(&asked, "exit status: 3").await;
}

#[tokio::test]
async fn a_broker_whose_program_exits_fails_apply() {
    let here = a_program_that_exits_fails_apply("wattle:messaging", "asked");
    tokio::join!(here, a_program_that_exits_fails_apply("wattle:messaging", "other"));
}

#[tokio::test]
async fn a_store_whose_program_exits_fails_apply_before_any_request() {
    let here = a_program_that_exits_fails_apply("wasi:keyvalue", "asked");
    tokio::join!(here, a_program_that_exits_fails_apply("wasi:keyvalue", "other"));
}

#[tokio::test]
async fn a_program_that_runs_without_its_device_leaves_the_app_declared() {
    const PROGRAM: &str = "#!/usr/bin/env python3
from wattle_provider import KeyValue, serve

class Device(KeyValue):
    def health(self):
        raise RuntimeError('the PLC is off')

serve(lambda welcome: Device())
";
    if !programs("a_program_that_runs_without_its_device_leaves_the_app_declared", &["python3"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    fs::set_permissions(mesh.folder(), Permissions::from_mode(0o711)).unwrap();
    let node = mesh.node("a").args(["--allow-processes", mesh.publisher().public()]).start().await;
    mesh.publisher().sign_beside(&mesh.write("device.py", PROGRAM)).await;
    let app =
        "app = 'hall'\n[provider.device]\ncontract = 'wasi:keyvalue'\nprocess = 'device.py'\n";

    let said = node.apply(&mesh.write("app.toml", app)).await.ok();
    assert!(said.starts_with("declared hall") && said.contains("the PLC is off"), "{said}");
    fails(&node, "the PLC is off").await;
}

#[tokio::test]
async fn an_app_whose_backend_has_no_server_or_no_node_is_only_declared() {
    let mesh = TestMesh::new().await;
    let [asked, other] = Up::start_all(["asked", "other"].map(|name| mesh.node(name))).await;
    meet(&[&asked, &other], PATIENCE).await;
    let port = ports::tcp().port();

    for (contract, backend) in [("wasi:keyvalue", "redis"), ("wattle:messaging", "mqtt")] {
        for on in ["asked", "other", "absent"] {
            let app = format!(
                "app = '{backend}-{on}'\n[provider.data]\ncontract = '{contract}'\nbackend = '{backend}'\n\
                 settings = {{ url = '{backend}://127.0.0.1:{port}' }}\non = {{ name = '{on}' }}\n"
            );
            let manifest = mesh.write("app.toml", app);
            // The report of another node may come too late for the first command.
            eventually("the command names the backend", PATIENCE, async || {
                let said = asked.apply(&manifest).await.ok();
                assert_eq!(
                    said.starts_with("declared "),
                    said.contains("provider `data`"),
                    "{said}"
                );
                holds(said.starts_with("declared "), said)
            })
            .await;
        }
    }
}

#[tokio::test]
async fn an_app_that_is_rolled_back_to_its_removal_does_not_serve() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().start().await;
    let apply = async |probe: &str| {
        let text = ManifestText::streamer().and(&format!("[update]\nprobe = '{probe}'\n"));
        node.apply(&text.write(&mesh, "app.toml").await).await
    };
    apply("/status/200").await.ok();
    node.verb(["rm", "streamer"]).await.ok();

    assert!(apply("/status/503").await.refused().contains("rolled back"));
    fails(&node, "nothing runs").await;
    let status = node.verb(["status", "streamer"]).await.ok();
    assert!(status.contains("streamer fails") && !status.contains("serves"), "{status}");

    apply("/status/200").await.ok();
    assert_eq!(node.api("/v1/apps").await["apps"][0]["health"]["state"], "serving");
}
