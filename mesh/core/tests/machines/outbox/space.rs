//! The shares of apps and sites in the outbox, and dropping messages that wait.

use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use wattle_contracts::id::CellName;
use wattle_contracts::message::{DeliveryStop, MessageId};
use wattle_contracts::record::{QueueLimits, Retention};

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
    let roads =
        Roads { connected: RECEIVERS.into(), serving: RECEIVERS.into(), ..Roads::default() };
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

const NORTH: &str = "chain/prices:cell=north";
const SOUTH: &str = "chain/prices:cell=south";
const EAST: &str = "chain/prices:cell=east";
const LEDGER: &str = "chain/ledger";

/// An outbox whose messages go through one provider, and to which no receiver is connected.
struct Office {
    outbox: Outbox,
    through: PublishedThrough,
}

impl Office {
    fn new(config: Config, limits: QueueLimits) -> Self {
        let provider = "chain/news".parse().unwrap();
        let through = PublishedThrough { provider, limits, relayed: None };
        Self { outbox: Outbox::new(config, 1, [], []), through }
    }

    fn with_room_for(messages: u32) -> Self {
        Self::new(config(), QueueLimits { max_messages: Some(messages), ..QueueLimits::default() })
    }

    fn publish_sized(&mut self, size: usize, groups: &[&str]) -> Result<u64, Full> {
        let groups = groups.iter().map(|group| group.parse().unwrap()).collect();
        let subject = "a".parse().unwrap();
        let sequence =
            self.outbox.publish(OutboxTime(0), &subject, size, &groups, Some(&self.through))?;
        self.outbox.written(sequence, true);
        Ok(sequence)
    }

    fn publish(&mut self, groups: &[&str]) -> Result<u64, Full> {
        self.publish_sized(500, groups)
    }

    /// Publishes until a message is refused, and returns the number of the others.
    fn fill(&mut self, groups: &[&str]) -> usize {
        std::iter::from_fn(|| self.publish(groups).ok()).take(1000).count()
    }

    /// Settles all messages of `group`, as a present site does.
    fn handle(&mut self, group: &str) {
        let group = group.parse().unwrap();
        for sequence in self.outbox.drop_waiting(&group) {
            self.outbox.settled(&group, sequence, Settled::Handled);
        }
    }

    /// Stores the messages that have expired, and returns them.
    fn expired(&mut self) -> Vec<(String, u64)> {
        let mut actions = Vec::new();
        self.outbox.step_changed(at(0), OutboxTime(0), &Roads::default(), &mut actions);
        let settle = |action| {
            let Action::Settle { group, sequence, how: Settled::Expired } = action else {
                panic!("{action:?}")
            };
            self.outbox.settled(&group, sequence, Settled::Expired);
            (group.to_string(), sequence)
        };
        actions.into_iter().map(settle).collect()
    }

    fn status(&self, group: &str) -> GroupStatus {
        let mut all = self.outbox.status(OutboxTime(0)).into_iter();
        all.find(|status| status.group.to_string() == group).unwrap()
    }
}

#[test]
fn absent_sites_give_way_to_a_present_one_under_every_limit() {
    let none = QueueLimits::default();
    for (config, limits) in [
        (config(), QueueLimits { max_messages: Some(1), ..none }),
        (config(), QueueLimits { max_messages: Some(20), ..none }),
        (config(), QueueLimits { max_bytes: Some(20_000), ..none }),
        (Config { max_messages: 20, ..config() }, none),
        (Config { max_bytes: 20_000, ..config() }, none),
    ] {
        let mut office = Office::new(config, limits);
        let room = office.fill(&[SOUTH, EAST]);
        assert!((1..40).contains(&room) && office.expired().is_empty(), "{room}");

        let mut expired = Vec::new();
        for _ in 0..100 {
            office.publish(&[NORTH, SOUTH, EAST]).unwrap();
            office.handle(NORTH);
            expired.extend(office.expired().into_iter().filter(|(group, _)| group == SOUTH));
            assert!(office.status(SOUTH).waiting <= room);
        }
        let oldest = (1..=expired.len() as u64).map(|sequence| (SOUTH.to_owned(), sequence));
        assert_eq!(expired, oldest.collect::<Vec<_>>());
        for absent in [SOUTH, EAST].map(|group| office.status(group)) {
            assert_eq!(absent.waiting + usize::try_from(absent.expired).unwrap(), room + 100);
            assert!(absent.waiting + 2 >= room, "{absent:?}");
            assert!(absent.problem.unwrap().contains("its oldest messages expire to make room"));
        }
        assert_eq!(office.status(NORTH).expired, 0);

        // The explanation ends with the backlog.
        office.handle(SOUTH);
        office.handle(EAST);
        assert!(office.outbox.is_empty());
        office.publish(&[SOUTH]).unwrap();
        assert!(!office.status(SOUTH).problem.unwrap_or_default().contains("make room"));
    }
}

#[test]
fn a_message_only_for_full_sites_is_refused_and_nothing_expires() {
    let mut office = Office::with_room_for(10);
    assert_eq!(office.fill(&[SOUTH, EAST]), 10);
    for groups in [&[SOUTH][..], &[SOUTH, EAST], &["chain/stock:cell=south"]] {
        let full = office.publish(groups).unwrap_err().to_string();
        assert!(full.contains("the queue of `chain/news` on this node is full: 10"), "{full}");
    }
    assert_eq!(office.expired(), []);
}

#[test]
fn a_site_loses_nothing_that_is_kept_until_handled_and_the_others_keep_their_shares() {
    let kept = QueueLimits { keep: Some(Retention::UntilHandled), ..QueueLimits::default() };
    for (config, limits) in [
        (config(), QueueLimits { max_messages: Some(12), ..kept }),
        (Config { max_messages: 16, ..config() }, kept),
    ] {
        let mut office = Office::new(config, limits);
        assert_eq!(office.fill(&[SOUTH]), 12);
        office.publish(&[NORTH, SOUTH]).unwrap_err();
        for _ in 0..100 {
            office.publish(&[NORTH]).unwrap();
            office.handle(NORTH);
        }

        assert_eq!(office.fill(&[NORTH]), 6);
        assert_eq!(office.fill(&[LEDGER]), 4);
        assert_eq!(office.expired(), []);
        assert_eq!(office.status(SOUTH).waiting, 12);
    }
}

#[test]
fn a_site_keeps_its_fair_share_and_the_longest_queue_gives_way_first() {
    let mut office = Office::with_room_for(90);
    for _ in 0..10 {
        office.publish(&[EAST]).unwrap();
    }
    assert_eq!(office.fill(&[SOUTH]), 80);
    assert_eq!(office.fill(&[NORTH]), 27);
    assert_eq!(office.expired(), (11..38).map(|at| (SOUTH.to_owned(), at)).collect::<Vec<_>>());
    let waiting = [EAST, SOUTH, NORTH].map(|group| office.status(group).waiting);
    assert_eq!(waiting, [10, 53, 27]);
}

#[test]
fn a_message_stays_while_a_shared_subscriber_or_a_site_within_its_share_waits_for_it() {
    let mut office = Office::with_room_for(12);
    office.publish(&[SOUTH, LEDGER]).unwrap();
    office.publish(&[SOUTH, EAST]).unwrap();
    office.fill(&[SOUTH]);
    office.publish(&[NORTH]).unwrap();
    assert_eq!(office.expired(), [(SOUTH.to_owned(), 3)]);

    let mut office = Office::with_room_for(12);
    office.fill(&[SOUTH, LEDGER]);
    office.publish(&[NORTH]).unwrap_err();
    assert_eq!(office.expired(), []);
}

#[test]
fn an_absent_site_of_one_app_does_not_block_another_app() {
    let mut office = Office::new(Config { max_messages: 20, ..config() }, QueueLimits::default());
    assert_eq!(office.fill(&[SOUTH]), 15);
    office.publish(&[SOUTH, "audit/log"]).unwrap();
    assert_eq!(office.expired(), [(SOUTH.to_owned(), 1)]);
}

#[test]
fn the_messages_of_a_database_neither_give_way_nor_push_others_out() {
    let row = |sequence| Some(MessageId { publisher: PUBLISHER, sequence });
    let mut office = Office::with_room_for(3);
    for relayed in [row(1), row(2), None] {
        office.through.relayed = relayed;
        office.publish(&[SOUTH]).unwrap();
    }
    office.through.relayed = row(3);
    office.publish(&[NORTH]).unwrap_err();

    office.through.relayed = None;
    office.publish(&[NORTH]).unwrap();
    assert_eq!(office.expired(), [(SOUTH.to_owned(), 3)]);
    office.handle(NORTH);
    office.through.relayed = row(3);
    office.publish(&[SOUTH]).unwrap();
    office.through.relayed = None;
    office.publish(&[NORTH]).unwrap_err();
    assert_eq!(office.expired(), []);
}

#[test]
fn no_more_expires_than_the_new_message_needs() {
    let mut office =
        Office::new(config(), QueueLimits { max_bytes: Some(50_000), ..Default::default() });
    while office.publish_sized(9_807, &[SOUTH]).is_ok() {}
    office.publish_sized(60_000, &[NORTH]).unwrap_err();
    assert_eq!(office.expired(), []);

    // One large message makes room for several, even before the disk has caught up.
    for _ in 0..5 {
        office.publish(&[NORTH]).unwrap();
    }
    assert_eq!(office.expired(), [(SOUTH.to_owned(), 1)]);

    // A lowered limit keeps the backlog from growing, and does not cut it.
    office.handle(NORTH);
    office.through.limits.max_messages = Some(1);
    office.publish(&[NORTH, SOUTH]).unwrap();
    assert_eq!(office.expired(), [(SOUTH.to_owned(), 2)]);
}

#[test]
fn parked_messages_and_those_in_flight_give_way_too() {
    let roads =
        Roads { connected: RECEIVERS.into(), serving: RECEIVERS.into(), ..Roads::default() };
    let mut office = Office::with_room_for(4);
    let parked = StoredMessage {
        sequence: 1,
        subject: "a".parse().unwrap(),
        size: 500,
        taken: OutboxTime(0),
        through: Some(office.through.clone()),
        origin: None,
        groups: vec![(SOUTH.parse().unwrap(), Some("no".into()))],
    };
    office.outbox = Outbox::new(config(), 2, [parked], []);
    assert_eq!(office.fill(&[SOUTH]), 3);
    let mut actions = Vec::new();
    office.outbox.step(at(0), OutboxTime(0), &roads, &mut actions);
    assert!(actions.iter().any(|action| matches!(action, Action::Deliver(_))), "{actions:?}");

    for _ in 0..2 {
        office.publish(&[NORTH, SOUTH]).unwrap();
        office.handle(NORTH);
    }
    assert_eq!(office.expired(), [(SOUTH.to_owned(), 1), (SOUTH.to_owned(), 2)]);
    let GroupStatus { waiting, parked, expired, .. } = office.status(SOUTH);
    assert_eq!((waiting, parked, expired), (4, 0, 2));
}

#[test]
fn publishing_is_refused_while_the_disk_deletes_none_of_the_messages_that_gave_way() {
    let mut office = Office::with_room_for(4);
    office.fill(&[SOUTH]);
    let accepted = std::iter::from_fn(|| {
        office.publish(&[NORTH, SOUTH]).ok()?;
        office.handle(NORTH);
        Some(())
    });
    assert_eq!(accepted.take(20_000).count(), 16_384);
    assert_eq!(office.expired().len(), 16_384);
    office.publish(&[NORTH, SOUTH]).unwrap();
}

/// All sites are behind an air gap.
struct Offline;

impl Reach for Offline {
    fn connected(&self, _: NodeId) -> bool {
        false
    }

    fn serving(&self, _: &Group) -> Vec<NodeId> {
        Vec::new()
    }

    fn vacated(&self, _: &GroupSite) -> Option<OutboxTime> {
        None
    }

    fn gap(&self, group: &Group) -> Option<Gap> {
        let site: CellName = group.site.as_ref()?.value().parse().unwrap();
        Some(Gap { peer: site.clone(), site, expect: None })
    }
}

#[test]
fn the_loss_of_an_offline_site_is_stored_for_its_next_bundle() {
    let mut office = Office::with_room_for(4);
    office.fill(&[SOUTH]);
    office.outbox.step(at(0), OutboxTime(0), &Offline, &mut Vec::new());
    office.publish(&[SOUTH, LEDGER]).unwrap();

    let mut actions = Vec::new();
    office.outbox.step_changed(at(0), OutboxTime(0), &Offline, &mut actions);
    let is_stored = matches!(
        actions[..],
        [Action::Save(_), Action::Settle { sequence: 1, how: Settled::Expired, .. }]
    );
    assert!(is_stored, "{actions:?}");
    assert!(office.status(SOUTH).problem.unwrap().contains("make room"));
}
