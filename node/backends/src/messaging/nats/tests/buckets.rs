//! Health checks and listings of key-value buckets.

use super::*;

const STREAM: &str = "KV_wattle_shop_data";

#[tokio::test]
async fn the_health_check_fails_while_the_bucket_cannot_be_written() {
    let Some(server) = Server::start(&restricted("publish: { deny: \"$KV.>\" }")).await else {
        return;
    };
    let (admin, store) = (server.admin().await, server.store(&[]));
    // An app that only reads is healthy.
    store.check().await.unwrap();
    assert_eq!(ask(&*store, Op::Get("a".into())).await, KeyValueReply::Value(None));
    store.check().await.unwrap();
    let reply = ask(&*store, Op::Set("a".into(), vec![1])).await;
    assert!(
        matches!(&reply, KeyValueReply::Failed(why) if why.contains("no permission")),
        "{reply:?}"
    );
    fails_with(store.check().await, "no permission to publish to `$KV.wattle_shop_data.");
    server.reload(&restricted("publish: \">\""));
    eventually(async || store.check().await).await;
    let info = admin.api(&format!("STREAM.INFO.{STREAM}"), Value::Null).await;
    assert_eq!(info["state"]["last_seq"], 0, "a check wrote to the bucket");

    assert_eq!(ask(&*store, Op::Set("a".into(), vec![1])).await, KeyValueReply::Done);
    // This one has never written, but has found the bucket writable.
    let reader = server.store(&[]);
    reader.check().await.unwrap();
    for (field, value, part) in [("max_msgs", json!(1), "full"), ("sealed", json!(true), "sealed")]
    {
        let mut config = info["config"].clone();
        config[field] = value;
        admin.api(&format!("STREAM.UPDATE.{STREAM}"), config).await;
        fails_with(store.check().await, part);
        fails_with(reader.check().await, part);
        server.store(&[]).check().await.unwrap();
    }
    admin.api(&format!("STREAM.DELETE.{STREAM}"), Value::Null).await;
    store.check().await.unwrap();
    assert_eq!(ask(&*store, Op::Get("a".into())).await, KeyValueReply::Value(None));
}

#[tokio::test]
async fn a_listing_is_complete_or_fails() {
    let denied = restricted("publish: { deny: \"$JS.API.CONSUMER.MSG.NEXT.>\" }");
    let Some(server) = Server::start(&denied).await else { return };
    let (admin, store) = (server.admin().await, server.store(&[]));
    let count = KeyValueRequest::MAX_KEYS + 1;
    for keys in (0..count).collect::<Vec<_>>().chunks(500) {
        let pairs = keys.iter().map(|key| (key.to_string(), vec![1])).collect();
        assert_eq!(ask(&*store, Op::SetMany(pairs)).await, KeyValueReply::Done);
    }
    fails_with(store.keys(None).await.map(drop), "no permission");
    server.reload(&restricted("publish: \">\""));
    let first = eventually(async || store.keys(None).await).await;
    let second = store.keys(first.next.clone()).await.unwrap();
    assert_eq!((first.keys.len() + second.keys.len(), second.next), (count, None));
    let KeyValueReply::Keys(_, cursor @ Some(_)) = ask(&*store, Op::ListKeys(None)).await else {
        panic!("the listing has one page");
    };

    admin.api(&format!("STREAM.DELETE.{STREAM}"), Value::Null).await;
    fails_with(store.keys(first.next).await.map(drop), "begin the listing again");
    let reply = ask(&*store, Op::ListKeys(cursor)).await;
    assert!(matches!(&reply, KeyValueReply::Failed(why) if why.contains("again")), "{reply:?}");
}
