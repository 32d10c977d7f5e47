//! The histories and the read-only copies of stores.

mod archives;
pub(crate) mod copies;
mod kinds;
mod moments;

use std::time::Duration;

use serde_json::Value;
use wattle_tests::command::Answer;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

pub(crate) const SHOP: &str = "chain/shop";

/// A database at each site with a till, and its history at the office.
pub(crate) const CHAIN: &str = r#"app = "chain"

[provider.shop]
contract = "wattle:sql"
on = { role = "till" }
per = "cell"
history = { on = { cell = "hq" } }
"#;

pub(crate) const CREATE: &str =
    "CREATE TABLE IF NOT EXISTS sales (id INTEGER PRIMARY KEY, receipt)";
const SALES: &str = "SELECT coalesce(group_concat(id, '_' ORDER BY id), 'none') AS ids FROM sales";

fn office(mesh: &TestMesh, name: &str) -> Up {
    mesh.node(name).label("cell", "hq").args(["--name", name])
}

fn till(mesh: &TestMesh, name: &str) -> Up {
    mesh.node(name).label("cell", "north").label("role", "till").args(["--name", name])
}

async fn declare(mesh: &TestMesh, node: &TestNode, manifest: ManifestText) {
    node.apply(&manifest.write(mesh, "app.toml").await).await.ok();
}

/// The present time, for `--at`. Later writes have a later one.
pub(crate) async fn now() -> String {
    let now = jiff::Timestamp::now();
    tokio::time::sleep(Duration::from_millis(2)).await;
    now.to_string()
}

/// Repeats a command until it succeeds, and returns its output.
pub(crate) async fn until_ok(node: &TestNode, args: &[&str]) -> String {
    eventually(&args.join(" "), PATIENCE, async || {
        let answer = node.verb(args).await;
        if answer.code == Some(0) { Ok(answer.stdout) } else { Err(answer.stdout + &answer.stderr) }
    })
    .await
}

/// Records the sale `id`, with a receipt of this size.
pub(crate) async fn sell(node: &TestNode, id: usize, bytes: usize) {
    until_ok(
        node,
        &["sql", SHOP, &format!("INSERT OR IGNORE INTO sales VALUES ({id}, randomblob({bytes}))")],
    )
    .await;
}

pub(crate) async fn sales_at(node: &TestNode, time: &str) -> Answer {
    node.verb(["sql", SHOP, "--csv", "--at", time, SALES]).await
}

/// Waits until `count` followers of `store` are up to date and pass a trial restore, and returns them.
async fn verified(node: &TestNode, store: &str, count: usize) -> Vec<Value> {
    eventually("the followers are up to date", PATIENCE, async || {
        let answer = node.verb(["store", "history", store, "--verify", "--json"]).await;
        let rows: Vec<Value> = serde_json::from_str(&answer.stdout).unwrap_or_default();
        holds(answer.code == Some(0) && rows.len() == count, answer).map(|()| rows)
    })
    .await
}
