//! An offline site runs, updates and rolls back on its own, and dials nobody until it is declared online.

use serde_json::{Value, json};
use wattle_tests::http::served;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode};

use super::trips::meet_in_cell;
use super::{Gap, bundle, node_of};
use crate::old_backups::{is_recorded, keys, restore};
use crate::orphans::{put, shop};

/// The counter on the ship, without `per`. It may only use the bucket `visits`, and responds with 503 otherwise.
fn counter(bucket: &str) -> ManifestText {
    let on = "on = { cell = \"ship\" }";
    ManifestText::of_example("counter")
        .with("bucket = \"visits\"", &format!("bucket = \"{bucket}\""))
        .with("[component.counter]", &format!("[component.counter]\n{on}"))
        .with("[provider.counts]", &format!("[provider.counts]\n{on}"))
        .with("to = \"counts\"", "to = \"counts\"\nbuckets = [\"visits\"]")
        .and("\n[update]\nprobe = \"/peek\"\n")
}

#[tokio::test]
async fn an_offline_site_rolls_a_version_back_and_reports_that_on_the_same_trip() {
    let gap = Gap::start(TestMesh::new().await, |up| up).await;
    let Gap { office, ship, mesh, .. } = &gap;
    office.apply(&counter("visits").write(mesh, "1.toml").await).await.ok();
    assert_eq!(gap.trip().await.0["apps"], json!(["counter runs version 1"]));
    assert_eq!(served(ship.http().await, "any", "/").await.number(), 1);
    let shows = async |verb: &[&str], part: &str| {
        eventually(&format!("the office shows `{part}`"), PATIENCE, async || {
            let text = office.verb(verb).await.ok();
            holds(text.contains(part), text)
        })
        .await;
    };
    shows(&["status"], " s ago, runs version 1").await;
    let health = &office.api("/v1/apps").await["apps"][0]["health"];
    assert_eq!((&health["state"], &health["needs_attention"]), (&"offline".into(), &false.into()));
    assert_eq!(office.nodes().await.status(ship.id()), "offline");
    assert!(ship.verb(["bundle", "status"]).await.ok().contains("last word from hq"));
    let survive = office.verb(["survive"]).await.ok();
    assert!(survive.starts_with("Any one machine may fail, except ship "), "{survive}");

    let pilot = counter("others").and("first = { cell = \"ship\" }\n");
    let refusal = office.apply(&pilot.write(mesh, "pilot.toml").await).await.refused();
    assert!(refusal.contains("selects the offline site ship"), "{refusal}");
    let said = office.apply(&counter("others").write(mesh, "2.toml").await).await.ok();
    assert!(said.contains("ship is offline; it takes version 2 with its next bundle"), "{said}");
    let outcome = gap.trip().await.0["apps"][0].to_string();
    assert!(outcome.contains("runs version 1 (rolled back: "), "{outcome}");
    assert_eq!(served(ship.http().await, "any", "/").await.number(), 2);
    shows(&["bundle", "status"], "counter: rolled back: ").await;
    office.verb(["bundle", "offline", "ship", "--expect", "1s"]).await.ok();
    shows(&["status", "counter"], "the last word is older than the expected 1s").await;
}

#[tokio::test]
async fn an_offline_site_needs_no_office_for_its_stores_and_timers_and_dials_nobody() {
    let mut gap = Gap::start(TestMesh::new().await, |up| up).await;
    let timers = ManifestText::of_example("timers")
        .with("replicas = 2", "per = \"cell\"")
        .with("every = \"1min\"", "every = \"1s\"\nduring_partition = \"majority\"")
        .with(
            "[provider.pages]",
            "[provider.pages]\nper = \"cell\"\nreplicas = 2\ntiebreaker = { cell = \"hq\" }",
        );
    let said = gap.office.apply(&timers.write(&gap.mesh, "timers.toml").await).await.ok();
    assert!(said.contains("has no tiebreaker offline at ship"), "{said}");
    gap.trip().await;

    // Even with the office's address, which it has from before it went offline.
    let nodes = gap.office.api("/v1/nodes").await;
    let mut all = nodes["nodes"].as_array().unwrap().iter();
    let address = all.find(|node| node["self"] == true).unwrap()["addresses"][0].as_str().unwrap();
    assert!(gap.ship.stop(PATIENCE).await.success());
    gap.ship.discover(["--no-mdns", "--host-directory", "off", "--join", address]);
    gap.ship.restart().await;
    let Gap { office, ship, stick, .. } = &gap;
    let restarted = ship.api("/v1/apps").await["apps"][0]["timers"][0]["next"].as_u64().unwrap();
    eventually("the timer has written to the store", PATIENCE, async || {
        let last = &ship.api("/v1/apps").await["apps"][0]["timers"][0]["last"];
        let is_own = last["node"] == ship.id() && last["planned"].as_u64() > Some(restarted);
        holds(is_own && last["outcome"] == "done", last)
    })
    .await;
    let taken: Value = bundle(ship, "sync", stick, &["--json"]).await.json();
    assert!(taken["apps"][0].as_str().unwrap().starts_with("timers runs version 1"), "{taken}");
    bundle(office, "sync", stick, &[]).await.ok();
    for node in [office, ship] {
        assert_eq!(node.metrics().await.counter("dials"), 0);
    }

    office.verb(["bundle", "online", "ship"]).await.ok();
    meet(&[office, ship], PATIENCE).await;
    eventually("the ship knows that it is online", PATIENCE, async || {
        let text = ship.verb(["bundle", "status"]).await.ok();
        holds(text.contains("no site is offline"), text)
    })
    .await;
}

#[tokio::test]
async fn an_offline_site_serves_once_both_its_machines_are_restored() {
    let gap = Gap::new().await;
    gap.office.verb(["apply", &shop(&gap.mesh, "per = \"cell\"")]).await.ok();
    gap.trip().await;
    put(&gap.ship, "receipt").await;
    let second = node_of(&gap.mesh, "ship", "second").start().await;
    meet_in_cell(&[&gap.ship, &second]).await;
    is_recorded(&gap.ship, &second).await;
    is_recorded(&second, &gap.ship).await;
    assert_eq!(keys(&second, "shop/data").await, "receipt\n");

    let mut machines = [gap.ship, second];
    let backup = |node: &TestNode| gap.mesh.folder().join(format!("backup-{}", node.name()));
    for node in &machines {
        node.verb(["backup", backup(node).to_str().unwrap()]).await.ok();
    }
    machines.iter_mut().for_each(TestNode::kill);
    for node in &mut machines {
        restore(node, &backup(node)).await;
    }
    assert_eq!(keys(&machines[0], "shop/data").await, "receipt\n");
}
