//! Replicas in `each-side` mode, with their changes carried by hand.

use std::path::Path;
use std::sync::Arc;

use wattle_contracts::provider::{
    KeyValueOperation as Op, KeyValueReply as Reply, KeyValueRequest,
};
use wattle_mesh_core::merge::{Head, Stage, name_of};
use wattle_node_providers::backends::Settings;
use wattle_node_providers::blobstore::Containers;
use wattle_node_providers::each_side::{MergingBlobs, MergingStore};
use wattle_node_providers::keyvalue::{EmbeddedStore, Store};
use wattle_node_storage::state::{Database, KeyValueTables, MergeStep};

use crate::backends::FILES;
use crate::blobstore::{conforms, containers};
use crate::keyvalue::Tested;

const STORE: &str = "shop/prices";

fn tables(folder: &Path, name: &str) -> KeyValueTables {
    KeyValueTables::new(Database::open(&folder.join(name)).unwrap())
}

pub(crate) async fn make_ready(store: &MergingStore) {
    let enter = |replica: &mut MergeStep<'_>| {
        replica.enter(Stage::Ready, None);
        Ok(())
    };
    store.write(0, enter).await.unwrap();
}

/// A replica of a new store, and one that has copied it.
async fn pair(folder: &Path) -> [Arc<MergingStore>; 2] {
    let [a, b] = ["a", "b"]
        .map(|name| Arc::new(MergingStore::new(tables(folder, name), STORE.parse().unwrap())));
    make_ready(&a).await;
    send(&a, &b).await;
    [a, b]
}

fn head(store: &MergingStore) -> Head {
    store.tables().head().unwrap().unwrap_or_default()
}

async fn send(from: &MergingStore, to: &MergingStore) {
    let snapshot = from.tables().snapshot().unwrap();
    let difference = snapshot.read(|replica| Ok(replica.offer(1, head(to).vector)?)).unwrap();
    let mut next = Some(String::new());
    while let Some(cursor) = next {
        let part = snapshot.read(|replica| replica.part(&difference, &cursor, 1 << 16)).unwrap();
        next = part.next.clone();
        to.receive(difference.clone(), part).await.unwrap();
    }
}

async fn merge(a: &MergingStore, b: &MergingStore) {
    send(a, b).await;
    send(b, a).await;
    assert_eq!(head(a), head(b));
}

async fn ask(store: &dyn Store, operation: Op) -> Reply {
    let reply = store.handle(KeyValueRequest { bucket: "b".into(), operation }).await;
    assert!(!matches!(reply, Reply::Failed(_)), "{reply:?}");
    reply
}

async fn get(store: &dyn Store, key: &str) -> Option<String> {
    let Reply::Value(value) = ask(store, Op::Get(key.into())).await else { panic!("not a value") };
    value.map(|value| String::from_utf8(value).unwrap())
}

fn set(key: &str, value: &str) -> Op {
    Op::Set(key.into(), value.into())
}

#[tokio::test]
async fn a_key_value_store_passes_the_conformance_suite() {
    let folder = tempfile::tempdir().unwrap();
    let [a, b] = pair(folder.path()).await;
    Tested(a.clone()).conforms("`embedded`, `each-side`").await;
    merge(&a, &b).await;
    assert_eq!(a.keys(None).await.unwrap(), b.keys(None).await.unwrap());
}

#[tokio::test]
async fn a_blob_store_passes_the_conformance_suite() {
    let folder = tempfile::tempdir().unwrap();
    let files = containers(&FILES, &folder.path().join("files"), &Settings::new());
    let blobs = MergingBlobs::new(tables(folder.path(), "db"), STORE.parse().unwrap(), files);
    make_ready(blobs.store()).await;
    conforms(&blobs as &dyn Containers, "`files`, `each-side`").await;
    assert_eq!(blobs.audit(true).await.unwrap(), []);
}

#[tokio::test]
async fn expiry_does_not_lose_increments_and_an_expired_key_is_deleted_everywhere() {
    const HOUR: u64 = 3_600_000;
    let folder = tempfile::tempdir().unwrap();
    let [a, b] = pair(folder.path()).await;
    for side in [&a, &b] {
        ask(&**side, Op::Increment("hits".into(), 2)).await;
        ask(&**side, Op::Expire { key: "hits".into(), ttl_millis: Some(HOUR) }).await;
    }
    merge(&a, &b).await;
    assert_eq!(get(&*b, "hits").await.as_deref(), Some("4"));
    assert!(matches!(
        ask(&*b, Op::TimeToLive("hits".into())).await,
        Reply::TimeToLive(Some(Some(_)))
    ));
    assert_eq!(head(&a).conflicts, 0);

    for expected_floor in [0, 3] {
        let due = a.tables().snapshot().unwrap().read(|replica| replica.next_cleaning(true));
        let (due, writer) = (due.unwrap().unwrap(), a.writer());
        a.write(0, move |replica| replica.clean(Some(writer), due + HOUR)).await.unwrap();
        merge(&a, &b).await;
        assert_eq!((get(&*b, "hits").await, head(&b).floor.total()), (None, expected_floor));
    }
    b.write(0, |replica| replica.clean(None, u64::MAX)).await.unwrap();
    assert!(b.tables().snapshot().unwrap().read(|replica| replica.keys("")).unwrap().is_empty());
}

#[tokio::test]
async fn many_deleted_keys_stay_deleted_after_their_tombstones_are_dropped() {
    let folder = tempfile::tempdir().unwrap();
    let [a, b] = pair(folder.path()).await;
    // More than one step of a merge takes.
    let keys: Vec<String> = (0..9_000).map(|number| format!("m{number}")).collect();
    for keys in keys.chunks(1_000) {
        ask(&*a, Op::SetMany(keys.iter().map(|key| (key.clone(), Vec::new())).collect())).await;
    }
    send(&a, &b).await;
    for keys in keys.chunks(1_000) {
        ask(&*a, Op::DeleteMany(keys.to_vec())).await;
        a.write(0, |replica| replica.drop_tombstones(u64::MAX)).await.unwrap();
    }
    for (side, key) in [(&a, "a"), (&a, "y"), (&b, "m5"), (&b, "z")] {
        ask(&**side, set(key, "new")).await;
    }
    merge(&a, &b).await;
    assert_eq!(Tested(b).keys("b").await, ["a", "m5", "y", "z"]);
}

#[tokio::test]
async fn unreplicated_writes_become_those_of_the_replica() {
    let (folder, id) = (tempfile::tempdir().unwrap(), STORE.parse().unwrap());
    let values = tables(folder.path(), "a");
    let plain = EmbeddedStore::new(&values, &id);
    let a = MergingStore::new(values.clone(), id.clone());
    let b = MergingStore::new(tables(folder.path(), "b"), id.clone());
    for operation in [set("kept", "1"), set("gone", "1"), set("both", "1")] {
        ask(&plain, operation).await;
    }
    a.tables().adopt(a.writer()).await.unwrap();
    make_ready(&a).await;
    merge(&a, &b).await;

    // As after a rollback of the app on one node.
    ask(&plain, Op::Delete("gone".into())).await;
    ask(&plain, set("both", "a")).await;
    ask(&b, set("both", "b")).await;
    ask(&b, Op::Increment("kept".into(), 1)).await;
    a.tables().adopt(a.writer()).await.unwrap();
    merge(&a, &b).await;
    assert_eq!([get(&a, "kept").await, get(&b, "gone").await], [Some("2".into()), None]);
    let found = b.tables().snapshot().unwrap().read(|replica| replica.next_conflict("")).unwrap();
    let (name, conflict) = found.unwrap();
    assert_eq!((name, conflict.lost.len(), head(&b).conflicts), (name_of("b", "both"), 1, 1));
    assert_eq!(get(&a, "both").await.unwrap().as_bytes(), conflict.kept.value);
}
