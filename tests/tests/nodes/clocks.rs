//! Nodes whose wall clocks are wrong for a while, and certificates that expire.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::PathBuf;

use serde_json::Value;
use wattle_tests::clock::{Clock, DAY, HOUR};
use wattle_tests::http::HttpConnection;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

/// An app that answers at `/PATH` and runs on the node `on`.
async fn hello(mesh: &TestMesh, app: &str, path: &str, on: &str) -> PathBuf {
    let text = format!(
        "app = \"{app}\"\n[component.web]\nwasm = \"hello.wasm\"\n[[http]]\ncomponent = \"web\"\npath = \"/{path}\"\n"
    );
    ManifestText::new(text).on("component.web", on).write(mesh, &format!("{app}.toml")).await
}

async fn serves(gateway: SocketAddr, path: &str) {
    eventually(&format!("{path} is served"), PATIENCE, async || {
        let answer = HttpConnection::open(gateway).await.get("localhost", path).await;
        holds(answer.status == 200, answer.text)
    })
    .await;
}

/// Waits until the output of `verb` on `node` contains `part`, or no longer does.
async fn prints(node: &TestNode, verb: &str, part: &str, is_expected: bool) {
    eventually(&format!("`{part}` in `{verb}` is {is_expected}"), PATIENCE, async || {
        let text = node.verb([verb]).await.ok();
        holds(text.contains(part) == is_expected, text)
    })
    .await;
}

/// The certificate of `node`, as it describes it.
async fn certificate(node: &TestNode) -> Value {
    let nodes = node.api("/v1/nodes").await;
    nodes["nodes"].as_array().unwrap().iter().find(|one| one["self"] == true).unwrap()["paper"]
        .clone()
}

async fn is_renewed(node: &TestNode, before: &Value) {
    eventually(&format!("{} is renewed", node.name()), PATIENCE, async || {
        let now = certificate(node).await;
        holds(now["until"].as_u64() > before["until"].as_u64(), now)
    })
    .await;
}

#[tokio::test]
async fn timers_run_and_an_admin_changes_apps_once_a_clock_that_was_ahead_is_right() {
    if !Clock::is_available("a clock that was ahead") {
        return;
    }
    let mesh = TestMesh::new().await;
    let clock = Clock::new(mesh.folder(), "till");
    let mut till = mesh.node("till").clock(&clock).start().await;
    let admin = mesh.admin(&till).await;
    let as_admin = ["--operator-key".as_ref(), admin.as_os_str()];
    let apply = async |till: &TestNode, every: &str| {
        let text = ManifestText::of_example("timers").with("replicas = 2", "").with("1min", every);
        let file = text.write(&mesh, "timers.toml").await;
        let verb = [OsStr::new("apply"), file.as_os_str()];
        till.verb_on(&clock, verb.into_iter().chain(as_admin)).await.ok();
    };
    let timer = async |till: &TestNode| till.api("/v1/apps").await["apps"][0]["timers"][0].clone();
    let runs = async |till: &TestNode| {
        let due = timer(till).await["next"].as_u64().unwrap();
        eventually("the timer runs for the present time", PATIENCE, async || {
            let timer = timer(till).await;
            let planned = timer["last"]["planned"].as_u64().unwrap_or(0);
            holds((due..due + 600_000).contains(&planned), timer)
        })
        .await;
    };

    clock.set_offset(2 * HOUR);
    apply(&till, "1s").await;
    runs(&till).await;
    till.restart().await;
    clock.set_offset(0);
    runs(&till).await;
    // The node has started by the wrong clock, and takes signed calls all the same.
    let call = ["call", "timers/diary", "entries", ""].map(OsStr::new);
    till.verb(call.into_iter().chain(as_admin)).await.ok();
    till.restart().await;
    runs(&till).await;
    apply(&till, "2s").await;
    runs(&till).await;
    till.verb(["rm", "timers"].map(OsStr::new).into_iter().chain(as_admin)).await.ok();
    clock.set_offset(3 * HOUR);
    assert_eq!(till.api("/v1/apps").await["apps"], Value::Array(Vec::new()));
}

#[tokio::test]
async fn a_wrong_clock_is_reported_and_its_records_reach_other_cells() {
    if !Clock::is_available("a cell whose clock was ahead") {
        return;
    }
    let mesh = TestMesh::new().await;
    let clock = Clock::new(mesh.folder(), "site");
    let office = mesh.node("office").label("cell", "office").http();
    let site = mesh.node("site").label("cell", "site").clock(&clock);
    let [office, site] = Up::start_all([office, site]).await;
    meet(&[&office, &site], PATIENCE).await;

    clock.set_offset(2 * HOUR);
    let wrong = "ahead of that of the other node";
    prints(&site, "nodes", wrong, true).await;
    prints(&site, "apps", wrong, true).await;
    let said = site.apply(&hello(&mesh, "during", "during", "site").await).await.ok();
    assert!(said.contains(wrong), "{said}");
    office.has_logged("is held back").await;
    let remote = hello(&mesh, "remote", "remote", "office").await;
    let said =
        site.verb([OsStr::new("apply"), remote.as_os_str(), "--wait=1".as_ref()]).await.refused();
    assert!(said.contains(wrong), "{said}");

    clock.set_offset(0);
    let gateway = office.http().await;
    serves(gateway, "/during").await;
    serves(gateway, "/remote").await;
    office.apply(&hello(&mesh, "after", "after", "site").await).await.ok();
    office.apply(&hello(&mesh, "during", "moved", "site").await).await.ok();
    serves(gateway, "/after").await;
    serves(gateway, "/moved").await;
    for node in [&office, &site] {
        prints(node, "nodes", "the clock", false).await;
    }
}

#[tokio::test]
async fn a_node_that_boots_in_1970_serves_its_apps_names_its_clock_and_is_renewed() {
    if !Clock::is_available("a node that boots in 1970") {
        return;
    }
    let mesh = TestMesh::new().await;
    let clock = Clock::new(mesh.folder(), "till");
    let invite = mesh.invite(["--papers", "30d"]).await;
    let till = mesh.node("till").clock(&clock).http();
    // With the same flags at every start.
    let mut till = till.args(["--invite", &invite.token]).admitted().start().await;
    till.apply(&hello(&mesh, "shop", "shop", "till").await).await.ok();
    till.kill();
    clock.set_unix_time(60);
    till.restart().await;
    serves(till.http().await, "/shop").await;
    let wrong = "behind the date of this node's certificate";
    till.has_logged(wrong).await;
    prints(&till, "nodes", wrong, true).await;
    prints(&till, "apps", wrong, true).await;

    let before = certificate(&till).await;
    let office = mesh.node("office").start().await;
    meet(&[&office, &till], PATIENCE).await;
    let renew = ["mesh", "renew", till.id(), "--days", "90", "--key"].map(OsStr::new);
    office.verb(renew.into_iter().chain([mesh.key().as_os_str()])).await.ok();
    is_renewed(&till, &before).await;
    prints(&office, "nodes", "the clock", false).await;
    clock.set_offset(0);
    prints(&till, "nodes", "the clock", false).await;
}

#[tokio::test]
async fn a_partitioned_site_stays_connected_with_expired_certificates_until_renewal() {
    if !Clock::is_available("a site with expired certificates") {
        return;
    }
    let mesh = TestMesh::new().await;
    let clock = Clock::new(mesh.folder(), "all");
    let invite = mesh.invite(["--papers", "10d", "--uses", "2"]).await;
    let [till, store] = ["till", "store"].map(|name| mesh.node(name).invited(&invite.token));
    let nodes = [mesh.node("office"), till.http(), store].map(|node| node.clock(&clock));
    let [mut office, mut till, store] = Up::start_all(nodes).await;
    meet(&[&office, &till, &store], PATIENCE).await;
    let renewer = ["mesh", "renewer", office.id(), "--papers", "10d", "--expires", "365d", "--key"];
    office.verb(renewer.map(OsStr::new).into_iter().chain([mesh.key().as_os_str()])).await.ok();
    office.apply(&hello(&mesh, "shop", "shop", "store").await).await.ok();
    serves(till.http().await, "/shop").await;
    for node in [&till, &store] {
        eventually("the renewer and the other node are recorded", PATIENCE, async || {
            let nodes = node.api("/v1/nodes").await;
            holds(nodes["renewers"][0] == office.id(), nodes)?;
            for other in [&till, &store] {
                let said = node.verb(["history", &format!("admitted/{}", other.id())]).await.ok();
                holds(!said.contains("nothing is known"), said)?;
            }
            Ok(())
        })
        .await;
    }

    office.kill();
    clock.set_offset(20 * DAY);
    till.restart().await;
    till.has_logged("certificate has expired").await;
    prints(&till, "nodes", &format!("the certificate of {} expired", till.id()), true).await;
    serves(till.http().await, "/shop").await;
    assert_eq!(store.metrics().await.counter("cut_off"), 0);

    let before = certificate(&till).await;
    office.restart().await;
    is_renewed(&till, &before).await;
    prints(&store, "nodes", "expired at", false).await;
}
