//! Backing up a running node's data folder, and restoring a node from the copy.

use std::ffi::OsStr;
use std::path::Path;

use wattle_tests::clock::{Clock, DAY};
use wattle_tests::command::{self, Answer};
use wattle_tests::disk::SmallDisk;
use wattle_tests::http::served;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::steady::Steady;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, requirement};

use crate::secrets;

async fn restore(backup: &Path, data: &Path) -> Answer {
    command::wattle([OsStr::new("restore"), backup.as_ref(), "--data".as_ref(), data.as_ref()])
        .await
}

async fn handles(node: &TestNode, text: &str) {
    eventually(&format!("`{text}` is handled"), PATIENCE, async || {
        let entries = node.call("messages/ledger", "entries", "1, 20").await;
        holds(entries.as_ref().is_ok_and(|entries| entries.contains(text)), entries)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_restored_from_a_backup_taken_while_it_was_running() {
    let mesh = TestMesh::new().await;
    let [mut a, b] = Up::start_all([mesh.node("a").http(), mesh.node("b")]).await;
    meet(&[&a, &b], PATIENCE).await;
    let counter = ManifestText::of_example("counter").on("provider.counts", "a");
    a.apply(&counter.write(&mesh, "counter.toml").await).await.ok();
    let messages =
        ManifestText::of_example("messages").on("component.ledger", "b").on("provider.book", "b");
    a.apply(&messages.write(&mesh, "messages.toml").await).await.ok();
    let vault =
        "app = \"vault\"\n\n[component.keeper]\nwasm = \"keeper.wasm\"\non = { name = \"a\" }\n";
    a.apply(&ManifestText::new(vault).write(&mesh, "vault.toml").await).await.ok();
    secrets::put(&a, "twelve bytes").await;
    a.verb(["publish", "notes.a", "before the backup", "--durable"]).await.ok();
    handles(&b, "before the backup").await;

    let steady = Steady::start(&[&a]).await;
    let folder = mesh.folder().join("backup");
    let backup = [OsStr::new("backup"), folder.as_os_str()];
    assert_eq!(a.verb(backup).await.ok().trim(), folder.to_str().unwrap());
    let counted = served(a.http().await, "any.example", "/").await.number();
    // Update the backup.
    a.verb(backup).await.ok();
    let seen = steady.stop().await;
    assert!(seen.failed.is_empty(), "{:?}", seen.failed);
    a.verb(["publish", "notes.a", "after the backup", "--durable"]).await.ok();
    handles(&b, "after the backup").await;
    a.kill();

    // A backup can't be started as a node, and existing data is never overwritten.
    let up = ["--data".as_ref(), folder.as_os_str()];
    let said = command::failing_up(up).await.refused_in_one_line();
    assert!(said.contains("is a backup") && said.contains("wattle node restore"), "{said}");
    assert!(restore(&folder, a.data()).await.refused_in_one_line().contains("is not empty"));
    assert!(restore(mesh.folder(), &folder).await.refused_in_one_line().contains("not a backup"));

    let data = mesh.folder().join("restored");
    assert_eq!(restore(&folder, &data).await.ok().trim(), a.id());
    let restored = mesh.node("a").data(data).http().admitted().start().await;
    assert_eq!(restored.id(), a.id());
    meet(&[&restored, &b], PATIENCE).await;
    let number = served(restored.http().await, "any.example", "/").await.number();
    assert!(number > counted, "{number} after {counted}");
    eventually("the secret is opened", PATIENCE, async || {
        let said = restored.call("vault/keeper", "fingerprint", "\"token\"").await;
        holds(said.as_ref().is_ok_and(|said| said.starts_with("ok(some(\"12 ")), said)
    })
    .await;
    // It must not reuse sequence numbers, which would count as already handled.
    restored.verb(["publish", "notes.a", "after the restore", "--durable"]).await.ok();
    handles(&b, "after the restore").await;
    restored.verb(["audit", "verify"]).await.ok();
}

#[tokio::test]
async fn the_folder_of_a_stopped_node_is_copied_as_well() {
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").start().await;
    assert!(node.stop(PATIENCE).await.success());
    let folder = mesh.folder().join("backup");
    node.verb([OsStr::new("backup"), folder.as_os_str()]).await.ok();
    let data = mesh.folder().join("restored");
    assert_eq!(restore(&folder, &data).await.ok().trim(), node.id());
    let inside = node.data().join("inside");
    let said = node.verb([OsStr::new("backup"), inside.as_os_str()]).await.refused_in_one_line();
    assert!(said.contains("into itself"), "{said}");
}

#[tokio::test]
async fn a_backup_that_fills_its_disk_leaves_the_previous_one_and_the_space() {
    if !requirement::mounts("a backup on a full disk") {
        return;
    }
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let disk = SmallDisk::new(&mesh, "stick", 16 << 10);
    let backup = [OsStr::new("backup"), disk.folder().as_os_str()];
    node.verb(backup).await.ok();
    let large = node.data().join("large");
    std::fs::write(&large, vec![7; 17 << 20]).unwrap();
    let said = node.verb(backup).await.refused_in_one_line();
    assert!(said.contains("No space left"), "{said}");
    assert_eq!(
        restore(disk.folder(), &mesh.folder().join("restored")).await.ok().trim(),
        node.id()
    );
    std::fs::remove_file(large).unwrap();
    node.verb(backup).await.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_accept_a_node_after_each_restore_of_one_backup_whatever_its_clock() {
    if !Clock::is_available("restores with a wrong clock") {
        return;
    }
    let mesh = TestMesh::new().await;
    let [mut till, office] = Up::start_all([mesh.node("till"), mesh.node("office")]).await;
    meet(&[&till, &office], PATIENCE).await;
    let messages = ManifestText::of_example("messages")
        .on("component.ledger", "office")
        .on("provider.book", "office");
    till.apply(&messages.write(&mesh, "messages.toml").await).await.ok();
    let folder = mesh.folder().join("backup");
    till.verb([OsStr::new("backup"), folder.as_os_str()]).await.ok();

    // Each restore counts from below the one before it.
    let clock = Clock::new(mesh.folder(), "till");
    for (round, offset) in [400 * DAY, 0, -400 * DAY].into_iter().enumerate() {
        till.kill();
        std::fs::remove_dir_all(till.data()).unwrap();
        clock.set_offset(offset);
        till.verb_on(&clock, [OsStr::new("restore"), folder.as_os_str()]).await.ok();
        till.restart().await;
        meet(&[&till, &office], PATIENCE).await;
        let sale = format!("sale {round}");
        till.verb(["publish", "notes.a", &sale, "--durable"]).await.ok();
        handles(&office, &sale).await;
        let app = format!(
            "app = \"vault{round}\"\n[component.keeper]\nwasm = \"keeper.wasm\"\non = {{ name = \"till\" }}\n"
        );
        till.apply(&ManifestText::new(app).write(&mesh, "vault.toml").await).await.ok();
        office.sees_running(&format!("vault{round}/keeper"), &[&till]).await;
    }
}

#[tokio::test]
async fn a_backup_names_the_keys_that_it_lacks() {
    let mesh = TestMesh::new().await;
    let values = mesh.write("values.env", "").display().to_string();
    let node = mesh.node("a").args(["--values-file", &values]).start().await;
    let folder = mesh.folder().join("backup").display().to_string();

    let answer = node.verb(["node", "backup", &folder]).await;
    for part in ["the mesh's key", "operators' keys", "publishers' keys", &values] {
        assert!(answer.stderr.contains(part), "{}", answer.stderr);
    }
    assert_eq!(answer.ok(), format!("{folder}\n"));

    let outcome: serde_json::Value = node.verb(["node", "backup", &folder, "--json"]).await.json();
    let absent = outcome["not_included"].as_array().unwrap();
    assert!(
        absent.iter().any(|one| one["kind"] == "values-file" && one["path"] == values),
        "{outcome}"
    );
}
