//! Components that are run as command-line programs, on their own node and from another one.

use std::process::{Output, Stdio};

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::PATIENCE;
use wattle_tests::{TestMesh, TestNode, Up, paths};

const APP: &str = r#"app = "tools"

[component.command]
wasm = "command.wasm"
on = { role = "tools" }
config = { GREETING = "hello", LANG = "C" }
"#;

/// `wattle run` with `stdin`.
async fn run(node: &TestNode, flags: &[&str], arguments: &[&str], stdin: &[u8]) -> Output {
    let data = node.data().to_str().unwrap();
    let mut command = Command::new(paths::wattle());
    command.args(["run", "--data", data]).args(flags).arg("tools/command").args(arguments);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    input.write_all(stdin).await.unwrap();
    drop(input);
    tokio::time::timeout(PATIENCE, child.wait_with_output()).await.unwrap().unwrap()
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

#[tokio::test]
async fn a_command_runs_from_every_node_with_all_of_its_input() {
    let mesh = TestMesh::new().await;
    let tools = mesh.node("tools").label("role", "tools");
    let [tools, other] = Up::start_all([tools, mesh.node("other")]).await;
    meet(&[&tools, &other], PATIENCE).await;
    let manifest = ManifestText::new(APP).write(&mesh, "app.toml").await;
    other.verb(["apply".as_ref(), manifest.as_os_str()]).await.ok();
    // Every byte value, and more data than fits into one frame between nodes.
    let bytes: Vec<u8> = (0..=255).cycle().take(3 << 20).collect();

    for node in [&tools, &other] {
        let shown = run(node, &["--env", "LANG=de"], &["show", "--json", "a b"], b"").await;
        let lines = "argument --json\nargument a b\nGREETING=hello\nLANG=de\n";
        assert_eq!(text(&shown.stdout), lines, "{shown:?}");
        assert_eq!((shown.status.code(), text(&shown.stderr)), (Some(0), ""));

        let copied = run(node, &[], &["cat"], &bytes).await;
        assert!(copied.stdout == bytes, "{} of {}", copied.stdout.len(), bytes.len());

        let ended = run(node, &[], &["exit", "42"], b"").await;
        assert_eq!(ended.status.code(), Some(42), "{ended:?}");
        assert_eq!((text(&ended.stdout), text(&ended.stderr)), ("out\n", "err\n"));
        assert_eq!(run(node, &[], &["exit", "0"], b"").await.status.code(), Some(0));

        let failed = run(node, &[], &["fail"], b"").await;
        assert_eq!(failed.status.code(), Some(1), "{failed:?}");
        assert!(text(&failed.stderr).contains("Error: "), "{failed:?}");
    }

    // The output from before the timeout is kept, along with the error.
    let late = run(&other, &["--timeout", "5000"], &["sleep"], b"").await;
    assert_eq!((late.status.code(), text(&late.stdout)), (Some(125), "asleep\n"), "{late:?}");
    assert!(text(&late.stderr).contains("did not end within"), "{late:?}");
    let json = run(&other, &["--json"], &["exit", "7"], b"").await;
    let lines = "{\"stdout\":\"b3V0Cg==\"}\n{\"stderr\":\"ZXJyCg==\"}\n{\"exit\":7}\n";
    assert_eq!((json.status.code(), text(&json.stdout)), (Some(7), lines));

    // If the mesh has operators, one must sign a run on another node.
    let key = mesh.admin(&other).await;
    tools.knows_admin().await;
    let unsigned = run(&other, &[], &["cat"], b"").await;
    assert_eq!(unsigned.status.code(), Some(125), "{unsigned:?}");
    assert!(text(&unsigned.stderr).contains("--operator-key"), "{unsigned:?}");
    let flags = ["--operator-key", key.to_str().unwrap()];
    let signed = run(&other, &flags, &["cat"], b"signed").await;
    assert_eq!((signed.status.code(), text(&signed.stdout)), (Some(0), "signed"), "{signed:?}");
}

#[tokio::test]
async fn a_component_that_is_not_a_command_is_reported() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let app = "app = \"shop\"\n\n[component.pricing]\nwasm = \"pricing.wasm\"\n";
    let manifest = ManifestText::new(app).write(&mesh, "app.toml").await;
    node.verb(["apply".as_ref(), manifest.as_os_str()]).await.ok();
    let data = node.data().to_str().unwrap();
    let answer = wattle_tests::command::wattle(["run", "--data", data, "shop/pricing"]).await;
    assert_eq!(answer.code, Some(125), "{answer:?}");
    assert!(answer.stderr.contains("does not export wasi:cli/run"), "{answer:?}");
    assert!(answer.stderr.contains("example:shop/pricing"), "{answer:?}");
}
