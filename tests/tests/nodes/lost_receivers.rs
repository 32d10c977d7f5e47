//! The warnings about changes that leave messages without a receiver.

use serde_json::Value;
use wattle_tests::TestMesh;
use wattle_tests::manifest::ManifestText;

const TILLS: &str = r#"app = "tills"
[provider.sales]
contract = "wattle:messaging"
subjects = ["sales.>"]
"#;

const OFFICE: &str = r#"app = "office"
[component.ledger]
wasm = "ledger.wasm"
uses = ["book"]
[provider.book]
contract = "wasi:keyvalue"
[[subscribe]]
component = "ledger"
"#;

const WARNING: &str = "the group `office/office` stops receiving `sales.>`, which can still be";

#[tokio::test]
async fn each_command_warns_before_the_messages_of_another_app_lose_their_receiver() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let office = async |subjects: &str, file: &str| {
        let text = ManifestText::new(format!("{OFFICE}subjects = [\"{subjects}\"]\n"));
        text.write(&mesh, file).await.display().to_string()
    };
    let right = office("sales.>", "right.toml").await;
    let typo = office("sale.>", "typo.toml").await;
    node.apply(&ManifestText::new(TILLS).write(&mesh, "tills.toml").await).await.ok();
    let warnings = async |command: &[&str]| {
        node.verb(command.iter().copied()).await.ok().matches(WARNING).count()
    };
    assert_eq!(warnings(&["app", "apply", &right]).await, 0);

    let planned = node.verb(["app", "plan", &typo, "--json"]).await;
    assert_eq!(planned.code, Some(1), "{planned:?}");
    let planned: Value = serde_json::from_str(&planned.stdout).unwrap();
    assert!(planned["warnings"][0].as_str().unwrap().starts_with(WARNING), "{planned}");
    assert_eq!(warnings(&["app", "apply", &typo]).await, 1);

    // Nobody subscribes to the sales now, so the repair loses nothing.
    assert_eq!(warnings(&["app", "revert", "office", "1"]).await, 0);
    assert_eq!(warnings(&["app", "revert", "office", "2", "--dry-run"]).await, 1);
    assert_eq!(warnings(&["app", "revert", "office", "2"]).await, 1);

    assert_eq!(warnings(&["app", "apply", &right]).await, 0);
    assert_eq!(warnings(&["app", "rm", "office"]).await, 1);
}
