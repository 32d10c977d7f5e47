//! Messages that wait in a node of 0.3 are delivered once: during its trial, after the rollback, and after the upgrade.

use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, paths};

use super::V0_3;
use super::store_upgrades::announced;
use crate::upgrade::{good_release, shows, upgrade};

/// A message is a statement that its handler runs. The printer has no inbox that would hide a duplicate.
const MANIFEST: &str = r#"app = "chain"
provider.shop = { contract = "wattle:sql", on = { name = "shop" } }
provider.prints = { contract = "wattle:sql", on = { name = "shop" } }
provider.books = { contract = "wattle:sql", on = { name = "office" } }
provider.sales = { contract = "wattle:messaging", subjects = ["sales"], outbox = "shop" }
subscribe = [
    { component = "office", subjects = ["sales"], group = "books", inbox = "books" },
    { component = "printer", subjects = ["sales"], group = "prints" },
]

[component.till]
wasm = "clerk.wasm"
on = { name = "shop" }
uses = ["shop", "sales"]

[component.office]
wasm = "clerk.wasm"
on = { name = "office" }
uses = ["books"]

[component.printer]
wasm = "clerk.wasm"
on = { name = "shop" }
uses = ["prints"]
"#;

async fn becomes(node: &TestNode, store: &str, query: &str, expected: &str) {
    eventually(&format!("`{query}` gives `{expected}`"), PATIENCE, async || {
        let found = node.verb(["sql", store, "--csv", query]).await.stdout;
        holds(found.lines().nth(1) == Some(expected), found.clone())
    })
    .await;
}

/// Waits until `store` has the sales up to `last`, each once and in order.
async fn has_sales(node: &TestNode, store: &str, last: u32) {
    let all: Vec<String> = (1..=last).map(|sale| sale.to_string()).collect();
    becomes(node, store, "SELECT group_concat(sale, ' ') FROM sales", &all.join(" ")).await;
}

/// Sells, and waits until the printer has the sale.
async fn sell(shop: &TestNode, sale: u32) {
    shop.sees_running("chain/till", &[shop]).await;
    let script = format!("\"begin; publish sales INSERT INTO sales VALUES ({sale}); commit\"");
    assert!(shop.call("chain/till", "run", &script).await.unwrap().starts_with("ok("));
    has_sales(shop, "chain/prints", sale).await;
}

async fn all_is_booked(shop: &TestNode, office: &TestNode, last: u32) {
    becomes(shop, "chain/shop", "SELECT count(*) FROM wattle_outbox", "0").await;
    has_sales(office, "chain/books", last).await;
    has_sales(shop, "chain/prints", last).await;
}

#[tokio::test]
async fn waiting_messages_are_delivered_once_through_a_trial_its_rollback_and_an_upgrade() {
    let folder = tempfile::tempdir().unwrap();
    let test = "waiting_messages_are_delivered_once_through_a_trial_its_rollback_and_an_upgrade";
    let Some(old) = V0_3.binary(test, folder.path()) else { return };
    let mesh = TestMesh::new().await;
    let node = |name: &str| mesh.node(name).program(&old).args(["--name", name]);
    let [mut shop, mut office] =
        Up::start_all([node("shop"), node("office").args(["--no-upgrades"])]).await;
    meet(&[&shop, &office], PATIENCE).await;
    shop.run(
        &ManifestText::new(MANIFEST).write(&mesh, "chain.toml").await,
        "chain/office",
        &office,
    )
    .await;
    for store in ["chain/books", "chain/prints"] {
        shop.verb(["sql", store, "CREATE TABLE sales (sale)"]).await.ok();
    }

    // The office refuses every sale for now, and a trial needs it to be there.
    let refuse =
        "CREATE TRIGGER closed BEFORE INSERT ON sales BEGIN SELECT RAISE(ABORT, 'closed'); END";
    office.verb(["sql", "chain/books", refuse]).await.ok();
    sell(&shop, 1).await;
    let release = good_release(&mesh, "9.0.0").await;
    let flags = "--healthy-after 1h --deadline 2h --no-wait";
    assert_eq!(upgrade(&shop, &release, mesh.key(), flags).await.0, Some(0));
    shows(&shop, &["0.3.0 opted-out", "9.0.0 on-trial"]).await;
    sell(&shop, 2).await;
    office.verb(["sql", "chain/books", "DROP TRIGGER closed"]).await.ok();
    all_is_booked(&shop, &office, 2).await;

    // The second power cut ends the trial.
    assert!(office.stop(PATIENCE).await.success());
    sell(&shop, 3).await;
    for _ in 0..2 {
        shop.restart().await;
    }
    shows(&shop, &["0.3.0 opted-out", "0.3.0 rolled-back"]).await;
    sell(&shop, 4).await;
    office.restart().await;
    all_is_booked(&shop, &office, 4).await;

    // Both are upgraded with packages while a sale waits.
    assert!(office.stop(PATIENCE).await.success());
    sell(&shop, 5).await;
    assert!(shop.stop(PATIENCE).await.success());
    for node in [&mut shop, &mut office] {
        node.program(&paths::wattle());
        node.restart().await;
    }
    announced(&shop, &office).await;
    all_is_booked(&shop, &office, 5).await;
    sell(&shop, 6).await;
    all_is_booked(&shop, &office, 6).await;
}

#[tokio::test]
async fn a_transaction_publishes_between_versions_whichever_has_the_database() {
    let folder = tempfile::tempdir().unwrap();
    let test = "a_transaction_publishes_between_versions_whichever_has_the_database";
    let Some(old) = V0_3.binary(test, folder.path()) else { return };
    for (shop_program, till_program) in [(&old, &paths::wattle()), (&paths::wattle(), &old)] {
        let mesh = TestMesh::new().await;
        let node = |name: &str, program| mesh.node(name).program(program).args(["--name", name]);
        let [shop, office] =
            Up::start_all([node("shop", shop_program), node("office", till_program)]).await;
        meet(&[&shop, &office], PATIENCE).await;
        let till = "[component.till]\nwasm = \"clerk.wasm\"\non = { name = \"shop\" }";
        let manifest = ManifestText::new(MANIFEST).with(till, &till.replace("shop", "office"));
        shop.run(&manifest.write(&mesh, "chain.toml").await, "chain/till", &office).await;
        for store in ["chain/books", "chain/prints"] {
            shop.verb(["sql", store, "CREATE TABLE sales (sale)"]).await.ok();
        }

        sell(&office, 1).await;
        all_is_booked(&shop, &office, 1).await;
    }
}
