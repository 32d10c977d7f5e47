//! The network, and the faults that pass by themselves.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::consensus::Message;

use super::node::Input;
use super::{Checked, Event, FIRST_TIEBREAKER, NODES, Schedule, World, administration};
use crate::rng::Seeded;

/// The latency of a slow line in each direction.
const SLOW_LINE: Duration = Duration::from_millis(300);

/// The longest fault, in milliseconds.
const FAULT_MILLIS: u64 = 6000;

/// The environment of a run.
pub(super) struct Conditions {
    /// The share of messages that are lost, and the same share that are repeated much later, in percent.
    pub(super) loss: u32,
    /// The nodes behind a slow line, as bits.
    remote: u8,
    /// The nodes from which, and to which, nothing passes, by the number of the partition.
    pub(super) partitions: BTreeMap<u64, (u8, u8)>,
    /// The longest write or work.
    pub(super) disk_millis: u64,
    /// The longest pause of a client.
    pub(super) pause_millis: u64,
    /// The size of the log that is kept for a replica that lags.
    pub(super) log_bytes: usize,
    /// The kinds of faults of this run, as bits; none once they have ended.
    pub(super) kinds: u32,
}

impl Conditions {
    pub(super) fn draw(rng: &mut Seeded) -> Self {
        Self {
            loss: [0, 0, 2, 10][rng.random_range(0..4)],
            remote: [0, 0, u8::MAX << FIRST_TIEBREAKER, rng.random()][rng.random_range(0..4)],
            partitions: BTreeMap::new(),
            disk_millis: [2, 20, 200][rng.random_range(0..3)],
            pause_millis: [150, 600, 5000][rng.random_range(0..3)],
            log_bytes: [1500, 1500, 1 << 20][rng.random_range(0..3)],
            kinds: rng.random::<u32>() | rng.random::<u32>() | 1,
        }
    }

    pub(super) fn passes(&self, from: usize, to: usize) -> bool {
        self.partitions.values().all(|(a, b)| a >> from & 1 == 0 || b >> to & 1 == 0)
    }

    pub(super) fn heal(&mut self, partition: u64) {
        self.partitions.remove(&partition);
    }
}

impl World {
    pub(super) fn send(&mut self, from: usize, to: usize, message: Message) {
        self.last_activity = self.now;
        let Conditions { loss, remote, .. } = self.conditions;
        let line =
            if (remote >> from | remote >> to) & 1 == 1 { SLOW_LINE } else { Duration::ZERO };
        if self.rng.random_ratio(loss, 100) {
            let (delay, message) = (line + self.up_to(4000), Box::new(message.clone()));
            self.after(delay, Event::Arrive { from, to, message });
        }
        if !self.rng.random_ratio(loss, 100) {
            let delay = line + self.up_to(4);
            self.after(delay, Event::Arrive { from, to, message: Box::new(message) });
        }
    }

    /// Begins a fault on a node with a replica, often on the leader.
    pub(super) fn inject(&mut self, recurs: bool) -> Checked {
        if self.conditions.kinds == 0 {
            return Ok(());
        }
        if recurs {
            let pause = self.up_to(2500);
            self.after(pause, Event::Fault { recurs });
        }
        self.note_convergence();
        let wants_leader = self.rng.random_ratio(1, 3);
        let victims = (0..NODES).filter(|number| {
            let node = &self.nodes[*number];
            !node.is_off
                && node.saved.meta.standing.owns_data()
                && (node.is_serving() || !wants_leader)
        });
        let victim = self.pick(&victims.collect::<Vec<_>>()).unwrap_or(0);
        let is_administered = self.schedule == Schedule::Administration;
        let count = if is_administered { administration::KINDS } else { 16 };
        let kinds: Vec<u32> =
            (0..count).filter(|kind| self.conditions.kinds >> kind & 1 == 1).collect();
        let time = self.up_to(FAULT_MILLIS);
        let (alone, some) = (1 << victim, self.rng.random::<u8>());
        let name = match self.pick(&kinds).unwrap_or(0) {
            0 => self.cut_power(victim, time),
            1 => {
                (0..NODES).for_each(|node| _ = self.cut_power(node, time / 4));
                "power cuts of all nodes"
            }
            2 => self.partition(alone, time),
            3 => self.partition(some, time),
            4 => {
                let (from, to) = if self.rng.random() { (alone, some) } else { (some, alone) };
                self.block(from, to, time);
                "one-way partitions"
            }
            5 => {
                self.nodes[victim].paused_until = self.now.plus(time);
                "pauses"
            }
            6 => {
                self.nodes[victim].full_until = self.now.plus(time);
                "full disks"
            }
            7 => {
                self.handle(victim, Input::Stop)?;
                "graceful stops"
            }
            kind if is_administered => {
                let Some(name) = self.administer(kind, victim, time) else { return Ok(()) };
                (0..NODES).try_for_each(|node| self.handle(node, Input::Poll))?;
                name
            }
            kind => match self.operate(kind, victim, time)? {
                Some(name) => name,
                None => return Ok(()),
            },
        };
        self.count(name);
        Ok(())
    }

    pub(super) fn cut_power(&mut self, node: usize, downtime: Duration) -> &'static str {
        let synced = self.rng.random_range(0..3);
        self.end(node, synced, downtime);
        self.nodes[node].data.lose_power(&mut self.rng);
        "power cuts"
    }

    /// Separates the nodes of `side` from the others.
    pub(super) fn partition(&mut self, side: u8, time: Duration) -> &'static str {
        self.block(side, !side, time);
        self.block(!side, side, time);
        "partitions"
    }

    fn block(&mut self, from: u8, to: u8, time: Duration) {
        let number = self.rng.random();
        self.conditions.partitions.insert(number, (from, to));
        self.after(time, Event::Heal(number));
    }
}
