use std::fs;

use wattle_contracts::id::NodeId;
use wattle_node_local::store_report::StoreSize;

use super::*;
use crate::state::reserve::TestDisk;
use crate::state::{Database, FilePiece, ProviderFiles};

const NAME: &str = "app/store";
const FIRST: Sender = Sender { node: NodeId::from_bytes([1; 32]), attempt: 1 };
const SECOND: Sender = Sender { attempt: 2, ..FIRST };

fn row(key: &str, value: &str) -> Row {
    Row { bucket: "b".into(), key: key.into(), value: Some(value.into()), expires_at_millis: None }
}

fn file(name: &str, bytes: &str) -> Vec<FilePiece> {
    let (names, length) = (vec!["folder".into(), name.into()], Some(bytes.len() as u64));
    FilePiece { names, length, offset: 0, bytes: bytes.into(), checksums: None }.split(2)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_copy_keeps_only_what_the_sender_still_has() {
    let (folder, (_disk, reserve)) = (tempfile::tempdir().unwrap(), TestDisk::new());
    let files = ProviderFiles::new(folder.path().join("files"));
    let database = Database::open_on(&folder.path().join("db"), reserve).unwrap();
    let tables = KeyValueTables::new(database).with_files(files.clone());
    tables.receive(NAME, FIRST, StoreSize::default(), false).await.unwrap();
    let rows = ["a", "b", "c", "d", "e", "f", "z"].map(|key| row(key, "old"));
    tables.receive_rows(NAME, FIRST, rows.into()).await.unwrap();
    let pieces = [file("changed", "aabbccdd"), file("deleted", "aa")].concat();
    tables.receive_files(NAME, FIRST, pieces).await.unwrap();
    assert!(!tables.resume(NAME, SECOND, false).await.unwrap(), "it is not kept yet");
    tables.keep_copy(NAME, FIRST).await.unwrap();
    assert!(tables.resume(NAME, SECOND, false).await.unwrap());
    tables.receive_rows(NAME, FIRST, vec![row("late", "old")]).await.unwrap_err();

    // Meanwhile `b` has changed, `c` and `z` were deleted, and `f` got a deadline.
    let expiring = Row { expires_at_millis: Some(u64::MAX / 2), ..row("f", "old") };
    let now = [row("a", "old"), row("b", "new"), row("d", "old"), row("e", "old"), expiring];
    let ranges = now.chunks(1).chain([&now[..0]]).map(RowRange::of).collect();
    let kept = tables.keep_rows(NAME, SECOND, None, ranges).await.unwrap();
    assert_eq!(kept, [true, false, false, true, false, false]);
    assert_eq!(tables.rows_after(NAME, None).await.unwrap(), [row("a", "old"), row("e", "old")]);

    let pieces = [file("changed", "aaXXcc"), file("new", "aa")].concat();
    let probes = pieces.iter().map(FileProbe::of).collect();
    let kept = tables.keep_files(NAME, SECOND, probes).await.unwrap();
    assert_eq!(kept, [true, false, true, false]);
    tables.receive_files(NAME, SECOND, vec![pieces[1].clone(), pieces[3].clone()]).await.unwrap();
    tables.received(NAME, SECOND).await.unwrap();
    let store = files.of(&NAME.parse().unwrap());
    let read = |name| fs::read_to_string(store.join("folder").join(name)).ok();
    assert_eq!(
        ["changed", "new", "deleted"].map(read),
        [Some("aaXXcc".into()), Some("aa".into()), None]
    );
    assert_eq!(fs::read_dir(store.parent().unwrap()).unwrap().count(), 1, "nothing else is left");
}
