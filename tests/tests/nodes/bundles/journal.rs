//! The site's audit log and its components' logs reach the office.

use serde_json::Value;
use wattle_tests::TestMesh;
use wattle_tests::command::{self, Answer};
use wattle_tests::http::served;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use super::trips::meet_in_cell;
use super::{Gap, bundle, count, node_of};

const APP: &str = r#"app = "chain"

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

async fn audit(gap: &Gap, words: &[&str]) -> Answer {
    let copies = ["--cell", "ship", "--data", gap.office.data().to_str().unwrap()];
    command::wattle(["audit"].iter().chain(words).chain(&copies)).await
}

#[tokio::test]
async fn the_office_shows_the_logs_of_a_site_and_notices_a_rewritten_audit_log() {
    let mut gap = Gap::new().await;
    gap.office.apply(&ManifestText::new(APP).write(&gap.mesh, "app.toml").await).await.ok();
    gap.trip().await;
    served(gap.ship.http().await, "any", "/first").await;
    assert_eq!(count(&gap.trip().await.1["taken"][0], "logs"), 1);

    // Another node of the office takes a repeated window, and shows the lines that the first one keeps.
    let desk = node_of(&gap.mesh, "hq", "desk").start().await;
    meet_in_cell(&[&gap.office, &desk]).await;
    served(gap.ship.http().await, "any", "/second").await;
    bundle(&gap.ship, "pack", &gap.stick, &["--one-way"]).await.ok();
    let taken: Value = bundle(&desk, "sync", &gap.stick, &["--json"]).await.json();
    assert_eq!(count(&taken["taken"][0], "logs"), 1, "{taken}");
    for words in [&["logs", "chain"][..], &["logs", "chain/till", "--cell", "ship"]] {
        let logs = desk.verb(words).await;
        let notes: Vec<&str> = logs.stderr.lines().collect();
        assert!(
            matches!(notes[..], [note] if note.contains("brought its logs up to 2")),
            "{logs:?}"
        );
        let lines: Vec<String> = logs.ok().lines().map(Into::into).collect();
        assert!(lines.len() == 2 && lines[1].ends_with("second is now 1"), "{lines:?}");
    }
    assert_eq!(desk.verb(["logs", "chain", "--cell", "hq"]).await.ok(), "");

    assert!(audit(&gap, &["verify"]).await.ok().contains(gap.ship.id()));
    let started: Value =
        audit(&gap, &["query", "--what", "component-started", "-n", "1", "--json"]).await.json();
    assert_eq!(
        (&started["log"], &started["component"]),
        (&gap.ship.id().into(), &"chain/till".into())
    );
    let export = gap.mesh.write("ship.log", audit(&gap, &["export"]).await.ok());
    command::wattle(["audit".as_ref(), "verify".as_ref(), export.as_os_str()]).await.ok();
    gap.office.written("witnessed", |entry| entry["node"] == gap.ship.id()).await;

    // The site loses its audit log. The office says so once, keeps the evidence, and takes the new log.
    assert!(gap.ship.stop(PATIENCE).await.success());
    std::fs::remove_dir_all(gap.ship.data().join("audit")).unwrap();
    gap.ship.restart().await;
    let taken = gap.trip().await.1;
    assert!(taken["taken"][0]["warnings"].to_string().contains("WAS CHANGED"), "{taken}");
    gap.office.written("witness-failed", |entry| entry["node"] == gap.ship.id()).await;
    let taken = gap.trip().await.1;
    assert!(
        !taken.to_string().contains("WAS CHANGED") && count(&taken["taken"][0], "audit") > 0,
        "{taken}"
    );
    let verified = audit(&gap, &["verify"]).await;
    assert!(verified.code == Some(1) && verified.stdout.contains("contradicted-1"), "{verified:?}");

    let starts = audit(&gap, &["query", "--what", "started"]).await.stdout;
    let is_earlier: Vec<bool> =
        starts.lines().map(|line| line.contains("(contradicted-1)")).collect();
    assert!(matches!(is_earlier[..], [true, .., false]), "{starts}");
}

#[tokio::test]
async fn a_connected_site_sends_its_audit_log_by_line_through_outages_and_losses() {
    let mesh = TestMesh::new().await;
    let office = mesh.node("office").label("cell", "hq").start().await;
    let ship = mesh.node("ship").label("cell", "ship").start().await;
    office.sees(&[&ship], PATIENCE).await;
    office.verb(["bundle", "online", "ship"]).await.ok();
    let stick = mesh.folder().join("stick");
    std::fs::create_dir(&stick).unwrap();
    let mut gap = Gap { office, ship, stick, mesh };
    let has = async |gap: &Gap, what: &str| {
        eventually(&format!("the office's copy has {what}"), PATIENCE, async || {
            let said = audit(gap, &["query", "--what", what]).await;
            holds(said.code == Some(0) && said.stdout.contains(what), said)
        })
        .await;
    };
    has(&gap, "started").await;

    // The office loses its copy while it is down. The line then overtakes a stick.
    gap.office.stop(PATIENCE).await;
    std::fs::remove_dir_all(gap.office.data().join("bundles/audit")).unwrap();
    bundle(&gap.ship, "pack", &gap.stick, &[]).await.ok();
    gap.office.restart().await;
    has(&gap, "bundle-packed").await;
    assert!(audit(&gap, &["verify"]).await.ok().contains("entries 1 to"));
    let said = bundle(&gap.office, "sync", &gap.stick, &[]).await.ok();
    assert!(!said.contains("WAS CHANGED"), "{said}");

    gap.ship.stop(PATIENCE).await;
    std::fs::remove_dir_all(gap.ship.data().join("audit")).unwrap();
    gap.ship.restart().await;
    gap.office
        .written("witness-failed", |entry| entry.to_string().contains("contradicted-1"))
        .await;
}
