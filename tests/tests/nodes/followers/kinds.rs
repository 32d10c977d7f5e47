//! The history of keys and blobs, with a log and with snapshots.

use super::*;
use crate::blobs;

const PRICES: &str = "album/prices";
const PHOTOS: &str = "album/photos";

/// It takes several effects and several segments.
const PHOTO_BYTES: usize = 2_500_000;

fn album(settings: &str) -> ManifestText {
    ManifestText::of_example("album")
        .with("[provider.photos]", &format!("[provider.photos]\n{settings}"))
        .and(&format!("[provider.prices]\ncontract = \"wasi:keyvalue\"\n{settings}\n"))
}

async fn earlier_keys_and_blobs_come_back(mode: &str) {
    let mesh = TestMesh::new().await;
    let node = office(&mesh, "office").http().start().await;
    declare(&mesh, &node, album(mode)).await;
    until_ok(&node, &["kv", "put", PRICES, "tea", "200"]).await;
    assert_eq!(blobs::put(&node, "/old", PHOTO_BYTES).await, 201);
    let get =
        async |key: &str, time: &str| node.verb(["kv", "get", PRICES, key, "--at", time]).await;
    let before = now().await;
    assert!(get("tea", &before).await.refused().contains("no node keeps a history"));

    declare(&mesh, &node, album(&format!("{mode}\nhistory = {{ on = {{ cell = \"hq\" }} }}")))
        .await;
    let catch_up = async || tokio::join!(verified(&node, PRICES, 1), verified(&node, PHOTOS, 1));
    catch_up().await;
    assert!(get("tea", &before).await.refused().contains("the history begins at"));
    node.verb(["kv", "put", PRICES, "milk", "90"]).await.ok();
    assert_eq!(blobs::put(&node, "/new", PHOTO_BYTES).await, 201);
    catch_up().await;
    let good = now().await;

    node.verb(["kv", "rm", PRICES, "tea"]).await.ok();
    assert_eq!(blobs::put(&node, "/new", 1).await, 201);
    catch_up().await;
    assert_eq!(
        [get("tea", &good).await.ok().trim(), get("milk", &good).await.ok().trim()],
        ["200", "90"]
    );
    assert!(get("tea", &now().await).await.refused().contains("has no key"));

    let file = mesh.folder().join("photos.backup");
    let file = file.to_str().unwrap();
    node.verb(["store", "backup", PHOTOS, file, "--at", &good]).await.ok();
    node.verb(["store", "restore", file, PHOTOS, "--replace"]).await.ok();
    assert_eq!(
        [blobs::get(&node, "/old").await, blobs::get(&node, "/new").await],
        [PHOTO_BYTES; 2]
    );

    // A history outlasts its declaration, until an operator deletes it.
    let delete = ["store", "history", PRICES, "--delete", "--yes"];
    assert!(node.verb(delete).await.refused().contains("first remove `history`"));
    node.verb(["app", "rm", "album"]).await.ok();
    let deleted = eventually("the store is deleted", PATIENCE, async || {
        let answer = node.verb(["store", "rm", PRICES, "--yes"]).await;
        if answer.code == Some(0) { Ok(answer.stderr) } else { Err(answer.stderr) }
    });
    assert!(deleted.await.contains("its history is kept"));
    assert_eq!(get("tea", &good).await.ok().trim(), "200");
    node.verb(delete).await.ok();
    assert!(get("tea", &good).await.refused().contains("no node keeps a history"));
}

#[tokio::test]
async fn stores_that_get_a_history_later_give_their_earlier_keys_and_blobs_back() {
    earlier_keys_and_blobs_come_back("").await;
}

#[tokio::test]
async fn each_side_stores_give_their_snapshots_back() {
    earlier_keys_and_blobs_come_back("replicas = \"all\"\nduring_partition = \"each-side\"").await;
}
