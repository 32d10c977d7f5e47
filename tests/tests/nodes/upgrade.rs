//! Upgrades of Wattle itself over the network. Releases are scripts, since a development binary is large.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use tokio::process::Command;
use wattle_contracts::wire;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds, within};
use wattle_tests::{TestMesh, TestNode, Up, paths};

/// The timeout of a command that waits for several restarts.
const RESTARTS_TIME: Duration = Duration::from_secs(240);

/// A signed release that runs the shell command `body`.
pub(crate) async fn release(mesh: &TestMesh, version: &str, body: &str) -> PathBuf {
    let script = format!("#!/bin/sh\n# wattle release {version}\n{body}\n");
    let file = mesh.write(&format!("wattle-{version}"), script);
    mesh.publisher().sign_beside(&file).await;
    file
}

/// A release that works.
pub(crate) async fn good_release(mesh: &TestMesh, version: &str) -> PathBuf {
    release(mesh, version, &format!("exec '{}' \"$@\"", paths::wattle().display())).await
}

/// Runs `command` to its end. Returns its exit status, and all that it has printed.
pub(crate) async fn finished(mut command: Command) -> (Option<i32>, String) {
    let output = command.kill_on_drop(true).output();
    let output = within("the upgrade", RESTARTS_TIME, output).await.unwrap();
    (output.status.code(), String::from_utf8([output.stderr, output.stdout].concat()).unwrap())
}

/// Runs `wattle upgrade FILE FLAGS`, signed with `key`.
pub(crate) async fn upgrade(
    node: &TestNode,
    file: &Path,
    key: &Path,
    flags: &str,
) -> (Option<i32>, String) {
    let start = ["upgrade".as_ref(), file.as_os_str(), "--key".as_ref(), key.as_os_str()];
    finished(node.command(start.into_iter().chain(flags.split_whitespace().map(OsStr::new)))).await
}

/// Waits until `node` sees these versions and states, in any order.
pub(crate) async fn shows(node: &TestNode, expected: &[&str]) {
    eventually(&format!("the nodes are {expected:?}"), RESTARTS_TIME, async || {
        let answer = node.verb(["upgrade", "status", "--json"]).await;
        let status: Value = serde_json::from_str(&answer.stdout).map_err(|_| answer.stderr)?;
        let state = |row: &Value| format!("{} {}", row["version"], row["state"]).replace('"', "");
        let states = status["nodes"].as_array().unwrap().iter().map(state);
        let mut states: Vec<_> =
            states.map(|it| it.replace(env!("CARGO_PKG_VERSION"), "old")).collect();
        states.sort();
        holds(states == expected, status)
    })
    .await;
}

#[tokio::test]
async fn nodes_roll_a_hanging_release_back_and_keep_a_good_one_across_restarts() {
    let mesh = TestMesh::new().await;
    let nodes = [mesh.node("a"), mesh.node("b"), mesh.node("packaged").args(["--no-upgrades"])];
    let [mut a, b, mut packaged] = Up::start_all(nodes).await;
    meet(&[&a, &b, &packaged], PATIENCE).await;
    let hanging = release(&mesh, "9.0.0", "exec sleep 600").await;

    // Even without operators, a node's key can't name a program.
    let (code, said) = upgrade(&a, &hanging, &a.data().join("node.key"), "").await;
    assert!(code == Some(1) && said.contains("admin"), "{said}");

    let (code, said) = upgrade(&a, &hanging, mesh.key(), "--healthy-after 1 --deadline 2").await;
    assert!(
        code == Some(1) && said.contains("9.0.0 failed: it was not healthy within 2 s"),
        "{said}"
    );
    shows(&b, &["old opted-out", "old rolled-back", "old waiting"]).await;
    assert!(b.verb(["status"]).await.ok().contains("the upgrade of Wattle has stopped"));

    let good = good_release(&mesh, "9.1.0").await;
    let (code, said) = upgrade(&a, &good, mesh.key(), "--healthy-after 1").await;
    assert!(code == Some(1) && said.contains("not all nodes run Wattle 9.1.0"), "{said}");
    shows(&b, &["9.1.0 done", "9.1.0 done", "old opted-out"]).await;
    a.assert_running();

    packaged.stop(PATIENCE).await;
    a.restart_without_flags().await;
    let (code, said) = upgrade(&a, &good, mesh.key(), "").await;
    assert!(code == Some(0) && !said.contains("switching"), "{said}");
    shows(&a, &["9.1.0 done", "9.1.0 done", "old waiting"]).await;
    a.verb(["leave"]).await.ok();
    assert_eq!(a.end(PATIENCE).await.code(), Some(0));
}

#[tokio::test]
async fn a_trial_survives_one_power_cut_and_is_rolled_back_after_the_second() {
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").start().await;
    let (code, said) = upgrade(&node, &good_release(&mesh, "0.2.9").await, mesh.key(), "").await;
    assert!(code == Some(1) && said.contains("add --force"), "{said}");

    let (good, flags) =
        (good_release(&mesh, "9.0.0").await, "--healthy-after 1h --deadline 2h --no-wait");
    assert_eq!(upgrade(&node, &good, mesh.key(), flags).await.0, Some(0));
    for _ in 0..2 {
        shows(&node, &["9.0.0 on-trial"]).await;
        // The release that it may roll back to has all of today's features.
        assert_eq!(node.api("/v1/nodes").await["nodes"][0]["reads"], wire::NEWEST);
        node.restart().await;
    }
    shows(&node, &["old rolled-back"]).await;
    assert!(node.verb(["upgrade", "status"]).await.ok().contains("interrupted 2 times"));
    let lists_it =
        async || node.verb(["status", "--check"]).await.stdout.contains("(upgrade-failed/");
    assert!(lists_it().await);
    node.verb(["upgrade".as_ref(), "cancel".as_ref(), "--key".as_ref(), mesh.key()]).await.ok();
    assert!(node.verb(["upgrade", "status"]).await.ok().starts_with("no upgrade is declared"));
    assert!(!lists_it().await);
}

#[tokio::test]
async fn a_node_moves_to_another_site_only_after_its_trial() {
    let mesh = TestMesh::new().await;
    let nodes = [mesh.node("office").label("cell", "hq"), mesh.node("till").label("cell", "north")];
    let [office, till] = Up::start_all(nodes).await;
    meet(&[&office, &till], PATIENCE).await;
    let (good, flags) =
        (good_release(&mesh, "9.0.0").await, "--site north --healthy-after 8 --no-wait");
    assert_eq!(upgrade(&office, &good, mesh.key(), flags).await.0, Some(0));
    let own_row = async || {
        let answer = till.verb(["upgrade", "status", "--json"]).await;
        let status: Value = serde_json::from_str(&answer.stdout).map_err(|_| answer.stderr)?;
        let row = status["nodes"].as_array().unwrap().iter().find(|row| row["node"] == till.id());
        row.cloned().ok_or(answer.stdout)
    };
    eventually("the till has switched", RESTARTS_TIME, async || {
        let row = own_row().await?;
        holds(row["version"] == "9.0.0", row)
    })
    .await;
    // The command doesn't wait for a node that is out of contact.
    meet(&[&office, &till], PATIENCE).await;

    let mut command = office.command(["site", "move", till.id(), "hq", "--yes"]);
    command.arg("--key").arg(mesh.key());
    let (code, said) = finished(command).await;
    assert!(code == Some(0) && said.contains("runs at hq"), "{said}");
    let row = eventually("the till responds", PATIENCE, &own_row).await;
    assert_eq!(row["version"], "9.0.0", "{row}");
}

#[tokio::test]
async fn a_store_that_serves_without_its_tiebreaker_holds_up_no_upgrade() {
    let mesh = TestMesh::new().await;
    let [a, b] = Up::start_all([mesh.node("a"), mesh.node("b")]).await;
    meet(&[&a, &b], PATIENCE).await;
    let app = "app = \"shop\"\n[provider.data]\ncontract = \"wasi:keyvalue\"\nreplicas = 2\ntiebreaker = { role = \"office\" }";
    a.apply(&mesh.write("app.toml", app)).await.ok();
    eventually("a replica announces the warning", PATIENCE, async || {
        let failing = a.api("/v1/apps").await["apps"][0]["providers"][0]["failing"].take();
        holds(failing.to_string().contains("tiebreaker"), failing)
    })
    .await;

    let good = good_release(&mesh, "9.0.0").await;
    let (code, said) = upgrade(&a, &good, mesh.key(), "--healthy-after 1").await;
    assert_eq!(code, Some(0), "{said}");
    shows(&b, &["9.0.0 done", "9.0.0 done"]).await;
}

/// An office, and a till for each entry of `shops`. Every shop has a store with these `settings`.
async fn chain<const N: usize>(
    mesh: &TestMesh,
    settings: &str,
    shops: [&str; N],
) -> (TestNode, [TestNode; N]) {
    let no_discovery = ["--no-mdns", "--host-directory", "off"];
    let office = mesh.node("office").label("cell", "hq").discovery(no_discovery).start().await;
    let address = office.nodes().await.get(office.id()).unwrap().addresses[0].clone();

    let tills = std::array::from_fn(|number| {
        let till = mesh.node(&format!("till-{number}")).label("cell", shops[number]);
        till.label("role", "till").discovery(no_discovery).args(["--join", &address])
    });
    let tills = Up::start_all(tills).await;
    office.sees(&tills.each_ref(), PATIENCE).await;

    let app = format!(
        "app = \"chain\"\n[provider.books]\ncontract = \"wasi:keyvalue\"\non = {{ cell = \"hq\" }}\n\
         [provider.shop]\ncontract = \"wasi:keyvalue\"\non = {{ role = \"till\" }}\nper = \"cell\"\n{settings}"
    );
    office.apply(&mesh.write("app.toml", app)).await.ok();
    (office, tills)
}

/// Waits until the output of `words` on `node` contains `part`.
async fn prints<const N: usize>(node: &TestNode, words: [&str; N], part: &str) {
    eventually(part, PATIENCE, async || {
        let answer = node.verb(words).await;
        holds(answer.stdout.contains(part), answer)
    })
    .await;
}

#[tokio::test]
async fn a_dark_shop_does_not_hold_up_the_office_that_has_its_tiebreaker() {
    let mesh = TestMesh::new().await;
    let settings = "replicas = 2\ntiebreaker = { cell = \"hq\" }";
    let (office, mut tills) = chain(&mesh, settings, ["north", "north"]).await;
    prints(&office, ["store", "ls", "chain", "--cell", "north"], "tiebreaker\n").await;
    tills.iter_mut().for_each(TestNode::kill);
    eventually("the shop is dark", PATIENCE, async || {
        let status = office.api("/v1/upgrade").await;
        let nodes = status["nodes"].as_array().unwrap();
        holds(nodes.iter().filter(|node| node["is_reachable"] == true).count() == 1, &status)
    })
    .await;

    let good = good_release(&mesh, "9.0.0").await;
    let (code, said) = upgrade(&office, &good, mesh.key(), "--healthy-after 1").await;
    assert!(code == Some(0) && said.contains("unreachable nodes upgrade when"), "{said}");
    shows(&office, &["9.0.0 done", "old waiting", "old waiting"]).await;
}

#[tokio::test]
async fn shops_wait_for_their_window_and_the_pilot_and_hear_of_a_rollback_in_another() {
    let mesh = TestMesh::new().await;
    let (office, [_north, south]) = chain(&mesh, "", ["north", "south"]).await;
    eventually("south is a leaf", PATIENCE, async || {
        let status = south.api("/v1/upgrade").await;
        holds(status["partial"] == true, status)
    })
    .await;
    office.verb(["site", "set", "north", "zone=Asia/Tokyo"]).await.ok();

    let broken = release(&mesh, "9.0.0", "exit 0").await;
    let mut declare = office.command(["upgrade".as_ref(), broken.as_os_str()]);
    declare.arg("--key").arg(mesh.key());
    declare.args(["--pilot", "north", "--window", "0 2 29 2 *", "--for", "1min", "--no-wait"]);
    let (code, said) = finished(declare).await;
    assert!(code == Some(0) && said.contains("no time zone, so they wait: hq, south;"), "{said}");
    for part in ["outside its maintenance window", "-02-29 02:00 Asia/Tokyo", "the pilot has not"] {
        prints(&office, ["upgrade", "status"], part).await;
    }

    let now = ["upgrade".as_ref(), "--now".as_ref(), "--key".as_ref(), mesh.key()];
    let (code, said) = finished(office.command(now)).await;
    assert!(code == Some(1) && said.contains("9.0.0 failed: it exited"), "{said}");
    prints(&south, ["upgrade", "status"], "9.0.0 failed: it exited").await;
    shows(&office, &["old rolled-back", "old waiting", "old waiting"]).await;
}
