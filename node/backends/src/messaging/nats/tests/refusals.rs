//! Refused messages and subscriptions.

use super::*;

#[tokio::test]
async fn a_refused_message_counts_a_try_and_a_full_queue_does_not() {
    let config = restricted("publish: { deny: \"secret.>\" }") + "\nmax_payload: 8192";
    let Some(server) = Server::start(&config).await else { return };
    let admin = server.admin().await;
    admin.stream("small", json!({ "max_msg_size": 1000 })).await;
    admin.stream("secret", json!({})).await;
    admin.stream("silent", json!({ "no_ack": true })).await;
    admin.stream("full", json!({ "max_msgs": 1, "discard": "new" })).await;
    let queue =
        json!({ "max_msgs": 1, "max_bytes": 2000, "discard": "new", "retention": "workqueue" });
    admin.stream("queue", queue).await;
    admin.stream("sealed", json!({})).await;
    let sealed = json!({ "name": "sealed", "subjects": ["sealed.>"], "sealed": true });
    admin.api("STREAM.UPDATE.sealed", sealed).await;
    let _listener = admin.0.subscribe("heard.>").await.unwrap();
    admin.store(&["full.a", "queue.a"]).await;

    let broker = server.broker(&[]);
    let _node = Node::connect(&broker, &[], &[]).await;
    let refusals = [
        ("small.a", 2000, "exceeds maximum"),
        ("small.a", 8190, "max_payload"),
        ("secret.a", 1, "no permission to publish to `secret.a`"),
        ("nowhere.a", 1, "no stream takes"),
        ("heard.a", 1, "no stream takes"),
        ("silent.a", 1, "does not acknowledge"),
        ("sealed.a", 1, "sealed"),
        ("full.a", 1, "never have room"),
        ("queue.a", 3000, "never have room"),
    ];
    let published = refusals.map(|(subject, size, _)| broker.publish(durable(subject, size)));
    for ((subject, _, part), outcome) in
        refusals.iter().zip(futures::future::join_all(published).await)
    {
        let is_refused = matches!(&outcome, Err(NotPublished::Refused(why)) if why.contains(part));
        assert!(is_refused, "{subject}: {outcome:?}");
    }
    let waits = broker.publish(durable("queue.a", 1)).await;
    assert!(matches!(waits, Err(NotPublished::Away(_))), "{waits:?}");
    broker.publish(durable("small.a", 1)).await.unwrap();

    eventually(async || {
        match broker.publish(Outgoing { id: None, ..durable("secret.b", 1) }).await {
            Err(NotPublished::Refused(_)) => Ok(()),
            other => Err(format!("a denied live message: {other:?}")),
        }
    })
    .await;
}

#[tokio::test]
async fn a_denied_subscription_is_reported_until_it_is_allowed() {
    let denied = restricted(
        "subscribe: { deny: \"live.>\" }, \
         publish: { deny: [\"$JS.API.CONSUMER.MSG.NEXT.pull.>\", \"$JS.ACK.ack.>\", \"$JS.API.CONSUMER.CREATE.create.>\"] }",
    );
    let Some(server) = Server::start(&denied).await else { return };
    let admin = server.admin().await;
    let mut live = Node::connect(&server.broker(&[]), &["live.>", "other.>"], &[]).await;
    assert!(
        live.problem().contains("no permission to subscribe to `live.>`"),
        "{}",
        live.problem()
    );
    admin.0.publish("other.a", "".into()).await.unwrap();
    live.receives(&["other.a"]).await;

    let mut nodes = Vec::new();
    for stream in ["pull", "ack", "create"] {
        admin.stream(stream, json!({})).await;
        let (broker, subject) = (server.broker(&[("stream", stream)]), format!("{stream}.a"));
        let node = Node::connect(&broker, &[&subject], &[]).await;
        let why = node.problem();
        assert!(why.contains(&subject) && why.contains("no permission"), "{stream}: {why}");
        nodes.push((node, subject));
    }

    server.reload(&restricted("publish: \">\""));
    for (mut node, subject) in nodes {
        node.reports("").await;
        admin.store(&[&subject]).await;
        node.receives(&[&subject]).await;
    }
    live.reports("").await;
    admin.0.publish("live.a", "".into()).await.unwrap();
    live.receives(&["live.a"]).await;
    server.reload(&denied);
    live.reports("`live.>`").await;
}
