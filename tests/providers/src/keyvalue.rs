//! The same operations on every key-value store: an actor must not notice which one it has.

mod atomics;
mod nats;
mod postgres;
pub(crate) mod redis;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};
use wattle_node_providers::backends::{Service, Settings};
use wattle_node_providers::keyvalue::{EmbeddedStore, Store};
use wattle_node_storage::state::{Database, KeyValueTables};

use crate::backends::{KEY_VALUE, NamedBackend};
use crate::conformance_table;
use crate::majority::Majority;

/// The operations with their expected replies. `None` expects an error, whose text may differ between stores.
fn operations() -> Vec<(Op, Option<KeyValueReply>)> {
    use KeyValueReply::{Done, Exists, Number, Value, Values};
    let text = |text: &str| text.as_bytes().to_vec();
    let keys = |keys: &[&str]| keys.iter().map(|key| (*key).to_owned()).collect::<Vec<_>>();
    let pair = |key: &str, value: &str| (key.to_owned(), text(value));
    let answers = vec![
        (Op::Open, Done),
        (Op::Get("a".into()), Value(None)),
        (Op::Exists("a".into()), Exists(false)),
        (Op::Set("a".into(), text("1")), Done),
        (Op::Get("a".into()), Value(Some(text("1")))),
        (Op::Set("a".into(), Vec::new()), Done),
        (Op::Get("a".into()), Value(Some(Vec::new()))),
        (Op::GetMany(keys(&["a", "z"])), Values(vec![Some(pair("a", "")), None])),
        (Op::Exists("a".into()), Exists(true)),
        (Op::Delete("a".into()), Done),
        (Op::Delete("a".into()), Done),
        (Op::Get("a".into()), Value(None)),
        (Op::Set("b/*é\n".into(), vec![0, 255, 13, 10]), Done),
        (Op::Get("b/*é\n".into()), Value(Some(vec![0, 255, 13, 10]))),
        (Op::Increment("n".into(), 2), Number(2)),
        (Op::Increment("n".into(), 40), Number(42)),
        (Op::Get("n".into()), Value(Some(text("42")))),
        (Op::Set("n".into(), text("7")), Done),
        (Op::Increment("n".into(), 0), Number(7)),
        (Op::SetMany(vec![pair("x", "1"), pair("y", "2"), pair("x", "3")]), Done),
        (
            Op::GetMany(keys(&["y", "z", "x"])),
            Values(vec![Some(pair("y", "2")), None, Some(pair("x", "3"))]),
        ),
        (Op::GetMany(Vec::new()), Values(Vec::new())),
        (Op::SetMany(Vec::new()), Done),
        (Op::DeleteMany(keys(&["x", "z"])), Done),
        (Op::DeleteMany(Vec::new()), Done),
        (Op::Exists("x".into()), Exists(false)),
    ];
    let fail = [
        Op::Set("large".into(), vec![0; KeyValueRequest::MAX_VALUE + 1]),
        Op::Get("k".repeat(KeyValueRequest::MAX_KEY + 1)),
        Op::Increment("b/*é\n".into(), 1),
        Op::Increment("n".into(), u64::MAX),
    ];
    answers
        .into_iter()
        .map(|(op, answer)| (op, Some(answer)))
        .chain(fail.map(|op| (op, None)))
        .collect()
}

/// A key-value store under test.
pub(crate) struct Tested<'a>(pub(crate) Arc<dyn Store + 'a>);

impl Tested<'_> {
    pub(crate) async fn ask(&self, bucket: &str, operation: Op) -> KeyValueReply {
        self.0.handle(KeyValueRequest { bucket: bucket.into(), operation }).await
    }

    pub(crate) async fn keys(&self, bucket: &str) -> Vec<String> {
        let (mut all, mut cursor) = (Vec::new(), None);
        loop {
            let KeyValueReply::Keys(keys, next) = self.ask(bucket, Op::ListKeys(cursor)).await
            else {
                panic!("a listing has keys");
            };
            assert!(keys.len() <= KeyValueRequest::MAX_KEYS, "{} keys", keys.len());
            all.extend(keys);
            cursor = next;
            if cursor.is_none() {
                all.sort_unstable();
                all.dedup();
                return all;
            }
        }
    }

    /// Counts the keys of each bucket.
    async fn buckets(&self) -> BTreeMap<String, usize> {
        let (mut all, mut next) = (BTreeSet::new(), None);
        loop {
            let page = self.0.keys(next).await.unwrap();
            all.extend(page.keys);
            next = page.next;
            if next.is_none() {
                break;
            }
        }
        let mut buckets = BTreeMap::new();
        for (bucket, _) in all {
            *buckets.entry(bucket).or_default() += 1;
        }
        buckets
    }

    pub(crate) async fn conforms(&self, name: &str) {
        self.conforms_with_keys_of(KeyValueRequest::MAX_KEY, name).await;
    }

    /// Like [`Tested::conforms`], for a store whose keys have at most `longest` bytes.
    async fn conforms_with_keys_of(&self, longest: usize, name: &str) {
        for (operation, expected) in operations() {
            let what = format!(
                "{name}: {}",
                format!("{operation:?}").chars().take(80).collect::<String>()
            );
            let answer = self.ask("b", operation).await;
            match expected {
                Some(expected) => assert_eq!(answer, expected, "{what}"),
                None => assert!(matches!(answer, KeyValueReply::Failed(_)), "{what}: {answer:?}"),
            }
        }
        assert_eq!(self.keys("b").await, ["b/*é\n", "n", "y"], "{name}");
        assert!(self.keys("*").await.is_empty(), "{name}: another bucket");
        for part in 0..3 {
            let pair = |key: i32| (format!("{:04}", part * 1000 + key), vec![1]);
            assert_eq!(
                self.ask("many", Op::SetMany((0..1000).map(pair).collect())).await,
                KeyValueReply::Done
            );
        }
        assert_eq!(self.keys("many").await.len(), 3000, "{name}");
        let odd = "a/b: é%2F";
        assert_eq!(self.ask(odd, Op::Set("/".into(), vec![1])).await, KeyValueReply::Done);
        let buckets = [("b", 3), ("many", 3000), (odd, 1)];
        let buckets = buckets.map(|(bucket, keys)| (bucket.to_owned(), keys));
        assert_eq!(self.buckets().await, BTreeMap::from(buckets), "{name}");
        self.is_cleared_by_pages("many").await;
        self.names_are_not_patterns(name).await;
        let before = self.buckets().await;
        self.0.check().await.unwrap();
        assert_eq!(self.buckets().await, before, "{name}: the health check changes nothing");
        let key = long_key(longest);
        let value = Some(b"long".to_vec());
        assert_eq!(
            self.ask("long", Op::Set(key.clone(), b"long".to_vec())).await,
            KeyValueReply::Done,
            "{name}"
        );
        assert_eq!(self.ask("long", Op::Get(key.clone())).await, KeyValueReply::Value(value));
        assert_eq!(self.keys("long").await, [key], "{name}");
        let differences = [self.differences().await, self.atomics(name).await].concat();
        conformance_table::passed(KEY_VALUE, name, &differences);
    }

    /// Each bucket lists exactly its own keys, also if its name is a wildcard of some server or begins another's.
    async fn names_are_not_patterns(&self, name: &str) {
        let buckets = ["p", "p*", "p?", "p[q]", "pq", "p\\", "p%", "p_", "p.>", "p/q"];
        for bucket in buckets {
            assert_eq!(
                self.ask(bucket, Op::Set(bucket.into(), vec![1])).await,
                KeyValueReply::Done
            );
        }
        let all = self.buckets().await;
        for bucket in buckets {
            assert_eq!(self.keys(bucket).await, [bucket], "{name}");
            assert_eq!(all.get(bucket), Some(&1), "{name}: {bucket}");
        }
        for bucket in buckets {
            self.is_cleared_by_pages(bucket).await;
        }
    }

    /// Both kinds of listing fail and name the `key`, which another program has written into an empty `bucket`.
    async fn listings_fail(&self, bucket: &str, key: &str) {
        let reply = self.ask(bucket, Op::ListKeys(None)).await;
        assert!(matches!(&reply, KeyValueReply::Failed(why) if why.contains(key)), "{reply:?}");
        let mut from = None;
        let why = loop {
            match self.0.keys(from).await {
                Ok(page) => from = Some(page.next.expect("the listing has omitted the key")),
                Err(why) => break why.to_string(),
            }
        };
        assert!(why.contains(key), "{why}");
    }

    /// Records the behaviour in which stores may differ. It leaves the store unchanged.
    async fn differences(&self) -> [&'static str; 3] {
        let taken = async |operation| match self.ask("odd", operation).await {
            KeyValueReply::Failed(_) => "an error",
            _ => "taken",
        };
        let keys: Vec<String> = (0..50).rev().map(|number| format!("{number:02}")).collect();
        taken(Op::SetMany(keys.iter().map(|key| (key.clone(), vec![1])).collect())).await;
        let listed = self.ask("odd", Op::ListKeys(None)).await;
        let is_sorted = matches!(listed, KeyValueReply::Keys(keys, _) if keys.is_sorted());
        let found = [
            taken(Op::Set(long_key(KeyValueRequest::MAX_KEY), vec![1])).await,
            taken(Op::Increment("n".into(), 1 << 63)).await,
            if is_sorted { "by key" } else { "not by key" },
        ];
        self.is_cleared_by_pages("odd").await;
        found
    }

    /// Deletes each page before it requests the next one, and asserts that no key is left.
    async fn is_cleared_by_pages(&self, bucket: &str) {
        let mut cursor = None;
        loop {
            let KeyValueReply::Keys(keys, next) = self.ask(bucket, Op::ListKeys(cursor)).await
            else {
                panic!("a listing has keys");
            };
            assert_eq!(self.ask(bucket, Op::DeleteMany(keys)).await, KeyValueReply::Done);
            cursor = next;
            if cursor.is_none() {
                break;
            }
        }
        assert!(self.keys(bucket).await.is_empty());
    }
}

/// Generates an incompressible key.
fn long_key(length: usize) -> String {
    let mut state = 1_u32;
    let letters = std::iter::repeat_with(|| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        char::from(b'!' + (state >> 24) as u8 % 94)
    });
    letters.take(length).collect()
}

/// Opens the store of a provider on a backend, as a node does.
pub(crate) fn store(kind: &NamedBackend, settings: &Settings) -> Arc<dyn Store> {
    match kind.open(&"shop/carts".parse().unwrap(), Path::new("/nowhere"), settings).unwrap() {
        Service::KeyValue(store) => store,
        _ => panic!("{} serves another contract", kind.name),
    }
}

/// Waits until the health check of a newly started server passes.
pub(crate) async fn answers(store: &dyn Store) {
    let begun = Instant::now();
    while let Err(why) = store.check().await {
        assert!(begun.elapsed() < Duration::from_secs(30), "{why}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until a store gives the `expected` reply. The data or the server may not be available yet.
pub(super) async fn comes_to(store: &dyn Store, operation: Op, expected: &KeyValueReply) {
    let begun = Instant::now();
    loop {
        let request = KeyValueRequest { bucket: "b".into(), operation: operation.clone() };
        let reply = store.handle(request).await;
        if reply == *expected {
            return;
        }
        assert!(begun.elapsed() < Duration::from_secs(30), "{reply:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn the_embedded_store_passes_the_conformance_suite() {
    let folder = tempfile::tempdir().unwrap();
    let tables = KeyValueTables::new(Database::open(&folder.path().join("db")).unwrap());
    let provider = "shop/carts".parse().unwrap();
    Tested(Arc::new(EmbeddedStore::new(&tables, &provider))).conforms("`embedded`").await;
}

#[tokio::test]
async fn a_store_in_majority_mode_passes_the_conformance_suite() {
    let (folder, provider) = (tempfile::tempdir().unwrap(), "shop/carts".parse().unwrap());
    let replica = |name: &str| {
        let tables = KeyValueTables::new(Database::open(&folder.path().join(name)).unwrap());
        wattle_node_providers::keyvalue::replica(tables, &provider)
    };
    let (replicas, Service::KeyValue(store)) = Majority::start(replica).await else {
        panic!("it serves another contract")
    };
    Tested(store).conforms("`embedded`, `majority`").await;
    replicas.agrees().await;
}
