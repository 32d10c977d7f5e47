//! `wattle:messaging@0.2.0`: messages to one site, scheduled messages, and rejections.

mod later;
pub(crate) mod one_site;

use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode};

/// A component that handles its own messages, whose bodies are scripts.
const MANIFEST: &str = r#"app = "plant"

[component.desk]
wasm = "dispatcher.wasm"
uses = ["data", "alarms"]

[provider.data]
contract = "wattle:sql"

[provider.alarms]
contract = "wattle:messaging"
subjects = ["alarms.>"]
outbox = "data"

[[subscribe]]
component = "desk"
subjects = ["alarms.>"]
inbox = "data"
"#;

pub(crate) const CREATE_SEEN: &str = "CREATE TABLE IF NOT EXISTS seen (what text)";
pub(crate) const SEEN: &str = "SELECT group_concat(what, ' ') FROM seen";

/// The subject and the body of a message whose handler notes `what`.
fn note(what: &str) -> String {
    format!("alarms.a INSERT INTO seen VALUES ('{what}')")
}

/// Runs a script in `component`, and returns its result or its error.
pub(crate) async fn try_in(
    node: &TestNode,
    component: &str,
    script: &str,
) -> Result<String, String> {
    let result = node.call(component, "run", &format!("\"{script}\"")).await;
    let result = result.map_err(|failure| failure.error)?;
    let value = result.strip_prefix("ok(\"").and_then(|rest| rest.strip_suffix("\")"));
    value.map(Into::into).ok_or(result)
}

async fn run(node: &TestNode, script: &str) -> String {
    try_in(node, "plant/desk", script).await.unwrap()
}

/// Waits until the first value of a query on `store` is `expected`.
pub(crate) async fn becomes(node: &TestNode, store: &str, query: &str, expected: &str) {
    eventually(&format!("`{query}` gives `{expected}`"), PATIENCE, async || {
        let answer = node.verb(["sql", store, "--csv", query]).await;
        holds(answer.stdout.lines().nth(1) == Some(expected), answer)
    })
    .await;
}

async fn has_seen(node: &TestNode, expected: &str) {
    becomes(node, "plant/data", SEEN, expected).await;
}

async fn declare(mesh: &TestMesh, node: &TestNode, manifest: ManifestText) {
    node.run(&manifest.write(mesh, "plant.toml").await, "plant/desk", node).await;
    run(node, CREATE_SEEN).await;
}

#[tokio::test]
async fn a_rejected_message_is_parked_at_once_and_changes_nothing() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").args(["--outbox-tries", "1000"]).start().await;
    declare(&mesh, &node, ManifestText::new(MANIFEST)).await;
    let publish = async |subject: &str, script: &str| {
        node.verb(["publish", subject, script, "--durable"]).await.ok();
    };

    // It does not matter how the handler ends, and its own text is no rejection.
    publish("alarms.text", "fail rejected: by its text").await;
    for (what, end) in [("returns", "SELECT 1"), ("fails", "fail no"), ("traps", "trap")] {
        let script = format!("INSERT INTO seen VALUES ('{what}'); reject it {what}; {end}");
        publish("alarms.a", &script).await;
    }
    publish("alarms.a", "INSERT INTO seen VALUES ('next')").await;
    has_seen(&node, "next").await;
    let parked = eventually("the rejected messages are parked", PATIENCE, async || {
        let parked = node.verb(["outbox", "parked"]).await.ok();
        let is_listed = |what| parked.contains(&format!("can't handle the message: it {what}"));
        holds(["returns", "fails", "traps"].into_iter().all(is_listed), &parked).map(|()| parked)
    })
    .await;
    assert!(!parked.contains("by its text"), "{parked}");

    let outside = try_in(&node, "plant/desk", "reject no message").await.unwrap_err();
    assert!(outside.contains("no-message"), "{outside}");
}

#[tokio::test]
async fn an_app_that_is_linked_to_the_outbox_of_another_learns_its_outcomes() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    declare(&mesh, &node, ManifestText::new(MANIFEST)).await;
    let guest = ManifestText::new("app = \"guest\"\n[component.c]\nwasm = \"dispatcher.wasm\"\n");
    node.run(&guest.write(&mesh, "guest.toml").await, "guest/c", &node).await;
    for (contract, target) in [("wattle:sql", "plant/data"), ("wattle:messaging", "plant/alarms")] {
        node.verb(["app", "link", "put", "guest/c", contract, target]).await.ok();
    }

    let send = format!("send default {}", note("sent"));
    let id = eventually("the links are in force", PATIENCE, async || {
        try_in(&node, "guest/c", &send).await
    })
    .await;
    eventually("the message is handled", PATIENCE, async || {
        let outcome = try_in(&node, "guest/c", &format!("outcome {id}")).await?;
        holds(outcome == "Handled", outcome)
    })
    .await;
}

#[tokio::test]
async fn the_outbox_needs_a_database_a_link_to_it_and_its_functions() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let component = |name: &str, uses: &str| {
        format!("[component.{name}]\nwasm = \"dispatcher.wasm\"\nuses = {uses}\n")
    };
    let granted = |name: &str, functions: &str| {
        component(name, r#"["data"]"#)
            + &format!(
                "[[link]]\nfrom = \"{name}\"\ncontract = \"wattle:messaging/producer@0.1.0\"\n\
                 to = \"alarms\"\nfunctions = {functions}\n"
            )
    };
    let manifest = ManifestText::new(MANIFEST)
        .and("[provider.plain]\ncontract = \"wattle:messaging\"\nsubjects = [\"alarms.>\"]\n")
        .and(&component("direct", r#"["data", "plain"]"#))
        .and(&component("unlinked", r#"["alarms"]"#))
        .and(&granted("old", r#"["publish", "publish-durable"]"#))
        .and(&granted("timer", r#"["schedule", "cancel"]"#));
    declare(&mesh, &node, manifest).await;
    for name in ["direct", "unlinked", "old", "timer"] {
        node.sees_running(&format!("plant/{name}"), &[&node]).await;
    }
    let refuses = async |name: &str, script: &str, expected: &str| {
        let why = try_in(&node, &format!("plant/{name}"), script).await.unwrap_err();
        assert!(why.contains(expected), "{name}: {script}: {why}");
    };

    let id = run(&node, &format!("send default {}", note("sent"))).await;
    let outcome = format!("outcome {id}");
    for script in ["send default alarms.a", "schedule k +0 alarms.a", "cancel k", &outcome] {
        refuses("direct", script, "`plant/plain` has no outbox").await;
        refuses("unlinked", script, "add `data` to its `uses`").await;
        let function = script.split(' ').next().unwrap();
        refuses("old", script, &format!("the function `{function}`")).await;
    }
    refuses("timer", "schedule-to default k +0 alarms.a", "the function `send`").await;
    let allowed = try_in(&node, "plant/timer", "schedule k +60000 alarms.a; cancel k").await;
    assert_eq!(allowed.unwrap(), "true");

    for (script, expected) in [
        ("schedule k +0 other.a", "its `subjects` say what may be published"),
        ("schedule k +0 alarms..a", "BadSubject"),
        (&format!("schedule {} +0 alarms.a", "k".repeat(256)), "the key has 256 bytes"),
        (&format!("schedule k {} alarms.a", u64::MAX), "after the year 9999"),
        (&format!("send default,+{} alarms.a", u64::MAX), "after the year 9999"),
        ("send - alarms.a", "at least one letter or digit"),
        ("outcome nonsense/1", "publisher is malformed"),
    ] {
        refuses("desk", script, expected).await;
    }
    has_seen(&node, "sent").await;
}
