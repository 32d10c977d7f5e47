use std::collections::BTreeMap;

use anyhow::bail;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueRequest};
use wattle_node_api::CopyCount;
use wattle_node_storage::state::{Database, KeyValueTables};

use super::*;

/// An embedded store. Two of them share a database.
#[derive(Clone)]
struct Embedded(KeyValueTables, ComponentId);

impl KeyStore for Embedded {
    fn ask<'a>(&'a self, bucket: &'a str, what: Op) -> BoxFuture<'a, Result<KeyValueReply>> {
        let request = KeyValueRequest { bucket: bucket.into(), operation: what };
        Box::pin(async move {
            match self.0.handle(&self.1, request).await.unwrap() {
                KeyValueReply::Failed(why) => bail!(why),
                reply => Ok(reply),
            }
        })
    }

    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage>> {
        Box::pin(async move {
            let after = from.map(|from| serde_json::from_str(&from)).transpose()?;
            let keys = self.0.keys_after(&self.1.to_string(), after).await?;
            Ok(KeyPage { next: keys.last().map(serde_json::to_string).transpose()?, keys })
        })
    }
}

impl Embedded {
    async fn set(&self, bucket: &str, key: &str, value: Vec<u8>) {
        self.ask(bucket, Op::Set(key.into(), value)).await.unwrap();
    }

    /// Every value, by bucket and key.
    async fn all(&self) -> BTreeMap<KeyOf, Vec<u8>> {
        let (mut all, mut after) = (BTreeMap::new(), None);
        loop {
            let rows = self.0.rows_after(&self.1.to_string(), after).await.unwrap();
            let Some(last) = rows.last() else { return all };
            after = Some((last.bucket.clone(), last.key.clone()));
            all.extend(rows.into_iter().map(|row| ((row.bucket, row.key), row.value.unwrap())));
        }
    }
}

async fn pass(mut reader: KeyReader<'_>, mut writer: KeyWriter<'_>) -> Result<CopyCount> {
    while let Some(entry) = reader.next().await? {
        writer.write(entry).await?;
    }
    writer.flush().await.map(|()| writer.count())
}

async fn write_all(from: &dyn KeyStore, to: &dyn KeyStore) -> Result<CopyCount> {
    pass(KeyReader::all(from).await?, KeyWriter::new(to)).await
}

/// Copies all of a store, as far as it differs.
async fn copy(from: &Embedded, to: &Embedded, deletes: bool) -> CopyCount {
    let mut writer = KeyWriter::new(to);
    let mut next = None;
    loop {
        (next, _) = writer.compare_page(from, next, deletes).await.unwrap();
        if next.is_none() {
            return pass(KeyReader::all(from).await.unwrap(), writer).await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_second_copy_writes_only_the_changes() {
    let folder = tempfile::tempdir().unwrap();
    let tables = KeyValueTables::new(Database::open(&folder.path().join("db")).unwrap());
    let [from, to] =
        ["shop/carts", "shop/cache"].map(|id| Embedded(tables.clone(), id.parse().unwrap()));
    for part in 0..3 {
        let pair = |key: i32| (format!("{:04}", part * 900 + key), vec![1]);
        from.ask("many", Op::SetMany((0..900).map(pair).collect())).await.unwrap();
    }
    // Together, they are too large for one response.
    for key in ["a", "b", "c"] {
        from.set("large", key, vec![7; 7 << 20]).await;
    }
    let first = copy(&from, &to, false).await;
    assert_eq!((first.read.entries, first.written), (2703, 2703));
    assert_eq!(to.all().await, from.all().await);

    from.set("many", "0007", vec![2]).await;
    from.ask("many", Op::Delete("0008".into())).await.unwrap();
    to.set("own", "k", vec![3]).await;
    let second = copy(&from, &to, false).await;
    assert_eq!((second.read.entries, second.written, second.deleted, second.kept), (2702, 1, 0, 2));
    assert_eq!(to.all().await.len(), 2704);

    let third = copy(&from, &to, true).await;
    assert_eq!((third.written, third.deleted, third.kept), (0, 2, 0));
    assert_eq!(to.all().await, from.all().await);

    // Keys that were changed while a copy went on.
    from.set("many", "new", vec![4]).await;
    from.ask("many", Op::Delete("0009".into())).await.unwrap();
    let changed = ["new", "0009", "0010"].map(|key| ("many".to_owned(), key.to_owned()));
    let count = pass(KeyReader::of(&from, changed.into()), KeyWriter::new(&to)).await.unwrap();
    assert_eq!((count.written, count.deleted), (1, 1));
    assert_eq!(to.all().await, from.all().await);
}

#[tokio::test]
async fn a_copy_sets_and_removes_the_expiry_of_a_key_whose_value_is_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    let tables = KeyValueTables::new(Database::open(&folder.path().join("db")).unwrap());
    let [from, to] =
        ["shop/carts", "shop/cache"].map(|id| Embedded(tables.clone(), id.parse().unwrap()));
    from.set("b", "k", vec![1]).await;
    for ttl_millis in [None, Some(3_600_000), None] {
        from.ask("b", Op::Expire { key: "k".into(), ttl_millis }).await.unwrap();
        assert_eq!(copy(&from, &to, true).await.written, 1);
        let copied = to.ask("b", Op::TimeToLive("k".into())).await.unwrap();
        let KeyValueReply::TimeToLive(Some(left)) = copied else { panic!("{copied:?}") };
        assert!(left.is_some() == ttl_millis.is_some() && left <= ttl_millis, "{left:?}");
    }
}

/// A store whose user may not read expiry times, as in Redis without `+pttl`.
struct NoExpiry(Embedded);

impl KeyStore for NoExpiry {
    fn ask<'a>(&'a self, bucket: &'a str, what: Op) -> BoxFuture<'a, Result<KeyValueReply>> {
        match what {
            Op::TimeToLive(_) => Box::pin(async { bail!("no permission") }),
            what => self.0.ask(bucket, what),
        }
    }

    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage>> {
        self.0.keys(from)
    }
}

#[tokio::test]
async fn a_store_that_refuses_to_tell_expiry_times_is_copied_without_them() {
    let folder = tempfile::tempdir().unwrap();
    let tables = KeyValueTables::new(Database::open(&folder.path().join("db")).unwrap());
    let [from, to] =
        ["shop/carts", "shop/cache"].map(|id| Embedded(tables.clone(), id.parse().unwrap()));
    from.set("b", "k", vec![1]).await;
    write_all(&NoExpiry(from.clone()), &to).await.unwrap();
    assert_eq!(to.all().await, from.all().await);
}

/// A store that ignores the names of buckets.
struct OneBucket(Embedded);

impl KeyStore for OneBucket {
    fn ask<'a>(&'a self, _: &'a str, what: Op) -> BoxFuture<'a, Result<KeyValueReply>> {
        self.0.ask("", what)
    }

    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage>> {
        self.0.keys(from)
    }
}

#[tokio::test]
async fn two_buckets_are_not_copied_into_a_store_that_merges_them() {
    let folder = tempfile::tempdir().unwrap();
    let tables = KeyValueTables::new(Database::open(&folder.path().join("db")).unwrap());
    let [from, to] =
        ["shop/carts", "shop/cache"].map(|id| Embedded(tables.clone(), id.parse().unwrap()));
    let merging = OneBucket(to.clone());
    from.set("a", "k", vec![1]).await;
    write_all(&from, &merging).await.unwrap();
    from.set("b", "k", vec![2]).await;
    let why = write_all(&from, &merging).await.unwrap_err().to_string();
    assert!(why.contains("`a` and `b` would overwrite each other"), "{why}");
    assert_eq!(to.all().await.into_values().collect::<Vec<_>>(), [[1]]);
}

#[tokio::test]
async fn everything_is_written_if_the_present_values_are_too_large_to_compare() {
    let folder = tempfile::tempdir().unwrap();
    let tables = KeyValueTables::new(Database::open(&folder.path().join("db")).unwrap());
    let [from, to] =
        ["shop/carts", "shop/cache"].map(|id| Embedded(tables.clone(), id.parse().unwrap()));
    from.set("b", "a", vec![1]).await;
    for key in ["a", "b"] {
        to.set("b", key, vec![7; 9 << 20]).await;
    }
    // The largest value must not share its request.
    from.set("b", "c", vec![2; KeyValueRequest::MAX_VALUE]).await;

    let keys = ["a", "b", "c"].map(|key| ("b".to_owned(), key.to_owned()));
    let count = pass(KeyReader::of(&from, keys.into()), KeyWriter::new(&to)).await.unwrap();
    assert_eq!((count.written, count.deleted), (2, 1));
    assert!(to.all().await == from.all().await);
}
