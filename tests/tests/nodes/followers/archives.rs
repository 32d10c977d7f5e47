//! Archives that are damaged, full, old, or in S3.

use std::fs;
use std::path::{Path, PathBuf};

use wattle_tests::disk::SmallDisk;
use wattle_tests::http::get;
use wattle_tests::node::meet;
use wattle_tests::ports;
use wattle_tests::requirement::{left_out, mounts};
use wattle_tests::servers::garage::{self, ACCESS_KEY, Garage, SECRET_KEY};
use xxhash_rust::xxh3::xxh3_64;

use super::*;

/// A sale of this size ends its segment.
const LARGE: usize = 100_000;

async fn chain(mesh: &TestMesh, keeper: Up, manifest: ManifestText) -> [TestNode; 2] {
    let [keeper, till] = Up::start_all([keeper, till(mesh, "till")]).await;
    meet(&[&keeper, &till], PATIENCE).await;
    declare(mesh, &keeper, manifest).await;
    until_ok(&till, &["sql", SHOP, CREATE]).await;
    [keeper, till]
}

fn files_in(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}

fn largest_segment(node: &TestNode) -> PathBuf {
    let files = files_in(&node.data().join("followers/archives"));
    files.into_iter().max_by_key(|file| file.metadata().map_or(0, |it| it.len())).unwrap()
}

#[tokio::test]
async fn a_store_that_has_moved_without_contact_is_restored_to_before_and_after_the_move() {
    let mesh = TestMesh::new().await;
    let [mut keeper, mut till] =
        chain(&mesh, office(&mesh, "office"), ManifestText::new(CHAIN)).await;
    let successor = super::till(&mesh, "successor").start().await;
    verified(&keeper, SHOP, 1).await;
    keeper.stop(PATIENCE).await;

    sell(&till, 1, LARGE).await;
    let before = now().await;
    until_ok(&till, &["store", "mv", SHOP, "--to", "successor"]).await;
    till.stop(PATIENCE).await;
    sell(&successor, 2, 10).await;
    let after = now().await;

    keeper.restart().await;
    assert_eq!(verified(&keeper, SHOP, 1).await[0]["periods"].as_array().unwrap().len(), 1);
    for (time, ids) in [(&before, "ids\n1\n"), (&after, "ids\n1_2\n")] {
        keeper
            .verb(["store", "restore", SHOP, "--site", "north", "--at", time, "--yes"])
            .await
            .ok();
        assert_eq!(until_ok(&successor, &["sql", SHOP, "--csv", SALES]).await, ids);
    }
}

#[tokio::test]
async fn a_new_tiebreaker_gives_the_history_the_last_sale_of_a_lost_site() {
    let mesh = TestMesh::new().await;
    let manifest = format!("{CHAIN}replicas = 2\ntiebreaker = {{ cell = \"cloud\" }}\n");
    let [mut keeper, mut till] =
        chain(&mesh, office(&mesh, "office"), ManifestText::new(manifest)).await;
    verified(&keeper, SHOP, 1).await;
    let tiebreaker = mesh.node("tiebreaker").label("cell", "cloud").start().await;
    let has_caught_up = async || {
        let rows: Vec<Value> = till.verb(["store", "ls", "--json"]).await.json();
        holds(rows.iter().any(|row| row["role"] == "tiebreaker" && row["lag"] == 0), rows)
    };
    eventually("the tiebreaker has its copy", PATIENCE, has_caught_up).await;
    keeper.stop(PATIENCE).await;

    sell(&till, 1, 10).await;
    let time = now().await;
    sell(&till, 2, LARGE).await;
    eventually("the tiebreaker has applied the sales", PATIENCE, async || {
        let files = files_in(&tiebreaker.data().join("followers/journals"));
        let is_large = |file: &PathBuf| file.metadata().is_ok_and(|it| it.len() > LARGE as u64);
        holds(files.iter().any(is_large), files)
    })
    .await;
    till.stop(PATIENCE).await;

    keeper.restart().await;
    let query = ["sql", SHOP, "--site", "north", "--csv", "--at", &time, SALES];
    assert_eq!(until_ok(&keeper, &query).await, "ids\n1\n");
}

#[tokio::test]
async fn a_lost_segment_is_named_and_is_fetched_again_while_the_site_has_it() {
    let mesh = TestMesh::new().await;
    let [keeper, mut till] = chain(&mesh, office(&mesh, "office"), ManifestText::new(CHAIN)).await;
    let mut times = Vec::new();
    for (id, bytes) in [(1, LARGE), (2, 2 * LARGE), (3, LARGE)] {
        verified(&keeper, SHOP, 1).await;
        times.push(now().await);
        sell(&till, id, bytes).await;
    }
    verified(&keeper, SHOP, 1).await;

    till.stop(PATIENCE).await;
    let mut bytes = fs::read(largest_segment(&keeper)).unwrap();
    bytes[LARGE] ^= 1;
    fs::write(largest_segment(&keeper), bytes).unwrap();
    assert!(sales_at(&keeper, &times[2]).await.refused().contains("damaged or missing"));
    fs::remove_file(largest_segment(&keeper)).unwrap();
    let trial = keeper.verb(["store", "history", SHOP, "--verify"]).await;
    assert!(trial.code == Some(1) && trial.stdout.contains("damaged or missing"), "{trial:?}");
    assert!(keeper.verb(["status", "chain"]).await.ok().contains("its trial restore has failed"));
    assert_eq!(sales_at(&keeper, &times[0]).await.ok(), "ids\nnone\n");

    till.restart().await;
    verified(&keeper, SHOP, 1).await;
    assert_eq!(sales_at(&keeper, &times[2]).await.ok(), "ids\n1_2\n");

    // The history belongs to the site, whatever its name, and follows the store to another node.
    keeper.verb(["site", "rename", "north", "harbour", "--yes"]).await.ok();
    let mut successor = super::till(&mesh, "successor").start().await;
    until_ok(&till, &["store", "mv", SHOP, "--to", "successor"]).await;
    assert_eq!(verified(&keeper, SHOP, 1).await[0]["periods"].as_array().unwrap().len(), 1);
    let everywhere =
        keeper.verb(["sql", SHOP, "--all-sites", "--csv", "--at", &times[1], SALES]).await;
    assert_eq!(everywhere.ok(), "site,ids\nharbour,1\n");

    // Without its site, the history is the office's copy.
    successor.stop(PATIENCE).await;
    till.stop(PATIENCE).await;
    assert!(sales_at(&keeper, &now().await).await.refused().contains("the history ends at"));
    assert_eq!(
        until_ok(&keeper, &["sql", SHOP, "--all-sites", "--csv", SALES]).await,
        "site,ids\nharbour,1_2_3\n"
    );

    keeper.verb(["app", "rm", "chain"]).await.ok();
    let file = mesh.folder().join("sales.sqlite");
    keeper
        .verb([
            "store",
            "export",
            SHOP,
            file.to_str().unwrap(),
            "--site",
            "harbour",
            "--at",
            &times[2],
        ])
        .await
        .ok();
    let exported = rusqlite::Connection::open(file).unwrap();
    assert_eq!(exported.query_row(SALES, [], |row| row.get::<_, String>(0)).unwrap(), "1_2");
}

/// Changes the middle of the largest effect in the journal of `till`, and corrects the checksum of its frame.
fn falsify_journal(till: &TestNode) {
    const HEAD_BYTES: usize = 12;

    let [file] = files_in(&till.data().join("followers/journals")).try_into().unwrap();
    let mut bytes = fs::read(&file).unwrap();
    let mut rest = bytes.as_mut_slice();
    while let Some(head) = rest.split_off_mut(..HEAD_BYTES) {
        let length = u32::from_be_bytes(*head.first_chunk().unwrap()) as usize;
        let body = rest.split_off_mut(..length).unwrap();
        if length > LARGE {
            body[length / 2] ^= 1;
            head[4..].copy_from_slice(&xxh3_64(body).to_be_bytes());
        }
    }
    fs::write(file, bytes).unwrap();
}

#[tokio::test]
async fn changes_that_fail_their_checksums_become_a_gap_and_the_history_begins_anew() {
    let mesh = TestMesh::new().await;
    let port = ports::tcp();
    let keeper = office(&mesh, "office").args(["--metrics", &port.to_string()]);
    let [mut keeper, till] = chain(&mesh, keeper, ManifestText::new(CHAIN)).await;
    verified(&keeper, SHOP, 1).await;
    let before = now().await;
    sell(&till, 1, LARGE / 2).await;
    verified(&keeper, SHOP, 1).await;

    keeper.stop(PATIENCE).await;
    sell(&till, 2, LARGE).await;
    let during = now().await;
    eventually("the journal has the sale", PATIENCE, async || {
        // Its first file comes with a flush.
        let journals = till.data().join("followers/journals");
        let files = if journals.exists() { files_in(&journals) } else { Vec::new() };
        let size = files.first().map_or(0, |file| file.metadata().unwrap().len());
        holds(size as usize > LARGE / 2 + LARGE, size)
    })
    .await;
    falsify_journal(&till);
    keeper.restart().await;
    verified(&keeper, SHOP, 1).await;
    keeper.has_logged("its trial restore has failed").await;

    // The keeper remembers the fault without another trial.
    keeper.kill();
    keeper.restart().await;
    eventually("the metrics have the gap", PATIENCE, async || {
        let page = get(port, "localhost", "/metrics").await.text;
        holds(
            page.contains(r#"follower_gaps{store="chain/shop",site="north",kind="history"} 1"#),
            page,
        )
    })
    .await;
    verified(&keeper, SHOP, 1).await;
    assert!(sales_at(&keeper, &during).await.refused().contains("damaged or missing"));
    assert_eq!(sales_at(&keeper, &before).await.ok(), "ids\nnone\n");
    assert_eq!(sales_at(&keeper, &now().await).await.ok(), "ids\n1_2\n");
}

#[tokio::test]
async fn a_shop_sells_while_the_archive_is_full_and_lost_changes_are_a_gap() {
    if !mounts("a full archive") {
        return;
    }
    let mesh = TestMesh::new().await;
    let disk = SmallDisk::new(&mesh, "archive", 32 * 1024);
    let keeper = office(&mesh, "office").data(disk.folder().join("office"));
    let [keeper, mut till] = chain(&mesh, keeper, ManifestText::new(CHAIN)).await;
    verified(&keeper, SHOP, 1).await;
    let before = now().await;
    verified(&keeper, SHOP, 1).await;

    disk.fill_but(1024);
    sell(&till, 1, LARGE).await;
    let during = now().await;
    sell(&till, 2, LARGE).await;
    eventually("the status names the full archive", PATIENCE, async || {
        let status = keeper.verb(["status", "chain"]).await.stdout;
        holds(status.contains("its archive can't be written"), status)
    })
    .await;

    // Until the flush, the replica's log could supply the changes again.
    let unflushed = till.data().join("providers/chain/shop/default/data.sqlite-unflushed");
    eventually("the sales are flushed", PATIENCE, async || holds(!unflushed.exists(), &unflushed))
        .await;
    till.stop(PATIENCE).await;
    fs::remove_dir_all(till.data().join("followers/journals")).unwrap();
    disk.empty();
    till.restart().await;
    verified(&keeper, SHOP, 1).await;
    assert!(keeper.verb(["status", "chain"]).await.ok().contains("GAP"));
    assert!(sales_at(&keeper, &during).await.refused().contains("has a gap between"));
    assert_eq!(sales_at(&keeper, &before).await.ok(), "ids\nnone\n");
    assert_eq!(sales_at(&keeper, &now().await).await.ok(), "ids\n1_2\n");
}

#[tokio::test]
async fn states_expire_after_keep_and_a_new_keeper_gets_the_others() {
    let mesh = TestMesh::new().await;
    let brief = ManifestText::new(CHAIN).with("history = {", "history = { keep = \"3s\",");
    let [mut keeper, till] = chain(&mesh, office(&mesh, "office"), brief).await;
    verified(&keeper, SHOP, 1).await;
    let early = now().await;
    sell(&till, 1, LARGE).await;
    eventually("the first state has expired", PATIENCE, async || {
        let answer = sales_at(&keeper, &early).await;
        holds(answer.stderr.contains("the history begins at"), answer)
    })
    .await;

    declare(&mesh, &keeper, ManifestText::new(CHAIN)).await;
    let kept = now().await;
    sell(&till, 2, LARGE).await;
    let second = office(&mesh, "second").start().await;
    verified(&second, SHOP, 2).await;
    keeper.stop(PATIENCE).await;
    assert_eq!(sales_at(&second, &kept).await.ok(), "ids\n1\n");
}

#[tokio::test]
async fn a_history_in_garage_outlives_the_node_that_wrote_it() {
    let Some(program) = garage::program() else {
        return left_out("a history in S3", "this machine has no garage");
    };
    let mesh = TestMesh::new().await;
    let server = Garage::start(&program, mesh.folder()).await;
    let manifest = ManifestText::new(CHAIN).with("history = {", "history = { to = \"vault\",").and(&format!(
        "[provider.vault]\ncontract = \"wasi:blobstore\"\nbackend = \"s3\"\non = {{ cell = \"hq\" }}\n\
         settings = {{ endpoint = \"http://127.0.0.1:{}\", region = \"garage\", access_key = \"{ACCESS_KEY}\" }}\n\
         secrets = {{ secret_key = {{ from_node = \"vault\" }} }}\n",
        server.port
    ));
    let keeper = |name| {
        office(&mesh, name).env("WATTLE_VALUE_VAULT", SECRET_KEY).args(["--values-for", "chain"])
    };
    let [mut first, till] = chain(&mesh, keeper("first"), manifest).await;
    sell(&till, 1, LARGE).await;
    verified(&first, SHOP, 1).await;
    let good = now().await;
    till.verb(["sql", SHOP, "DELETE FROM sales"]).await.ok();
    verified(&first, SHOP, 1).await;
    assert_eq!(files_in(&first.data().join("followers/archives")).len(), 1);

    first.stop(PATIENCE).await;
    let second = keeper("second").start().await;
    assert_eq!(until_ok(&second, &["sql", SHOP, "--csv", "--at", &good, SALES]).await, "ids\n1\n");
}
