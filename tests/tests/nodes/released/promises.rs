//! The promises of `docs/reference/older-versions.md` to the command lines, manifests, records and data folders of released versions.

use std::ffi::OsStr;
use std::path::Path;

use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::{AppVersion, HomeClaims, OfflineSite, Record, UpdateVerdicts};
use wattle_contracts::wire;
use wattle_tests::command::{self, Answer};
use wattle_tests::http::served;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::PATIENCE;
use wattle_tests::{TestMesh, TestNode, Up, paths};

use super::stores::{reads, writes};
use super::{V0_1, V0_2, V0_3};
use crate::orphans::{EACH_SIDE, knows_deletion, put, revoke, shop, stop_and_miss};

/// The notice of the command after which version 0.1 can't open the data folder.
const NOTICE: &str = "a downgrade to Wattle 0.1 is no longer possible";

/// The counter, with a bucket for each version.
async fn counter(mesh: &TestMesh, version: u32) -> String {
    let text = ManifestText::of_example("counter").with("\"visits\"", &format!("\"v{version}\""));
    text.write(mesh, "counter.toml").await.display().to_string()
}

/// Runs a command of another version's `program` on `node`.
async fn run(program: &Path, node: &TestNode, key: &Path, args: &[&str]) -> Answer {
    let mut command = tokio::process::Command::new(program);
    command.args(args).arg("--data").arg(node.data()).arg("--operator-key").arg(key);
    command::run(command).await
}

#[tokio::test]
async fn released_command_lines_update_an_app_in_a_mesh_with_operators() {
    let test = "released_command_lines_update_an_app_in_a_mesh_with_operators";
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().start().await;
    let key = mesh.admin(&node).await;
    let mut version = 0;
    for release in [V0_1, V0_2, V0_3, V0_1] {
        let Some(program) = release.binary(test, mesh.folder()) else { return };
        for _ in 0..2 {
            version += 1;
            run(&program, &node, &key, &["apply", &counter(&mesh, version).await]).await.ok();
            // Each version counts from the start.
            assert_eq!(served(node.http().await, "any", "/").await.number(), 1, "{release:?}");
        }
    }
}

#[tokio::test]
async fn the_command_line_of_0_3_signs_a_manifest_that_has_lost_its_replicas() {
    let test = "the_command_line_of_0_3_signs_a_manifest_that_has_lost_its_replicas";
    let mesh = TestMesh::new().await;
    let Some(old) = V0_3.binary(test, mesh.folder()) else { return };
    let new = paths::wattle();
    let [a, b] = Up::start_all([mesh.node("a").http(), mesh.node("b")]).await;
    meet(&[&a, &b], PATIENCE).await;
    let key = mesh.admin(&a).await;

    // The group leaves its first home. The old program then follows a stated, a pinned and an implied group.
    let steps = [
        (&new, "a", "replicas = 1"),
        (&new, "b", "replicas = 1"),
        (&old, "b", ""),
        (&old, "b", ""),
        (&new, "b", ""),
        (&old, "b", ""),
    ];
    for (count, (program, on, replicas)) in steps.into_iter().enumerate() {
        let manifest = ManifestText::new(format!(
            "app = \"shop\"\n[[http]]\ncomponent = \"teller\"\nhost = \"shop\"\n\
             [component.teller]\nwasm = \"teller.wasm\"\nuses = [\"keys\"]\non = {{ name = \"a\" }}\n\
             [provider.keys]\ncontract = \"wasi:keyvalue\"\non = {{ name = \"{on}\" }}\n{replicas}\n"
        ));
        let file = manifest.write(&mesh, "shop.toml").await.display().to_string();
        run(program, &a, &key, &["apply", &file]).await.ok();

        reads(&a, "shop", &[("/get/count", &count.to_string())]).await;
        writes(&a, "shop", &["/add/count/1"]).await;
    }
}

#[tokio::test]
async fn released_command_lines_declare_a_store_that_was_deleted() {
    let test = "released_command_lines_declare_a_store_that_was_deleted";
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().start().await;
    let key = mesh.admin(&node).await;
    let path = counter(&mesh, 1).await;
    for release in [V0_1, V0_2, V0_3, V0_1] {
        let Some(program) = release.binary(test, mesh.folder()) else { return };
        run(&program, &node, &key, &["apply", &path]).await.ok();
        assert_eq!(served(node.http().await, "any", "/").await.number(), 1, "{release:?}");

        run(&paths::wattle(), &node, &key, &["rm", "counter"]).await.ok();
        run(&paths::wattle(), &node, &key, &["store", "rm", "counter/counts", "--yes"]).await.ok();
    }
}

#[tokio::test]
async fn an_each_side_store_is_not_deleted_while_a_replica_of_0_3_is_away() {
    let test = "an_each_side_store_is_not_deleted_while_a_replica_of_0_3_is_away";
    let mesh = TestMesh::new().await;
    let Some(old) = V0_3.binary(test, mesh.folder()) else { return };
    let [a, mut b] = Up::start_all([mesh.node("a"), mesh.node("b").program(&old)]).await;
    meet(&[&a, &b], PATIENCE).await;
    for kind in ["", EACH_SIDE] {
        a.verb(["apply", &shop(&mesh, &format!("{kind}\non = {{ name = \"b\" }}"))]).await.ok();
        put(&a, "old").await;
    }
    a.verb(["rm", "shop"]).await.ok();
    stop_and_miss(&mut b, &a).await;

    let path = shop(&mesh, EACH_SIDE);
    let delete = ["store", "rm", "shop/data", "--yes"];
    for answer in [a.verb(delete).await, a.verb(["apply", &path, "--new-stores"]).await] {
        let said = answer.refused();
        assert!(said.contains("not known to run Wattle 0.4"), "{said}");
    }

    revoke(&mesh, &a, &b, "--abandon-stores").await;
    a.verb(delete).await.ok();
    assert!(knows_deletion(&a));
}

#[tokio::test]
async fn new_stores_deletes_a_lost_group_of_0_3() {
    let test = "new_stores_deletes_a_lost_group_of_0_3";
    let mesh = TestMesh::new().await;
    let Some(old) = V0_3.binary(test, mesh.folder()) else { return };
    let [a, mut b] = Up::start_all([mesh.node("a"), mesh.node("b").program(&old)]).await;
    meet(&[&a, &b], PATIENCE).await;
    a.verb(["apply", &shop(&mesh, "replicas = 1\non = { name = \"b\" }")]).await.ok();
    put(&a, "old").await;
    stop_and_miss(&mut b, &a).await;
    revoke(&mesh, &a, &b, "--abandon-stores").await;

    a.verb(["apply", &shop(&mesh, "replicas = 1"), "--new-stores"]).await.ok();
    assert!(knows_deletion(&a));
    put(&a, "new").await;
}

#[tokio::test]
async fn an_at_once_update_allows_a_downgrade_and_the_command_that_ends_this_warns() {
    for (has_admin, last) in [(false, "rm"), (true, "apply")] {
        let mesh = TestMesh::new().await;
        let node = mesh.node("a").start().await;
        let key = if has_admin { Some(mesh.admin(&node).await) } else { None };
        let verb = async |args: &[&str]| {
            let key = key.iter().flat_map(|key| [OsStr::new("--operator-key"), key.as_os_str()]);
            let answer = node.verb(args.iter().map(OsStr::new).chain(key)).await;
            assert_eq!(answer.code, Some(0), "{answer:#?}");
            answer
        };
        let can_downgrade = || node.data().join("lock").is_file();

        verb(&["apply", &counter(&mesh, 1).await]).await;
        let answer = verb(&["apply", &counter(&mesh, 2).await, "--at-once"]).await;
        assert!(answer.stdout.contains("the previous version is not kept"), "{answer:#?}");
        assert!(can_downgrade() && !answer.stderr.contains(NOTICE), "{answer:#?}");

        let manifest = counter(&mesh, 3).await;
        let answer = verb(&[last, if last == "rm" { "counter" } else { &manifest }]).await;
        assert!(!can_downgrade() && answer.stderr.contains(NOTICE), "{answer:#?}");
        let answer = verb(&["apply", &counter(&mesh, 4).await, "--at-once"]).await;
        assert!(!answer.stderr.contains(NOTICE), "{answer:#?}");
        assert!(!answer.stdout.contains("not kept"), "{answer:#?}");
    }
}

/// The lines of a fixture, without its comments.
fn entries(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.starts_with('#'))
}

#[tokio::test]
async fn every_command_and_flag_of_version_0_3_exists() {
    for line in entries(include_str!("../../../released/0.3/commands.txt")) {
        let (flags, words): (Vec<&str>, Vec<&str>) =
            line.split(' ').partition(|word| word.starts_with('-'));
        let help = command::wattle(words.iter().chain(&["--help"])).await.ok();

        let shown: Vec<&str> = help.split([' ', ',', '[', '\n']).collect();
        for flag in flags {
            assert!(shown.contains(&flag), "{words:?} has no {flag}: {help}");
        }
    }
}

#[test]
fn every_key_of_a_manifest_of_version_0_3_is_read() {
    let text = include_str!("../../../released/0.3/manifest.toml");
    let manifest = Manifest::parse("manifest.toml", text).unwrap();

    let replicated = manifest.providers.values().filter(|one| one.replication.is_some());
    assert_eq!(replicated.count(), 3);
    assert_eq!(manifest.providers.len(), 9);
    assert_eq!(manifest.subscriptions.len(), 2);
    assert_eq!(manifest.bridges.len(), 2);
    assert_eq!(manifest.timers.len(), 2);
}

#[test]
fn records_of_version_0_3_are_understood_and_encode_to_the_same_bytes() {
    for line in entries(include_str!("../../../released/0.3/records.txt")) {
        let (kind, encoded) = line.split_once(' ').unwrap();
        let bytes = hex::decode(encoded).unwrap();
        let record: Record = wire::decode(&bytes).unwrap();
        record.verify().unwrap_or_else(|error| panic!("{kind}: {error}"));
        assert_eq!(wire::encode(&record).unwrap(), bytes, "{kind}");

        // A node also stores and replicates a record whose payload it can't read.
        let is_understood = match kind {
            "app" => record.app().is_some(),
            "app-version" => AppVersion::read(&record.key, &record.body).is_some(),
            "offline-site" => OfflineSite::of(&record).is_some(),
            "store-homes" => HomeClaims::of(&record).is_some(),
            "update-verdicts" => UpdateVerdicts::of(&record).is_some(),
            _ => false,
        };
        assert!(is_understood, "{kind}: {record:?}");
    }
}
