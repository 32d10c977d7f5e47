//! Handlers that fail because a dependency is unavailable, and receivers that refuse an origin.

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::message::DeliveryStop;
use wattle_contracts::wire::reasons::Reason;

use super::cases::{answered, published, roads, sending, stepped};
use super::*;

/// The reply of a node whose handler fails with `why`.
fn failure(sent: &Sending, why: &str) -> DeliveryReply {
    let messages = sent.sequences.iter().map(|sequence| (*sequence, Vec::new())).collect();
    let mut inbox = Inbox::default();
    let delivery = sent.delivery(PUBLISHER, PUBLISHER, messages);
    let mut handling = Handling::begin(at(0), delivery, &mut inbox).unwrap();
    handling.next(at(0), &inbox, Conditions { is_awaited: true, is_available: true });
    handling.not_handled(&CallError::new(ErrorKind::Trapped, why));
    handling.reply()
}

/// Runs the outbox during `seconds`, in which the deliveries that `fails` selects meet an outage. Returns all deliveries.
fn run(
    outbox: &mut Outbox,
    seconds: std::ops::Range<u64>,
    roads: &Roads,
    fails: impl Fn(&Sending) -> bool,
) -> Vec<Sending> {
    let mut all = Vec::new();
    for now in (seconds.start * 1000..seconds.end * 1000).step_by(250) {
        for action in stepped(outbox, now, roads) {
            let Action::Deliver(sent) = action else { continue };
            let reply = if fails(&sent) {
                failure(&sent, &Reason::Outage.with("the database is unreachable"))
            } else {
                DeliveryReply { handled: sent.sequences.len() as u32, stopped: None }
            };
            for action in answered(outbox, now, &sent, reply) {
                let Action::Settle { group, sequence, how } = action else { continue };
                assert_eq!(how, Settled::Handled);
                outbox.settled(&group, sequence, how);
            }
            all.push(sent);
        }
    }
    all
}

#[test]
fn an_outage_uses_up_no_try_and_delivery_resumes_within_seconds() {
    let mut outbox = Outbox::new(Config { tries: 1, ..Config::default() }, 1, [], []);
    (0..100).for_each(|_| _ = published(&mut outbox, "sales"));
    published(&mut outbox, "other");
    let roads = roads(&RECEIVERS[..1], &RECEIVERS[..1]);
    let sent = run(&mut outbox, 0..1800, &roads, |sent| sent.subject.as_str() == "sales");
    assert!(
        sent.iter().skip(1).all(|sent| sent.sequences.len() == 1),
        "it probes with one message"
    );
    let status = &outbox.status(OutboxTime(0))[0];
    assert_eq!((status.waiting, status.parked), (100, 0));
    assert!(status.problem.as_ref().unwrap().contains("the database is unreachable"));
    run(&mut outbox, 1800..1806, &roads, |_| false);
    assert!(outbox.is_empty());
    assert!(matches!(failure(&sent[0], "poison").stopped, Some(DeliveryStop::Failed(_))));
}

#[test]
fn a_backlog_is_not_sent_again_until_a_node_that_runs_its_subscriber_is_found() {
    let mut outbox = Outbox::new(Config::default(), 1, [], []);
    (0..100).for_each(|_| _ = published(&mut outbox, "sales"));
    let roads = roads(&RECEIVERS[..1], &RECEIVERS[..1]);
    let mut sizes = Vec::new();
    for now in (0..20_000).step_by(5000) {
        let sent = sending(&stepped(&mut outbox, now, &roads)).clone();
        let reply = DeliveryReply { handled: 0, stopped: Some(DeliveryStop::NotHere) };
        answered(&mut outbox, now, &sent, reply);
        sizes.push(sent.sequences.len());
    }

    let sent = run(&mut outbox, 20..22, &roads, |_| false);
    sizes.extend(sent.iter().map(|sent| sent.sequences.len()));
    assert_eq!(sizes, [64, 1, 1, 1, 1, 64, 35]);
}

#[test]
fn an_outage_is_not_probed_with_every_subject() {
    let mut outbox = Outbox::new(Config::default(), 1, [], []);
    (0..1000).for_each(|number| _ = published(&mut outbox, &format!("sales.{number}")));
    let roads = roads(&RECEIVERS[..1], &RECEIVERS[..1]);
    let sent = run(&mut outbox, 0..60, &roads, |_| true);
    let subjects: BTreeSet<&Subject> = sent.iter().map(|sent| &sent.subject).collect();
    assert_eq!(subjects.len(), Config::default().lanes);
    run(&mut outbox, 60..90, &roads, |_| false);
    assert!(outbox.is_empty());
}

#[test]
fn messages_move_to_a_replica_that_reaches_the_dependency() {
    let mut outbox = Outbox::new(Config::default(), 1, [], []);
    (0..100).for_each(|_| _ = published(&mut outbox, "sales"));
    run(&mut outbox, 0..40, &roads(&RECEIVERS, &RECEIVERS), |sent| sent.node == RECEIVERS[0]);
    assert!(outbox.is_empty());
}

#[test]
fn messages_whose_origin_is_refused_are_parked_when_others_expire() {
    let config = Config { max_age: Duration::from_secs(10), ..Config::default() };
    let mut outbox = Outbox::new(config, 1, [], []);
    let roads = roads(&RECEIVERS[..1], &RECEIVERS[..1]);
    published(&mut outbox, "sales");
    let sent = sending(&stepped(&mut outbox, 0, &roads)).clone();
    answered(&mut outbox, 0, &sent, OriginRefusal::Id(PUBLISHER).into());
    published(&mut outbox, "sales");
    published(&mut outbox, "other");

    for action in stepped(&mut outbox, 11_000, &roads) {
        let Action::Settle { group, sequence, how } = action else { panic!("{action:?}") };
        outbox.settled(&group, sequence, how);
    }
    assert!(stepped(&mut outbox, 100_000, &roads).is_empty());
    let status = &outbox.status(OutboxTime(100_000))[0];
    assert_eq!((status.waiting, status.parked, status.expired), (0, 2, 1));

    let moved = outbox.unpark(OutboxTime(100_000), &group(), &roads);
    outbox.unparked(&group(), &moved, true);
    assert_eq!(run(&mut outbox, 100..101, &roads, |_| false)[0].sequences.len(), 2);
    assert!(outbox.is_empty());
}
