//! Stores of version 0.3 keep their data and their members through an upgrade, and through its rollback.

use std::path::Path;

use redb::{ReadableDatabase as _, ReadableTable as _, TableDefinition};
use serde::Deserialize;
use wattle_contracts::consensus::Lineage;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::StoreSite;
use wattle_contracts::wire;
use wattle_mesh_core::consensus::Meta;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, paths};

use super::V0_3;
use super::mixed::declare;
use super::stores::{are_replicated, comes_to_read, reads, writes};
use crate::upgrade::{good_release, shows, upgrade};

const BANK: (&str, &str) = ("bank", "wattle:sql");
const KEYS: (&str, &str) = ("keys", "wasi:keyvalue");

/// Starts three nodes of `old` with replicas of `shop/bank`. Only the first one follows `wattle upgrade`.
async fn shop(mesh: &TestMesh, old: &Path) -> [TestNode; 3] {
    let node = |name: &str| mesh.node(name).program(old).args(["--name", name]).http();
    let ups = [node("a"), node("b").args(["--no-upgrades"]), node("c").args(["--no-upgrades"])];
    let nodes = Up::start_all(ups).await;
    meet(&nodes.each_ref(), PATIENCE).await;

    declare(mesh, &nodes[0], "shop", &[BANK], "replicas = 3\nduring_partition = \"majority\"")
        .await;
    reads(&nodes[0], "shop", &[("/open/2/1000", "")]).await;
    are_replicated(&nodes[0], &["shop/bank"]).await;
    nodes
}

/// The books after this number of sales.
fn books(sales: u32) -> String {
    let ids: Vec<String> = (1..=sales).map(|id| id.to_string()).collect();
    format!("{} {}/{}", 1000 - sales, 1000 + sales, ids.join(" "))
}

/// Checks that the bank of `app` has all earlier sales, and adds the one with this number.
async fn sell(node: &TestNode, app: &str, sale: u32) {
    reads(node, app, &[("/books", &books(sale - 1))]).await;
    writes(node, app, &[&format!("/transfer/{sale}/0/1/1")]).await;
}

async fn sell_in_all_stores(node: &TestNode, sale: u32) {
    // While it compiles them, another node would take the calls, and write to its own replica.
    eventually("the node runs the components itself", PATIENCE, async || {
        let apps = node.apps().await;
        let runs = |name| {
            apps.component(name).is_some_and(|it| it.running.iter().any(|id| id == node.id()))
        };
        holds(["shop/teller", "plain/teller", "sides/teller"].into_iter().all(runs), &apps)
    })
    .await;
    sell(node, "shop", sale).await;
    sell(node, "plain", sale).await;
    for app in ["plain", "sides"] {
        comes_to_read(node, app, &[("/get/count", &(sale - 1).to_string())]).await;
        writes(node, app, &["/add/count/1"]).await;
    }
}

/// The protocol version that `node` announces, once `observer` sees it run this release.
pub(super) async fn announced(observer: &TestNode, node: &TestNode) -> u64 {
    eventually("the node is known to run this release", PATIENCE, async || {
        let listed = observer.api("/v1/nodes").await;
        let mut rows = listed["nodes"].as_array().unwrap().iter();
        let row =
            rows.find(|row| row["id"] == node.id() && row["version"] == env!("CARGO_PKG_VERSION"));
        row.and_then(|row| row["reads"].as_u64()).ok_or_else(|| listed.to_string())
    })
    .await
}

/// Stops `node`, and returns the Raft id and the lineage of its only replica. No command shows them.
async fn stop_replica(node: &mut TestNode) -> (u64, Lineage) {
    /// The last row of a log, in the format of 0.3.
    #[derive(Deserialize)]
    enum Head {
        V1 { _name: (ComponentId, ComponentId, Option<StoreSite>, String), meta: Meta, _last: u64 },
    }

    assert!(node.stop(PATIENCE).await.success());
    let copy = tempfile::NamedTempFile::new().unwrap();
    std::fs::copy(node.data().join("state.redb"), copy.path()).unwrap();

    let database = redb::Database::open(copy.path()).unwrap();
    let reading = database.begin_read().unwrap();
    let table = reading.open_table(TableDefinition::<&str, &[u8]>::new("replicas")).unwrap();
    let head =
        table.iter().unwrap().find_map(|row| wire::decode::<Head>(row.unwrap().1.value()).ok());
    let Head::V1 { meta, .. } = head.unwrap();
    (meta.id, meta.lineage)
}

/// Waits until `node` has saved a record that names `lineage`. Only such a record has it as JSON.
async fn has_record_of(node: &TestNode, lineage: Lineage) {
    let text = format!("\"began\":{},\"id\":{}", lineage.began, lineage.id);
    eventually("the lineage is recorded", PATIENCE, async || {
        let saved = std::fs::read(node.data().join("state.redb")).unwrap();
        holds(String::from_utf8_lossy(&saved).contains(&text), lineage)
    })
    .await;
}

#[tokio::test]
async fn version_0_3_has_every_sale_of_a_trial_that_is_rolled_back() {
    let folder = tempfile::tempdir().unwrap();
    let test = "version_0_3_has_every_sale_of_a_trial_that_is_rolled_back";
    let Some(old) = V0_3.binary(test, folder.path()) else { return };
    let mesh = TestMesh::new().await;
    let [mut a, mut b, mut c] = shop(&mesh, &old).await;
    declare(&mesh, &a, "plain", &[BANK, KEYS], "on = { name = \"a\" }").await;
    declare(&mesh, &a, "sides", &[KEYS], "replicas = 3\nduring_partition = \"each-side\"").await;
    reads(&a, "plain", &[("/open/2/1000", "")]).await;
    sell_in_all_stores(&a, 1).await;

    let release = good_release(&mesh, "9.0.0").await;
    let flags = "--healthy-after 1h --deadline 2h --no-wait";
    assert_eq!(upgrade(&a, &release, mesh.key(), flags).await.0, Some(0));
    shows(&a, &["0.3.0 opted-out", "0.3.0 opted-out", "9.0.0 on-trial"]).await;
    for observer in [&a, &b] {
        assert_eq!(announced(observer, &a).await, u64::from(wire::RELEASE_0_3));
    }
    sell_in_all_stores(&a, 2).await;

    // Without `c`, the next sale needs the replica that is on trial.
    assert!(c.stop(PATIENCE).await.success());
    a.restart().await;
    sell_in_all_stores(&a, 3).await;

    // The second power cut ends the trial. Without `b`, only the files of the trial have the last sale.
    b.kill();
    a.restart().await;
    c.restart().await;
    shows(&a, &["0.3.0 opted-out", "0.3.0 opted-out", "0.3.0 rolled-back"]).await;
    sell_in_all_stores(&a, 4).await;
    reads(&c, "shop", &[("/books", &books(4))]).await;
    comes_to_read(&c, "sides", &[("/get/count", "4")]).await;
}

#[tokio::test]
async fn version_0_3_refuses_a_folder_with_a_tail_and_has_every_sale_after_a_clean_stop() {
    let folder = tempfile::tempdir().unwrap();
    let test = "version_0_3_refuses_a_folder_with_a_tail_and_has_every_sale_after_a_clean_stop";
    let Some(old) = V0_3.binary(test, folder.path()) else { return };
    let mesh = TestMesh::new().await;
    let [mut a, mut b, mut c] = shop(&mesh, &old).await;
    sell(&a, "shop", 1).await;

    // The log that 0.3 leaves is not applied yet.
    a.kill();
    a.program(&paths::wattle());
    a.restart().await;
    sell(&a, "shop", 2).await;

    // From here on, only `a` and `b` get the sales.
    assert!(c.stop(PATIENCE).await.success());
    for sale in 3..=5 {
        sell(&a, "shop", sale).await;
    }
    a.kill();
    b.kill();
    assert!(a.data().join("state.redb.tail").exists());

    let mut up = tokio::process::Command::new(&old);
    up.args(["up", "--data"]).arg(a.data()).kill_on_drop(true);
    let refusal = wattle_tests::command::run(up).await;
    assert_eq!(refusal.code, Some(1), "{refusal:?}");
    assert!(refusal.stderr.contains("start it with Wattle 0.4.0 or later"), "{refusal:?}");

    a.restart().await;
    assert!(a.stop(PATIENCE).await.success());
    a.program(&old);
    a.restart().await;
    c.restart().await;
    sell(&a, "shop", 6).await;
}

#[tokio::test]
async fn a_store_of_0_3_gets_its_record_without_a_copy_and_a_take_over_fences_0_3() {
    let folder = tempfile::tempdir().unwrap();
    let test = "a_store_of_0_3_gets_its_record_without_a_copy_and_a_take_over_fences_0_3";
    let Some(old) = V0_3.binary(test, folder.path()) else { return };
    let mesh = TestMesh::new().await;
    let mut nodes = shop(&mesh, &old).await;

    // The last node stays at 0.3. Its restart leaves the lead to an upgraded one.
    let new = paths::wattle();
    let mut before = Vec::new();
    for (sale, (node, program)) in (1..).zip(nodes.iter_mut().zip([&new, &new, &old])) {
        before.push(stop_replica(node).await);
        node.program(program);
        node.restart().await;
        are_replicated(node, &["shop/bank"]).await;
        sell(node, "shop", sale).await;
    }
    assert_eq!(announced(&nodes[2], &nodes[0]).await, u64::from(wire::NEWEST));
    has_record_of(&nodes[2], before[0].1).await;
    are_replicated(&nodes[0], &["shop/bank"]).await;

    // The member that runs 0.3 would dissolve the group.
    let text = std::fs::read_to_string(mesh.folder().join("teller.toml")).unwrap();
    let (plain, _) = text.split_once("replicas = 3").unwrap();
    let why = nodes[0].apply(&mesh.write("plain.toml", plain)).await.refused();
    assert!(why.contains("completed an upgrade to Wattle 0.4"), "{why}");

    for (node, before) in nodes.iter_mut().zip(before) {
        assert_eq!(stop_replica(node).await, before);
        // A replica sets its data aside before it gets a copy.
        let log = node.process().log();
        assert!(!log.contains("data of shop/bank"), "{log}");
    }

    let [a, b, c] = &mut nodes;
    a.restart().await;
    eventually("the store is taken over", PATIENCE, async || {
        let answer = a.verb(["store", "take-over", "shop/bank", "--to", "a", "--yes"]).await;
        holds(answer.code == Some(0), answer)
    })
    .await;
    sell(a, "shop", 4).await;

    // Unless they are fenced, these two are a majority of the former lineage.
    b.program(&old);
    tokio::join!(b.restart(), c.restart());
    meet(&[&*a, &*b, &*c], PATIENCE).await;
    are_replicated(a, &["shop/bank"]).await;
    let (_, chosen) = stop_replica(a).await;
    assert!(chosen.epoch().is_chosen());
    sell(c, "shop", 5).await;
    for node in [b, c] {
        assert_eq!(stop_replica(node).await.1, chosen);
    }
}
