//! Parked messages that later ones pass on their way across an air gap.

use super::*;

fn upgraded(seed: u8, is_far: bool) -> Holder {
    upgraded_with(seed, is_far, config())
}

/// A publisher and a site whose windows have room for hundreds of messages.
fn large_pair() -> [Holder; 2] {
    [1, 2].map(|seed| upgraded_with(seed, seed == 1, Config::default()))
}

fn upgraded_with(seed: u8, is_far: bool, config: Config) -> Holder {
    let mut holder = Holder::new(seed, is_far, Config { tries: 1, ..config });
    holder.side.is_upgraded = true;
    holder
}

fn failing() -> Subscriber {
    Subscriber { failing: "a".parse().ok(), ..Subscriber::default() }
}

fn carry(from: &mut Holder, theirs: &[Holding], to: &mut Holder) {
    let frames = from.pack(theirs, None).into_iter();
    let read = frames.map(|frame| Batch::read(&frame.sign(&from.key).unwrap()).unwrap());
    to.take(&Vec::from_iter(read));
    to.restart();
}

fn deliver_by_line(publisher: &mut Holder, subscriber: &mut Subscriber) {
    publisher.side.is_far = false;
    publisher.deliver(subscriber, 2);
    publisher.side.is_far = true;
}

fn numbers(subscriber: &Subscriber) -> Vec<u8> {
    subscriber.handled.iter().map(|(_, number)| *number).collect()
}

#[test]
fn a_restored_publisher_keeps_a_message_that_was_parked_while_later_ones_crossed() {
    for has_line in [false, true] {
        let [mut publisher, mut site] = [upgraded(1, true), upgraded(2, false)];
        let mut subscriber = failing();
        publisher.publish("a", 0, None);
        let backup = publisher.messages.clone();
        deliver_by_line(&mut publisher, &mut subscriber);

        // The first of these is parked on arrival, above the hole.
        publisher.publish("a", 1, None);
        publisher.publish("b", 2, None);
        carry(&mut publisher, &[], &mut site);
        site.deliver(&mut subscriber, 2);

        publisher.messages = backup;
        publisher.next = 1 << 60;
        publisher.restart();
        publisher.publish("b", 3, None);
        subscriber.failing = None;
        carry(&mut publisher, &[], &mut site);
        site.deliver(&mut subscriber, 2);

        if has_line {
            deliver_by_line(&mut publisher, &mut subscriber);
            assert_eq!(numbers(&subscriber), [2, 3, 0]);
        } else {
            publisher.confirm(&site.holdings());
            assert_eq!((publisher.status().waiting, publisher.status().parked), (0, 1));
        }
    }
}

#[test]
fn the_line_brings_a_message_again_that_was_parked_on_arrival() {
    let [mut publisher, mut site] = [upgraded(1, true), upgraded(2, false)];
    let mut subscriber = failing();
    for (subject, number) in [("a", 0), ("b", 1)] {
        publisher.publish(subject, number, None);
        carry(&mut publisher, &[], &mut site);
        site.deliver(&mut subscriber, 2);
    }

    subscriber.failing = None;
    deliver_by_line(&mut publisher, &mut subscriber);
    assert_eq!(numbers(&subscriber), [1, 0]);
}

#[test]
fn a_restored_node_does_not_confirm_what_it_had_parked_whatever_another_position_says() {
    let [mut publisher, mut site, mut other] = [1, 2, 3].map(|seed| upgraded(seed, seed == 1));
    let mut subscriber = failing();
    for (subject, number, node) in [("b", 0, &mut other), ("a", 1, &mut site)] {
        publisher.publish(subject, number, None);
        carry(&mut publisher, &[], node);
        node.deliver(&mut subscriber, 2);
    }
    let inventory = [site.holdings(), other.holdings()].concat();
    publisher.confirm(&inventory);

    site = upgraded(2, false);
    publisher.publish("b", 2, None);
    carry(&mut publisher, &inventory, &mut site);
    site.deliver(&mut subscriber, 2);
    publisher.confirm(&site.holdings());
    assert_eq!(numbers(&subscriber), [0, 2]);
    assert_eq!((publisher.status().waiting, publisher.status().parked), (0, 1));
}

#[test]
fn a_hole_ends_with_its_message_and_is_never_named_to_an_older_node() {
    let [mut publisher, mut site] = [upgraded(1, true), upgraded(2, false)];
    publisher.publish("a", 0, None);
    deliver_by_line(&mut publisher, &mut failing());
    publisher.publish("b", 1, None);
    for is_upgraded in [false, true] {
        publisher.side.is_upgraded = is_upgraded;
        assert_eq!(publisher.pack(&[], None)[0].withheld.is_some(), is_upgraded);
    }
    carry(&mut publisher, &[], &mut site);

    let parked = publisher.outbox.take_parked(&office());
    publisher.outbox.dropped(&office(), &parked, true);
    for (number, has_hole) in [(2, true), (3, false)] {
        publisher.publish("b", number, None);
        assert_eq!(publisher.pack(&site.holdings(), None)[0].withheld.is_some(), has_hole);
        carry(&mut publisher, &site.holdings(), &mut site);
    }
}

#[test]
fn a_parked_message_among_too_many_holes_is_not_confirmed() {
    let [mut publisher, mut site] = large_pair();
    let mut subscriber = failing();
    for _ in 0..300 {
        publisher.publish("a", 0, None);
        publisher.publish("b", 1, None);
    }
    carry(&mut publisher, &[], &mut site);
    site.deliver(&mut subscriber, 400);
    publisher.confirm(&site.holdings());
    assert_eq!((publisher.status().waiting, publisher.status().parked), (0, 300));

    // The node is restored. The frame names no predecessor, as if another node's position lacked them.
    site = upgraded(2, false);
    publisher.publish("b", 2, None);
    let frames = publisher.pack(&[], None).into_iter().map(|frame| Batch { after: None, ..frame });
    site.take(&Vec::from_iter(frames));
    site.deliver(&mut subscriber, 2);
    publisher.confirm(&site.holdings());
    assert_eq!((publisher.status().waiting, publisher.status().parked), (0, 300));
}

#[test]
fn a_restored_publisher_delivers_each_recalled_message_by_line_however_many_there_were() {
    let [mut publisher, mut site] = large_pair();
    let mut subscriber = failing();
    for _ in 0..300 {
        publisher.publish("a", 0, None);
        publisher.publish("b", 1, None);
    }
    let backup = publisher.messages.clone();
    carry(&mut publisher, &[], &mut site);
    site.deliver(&mut subscriber, 400);
    publisher.confirm(&site.holdings());

    // A retry recalls the parked copies. Their successors never leave.
    let moved = publisher.outbox.unpark(OutboxTime(0), &office(), &publisher.side);
    publisher.outbox.unparked(&office(), &moved, true);
    for sequence in publisher.outbox.drop_waiting(&office()) {
        publisher.outbox.settled(&office(), sequence, Settled::Handled);
    }
    publisher.publish("b", 2, None);
    site.take(&publisher.pack(&site.holdings(), None));
    site.deliver(&mut subscriber, 2);
    assert_eq!((site.status().parked, numbers(&subscriber).last()), (0, Some(&2)));

    publisher.messages = backup;
    publisher.next = 1 << 60;
    publisher.restart();
    publisher.side.is_far = false;
    subscriber.failing = None;
    subscriber.handled.clear();
    publisher.deliver(&mut subscriber, 400);
    assert_eq!(numbers(&subscriber), [0; 300]);
}

#[test]
fn a_message_that_an_answer_parks_while_the_line_delivers_it_leaves_the_outbox() {
    for (is_parked_on_disk, is_reordered) in [(false, false), (false, true), (true, false)] {
        let [mut publisher, mut site] = [upgraded(1, true), upgraded(2, false)];
        publisher.publish("a", 0, None);
        carry(&mut publisher, &[], &mut site);
        site.deliver(&mut failing(), 2);

        publisher.side.is_far = false;
        let mut actions = Vec::new();
        publisher.outbox.step(at(0), OutboxTime(0), &publisher.side, &mut actions);
        let sending = publisher.act(std::mem::take(&mut actions)).remove(0);
        publisher.outbox.confirm(publisher.id(), &site.holdings(), &publisher.side, &mut actions);
        if is_parked_on_disk {
            publisher.act(std::mem::take(&mut actions));
            assert_eq!(publisher.status().parked, 1);
        }

        let handled = SendOutcome::Answered(DeliveryReply { handled: 1, stopped: None });
        let mut random = SmallRng::seed_from_u64(1);
        publisher.outbox.outcome(at(0), &sending, handled, &mut random, &mut actions);
        if is_reordered {
            actions.reverse();
        }
        publisher.act(actions);
        assert!(publisher.outbox.is_empty() && publisher.messages.is_empty());
        assert_eq!(publisher.status().parked, 0);
    }
}

#[test]
fn an_office_passes_a_recall_on_with_the_new_copy_and_deletes_its_own_first() {
    let [mut publisher, mut relay, mut site] = [1, 2, 3].map(|seed| upgraded(seed, seed < 3));
    let mut subscriber = failing();
    publisher.publish("a", 0, None);
    carry(&mut publisher, &[], &mut relay);
    carry(&mut relay, &[], &mut site);
    site.deliver(&mut subscriber, 2);
    relay.confirm(&site.holdings());
    publisher.confirm(&relay.holdings());

    let moved = publisher.outbox.unpark(OutboxTime(0), &office(), &publisher.side);
    publisher.store(moved[0].1, None, "a".parse().unwrap(), 0);
    publisher.outbox.unparked(&office(), &moved, true);
    relay.take(&publisher.pack(&relay.holdings(), None));
    site.take(&relay.pack(&site.holdings(), None));
    assert_eq!(relay.messages.len(), 1);

    subscriber.failing = None;
    site.deliver(&mut subscriber, 2);
    assert_eq!(numbers(&subscriber), [0]);
    assert!(site.outbox.is_empty());
}

#[test]
fn a_restart_completes_a_recall_and_keeps_the_copies_between_its_runs() {
    let [mut publisher, mut site] = large_pair();
    (0..600).for_each(|_| publisher.publish("a", 0, None));
    carry(&mut publisher, &[], &mut site);
    site.deliver(&mut failing(), 700);
    publisher.confirm(&site.holdings());

    // The first recall fills the list of runs, and the second joins two of them.
    for (sequences, left) in [(Vec::from_iter((1..600).step_by(2)), 300), (vec![2], 299)] {
        let Holder { outbox, side, .. } = &mut publisher;
        for sequence in sequences {
            let moved = outbox.retry_one(OutboxTime(0), &office(), sequence, side).unwrap();
            outbox.unparked(&office(), &moved, true);
        }
        for sequence in outbox.drop_waiting(&office()) {
            outbox.settled(&office(), sequence, Settled::Handled);
        }
        carry(&mut publisher, &site.holdings(), &mut site);
        site.deliver(&mut failing(), 1);
        assert_eq!(site.messages.len(), left);
    }
}
