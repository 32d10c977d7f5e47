//! Exit status 0 of `apply`, `deploy` and `revert` means that the declared version runs; that of `plan`, that nothing changes.

use std::fs;

use serde_json::Value;
use wattle_tests::command::{self, Answer};
use wattle_tests::http::{get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::project::TestProject;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, paths};

/// An update that stays on trial for the whole test.
const SLOW: &str = "healthy_after = \"1h\"\ndeadline = \"2h\"\n";

/// The counter on a bucket, with a probe. It may only use `one`, `two` and `three`, and fails the probe with any other.
fn counter(bucket: &str) -> ManifestText {
    ManifestText::of_example("counter")
        .with("\"visits\"", &format!("\"{bucket}\""))
        .with("to = \"counts\"", "to = \"counts\"\nbuckets = [\"one\", \"two\", \"three\"]")
        .and("\n[update]\nprobe = \"/peek\"\n")
}

async fn write(mesh: &TestMesh, file: &str, manifest: ManifestText) -> String {
    manifest.write(mesh, file).await.display().to_string()
}

/// Counts a visit, in the bucket of the version that serves.
async fn visit(node: &TestNode) -> u64 {
    served(node.http().await, "any.example", "/").await.number()
}

async fn update(node: &TestNode) -> Value {
    node.api("/v1/apps").await["apps"][0]["update"].clone()
}

/// Runs a command in the mesh's folder, as the mesh's publisher.
pub(crate) async fn as_publisher(mesh: &TestMesh, node: &TestNode, args: &[&str]) -> Answer {
    let mut command = node.command(args);
    command.args(["--key", "publisher.key"]).current_dir(mesh.folder());
    command::run(command).await
}

#[tokio::test]
async fn revert_skips_a_failed_version_and_is_guarded_by_the_probe() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().start().await;
    let apply =
        async |bucket| node.verb(["apply", &write(&mesh, "app.toml", counter(bucket)).await]).await;
    apply("one").await.ok();
    assert_eq!([visit(&node).await, visit(&node).await], [1, 2]);
    assert!(node.verb(["revert", "counter"]).await.refused().contains("no other version"));
    apply("forbidden").await.refused();
    apply("three").await.ok();
    // Declared again, it must not forget its policy.
    apply("three").await.ok();
    assert_eq!(visit(&node).await, 1);
    assert!(node.verb(["history", "counter"]).await.ok().contains("version 2, failed: "));
    let refused = node.verb(["revert", "counter", "2"]).await.refused();
    assert!(refused.contains("version 2 of `counter` failed"), "{refused}");

    let reverted: Value = node.verb(["revert", "counter", "--json"]).await.json();
    assert_eq!((&reverted["to"], &reverted["state"]), (&1.into(), &"running".into()));
    assert_eq!(visit(&node).await, 3);
    let history: Value = node.verb(["history", "counter", "--json"]).await.json();
    let declared = history["current"]["body"].to_string();
    assert!(declared.contains("\"probe\":\"/peek\""), "{declared}");
}

#[tokio::test]
async fn the_history_keeps_the_last_healthy_version_also_with_an_operator() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().start().await;
    let key = mesh.admin(&node).await.display().to_string();
    let admin = async |args: &[&str]| node.verb([args, &["--operator-key", &key]].concat()).await;
    admin(&["apply", &write(&mesh, "app.toml", counter("one")).await]).await.ok();
    assert_eq!(visit(&node).await, 1);
    for number in 0..12 {
        let path = write(&mesh, "app.toml", counter(&format!("forbidden-{number}"))).await;
        let said = admin(&["apply", &path, "--wait", "0"]).await.ok();
        assert!(said.starts_with("declared counter\n") && said.contains("did not wait"), "{said}");
    }
    admin(&["apply", &write(&mesh, "app.toml", counter("two")).await]).await.ok();
    let said = admin(&["revert", "counter"]).await.ok();
    assert!(said.starts_with("back to version 1,"), "{said}");
    assert_eq!(visit(&node).await, 2);
}

#[tokio::test]
async fn deploying_again_continues_a_paused_update_and_fails_again_after_a_failure() {
    let mesh = TestMesh::new().await;
    let [a, b] = Up::start_all(["a", "b"].map(|name| mesh.node(name).http())).await;
    meet(&[&a, &b], PATIENCE).await;
    let manifest = async |bucket| {
        let text = counter(bucket).with("replicas = 1", "replicas = 2");
        write(&mesh, "app.toml", text.and("revert = \"manual\"\n")).await
    };
    let run = async |args: &[&str]| as_publisher(&mesh, &a, args).await;
    manifest("one").await;
    run(&["deploy"]).await.ok();
    manifest("two").await;
    let said = run(&["deploy", "--pause"]).await.ok();
    assert!(said.contains("paused the update") && said.contains("healthy on 1 of 2"), "{said}");
    assert_eq!(run(&["plan"]).await.code, Some(1));
    assert!(run(&["deploy"]).await.ok().contains("applied counter"));
    assert_eq!(update(&a).await["state"], "done");
    assert_eq!(run(&["plan"]).await.code, Some(0));

    manifest("forbidden").await;
    for _ in 0..2 {
        let why = run(&["deploy"]).await.refused();
        assert!(why.contains("/peek was answered with 503"), "{why}");
    }
}

#[tokio::test]
async fn an_apply_whose_version_is_replaced_meanwhile_fails() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().start().await;
    node.verb(["apply", &write(&mesh, "one.toml", counter("one")).await]).await.ok();
    let slow = write(&mesh, "two.toml", counter("two").and(SLOW)).await;
    let revert = async {
        eventually("the update is under way", PATIENCE, async || {
            let update = update(&node).await;
            holds(update["state"] == "updating", update)
        })
        .await;
        node.verb(["revert", "counter"]).await
    };
    let (applied, reverted) = tokio::join!(node.verb(["apply", &slow]), revert);
    assert!(reverted.ok().starts_with("back to version 1,"));
    let why = applied.refused();
    assert!(why.contains("was replaced meanwhile"), "{why}");
}

#[tokio::test]
async fn a_version_whose_nodes_are_unreachable_is_no_success_however_often_it_is_declared() {
    let mesh = TestMesh::new().await;
    let [a, mut b] = Up::start_all(["a", "b"].map(|name| mesh.node(name))).await;
    meet(&[&a, &b], PATIENCE).await;
    let manifest = async |bucket| {
        let text = counter(bucket).on("component.counter", "b").on("provider.counts", "a");
        write(&mesh, "app.toml", text).await
    };
    a.verb(["apply", &manifest("one").await]).await.ok();
    b.stop(PATIENCE).await;
    let why = a.verb(["apply", &manifest("two").await]).await.refused();
    assert!(why.contains("name=b"), "{why}");
    let why = as_publisher(&mesh, &a, &["deploy"]).await.refused();
    assert!(why.contains("name=b"), "{why}");
}

#[tokio::test]
async fn plan_works_in_a_project_and_shows_no_change_after_a_deploy() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().label("role", "compute").start().await;
    let (project, key) = (TestProject::new("first"), mesh.folder().join("publisher.key"));
    let run = async |args: &[&str]| {
        let mut command = node.command(args);
        command.arg("--key").arg(&key).current_dir(project.folder().join("src"));
        command::run(command).await
    };
    run(&["deploy"]).await.ok();
    assert_eq!(run(&["plan"]).await.ok(), "hello is declared like this already\n");
    project.edit("other");
    run(&["deploy", "--dry-run"]).await.ok();
    let plan = run(&["plan"]).await;
    assert_eq!(plan.code, Some(1), "{plan:#?}");
    assert!(plan.stdout.contains("code: ") && plan.stdout.contains("wattle deploy "), "{plan:#?}");
    assert_eq!(get(node.http().await, "any.example", "/").await.text, "first\n");
}

#[tokio::test]
async fn plan_shows_a_change_of_files_only_if_there_is_one() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let public = mesh.folder().join("public");
    fs::create_dir(&public).unwrap();
    let publish = async |text: &str| {
        fs::write(public.join("index.html"), text).unwrap();
        mesh.publisher().sign_beside(&public).await;
    };
    publish("first").await;
    mesh.publisher().sign(&paths::guest("hello"), &mesh.folder().join("hello.wasm")).await;
    let text = "app = \"site\"\n[component.site]\nwasm = \"hello.wasm\"\nfiles = \"public\"\n";
    let path = mesh.write("site.toml", text).display().to_string();
    node.verb(["apply", &path]).await.ok();
    node.verb(["plan", &path]).await.ok();
    publish("second").await;
    assert_eq!(node.verb(["plan", &path]).await.code, Some(1));
}
