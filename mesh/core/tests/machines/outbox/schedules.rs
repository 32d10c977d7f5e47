//! Both halves under random schedules: loss, doubling, reordering and delay of everything between
//! two nodes, a disk that finishes out of order, handlers that fail now and then or always, and
//! crashes of both sides at any moment, each of which loses what is not on disk yet.
//!
//! `WATTLE_SEED=… WATTLE_SCHEDULES=1` repeats one schedule; a failure prints its seed.

mod receivers;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use self::receivers::Work;
use super::*;

/// Timeout for the response to a delivery. It is sent with the delivery, which is dropped when it
/// expires.
const PATIENCE: Duration = Duration::from_secs(20);

/// The state that survives a crash of the publisher.
#[derive(Default)]
struct Disk {
    next: u64,
    messages: BTreeMap<u64, (Subject, OutboxTime, Option<String>)>,
    group: StoredGroup,
}

/// The state that survives a crash of a receiver: the floor, and the handled messages above it.
#[derive(Default)]
struct Memory {
    floor: u64,
    handled: BTreeSet<u64>,
}

struct Receiver {
    inbox: Inbox,
    disk: Memory,
    life: u64,
    works: BTreeMap<u64, Work>,
}

enum Event {
    Publish {
        subject: Subject,
    },
    Write {
        life: u64,
        sequence: u64,
        subject: Subject,
    },
    Settle {
        life: u64,
        sequence: u64,
        how: Settled,
    },
    Arrive {
        to: usize,
        sending: Sending,
        expires: u64,
        request: u64,
        life: u64,
    },
    /// The handler is done with a message, or has failed.
    Handled {
        to: usize,
        life: u64,
        work: u64,
        sequence: u64,
    },
    /// A receiver has stored a handled message on its disk.
    Remember {
        to: usize,
        life: u64,
        work: u64,
        sequence: u64,
        floor: u64,
    },
    Answer {
        life: u64,
        request: u64,
        reply: DeliveryReply,
    },
    GiveUp {
        life: u64,
        request: u64,
    },
    Crash {
        who: usize,
    },
}

struct World {
    now: u64,
    rng: SmallRng,
    events: BinaryHeap<Reverse<(u64, u64)>>,
    bodies: BTreeMap<u64, Event>,
    made: u64,
    outbox: Outbox,
    disk: Disk,
    life: u64,
    requests: BTreeMap<u64, Sending>,
    receivers: Vec<Receiver>,
    roads: Roads,
    /// The messages that were published and not refused, by subject.
    published: BTreeMap<Subject, BTreeSet<u64>>,
    /// The messages that were confirmed to the publisher.
    promised: BTreeSet<u64>,
    /// The messages that no handler accepts.
    poison: BTreeSet<u64>,
    handled: BTreeSet<u64>,
    parked: BTreeSet<u64>,
    /// The messages that each receiver is handling in its current run, or has handled. They must
    /// not be handled again.
    given: Vec<BTreeMap<u64, bool>>,
    /// The messages that each receiver has stored as handled. They must not be handled again.
    remembered: Vec<BTreeSet<u64>>,
    doubles: u64,
    trouble: bool,
}

impl World {
    fn new(seed: u64, receivers: usize) -> Self {
        let receiver = || Receiver {
            inbox: Inbox::default(),
            disk: Memory::default(),
            life: 0,
            works: BTreeMap::new(),
        };
        let mut roads = Roads::default();
        roads.serving = RECEIVERS[..receivers].to_vec();
        roads.connected = roads.serving.iter().copied().collect();
        Self {
            now: 0,
            rng: SmallRng::seed_from_u64(seed),
            events: BinaryHeap::new(),
            bodies: BTreeMap::new(),
            made: 0,
            outbox: Outbox::new(config(), 1, [], []),
            disk: Disk::default(),
            life: 0,
            requests: BTreeMap::new(),
            receivers: (0..receivers).map(|_| receiver()).collect(),
            roads,
            published: BTreeMap::new(),
            promised: BTreeSet::new(),
            poison: BTreeSet::new(),
            handled: BTreeSet::new(),
            parked: BTreeSet::new(),
            given: vec![BTreeMap::new(); receivers],
            remembered: vec![BTreeSet::new(); receivers],
            doubles: 0,
            trouble: true,
        }
    }

    fn after(&mut self, millis: u64, event: Event) {
        self.made += 1;
        self.events.push(Reverse((self.now + millis, self.made)));
        self.bodies.insert(self.made, event);
    }

    fn some(&mut self, most: u64) -> u64 {
        self.rng.random_range(0..=most)
    }

    fn chance(&mut self, one_in: u32) -> bool {
        self.trouble && self.rng.random_ratio(1, one_in)
    }

    fn run(&mut self, until: u64) {
        loop {
            self.step();
            let next = self.events.peek().map(|Reverse((time, _))| *time);
            let wake = self.outbox.wake_at(at(self.now));
            let wake = (wake != Time::NEVER).then(|| wake.elapsed().as_millis() as u64 + 1);
            let Some(time) = next.into_iter().chain(wake).min().filter(|time| *time <= until)
            else {
                break;
            };
            self.now = self.now.max(time);
            while let Some(Reverse((time, number))) = self.events.peek().copied()
                && time <= self.now
            {
                self.events.pop();
                let event = self.bodies.remove(&number).unwrap();
                self.happen(event);
            }
        }
        self.now = until;
    }

    fn step(&mut self) {
        let mut actions = Vec::new();
        let time = OutboxTime(self.now);
        self.outbox.step(at(self.now), time, &self.roads, &mut actions);
        self.act(actions);
    }

    fn act(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Save(row) => panic!("there is no air gap: {row:?}"),
                Action::Assign { node, .. } => self.disk.group.node = Some(node),
                Action::Settle { sequence, how, .. } => {
                    if matches!(how, Settled::Parked(_)) {
                        self.parked.insert(sequence);
                    }
                    let slow = self.chance(4);
                    let (life, wait) = (self.life, self.some(if slow { 3000 } else { 30 }));
                    self.after(wait, Event::Settle { life, sequence, how });
                }
                Action::Deliver(sending) => self.deliver(sending),
            }
        }
    }

    fn deliver(&mut self, sending: Sending) {
        let to = RECEIVERS.iter().position(|node| *node == sending.node).unwrap();
        self.made += 1;
        let (request, life) = (self.made, self.life);
        self.requests.insert(request, sending.clone());
        let patience = PATIENCE.as_millis() as u64;
        self.after(patience, Event::GiveUp { life, request });
        let copies = if self.chance(10) { 2 } else { u64::from(!self.chance(10)) };
        for _ in 0..copies {
            let wait = if self.chance(8) { self.some(patience) } else { self.some(50) };
            let (sending, expires) = (sending.clone(), self.now + patience);
            self.after(wait, Event::Arrive { to, sending, expires, request, life });
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Publish { subject } => {
                let groups = [group()].into();
                let published =
                    self.outbox.publish(OutboxTime(self.now), &subject, 10, &groups, None);
                let sequence = published.unwrap();
                self.published.entry(subject.clone()).or_default().insert(sequence);
                if self.chance(12) {
                    self.poison.insert(sequence);
                }
                let slow = self.chance(4);
                let (life, wait) = (self.life, 1 + self.some(if slow { 3000 } else { 5 }));
                self.after(wait, Event::Write { life, sequence, subject });
            }
            Event::Write { life, sequence, subject } if life == self.life => {
                if self.chance(20) {
                    self.published.get_mut(&subject).unwrap().remove(&sequence);
                    self.outbox.written(sequence, false);
                    return;
                }
                self.disk.next = self.disk.next.max(sequence + 1);
                let row = (subject.clone(), OutboxTime(self.now), None);
                self.disk.messages.insert(sequence, row);
                self.promised.insert(sequence);
                self.outbox.written(sequence, true);
            }
            Event::Settle { life, sequence, how } if life == self.life => {
                match &how {
                    Settled::Parked(why) => {
                        let row = self.disk.messages.get_mut(&sequence).unwrap();
                        row.2 = Some(why.clone());
                    }
                    _ => drop(self.disk.messages.remove(&sequence)),
                }
                self.outbox.settled(&group(), sequence, how);
            }
            Event::Arrive { to, sending, expires, request, life } if self.now < expires => {
                self.arrive(to, &sending, request, life);
            }
            Event::Handled { to, life, work, sequence } if life == self.receivers[to].life => {
                self.handle(to, work, sequence);
            }
            Event::Remember { to, life, work, sequence, floor }
                if life == self.receivers[to].life =>
            {
                self.remember(to, work, sequence, floor);
            }
            Event::Answer { life, request, reply } if life == self.life => {
                if let Some(sending) = self.requests.remove(&request) {
                    self.tell(&sending, SendOutcome::Answered(reply));
                }
            }
            Event::GiveUp { life, request } if life == self.life => {
                if let Some(sending) = self.requests.remove(&request) {
                    self.tell(&sending, SendOutcome::Lost("no answer".into()));
                }
            }
            Event::Crash { who } => self.crash(who),
            _ => {}
        }
    }

    fn tell(&mut self, sending: &Sending, outcome: SendOutcome) {
        let mut actions = Vec::new();
        self.outbox.outcome(at(self.now), sending, outcome, &mut self.rng, &mut actions);
        self.act(actions);
    }

    /// The publisher is 0.
    fn crash(&mut self, who: usize) {
        let Some(to) = who.checked_sub(1) else {
            self.life += 1;
            self.requests.clear();
            // Messages that were not on disk were never confirmed, and are gone.
            for published in self.published.values_mut() {
                published.retain(|sequence| self.promised.contains(sequence));
            }
            let stored = self.disk.messages.iter().map(|(sequence, row)| StoredMessage {
                sequence: *sequence,
                subject: row.0.clone(),
                size: 10,
                taken: row.1,
                through: None,
                origin: None,
                groups: vec![(group(), row.2.clone())],
            });
            let known = (group(), self.disk.group.clone());
            let next = Outbox::next_sequence(self.disk.next, UnixMillis(self.now));
            self.outbox = Outbox::new(config(), next, stored, [known]);
            return;
        };
        let receiver = &mut self.receivers[to];
        receiver.life += 1;
        receiver.inbox = Inbox::default();
        receiver.works.clear();
        self.given[to].clear();
        let Memory { floor, handled } = &receiver.disk;
        receiver.inbox.load(group(), PUBLISHER, *floor, handled.clone());
    }

    fn partition(&mut self, node: NodeId, partition: bool) {
        if partition {
            self.roads.connected.remove(&node)
        } else {
            self.roads.connected.insert(node)
        };
    }
}

/// One schedule: messages of some subjects, and all kinds of trouble; then peace, in which
/// everything must arrive. Returns how many handlings were doubled.
fn schedule(seed: u64, receivers: usize) -> u64 {
    let mut world = World::new(seed, receivers);
    let subjects = ["a", "b", "a.c"].map(|text| text.parse::<Subject>().unwrap());
    let mut when = 0;
    for _ in 0..60 {
        when += world.some(1500);
        let subject = subjects[world.some(2) as usize].clone();
        world.after(when, Event::Publish { subject });
    }
    for _ in 0..world.some(8) {
        let (when, who) = (world.some(90_000), world.some(receivers as u64) as usize);
        world.after(when, Event::Crash { who });
    }
    for end in (1..=9).map(|nth| nth * 10_000) {
        world.run(end);
        for node in RECEIVERS.into_iter().take(receivers) {
            let partition = world.chance(3);
            world.partition(node, partition);
        }
        // The component runs on both, or it moves to one of them.
        if receivers > 1 && world.chance(3) {
            let only = world.some(2) as usize;
            world.roads.serving = match RECEIVERS.get(only) {
                Some(only) => vec![*only],
                None => RECEIVERS.to_vec(),
            };
        }
    }
    world.trouble = false;
    world.roads.connected = RECEIVERS.into_iter().take(receivers).collect();
    world.run(world.now + 600_000);
    let parked: BTreeSet<u64> =
        world.outbox.parked(OutboxTime(world.now)).map(|message| message.sequence).collect();
    for sequence in &world.promised {
        let ended = world.handled.contains(sequence) || parked.contains(sequence);
        assert!(ended, "{sequence} was lost");
    }
    let status = world.outbox.status(OutboxTime(world.now));
    assert_eq!(status.iter().map(|status| status.waiting).sum::<usize>(), 0, "{status:?}");
    let taken = world.outbox.take_parked(&group());
    assert_eq!(parked, taken.iter().copied().collect());
    world.outbox.dropped(&group(), &taken, true);
    assert!(world.outbox.is_empty());
    world.doubles
}

fn schedules(name: &str, receivers: usize) {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let base = number("WATTLE_SEED").unwrap_or(20_261_122);
    let count = number("WATTLE_SCHEDULES").unwrap_or(1000);
    let mut doubles = 0;
    for seed in base..base + count {
        let run = std::panic::catch_unwind(|| schedule(seed, receivers));
        doubles += run.unwrap_or_else(|_| {
            panic!(
                "schedule {seed} failed; repeat it alone with WATTLE_SEED={seed} \
                 WATTLE_SCHEDULES=1 cargo test --workspace --test machines -- {name}"
            )
        });
    }
    println!("{name}: {count} schedules from seed {base}, {doubles} handled again after a crash");
}

#[test]
fn no_durable_message_is_lost_duplicated_or_reordered_at_one_receiver() {
    schedules("no_durable_message_is_lost_duplicated_or_reordered_at_one_receiver", 1);
}

#[test]
fn no_durable_message_is_lost_or_reordered_when_it_moves_between_receivers() {
    schedules("no_durable_message_is_lost_or_reordered_when_it_moves_between_receivers", 2);
}
