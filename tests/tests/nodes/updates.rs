//! Updates: a new version is verified on one node after the other under steady requests, or the mesh rolls back.

use std::ffi::OsStr;

use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::steady::Steady;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

/// The counter on each of three nodes. It may only use the bucket `visits`, and responds with 503 otherwise.
fn counter(version: u32, bucket: &str) -> ManifestText {
    let config = format!("{{ bucket = \"{bucket}\", version = \"{version}\" }}");
    ManifestText::of_example("counter")
        .with("{ bucket = \"visits\" }", &config)
        .with("replicas = 1", "replicas = 3")
        .with("to = \"counts\"", "to = \"counts\"\nbuckets = [\"visits\"]")
        .and("\n[update]\nprobe = \"/peek\"\n")
}

/// The state of the only app's update, as seen by `node`.
async fn state(node: &TestNode) -> String {
    let apps = node.api("/v1/apps").await;
    apps["apps"][0]["update"]["state"].as_str().unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_version_passes_its_trial_node_by_node_or_is_rolled_back() {
    let mesh = TestMesh::new().await;
    let nodes = ["a", "b", "c"].map(|name| mesh.node(name).http());
    let [a, b, c] = Up::start_all(nodes).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    a.apply(&counter(1, "visits").write(&mesh, "1.toml").await).await.ok();
    assert_eq!(state(&a).await, "", "nothing runs that could be replaced");
    // The failure is predicted by probing the real component in a simulated copy of this mesh.
    let bad = counter(3, "others").write(&mesh, "3.toml").await;
    let path = bad.display().to_string();
    let foreseen = b.verb(["plan", &path, "--rehearse", "--seeds", "1"]).await;
    assert_eq!(foreseen.code, Some(4), "{foreseen:#?}");
    let why = "the request for /peek was answered with 503 Service Unavailable";
    let said = foreseen
        .stdout
        .lines()
        .find(|line| line.starts_with("the new version would be rolled back"));
    assert!(said.is_some_and(|line| line.ends_with(why)), "{foreseen:#?}");
    let steady = Steady::start(&[&a, &b, &c]).await;

    // Each wave lasts long enough for a busy machine to see it.
    let second = counter(2, "visits").and("healthy_after = \"4s\"\n");
    let said = a.apply(&second.write(&mesh, "2.toml").await).await;
    assert!(said.stderr.contains("updating, 1 of 3 nodes"), "{said:#?}");
    said.ok();
    a.sees_running("counter/counter", &[&a, &b, &c]).await;
    assert_eq!(state(&a).await, "done");

    // The second version keeps serving wherever the third one fails.
    let why = b.apply(&bad).await.refused();
    assert!(why.contains("rolled back") && why.contains("/peek was answered with 503"), "{why}");
    for node in [&a, &b, &c] {
        eventually("every node has gone back", PATIENCE, async || {
            let state = state(node).await;
            holds(state == "went-back", state)
        })
        .await;
        node.sees_running("counter/counter", &[&a, &b, &c]).await;
    }
    assert!(c.verb(["apps"]).await.ok().contains("rolled back to the previous version"));

    let next = counter(4, "visits").write(&mesh, "4.toml").await;
    c.verb([OsStr::new("apply"), next.as_os_str(), OsStr::new("--pause")]).await.ok();
    let paused = &c.api("/v1/apps").await["apps"][0]["update"];
    assert_eq!((&paused["state"], &paused["proven"]), (&"paused".into(), &1.into()), "{paused}");
    // A node's running components are gossiped separately from its verdict, and may arrive later.
    eventually("two nodes are said to run the version before", PATIENCE, async || {
        let why = c.verb(["why", "counter/counter"]).await.ok();
        holds(why.contains("paused") && why.matches("runs the previous version").count() == 2, why)
    })
    .await;
    c.apply(&next).await.ok();
    assert_eq!(state(&c).await, "done");

    let seen = steady.stop().await;
    assert!(seen.failed.is_empty(), "{:?}", seen.failed);
}
