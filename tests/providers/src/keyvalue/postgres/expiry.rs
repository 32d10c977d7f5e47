//! Expiry in a table that an earlier release has created.

use super::*;
use crate::keyvalue::atomics::{HOUR, set_expiring};

#[tokio::test]
async fn an_older_table_is_only_altered_for_expiry_and_every_node_notices() {
    let Some(server) = TestServer::start().await else { return };
    let [writer, reader] = [(); 2].map(|()| Tested(server.store(&[])));
    answers(&*writer.0).await;
    let client = server.client().await;
    client.batch_execute("ALTER TABLE wattle_keyvalue DROP COLUMN expires_at").await.unwrap();
    let swap = Op::Swap { key: "k".into(), expected: None, value: "1".into() };
    for (operation, expected) in [
        (swap, KeyValueReply::Done),
        (Op::Decrement("k".into(), 2), KeyValueReply::Signed(-1)),
        (Op::TimeToLive("k".into()), KeyValueReply::TimeToLive(Some(None))),
        (Op::SetMany(vec![("k".into(), "2".into())]), KeyValueReply::Done),
        (
            Op::GetMany(vec!["k".into()]),
            KeyValueReply::Values(vec![Some(("k".into(), "2".into()))]),
        ),
        (Op::ListKeys(None), KeyValueReply::Keys(vec!["k".into()], None)),
    ] {
        assert_eq!(reader.ask("b", operation).await, expected);
    }
    reader.0.check().await.unwrap();
    let columns =
        "SELECT count(*) FROM information_schema.columns WHERE column_name = 'expires_at'";
    assert_eq!(count(&client, columns).await, 0);

    assert_eq!(writer.ask("b", set_expiring("k", "3", 1)).await, KeyValueReply::Done);
    reader.until_missing("b", "k").await;
    // A node's first write with an expiry sweeps a page.
    assert_eq!(reader.ask("b", set_expiring("later", "4", HOUR)).await, KeyValueReply::Done);
    let keys = "SELECT count(*) FROM wattle_keyvalue";
    assert_eq!((count(&client, keys).await, reader.keys("b").await), (1, vec!["later".to_owned()]));
}
