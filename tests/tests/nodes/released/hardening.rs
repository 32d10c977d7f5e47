//! A chain that version 0.3 has set up is upgraded and hardened while it sells.

use std::cell::Cell;
use std::path::PathBuf;

use wattle_tests::command::Answer;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, paths};

use super::V0_3;
use super::store_upgrades::announced;
use crate::old_backups::restore;

/// A message is a statement that its handler runs.
const MANIFEST: &str = r#"app = "chain"
component.till = { wasm = "clerk.wasm", on = { role = "till" }, per = "cell", uses = ["shop", "sales"] }
component.office = { wasm = "clerk.wasm", on = { cell = "hq" }, uses = ["books"] }
provider.shop = { contract = "wattle:sql", on = { role = "till" }, per = "cell" }
provider.books = { contract = "wattle:sql", on = { cell = "hq" } }
provider.sales = { contract = "wattle:messaging", subjects = ["sales"], outbox = "shop" }
subscribe = [{ component = "office", subjects = ["sales"], inbox = "books" }]
"#;

/// An admin who also sells, and counts the sales.
struct Owner {
    key: PathBuf,
    sold: Cell<u32>,
}

impl Owner {
    async fn run(&self, node: &TestNode, args: &[&str]) -> Answer {
        node.verb([args, &["--operator-key", self.key.to_str().unwrap()]].concat()).await
    }

    async fn sell(&self, till: &TestNode) {
        self.sold.update(|sold| sold + 1);
        let sale = self.sold.get();
        let script = format!("\"begin; publish sales INSERT INTO sales VALUES ({sale}); commit\"");
        let said = self.run(till, &["call", "chain/till", "run", &script]).await.ok();
        assert!(said.starts_with("ok("), "{said}");
    }

    /// Waits until a till that has just started has its database, and sells.
    async fn open(&self, till: &TestNode) {
        eventually("the till has its database", PATIENCE, async || {
            let answer = self.run(till, &["call", "chain/till", "run", "\"begin; commit\""]).await;
            holds(answer.stdout.starts_with("ok("), answer)
        })
        .await;
        self.sell(till).await;
    }
}

async fn upgrade(node: &mut TestNode) {
    assert!(node.stop(PATIENCE).await.success());
    node.program(&paths::wattle());
    node.restart().await;
}

#[tokio::test]
async fn a_chain_of_0_3_is_upgraded_and_hardened_while_it_sells() {
    let folder = tempfile::tempdir().unwrap();
    let test = "a_chain_of_0_3_is_upgraded_and_hardened_while_it_sells";
    let Some(old) = V0_3.binary(test, folder.path()) else { return };
    let mesh = TestMesh::new().await;
    let invite = mesh.invite(["--labels", "cell=north,role=till"]).await;
    let node = |name: &str| mesh.node(name).program(&old).args(["--name", name]);
    let [mut office, mut north, mut south] = Up::start_all([
        node("office").label("cell", "hq"),
        node("north-1").invited(&invite.token),
        node("south-1").label("cell", "south").label("role", "till"),
    ])
    .await;
    office.sees(&[&north, &south], PATIENCE).await;
    mesh.signed("clerk").await;
    office.apply(&mesh.write("chain.toml", MANIFEST)).await.ok();
    office.verb(["sql", "chain/books", "CREATE TABLE sales (sale)"]).await.ok();
    let owner = Owner { key: mesh.admin(&office).await, sold: Cell::new(0) };
    owner.open(&north).await;

    tokio::join!(upgrade(&mut office), owner.open(&south));
    tokio::join!(upgrade(&mut north), owner.sell(&south));
    owner.open(&north).await;
    announced(&office, &north).await;
    let why = owner.run(&office, &["mesh", "harden", "--yes"]).await.refused();
    assert!(why.contains("not known to have it: south-1;"), "{why}");

    tokio::join!(upgrade(&mut south), owner.sell(&north));
    owner.open(&south).await;
    announced(&office, &south).await;
    assert!(office.verb(["doctor"]).await.stdout.contains("wattle mesh harden"));
    let listed = owner.run(&office, &["mesh", "harden"]).await;
    assert_eq!(listed.code, Some(1));
    for part in ["operator's key", "cell=south", "no `writers`", "chain/books", "--yes"] {
        assert!(listed.stderr.contains(part), "{part}: {listed:#?}");
    }
    assert!(listed.stderr.contains("handlers:\n  chain/till, at north, south"), "{listed:#?}");

    let backup = mesh.folder().join("backup");
    owner.run(&office, &["node", "backup", backup.to_str().unwrap()]).await.ok();

    // One shop is switched off meanwhile, and no sale of the other may fail.
    assert!(south.stop(PATIENCE).await.success());
    let sales = eventually("the till knows of the hardening", PATIENCE, async || {
        owner.sell(&north).await;
        let roster = north.api("/v1/sites").await;
        holds(roster["hardening"].is_object(), roster)
    });
    let (hardened, ()) = tokio::join!(owner.run(&office, &["mesh", "harden", "--yes"]), sales);
    assert!(hardened.ok().contains("central sites: hq"));
    owner.sell(&north).await;
    north.verb(["sql", "chain/shop", "SELECT 1"]).await.refused();
    south.restart().await;
    owner.open(&south).await;

    let query = ["sql", "chain/books", "--csv", "SELECT count(*), count(DISTINCT sale) FROM sales"];
    let expected = format!("{0},{0}", owner.sold.get());
    eventually("each sale is booked once", PATIENCE, async || {
        let books = owner.run(&office, &query).await;
        holds(books.stdout.lines().nth(1) == Some(&expected), books)
    })
    .await;

    // An office from before the hardening does not replace it, and gets it back from a till.
    eventually("the till that was off has the hardening", PATIENCE, async || {
        let roster = south.api("/v1/sites").await;
        holds(roster["hardening"].is_object(), roster)
    })
    .await;
    north.kill();
    south.kill();
    restore(&mut office, &backup).await;
    let why = owner.run(&office, &["mesh", "harden", "--yes"]).await.refused();
    assert!(why.contains("restored from a backup"), "{why}");

    south.restart().await;
    eventually("the office is hardened without a change", PATIENCE, async || {
        let said = owner.run(&office, &["mesh", "harden"]).await;
        holds(said.stdout.contains("the mesh is hardened; central sites: hq"), said)
    })
    .await;
    let why = office.verb(["sql", "chain/books", "SELECT 1"]).await.refused();
    assert!(why.contains("--operator-key"), "{why}");
}

#[tokio::test]
async fn a_sale_in_a_backup_of_0_3_is_booked_once_wherever_a_hardened_mesh_restores_it() {
    let folder = tempfile::tempdir().unwrap();
    let test = "a_sale_in_a_backup_of_0_3_is_booked_once_wherever_a_hardened_mesh_restores_it";
    let Some(old) = V0_3.binary(test, folder.path()) else { return };
    let mesh = TestMesh::new().await;
    let till = |name: &str, site: &str| {
        mesh.node(name).program(&old).label("cell", site).label("role", "till")
    };
    let [mut office, mut north] =
        Up::start_all([till("office", "hq"), till("north", "north")]).await;
    office.sees(&[&north], PATIENCE).await;
    mesh.signed("clerk").await;

    // No node may book the sale before the hardening.
    let unstaffed =
        MANIFEST.replace(r#"on = { cell = "hq" }, uses"#, r#"on = { role = "none" }, uses"#);
    let file = mesh.write("chain.toml", unstaffed).display().to_string();
    office.verb(["apply", &file, "--wait", "0"]).await.ok();
    let owner = Owner { key: mesh.admin(&office).await, sold: Cell::new(0) };
    owner.open(&north).await;
    let backup = mesh.folder().join("north.backup").display().to_string();
    owner.run(&north, &["store", "backup", "chain/shop", &backup]).await.ok();

    tokio::join!(upgrade(&mut office), upgrade(&mut north));
    announced(&office, &north).await;
    owner.run(&office, &["mesh", "harden", "--yes"]).await.ok();

    // The shop's only data is that sale.
    eventually("the shop's store does not count as empty", PATIENCE, async || {
        let said = owner.run(&north, &["store", "restore", &backup, "chain/shop"]).await;
        assert_eq!(said.code, Some(1), "{said:#?}");
        holds(said.stderr.contains("messages wait in the outbox"), said)
    })
    .await;

    owner.run(&office, &["sql", "chain/books", "CREATE TABLE sales (sale)"]).await.ok();
    mesh.write("chain.toml", MANIFEST);
    owner.run(&office, &["apply", &file, "--at-once", "--wait", "0"]).await.ok();

    let counts = async |store: &str, table: &str, expected: &str| {
        let query = format!("SELECT count(*) FROM {table}");
        eventually(&format!("{table} has {expected} rows"), PATIENCE, async || {
            let rows = owner.run(&office, &["sql", store, "--csv", &query]).await;
            holds(rows.stdout.lines().nth(1) == Some(expected), rows)
        })
        .await;
    };
    counts("chain/books", "sales", "1").await;

    // The office's own instance of the store gets the backup.
    counts("chain/shop", "(SELECT 1)", "1").await;
    let restore = ["store", "restore", &backup, "chain/shop", "--replace"];
    let why = owner.run(&office, &restore).await.refused();
    assert!(why.contains("--from-site"), "{why}");

    let from = |site| [restore.as_slice(), &["--from-site", site]].concat();
    owner.run(&office, &from("north")).await.ok();
    counts("chain/shop", "wattle_outbox", "0").await;
    counts("chain/books", "sales", "1").await;

    // A newer backup names its site.
    owner.run(&office, &["store", "backup", "chain/shop", &backup]).await.ok();
    for site in ["north", "none"] {
        let why = owner.run(&office, &from(site)).await.refused();
        assert!(why.contains("leave out --from-site"), "{why}");
    }
    owner.run(&office, &from("hq")).await.ok();
}
