//! Apps' shares of the outbox, and dropping messages that wait.

use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use wattle_contracts::message::DeliveryStop;

use super::*;

fn publish(outbox: &mut Outbox, size: usize, groups: &[&str]) -> Result<u64, Full> {
    let groups = groups.iter().map(|group| group.parse().unwrap()).collect();
    let sequence = outbox.publish(OutboxTime(0), &"a".parse().unwrap(), size, &groups, None)?;
    outbox.written(sequence, true);
    Ok(sequence)
}

fn fill(outbox: &mut Outbox, size: usize, groups: &[&str]) -> usize {
    std::iter::from_fn(|| publish(outbox, size, groups).ok()).count()
}

#[test]
fn each_app_leaves_a_quarter_of_the_free_space_to_the_others() {
    // With its subject and its overhead, each message takes 1,000 bytes.
    let by_bytes = Config { max_bytes: 64_000, ..config() };
    for config in [Config { max_messages: 64, ..config() }, by_bytes] {
        let mut outbox = Outbox::new(config, 1, [], []);
        // Two groups of one app share one copy.
        assert_eq!(fill(&mut outbox, 871, &["retired/a", "retired/b"]), 48);
        let full = publish(&mut outbox, 871, &["retired/a", "orders"]).unwrap_err().to_string();
        assert!(full.contains("full for app `retired`: 48 messages"), "{full}");
        assert!(full.contains("wattle message outbox drop retired/b --waiting"), "{full}");
        assert_eq!(fill(&mut outbox, 871, &["orders"]), 12);
        assert_eq!(fill(&mut outbox, 871, &["stock"]), 3);
    }
}

#[test]
fn a_message_that_is_dropped_in_flight_is_neither_sent_again_nor_settled_twice() {
    let answer = |handled, stopped| SendOutcome::Answered(DeliveryReply { handled, stopped });
    let failed = answer(0, Some(DeliveryStop::Failed("no".into())));
    let roads = Roads { connected: RECEIVERS.into(), serving: RECEIVERS.into(), vacated: None };
    let deliveries = |outbox: &mut Outbox, now| {
        let mut actions = Vec::new();
        outbox.step(at(now), OutboxTime(now), &roads, &mut actions);
        let sent = actions.into_iter().filter_map(|action| match action {
            Action::Deliver(sending) => Some(sending),
            _ => None,
        });
        sent.collect::<Vec<_>>()
    };
    for outcome in [answer(4, None), failed, SendOutcome::Lost("partition".into())] {
        let mut outbox = Outbox::new(Config { tries: 1, ..config() }, 1, [], []);
        for _ in 0..20 {
            publish(&mut outbox, 10, &["shop/ledger"]).unwrap();
        }
        let in_flight = deliveries(&mut outbox, 0).remove(0);
        let dropped = outbox.drop_waiting(&group());
        assert_eq!(dropped, (1..=20).collect::<Vec<_>>());
        assert_eq!(outbox.drop_waiting(&group()), [] as [u64; 0]);
        let mut actions = Vec::new();
        outbox.outcome(at(1), &in_flight, outcome, &mut SmallRng::seed_from_u64(1), &mut actions);
        assert_eq!((actions, deliveries(&mut outbox, 60_000)), (vec![], vec![]));
        for sequence in dropped {
            outbox.settled(&group(), sequence, Settled::Handled);
        }
        assert!(outbox.is_empty());

        let next = publish(&mut outbox, 10, &["shop/ledger"]).unwrap();
        let sent = deliveries(&mut outbox, 120_000).remove(0);
        assert_eq!((sent.sequences, sent.floor), (vec![next], next));
    }
}
