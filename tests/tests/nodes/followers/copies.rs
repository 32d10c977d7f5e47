//! The office's catalogue, read in a shop.

use wattle_tests::node::meet;

use super::*;

pub(crate) const CATALOGUE: &str = "chain/catalogue";

/// The part of a manifest with the catalogue, and a component that reads it.
pub(crate) const COPIED: &str = r#"
[component.till]
wasm = "clerk.wasm"
on = { role = "till" }
per = "cell"
replicas = "all"
uses = ["catalogue", "sales"]

[provider.sales]
contract = "wattle:messaging"
subjects = ["sales.>"]

[provider.catalogue]
contract = "wattle:sql"
on = { cell = "hq" }
copies = { on = { role = "till" } }
"#;

pub(crate) const FILL: &str = "CREATE TABLE IF NOT EXISTS goods AS WITH RECURSIVE n(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n \
     LIMIT 2000) SELECT id, 100 AS cents, hex(randomblob(60)) AS name FROM n";

async fn run(till: &TestNode, script: &str) -> String {
    let outcome = till.call("chain/till", "run", &format!("{script:?}")).await;
    outcome.unwrap_or_else(|error| format!("{error:?}"))
}

/// A query that fails unless the catalogue meets `condition`.
fn check(condition: &str) -> String {
    format!("SELECT json(iif({condition}, '1', 'wrong')) FROM goods")
}

/// Waits until the till's component reads this price. It must never see two.
pub(crate) async fn reads(till: &TestNode, cents: u32) {
    eventually("the till reads the price", PATIENCE, async || {
        let whole = run(till, &check("min(cents) = max(cents)")).await;
        assert!(!whole.contains("malformed JSON"), "a query has seen half of a price list");
        let outcome =
            run(till, &format!("begin; {}; commit", check(&format!("min(cents) = {cents}")))).await;
        holds(outcome.starts_with("ok"), outcome)
    })
    .await;
}

#[tokio::test]
async fn a_copy_gets_whole_transactions_and_serves_without_the_office() {
    let mesh = TestMesh::new().await;
    let [mut office, mut first] =
        Up::start_all([office(&mesh, "office"), till(&mesh, "till-1")]).await;
    meet(&[&office, &first], PATIENCE).await;
    let manifest = || ManifestText::new("app = \"chain\"\n").and(COPIED);
    declare(&mesh, &office, manifest()).await;
    until_ok(&office, &["sql", CATALOGUE, FILL]).await;
    verified(&office, CATALOGUE, 1).await;
    let refused = run(&first, "DELETE FROM goods").await;
    assert!(refused.contains("is a read-only copy on this node"), "{refused}");

    let backup = mesh.folder().join("backup");
    let backup = backup.to_str().unwrap();
    office.verb(["node", "backup", backup]).await.ok();
    let raise = async {
        for _ in 0..10 {
            office.verb(["sql", CATALOGUE, "UPDATE goods SET cents = cents + 1"]).await.ok();
        }
    };
    tokio::join!(raise, reads(&first, 110));

    // The shop needs the office neither after a power cut nor for a new till.
    office.kill();
    first.kill();
    first.restart().await;
    reads(&first, 110).await;
    let second = till(&mesh, "till-2").start().await;
    second.sees_running("chain/till", &[&first, &second]).await;
    reads(&second, 110).await;

    // The copies follow the office back to its backup.
    std::fs::remove_dir_all(office.data()).unwrap();
    office.verb(["node", "restore", backup]).await.ok();
    office.restart().await;
    until_ok(&office, &["store", "take-over", CATALOGUE, "--yes"]).await;
    tokio::join!(reads(&first, 100), reads(&second, 100));

    declare(&mesh, &office, manifest().with("copies = { on = { role = \"till\" } }", "")).await;
    eventually("the copy is gone", PATIENCE, async || {
        let archives = std::fs::read_dir(first.data().join("followers/archives")).unwrap().count();
        let written = run(&first, "UPDATE goods SET cents = 5").await;
        holds(archives == 0 && written.starts_with("ok"), written)
    })
    .await;
}
