//! The office's copies follow a store's log, alone or through its history.

use std::fs;

use serde_json::Value;
use wattle_tests::manifest::ManifestText;

use super::{Gap, bundle, count};
use crate::followers::{CHAIN, CREATE, SHOP, now, sell, until_ok};

const STOCK: &str = "chain/stock";
const NOTES: &str = "chain/notes";

/// It continues the provider `shop`.
const STORES: &str = r#"office_copy = true

[provider.stock]
contract = "wattle:sql"
on = { cell = "ship" }
per = "cell"
replicas = 1
office_copy = true

[provider.notes]
contract = "wasi:keyvalue"
on = { cell = "ship" }
per = "cell"
replicas = "all"
during_partition = "each-side"
history = { on = { cell = "hq" } }
"#;

const FILL: &str = "CREATE TABLE goods (id INTEGER PRIMARY KEY, units, photo); \
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 1000) \
    INSERT INTO goods SELECT i, 10, randomblob(1000) FROM n";

/// It changes every piece of a snapshot, by 200 units in all.
const RESTOCK: &str = "UPDATE goods SET units = units + 1 WHERE id % 5 = 0";

/// Packs a bundle at the ship, and lets the office take it. Its answer is lost. Returns both reports.
async fn send(gap: &Gap) -> (Value, Value) {
    let packed: Value = bundle(&gap.ship, "pack", &gap.stick, &["--json"]).await.json();
    let taken: Value = bundle(&gap.office, "sync", &gap.stick, &["--json"]).await.json();
    (packed["packed"][0].clone(), taken["taken"][0].clone())
}

fn bytes(report: &Value) -> u64 {
    report["bytes"].as_u64().unwrap()
}

fn has_saved_previous(report: &Value) -> bool {
    report["warnings"].to_string().contains("the previous one is saved")
}

fn lose_archives(gap: &Gap) {
    for copy in fs::read_dir(gap.office.data().join("bundles/store-copies/chain")).unwrap() {
        _ = fs::remove_dir_all(copy.unwrap().path().join(".tmp-archive/segments"));
    }
}

async fn units(gap: &Gap) -> u64 {
    let query = ["sql", STOCK, "--site", "cell=ship", "--csv", "SELECT sum(units) FROM goods"];
    gap.office.verb(query).await.ok().lines().last().unwrap().parse().unwrap()
}

/// The size of the office's copy of the shop, as opposed to its history.
async fn size_of_shop(gap: &Gap) -> u64 {
    let rows: Vec<Value> =
        gap.office.verb(["store", "ls", "--site", "ship", "--json"]).await.json();
    let row = rows.iter().find(|row| row["store"] == SHOP && row["state"] == "office-copy");
    bytes(row.unwrap_or_else(|| panic!("{rows:#?}")))
}

#[tokio::test]
async fn each_change_crosses_the_gap_once_and_a_lost_archive_is_replaced() {
    let gap = Gap::new().await;
    let Gap { office, ship, mesh, stick } = &gap;
    let manifest = format!("{CHAIN}{STORES}").replace("role = \"till\"", "cell = \"ship\"");
    office.apply(&ManifestText::new(manifest.clone()).write(mesh, "app.toml").await).await.ok();
    bundle(office, "pack", stick, &[]).await.ok();
    bundle(ship, "sync", stick, &[]).await.ok();
    until_ok(ship, &["sql", STOCK, FILL]).await;
    until_ok(ship, &["sql", SHOP, CREATE]).await;
    for key in 0..16 {
        let query = ["sql", STOCK, "SELECT hex(randomblob(50000))", "--csv"];
        until_ok(ship, &["kv", "put", NOTES, &key.to_string(), &until_ok(ship, &query).await])
            .await;
    }
    gap.trip().await;
    assert_eq!(units(&gap).await, 10_000);
    assert_eq!(count(&gap.trip().await.0["packed"][0], "store-copies"), 0);

    // The second bundle repeats the changes of the first.
    for expected in [10_200, 10_400] {
        ship.verb(["sql", STOCK, RESTOCK]).await.ok();
        let (packed, taken) = send(&gap).await;
        assert!(bytes(&packed) < 100_000, "{packed}");
        assert_eq!([count(&packed, "store-copies"), count(&taken, "store-copies")], [1, 1]);
        assert!(!has_saved_previous(&taken), "{taken}");
        assert_eq!(units(&gap).await, expected);
    }

    // A store without a log sends its history only the pieces that differ.
    ship.verb(["kv", "put", NOTES, "weather", "fair"]).await.ok();
    let (packed, _) = send(&gap).await;
    assert!(bytes(&packed) < 300_000, "{packed}");
    let fair = now().await;
    ship.verb(["kv", "put", NOTES, "weather", "storm"]).await.ok();
    send(&gap).await;
    assert_eq!(
        office.verb(["kv", "get", NOTES, "weather", "--site", "ship", "--at", &fair]).await.ok(),
        "fair"
    );

    // One section serves the shop's history and its copy.
    assert!(size_of_shop(&gap).await < 500_000);
    sell(ship, 1, 500_000).await;
    let (at_ship, _) = gap.trip().await;
    assert!(bytes(&at_ship["packed"][0]) < 700_000, "{at_ship}");
    assert!(size_of_shop(&gap).await > 500_000);

    // The changes are larger than the store.
    for _ in 0..3 {
        ship.verb(["sql", STOCK, "UPDATE goods SET units = 1, photo = randomblob(1000)"])
            .await
            .ok();
    }
    let (at_ship, at_office) = gap.trip().await;
    assert!(bytes(&at_ship["packed"][0]) < 1_500_000, "{at_ship}");
    assert!(!has_saved_previous(&at_office["taken"][0]), "{at_office}");
    assert_eq!(units(&gap).await, 1_000);

    // The office loses its segments while changes are on their way.
    gap.trip().await;
    lose_archives(&gap);
    ship.verb(["sql", STOCK, RESTOCK]).await.ok();
    bundle(ship, "pack", stick, &[]).await.ok();
    let answer = bundle(office, "sync", stick, &[]).await;
    assert_eq!(answer.code, Some(1));
    assert!((answer.stdout + &answer.stderr).contains("carry this side's answer back"));
    assert_eq!(units(&gap).await, 1_000);

    bundle(ship, "sync", stick, &[]).await.ok();
    let taken: Value = bundle(office, "sync", stick, &["--json"]).await.json();
    assert!(has_saved_previous(&taken["taken"][0]), "{taken}");
    assert_eq!(units(&gap).await, 1_200);

    // A bundle that can get no answer depends on no archive.
    gap.trip().await;
    lose_archives(&gap);
    ship.verb(["sql", STOCK, RESTOCK]).await.ok();
    sell(ship, 2, 100_000).await;
    let packed: Value = bundle(ship, "pack", stick, &["--one-way", "--json"]).await.json();
    assert!(
        bytes(&packed["packed"][0]) > 1_000_000 + 800_000 + 600_000,
        "all three stores: {packed}"
    );
    bundle(office, "sync", stick, &[]).await.ok();
    assert_eq!(units(&gap).await, 1_400);
    assert!(size_of_shop(&gap).await > 600_000);
    assert!(!office.verb(["store", "history", SHOP]).await.ok().contains("GAP"));

    // A new history gets the data, without the changes that the office's copy has had.
    let with_history =
        manifest.replace("replicas = 1", "replicas = 1\nhistory = { on = { cell = \"hq\" } }");
    gap.trip().await;
    for _ in 0..2 {
        ship.verb(["sql", STOCK, "UPDATE goods SET photo = randomblob(1000)"]).await.ok();
    }
    office.apply(&ManifestText::new(with_history).write(mesh, "app.toml").await).await.ok();
    let (at_ship, _) = gap.trip().await;
    assert!(bytes(&at_ship["packed"][0]) < 1_500_000, "{at_ship}");
    office.verb(["store", "history", STOCK, "--verify"]).await.ok();
    office.apply(&ManifestText::new(manifest.clone()).write(mesh, "app.toml").await).await.ok();

    // One bundle of the renamed site brings a deletion, and the next store of that name.
    office.verb(["site", "rename", "ship", "Aurora", "--yes"]).await.ok();
    gap.trip().await;
    let without = manifest.replace("provider.stock", "provider.other");
    ship.apply(&ManifestText::new(without).write(mesh, "app.toml").await).await.ok();
    until_ok(ship, &["store", "rm", STOCK, "--yes"]).await;
    ship.apply(&ManifestText::new(manifest).write(mesh, "app.toml").await).await.ok();
    until_ok(ship, &["sql", STOCK, "CREATE TABLE goods AS SELECT 5 AS units"]).await;
    gap.trip().await;
    assert_eq!(units(&gap).await, 5);
    assert!(office.verb(["store", "ls", "--site", "Aurora"]).await.ok().contains("stock-fenced-1"));
}
