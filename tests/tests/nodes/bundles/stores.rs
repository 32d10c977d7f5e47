//! Each-side stores merge across the gap, and the office reads copies of the ship's other stores.

use std::ffi::OsStr;

use serde_json::Value;
use wattle_contracts::id::Digest;
use wattle_tests::TestNode;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use super::{Gap, bundle, count, node_of};
use crate::blobs;
use crate::orphans::shop;

/// Each fills a part of a difference.
const PHOTO_BYTES: usize = 4_200_000;

const PRICES: &str = "album/prices";

/// The example `album` on all nodes, whose blob store and the `others` have these `settings`.
fn album(settings: &str, others: &[(&str, &str)]) -> ManifestText {
    let text = ManifestText::of_example("album")
        .with("[component.album]", "[component.album]\nreplicas = \"all\"")
        .with("[provider.photos]", &format!("[provider.photos]\n{settings}"));
    others.iter().fold(text, |text, (name, more)| {
        text.and(&format!("[provider.{name}]\n{more}\n{settings}\n"))
    })
}

/// Repeats a command until its store serves, and returns its output.
async fn once_served(node: &TestNode, args: &[&str]) -> String {
    eventually("the store serves", PATIENCE, async || {
        let answer = node.verb(args).await;
        if answer.code == Some(0) { Ok(answer.stdout) } else { Err(answer.stderr) }
    })
    .await
}

async fn put_photo(node: &TestNode, name: &str, size: usize) {
    eventually("the photo is kept", PATIENCE, async || {
        let status = blobs::put(node, name, size).await;
        holds(status == 201, status)
    })
    .await;
}

async fn keys(node: &TestNode) -> String {
    once_served(node, &["kv", "ls", PRICES]).await.replace('\n', " ")
}

#[tokio::test]
async fn a_bundle_changes_a_store_only_if_it_comes_from_a_writer() {
    let gap = Gap::new().await;
    let declare = async |writers: &str| {
        let app =
            ManifestText::new("app = 'album'\n[provider.prices]\ncontract = 'wasi:keyvalue'\n")
                .and("replicas = 'all'\nduring_partition = 'each-side'\n")
                .and(writers);
        gap.office.apply(&app.write(&gap.mesh, "app.toml").await).await.ok();
    };
    declare("").await;
    once_served(&gap.office, &["kv", "put", PRICES, "apple", "1"]).await;
    gap.trip().await;

    // The ship has not heard of the setting, and so sends what a stolen node would.
    declare("writers = { cell = 'hq' }").await;
    once_served(&gap.ship, &["kv", "rm", PRICES, "apple"]).await;
    bundle(&gap.ship, "sync", &gap.stick, &[]).await.ok();
    let taken = format!("{:?}", bundle(&gap.office, "sync", &gap.stick, &[]).await);
    assert!(taken.contains("rule: writers"), "{taken}");
    gap.office.written("bundle-refused", |entry| entry["why"].to_string().contains(PRICES)).await;

    once_served(&gap.office, &["kv", "put", PRICES, "pear", "1"]).await;
    let (_, at_office) = gap.trip().await;
    assert!(at_office.to_string().contains("`writers` lack (1)"), "{at_office}");
    assert_eq!([keys(&gap.office).await, keys(&gap.ship).await], ["apple pear ", "pear "]);
    assert!(gap.ship.verb(["kv", "put", PRICES, "fish", "1"]).await.refused().contains("writers"));

    declare("").await;
    gap.trip().await;
    assert_eq!(keys(&gap.office).await, "pear ");
}

#[tokio::test]
async fn each_side_stores_merge_despite_lost_and_cut_bundles_and_a_restored_node() {
    let mut gap = Gap::new().await;
    let key_value = "contract = \"wasi:keyvalue\"";
    let private = format!("{key_value}\non = {{ cell = \"hq\" }}");
    let app = album(
        "replicas = \"all\"\nduring_partition = \"each-side\"",
        &[("prices", key_value), ("wages", &private)],
    );
    gap.office.apply(&app.write(&gap.mesh, "app.toml").await).await.ok();
    let put = async |node: &TestNode, key: &str| {
        once_served(node, &["kv", "put", PRICES, key, "1"]).await
    };
    put(&gap.office, "apple").await;
    once_served(&gap.office, &["kv", "put", "album/wages", "anna", "1"]).await;
    put_photo(&gap.office, "/first", 10).await;
    let clear = gap.mesh.folder().join("clear");
    std::fs::create_dir(&clear).unwrap();
    bundle(&gap.office, "pack", &clear, &["--clear"]).await.ok();
    let contents = bundle(&gap.office, "show", &clear, &["--contents"]).await.ok();
    assert!(contents.contains("defaultapple") && !contents.contains("defaultanna"));
    gap.trip().await;
    assert_eq!(keys(&gap.ship).await, "apple ");

    // Two photos need two trips, and a restart in between loses nothing.
    put_photo(&gap.office, "/a", PHOTO_BYTES).await;
    put_photo(&gap.office, "/b", PHOTO_BYTES).await;
    for is_cut in [true, false] {
        bundle(&gap.office, "pack", &gap.stick, &["--clear", "--max-size", "6MiB"]).await.ok();
        let taken = bundle(&gap.ship, "sync", &gap.stick, &["--json"]).await.ok();
        assert_eq!(taken.contains("are incomplete"), is_cut, "{taken}");
        bundle(&gap.office, "sync", &gap.stick, &[]).await.ok();
        if is_cut {
            gap.ship.stop(PATIENCE).await;
            gap.ship.restart().await;
        }
    }
    put_photo(&gap.ship, "/from-ship", 0).await;
    for name in ["/a", "/b"] {
        assert_eq!(blobs::get(&gap.ship, name).await, PHOTO_BYTES);
    }

    // Both sides write, and the first bundle with those writes is lost.
    let backup = gap.mesh.folder().join("backup");
    gap.ship.verb([OsStr::new("backup"), backup.as_os_str()]).await.ok();
    put(&gap.ship, "fish").await;
    gap.office.verb(["kv", "rm", PRICES, "apple"]).await.ok();
    bundle(&gap.office, "pack", &gap.stick, &[]).await.ok();
    put(&gap.office, "pear").await;
    gap.trip().await;
    assert_eq!([keys(&gap.office).await, keys(&gap.ship).await], ["fish pear "; 2]);
    assert_eq!(blobs::get(&gap.office, "/from-ship").await, 0);
    let (at_ship, at_office) = gap.trip().await;
    assert_eq!([&at_ship, &at_office].map(|one| count(&one["packed"][0], "each-side")), [0, 0]);
    for node in [&gap.office, &gap.ship] {
        let stores = node.api("/v1/stores?store=album/prices").await;
        let set = &stores[0]["replication"];
        assert!(stores[0]["problem"].is_null() && set["complete"] == true, "{stores}");
    }

    // A restored ship says that it can't use the changes, and gets its own write back.
    gap.ship.kill();
    std::fs::remove_dir_all(gap.ship.data()).unwrap();
    gap.ship.verb([OsStr::new("restore"), backup.as_os_str()]).await.ok();
    gap.ship.restart().await;
    put(&gap.ship, "salt").await;
    put(&gap.office, "tea").await;
    bundle(&gap.office, "pack", &gap.stick, &[]).await.ok();
    let refused = bundle(&gap.ship, "sync", &gap.stick, &[]).await;
    assert!(
        refused.code == Some(1)
            && (refused.stdout + &refused.stderr).contains("as after a restore")
    );
    bundle(&gap.office, "sync", &gap.stick, &[]).await.ok();

    // A second machine takes that bundle.
    let second = node_of(&gap.mesh, "ship", "second").start().await;
    assert_eq!(keys(&second).await, "apple salt ");
    bundle(&second, "sync", &gap.stick, &[]).await.ok();
    for node in [&gap.office, &gap.ship, &second] {
        eventually("the replicas are equal", PATIENCE, async || {
            let keys = keys(node).await;
            holds(keys == "fish pear salt tea ", keys)
        })
        .await;
    }
}

#[tokio::test]
async fn the_office_reads_and_backs_up_copies_that_cost_only_their_changes() {
    let gap = Gap::new().await;
    let Gap { office, ship, stick, mesh } = &gap;
    let stores = [
        ("prices", "contract = \"wasi:keyvalue\"\nreplicas = 1"),
        ("shop", "contract = \"wattle:sql\""),
    ];
    let app = album("per = \"cell\"\noffice_copy = true", &stores);
    office.apply(&app.write(mesh, "app.toml").await).await.ok();
    gap.trip().await;
    let fill = "CREATE TABLE sales (item); WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 2000) \
                INSERT INTO sales SELECT randomblob(1000) FROM n";
    once_served(ship, &["sql", "album/shop", fill]).await;
    once_served(ship, &["kv", "put", PRICES, "apple", "12"]).await;
    put_photo(ship, "/photo", 300_000).await;
    let at_office = async |args: &[&str]| office.verb([args, &["--cell", "ship"]].concat()).await;
    let sold = async || {
        at_office(&["sql", "album/shop", "SELECT count(*) AS n FROM sales", "--csv"]).await
    };
    let sell =
        async || ship.verb(["sql", "album/shop", "INSERT INTO sales VALUES ('tea')"]).await.ok();
    assert_eq!(count(&gap.trip().await.1["taken"][0], "store-copies"), 3);

    let answer = sold().await;
    assert!(answer.stderr.contains("read-only copy from ship, taken"), "{}", answer.stderr);
    assert!(answer.ok().contains("2000"));
    assert_eq!(at_office(&["kv", "get", PRICES, "apple"]).await.ok(), "12");
    assert_eq!(at_office(&["kv", "ls", PRICES]).await.ok(), "apple\n");
    for write in [
        ["sql", "album/shop", "SELECT 1; DELETE FROM sales"].as_slice(),
        &["kv", "rm", PRICES, "apple"],
    ] {
        let why = at_office(write).await.refused();
        assert!(why.contains("is read-only"), "{why}");
    }
    let rows: Vec<Value> = at_office(&["store", "ls", "--json"]).await.json();
    assert_eq!(rows.iter().filter(|row| row["state"] == "office-copy").count(), 3, "{rows:#?}");

    // The second bundle builds on the same copy as the first, since the ship has had no answer.
    assert_eq!(count(&gap.trip().await.0["packed"][0], "store-copies"), 0);
    for expected in ["2001", "2002"] {
        sell().await;
        let packed: Value = bundle(ship, "pack", stick, &["--json"]).await.json();
        assert_eq!(count(&packed["packed"][0], "store-copies"), 1);
        assert!(packed["packed"][0]["bytes"].as_u64().unwrap() < 600_000, "{packed}");
        bundle(office, "sync", stick, &[]).await.ok();
        assert!(sold().await.ok().contains(expected));
    }

    // The backup of a copy has the records of the original, and restores the site's store.
    let file = |name: &str| mesh.folder().join(name).to_str().unwrap().to_owned();
    let records = |name: &str| {
        let bytes = std::fs::read(file(name)).unwrap();
        Digest::of(&bytes[bytes.iter().position(|byte| *byte == b'\n').unwrap()..bytes.len() - 73])
    };
    for store in ["album/photos", "album/shop"] {
        at_office(&["store", "backup", store, &file("copy")]).await.ok();
        ship.verb(["store", "backup", store, &file("original")]).await.ok();
        assert_eq!(records("copy"), records("original"));
    }
    sell().await;
    ship.verb(["store", "restore", &file("copy"), "album/shop", "--replace"]).await.ok();
    assert!(
        once_served(ship, &["sql", "album/shop", "SELECT count(*) FROM sales"])
            .await
            .contains("2002")
    );

    // A restored node remembers no pieces. The copy that its store replaces is saved.
    std::fs::remove_dir_all(ship.data().join("bundles/.tmp-store-pieces")).unwrap();
    ship.verb(["kv", "rm", PRICES, "apple"]).await.ok();
    let taken = gap.trip().await.1;
    let mut warnings =
        taken["taken"][0]["warnings"].as_array().unwrap().iter().filter_map(Value::as_str);
    let warning = warnings.find(|warning| warning.contains(PRICES)).unwrap();
    ship.verb(["store", "restore", warning.rsplit_once(" as ").unwrap().1, PRICES]).await.ok();
    assert_eq!(keys(ship).await, "apple ");

    // Only an operator deletes a copy.
    office.verb(["rm", "album"]).await.ok();
    at_office(&["store", "rm", "album/shop", "--yes"]).await.ok();
    let rows: Vec<Value> = at_office(&["store", "ls", "--json"]).await.json();
    assert_eq!(rows.iter().filter(|row| row["office_copy"].is_object()).count(), 2, "{rows:#?}");
}

#[tokio::test]
async fn an_office_copy_that_is_no_longer_declared_is_deleted_once() {
    let gap = Gap::new().await;
    let office = &gap.office;
    office.verb(["apply", &shop(&gap.mesh, "per = \"cell\"\noffice_copy = true")]).await.ok();
    gap.trip().await;
    once_served(&gap.ship, &["kv", "put", "shop/data", "tea", "1"]).await;
    gap.trip().await;
    office.verb(["apply", &shop(&gap.mesh, "per = \"cell\""), "--at-once"]).await.ok();

    let delete = ["store", "rm", "shop/data", "--copies", "--cell", "ship", "--yes", "--json"];
    let deleted: Value = office.verb(delete).await.json();
    assert_eq!(deleted["deleted_on"], serde_json::json!([office.id()]));
}
