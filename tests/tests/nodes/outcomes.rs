//! Health and updates are judged by the outcomes of routes, subscriptions and timers.

use std::ffi::OsStr;
use std::time::Duration;

use serde_json::Value;
use wattle_tests::http::{get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

/// The counter with its store on node `a`. It answers 503 with any other bucket than `one` and `two`.
fn counter(bucket: &str) -> ManifestText {
    ManifestText::of_example("counter")
        .with("\"visits\"", &format!("\"{bucket}\""))
        .with("to = \"counts\"", "to = \"counts\"\nbuckets = [\"one\", \"two\"]")
        .on("provider.counts", "a")
}

/// The first app as `node` describes it, once `is_reached`. `work` runs before each look.
async fn app_once(
    node: &TestNode,
    what: &str,
    work: impl AsyncFn(),
    is_reached: impl Fn(&Value) -> bool,
) -> Value {
    eventually(what, PATIENCE, async || {
        work().await;
        let app = node.api("/v1/apps").await["apps"][0].take();
        holds(is_reached(&app), &app)?;
        Ok(app)
    })
    .await
}

#[tokio::test]
async fn the_office_sees_that_a_route_fails_at_a_shop_until_it_succeeds_again() {
    let mesh = TestMesh::new().await;
    let shop = mesh.node("a").label("cell", "shop").args(["--name", "a"]).http();
    let [office, shop] = Up::start_all([mesh.node("office").label("cell", "hq"), shop]).await;
    meet(&[&office, &shop], PATIENCE).await;
    let at_shop = |bucket| counter(bucket).on("component.counter", "a");
    office.apply(&at_shop("bad").write(&mesh, "app.toml").await).await.ok();

    let http = shop.http().await;
    let request = async || drop(get(http, "a", "/").await);
    let app =
        app_once(&office, "it fails", request, |app| app["health"]["state"] == "failing").await;
    let note = &app["health"]["sites"][0]["notes"][0]["text"];
    assert_eq!(note, "requests that read / fail on a; see: wattle logs counter");
    let nodes = office.api("/v1/nodes").await.to_string();
    assert!(!nodes.contains("wattle.backlog"), "{nodes}");

    office.apply(&at_shop("one").write(&mesh, "app.toml").await).await.ok();
    app_once(&office, "it serves", request, |app| app["health"]["state"] == "serving").await;
}

#[tokio::test]
async fn a_version_whose_first_requests_fail_after_a_restart_is_rolled_back() {
    let mesh = TestMesh::new().await;
    let mut a = mesh.node("a").http().start().await;
    a.apply(&counter("one").write(&mesh, "app.toml").await).await.ok();
    // A pipeline deploys the same files again.
    for _ in 0..2 {
        a.apply(&counter("bad").write(&mesh, "app.toml").await).await.ok();
    }
    a.restart().await;

    let http = a.http().await;
    let request = async || drop(get(http, "a", "/").await);
    let app =
        app_once(&a, "a rollback", request, |app| app["update"]["state"] == "went-back").await;
    let text = app["update"]["text"].as_str().unwrap();
    assert!(
        text.contains("requests that read / have failed") && text.contains("returns if"),
        "{text}"
    );
    served(http, "a", "/").await;

    let said = a.verb(["app", "revert", "counter"]).await.ok();
    assert!(
        said.contains("withdraws the failed version") && said.contains("\"bad\" -> \"one\""),
        "{said}"
    );
    assert!(!said.contains("calls of"), "{said}");
}

#[tokio::test]
async fn apply_waits_for_the_verdict_on_calls_that_fail() {
    let mesh = TestMesh::new().await;
    let a = mesh.node("a").http().start().await;
    let http = a.http().await;
    let bad = counter("bad").write(&mesh, "bad.toml").await;
    let apply_under_load = async || {
        get(http, "a", "/").await;
        let load = async {
            loop {
                get(http, "a", "/").await;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            answer = a.apply(&bad) => answer,
            () = load => unreachable!(),
        }
    };

    // The first version has nothing to roll back to.
    a.apply(&bad).await.ok();
    let said = apply_under_load().await.ok();
    assert!(said.starts_with("declared counter\nnote: calls of counter/counter fail"), "{said}");

    // Without calls, the update finishes. The same command then meets the first ones.
    a.apply(&counter("one").write(&mesh, "good.toml").await).await.ok();
    served(http, "a", "/").await;
    a.apply(&bad).await.ok();
    let why = apply_under_load().await.refused();
    assert!(why.contains("requests that read / have failed"), "{why}");
}

#[tokio::test]
async fn a_version_returns_if_the_previous_one_fails_too() {
    let mesh = TestMesh::new().await;
    let [mut a, b] = Up::start_all([mesh.node("a"), mesh.node("b").http()]).await;
    meet(&[&a, &b], PATIENCE).await;
    for bucket in ["one", "two"] {
        let app = counter(bucket).on("component.counter", "b");
        b.apply(&app.write(&mesh, "app.toml").await).await.ok();
    }

    a.kill();
    let http = b.http().await;
    let request = async || drop(get(http, "a", "/").await);
    app_once(&b, "a rollback", request, |app| app["update"]["state"] == "went-back").await;
    app_once(&b, "the return", request, |app| app["update"]["state"] == "done").await;
}

#[tokio::test]
async fn apply_fails_if_the_regular_runs_of_a_timer_fail_in_the_new_version() {
    let mesh = TestMesh::new().await;
    let a = mesh.node("a").start().await;
    let poller = |options: &str| {
        let app = ManifestText::of_example("timers").with("every = \"1min\"", "every = \"1s\"");
        app.with("replicas = 2", "replicas = 1")
            .with("to = \"pages\"", &format!("to = \"pages\"{options}"))
    };
    a.apply(&poller("").write(&mesh, "app.toml").await).await.ok();
    let has_run = |app: &Value| app["components"][0]["calls"][a.id()]["calls"].as_u64() > Some(6);
    app_once(&a, "six runs", async || {}, has_run).await;

    let broken = poller("\nbuckets = [\"misspelt\"]").write(&mesh, "app.toml").await;
    let why = a.verb([OsStr::new("apply"), broken.as_os_str()]).await.refused();
    assert!(
        why.contains("rolled back") && why.contains("runs of the timer minute have failed"),
        "{why}"
    );
}

#[tokio::test]
async fn a_timer_moves_to_the_node_on_which_it_succeeds_and_the_app_serves() {
    let mesh = TestMesh::new().await;
    let [a, b] = ["a", "b"].map(|name| mesh.node(name).label("cable", name));
    let [a, b] = Up::start_all([a, b]).await;
    meet(&[&a, &b], PATIENCE).await;

    // The rank of the nodes is unknown, so the device is at each of them in turn.
    for (cable, node) in [("a", &a), ("b", &b)] {
        let device =
            format!("[provider.device-{cable}]\nper = \"cable\"\non = {{ cable = \"{cable}\" }}");
        let app = ManifestText::of_example("timers")
            .with("every = \"1min\"", "every = \"1s\"")
            .with("[provider.pages]", &device)
            .with("to = \"pages\"", &format!("to = \"device-{cable}\""));
        let path = app.write(&mesh, "app.toml").await;
        let flags = ["--at-once", "--new-stores"].map(OsStr::new);
        a.verb([OsStr::new("apply"), path.as_os_str()].into_iter().chain(flags)).await.ok();

        let succeeds = |app: &Value| {
            let last = &app["timers"][0]["last"];
            let has_failing = app["health"].to_string().contains("runs of the timer");
            last["outcome"] == "done" && last["node"] == node.id() && !has_failing
        };
        app_once(&a, "the timer succeeds", async || {}, succeeds).await;
    }
}
