//! Stores whose replicas all accept writes, and merge.

use std::ffi::OsStr;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use wattle_contracts::record::AppVersion;
use wattle_tests::clock::{Clock, HOUR};
use wattle_tests::disk::SmallDisk;
use wattle_tests::http::{get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::requirement::mounts;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::wire::Wires;
use wattle_tests::{TestMesh, TestNode, Up};

use crate::blobs;
use crate::damage::replace;

const COUNTS: &str = "counter/counts";

/// The example `app`, whose component runs on all nodes, and whose `store` has these `settings`.
fn everywhere(app: &str, store: &str, settings: &str) -> ManifestText {
    let (component, provider) = (format!("[component.{app}]"), format!("[provider.{store}]"));
    let manifest = ManifestText::of_example(app);
    let manifest = if app == "counter" { manifest.with("replicas = 1\n", "") } else { manifest };
    manifest
        .with(&component, &format!("{component}\nreplicas = \"all\""))
        .with(&provider, &format!("{provider}\n{settings}"))
}

fn each_side(replicas: &str) -> String {
    format!("replicas = {replicas}\nduring_partition = \"each-side\"")
}

/// Waits until exactly these `nodes` have a replica that serves, and all are equal.
async fn replicas_are(nodes: &[&TestNode]) {
    eventually("the replicas are in place", PATIENCE, async || {
        let set = nodes[0].api("/v1/stores").await[0]["replication"].take();
        let all = set["members"].as_array().cloned().unwrap_or_default();
        let serves = |node: &&TestNode| {
            all.iter()
                .any(|one| one["node"] == node.id() && one["role"] == "replica" && one["lag"] == 0)
        };
        holds(all.len() == nodes.len() && nodes.iter().all(serves), set)
    })
    .await;
}

async fn kv(node: &TestNode, verb: &str, rest: &[&str]) -> String {
    node.verb([&["kv", verb, COUNTS], rest].concat()).await.ok()
}

async fn visit(node: &TestNode) -> u64 {
    served(node.http().await, "a", "/till").await.number()
}

async fn counts(node: &TestNode, expected: u64) {
    eventually(&format!("{} counts {expected}", node.name()), PATIENCE, async || {
        let answer = get(node.http().await, "a", "/peek/till").await;
        holds(answer.status == 200 && answer.number() == expected, answer)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_sides_of_a_partition_write_and_merge_and_a_new_node_gets_it_all() {
    let (mesh, wires) = (TestMesh::new().await, Wires::default());
    let (left, right, third) = (wires.string().await, wires.string().await, wires.string().await);
    let node = |name, wire| mesh.node(name).behind(wire).http();
    let [a, b] = Up::start_all([node("a", &left), node("b", &right)]).await;
    meet(&[&a, &b], PATIENCE).await;
    let plain = everywhere("counter", "counts", "").write(&mesh, "plain.toml").await;
    a.apply(&plain).await.ok();
    assert_eq!(visit(&b).await, 1);
    kv(&a, "put", &["gone", "soon"]).await;
    let merging = everywhere("counter", "counts", &each_side("\"all\""));
    a.apply(&merging.write(&mesh, "merging.toml").await).await.ok();
    replicas_are(&[&a, &b]).await;
    assert!(a.apply(&plain).await.refused().contains("replicas = 1"));

    wires.cut_off(&left);
    assert_eq!([visit(&a).await, visit(&b).await, visit(&b).await], [2, 2, 3]);
    kv(&a, "put", &["price", "10"]).await;
    kv(&b, "put", &["price", "12"]).await;
    kv(&a, "rm", &["gone"]).await;
    wires.heal();
    counts(&a, 4).await;
    counts(&b, 4).await;

    let c = node("c", &third).start().await;
    assert_eq!(visit(&c).await, 5, "it never serves an empty replica");
    replicas_are(&[&c, &a, &b]).await;
    for node in [&a, &b, &c] {
        assert_eq!(kv(node, "ls", &[]).await, "price\n");
        assert_eq!(kv(node, "get", &["price"]).await.trim(), "12");
    }
    let listed = c.verb(["store", "conflicts", COUNTS]).await.ok();
    let has =
        |outcome, value| listed.lines().any(|line| line.contains(outcome) && line.ends_with(value));
    assert!(has(" kept ", " 12") && has(" lost ", " 10"), "{listed}");
    kv(&c, "put", &["price", "11"]).await;
    let listed: Vec<Value> = c.verb(["store", "conflicts", COUNTS, "--json"]).await.json();
    assert!(listed.is_empty(), "{listed:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_replica_loses_no_write_and_a_damaged_one_is_repaired() {
    let mesh = TestMesh::new().await;
    let [mut a, mut b] = Up::start_all(["a", "b"].map(|name| mesh.node(name).http())).await;
    meet(&[&a, &b], PATIENCE).await;
    let app = everywhere("counter", "counts", &each_side("2"));
    a.apply(&app.write(&mesh, "app.toml").await).await.ok();
    replicas_are(&[&a, &b]).await;
    assert_eq!(visit(&b).await, 1);
    let backup = mesh.folder().join("backup");
    b.verb([OsStr::new("backup"), backup.as_os_str()]).await.ok();
    assert_eq!(visit(&b).await, 2);
    counts(&a, 2).await;

    a.kill();
    b.kill();
    std::fs::remove_dir_all(b.data()).unwrap();
    b.verb([OsStr::new("restore"), backup.as_os_str()]).await.ok();
    b.restart().await;
    assert_eq!(visit(&b).await, 2);
    a.restart().await;
    counts(&a, 3).await;
    counts(&b, 3).await;

    kv(&a, "put", &["note", "precious-data"]).await;
    replicas_are(&[&a, &b]).await;
    b.stop(PATIENCE).await;
    replace(&b.data().join("state.redb"), b"precious-data", b"worthless-one");
    b.restart().await;
    eventually("it is repaired", PATIENCE, async || {
        let check = b.verb(["store", "check", "counter"]).await;
        holds(check.code == Some(0), check.stdout)
    })
    .await;
    replicas_are(&[&b, &a]).await;
    a.kill();
    assert_eq!(kv(&b, "get", &["note"]).await.trim(), "precious-data");
    assert_eq!(visit(&b).await, 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_backup_is_set_aside_if_its_store_was_deleted_and_declared_again() {
    let mesh = TestMesh::new().await;
    let [a, mut b] = Up::start_all(["a", "b"].map(|name| mesh.node(name).http())).await;
    meet(&[&a, &b], PATIENCE).await;
    let app = everywhere("counter", "counts", &each_side("2")).write(&mesh, "app.toml").await;
    a.apply(&app).await.ok();
    replicas_are(&[&a, &b]).await;
    assert_eq!([visit(&b).await, visit(&b).await], [1, 2]);
    let backup = mesh.folder().join("backup");
    b.verb([OsStr::new("backup"), backup.as_os_str()]).await.ok();

    a.verb(["rm", "counter"]).await.ok();
    eventually("the store is deleted", PATIENCE, async || {
        let deleted = a.verb(["store", "rm", COUNTS, "--yes"]).await;
        holds(deleted.code == Some(0), deleted.stderr)
    })
    .await;
    a.apply(&app).await.ok();
    replicas_are(&[&a, &b]).await;
    assert_eq!(visit(&a).await, 1);

    b.kill();
    std::fs::remove_dir_all(b.data()).unwrap();
    b.verb([OsStr::new("restore"), backup.as_os_str()]).await.ok();
    b.restart().await;
    lists(&b, |row| row["state"] == "fenced" && row["entries"] == 1).await;
    replicas_are(&[&a, &b]).await;
    counts(&a, 1).await;
    counts(&b, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_store_with_replicas_gets_another_per_only_once_it_is_deleted() {
    let mesh = TestMesh::new().await;
    let a = mesh.node("a").label("cell", "hq").start().await;

    for mode in ["each-side", "majority"] {
        let store =
            format!("contract = 'wasi:keyvalue'\nreplicas = 1\nduring_partition = '{mode}'");
        let shared = format!("app = '{mode}'\n[provider.counts]\n{store}");
        let per_site = mesh.write("sites.toml", format!("{shared}\nper = 'cell'"));
        a.apply(&mesh.write("app.toml", shared)).await.ok();
        mesh.run(&a, &format!("kv put {mode}/counts tea 250")).await.ok();
        a.verb(["rm", mode]).await.ok();

        let why = a.apply(&per_site).await.refused();
        assert!(why.contains(&format!("wattle store rm {mode}/counts")), "{why}");

        eventually("the store is deleted", PATIENCE, async || {
            let deleted = mesh.run(&a, &format!("store rm {mode}/counts --yes")).await;
            holds(deleted.code == Some(0), deleted.stderr)
        })
        .await;
        a.apply(&per_site).await.ok();
        mesh.run(&a, &format!("kv put {mode}/counts tea 300")).await.ok();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_replicas_of_a_store_that_was_removed_long_ago_keep_their_per() {
    let mesh = TestMesh::new().await;
    let a = mesh.node("a").label("cell", "hq").start().await;
    let b = mesh.node("b").label("cell", "hq").label("role", "till").start().await;
    meet(&[&a, &b], PATIENCE).await;

    let store = |name: &str, has_per: bool| {
        let per = if has_per { "per = 'cell'" } else { "" };
        format!(
            "[provider.{name}]\ncontract = 'wasi:keyvalue'\nreplicas = 1\nduring_partition = 'each-side'\n\
             on = {{ role = 'till' }}\n{per}\n"
        )
    };
    let apply = async |stores: String| {
        a.apply(&mesh.write("app.toml", format!("app = 'chain'\n{stores}"))).await
    };
    let stores = [("prices", false), ("counts", true)];
    let original = || stores.map(|(name, has_per)| store(name, has_per)).concat();

    apply(original()).await.ok();
    for (name, _) in stores {
        mesh.run(&b, &format!("kv put chain/{name} tea 250")).await.ok();
    }
    let remove_long_ago = async || {
        for number in 0..=AppVersion::EARLIER + 1 {
            let news = format!("contract = 'wattle:messaging'\nsubjects = ['n{number}']");
            mesh.write("app.toml", format!("app = 'chain'\n[provider.news]\n{news}"));
            mesh.run(&a, "apply app.toml --at-once").await.ok();
        }
        let history = mesh.run(&a, "history chain --json").await.ok();
        assert!(history.contains("news") && !history.contains("prices"), "{history}");

        for (name, has_per) in stores {
            let why = apply(store(name, !has_per)).await.refused();
            assert!(
                why.contains(&format!("`per` of the replicated store `chain/{name}`")),
                "{why}"
            );
        }
    };

    remove_long_ago().await;
    apply(original()).await.ok();
    for (name, _) in stores {
        assert_eq!(mesh.run(&b, &format!("kv get chain/{name} tea")).await.ok().trim(), "250");
    }

    remove_long_ago().await;
    for (name, has_per) in stores {
        eventually("the store is deleted", PATIENCE, async || {
            let deleted = mesh.run(&a, &format!("store rm chain/{name} --yes")).await;
            holds(deleted.code == Some(0), deleted.stderr)
        })
        .await;
        apply(store(name, !has_per)).await.ok();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_away_while_on_changed_hands_over_its_writes() {
    let mesh = TestMesh::new().await;
    let nodes = ["office", "till"].map(|name| mesh.node(name).label("role", name).http());
    let [mut office, mut till] = Up::start_all(nodes).await;
    meet(&[&office, &till], PATIENCE).await;
    let all = each_side("\"all\"");
    let app = everywhere("counter", "counts", &all);
    office.apply(&app.write(&mesh, "all.toml").await).await.ok();
    replicas_are(&[&office, &till]).await;

    office.stop(PATIENCE).await;
    assert_eq!(visit(&till).await, 1);
    till.stop(PATIENCE).await;
    office.restart().await;
    let app = everywhere("counter", "counts", &format!("{all}\non = {{ role = \"office\" }}"));
    office.apply(&app.write(&mesh, "office.toml").await).await.ok();

    till.restart().await;
    counts(&office, 1).await;
    till.has_logged("is leaving `counter/counts`: `on` no longer selects it").await;
    lists(&till, |row| row["state"] == "copy" && row["only_copy"] != true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_old_manifest_applies_after_a_failed_update_to_each_side() {
    let mesh = TestMesh::new().await;
    let a = mesh.node("a").http().start().await;
    let app = |settings: &str| {
        everywhere("counter", "counts", settings)
            .with("to = \"counts\"", "to = \"counts\"\nbuckets = [\"visits\"]")
            .and("\n[update]\nprobe = \"/peek\"\n")
    };
    let old = app("").write(&mesh, "old.toml").await;
    a.apply(&old).await.ok();
    assert_eq!(visit(&a).await, 1);

    let bad = app(&each_side("\"all\"")).with("bucket = \"visits\"", "bucket = \"others\"");
    assert!(a.apply(&bad.write(&mesh, "bad.toml").await).await.refused().contains("rolled back"));
    for expected in [2, 3] {
        a.apply(&old).await.ok();
        assert_eq!(visit(&a).await, expected);
    }
}

#[tokio::test]
async fn a_lone_replica_whose_clock_is_ahead_expires_no_key_on_the_others() {
    if !Clock::is_available("a_lone_replica_whose_clock_is_ahead_expires_no_key_on_the_others") {
        return;
    }
    let mesh = TestMesh::new().await;
    let clock = Clock::new(mesh.folder(), "shop");
    let [mut office, shop] =
        Up::start_all([mesh.node("office"), mesh.node("shop").clock(&clock)]).await;
    declare_without_component(&mesh, &[&office, &shop]).await;
    kv(&office, "put", &["voucher", "valid", "--ttl", "1h"]).await;
    reads(&shop, "voucher", "valid").await;

    office.kill();
    eventually("the shop is alone", PATIENCE, async || {
        let nodes = shop.nodes().await;
        holds(nodes.status(office.id()) == "unreachable", nodes)
    })
    .await;
    clock.set_offset(2 * HOUR);
    shop.verb_on(&clock, ["kv", "put", COUNTS, "tea", "1"]).await.ok();
    // The write wakes the replica. Nothing shows that it has decided against a deletion.
    tokio::time::sleep(Duration::from_secs(3)).await;
    clock.set_offset(0);

    office.restart().await;
    reads(&office, "tea", "1").await;
    reads(&office, "voucher", "valid").await;
}

#[tokio::test]
async fn a_till_gets_changes_whichever_neighbour_has_a_full_disk() {
    if !mounts("a_till_gets_changes_whichever_neighbour_has_a_full_disk") {
        return;
    }
    let mesh = TestMesh::new().await;
    let disks = ["disk-a", "disk-b"].map(|name| SmallDisk::new(&mesh, name, 100 << 10));
    let till = |name: &str, disk: &SmallDisk| {
        mesh.node(name).label("cell", "north").data(disk.folder().join(name))
    };
    let office = mesh.node("office").label("cell", "hq").start().await;
    let [a, b] = Up::start_all([till("a", &disks[0]), till("b", &disks[1])]).await;
    declare_without_component(&mesh, &[&office, &a, &b]).await;

    for (full, sound, price) in [(&disks[0], &b, "200"), (&disks[1], &a, "300")] {
        full.fill_but(2 << 10);
        // A node measures its free space at intervals.
        tokio::time::sleep(Duration::from_secs(3)).await;
        kv(&office, "put", &["tea", price]).await;
        reads(sound, "tea", price).await;

        full.empty();
        replicas_are(&[&office, &a, &b]).await;
    }
}

/// Declares only the store, and waits for its replicas on all `nodes`.
async fn declare_without_component(mesh: &TestMesh, nodes: &[&TestNode]) {
    let settings = each_side("\"all\"");
    let app =
        format!("app = \"counter\"\n[provider.counts]\ncontract = \"wasi:keyvalue\"\n{settings}");
    nodes[0].apply(&mesh.write("app.toml", app)).await.ok();
    replicas_are(nodes).await;
}

async fn reads(node: &TestNode, key: &str, value: &str) {
    eventually(&format!("{} reads {key} as {value}", node.name()), 2 * PATIENCE, async || {
        let answer = node.verb(["kv", "get", COUNTS, key]).await;
        holds(answer.stdout.trim() == value, answer)
    })
    .await;
}

/// Waits until `wattle store ls` has such a row.
async fn lists(node: &TestNode, is_wanted: fn(&Value) -> bool) {
    eventually("the data is listed", PATIENCE, async || {
        let listed = node.verb(["store", "ls", "--json"]).await.stdout;
        let rows: Vec<Value> = serde_json::from_str(&listed).unwrap_or_default();
        holds(rows.iter().any(is_wanted), listed)
    })
    .await;
}

/// The files of at least `size` bytes below `folder`.
fn large_files(folder: &Path, size: usize) -> Vec<std::path::PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let files = entries.flat_map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => large_files(&entry.path(), size),
        Ok(found) if found.len() >= size as u64 => vec![entry.path()],
        _ => Vec::new(),
    });
    files.collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blobs_reach_a_new_node_lost_bytes_are_fetched_and_a_surplus_replica_is_deleted() {
    const SIZE: usize = 3_000_000;
    let mesh = TestMesh::new().await;
    let a = mesh.node("a").http().start().await;
    a.apply(&everywhere("album", "photos", "").write(&mesh, "app.toml").await).await.ok();
    assert_eq!(blobs::put(&a, "/old", SIZE).await, 201);
    let apply = async |replicas| {
        let app = everywhere("album", "photos", &each_side(replicas));
        a.apply(&app.write(&mesh, "app.toml").await).await.ok();
    };
    apply("\"all\"").await;
    let b = mesh.node("b").http().start().await;
    b.sees_running("album/album", &[&a, &b]).await;
    replicas_are(&[&b, &a]).await;
    assert_eq!(blobs::get(&b, "/old").await, SIZE);

    let rows: Vec<Value> = a.verb(["store", "ls", "--json"]).await.json();
    let is_whole = |row: &Value| {
        row["state"] == "replica"
            && row["entries"] == 1
            && row["bytes"].as_u64() >= Some(SIZE as u64)
    };
    assert!(rows.len() == 2 && rows.iter().all(is_whole), "{rows:#?}");

    b.has_logged("is joining `album/photos`: it is chosen").await;

    let files = |node: &TestNode| large_files(&node.data().join("providers"), SIZE);
    std::fs::remove_file(&files(&b)[0]).unwrap();
    served(b.http().await, "a", "/old").await;
    assert_eq!(blobs::get(&b, "/old").await, SIZE);

    assert_eq!(blobs::put(&a, "/from-a", 10).await, 201);
    assert_eq!(blobs::put(&b, "/from-b", 0).await, 201);
    apply("1").await;
    eventually("one replica is left", PATIENCE, async || {
        let left = [files(&a), files(&b)].concat();
        holds(left.len() == 1, left)
    })
    .await;
    for node in [&a, &b] {
        for (name, size) in [("/old", SIZE), ("/from-a", 10), ("/from-b", 0)] {
            assert_eq!(blobs::get(node, name).await, size);
        }
    }

    // The other node must not start an empty store while the only replica is down.
    let [mut holder, mut other] = if files(&a).is_empty() { [b, a] } else { [a, b] };
    other.has_logged("is leaving `album/photos`: it is surplus").await;
    holder.stop(PATIENCE).await;
    other.stop(PATIENCE).await;
    other.restart().await;
    eventually("it waits for the data", PATIENCE, async || {
        let status = other.verb(["status", "album"]).await.stdout;
        holds(status.contains("waits for a node that has the data"), status)
    })
    .await;
    holder.restart().await;
    served(other.http().await, "a", "/from-a").await;
}
