//! Checks that subscriptions follow the manifest, and that no message is doubled or lost on the way.

use std::sync::atomic::{AtomicU64, Ordering};

use futures::{StreamExt as _, stream};

use super::*;

/// More messages than the node's queue holds, and fewer than Mosquitto keeps by default.
const BACKLOG: usize = 2 * MAX_INCOMING + 50;

/// The body that follows those under test, on the same subject.
const END: &str = "end";

/// Runs the checks that need no special server. `other` is connected.
pub(super) async fn conform(ours: &Arc<dyn Broker>, other: &dyn Broker) {
    changed_subjects_leave_no_old_filter(ours, other).await;
    nothing_is_kept_after_the_last_subscriber(ours, other).await;
    overlapping_patterns_double_no_message(ours, other).await;
    backlog_is_not_dropped(ours, other).await;
    burst_of_live_messages_is_not_dropped(ours, other).await;
}

/// A durable message with an id that no other has, since brokers may drop repeated ids.
pub(super) fn durable(subject: &str, body: &str) -> Outgoing {
    static SEQUENCE: AtomicU64 = AtomicU64::new(1_000_000);
    message(subject, body.as_bytes(), Some(SEQUENCE.fetch_add(1, Ordering::Relaxed)))
}

/// Publishes [`END`] to each of `subjects`, and returns the sorted bodies that arrive before the last of those.
pub(super) async fn received(
    connected: &mut Connected,
    publisher: &dyn Broker,
    subjects: &[&str],
) -> Vec<String> {
    // Unique, so that the end of an earlier call is not mistaken for this one.
    let end = format!("{END} {}", durable("a", "").id.unwrap().sequence);
    for subject in subjects {
        publisher.publish(durable(subject, &end)).await.unwrap();
    }
    let mut open: BTreeSet<&str> = subjects.iter().copied().collect();
    let mut bodies = Vec::new();
    while !open.is_empty() {
        let (subject, body, _) = connected.next().await;
        if body == end {
            assert!(open.remove(&*subject), "the last message of {subject} came twice");
        } else if !body.starts_with(END.as_bytes()) {
            bodies.push(String::from_utf8(body.into()).unwrap());
        }
    }
    bodies.sort();
    bodies
}

/// Publishes a message that nobody subscribes to, which a broker may refuse.
async fn publish_unwanted(publisher: &dyn Broker, subject: &str) {
    let sent = publisher.publish(durable(subject, "unwanted")).await;
    assert!(!matches!(sent, Err(NotPublished::Away(_))), "{sent:?}");
}

async fn changed_subjects_leave_no_old_filter(ours: &Arc<dyn Broker>, other: &dyn Broker) {
    const NAME: &str = "wattle_edited";
    const HALL: &str = "orders.edited.hall.heat";
    const YARD: &str = "orders.edited.yard.heat";
    let edits: [&[&str]; 3] = [&["orders.edited.>"], &["orders.edited.*.heat"], &[HALL]];
    Connected::after(ours, NAME, &[], edits[0]).await.close().await;
    Connected::after(ours, NAME, &edits[..1], edits[1]).await.close().await;
    let mut connected = Connected::after(ours, NAME, &edits[..2], edits[2]).await;
    publish_unwanted(other, YARD).await;
    other.publish(durable(HALL, "wanted")).await.unwrap();
    assert_eq!(received(&mut connected, other, &[HALL]).await, ["wanted"]);
    connected.close().await;

    // A consumer that was only abandoned would have kept the message for this session.
    let mut connected = Connected::after(ours, NAME, &edits, edits[0]).await;
    let bodies = received(&mut connected, other, &[YARD]).await;
    assert!(!bodies.contains(&"unwanted".into()), "an old filter has kept a message");
    connected.close().await;
}

async fn nothing_is_kept_after_the_last_subscriber(ours: &Arc<dyn Broker>, other: &dyn Broker) {
    const NAME: &str = "wattle_removed";
    const SUBJECT: &str = "orders.removed.a";
    Connected::new(ours, NAME, &[SUBJECT]).await.close().await;
    Connected::after(ours, NAME, &[&[SUBJECT]], &[]).await.close().await;
    publish_unwanted(other, SUBJECT).await;
    let mut connected = Connected::new(ours, NAME, &[SUBJECT]).await;
    assert_eq!(received(&mut connected, other, &[SUBJECT]).await, [""; 0]);
    connected.close().await;
}

async fn overlapping_patterns_double_no_message(ours: &Arc<dyn Broker>, other: &dyn Broker) {
    // Partial overlap, one pattern within another, and a subject that only a broker's `#` matches twice.
    let patterns = ["orders.x.a.*", "orders.x.*.b", "orders.y.>", "orders.y.a", "orders.y"];
    let subjects = ["orders.x.a.b", "orders.x.a.c", "orders.x.c.b", "orders.y", "orders.y.a"];
    let mut connected = Connected::new(ours, "wattle_overlap", &patterns).await;
    for subject in subjects {
        other.publish(durable(subject, subject)).await.unwrap();
    }
    assert_eq!(received(&mut connected, other, &subjects).await, subjects);
    connected.close().await;
}

/// Waits for the bodies `0..count`, each once.
async fn receive_numbers(connected: &mut Connected, count: usize) {
    let mut missing: BTreeSet<String> = (0..count).map(|number| number.to_string()).collect();
    while !missing.is_empty() {
        let body = String::from_utf8(connected.next().await.1.into()).unwrap();
        assert!(missing.remove(&body), "message {body} came twice");
    }
}

async fn backlog_is_not_dropped(ours: &Arc<dyn Broker>, other: &dyn Broker) {
    const NAME: &str = "wattle_backlog";
    const SUBJECT: &str = "orders.backlog.a";
    Connected::new(ours, NAME, &[SUBJECT]).await.close().await;
    let publish = |number: usize| other.publish(durable(SUBJECT, &number.to_string()));
    let sent = stream::iter(0..BACKLOG).map(publish).buffer_unordered(16);
    sent.for_each(async |sent| sent.unwrap()).await;
    let mut connected = Connected::new(ours, NAME, &[SUBJECT]).await;
    // Publishing works while nothing is taken from the queue.
    ours.publish(durable(SUBJECT, &BACKLOG.to_string())).await.unwrap();
    receive_numbers(&mut connected, BACKLOG + 1).await;
    connected.close().await;
}

async fn burst_of_live_messages_is_not_dropped(ours: &Arc<dyn Broker>, other: &dyn Broker) {
    const SUBJECT: &str = "orders.burst.a";
    let mut connected = Connected::new(ours, "wattle_burst", &[SUBJECT]).await;
    for number in 0..BACKLOG {
        other.publish(message(SUBJECT, number.to_string().as_bytes(), None)).await.unwrap();
    }
    ours.publish(durable(SUBJECT, &BACKLOG.to_string())).await.unwrap();
    receive_numbers(&mut connected, BACKLOG + 1).await;
    connected.close().await;
}

pub(super) async fn refused_message_affects_no_other(ours: &Arc<dyn Broker>) {
    const SUBJECT: &str = "orders.refused.a";
    let mut connected = Connected::new(ours, "wattle_refused", &[SUBJECT]).await;
    let large = durable(SUBJECT, &"x".repeat(2 * MAX_TAKEN));
    for body in ["first", "second"] {
        let (refused, accepted) =
            tokio::join!(ours.publish(large.clone()), ours.publish(durable(SUBJECT, body)));
        assert!(matches!(refused, Err(NotPublished::Refused(_))), "{refused:?}");
        accepted.unwrap();
    }
    assert_eq!(received(&mut connected, &**ours, &[SUBJECT]).await, ["first", "second"]);
    connected.close().await;
}

/// `limited` may publish and subscribe to the subject `allowed`, and may not subscribe to the subject `denied`. Returns the
/// session, whose problem ends when the permission is granted.
pub(super) async fn refused_subscription_is_reported(
    limited: &Arc<dyn Broker>,
    allowed: &str,
    denied: &str,
) -> Connected {
    let mut connected = Connected::new(limited, "wattle_limited", &[allowed, denied]).await;
    let mut problem = connected.report.problem();
    let problem = timeout(PATIENCE, problem.wait_for(Option::is_some)).await;
    let problem = problem.unwrap().unwrap().clone().unwrap().replace('/', ".");
    assert!(problem.contains(denied) && !problem.contains(allowed), "{problem}");
    limited.publish(durable(allowed, "allowed")).await.unwrap();
    assert_eq!(received(&mut connected, &**limited, &[allowed]).await, ["allowed"]);
    connected
}
