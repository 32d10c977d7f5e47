//! Timers: only one of two nodes calls the component, once per scheduled time.

use std::collections::BTreeSet;

use serde_json::Value;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

/// The timer firings that the component received, in order.
async fn entries(node: &TestNode) -> Result<Vec<String>, String> {
    let text = node.call("timers/diary", "entries", "").await.map_err(|failure| failure.error)?;
    let list = text.strip_prefix("ok([").and_then(|rest| rest.strip_suffix("])"));
    let list = list.ok_or_else(|| format!("no list: {text}"))?;
    let entries = list.split(", ").map(|entry| entry.trim_matches('"').to_owned());
    Ok(entries.filter(|entry| !entry.is_empty()).collect())
}

#[tokio::test]
async fn a_timer_calls_one_node_of_its_component_once_per_occurrence() {
    let mesh = TestMesh::new().await;
    let [north, south] = Up::start_all([mesh.node("north"), mesh.node("south")]).await;
    meet(&[&north, &south], PATIENCE).await;
    let manifest = ManifestText::of_example("timers").with("every = \"1min\"", "every = \"1s\"");
    north.apply(&manifest.write(&mesh, "timers.toml").await).await.ok();
    north.sees_running("timers/diary", &[&north, &south]).await;
    let written = eventually("the component was called five times", PATIENCE, async || {
        let entries = entries(&north).await?;
        holds(entries.len() >= 5, &entries)?;
        Ok(entries)
    })
    .await;
    let different: BTreeSet<&String> = written.iter().collect();
    assert_eq!(different.len(), written.len(), "once for each time: {written:?}");
    assert!(written.iter().all(|entry| entry.starts_with("minute ")), "{written:?}");

    // Each node knows of it, whichever was called.
    for node in [&north, &south] {
        eventually("the last time is shown", PATIENCE, async || {
            let apps = node.api("/v1/apps").await;
            let minute = &apps["apps"][0]["timers"][0];
            let (last, next) = (&minute["last"], &minute["next"]);
            let is_known = [north.id(), south.id()].map(Value::from).contains(&last["node"]);
            holds(is_known && last["outcome"] == "done" && next.is_u64(), minute)
        })
        .await;
    }
    let night = &north.api("/v1/apps").await["apps"][0]["timers"][1];
    assert_eq!((&night["last"], &night["name"]), (&Value::Null, &"night".into()), "{night}");

    let wrong = ManifestText::of_example("messages").with(
        "[[subscribe]]",
        "[[timer]]\ncomponent = \"announcer\"\nevery = \"1h\"\n\n[[subscribe]]",
    );
    let why = north.apply(&wrong.write(&mesh, "wrong.toml").await).await.refused();
    assert!(why.contains("wattle:timers/handler"), "{why}");
}
