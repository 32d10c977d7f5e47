//! Randomized schedules of two nodes, a store and its records: writes, crashes, lost messages, and concurrent changes
//! of the app.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use wattle_contracts::id::NodeId;
use wattle_node_storage::state::{Access, Handoff, Sender};

use super::*;

const OLD: usize = 0;
const NEW: usize = 1;
const KEYS: u8 = 6;

fn id(node: usize) -> NodeId {
    NodeId::from_bytes([u8::try_from(node).unwrap() + 1; 32])
}

/// A record's version and the home that it names. The greatest version wins.
type Home = (u64, usize);

#[derive(Default)]
struct Host {
    handoff: Option<Handoff>,
    values: BTreeMap<u8, u64>,
    record: Home,
}

impl Host {
    fn is_home(&self, node: usize) -> bool {
        self.record.1 == node
    }

    fn serves(&self, node: usize) -> bool {
        let access = Handoff::access(self.handoff.as_ref());
        self.is_home(node) && !matches!(access, Access::Refuse(_))
    }
}

/// The old home's in-memory state of a move.
struct Session {
    mover: Mover,
    from: Sender,
    record: Home,
    /// The last key that the full copy has sent.
    scanned: Option<u8>,
    changed: BTreeSet<u8>,
    is_held: bool,
}

struct World {
    hosts: [Host; 2],
    session: Option<Session>,
    /// The writes that were acknowledged to clients.
    acknowledged: BTreeMap<u8, u64>,
    writes: u64,
    versions: u64,
    random: SmallRng,
}

impl World {
    fn new(seed: u64) -> Self {
        let random = SmallRng::seed_from_u64(seed);
        let (hosts, acknowledged) = Default::default();
        Self { hosts, session: None, acknowledged, writes: 0, versions: 0, random }
    }

    /// A client writes at a node that it believes to be the home.
    fn write(&mut self, node: usize) {
        let key = self.random.random_range(0..KEYS);
        let is_held = self.session.as_ref().is_some_and(|session| session.is_held);
        if !self.hosts[node].serves(node) || (node == OLD && is_held) {
            return;
        }
        let host = &mut self.hosts[node];
        host.handoff = Handoff::adopt(host.handoff.as_ref());
        self.writes += 1;
        host.values.insert(key, self.writes);
        self.acknowledged.insert(key, self.writes);
        if let Some(session) = self.session.as_mut().filter(|_| node == OLD) {
            session.changed.insert(key);
        }
    }

    fn begin(&mut self) {
        if self.session.is_some() || !self.hosts[OLD].serves(OLD) {
            return;
        }
        self.versions += 1;
        self.session = Some(Session {
            mover: Mover::new(),
            from: Sender { node: id(OLD), attempt: self.random.random() },
            record: (self.versions, NEW),
            scanned: None,
            changed: BTreeSet::new(),
            is_held: false,
        });
    }

    /// The old home does its next step, or a part of it.
    fn advance(&mut self) {
        let Some(mut session) = self.session.take() else { return };
        // A request may be lost, or its answer.
        let (arrives, answered) = (self.random.random_bool(0.95), self.random.random_bool(0.95));
        let event = match self.step(&mut session, arrives) {
            None => {
                self.session = Some(session);
                return;
            }
            Some(event) if answered || !is_remote(session.mover.step()) => event,
            Some(_) => Event::Failed,
        };
        session.mover.handle(event);
        if !matches!(session.mover.step(), Step::Over(_)) {
            self.session = Some(session);
        }
    }

    /// Returns `None` while the step is unfinished.
    fn step(&mut self, session: &mut Session, arrives: bool) -> Option<Event> {
        let (from, step) = (session.from, session.mover.step());
        let done = |rows| Some(Event::Done { rows });
        let [old, new] = &mut self.hosts;
        if is_remote(step) && !arrives {
            return Some(Event::Failed);
        }
        match step {
            Step::Prepare => {
                let is_home = new.is_home(NEW);
                let begun =
                    Handoff::begin(new.handoff.as_ref(), !new.values.is_empty(), is_home, from);
                let Ok(begun) = begun else { return Some(Event::Failed) };
                new.handoff = Some(begun);
                new.values.clear();
                done(0)
            }
            Step::CopyAll => {
                let next = old.values.iter().find(|(key, _)| Some(**key) > session.scanned);
                let Some((key, value)) = next else { return done(0) };
                if Handoff::takes(new.handoff.as_ref(), from).is_err() {
                    return Some(Event::Failed);
                }
                new.values.insert(*key, *value);
                session.scanned = Some(*key);
                None
            }
            Step::CopyChanges | Step::CopyRest => {
                session.is_held |= step == Step::CopyRest;
                if Handoff::takes(new.handoff.as_ref(), from).is_err() {
                    return Some(Event::Failed);
                }
                let changed = std::mem::take(&mut session.changed);
                changed.iter().for_each(|key| _ = new.values.insert(*key, old.values[key]));
                done(changed.len() * 200)
            }
            Step::Finish => match Handoff::finish(new.handoff.as_ref(), from) {
                Ok(next) => {
                    new.handoff = Some(next);
                    done(0)
                }
                Err(_) => Some(Event::Failed),
            },
            // Another change of the app is seen in time, mostly.
            Step::Leave if old.record > session.record => Some(Event::Failed),
            Step::Leave => {
                let record = Some(session.record.0.to_string());
                old.handoff = Some(Handoff::Moved { to: id(NEW), attempt: from.attempt, record });
                done(0)
            }
            Step::Publish => {
                old.record = old.record.max(session.record);
                // The superseded record may reach a node before the winning one.
                if self.random.random_bool(0.5) {
                    new.record = new.record.max(session.record);
                }
                old.handoff = Handoff::published(old.handoff.as_ref());
                if old.is_home(OLD) { Some(Event::Superseded) } else { done(0) }
            }
            Step::Discard | Step::TakeBack => {
                match Handoff::give_back(new.handoff.as_ref(), from) {
                    Ok(next) => {
                        new.values.clear();
                        new.handoff =
                            next.filter(|next| !matches!(next, Handoff::Discarding { .. }));
                        done(0)
                    }
                    Err(_) => Some(Event::Failed),
                }
            }
            Step::Stay => {
                old.handoff = None;
                done(0)
            }
            Step::Over(_) => None,
        }
    }

    /// The old home resumes from its state on disk.
    fn resume(&mut self) {
        let Some(Handoff::Moved { record, attempt, .. }) = &self.hosts[OLD].handoff else { return };
        let version = record.as_ref().map(|record| record.parse().unwrap());
        if self.session.is_some() || (version.is_none() && !self.hosts[OLD].is_home(OLD)) {
            return;
        }
        self.session = Some(Session {
            mover: Mover::resumed(version.is_none()),
            from: Sender { node: id(OLD), attempt: *attempt },
            record: (version.unwrap_or(0), NEW),
            scanned: None,
            changed: BTreeSet::new(),
            is_held: false,
        });
    }

    /// The new home cleans up an abandoned copy.
    fn recover_move(&mut self) {
        let [old, new] = &mut self.hosts;
        if let Some(Handoff::Receiving { from } | Handoff::Received { from }) = new.handoff
            && !new.is_home(NEW)
            && self.session.is_none()
            && !matches!(old.handoff, Some(Handoff::Moved { .. }))
            && Handoff::discard(new.handoff.as_ref(), from) != new.handoff
        {
            (new.handoff, new.values) = (None, BTreeMap::new());
        }
    }

    fn gossip(&mut self) {
        let newest = self.hosts.iter().map(|host| host.record).max().unwrap();
        self.hosts.iter_mut().for_each(|host| host.record = newest);
    }

    fn check(&self, seed: u64) {
        let serving: Vec<usize> = (0..2).filter(|node| self.hosts[*node].serves(*node)).collect();
        assert!(serving.len() < 2, "seed {seed}: two homes serve");
        for node in serving {
            assert_eq!(self.hosts[node].values, self.acknowledged, "seed {seed}: node {node}");
        }
    }
}

fn is_remote(step: Step) -> bool {
    use Step::*;
    matches!(step, Prepare | CopyAll | CopyChanges | CopyRest | Finish | Discard | TakeBack)
}

#[test]
fn no_acknowledged_write_is_lost_and_two_homes_never_serve() {
    let mut ends = BTreeMap::new();
    for seed in 0..20_000 {
        let mut world = World::new(seed);
        for _ in 0..60 {
            match world.random.random_range(0..100) {
                0..35 => {
                    let node = world.random.random_range(0..2);
                    world.write(node);
                }
                35..42 => world.begin(),
                42..85 => world.advance(),
                85..87 => world.session = None,
                87 => world.resume(),
                88..92 => world.recover_move(),
                92..98 => world.gossip(),
                // An operator who does not know of the move changes the app.
                _ if world.hosts.iter().all(|host| host.record.1 == OLD) => {
                    world.versions += 1;
                    let node = world.random.random_range(0..2);
                    let home = (world.versions, OLD);
                    world.hosts[node].record = world.hosts[node].record.max(home);
                }
                _ => {}
            }
            world.check(seed);
        }
        // All records propagate, and each node finishes its work.
        for _ in 0..200 {
            world.gossip();
            world.resume();
            world.advance();
            world.recover_move();
            world.check(seed);
        }
        let home = world.hosts[OLD].record.1;
        let served = world.hosts[home].serves(home);
        if !served {
            // Refused, and nothing is lost: the other node has it.
            assert_eq!(world.hosts[1 - home].values, world.acknowledged, "seed {seed}");
        }
        *ends.entry((home, served)).or_insert(0) += 1;
    }
    let often = |end| ends.get(&end).is_some_and(|count| *count > 10);
    assert!(often((OLD, true)) && often((NEW, true)), "{ends:?}");
}
