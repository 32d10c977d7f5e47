//! Apps cross the gap, whichever sticks arrive and whichever node reads them.

use serde_json::Value;
use wattle_tests::http::served;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestNode, command};

use super::{Gap, bundle, count, node_of};

pub(super) const APP: &str = r#"app = "chain"

[component.till]
wasm = "counter.wasm"
on = { cell = "ship" }
per = "cell"
uses = ["counts"]

[provider.counts]
contract = "wasi:keyvalue"
on = { cell = "ship" }
per = "cell"

[[http]]
component = "till"
"#;

#[tokio::test]
async fn an_app_and_its_patch_arrive_although_sticks_are_lost_late_and_repeated() {
    let gap = Gap::new().await;
    let Gap { office, ship, stick, mesh } = &gap;
    let manifest = ManifestText::new(APP).write(mesh, "app.toml").await;
    office.apply(&manifest).await.ok();

    // The record waits for its file, and a stick that never arrives holds nothing back.
    let small = bundle(office, "pack", stick, &["--max-size", "8KiB"]).await.ok();
    assert!(small.contains("left for the next trip: a file of app/chain"), "{small}");
    let late = gap.copy_of_stick("late");
    bundle(ship, "sync", stick, &[]).await.ok();
    assert!(ship.apps().await.component("chain/till").is_none());
    let guarded = mesh.folder().join("guarded");
    std::fs::create_dir(&guarded).unwrap();
    bundle(office, "pack", &guarded, &["--clear"]).await.ok();
    let contents = bundle(office, "show", &guarded, &["--contents"]).await.ok();
    assert!(contents.contains(r#"\"per\":\"cell\""#), "guards can read the declaration");
    let packed: Value =
        bundle(office, "pack", stick, &["--part-size", "8KiB", "--json"]).await.json();
    assert_eq!(count(&packed["packed"][0], "files"), 1);

    let nowhere = mesh.folder().join("no-node");
    let show = [
        "bundle".as_ref(),
        "show".as_ref(),
        stick.as_os_str(),
        "--data".as_ref(),
        nowhere.as_os_str(),
    ];
    let shown = command::wattle(show).await.ok();
    assert!(shown.contains("declares app/chain") && shown.contains(office.id()), "{shown}");
    let taken: Value = bundle(ship, "sync", stick, &["--json"]).await.json();
    assert_eq!(count(&taken["taken"][0], "files"), 1);
    assert_eq!(served(ship.http().await, "any", "/").await.number(), 1);
    assert!(bundle(ship, "sync", stick, &[]).await.ok().contains("was taken before"));
    let refusal = bundle(ship, "sync", &late, &[]).await.refused();
    assert!(refusal.contains("older than the last one"), "{refusal}");
    bundle(office, "sync", stick, &[]).await.ok();

    // A second machine, of which the office has never heard, takes the next version as a patch.
    let second = node_of(mesh, "ship", "second").start().await;
    meet_in_cell(&[ship, &second]).await;
    let mut changed = std::fs::read(wattle_tests::paths::guest("counter")).unwrap();
    changed.extend(b"\0\x08\x04notenew");
    mesh.publisher().sign(&mesh.write("next.wasm", changed), &mesh.signed("counter").await).await;
    office.apply(&manifest).await.ok();
    let packed: Value = bundle(office, "pack", stick, &["--json"]).await.json();
    assert_eq!(count(&packed["packed"][0], "files"), 1);
    assert!(packed["packed"][0]["bytes"].as_u64().unwrap() < 8000, "{packed}");
    let taken: Value = bundle(&second, "sync", stick, &["--json"]).await.json();
    assert_eq!(count(&taken["taken"][0], "files"), 1);
    assert!(bundle(ship, "show", stick, &[]).await.ok().contains("on this node: taken before"));
    let answer: Value = bundle(office, "sync", stick, &["--json"]).await.json();
    assert_eq!(count(&answer["packed"][0], "files"), 0);
    assert!(answer["packed"][0]["bytes"].as_u64().unwrap() < 4000, "{answer}");
    assert_eq!(served(second.http().await, "any", "/").await.number(), 2);

    // The last bundle of a site that has come online does not spoil the stick.
    office.verb(["bundle", "online", "ship"]).await.ok();
    assert!(bundle(office, "sync", stick, &[]).await.ok().contains("was taken before"));

    office.verb(["bundle", "offline", "tanker", "--expect", "1s"]).await.ok();
    eventually("a site that has never answered is overdue", PATIENCE, async || {
        let status = office.verb(["bundle", "status"]).await.ok();
        holds(status.contains("warning: no bundle has come within the expected 1s"), status)
    })
    .await;
}

/// Waits until each of `nodes` is connected to the others.
pub(super) async fn meet_in_cell(nodes: &[&TestNode]) {
    for node in nodes {
        eventually("the nodes meet", PATIENCE, async || {
            let seen = node.nodes().await;
            let is_up = |other: &&TestNode| {
                seen.get(other.id()).is_some_and(|one| one.is_self || one.is_up())
            };
            holds(nodes.iter().all(is_up) && seen.nodes.len() > nodes.len(), &seen)
        })
        .await;
    }
}
