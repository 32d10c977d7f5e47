//! The harness shares compiled code between tests. If nodes refused it, the other tests would only get slower.

use std::fs;

use wattle_tests::TestMesh;
use wattle_tests::manifest::ManifestText;

const APP: &str = "app = \"one\"\n\n[component.echo]\nwasm = \"echo.wasm\"\n";

#[tokio::test]
async fn a_node_runs_the_code_that_an_earlier_mesh_has_compiled() {
    run_echo().await;
    assert_eq!(run_echo().await, (1, 1));
}

/// Runs a guest in a new mesh, and returns the number of files in the code cache before and after.
async fn run_echo() -> (usize, usize) {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let manifest = ManifestText::new(APP).write(&mesh, "one.toml").await;
    let files = || fs::read_dir(node.data().join("code")).unwrap().count();
    let before = files();

    node.run(&manifest, "one/echo", &node).await;
    assert_eq!(node.call("one/echo", "echo", "[1, 2]").await.unwrap(), "[1, 2]");

    let log = node.process().log();
    assert!(!log.contains("compiling again"), "{log}");
    (before, files())
}
