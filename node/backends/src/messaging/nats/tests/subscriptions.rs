//! Consumers and subscriptions that follow the manifest.

use wattle_contracts::id::Digest;
use wattle_node_providers::messaging::DropReason;

use super::*;

/// Asserts that every message was acknowledged and that `node` has no further one.
async fn is_drained(admin: &Admin, stream: &str, node: &mut Node) {
    eventually(async || {
        let extra = node.received.try_recv().map(|message| message.name).ok();
        assert_eq!(extra, None);
        let consumers = admin.consumers(stream).await;
        let is_idle = |c: &Value| c["num_pending"] == 0 && c["num_ack_pending"] == 0;
        consumers.iter().all(is_idle).then_some(()).ok_or(format!("{consumers:?}"))
    })
    .await;
    assert_eq!(node.problem(), "");
}

#[tokio::test]
async fn each_message_is_handled_once_across_changes_of_the_patterns() {
    let Some(server) = Server::start(JETSTREAM).await else { return };
    let admin = server.admin().await;
    let former = ["s.a.*", "s.b.*", "s.>", "s.*.x", "s.*.*"];
    for retention in ["limits", "interest"] {
        admin.stream("s", json!({ "retention": retention })).await;
        admin.store(&["s.a.history"]).await;
        let broker = server.broker(&[("stream", "s")]);
        let mut node = Node::connect(&broker, &["s.a.*", "s.b.*"], &[]).await;
        admin.store(&["s.a.1"]).await;
        node.receives(&["s.a.1"]).await;
        // One consumer is ahead of the other, whose message is received and never acknowledged.
        admin.store(&["s.b.1"]).await;
        let unacknowledged = node.received.recv().await;
        admin.store(&["s.a.2", "s.c.unwanted"]).await;
        node.receives(&["s.a.2"]).await;
        node.close().await;
        drop(unacknowledged);
        admin.store(&["s.a.3"]).await;

        // A second change comes before the backlog is handled.
        Node::connect(&broker, &["s.>", "s.a.*"], &former).await.close().await;
        assert_eq!(admin.filters("s").await, ["s.>"]);
        admin.store(&["s.c.x"]).await;
        let mut node = Node::connect(&broker, &["s.b.*", "s.a.*", "s.*.x"], &former).await;
        assert_eq!(admin.filters("s").await, ["s.*.*"]);
        admin.store(&["s.a.x"]).await;
        node.receives(&["s.b.1", "s.a.3", "s.c.x", "s.a.x"]).await;
        is_drained(&admin, "s", &mut node).await;
        node.close().await;

        admin.store(&["s.a.4", "s.b.2"]).await;
        let mut node = Node::connect(&broker, &["s.b.*"], &former).await;
        node.receives(&["s.b.2"]).await;
        is_drained(&admin, "s", &mut node).await;
        node.close().await;
        Node::connect(&broker, &[], &former).await.close().await;
        assert!(admin.consumers("s").await.is_empty());
        admin.api("STREAM.DELETE.s", Value::Null).await;
    }
}

#[tokio::test]
async fn a_changed_stream_loses_its_consumers_and_a_subject_outside_it_is_reported() {
    let Some(server) = Server::start(JETSTREAM).await else { return };
    let admin = server.admin().await;
    admin.stream("old", json!({})).await;
    admin.stream("new", json!({})).await;
    Node::connect(&server.broker(&[("stream", "old")]), &["old.a"], &[]).await.close().await;
    assert_eq!(admin.filters("old").await, ["old.a"]);
    let broker = server.broker(&[("stream", "new")]);
    for stream in ["old", "new"] {
        broker.note_former_settings(&Settings::from([("stream".into(), stream.into())]));
    }
    let patterns = ["new.a", "old.a"];
    let mut node = Node::connect(&broker, &patterns, &patterns).await;
    assert!(node.problem().contains("`new` does not take `old.a`"), "{}", node.problem());
    admin.store(&["new.a"]).await;
    node.receives(&["new.a"]).await;
    eventually(async || {
        let filters = admin.filters("old").await;
        filters.is_empty().then_some(()).ok_or(format!("{filters:?}"))
    })
    .await;
}

#[tokio::test]
async fn a_work_queue_keeps_its_backlog_and_takes_overlapping_patterns() {
    let Some(server) = Server::start(JETSTREAM).await else { return };
    let admin = server.admin().await;
    admin.stream("s", json!({ "retention": "workqueue" })).await;
    let broker = server.broker(&[("stream", "s")]);
    Node::connect(&broker, &["s.a.*"], &[]).await.close().await;
    admin.store(&["s.a.1", "s.b.1"]).await;
    let mut node = Node::connect(&broker, &["s.a.*", "s.>"], &["s.a.*"]).await;
    node.receives(&["s.a.1", "s.b.1"]).await;
    is_drained(&admin, "s", &mut node).await;
    node.close().await;
    let node = Node::connect(&broker, &["s.a.*", "s.*.x"], &["s.>"]).await;
    assert!(node.problem().contains("work queue"), "{}", node.problem());
}

#[tokio::test]
async fn the_consumers_of_version_0_2_are_continued() {
    let Some(server) = Server::start(JETSTREAM).await else { return };
    let admin = server.admin().await;
    admin.stream("s", json!({})).await;
    admin.store(&["s.a.history"]).await;
    let name = |filter: &str| format!("wattle_test_{}", &Digest::of(filter.as_bytes()).hex()[..12]);
    let patterns = ["s.a.*", "s.a.>", "s.b"];
    for filter in patterns {
        let config = json!({
            "durable_name": name(filter), "filter_subject": filter, "deliver_policy": "new", "ack_policy": "explicit",
        });
        let request = json!({ "stream_name": "s", "config": config });
        admin.api(&format!("CONSUMER.DURABLE.CREATE.s.{}", name(filter)), request).await;
    }
    // The wide consumer skipped the first message, which the narrow one was to deliver, and delivered the second.
    admin.store(&["s.a.1", "s.a.1.2", "s.a.1.3", "s.b"]).await;
    for _ in 0..2 {
        let pull = format!("$JS.API.CONSUMER.MSG.NEXT.s.{}", name("s.a.>"));
        let request = async_nats::Request::new().inbox(admin.0.new_inbox()).payload("1".into());
        let message = admin.0.send_request(pull, request).await.unwrap();
        admin.0.request(message.reply.unwrap(), "+ACK".into()).await.unwrap();
    }
    let broker = server.broker(&[("stream", "s")]);
    Node::connect(&broker, &patterns, &[]).await.close().await;
    let mut node = Node::connect(&broker, &patterns, &[]).await;
    node.receives(&["s.a.1", "s.a.1.3", "s.b"]).await;
    is_drained(&admin, "s", &mut node).await;
    assert_eq!(admin.filters("s").await, ["s.a.>", "s.b"]);
}

#[tokio::test]
async fn a_consumer_is_replaced_only_after_other_nodes_have_left_it() {
    let Some(server) = Server::start(JETSTREAM).await else { return };
    let admin = server.admin().await;
    admin.stream("s", json!({})).await;
    let [first, second] = [(); 2].map(|()| server.broker(&[("stream", "s")]));
    let mut behind = Node::connect(&first, &["s.a"], &[]).await;
    let mut ahead = Node::connect(&second, &["s.*"], &["s.a"]).await;
    assert!(ahead.problem().contains("still subscribes to `s.a`"), "{}", ahead.problem());
    admin.store(&["s.b", "s.a"]).await;
    behind.receives(&["s.a"]).await;
    behind.close().await;
    ahead.receives(&["s.b"]).await;
    ahead.reports("").await;
    is_drained(&admin, "s", &mut ahead).await;
    assert_eq!(admin.filters("s").await, ["s.*"]);
}

#[tokio::test]
async fn a_deleted_consumer_or_stream_is_reported_and_resumed_without_a_gap() {
    let Some(server) = Server::start(JETSTREAM).await else { return };
    let admin = server.admin().await;
    admin.stream("s", json!({})).await;
    let mut node = Node::connect(&server.broker(&[("stream", "s")]), &["s.*"], &[]).await;
    admin.store(&["s.1"]).await;
    node.receives(&["s.1"]).await;
    let name = admin.consumers("s").await[0]["name"].as_str().unwrap().to_owned();
    admin.api(&format!("CONSUMER.DELETE.s.{name}"), Value::Null).await;
    admin.store(&["s.2"]).await;
    node.receives(&["s.2"]).await;

    admin.api("STREAM.DELETE.s", Value::Null).await;
    node.reports("nats stream add").await;
    admin.stream("s", json!({})).await;
    admin.store(&["s.3"]).await;
    node.receives(&["s.3"]).await;
    node.reports("").await;
    is_drained(&admin, "s", &mut node).await;
}

#[tokio::test]
async fn a_backlog_waits_in_the_stream_and_a_live_burst_overflows_only_its_buffer() {
    let Some(server) = Server::start(JETSTREAM).await else { return };
    let admin = server.admin().await;
    admin.stream("s", json!({})).await;
    let mut durable = Node::connect(&server.broker(&[("stream", "s")]), &["s.*"], &[]).await;
    let mut live = Node::connect(&server.broker(&[]), &["s.*", "s.>"], &[]).await;
    let subjects: Vec<String> = (0..2000).map(|number| format!("s.{number}")).collect();
    for subject in &subjects {
        admin.0.publish(subject.clone(), "".into()).await.unwrap();
    }
    let mut missing: std::collections::BTreeSet<_> = subjects.iter().cloned().collect();
    while !missing.is_empty() {
        let subject = live.next().await;
        assert!(missing.remove(&subject), "{subject}");
    }
    assert!(admin.consumers("s").await[0]["num_ack_pending"].as_u64().unwrap() <= 128);
    for subject in &subjects {
        assert_eq!(&durable.next().await, subject);
    }
    live.close().await;

    let mut live = Node::connect(&server.broker(&[]), &["large"], &[]).await;
    let body = bytes::Bytes::from(vec![0; 1 << 19]);
    let sent = MAX_INCOMING + live::MAX_BUFFERED_BYTES / body.len() + 10;
    for number in 0..sent {
        let body = if number < MAX_INCOMING { "".into() } else { body.clone() };
        admin.0.publish("large", body).await.unwrap();
    }
    let report = live.report.clone();
    let dropped = || report.count(DropReason::Overflow) as usize;
    eventually(async || (dropped() > 0).then_some(()).ok_or("nothing was dropped")).await;
    let mut received = 0;
    eventually(async || {
        while live.received.try_recv().is_ok() {
            received += 1;
        }
        (received + dropped() == sent).then_some(()).ok_or(format!("{received} of {sent}"))
    })
    .await;
}
