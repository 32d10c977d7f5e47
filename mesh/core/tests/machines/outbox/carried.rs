//! Messages that cross an air gap in bundles.

mod withheld;

use std::collections::BTreeMap;

use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use wattle_contracts::bundle::{CargoKind, Holding};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{CellName, Digest, Labels};
use wattle_contracts::key::SigningKey;
use wattle_contracts::message::{Delivery, MessageId, Stamp};
use wattle_contracts::record::{OfflineSite, QueueLimits, Retention};

use super::sites::chain;
use super::*;

const DAY: u64 = 24 * 3600 * 1000;
/// A frame has room for three such bodies.
const SIZE: usize = 100 << 10;

fn office() -> Group {
    "chain/office".parse().unwrap()
}

fn ship() -> CellName {
    "ship".parse().unwrap()
}

fn subscriptions() -> Subscriptions {
    let offline = [(ship(), OfflineSite::new("hq".parse().unwrap()))].into();
    Subscriptions::with_offline_sites(&[&chain("a")], offline)
}

/// The subscriber's node is reachable, or behind the gap.
struct Side {
    is_far: bool,
    /// Whether no node runs 0.3.
    is_upgraded: bool,
}

impl Reach for Side {
    fn connected(&self, _: NodeId) -> bool {
        !self.is_far
    }

    fn serving(&self, _: &Group) -> Vec<NodeId> {
        RECEIVERS.into_iter().take(usize::from(!self.is_far)).collect()
    }

    fn vacated(&self, _: &GroupSite) -> Option<OutboxTime> {
        None
    }

    fn reads_envelopes(&self, _: NodeId) -> bool {
        self.is_upgraded
    }

    fn all_read_envelopes(&self) -> bool {
        self.is_upgraded
    }

    fn gap(&self, _: &Group) -> Option<Gap> {
        self.is_far.then(|| Gap { site: ship(), peer: ship(), expect: None })
    }
}

/// The node that handles the messages. A body is the message's number.
#[derive(Default)]
struct Subscriber {
    inbox: Inbox,
    handled: Vec<(Subject, u8)>,
    failing: Option<Subject>,
}

impl Subscriber {
    fn receive(&mut self, delivery: Delivery) -> DeliveryReply {
        let mut handling = Handling::begin(at(0), delivery, &mut self.inbox).unwrap();
        let conditions = Conditions { is_awaited: true, is_available: true };
        loop {
            match handling.next(at(0), &self.inbox, conditions) {
                Next::Handle(..) if self.failing.as_ref() == Some(handling.subject()) => {
                    handling.not_handled(&CallError::new(ErrorKind::Internal, "no"));
                }
                Next::Handle(id, body) => {
                    let (_, body) = handling.open(id, body);
                    self.handled.push((handling.subject().clone(), body[0]));
                    handling.handled(&mut self.inbox);
                    handling.written(Ok::<(), &str>(()));
                }
                Next::Repeated => {}
                Next::End => break,
            }
        }
        handling.end(&mut self.inbox);
        handling.reply()
    }
}

/// An outbox and its disk.
struct Holder {
    key: SigningKey,
    outbox: Outbox,
    config: Config,
    side: Side,
    now: u64,
    next: u64,
    messages: BTreeMap<u64, (StoredMessage, u8)>,
    rows: BTreeMap<String, Vec<u8>>,
    /// The whole body of the last message that it has taken.
    last_body: Vec<u8>,
}

impl Holder {
    fn new(seed: u8, is_far: bool, config: Config) -> Self {
        Self {
            key: SigningKey::from_seed([seed; 32]).unwrap(),
            outbox: Outbox::new(config.clone(), 1, [], []),
            config,
            side: Side { is_far, is_upgraded: false },
            now: 0,
            next: 1,
            messages: BTreeMap::new(),
            rows: BTreeMap::new(),
            last_body: Vec::new(),
        }
    }

    fn id(&self) -> NodeId {
        NodeId::from_bytes(self.key.public())
    }

    fn restart(&mut self) {
        let stored = self.messages.values().map(|(message, _)| message.clone());
        self.outbox = Outbox::new(self.config.clone(), self.next, stored, []);
        self.outbox.load_streams(self.rows.values());
    }

    fn store(&mut self, sequence: u64, origin: Option<Origin>, subject: Subject, number: u8) {
        let (taken, groups) = (OutboxTime(self.now), vec![(office(), None)]);
        let message =
            StoredMessage { sequence, subject, size: SIZE, taken, through: None, origin, groups };
        self.messages.insert(sequence, (message, number));
        self.next = sequence + 1;
    }

    fn publish(&mut self, subject: &str, number: u8, through: Option<&PublishedThrough>) {
        let (subject, time) = (subject.parse().unwrap(), OutboxTime(self.now));
        let sequence =
            self.outbox.publish(time, &subject, SIZE, &[office()].into(), through).unwrap();
        self.store(sequence, None, subject, number);
        self.outbox.written(sequence, true);
    }

    fn act(&mut self, actions: Vec<Action>) -> Vec<Sending> {
        let mut sendings = Vec::new();
        for action in actions {
            match action {
                Action::Deliver(sending) => sendings.push(sending),
                Action::Assign { .. } => {}
                Action::Save(StreamRow { key, value: Some(value) }) => {
                    _ = self.rows.insert(key, value)
                }
                Action::Save(StreamRow { key, value: None }) => _ = self.rows.remove(&key),
                Action::Settle { group, sequence, how } => {
                    match &how {
                        Settled::Parked(why) => {
                            if let Some((message, _)) = self.messages.get_mut(&sequence) {
                                message.groups[0].1 = Some(why.clone());
                            }
                        }
                        _ => _ = self.messages.remove(&sequence),
                    }
                    self.outbox.settled(&group, sequence, how);
                }
            }
        }
        sendings
    }

    /// Makes the deliveries that are due, `rounds` times.
    fn deliver(&mut self, to: &mut Subscriber, rounds: usize) {
        for _ in 0..rounds {
            self.now += 61_000;
            let (now, mut actions) = (at(self.now), Vec::new());
            self.outbox.step(now, OutboxTime(self.now), &self.side, &mut actions);
            for sending in self.act(actions) {
                let bodies = sending.sequences.iter().map(|one| (*one, vec![self.messages[one].1]));
                let reply = to.receive(sending.delivery(self.id(), self.id(), bodies.collect()));
                let (outcome, mut actions) = (SendOutcome::Answered(reply), Vec::new());
                self.outbox.outcome(
                    now,
                    &sending,
                    outcome,
                    &mut SmallRng::seed_from_u64(1),
                    &mut actions,
                );
                self.act(actions);
            }
        }
    }

    fn pack(&mut self, theirs: &[Holding], one_way: Option<Duration>) -> Vec<Batch> {
        let (mut actions, mut frames) = (Vec::new(), Vec::new());
        let request = PackRequest { me: self.id(), key: &self.key, site: &ship(), theirs, one_way };
        let mut packing =
            self.outbox.begin_packing(OutboxTime(self.now), request, &self.side, &mut actions);
        while let Some(draft) = self.outbox.next_frame(&mut packing, &mut actions) {
            let bodies =
                draft.sequences().iter().map(|one| Some(vec![self.messages[one].1])).collect();
            frames.push(self.outbox.finish_frame(&mut packing, draft, bodies, &mut actions));
        }
        self.act(actions);
        frames
    }

    fn take(&mut self, frames: &[Batch]) -> Vec<IntakeProblem> {
        let (subscriptions, sites) = (subscriptions(), SiteDirectory::default());
        let router = MessageRouter { me: self.id(), subscriptions: &subscriptions, sites: &sites };
        let mut problems = Vec::new();
        for frame in frames {
            let intake =
                self.outbox.take(OutboxTime(self.now), &ship(), frame.clone(), router).unwrap();
            for (sequence, origin, message) in intake.messages {
                self.last_body = message.body.to_vec();
                self.store(sequence, Some(origin), message.subject, message.body[0]);
            }
            self.act(vec![Action::Save(intake.row)]);
            self.outbox.taken(&intake.stream, true);
            problems.extend(intake.problems);
        }
        problems
    }

    fn holdings(&self) -> Vec<Holding> {
        let holding = |(name, position)| Holding {
            kind: CargoKind::MESSAGES,
            node: self.id(),
            name,
            position,
        };
        self.outbox.holdings(&ship()).into_iter().map(holding).collect()
    }

    fn confirm(&mut self, theirs: &[Holding]) {
        let mut actions = Vec::new();
        self.outbox.confirm(self.id(), theirs, &self.side, &mut actions);
        self.act(actions);
    }

    fn status(&self) -> GroupStatus {
        self.outbox.status(OutboxTime(self.now)).remove(0)
    }
}

fn pair(config: Config) -> (Holder, Holder, Subscriber) {
    (Holder::new(1, true, config.clone()), Holder::new(2, false, config), Subscriber::default())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    /// The stream goes from the publisher through an office to two nodes of a site, or over the network.
    #[test]
    fn each_message_is_handled_once_and_in_order_whatever_happens_to_bundles_nodes_and_the_line(
        steps in prop::collection::vec((0..14_u8, 0..60_usize), 0..70),
    ) {
        let config = Config { tries: u32::MAX, ..config() };
        let mut nodes = [1, 2, 3, 4].map(|seed| Holder::new(seed, seed < 3, config.clone()));
        let (mut subscriber, mut published) = (Subscriber::default(), Vec::new());
        // What the publisher and the office have packed, and know of the other end.
        let (mut sticks, mut known) = ([vec![Vec::new()], vec![Vec::new()]], [Vec::new(), Vec::new()]);
        let inventory = |nodes: &[Holder], from: usize| -> Vec<Holding> {
            nodes[from + 1..2 * from + 2].iter().flat_map(Holder::holdings).collect()
        };
        for (step, choice) in steps {
            let from = choice % 2;
            match step {
                0..=2 => for _ in 0..=choice % 3 {
                    let (subject, number) = (["a", "b"][from], published.len() as u8);
                    nodes[0].publish(subject, number, None);
                    published.push((subject.parse::<Subject>().unwrap(), number));
                },
                3 | 4 => {
                    let mut frames = nodes[from].pack(&known[from], None);
                    frames.truncate(choice / 8 + 1);
                    sticks[from].push(frames);
                }
                5..=7 => {
                    let stick = &sticks[from][sticks[from].len().saturating_sub(1 + choice / 20)];
                    nodes[1 + from + from * (choice / 2 % 2)].take(stick);
                }
                8 => {
                    known[from] = inventory(&nodes, from);
                    nodes[from].confirm(&known[from]);
                }
                9 | 10 => nodes[choice % 4].deliver(&mut subscriber, 1),
                11 => nodes[choice % 4].restart(),
                12 => subscriber.failing = ["a", "b"].get(choice % 4).map(|one| one.parse().unwrap()),
                _ if choice < 10 => nodes[2 + from] = Holder::new(3 + from as u8, false, config.clone()),
                _ => nodes[from].side.is_far ^= true,
            }
        }
        subscriber.failing = None;
        nodes[..2].iter_mut().for_each(|node| node.side.is_far = true);
        for _ in 0..3 {
            for from in 0..2 {
                let frames = nodes[from].pack(&known[from], None);
                nodes[from + 1].take(&frames);
            }
            nodes[2..].iter_mut().for_each(|node| node.deliver(&mut subscriber, published.len()));
            for from in [1, 0] {
                known[from] = inventory(&nodes, from);
                nodes[from].confirm(&known[from]);
            }
        }
        subscriber.handled.sort_by(|one, other| one.0.cmp(&other.0));
        published.sort();
        prop_assert_eq!(subscriber.handled, published);
        prop_assert!(nodes.iter().all(|node| node.messages.is_empty() && node.outbox.is_empty()));
    }
}

#[test]
fn a_taken_message_is_not_packed_again_and_stays_until_it_is_handled() {
    let (mut publisher, mut site, mut subscriber) = pair(config());
    (0..5).for_each(|number| publisher.publish("a", number, None));
    site.take(&publisher.pack(&[], None));
    publisher.confirm(&site.holdings());
    let status = publisher.status();
    assert_eq!((status.waiting, status.gap), (5, Some(GapStatus { cell: ship(), arrived: 5 })));
    assert_eq!(publisher.pack(&site.holdings(), None), []);

    // A node that lacks them can't take later ones, and its position brings them all back.
    publisher.publish("a", 5, None);
    let mut other = Holder::new(3, false, config());
    let problems = other.take(&publisher.pack(&site.holdings(), None));
    assert_eq!(problems, [IntakeProblem::OutOfOrder(office())]);
    other.take(&publisher.pack(&[site.holdings(), other.holdings()].concat(), None));
    other.deliver(&mut subscriber, 2);
    publisher.confirm(&other.holdings());
    assert!(publisher.outbox.is_empty() && subscriber.handled.len() == 6);
}

#[test]
fn a_message_that_is_parked_across_the_gap_stays_with_its_publisher_until_its_retry_succeeds() {
    let (mut publisher, mut site, mut subscriber) = pair(Config { tries: 1, ..config() });
    publisher.publish("a", 0, None);
    publisher.publish("b", 1, None);
    subscriber.failing = "a".parse().ok();
    site.take(&publisher.pack(&[], None));
    site.deliver(&mut subscriber, 1);
    let [(old, new)] = site.outbox.unpark(OutboxTime(0), &office(), &site.side)[..] else {
        panic!()
    };
    site.store(new, None, "a".parse().unwrap(), 0);
    site.outbox.unparked(&office(), &[(old, new)], true);
    for _ in 0..2 {
        publisher.confirm(&site.holdings());
        assert_eq!((publisher.status().waiting, publisher.status().parked), (0, 1));
        publisher.restart();
    }
    subscriber.failing = None;
    site.deliver(&mut subscriber, 1);
    publisher.confirm(&site.holdings());
    assert!(publisher.outbox.is_empty() && subscriber.handled.len() == 2);
}

#[test]
fn only_keep_expires_a_message_behind_a_gap_and_both_sides_report_it() {
    let (mut publisher, mut site, mut subscriber) = pair(config());
    let limits = QueueLimits { keep: Some(Retention::Millis(DAY)), ..QueueLimits::default() };
    let through =
        PublishedThrough { provider: "chain/news".parse().unwrap(), limits, relayed: None };
    publisher.publish("a", 0, Some(&through));
    publisher.publish("a", 1, None);
    publisher.deliver(&mut subscriber, 1);
    assert!(publisher.status().problem.unwrap().contains("`keep` of `chain/news`"));
    publisher.now += 60 * DAY;
    publisher.deliver(&mut subscriber, 1);
    assert_eq!((publisher.status().waiting, publisher.status().expired), (1, 1));
    let frames = publisher.pack(&[], None);
    assert!(matches!(site.take(&frames)[..], [IntakeProblem::Lost { last: 1, .. }]));
    assert_eq!(site.take(&frames), []);

    // Nor does it expire the moment that the site is online.
    publisher.side.is_far = false;
    publisher.restart();
    publisher.deliver(&mut subscriber, 2);
    assert_eq!(subscriber.handled, [("a".parse().unwrap(), 1)]);
    assert!(publisher.rows.is_empty());
}

#[test]
fn one_way_bundles_repeat_a_window_and_the_receiver_reports_what_it_has_missed() {
    let (mut publisher, mut site, mut subscriber) = pair(config());
    let mut bundles = Vec::new();
    for number in 0..5 {
        publisher.publish("a", number, None);
        // The first message is older than the window before any bundle has had it.
        publisher.now += if number == 0 { 9 * DAY } else { DAY };
        bundles.push(publisher.pack(&[], Some(Duration::from_millis(2 * DAY))));
    }
    assert_eq!(publisher.status().waiting, 2);
    assert_eq!([site.take(&bundles[0]), site.take(&bundles[1])], [[], []]);
    assert!(matches!(site.take(&bundles[4])[..], [IntakeProblem::Lost { last: 3, .. }]));
    site.deliver(&mut subscriber, 2);
    assert!(subscriber.handled.iter().map(|(_, number)| *number).eq([0, 1, 3, 4]));

    // A loss is reported, once, also if no message follows it.
    publisher.publish("a", 5, None);
    for _ in 0..3 {
        publisher.now += DAY;
        bundles.push(publisher.pack(&[], Some(Duration::ZERO)));
    }
    assert!(publisher.outbox.is_empty());
    assert!(matches!(site.take(&bundles[7])[..], [IntakeProblem::Lost { last: 6, .. }]));
    assert_eq!(site.take(&bundles[7]), []);
    assert_eq!(publisher.pack(&site.holdings(), None), []);
}

#[test]
fn a_row_that_its_publisher_has_given_up_is_not_overtaken_by_a_later_floor() {
    let (mut publisher, mut site, mut subscriber) = pair(config());
    let mut floor_on_arrival = |site: &mut Holder, number: u8| {
        publisher.publish("a", number, None);
        publisher.now += DAY;
        let mut batch = publisher.pack(&[], Some(Duration::ZERO)).remove(0);
        let id = MessageId { publisher: PUBLISHER, sequence: number.into() };
        batch.messages[0].body =
            Stamp { id, floor: id.sequence, deadline: None, is_again: false }.wrap(b"row").into();
        site.take(&[batch]);
        Stamp::split(&site.last_body).0.unwrap().floor
    };
    assert_eq!([1, 2].map(|number| floor_on_arrival(&mut site, number)), [1, 0]);
    site.deliver(&mut subscriber, 1);
    assert_eq!(floor_on_arrival(&mut site, 3), 3);
}

/// Sites run different releases for months.
#[test]
fn the_bytes_of_a_frame_and_of_a_position_stay_the_same() {
    let (mut publisher, mut site, _) = pair(config());
    publisher.publish("a", 7, None);
    let frames = publisher.pack(&[], None);
    site.take(&frames);
    assert_eq!(
        Digest::of(&frames[0].sign(&publisher.key).unwrap()).hex(),
        "b4b1f287878b403057d816cb584b084bfdb0f3a80c0e4ba01baf31091c8f36af"
    );
    let Holding { name, position, .. } = site.holdings().remove(0);
    assert_eq!((name, position), (format!("chain/office {}", publisher.id()), vec![1, 1, 1, 0, 0]));
}

#[test]
fn a_changed_frame_is_refused() {
    let (mut publisher, site, _) = pair(config());
    publisher.publish("a", 0, None);
    let batch = publisher.pack(&[], None).remove(0);
    let frame = batch.sign(&publisher.key).unwrap();
    assert_eq!(Batch::read(&frame), Ok(batch.clone()));
    for at in (0..frame.len()).step_by(5) {
        let mut changed = frame.clone();
        changed[at] ^= 1;
        assert!(Batch::read(&changed).is_err() && Batch::read(&frame[..at]).is_err(), "byte {at}");
    }
    // A node that passes a stream on can't go beyond its publisher's pass.
    let mut passed = Batch { signer: site.id(), ..batch };
    assert!(Batch::read(&passed.sign(&site.key).unwrap()).is_ok());
    passed.messages[0].sequence += 1;
    assert_eq!(Batch::read(&passed.sign(&site.key).unwrap()), Err(BatchError::Forged));
}

#[test]
fn a_group_is_behind_the_gap_if_no_member_on_this_side_may_run_its_subscriber() {
    let peer = |members: &[(&str, &str)], group: &str| {
        let (subscriptions, mut sites) = (subscriptions(), SiteDirectory::default());
        for (number, (cell, role)) in (1..).zip(members) {
            let labels: Labels = [("cell", cell), ("role", role)]
                .map(|(key, value)| (key.into(), (*value).into()))
                .into();
            sites.presume(NodeId::from_bytes([number; 32]), &labels);
        }
        let router = MessageRouter { me: PUBLISHER, subscriptions: &subscriptions, sites: &sites };
        router.gap(&group.parse().unwrap()).map(|gap| gap.peer.to_string())
    };
    let (desk, ship, north) = (("hq", "desk"), ("ship", "till"), ("north", "till"));
    assert_eq!(peer(&[desk, ship], "chain/office").as_deref(), Some("ship"));
    assert_eq!(peer(&[desk, ship, north], "chain/office"), None);
    assert_eq!(peer(&[desk, ship, north], "chain/printer:cell=ship").as_deref(), Some("ship"));
    assert_eq!(peer(&[desk, ship, north], "chain/printer:cell=north"), None);
    assert_eq!(peer(&[ship, north], "chain/office"), None);
    assert_eq!(peer(&[ship, north], "chain/printer:cell=north").as_deref(), Some("hq"));
    assert_eq!(peer(&[("ship", "desk")], "chain/office").as_deref(), Some("hq"));
    assert_eq!(peer(&[desk, ship], "chain/removed"), None);
}
