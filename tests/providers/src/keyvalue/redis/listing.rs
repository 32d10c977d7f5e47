//! A listing is complete, or fails.

use super::*;

#[tokio::test]
async fn a_listing_does_not_continue_on_a_restarted_server() {
    let folder = tempfile::tempdir().unwrap();
    let Some(server) = Server::ready(folder.path(), &[]).await else { return };
    // Only the first of these may run `INFO`.
    let stores = [server.store(&[]), server.minimal_store()];
    let pairs = (0..1_000).map(|key| (key.to_string(), vec![1]));
    assert_eq!(ask(&*stores[0], Op::SetMany(pairs.collect())).await, KeyValueReply::Done);
    let mut cursors = Vec::new();
    for (store, other_node) in stores.iter().zip([server.store(&[]), server.minimal_store()]) {
        let KeyValueReply::Keys(first, cursor) = ask(&**store, Op::ListKeys(None)).await else {
            panic!("a listing has keys");
        };
        let rest = ask(&**store, Op::ListKeys(cursor)).await;
        assert!(
            cursor.is_some() && matches!(&rest, KeyValueReply::Keys(keys, _) if *keys != first)
        );
        // Without `INFO`, each connection puts its own tag above the server's 32 bits.
        let untagged = |page: &KeyValueReply| match page {
            KeyValueReply::Keys(keys, next) => (keys.clone(), next.map(|next| next as u32)),
            other => panic!("a listing has keys: {other:?}"),
        };
        assert_eq!(untagged(&ask(&*other_node, Op::ListKeys(cursor)).await), untagged(&rest));
        // A node of 0.2 passes the cursor to the server as it is.
        let scan = cmd("SCAN").arg(cursor).arg("COUNT").arg(500).clone();
        let (_, raw): (u64, Vec<String>) = server.query(&scan).unwrap();
        let raw: Vec<String> = raw.iter().map(|key| key.replace("shop/carts/b/", "")).collect();
        assert!(matches!(&rest, KeyValueReply::Keys(keys, _) if *keys == raw));
        cursors.push((cursor, store.keys(None).await.unwrap().next));
    }

    server.run("SAVE");
    let port = server.port;
    drop(server);
    let server = Server::start_on(port, folder.path(), &[]).await;
    server.answers().await;
    server.run(&documented_user());
    for (store, (cursor, from)) in stores.into_iter().zip(cursors) {
        answers(&*store).await;
        fails(&*store, Op::ListKeys(cursor), "begin it again").await;
        assert!(store.keys(from).await.unwrap_err().to_string().contains("begin it again"));
        assert_eq!(Tested(store).keys("b").await.len(), 1_000);
    }
}

#[tokio::test]
async fn the_keys_of_other_programs_are_listed_or_fail_the_listing() {
    let folder = tempfile::tempdir().unwrap();
    let Some(server) = Server::ready(folder.path(), &[]).await else { return };
    let write = |key: &[u8]| server.query::<()>(cmd("SET").arg(key).arg(1)).unwrap();
    let store = server.store(&[("prefix", r"[^a]*?\:{bucket}:")]);
    let tested = Tested(Arc::clone(&store));
    assert_eq!(ask(&*store, set()).await, KeyValueReply::Done);
    // The first would match the prefix as a pattern. The others are in no bucket.
    for key in [&b"xyz:b:other"[..], b"\xff", br"[^a]*?\:no-bucket"] {
        write(key);
    }
    assert_eq!(tested.keys("b").await, ["a"]);
    assert_eq!(tested.buckets().await, BTreeMap::from([("b".into(), 1)]));

    // A key of another type is listed, and is an error to read: a copy can't omit it.
    server.run(r"LPUSH [^a]*?\:b:list 1");
    assert_eq!(tested.keys("b").await, ["a", "list"]);
    fails(&*store, Op::Get("list".into()), "WRONGTYPE").await;
    fails(&*store, Op::GetMany(vec!["a".into(), "list".into()]), "WRONGTYPE").await;

    write(b"[^a]*?\\:binary:a\xff");
    tested.listings_fail("binary", r"a\xff").await;
    assert_eq!(tested.keys("b").await, ["a", "list"]);
}
