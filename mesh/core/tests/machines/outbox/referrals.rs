//! A queue follows its receiver's referral to the node of the inbox.

use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use wattle_contracts::message::DeliveryStop;
use wattle_contracts::wire::reasons::Reason;

use super::*;

const NEAREST: NodeId = RECEIVERS[0];
const LEADER: NodeId = RECEIVERS[1];

/// A sender with a long backlog.
struct Sender {
    outbox: Outbox,
    roads: Roads,
    now: u64,
}

impl Sender {
    fn new(subjects: &[&str]) -> Self {
        let mut outbox = Outbox::new(Config { window: 1000, ..config() }, 1, [], []);
        for subject in subjects.iter().cycle().take(100) {
            let subject = subject.parse().unwrap();
            let sequence =
                outbox.publish(OutboxTime(0), &subject, 1, &[group()].into(), None).unwrap();
            outbox.written(sequence, true);
        }
        let roads =
            Roads { connected: RECEIVERS.into(), serving: RECEIVERS.into(), ..Roads::default() };
        Self { outbox, roads, now: 0 }
    }

    /// The deliveries that begin after `millis`.
    fn begin(&mut self, millis: u64) -> Vec<Sending> {
        self.now += millis;
        let mut actions = Vec::new();
        self.outbox.step(at(self.now), OutboxTime(0), &self.roads, &mut actions);
        let delivery = |action| match action {
            Action::Deliver(sending) => Some(sending),
            _ => None,
        };
        actions.into_iter().filter_map(delivery).collect()
    }

    fn end(&mut self, sending: &Sending, outcome: SendOutcome, referral: Option<NodeId>) {
        referral.into_iter().for_each(|node| self.outbox.refer(sending, node));
        let mut random = SmallRng::seed_from_u64(1);
        let mut actions = Vec::new();
        self.outbox.outcome(at(self.now), sending, outcome, &mut random, &mut actions);
        for action in actions {
            if let Action::Settle { group, sequence, how } = action {
                self.outbox.settled(&group, sequence, how);
            }
        }
    }

    /// Makes the next delivery end with `outcome`, after any backoff. Returns its node.
    fn deliver(&mut self, outcome: SendOutcome, referral: Option<NodeId>) -> NodeId {
        let sending = self.begin(10_000).remove(0);
        self.end(&sending, outcome, referral);
        sending.node
    }
}

fn handled() -> SendOutcome {
    SendOutcome::Answered(DeliveryReply { handled: 4, stopped: None })
}

fn locked() -> SendOutcome {
    let why = format!("chain/office{}", Reason::InboxFailed.with("database is locked"));
    let stopped = Some(DeliveryStop::Busy(Reason::Outage.with(why)));
    SendOutcome::Answered(DeliveryReply { handled: 0, stopped })
}

#[test]
fn a_queue_stays_with_a_node_that_serves_the_busy_inbox() {
    let mut sender = Sender::new(&["sales"]);
    sender.deliver(handled(), Some(LEADER));
    for _ in 0..10 {
        assert_eq!(sender.deliver(locked(), Some(LEADER)), LEADER);
    }
}

#[test]
fn a_queue_follows_a_referral_at_once_after_an_outage_of_the_inbox() {
    let mut sender = Sender::new(&["sales"]);
    sender.deliver(handled(), Some(LEADER));
    for _ in 0..3 {
        assert_eq!(sender.deliver(locked(), None), LEADER);
    }
    assert_eq!(sender.deliver(handled(), Some(LEADER)), NEAREST);
    assert_eq!(sender.deliver(handled(), None), LEADER);
}

#[test]
fn a_queue_follows_a_referral_once_no_message_is_in_doubt() {
    let mut sender = Sender::new(&["sales"]);
    assert_eq!(sender.deliver(SendOutcome::Lost("a timeout".into()), Some(LEADER)), NEAREST);
    assert_eq!(sender.deliver(handled(), None), NEAREST);
    assert_eq!(sender.deliver(handled(), None), LEADER);
    assert_eq!(sender.deliver(handled(), None), LEADER);
}

#[test]
fn only_a_group_with_an_inbox_leaves_a_lost_node_without_waiting() {
    for has_inbox in [false, true] {
        let mut sender = Sender::new(&["sales"]);
        assert_eq!(sender.deliver(SendOutcome::Lost("a timeout".into()), None), NEAREST);
        sender.roads =
            Roads { connected: [LEADER].into(), serving: vec![LEADER], vacated: None, has_inbox };

        let nodes: Vec<_> = sender.begin(10_000).iter().map(|sending| sending.node).collect();
        assert_eq!(nodes, if has_inbox { vec![LEADER] } else { vec![] });
    }
}

#[test]
fn an_earlier_absence_of_a_node_does_not_shorten_the_wait_for_it() {
    let mut sender = Sender::new(&["sales", "returns"]);
    let present = sender.roads.clone();
    let absent = Roads { connected: [LEADER].into(), serving: vec![LEADER], ..Roads::default() };
    let [first, second] = sender.begin(0).try_into().unwrap();
    sender.end(&first, handled(), None);
    sender.roads = absent.clone();
    assert_eq!(sender.begin(0), []);

    sender.roads = present;
    sender.end(&second, handled(), None);
    for sending in sender.begin(60_000) {
        sender.end(&sending, SendOutcome::Lost("a timeout".into()), None);
    }
    sender.roads = absent;
    assert_eq!(sender.begin(10_000), []);
    assert_eq!(sender.begin(30_000)[0].node, LEADER);
}

#[test]
fn a_referral_to_a_node_that_does_not_run_the_handler_is_ignored() {
    let mut sender = Sender::new(&["sales"]);
    sender.roads.serving = vec![NEAREST];
    sender.deliver(handled(), Some(LEADER));
    assert_eq!(sender.deliver(handled(), None), NEAREST);
}

#[test]
fn a_queue_does_not_return_at_once_to_a_node_whose_handler_lacks_a_dependency() {
    let mut sender = Sender::new(&["sales"]);
    sender.deliver(handled(), Some(LEADER));
    let stopped = Some(DeliveryStop::Busy(Reason::Outage.with("the printer is unreachable")));
    let outage = SendOutcome::Answered(DeliveryReply { handled: 0, stopped });
    for _ in 0..3 {
        assert_eq!(sender.deliver(outage.clone(), None), LEADER);
    }

    for _ in 0..3 {
        assert_eq!(sender.deliver(handled(), Some(LEADER)), NEAREST);
    }
    sender.now += 600_000;
    assert_eq!(sender.deliver(handled(), None), LEADER);
}

#[test]
fn an_outage_at_the_first_node_does_not_count_against_the_node_of_the_inbox() {
    let mut sender = Sender::new(&["sales"]);
    let stopped = Some(DeliveryStop::Busy(Reason::Outage.with("the database is locked")));
    let outage = SendOutcome::Answered(DeliveryReply { handled: 0, stopped });
    assert_eq!(sender.deliver(outage.clone(), None), NEAREST);
    assert_eq!(sender.deliver(outage.clone(), Some(LEADER)), NEAREST);
    for _ in 0..3 {
        assert_eq!(sender.deliver(outage.clone(), None), LEADER);
    }
}

#[test]
fn other_subjects_wait_for_a_delivery_in_flight_unless_it_is_slow() {
    for is_slow in [false, true] {
        let mut sender = Sender::new(&["sales", "returns"]);
        let [first, second] = sender.begin(0).try_into().unwrap();
        sender.end(&first, handled(), Some(LEADER));
        assert_eq!(sender.begin(0), []);

        if !is_slow {
            sender.end(&second, handled(), None);
        }
        let nodes: Vec<_> = sender.begin(10_000).iter().map(|sending| sending.node).collect();
        assert_eq!(nodes, if is_slow { vec![NEAREST] } else { vec![LEADER; 2] });
    }
}
