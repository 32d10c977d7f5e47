use std::collections::BTreeMap;

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};

use super::*;
use crate::state::keyvalue::handoff::{Sender, StoreAway};
use crate::state::reserve::TestDisk;
use crate::state::{Database, Departure};

const NAME: &str = "app/store";
const FROM: Sender = Sender { node: NodeId::from_bytes([1; 32]), attempt: 7 };
const TO: NodeId = NodeId::from_bytes([2; 32]);

struct Host {
    tables: KeyValueTables,
    disk: TestDisk,
    _folder: tempfile::TempDir,
}

impl Host {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (disk, reserve) = TestDisk::new();
        let database = Database::open_on(&folder.path().join("db"), reserve).unwrap();
        Self { tables: KeyValueTables::new(database), disk, _folder: folder }
    }

    async fn ask(&self, operation: Op) -> Result<KeyValueReply, StoreAway> {
        let request = KeyValueRequest { bucket: "b".into(), operation };
        let store: ComponentId = NAME.parse().unwrap();
        self.tables.handle(&store, request).await.map_err(|(away, _)| away)
    }

    async fn values(&self) -> BTreeMap<String, Vec<u8>> {
        let (mut values, mut after) = (BTreeMap::new(), None);
        loop {
            let rows = self.tables.rows_after(NAME, after).await.unwrap();
            let Some(last) = rows.last() else { return values };
            after = Some((last.bucket.clone(), last.key.clone()));
            values.extend(rows.into_iter().map(|row| (row.key, row.value.unwrap())));
        }
    }

    /// Sends the current values of `keys`.
    async fn send(&self, to: &Self, mut keys: Vec<KeyOf>) {
        while !keys.is_empty() {
            let rows = self.tables.rows_of(NAME, keys.clone()).await.unwrap();
            keys.drain(..rows.len());
            to.tables.receive_rows(NAME, FROM, rows).await.unwrap();
        }
    }

    async fn send_all(&self, to: &Self) -> Departure {
        let departure = self.tables.depart(NAME).unwrap();
        let size = self.tables.size(NAME).await.unwrap();
        to.tables.receive(NAME, FROM, size, false).await.unwrap();
        let mut after = None;
        loop {
            let rows = self.tables.rows_after(NAME, after).await.unwrap();
            let Some(last) = rows.last() else { return departure };
            after = Some((last.bucket.clone(), last.key.clone()));
            to.tables.receive_rows(NAME, FROM, rows).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_moves_under_writes_keeps_every_acknowledged_write() {
    let (old, new) = (Host::new(), Host::new());
    let old = std::sync::Arc::new(old);
    for key in 0..300 {
        old.ask(Op::Set(format!("old{key}"), vec![7; 20_000])).await.unwrap();
    }
    let writer = tokio::spawn({
        let old = std::sync::Arc::clone(&old);
        async move {
            for count in 0.. {
                let key = format!("old{}", count % 300);
                let written = match count % 3 {
                    0 => old.ask(Op::Delete(key)).await,
                    1 => old.ask(Op::Set(key, vec![1; 100])).await,
                    _ => old.ask(Op::Increment("count".into(), 1)).await,
                };
                match written {
                    Ok(reply) => assert!(!matches!(reply, KeyValueReply::Failed(_)), "{reply:?}"),
                    Err(away) => return (count, away),
                }
            }
            unreachable!()
        }
    });
    let departure = old.send_all(&new).await;
    old.send(&new, departure.changes().await.unwrap()).await;
    let rest = departure.hold().await.unwrap();
    old.send(&new, rest).await;
    new.tables.received(NAME, FROM).await.unwrap();
    departure.leave(TO, FROM.attempt, "record".into()).await.unwrap();
    drop(departure);
    let (count, away) = writer.await.unwrap();
    assert_eq!(away, StoreAway::Moving);
    assert!(count > 3, "{count}");
    assert_eq!(new.values().await, old.values().await);
    let number = new.ask(Op::Increment("count".into(), 0)).await.unwrap();
    assert_eq!(number, KeyValueReply::Number(count / 3));
    assert_eq!(new.tables.handoff(NAME).unwrap(), None, "the copy is the store");

    // The old data is deleted once it is not needed, but the move is remembered.
    old.tables.published(NAME).await.unwrap();
    old.tables.clear(NAME).await.unwrap();
    assert!(!old.tables.has_values(NAME).await.unwrap());
    assert_eq!(old.ask(Op::Get("count".into())).await.unwrap_err(), StoreAway::Moved(TO));
    assert_eq!(old.tables.stores().await.unwrap(), [NAME]);
}

#[tokio::test]
async fn a_move_that_ends_early_leaves_a_store_and_no_copy() {
    let (old, new) = (Host::new(), Host::new());
    old.ask(Op::Set("k".into(), b"1".to_vec())).await.unwrap();
    let departure = old.send_all(&new).await;
    departure.hold().await.unwrap();
    let waiting = old.ask(Op::Set("k".into(), b"2".to_vec()));
    tokio::pin!(waiting);
    let soon = std::time::Duration::from_millis(50);
    assert!(tokio::time::timeout(soon, &mut waiting).await.is_err(), "it waits");
    assert_eq!(old.ask(Op::Get("k".into())).await, Ok(KeyValueReply::Value(Some(b"1".to_vec()))));
    drop(departure);
    assert_eq!(waiting.await, Ok(KeyValueReply::Done));
    assert_eq!(new.ask(Op::Get("k".into())).await.unwrap_err(), StoreAway::Unfinished(FROM.node));
    new.tables.give_back(NAME, FROM).await.unwrap();
    assert!(new.tables.stores().await.unwrap().is_empty());
    let late = Row { bucket: "b".into(), key: "k".into(), value: None, expires_at_millis: None };
    new.tables.receive_rows(NAME, FROM, vec![late]).await.unwrap_err();
}

#[tokio::test]
async fn a_write_waiting_for_a_switch_goes_to_the_new_store_even_across_a_restart() {
    let mut host = Host::new();
    host.ask(Op::Set("k".into(), b"1".to_vec())).await.unwrap();
    let departure = host.tables.depart(NAME).unwrap();
    assert!(host.tables.depart(NAME).is_err(), "one at a time");
    departure.hold().await.unwrap();
    let other: ComponentId = "app/cache".parse().unwrap();
    {
        let waiting = host.ask(Op::Increment("k".into(), 1));
        tokio::pin!(waiting);
        let soon = std::time::Duration::from_millis(50);
        assert!(tokio::time::timeout(soon, &mut waiting).await.is_err(), "it waits");
        departure.switch(other.clone()).await.unwrap();
        drop(departure);
        assert_eq!(waiting.await.unwrap_err(), StoreAway::Switched(other.clone()));
    }
    host.tables = KeyValueTables::new(host.tables.database.clone());
    let away = host.ask(Op::Get("k".into())).await.unwrap_err();
    assert_eq!(away, StoreAway::Switched(other.clone()));
    let away = host.tables.keys_after(NAME, None).await.unwrap_err();
    assert!(matches!(away, StoreReadError::Away(StoreAway::Switched(to)) if to == other));
    // A copy into it finds an empty store.
    host.tables.forget(NAME).await.unwrap();
    assert_eq!(host.ask(Op::Get("k".into())).await, Ok(KeyValueReply::Value(None)));
}

#[tokio::test]
async fn an_empty_key_in_an_unnamed_bucket_is_read_once() {
    let host = Host::new();
    let unnamed = |operation| KeyValueRequest { bucket: String::new(), operation };
    let set = unnamed(Op::Set(String::new(), b"1".to_vec()));
    host.tables.handle(&NAME.parse().unwrap(), set).await.unwrap();
    let first = (String::new(), String::new());
    assert_eq!(host.tables.rows_after(NAME, None).await.unwrap().len(), 1);
    assert!(host.tables.rows_after(NAME, Some(first.clone())).await.unwrap().is_empty());
    assert_eq!(host.tables.keys_after(NAME, None).await.unwrap(), std::slice::from_ref(&first));
    assert!(host.tables.keys_after(NAME, Some(first)).await.unwrap().is_empty());
}

#[tokio::test]
async fn a_copy_neither_exceeds_the_disk_nor_overwrites_other_data() {
    let new = Host::new();
    let size = StoreSize { entries: 1, bytes: 10 << 30 };
    new.disk.set_free(1 << 30);
    let error = new.tables.receive(NAME, FROM, size, false).await.unwrap_err();
    assert!(error.to_string().contains("nearly full"), "{error}");
    new.disk.set_free(1 << 40);
    new.tables.discard(NAME, FROM).await.unwrap();
    new.ask(Op::Set("k".into(), b"1".to_vec())).await.unwrap();
    let error = new.tables.receive(NAME, FROM, size, false).await.unwrap_err();
    assert!(error.to_string().contains("other data"), "{error}");
    new.tables.forget(NAME).await.unwrap();
    new.tables.receive(NAME, FROM, size, false).await.unwrap();
}

#[tokio::test]
async fn expiry_moves_with_a_store_and_only_expired_keys_are_swept() {
    const HOUR: u64 = 3_600_000;
    let (old, new) = (Host::new(), Host::new());
    let set =
        |key: &str, ttl_millis| Op::SetExpiring { key: key.into(), value: vec![1], ttl_millis };
    let expire = |key: &str, ttl_millis| Op::Expire { key: key.into(), ttl_millis };
    for operation in [set("brief", 1), set("long", HOUR), set("kept", HOUR), set("reset", 1)] {
        assert_eq!(old.ask(operation).await, Ok(KeyValueReply::Done));
    }
    old.ask(Op::Set("reset".into(), vec![2])).await.unwrap();
    let departure = old.send_all(&new).await;
    assert_eq!(old.ask(expire("kept", None)).await, Ok(KeyValueReply::Exists(true)));
    old.send(&new, departure.hold().await.unwrap()).await;
    new.tables.received(NAME, FROM).await.unwrap();
    while new.ask(Op::Exists("brief".into())).await != Ok(KeyValueReply::Exists(false)) {
        tokio::task::yield_now().await;
    }
    let live = ["kept", "long", "reset"].map(String::from);
    assert_eq!(new.ask(Op::ListKeys(None)).await, Ok(KeyValueReply::Keys(live.to_vec(), None)));
    assert_eq!(new.values().await.len(), 4, "invisible before it is deleted");
    assert_eq!(old.tables.sweep().await.unwrap(), 0, "its writes are paused");
    assert_eq!((new.tables.sweep().await.unwrap(), new.tables.sweep().await.unwrap()), (1, 0));
    let rows = new.tables.rows_after(NAME, None).await.unwrap();
    let expiring: Vec<_> =
        rows.iter().map(|row| (&*row.key, row.expires_at_millis.is_some())).collect();
    assert_eq!(expiring, [("kept", false), ("long", true), ("reset", false)]);

    new.tables.clear(NAME).await.unwrap();
    let deadlines = new.tables.database.read().unwrap().open_table(EXPIRIES).unwrap();
    assert!(deadlines.first().unwrap().is_none());
}
