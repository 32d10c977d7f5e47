//! Randomized schedules of a store, its copy, and callers that learn of the switch at different times: writes,
//! crashes, and steps that fail partly, or succeed but report a failure.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use wattle_contracts::id::ComponentId;
use wattle_node_storage::state::{Access, Handoff, StoreAway};

use super::*;

const KEYS: u8 = 6;
const CALLERS: usize = 3;

type Values = BTreeMap<u8, u64>;

/// The node's in-memory state of a copy.
struct Session {
    copier: Copier,
    deletes: bool,
    /// The last key that was looked at in this step.
    scanned: Option<u8>,
    changed: BTreeSet<u8>,
    is_held: bool,
}

struct World {
    from: Values,
    to: Values,
    /// On the disk of the node that serves `from`.
    handoff: Option<Handoff>,
    /// Whether each caller's link leads to the copy.
    linked: [bool; CALLERS],
    session: Option<Session>,
    /// The writes that were acknowledged to clients.
    acknowledged: Values,
    writes: u64,
    random: SmallRng,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        // Of an earlier copy, or another program's.
        let has_others = random.random_bool(0.5);
        let to = (0..KEYS).filter(|_| has_others && random.random_bool(0.5)).map(|key| (key, 0));
        let to = to.collect();
        let (from, handoff, linked, session, acknowledged) = Default::default();
        Self { from, to, handoff, linked, session, acknowledged, writes: 0, random }
    }

    fn is_switched(&self) -> bool {
        matches!(
            Handoff::access(self.handoff.as_ref()),
            Access::Refuse(StoreAway::Switched(to)) if to == copy()
        )
    }

    /// The store that answers a caller.
    fn answering(&mut self, caller: usize) -> &mut Values {
        if self.linked[caller] || self.is_switched() { &mut self.to } else { &mut self.from }
    }

    /// A client sets or deletes a key.
    fn write(&mut self) {
        let (caller, key) =
            (self.random.random_range(0..CALLERS), self.random.random_range(0..KEYS));
        let deletes = self.random.random_bool(0.3);
        let is_here = !self.linked[caller] && !self.is_switched();
        if is_here && let Some(session) = &mut self.session {
            if session.is_held {
                return;
            }
            session.changed.insert(key);
        }
        self.writes += 1;
        let value = (!deletes).then_some(self.writes);
        put(self.answering(caller), key, value);
        put(&mut self.acknowledged, key, value);
    }

    fn begin(&mut self) {
        if self.session.is_some() || self.is_switched() {
            return;
        }
        self.session = Some(Session {
            copier: Copier::new(true),
            deletes: self.random.random_bool(0.7),
            scanned: None,
            changed: BTreeSet::new(),
            is_held: false,
        });
    }

    /// The node does its next step, or a part of it.
    fn advance(&mut self) {
        let Some(mut session) = self.session.take() else { return };
        // Something fails before it is done, or after.
        let (reaches, answers) = (self.random.random_bool(0.97), self.random.random_bool(0.97));
        let event = if reaches { self.step(&mut session) } else { Some(Event::Failed) };
        let event = match event {
            // The node reads from its own disk whether it has switched.
            Some(_) if !answers && session.copier.step() != Step::Switch => Some(Event::Failed),
            event => event,
        };
        if let Some(event) = event {
            session.copier.handle(event);
            session.scanned = None;
        }
        if !matches!(session.copier.step(), Step::Over(_)) {
            self.session = Some(session);
        }
    }

    /// Returns `None` while the step is unfinished.
    fn step(&mut self, session: &mut Session) -> Option<Event> {
        let step = session.copier.step();
        let next =
            |values: &Values| values.keys().copied().find(|key| Some(*key) > session.scanned);
        match step {
            Step::Compare => {
                let Some(key) = next(&self.to) else { return Some(Event::Done { keys: 0 }) };
                session.scanned = Some(key);
                if self.from.contains_key(&key) {
                    return None;
                }
                if !session.deletes {
                    return Some(Event::Failed);
                }
                self.to.remove(&key);
                None
            }
            Step::CopyAll => {
                let Some(key) = next(&self.from) else { return Some(Event::Done { keys: 0 }) };
                session.scanned = Some(key);
                put(&mut self.to, key, self.from.get(&key).copied());
                None
            }
            Step::CopyChanges | Step::CopyRest => {
                session.is_held |= step == Step::CopyRest;
                let changed = std::mem::take(&mut session.changed);
                changed.iter().for_each(|key| put(&mut self.to, *key, self.from.get(key).copied()));
                Some(Event::Done { keys: changed.len() * 200 })
            }
            Step::Switch => {
                self.handoff = Some(Handoff::Switched { to: copy() });
                Some(Event::Done { keys: 0 })
            }
            Step::Over(_) => None,
        }
    }

    /// An operator changes the links, and a caller hears of it.
    fn link(&mut self) {
        if self.is_switched() {
            let caller = self.random.random_range(0..CALLERS);
            self.linked[caller] = true;
        }
    }

    fn check(&mut self, seed: u64) {
        for caller in 0..CALLERS {
            let values = self.answering(caller).clone();
            assert_eq!(values, self.acknowledged, "seed {seed}: caller {caller}");
        }
    }
}

fn copy() -> ComponentId {
    "shop/cache".parse().unwrap()
}

fn put(values: &mut Values, key: u8, value: Option<u64>) {
    match value {
        Some(value) => _ = values.insert(key, value),
        None => _ = values.remove(&key),
    }
}

#[test]
fn no_acknowledged_write_is_lost_by_a_switch_whenever_its_callers_hear_of_it() {
    let mut switched = [0; 2];
    for seed in 0..2_000 {
        let mut world = World::new(seed);
        for _ in 0..80 {
            match world.random.random_range(0..100) {
                0..35 => world.write(),
                35..45 => world.begin(),
                45..90 => world.advance(),
                // The node crashes, or the operator cancels.
                90..92 => world.session = None,
                _ => world.link(),
            }
            world.check(seed);
        }
        switched[usize::from(world.is_switched())] += 1;
    }
    assert!(switched.iter().all(|count| *count > 100), "{switched:?}");
}

#[test]
fn a_plain_copy_holds_no_writes_back() {
    let mut copier = Copier::new(false);
    let mut steps = Vec::new();
    while !matches!(copier.step(), Step::Over(_)) {
        steps.push(copier.step());
        copier.handle(Event::Done { keys: 10_000 });
    }
    assert_eq!(steps, [Step::Compare, Step::CopyAll]);
    assert_eq!(copier.step(), Step::Over(End::Copied));
}
