//! A node of version 0.3 and one of this version understand each other, whichever of them calls.

use std::path::Path;

use wattle_contracts::wire;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, paths, ports};

use super::V0_3;
use super::store_upgrades::announced;
use super::stores::{are_replicated, comes_to_read, reads, writes};
use crate::upgrade::{good_release, upgrade};

/// The teller's stores, with their contracts.
const STORES: [(&str, &str); 3] =
    [("bank", "wattle:sql"), ("files", "wasi:blobstore"), ("keys", "wasi:keyvalue")];

/// The contents of the stores after [`fill`]. The object takes several frames.
const FILLED: [(&str, &str); 3] =
    [("/get/count", "1"), ("/download/photo", "11000"), ("/books", "999 1001/1")];

/// The flags of a node that finds no other by itself.
const NO_DISCOVERY: [&str; 3] = ["--no-mdns", "--host-directory", "off"];

/// Starts a node of each program. Only the second one dials, so it is the client of the TLS handshake.
async fn pair(mesh: &TestMesh, programs: [&Path; 2], transport: &str) -> [TestNode; 2] {
    let node = |name: &str, program: &Path| -> Up {
        mesh.node(name).program(program).discovery(NO_DISCOVERY).args(["--name", name]).http()
    };
    // A UDP port that the system picks may be in use for TCP.
    let first = node("first", programs[0]).listen(ports::udp()).start().await;

    let view = first.nodes().await;
    let addresses = &view.get(first.id()).unwrap().addresses;
    let address = addresses.iter().find(|address| address.contains(transport)).unwrap();
    let second = node("second", programs[1]).args(["--join", address]).start().await;
    meet(&[&first, &second], PATIENCE).await;
    [first, second]
}

/// Declares a teller on both nodes. Each of `stores` gets `settings`.
pub(super) async fn declare(
    mesh: &TestMesh,
    node: &TestNode,
    app: &str,
    stores: &[(&str, &str)],
    settings: &str,
) {
    let names: Vec<&str> = stores.iter().map(|(name, _)| *name).collect();
    let mut manifest = ManifestText::new(format!(
        "app = \"{app}\"\n\
         [[http]]\ncomponent = \"teller\"\nhost = \"{app}\"\n\
         [component.teller]\nwasm = \"teller.wasm\"\nreplicas = \"all\"\nuses = {names:?}\n"
    ));
    for (name, contract) in stores {
        manifest =
            manifest.and(&format!("[provider.{name}]\ncontract = \"{contract}\"\n{settings}\n"));
    }

    node.apply(&manifest.write(mesh, "teller.toml").await).await.ok();
}

/// Gives each node one role in every protocol of stores. The two tests that call this swap the roles.
async fn share_stores(programs: [&Path; 2]) {
    let mesh = TestMesh::new().await;
    let [first, second] = pair(&mesh, programs, "/quic").await;

    move_stores(&mesh, &first, &second).await;
    share_majority_stores(&mesh, &first, &second).await;
    share_each_side_stores(&mesh, &first, &second).await;
}

/// Declares `app` with its stores on `home`, and fills them with calls from `caller`.
async fn fill(mesh: &TestMesh, app: &str, home: &TestNode, caller: &TestNode) {
    declare(mesh, home, app, &STORES, &format!("on = {{ name = \"{}\" }}", home.name())).await;
    reads(caller, app, &[("/get/count", "0"), ("/prepare", ""), ("/open/2/1000", "")]).await;
    writes(caller, app, &["/add/count/1", "/upload/photo/11000", "/transfer/1/0/1/1"]).await;
}

async fn move_stores(mesh: &TestMesh, from: &TestNode, to: &TestNode) {
    fill(mesh, "moved", from, to).await;

    declare(mesh, from, "moved", &STORES, "").await;
    for (store, _) in STORES {
        to.verb(["store", "mv", &format!("moved/{store}"), "--to", to.name()]).await.ok();
    }
    reads(from, "moved", &FILLED).await;
}

async fn share_majority_stores(mesh: &TestMesh, leader: &TestNode, follower: &TestNode) {
    fill(mesh, "shop", leader, follower).await;

    // The home leads, and sends a copy. With two replicas, every later write needs both nodes.
    declare(mesh, follower, "shop", &STORES, "replicas = 2\nduring_partition = \"majority\"").await;
    are_replicated(follower, &["shop/bank", "shop/files", "shop/keys"]).await;
    reads(follower, "shop", &FILLED).await;
    writes(follower, "shop", &["/add/count/1", "/upload/photo/11001", "/transfer/2/0/1/1"]).await;
    let changed = [("/get/count", "2"), ("/download/photo", "11001"), ("/books", "998 1002/1 2")];
    reads(leader, "shop", &changed).await;

    // A store's backup crosses in both directions.
    let backup = mesh.folder().join("bank.backup").display().to_string();
    follower.verb(["store", "backup", "shop/bank", &backup]).await.ok();
    writes(follower, "shop", &["/transfer/3/0/1/1"]).await;
    follower.verb(["store", "restore", &backup, "shop/bank", "--replace"]).await.ok();
    reads(follower, "shop", &changed).await;

    // This compares the checksums of the two replicas.
    follower.verb(["store", "check"]).await.ok();
}

async fn share_each_side_stores(mesh: &TestMesh, first: &TestNode, second: &TestNode) {
    let settings = "replicas = 2\nduring_partition = \"each-side\"";
    declare(mesh, first, "sides", &STORES[1..], settings).await;

    for (node, upload) in [(first, "/upload/first/11002"), (second, "/upload/second/11003")] {
        reads(node, "sides", &[("/prepare", ""), ("/get/absent", "0")]).await;
        writes(node, "sides", &["/add/count/1", upload]).await;
    }

    let merged = [("/get/count", "2"), ("/download/first", "11002"), ("/download/second", "11003")];
    for node in [first, second] {
        comes_to_read(node, "sides", &merged).await;
    }
}

#[tokio::test]
async fn a_node_of_0_3_serves_sends_and_leads_stores_for_this_version() {
    let folder = tempfile::tempdir().unwrap();
    let test = "a_node_of_0_3_serves_sends_and_leads_stores_for_this_version";
    let Some(old) = V0_3.binary(test, folder.path()) else { return };
    share_stores([&old, &paths::wattle()]).await;
}

#[tokio::test]
async fn this_version_serves_sends_and_leads_stores_for_a_node_of_0_3() {
    let folder = tempfile::tempdir().unwrap();
    let test = "this_version_serves_sends_and_leads_stores_for_a_node_of_0_3";
    let Some(old) = V0_3.binary(test, folder.path()) else { return };
    share_stores([&paths::wattle(), &old]).await;
}

#[tokio::test]
async fn nodes_of_0_3_and_of_this_version_dial_each_other_over_tcp() {
    let folder = tempfile::tempdir().unwrap();
    let test = "nodes_of_0_3_and_of_this_version_dial_each_other_over_tcp";
    let Some(old) = V0_3.binary(test, folder.path()) else { return };
    let new = paths::wattle();

    for programs in [[&*old, &*new], [&*new, &*old]] {
        let mesh = TestMesh::new().await;
        let [first, _second] = pair(&mesh, programs, "/tcp").await;

        // The nodes soon switch to QUIC, so only the log shows how they have met.
        let log = first.process().log();
        let is_over_tcp = |line: &str| line.contains(" connected ") && line.contains("/tcp/");
        assert!(log.lines().any(is_over_tcp), "{log}");
    }
}

#[tokio::test]
async fn wattle_upgrade_takes_a_node_from_0_3_to_this_version() {
    let folder = tempfile::tempdir().unwrap();
    let test = "wattle_upgrade_takes_a_node_from_0_3_to_this_version";
    let Some(old) = V0_3.binary(test, folder.path()) else { return };
    let mesh = TestMesh::new().await;
    let mut node = mesh.node("a").program(&old).http().start().await;
    declare(&mesh, &node, "shop", &STORES[2..], "replicas = 1").await;
    reads(&node, "shop", &[("/get/count", "0")]).await;
    writes(&node, "shop", &["/add/count/7"]).await;

    let version = env!("CARGO_PKG_VERSION");
    let release = good_release(&mesh, version).await;
    let (code, said) = upgrade(&node, &release, mesh.key(), "--healthy-after 1").await;
    assert!(code == Some(0) && said.contains(&format!("1 node runs Wattle {version}")), "{said}");
    eventually("the end of the trial is announced", PATIENCE, async || {
        let version = announced(&node, &node).await;
        holds(version == u64::from(wire::NEWEST), version)
    })
    .await;

    // The installed program of 0.3 is the launcher from now on.
    assert!(node.stop(PATIENCE).await.success());
    node.restart().await;
    assert_eq!(node.api("/v1/nodes").await["nodes"][0]["version"], version);
    reads(&node, "shop", &[("/get/count", "7")]).await;
}

#[tokio::test]
async fn only_the_second_version_of_messaging_waits_for_nodes_of_0_3() {
    let folder = tempfile::tempdir().unwrap();
    let test = "only_the_second_version_of_messaging_waits_for_nodes_of_0_3";
    let Some(old) = V0_3.binary(test, folder.path()) else { return };
    let mesh = TestMesh::new().await;
    let [old, new] = pair(&mesh, [&old, &paths::wattle()], "/quic").await;
    let manifest = async |guest: &str| {
        let text = format!("app = \"a\"\n[component.b]\nwasm = \"{guest}.wasm\"\n");
        ManifestText::new(text).on("component.b", "first").write(&mesh, "a.toml").await
    };

    let why = new.apply(&manifest("dispatcher").await).await.refused();
    assert!(why.contains("0.4") && why.contains("first"), "{why}");

    // It is built with the SDK that has the second version, and publishes durable messages.
    new.run(&manifest("retail_till").await, "a/b", &old).await;
}
