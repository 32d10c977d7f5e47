//! The key-value suite on NATS JetStream.

use async_nats::ConnectOptions;
use async_nats::jetstream::{self, stream};
use futures::future::join_all;

use super::*;
use crate::backends::NATS_STORE;
use crate::messaging::nats_server::with_jetstream;

/// A key of this many bytes fits into a subject, whatever characters it has.
const LONGEST: usize = 1_200;

#[tokio::test]
async fn nats_passes_the_conformance_suite() {
    let folder = tempfile::tempdir().unwrap();
    let Some(mut server) = with_jetstream(folder.path()).await else { return };
    let url = format!("nats://127.0.0.1:{}", server.port());
    let open = |password: &str, bucket: &str| {
        let set = [("url", &*url), ("username", "shop"), ("password", password)];
        let set = set.into_iter().chain([("bucket", bucket)]);
        store(&NATS_STORE, &set.map(|(name, value)| (name.into(), value.into())).collect())
    };
    let [nats, other_node] = [(); 2].map(|()| open("secret", "carts"));
    answers(&*nats).await;
    let why = open("wrong", "carts").check().await.unwrap_err().to_string();
    assert!(why.contains("127.0.0.1") && !why.contains("wrong"), "{why}");
    let nats = Tested(nats);
    nats.conforms_with_keys_of(LONGEST, "`nats`").await;

    for (operation, part) in [
        (Op::Set("a".into(), vec![0; 100_000]), "max_payload"),
        (Op::Set("%".repeat(2_000), vec![0]), "6002 bytes"),
    ] {
        let answer = nats.ask("b", operation).await;
        assert!(matches!(&answer, KeyValueReply::Failed(why) if why.contains(part)), "{answer:?}");
    }

    // Two nodes count at the same time.
    let other_node = Tested(other_node);
    let counted = (0..40).map(|turn| {
        let node = if turn % 2 == 0 { &nats } else { &other_node };
        node.ask("counts", Op::Increment("all".into(), 1))
    });
    let mut counted: Vec<u64> = join_all(counted)
        .await
        .into_iter()
        .map(|answer| match answer {
            KeyValueReply::Number(number) => number,
            other => panic!("{other:?}"),
        })
        .collect();
    counted.sort_unstable();
    assert!(counted.into_iter().eq(1..=40));

    // Other programs can read the data, and deleted keys leave nothing behind.
    let options = ConnectOptions::new().user_and_password("shop".into(), "secret".into());
    let context = jetstream::new(options.connect(&*url).await.unwrap());
    let mut carts = context.get_stream("KV_carts").await.unwrap();
    let count = carts.get_last_raw_message_by_subject("$KV.carts.counts.all").await.unwrap();
    assert_eq!(count.payload, "40");
    let keys = nats.buckets().await.values().sum::<usize>();
    assert_eq!(carts.info().await.unwrap().state.messages, keys as u64);

    // An expired key is purged too, as long as a node sets expiries.
    assert_eq!(nats.ask("b", atomics::set_expiring("brief", "1", 1)).await, KeyValueReply::Done);
    nats.until_missing("b", "brief").await;
    let begun = Instant::now();
    while carts.info().await.unwrap().state.messages != keys as u64 {
        other_node.ask("b", Op::Expire { key: "missing".into(), ttl_millis: None }).await;
        assert!(begun.elapsed() < Duration::from_secs(30));
    }

    // Another program writes a key that no component can name.
    context.publish("$KV.carts.foreign.a=FF", "1".into()).await.unwrap().await.unwrap();
    nats.listings_fail("foreign", "a=FF").await;
    carts.purge().filter("$KV.carts.foreign.>").await.unwrap();

    // A bucket that keeps a history has more than the latest values.
    let old = stream::Config {
        name: "KV_old".into(),
        subjects: vec!["$KV.old.>".into()],
        max_messages_per_subject: 5,
        ..stream::Config::default()
    };
    context.create_stream(old).await.unwrap();
    let why = open("secret", "old").check().await.unwrap_err().to_string();
    assert!(why.contains("--max-msgs-per-subject=1"), "{why}");

    server.stop();
    let answer = nats.ask("counts", Op::Get("all".into())).await;
    let port = server.port().to_string();
    assert!(matches!(&answer, KeyValueReply::Failed(why) if why.contains(&port)), "{answer:?}");
    server.restart().await;
    server.until("recover the bucket", async || nats.0.check().await).await;
    let count = Some(b"40".to_vec());
    assert_eq!(nats.ask("counts", Op::Get("all".into())).await, KeyValueReply::Value(count));
    assert_eq!(nats.keys("counts").await, ["all"]);

    // A deleted bucket is created again.
    context.delete_stream("KV_carts").await.unwrap();
    let set = Op::Set("all".into(), b"1".to_vec());
    assert_eq!(nats.ask("counts", set).await, KeyValueReply::Done);
}
