//! Key-value replicas behind a log that the test controls.

use futures::FutureExt as _;
use tokio::sync::mpsc::UnboundedReceiver;
use wattle_contracts::provider::KeyValueOperation as Op;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::clock::AgreedTime;
use wattle_mesh_core::consensus::RequestTag;
use wattle_mesh_net::WallClock;
use wattle_node_storage::state::Database;

use super::*;
use crate::keyvalue::{Attempt, AttemptOutcome, Store, StoreOutcome};
use crate::replication::Request;

struct Fixture {
    tables: KeyValueTables,
    folder: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let database = Database::open(&folder.path().join("state.redb")).unwrap();
        Self { tables: KeyValueTables::new(database), folder }
    }

    async fn replica(&self, name: &str) -> Arc<dyn Machine> {
        let machine = replica(self.tables.clone(), &name.parse().unwrap());
        machine.open(true).await.unwrap();
        machine
    }
}

async fn lead(machine: &dyn Machine, start: u64) -> (Arc<dyn Store>, UnboundedReceiver<Request>) {
    let (tenure, requests) = Tenure::new(start);
    let Service::KeyValue(store) = machine.lead(tenure).await.unwrap() else { panic!() };
    (store, requests)
}

fn request(operation: Op) -> KeyValueRequest {
    KeyValueRequest { bucket: "b".into(), operation }
}

fn attempt(id: u128, after: u64, is_retry: bool) -> Attempt {
    Attempt { tag: RequestTag { id, after }, is_retry }
}

/// Runs `call`, and lets its one request to the log succeed. Returns its result and its effect.
async fn commit<T>(
    call: impl Future<Output = T>,
    log: &mut UnboundedReceiver<Request>,
) -> (T, Option<Bytes>) {
    tokio::join!(call, async {
        let Request { effect, done } = log.recv().await.unwrap();
        done.send(()).unwrap();
        effect
    })
}

#[tokio::test]
async fn a_former_leader_returns_a_request_unless_it_may_have_executed_it() {
    let fixture = Fixture::new();
    let machine = fixture.replica("a/one").await;
    let (store, log) = lead(&*machine, 1).await;
    let add = || request(Op::Increment("n".into(), 5));

    let mut begun = store.offer(add());
    assert!((&mut begun).now_or_never().is_none());
    drop(log);
    assert!(matches!(begun.await, StoreOutcome::Reply(KeyValueReply::Failed(_))));
    assert!(matches!(store.offer(add()).await, StoreOutcome::Moved(_)));
}

#[tokio::test]
async fn a_write_that_is_retried_at_the_next_leader_takes_effect_once() {
    let fixture = Fixture::new();
    let (first, second) = (fixture.replica("a/one").await, fixture.replica("a/two").await);
    let add = || request(Op::Increment("n".into(), 5));

    let (store, mut log) = lead(&*first, 1).await;
    let mut call = store.handle_once(add(), attempt(7, 1, false));
    assert!((&mut call).now_or_never().is_none(), "no reply leaves before the commit");
    let effect = log.recv().await.unwrap().effect.unwrap();
    assert_eq!(call.await, AttemptOutcome::Deposed);

    second.apply(vec![(2, effect)]).await.unwrap();
    let (store, mut log) = lead(&*second, 3).await;
    let (again, effect) = commit(store.handle_once(add(), attempt(7, 1, true)), &mut log).await;
    assert_eq!((again, effect), (AttemptOutcome::Reply(KeyValueReply::Number(5), 3), None));
    let (other, _) = commit(store.handle_once(add(), attempt(8, 1, true)), &mut log).await;
    assert_eq!(other, AttemptOutcome::Reply(KeyValueReply::Number(10), 3));
    // This replica has not seen the entries up to 1.
    assert_eq!(store.handle_once(add(), attempt(9, 0, true)).await, AttemptOutcome::Forgotten(3));
}

#[tokio::test]
async fn proposals_count_for_later_requests_and_are_forgotten_with_the_tenure() {
    let fixture = Fixture::new();
    let machine = fixture.replica("a/one").await;
    let (store, mut log) = lead(&*machine, 1).await;
    let set = |value: &str| store.handle(request(Op::Set("k".into(), value.into())));
    let (_, old) = commit(set("old"), &mut log).await;
    commit(set("new"), &mut log).await;
    machine.apply(vec![(2, old.unwrap())]).await.unwrap();
    let (read, _) = commit(store.handle(request(Op::Get("k".into()))), &mut log).await;
    assert_eq!(read, KeyValueReply::Value(Some("new".into())));

    drop(log);
    machine.follow().await.unwrap();
    assert!(matches!(set("late").await, KeyValueReply::Failed(_)));
    let (store, mut log) = lead(&*machine, 3).await;
    let (read, _) = commit(store.handle(request(Op::Get("k".into()))), &mut log).await;
    assert_eq!(read, KeyValueReply::Value(Some("old".into())));
}

#[tokio::test]
async fn a_copy_has_the_data_of_the_embedded_store_which_takes_writes_only_after_the_release() {
    let (fixture, name) = (Fixture::new(), "a/one".parse().unwrap());
    let embedded = |operation| fixture.tables.handle(&name, request(operation));
    let pairs = (0..100).map(|n| (format!("k{n}"), vec![n; 50])).collect();
    embedded(Op::SetMany(pairs)).await.unwrap();
    embedded(Op::Expire { key: "k1".into(), ttl_millis: Some(1 << 30) }).await.unwrap();
    let (source, copy) = (fixture.replica("a/one").await, fixture.replica("a/two").await);
    assert!(matches!(embedded(Op::Delete("k2".into())).await, Ok(KeyValueReply::Failed(_))));

    let (mut cursor, mut pieces) = (Some(Vec::new()), 0);
    while let Some(at) = cursor {
        let Piece { effect, next } = source.read(at, 1000).await.unwrap();
        copy.apply(vec![(0, effect)]).await.unwrap();
        (cursor, pieces) = (next, pieces + 1);
    }
    let whole = source.read(Vec::new(), usize::MAX).await.unwrap();
    assert!(pieces > 5 && Effect::decode(&whole.effect).unwrap().changes.len() == 100);
    assert_eq!(copy.read(Vec::new(), usize::MAX).await.unwrap(), whole);

    source.release();
    assert_eq!(embedded(Op::Delete("k2".into())).await.unwrap(), KeyValueReply::Done);
}

#[tokio::test]
async fn deferred_writes_leave_the_database_alone_and_every_reader_sees_them() {
    let fixture = Fixture::new();
    let plain = Fixture::new();
    let machine = fixture.replica("a/one").await;
    let model = plain.replica("a/one").await;
    let file = || std::fs::read(fixture.folder.path().join("state.redb")).unwrap();
    let effect = |changes: &[(&str, Option<&str>)]| {
        let change = |(key, value): &(&str, Option<&str>)| {
            (("b".into(), (*key).into()), value.map(|it| StoredValue::permanent(it.into())))
        };
        Effect { changes: changes.iter().map(change).collect(), receipt: None }.encode().unwrap()
    };
    let apply = async |index, changes: &[(&str, Option<&str>)]| {
        machine.apply(vec![(index, effect(changes))]).await.unwrap();
        model.apply(vec![(index, effect(changes))]).await.unwrap();
    };
    let is_written = |value: &str| file().windows(value.len()).any(|it| it == value.as_bytes());

    apply(1, &[("b", Some("old")), ("d", Some("old")), ("f", Some("old"))]).await;
    machine.defer_writes(true);
    apply(2, &[("a", Some("the first")), ("b", None), ("d", Some("the second"))]).await;
    apply(3, &[("e", None), ("g", Some("the third"))]).await;

    // Checksums compare the pieces of replicas, whatever each has written.
    for size in [1, 80, usize::MAX] {
        let mut cursor = Some(Vec::new());
        while let Some(at) = cursor {
            let piece = machine.read(at.clone(), size).await.unwrap();
            assert_eq!(piece, model.read(at, size).await.unwrap());
            cursor = piece.next;
        }
    }
    let (store, mut log) = lead(&*machine, 4).await;
    for (operation, expected) in [
        (Op::Open, KeyValueReply::Done),
        (Op::Get("b".into()), KeyValueReply::Value(None)),
        (Op::Get("d".into()), KeyValueReply::Value(Some("the second".into()))),
    ] {
        assert_eq!(commit(store.handle(request(operation)), &mut log).await.0, expected);
    }
    let (keys, _) = commit(store.handle(request(Op::ListKeys(None))), &mut log).await;
    assert_eq!(keys, KeyValueReply::Keys(["a", "d", "f", "g"].map(Into::into).into(), None));
    let some = Op::GetMany(["b", "f", "g"].map(Into::into).into());
    let values =
        vec![None, Some(("f".into(), "old".into())), Some(("g".into(), "the third".into()))];
    assert_eq!(
        commit(store.handle(request(some)), &mut log).await.0,
        KeyValueReply::Values(values)
    );

    let [tables, expected] = [&fixture.tables, &plain.tables];
    assert_eq!(tables.size("a/one").await.unwrap(), expected.size("a/one").await.unwrap());
    assert_eq!(
        tables.rows_after("a/one", None).await.unwrap(),
        expected.rows_after("a/one", None).await.unwrap()
    );
    let mut snapshot = tables.snapshot("a/one").await.unwrap();
    let keys = std::iter::from_fn(|| snapshot.next_key().unwrap()).map(|((_, key), _)| key);
    assert_eq!(keys.collect::<Vec<_>>(), ["a", "d", "f", "g"]);
    // So none of them needs room on the disk.
    assert!(!is_written("the first") && !is_written("the third"));

    apply(5, &[("a", Some("the fourth"))]).await;
    assert!(!is_written("the fourth"));
    machine.flush().await.unwrap();
    assert!(is_written("the fourth"));

    // The memory is bounded, and a deletion of the store takes what is left.
    let large = "x".repeat(100 << 10);
    apply(6, &[("a", Some("the fifth")), ("x", Some(&large))]).await;
    apply(7, &[("y", Some(&large))]).await;
    assert!(!is_written("the fifth"));
    apply(8, &[("z", Some(&large))]).await;
    assert!(is_written("the fifth"));
    apply(9, &[("a", Some("the sixth"))]).await;
    machine.clear().await.unwrap();
    machine.flush().await.unwrap();
    assert_eq!(machine.read(Vec::new(), 1).await.unwrap(), Piece::default());
}

#[tokio::test]
async fn a_leader_whose_clock_is_a_year_ahead_expires_no_key() {
    let fixture = Fixture::new();
    let machine = fixture.replica("a/one").await;
    let wall = WallClock::default().now();
    let right = UnixMillis(wall.0 - 365 * 24 * 3_600_000);
    let stored = StoredValue { value: "5".into(), expires_at_millis: Some(right.0 + 1_000) };
    let effect = Effect { changes: vec![(("b".into(), "n".into()), Some(stored))], receipt: None };
    machine.apply(vec![(0, effect.encode().unwrap())]).await.unwrap();

    let (tenure, mut log) = Tenure::new(1);
    let tenure = tenure.with_clock(Arc::new(move || AgreedTime::new(wall, [right, right])));
    let Service::KeyValue(store) = machine.lead(tenure).await.unwrap() else { panic!() };
    for (operation, expected) in [
        (Op::Get("n".into()), KeyValueReply::Value(Some("5".into()))),
        (Op::ListKeys(None), KeyValueReply::Keys(vec!["n".into()], None)),
        (Op::Increment("n".into(), 1), KeyValueReply::Number(6)),
    ] {
        assert_eq!(commit(store.handle(request(operation)), &mut log).await.0, expected);
    }
}

#[tokio::test]
async fn the_largest_batch_of_the_contract_is_one_effect() {
    let fixture = Fixture::new();
    let machine = fixture.replica("a/one").await;
    let (store, mut log) = lead(&*machine, 1).await;
    let pairs = (0..KeyValueRequest::MAX_KEYS).map(|number| {
        let key = format!("{number:0width$}", width = KeyValueRequest::MAX_KEY);
        (key, vec![1; KeyValueRequest::MAX_VALUES / KeyValueRequest::MAX_KEYS])
    });

    let (reply, effect) =
        commit(store.handle(request(Op::SetMany(pairs.collect()))), &mut log).await;
    assert_eq!(reply, KeyValueReply::Done);
    machine.apply(vec![(2, effect.unwrap())]).await.unwrap();
}
