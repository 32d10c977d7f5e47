//! Durable messages between real nodes: graceful shutdown, and authorization of deliveries.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, poll};
use wattle_contracts::call::{CallError, CallHeader, CallRoute, ErrorKind, Relay, Source};
use wattle_contracts::id::NodeId;
use wattle_contracts::key::SigningKey;
use wattle_contracts::message::{Delivery, LiveMessage, Receipt};
use wattle_contracts::record::RecordKey;
use wattle_contracts::wire;
use wattle_mesh_net::{Mesh, Messenger};

use crate::common::post::*;
use crate::common::*;

async fn publish(messenger: &Messenger, subject: &str, text: &str) {
    messenger.publish_durable(&subject.parse().unwrap(), text.into()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_the_stop_no_handler_begins_and_the_rest_is_handled_once_after_a_restart() {
    let world = World::new();
    let mesh = start(world.config(1)).await;
    subscribe(&mesh).await;
    let (shelf, clerk) = (Arc::<Shelf>::default(), Clerk::new(true));
    let before = messenger(&mesh, &shelf, &clerk);
    clerk.may_end.send_replace(false);
    for text in ["a1", "a2", "a3"] {
        publish(&before, "a", text).await;
        publish(&before, "b", &text.replace('a', "b")).await;
    }
    let mut begun = clerk.begun.subscribe();
    begun.wait_for(|count| *count == 2).await.unwrap();

    before.stop();
    publish(&before, "c", "c1").await;
    let mut stopped = std::pin::pin!(before.stopped());
    assert!(poll!(&mut stopped).is_pending(), "two handlers are under way");
    clerk.may_end.send_replace(true);
    tokio::time::timeout(PATIENCE, stopped).await.unwrap();
    let mut texts = clerk.texts.borrow().clone();
    texts.sort();
    assert_eq!(texts, ["a1", "b1"], "what was under way has ended, and nothing else has begun");
    publish(&before, "a", "a4").await;
    assert_eq!(*clerk.begun.borrow(), 2);

    // A real process can't delete a message after its successor has loaded it, but here two
    // messengers share one store.
    eventually("the two are settled", || shelf.waiting() == 6).await;
    let _after = messenger(&mesh, &shelf, &clerk);
    let texts = clerk.written(8).await;
    for (subject, last) in [("a", 4), ("b", 3), ("c", 1)] {
        let of: Vec<&String> = texts.iter().filter(|text| text.starts_with(subject)).collect();
        let expected: Vec<String> = (1..=last).map(|n| format!("{subject}{n}")).collect();
        assert_eq!(of, expected.iter().collect::<Vec<_>>(), "each once, and in order");
    }
}

fn delivery(publisher: NodeId, sequence: u64) -> Delivery {
    Delivery {
        publisher,
        first: None,
        group: COMPONENT.parse().unwrap(),
        floor: 0,
        subject: "a".parse().unwrap(),
        messages: vec![(sequence, format!("text {sequence}").into())],
        proof: None,
    }
}

/// Sends a delivery with arbitrary content, as any member can.
async fn deliver(
    from: &Mesh,
    to: &Mesh,
    path: Option<NodeId>,
    delivery: &Delivery,
) -> Result<Receipt, CallError> {
    let to = to.node_id();
    let relay = path.map(|first| Box::new(Relay { to, call: 1, path: vec![first], proof: None }));
    let target = COMPONENT.parse().unwrap();
    let header = header("handle");
    let route = CallRoute { source: Source::Messages, target, ..(*header.route).clone() };
    let header = CallHeader { relay, route: Arc::new(route), ..header };
    let payload = wire::encode(delivery).unwrap();
    let reply = from.call(to, header, payload.into(), None).await?;
    Ok(wire::decode(&reply.payload).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_cannot_deliver_in_the_name_of_another() {
    let world = World::new();
    let desk = Arc::<Desk>::default();
    let receiver = Mesh::start(world.config(2), Arc::<Disk>::default(), desk.clone()).await;
    let receiver = receiver.unwrap();
    let (publisher, other) =
        (start(world.joining(1, &receiver)).await, start(world.joining(3, &receiver)).await);
    all_connected(&[&receiver, &publisher, &other]).await;
    subscribe(&receiver).await;
    let clerk = Clerk::new(true);
    let post = messenger(&receiver, &Arc::default(), &clerk);
    desk.messenger.set(post.clone()).unwrap();

    let publisher_id = publisher.node_id();
    let own = deliver(&publisher, &receiver, None, &delivery(publisher_id, 1)).await.unwrap();
    assert_eq!((own.reply.handled, own.reply.stopped, own.proof), (1, None, None));

    let key = SigningKey::from_seed([1; 32]).unwrap();
    let mut for_another = delivery(publisher_id, 2);
    for_another.sign(&key, other.node_id()).unwrap();
    let mut by_another = delivery(publisher_id, 2);
    by_another.sign(&SigningKey::from_seed([3; 32]).unwrap(), receiver.node_id()).unwrap();
    let mut changed = delivery(publisher_id, 2);
    changed.sign(&key, receiver.node_id()).unwrap();
    let genuine = changed.clone();
    changed.messages[0].1.push(b'!');
    let unsigned = delivery(publisher_id, 2);
    // Sent directly, and as if relayed from the publisher.
    let mut refused = 0;
    for forged in [&unsigned, &for_another, &by_another, &changed] {
        for path in [None, Some(publisher_id)] {
            let error = deliver(&other, &receiver, path, forged).await.unwrap_err();
            assert_eq!(error.kind, ErrorKind::NotAllowed, "{error}");
            assert!(error.message.contains("no proof that they come from"), "{error}");
            refused += 1;
            assert_eq!(post.counts().forged, refused);
        }
    }
    assert_eq!(*clerk.texts.borrow(), ["text 1"]);

    let receipt = deliver(&other, &receiver, Some(publisher_id), &genuine).await.unwrap();
    assert!(receipt.is_signed_by(receiver.node_id(), &genuine.proof.unwrap()));
    assert_eq!((receipt.reply.handled, receipt.reply.stopped), (1, None));
    assert_eq!(*clerk.texts.borrow(), ["text 1", "text 2"]);
    assert_eq!(post.counts().forged, refused);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_relayed_by_a_common_neighbour_are_signed_and_accepted() {
    let world = World::new();
    let desk = Arc::<Desk>::default();
    let [publisher, receiver, middle] = chain(&world, desk.clone()).await;
    subscribe(&receiver).await;
    let clerk = Clerk::new(true);
    let post = messenger(&receiver, &Arc::default(), &clerk);
    desk.messenger.set(post.clone()).unwrap();
    say_runs(&receiver);
    eventually("the publisher knows of the subscriber", || {
        let records = publisher.records();
        records.iter().any(|record| matches!(record.key, RecordKey::App(_)))
    })
    .await;

    // A relay could drop the messages and claim that they were handled. Its receipt is rejected.
    desk.lies.store(true, Ordering::Relaxed);
    let sender = messenger(&publisher, &Arc::default(), &Clerk::new(false));
    publish(&sender, "a", "1").await;
    eventually("the answer is not believed", || sender.counts().forged > 0).await;
    let status = sender.status();
    assert_eq!((status[0].waiting, sender.counts().acknowledged), (1, 0));
    let problem = status[0].problem.clone().unwrap();
    assert!(problem.contains("the relayed response is not signed"), "{problem}");
    desk.lies.store(false, Ordering::Relaxed);
    for number in 2..=20 {
        publish(&sender, "a", &number.to_string()).await;
    }
    let expected: Vec<String> = (1..=20).map(|number| number.to_string()).collect();
    assert_eq!(clerk.written(20).await, expected);
    eventually("all is acknowledged", || sender.counts().acknowledged == 20).await;
    assert_eq!((post.counts().forged, post.counts().handled), (0, 20));
    assert!(middle.metrics().calls_relayed > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deliveries_beyond_the_concurrency_of_a_subscriber_wait_for_their_turn() {
    let world = World::new();
    let desk = Arc::<Desk>::default();
    let receiver = Mesh::start(world.config(2), Arc::<Disk>::default(), desk.clone()).await;
    let receiver = receiver.unwrap();
    let publisher = start(world.joining(1, &receiver)).await;
    all_connected(&[&receiver, &publisher]).await;
    subscribe(&receiver).await;
    let clerk = Clerk::new(true);
    clerk.may_end.send_replace(false);
    desk.messenger.set(messenger(&receiver, &Arc::default(), &clerk)).unwrap();

    // Each is sent twice. The refusal of one shows that the other has arrived.
    let of_own_subject = |number| Delivery {
        subject: format!("s{number}").parse().unwrap(),
        ..delivery(publisher.node_id(), number)
    };
    let all: Vec<Delivery> = (1..=270).map(of_own_subject).collect();
    let twice = all.iter().chain(&all).map(|one| deliver(&publisher, &receiver, None, one));
    let mut replies: FuturesUnordered<_> = twice.collect();
    for _ in &all {
        let stopped = replies.next().await.unwrap().unwrap().reply.stopped;
        assert!(format!("{stopped:?}").contains("an earlier delivery"), "{stopped:?}");
    }
    let begun = *clerk.begun.subscribe().wait_for(|count| *count >= 256).await.unwrap();
    assert_eq!(begun, 256);

    clerk.may_end.send_replace(true);
    let handled: Vec<u32> = replies.map(|receipt| receipt.unwrap().reply.handled).collect().await;
    assert_eq!(handled, [1; 270]);
}

/// A member delivers durable and live messages that nobody has subscribed to.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_component_is_given_no_message_that_it_has_not_subscribed_to() {
    let world = World::new();
    let desk = Arc::<Desk>::default();
    let receiver = Mesh::start(world.config(2), Arc::<Disk>::default(), desk.clone()).await;
    let receiver = receiver.unwrap();
    let publisher = start(world.joining(1, &receiver)).await;
    all_connected(&[&receiver, &publisher]).await;
    subscribe_to(&receiver, "orders.*").await;
    let clerk = Clerk::new(true);
    let post = messenger(&receiver, &Arc::default(), &clerk);
    desk.messenger.set(post.clone()).unwrap();

    let id = publisher.node_id();
    // Its subject is "a".
    let receipt = deliver(&publisher, &receiver, None, &delivery(id, 1)).await.unwrap();
    assert_eq!(receipt.reply.handled, 0);
    let stopped = format!("{:?}", receipt.reply.stopped);
    assert!(stopped.contains("is not known here to subscribe"), "{stopped}");
    let live = async |subject: &str| {
        let message = LiveMessage { subject: subject.parse().unwrap(), body: b"live".to_vec() };
        let header = header("handle-live");
        let target = COMPONENT.parse().unwrap();
        let route = CallRoute { source: Source::Messages, target, ..(*header.route).clone() };
        let header = CallHeader { route: Arc::new(route), ..header };
        let payload = wire::encode(&message).unwrap();
        publisher.call(receiver.node_id(), header, payload.into(), None).await.map(drop)
    };
    let error = live("a").await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::NotAllowed, "{error}");
    assert!(error.message.contains("to subscribe to `a`"), "{error}");
    let wanted = Delivery { subject: "orders.new".parse().unwrap(), ..delivery(id, 1) };
    let receipt = deliver(&publisher, &receiver, None, &wanted).await.unwrap();
    assert_eq!(receipt.reply.handled, 1);
    live("orders.old").await.unwrap();
    assert_eq!(*clerk.texts.borrow(), ["text 1", "live"]);
}
