use futures::future::BoxFuture;
use wattle_contracts::id::ComponentId;
use wattle_node_storage::state::{Database, KeyValueTables};

use super::*;

/// An embedded store. Two of them share a database.
#[derive(Clone)]
struct Embedded(KeyValueTables, ComponentId);

impl StoreEnd for Embedded {
    fn ask(&self, bucket: &str, what: Op) -> BoxFuture<'_, Result<KeyValueReply>> {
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

/// Copies all of a store, as far as it differs.
async fn copy(from: &Embedded, to: &Embedded, deletes: bool) -> CopyCount {
    let mut batches = Batches::new(Box::new(from.clone()), Box::new(to.clone()));
    let mut next = None;
    loop {
        (next, _) = batches.compare_page(next, deletes).await.unwrap();
        if next.is_none() {
            break;
        }
    }
    loop {
        next = batches.copy_page(next).await.unwrap();
        if next.is_none() {
            return batches.count();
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
    let mut batches = Batches::new(Box::new(from.clone()), Box::new(to.clone()));
    from.set("many", "new", vec![4]).await;
    from.ask("many", Op::Delete("0009".into())).await.unwrap();
    let changed = ["new", "0009", "0010"].map(|key| ("many".to_owned(), key.to_owned()));
    batches.copy(changed.into(), true).await.unwrap();
    assert_eq!((batches.count().written, batches.count().deleted), (1, 1));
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

impl StoreEnd for NoExpiry {
    fn ask(&self, bucket: &str, what: Op) -> BoxFuture<'_, Result<KeyValueReply>> {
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
    let mut batches = Batches::new(Box::new(NoExpiry(from.clone())), Box::new(to.clone()));
    batches.copy_page(None).await.unwrap();
    assert_eq!(to.all().await, from.all().await);
}

/// A store that ignores the names of buckets.
struct OneBucket(Embedded);

impl StoreEnd for OneBucket {
    fn ask(&self, _: &str, what: Op) -> BoxFuture<'_, Result<KeyValueReply>> {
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
    let batches = || Batches::new(Box::new(from.clone()), Box::new(OneBucket(to.clone())));
    from.set("a", "k", vec![1]).await;
    batches().copy_page(None).await.unwrap();
    from.set("b", "k", vec![2]).await;
    let why = batches().copy_page(None).await.unwrap_err().to_string();
    assert!(why.contains("`a` and `b` would overwrite each other"), "{why}");
    assert_eq!(to.all().await.into_values().collect::<Vec<_>>(), [[1]]);
}

#[test]
fn everything_is_written_if_the_content_of_the_target_is_unknown() {
    let keys = || vec!["a".to_owned(), "b".to_owned()];
    let values = || vec![Some(("a".to_owned(), vec![1])), None];
    let all = (vec![("a".to_owned(), vec![1])], vec!["b".to_owned()]);
    assert_eq!(difference(keys(), values(), None), all);
    assert_eq!(difference(keys(), values(), Some(&[None, None])), (all.0.clone(), Vec::new()));
    assert_eq!(difference(keys(), values(), Some(&values())), (Vec::new(), Vec::new()));
}
