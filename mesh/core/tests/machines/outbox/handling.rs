//! One delivery on the subscriber's node.

use proptest::prelude::*;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::message::{
    BatchOutcome, Delivery, DeliveryStop, Envelope, FromLog, MessageId, OutboxTag, Stamp,
};

use super::*;

/// Time after which a delivery begins no further message.
const DELIVERY_TIME_SLICE: Duration = Duration::from_secs(5);

const READY: Conditions = Conditions { is_awaited: true, is_available: true };

fn delivery(sequences: impl IntoIterator<Item = u64>) -> Delivery {
    Delivery {
        publisher: PUBLISHER,
        first: None,
        group: group(),
        floor: 0,
        subject: "a".parse().unwrap(),
        messages: sequences.into_iter().map(|sequence| (sequence, Vec::new())).collect(),
        proof: None,
    }
}

fn begun(inbox: &mut Inbox, sequences: impl IntoIterator<Item = u64>) -> Handling {
    Handling::begin(at(0), delivery(sequences), inbox).unwrap()
}

fn is_given(next: &Next, sequence: u64) -> bool {
    matches!(next, Next::Handle(id, _) if id.sequence == sequence)
}

proptest! {
    #[test]
    fn each_message_is_begun_once_in_order_and_acknowledged_only_once_it_is_stored(
        known in prop::collection::btree_set(1u64..=10, 0..6),
        steps in prop::collection::vec((0u8..10, 0usize..10, 0u8..10), 1..80),
    ) {
        let mut inbox = Inbox::default();
        inbox.load(group(), PUBLISHER, 0, known.clone());
        let mut handling = begun(&mut inbox, 1..=10);
        let (mut now, mut last, mut current) = (0, 0, None);
        let (mut stored, mut writing) = (known.clone(), Vec::new());
        for (step, nth, chance) in steps {
            match step {
                0 => now += 1000 * nth as u64,
                1..=4 => {
                    let conditions =
                        Conditions { is_awaited: chance != 0, is_available: chance != 1 };
                    if let Next::Handle(id, _) = handling.next(at(now), &inbox, conditions) {
                        prop_assert!(id.sequence > last && !known.contains(&id.sequence));
                        prop_assert!(conditions.is_awaited && conditions.is_available);
                        prop_assert_eq!(current.replace(id.sequence), None);
                        last = id.sequence;
                    }
                }
                5..=6 if chance == 0 && current.take().is_some() => {
                    handling.not_handled(&CallError::new(ErrorKind::Trapped, "no"));
                }
                5..=6 => {
                    let handled = handling.handled(&mut inbox).map(|it| it.id.sequence);
                    prop_assert_eq!(handled, current.take());
                    writing.extend(handled);
                }
                _ if nth < writing.len() => {
                    let sequence = writing.swap_remove(nth);
                    let result = if chance == 0 { Err("full") } else { Ok(()) };
                    if result.is_ok() {
                        stored.insert(sequence);
                    }
                    handling.written(result);
                }
                _ => {}
            }
            let acknowledged = 1..=u64::from(handling.reply().handled);
            prop_assert!(acknowledged.clone().all(|sequence| stored.contains(&sequence)));
            let is_idle = current.is_none() && writing.is_empty();
            prop_assert!(is_idle || !handling.is_done());
        }
    }
}

#[test]
fn a_slow_delivery_ends_after_a_message_and_the_rest_may_be_redelivered() {
    let mut inbox = Inbox::default();
    let mut handling = begun(&mut inbox, [1, 2]);
    let late = at(0).plus(2 * DELIVERY_TIME_SLICE);
    assert!(is_given(&handling.next(late, &inbox, READY), 1), "it must get on");
    handling.handled(&mut inbox).unwrap();
    assert_eq!(handling.next(late, &inbox, READY), Next::End);
    assert_eq!(handling.reply().handled, 0, "it is not stored yet");
    handling.written(Ok::<_, &str>(()));
    assert_eq!(handling.reply(), DeliveryReply { handled: 1, stopped: None });

    let again = Handling::begin(late, delivery([1, 2]), &mut inbox);
    assert_eq!(again.unwrap_err(), Refused::Running);
    handling.end(&mut inbox);
    let mut again = begun(&mut inbox, [1, 2]);
    assert_eq!(again.next(late, &inbox, READY), Next::Repeated);
    assert_eq!(again.next(late, &inbox, READY), Next::End, "it has had its time");
}

#[test]
fn the_publisher_learns_why_a_message_was_not_handled() {
    let reply = |kind| {
        let mut inbox = Inbox::default();
        let mut handling = begun(&mut inbox, [1, 2]);
        assert!(is_given(&handling.next(at(0), &inbox, READY), 1));
        let has_failed = handling.not_handled(&CallError::new(kind, "why"));
        assert_eq!(handling.next(at(0), &inbox, READY), Next::End);
        assert!(handling.is_done() && handling.reply().handled == 0);
        (handling.reply().stopped.unwrap(), has_failed)
    };
    assert_eq!(reply(ErrorKind::Unreachable), (DeliveryStop::NotHere, false));
    assert_eq!(reply(ErrorKind::Overloaded), (DeliveryStop::Busy("why".into()), false));
    assert_eq!(reply(ErrorKind::Trapped), (DeliveryStop::Failed("trapped: why".into()), true));
}

#[test]
fn a_stopping_node_starts_nothing_and_acknowledges_handled_messages() {
    let mut inbox = Inbox::default();
    inbox.load(group(), PUBLISHER, 0, [1].into());
    let mut handling = begun(&mut inbox, [1, 2]);
    let stopping = Conditions { is_available: false, ..READY };
    assert_eq!(handling.next(at(0), &inbox, stopping), Next::Repeated);
    assert_eq!(handling.next(at(0), &inbox, stopping), Next::End);
    let stopped = Some(DeliveryStop::NotHere);
    assert_eq!(handling.reply(), DeliveryReply { handled: 1, stopped });
}

/// A delivery whose first three messages are for an inbox, with the first one begun.
fn begun_for_inbox(inbox: &mut Inbox) -> Handling {
    let log = FromLog { inbox: Some("shop/books".into()), ..FromLog::default() };
    let envelope = Envelope { log: Some(log), ..Envelope::default() };
    let mut delivery = delivery(1..=4);
    for (_, body) in delivery.messages.iter_mut().take(3) {
        *body = envelope.wrap(Vec::new());
    }

    let mut handling = Handling::begin(at(0), delivery, inbox).unwrap();
    assert!(is_given(&handling.next(at(0), inbox, READY), 1));
    assert!(handling.followers().map(|(id, _)| id.sequence).eq([2, 3]));
    handling
}

#[test]
fn a_batch_acknowledges_the_messages_before_the_one_that_has_failed() {
    let mut handling = begun_for_inbox(&mut Inbox::default());
    let error = CallError::new(ErrorKind::Trapped, "why");
    let last = handling.batch_ended(BatchOutcome::Ended { earlier: 2, last: Err(error) });
    assert!(handling.not_handled(&last.unwrap().unwrap_err()));

    let stopped = Some(DeliveryStop::Failed("trapped: why".into()));
    assert_eq!(handling.reply(), DeliveryReply { handled: 2, stopped });
}

#[test]
fn the_messages_of_an_undone_batch_are_begun_again_one_by_one() {
    let mut inbox = Inbox::default();
    let mut handling = begun_for_inbox(&mut inbox);
    assert_eq!(handling.batch_ended(BatchOutcome::Undone { earlier: 2 }), None);
    assert_eq!(handling.reply(), DeliveryReply { handled: 0, stopped: None });

    for sequence in 1..=3 {
        assert!(is_given(&handling.next(at(0), &inbox, READY), sequence));
        assert_eq!(handling.followers().count(), 0);
        assert_eq!(handling.batch_ended(Ok(()).into()), Some(Ok(())));
        handling.handled(&mut inbox);
    }
    assert_eq!(handling.reply(), DeliveryReply { handled: 3, stopped: None });
}

#[test]
fn the_messages_before_a_slow_one_that_has_undone_their_batch_outlast_the_time_slice() {
    let mut inbox = Inbox::default();
    let mut handling = begun_for_inbox(&mut inbox);
    assert_eq!(handling.batch_ended(BatchOutcome::Undone { earlier: 2 }), None);

    let late = at(0).plus(2 * DELIVERY_TIME_SLICE);
    for sequence in 1..=2 {
        assert!(is_given(&handling.next(late, &inbox, READY), sequence));
        handling.handled(&mut inbox);
    }
    assert!(matches!(handling.next(late, &inbox, READY), Next::End));
    assert_eq!(handling.reply(), DeliveryReply { handled: 2, stopped: None });
}

#[test]
fn a_node_keeps_the_ids_without_an_owner_apart_by_their_outbox() {
    let mut inbox = Inbox::default();
    let id = MessageId { publisher: NodeId::from_bytes([9; 32]), sequence: 1 };
    let stamp = Stamp { id, floor: 1, deadline: None, is_again: false };

    let are_handled = [None, Some("north"), Some("south"), Some("south")].map(|site| {
        let outbox = site.map(|site| OutboxTag::new("chain/shop", site));
        let log = FromLog { is_first: true, outbox, ..FromLog::default() };
        let body = Envelope { log: Some(log), ..Envelope::default() }.wrap(stamp.wrap(b"tea"));
        let delivery = Delivery { messages: vec![(1, body)], ..delivery([]) };

        let mut handling = Handling::begin(at(0), delivery, &mut inbox).unwrap();
        let next = handling.next(at(0), &inbox, READY);
        handling.handled(&mut inbox);
        handling.end(&mut inbox);
        is_given(&next, 1)
    });
    assert_eq!(are_handled, [true, true, true, false]);
}
