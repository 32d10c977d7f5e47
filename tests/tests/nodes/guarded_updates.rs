//! Every change is guarded by its probe: with replicas that sleep, scale or are unreachable, across restarts, cells and operators.

use std::ffi::OsStr;
use std::path::Path;

use wattle_tests::command::Answer;
use wattle_tests::http::{HttpConnection, Pieces, get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::operator::Operator;
use wattle_tests::steady::Steady;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

const PROBE: &str = "\n[update]\nprobe = \"/peek\"\n";

/// The counter with its store on node `a`. It answers 503 with any other bucket than `one` and `two`.
fn counter(bucket: &str, placement: &str) -> ManifestText {
    ManifestText::of_example("counter")
        .with("\"visits\"", &format!("\"{bucket}\""))
        .with("replicas = 1", placement)
        .with("to = \"counts\"", "to = \"counts\"\nbuckets = [\"one\", \"two\"]")
        .on("provider.counts", "a")
}

async fn apply(mesh: &TestMesh, node: &TestNode, app: ManifestText, flags: &[&str]) -> Answer {
    let path = app.write(mesh, "app.toml").await;
    let verb = [OsStr::new("apply"), path.as_os_str()];
    node.verb(verb.into_iter().chain(flags.iter().map(OsStr::new))).await
}

/// Waits until `node` reports this state of the update.
async fn reaches(node: &TestNode, state: &str) {
    eventually(&format!("the update is {state}"), PATIENCE, async || {
        let apps = node.api("/v1/apps").await;
        holds(apps["apps"][0]["update"]["state"] == state, apps)
    })
    .await;
}

/// Counts one visit, so that the bucket in use now can be told from an empty one.
async fn mark(node: &TestNode) {
    assert_eq!(served(node.http().await, "a", "/").await.number(), 1);
}

async fn serves_marked(node: &TestNode) -> bool {
    served(node.http().await, "a", "/peek").await.number() > 0
}

fn failed_its_probe(answer: Answer) {
    let why = answer.refused();
    assert!(why.contains("/peek was answered with 503"), "{why}");
}

fn signed_by(key: &Path) -> [&str; 2] {
    ["--operator-key", key.to_str().unwrap()]
}

#[tokio::test]
async fn an_update_of_a_sleeping_component_is_probed_and_a_version_on_trial_keeps_running() {
    let mesh = TestMesh::new().await;
    let a = mesh.node("a").http().start().await;
    let range = "replicas = \"0..2\"\nscaling = { cooldown = \"1s\" }";
    apply(&mesh, &a, counter("one", range).and(PROBE), &[]).await.ok();
    a.sees_running("counter/counter", &[]).await;
    // Nobody calls it for longer than its cooldown.
    let slow = counter("two", range).and(PROBE).and("healthy_after = \"2s\"\n");
    apply(&mesh, &a, slow, &[]).await.ok();
    reaches(&a, "done").await;
    a.sees_running("counter/counter", &[]).await;

    apply(&mesh, &a, counter("bad", range).and(PROBE), &["--wait", "0"]).await.ok();
    assert_eq!(get(a.http().await, "a", "/").await.status, 200);
    reaches(&a, "went-back").await;
    assert!(serves_marked(&a).await);
}

#[tokio::test]
async fn a_site_that_was_unreachable_beyond_the_deadline_probes_the_update() {
    let mesh = TestMesh::new().await;
    let [a, mut shop] = Up::start_all([mesh.node("a"), mesh.node("shop").http()]).await;
    meet(&[&a, &shop], PATIENCE).await;
    let there = "on = { name = \"shop\" }";
    apply(&mesh, &a, counter("one", there).and(PROBE), &[]).await.ok();
    mark(&shop).await;
    shop.stop(PATIENCE).await;
    let bad = counter("bad", there).and(PROBE).and("healthy_after = \"1ms\"\ndeadline = \"2s\"\n");
    apply(&mesh, &a, bad, &[]).await.refused();
    reaches(&a, "stopped").await;

    shop.restart().await;
    reaches(&shop, "went-back").await;
    assert!(serves_marked(&shop).await);
}

#[tokio::test]
async fn a_node_that_missed_an_update_keeps_the_previous_version_until_the_probe_passes() {
    let mesh = TestMesh::new().await;
    let node = |name: &str, bucket: &str| {
        let values = mesh.folder().join(format!("values-{name}"));
        std::fs::create_dir(&values).unwrap();
        std::fs::write(values.join("bucket"), bucket).unwrap();
        let flags = ["--values-for", "counter", "--values-dir", values.to_str().unwrap()];
        mesh.node(name).http().args(flags)
    };
    let [a, mut late] = Up::start_all([node("a", "two"), node("late", "bad")]).await;
    meet(&[&a, &late], PATIENCE).await;
    apply(&mesh, &a, counter("one", "replicas = 2").and(PROBE), &[]).await.ok();
    mark(&a).await;
    late.stop(PATIENCE).await;
    let new = counter("own", "replicas = 2").with("\"own\"", "{ from_node = \"bucket\" }");
    apply(&mesh, &a, new.and(PROBE), &["--wait", "0"]).await.ok();
    reaches(&a, "done").await;

    for _ in 0..2 {
        late.restart().await;
        eventually("the probe fails there", PATIENCE, async || {
            let apps = late.verb(["apps"]).await.ok();
            holds(apps.contains("/peek was answered with 503"), apps)
        })
        .await;
        // Until the previous version has started there, its gateway uses the other node.
        eventually("the previous version serves there", PATIENCE, async || {
            holds(serves_marked(&late).await, "the new version")
        })
        .await;
    }
    assert!(!serves_marked(&a).await);
    std::fs::write(mesh.folder().join("values-late/bucket"), "two").unwrap();
    a.sees_running("counter/counter", &[&a, &late]).await;
    assert!(!serves_marked(&late).await);
}

#[tokio::test]
async fn a_pause_outlasts_the_restart_of_its_canary_and_apps_counts_both_versions() {
    let mesh = TestMesh::new().await;
    let nodes = ["b", "c"].map(|name| mesh.node(name).label("role", "web").http());
    let [b, c] = nodes;
    let [a, b, c] = Up::start_all([mesh.node("a"), b, c]).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    let web = "replicas = 2\non = { role = \"web\" }";
    apply(&mesh, &a, counter("one", web), &[]).await.ok();
    mark(&b).await;
    apply(&mesh, &a, counter("two", web), &["--pause"]).await.ok();
    let (mut canary, other) = if serves_marked(&b).await { (c, b) } else { (b, c) };

    canary.stop(PATIENCE).await;
    eventually("the other node is the only replica", PATIENCE, async || {
        let apps = other.api("/v1/apps").await;
        holds(apps["apps"][0]["update"]["nodes"] == 1, apps)
    })
    .await;
    canary.restart().await;
    eventually("both replicas are counted", PATIENCE, async || {
        let apps = a.verb(["apps"]).await.ok();
        let counts = apps.contains("2/2") && apps.contains("previous version on");
        holds(counts && apps.contains("paused, 1 of 2"), apps)
    })
    .await;
    assert!(serves_marked(&other).await && !serves_marked(&canary).await);
    apply(&mesh, &a, counter("two", web), &[]).await.ok();
    assert!(!serves_marked(&other).await);
}

#[tokio::test]
async fn the_waves_of_a_scaled_component_count_the_replicas_that_run() {
    let mesh = TestMesh::new().await;
    let [a, b] = Up::start_all([mesh.node("a").http(), mesh.node("b").http()]).await;
    meet(&[&a, &b], PATIENCE).await;
    let site = |version: u32| {
        let keys = format!(
            "replicas = \"1..2\"\nscaling = {{ target = 10 }}\nlimits = {{ concurrency = 2 }}\n\
             config = {{ version = \"{version}\" }}\n[[http]]"
        );
        ManifestText::streamer().with("[[http]]", &keys)
    };
    apply(&mesh, &a, site(1), &[]).await.ok();
    let (body, pieces) = Pieces::new();
    body.send("x".into()).await.unwrap();
    let mut connection = HttpConnection::open(a.http().await).await;
    let response = connection.send("POST", "a", "/", pieces).await;
    a.sees_running("streamer/streamer", &[&a, &b]).await;
    drop((response, connection));

    apply(&mesh, &a, site(2), &["--pause"]).await.ok();
    eventually("one replica has the previous version", PATIENCE, async || {
        let apps = a.verb(["apps"]).await.ok();
        holds(apps.contains("paused, 1 of 2") && apps.contains("previous version on"), apps)
    })
    .await;
}

#[tokio::test]
async fn a_canary_whose_calls_fail_rolls_back_long_before_it_would_be_healthy() {
    let mesh = TestMesh::new().await;
    let a = mesh.node("a").http().start().await;
    let policy = "\n[update]\nhealthy_after = \"5min\"\nmax_errors = \"5%\"\n";
    apply(&mesh, &a, counter("one", ""), &[]).await.ok();
    apply(&mesh, &a, counter("bad", "").and(policy), &["--wait", "0"]).await.ok();
    let http = a.http().await;
    eventually("the new version serves", PATIENCE, async || {
        let answer = get(http, "a", "/").await;
        holds(answer.status == 503, answer)
    })
    .await;
    served(http, "a", "/").await;
    reaches(&a, "went-back").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_link_by_another_operator_fails_no_request_and_a_removed_app_is_probed_too() {
    let mesh = TestMesh::new().await;
    let a = mesh.node("a").http().start().await;
    let admin = mesh.admin(&a).await;
    let ben = Operator::added(&mesh, (&a, &admin), "ben", &["--app", "counter"]).await.file();
    apply(&mesh, &a, counter("one", "").and(PROBE), &signed_by(&ben)).await.ok();
    let steady = Steady::start(&[&a]).await;
    let unlinked = || counter("one", "").with("\"one\", ", "").and(PROBE);
    failed_its_probe(apply(&mesh, &a, unlinked(), &signed_by(&admin)).await);
    let seen = steady.stop().await;
    assert!(seen.failed.is_empty() && !seen.numbers.is_empty(), "{:?}", seen.failed);

    a.verb(["rm", "counter"].into_iter().chain(signed_by(&admin))).await.ok();
    failed_its_probe(apply(&mesh, &a, unlinked(), &signed_by(&ben)).await);
    assert_eq!(get(a.http().await, "a", "/peek").await.status, 404);
    apply(&mesh, &a, counter("one", "").and(PROBE), &signed_by(&admin)).await.ok();
    assert!(serves_marked(&a).await);
}

#[tokio::test]
async fn an_operator_deploys_to_another_cell_through_a_node_that_is_no_bridge() {
    let mesh = TestMesh::new().await;
    let [a, b, c] = ["a", "b", "c"].map(|name| mesh.node(name).label("cell", "office"));
    let shop = mesh.node("shop").label("cell", "shop").http();
    let [a, b, c, shop] = Up::start_all([a, b, c, shop]).await;
    let office = [&a, &b, &c];
    let inner = eventually("the cells know each other", PATIENCE, async || {
        let seen = shop.nodes().await;
        let is_inner = |node: &&TestNode| seen.get(node.id()).is_some_and(|one| !one.bridge);
        let bridges = seen.nodes.iter().filter(|node| node.bridge && node.cell == "office");
        let is_whole = seen.nodes.len() == 4 && bridges.count() == 2;
        let inner = office.into_iter().find(is_inner).filter(|_| is_whole);
        inner.ok_or_else(|| format!("{seen:?}"))
    })
    .await;
    let admin = mesh.admin(inner).await;
    let site = ManifestText::streamer().on("component.streamer", "shop");
    apply(&mesh, inner, site, &[&signed_by(&admin)[..], &["--wait", "0"]].concat()).await.ok();
    served(shop.http().await, "a", "/bytes/3").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_wake_a_component_wait_for_their_turn() {
    let mesh = TestMesh::new().await;
    let a = mesh.node("a").http().start().await;
    let keys = "replicas = \"0..1\"\nscaling = { cooldown = \"1s\" }\nlimits = { concurrency = 1 }";
    apply(&mesh, &a, counter("one", keys), &[]).await.ok();
    a.sees_running("counter/counter", &[]).await;
    let http = a.http().await;
    let calls: Vec<_> = (0..20).map(|_| tokio::spawn(get(http, "a", "/"))).collect();
    for call in calls {
        let answer = call.await.unwrap();
        assert_eq!(answer.status, 200, "{answer:?}");
    }
    assert_eq!(get(http, "a", "/peek").await.number(), 20);
}
