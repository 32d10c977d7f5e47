//! Injects and undoes faults.

use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::wire;

use super::event::SimEvent;
use super::fabric::NetworkLink;
use super::nodes::NodeSet;
use super::{ForNode, SimulatedMesh};
use crate::machine::{Cx, Machine};
use crate::outside::Caller;

impl SimulatedMesh {
    /// Starts a node from its disk, if it is down. A node that is stopping starts once it has stopped.
    pub fn start(&mut self, number: usize) {
        self.with(number, |machine, _| machine.restart_after_stop());
        // A starting node verifies all its records again.
        self.remembering(|mesh| mesh.start_now(number));
    }

    pub(super) fn start_now(&mut self, number: usize) {
        let (now, settings) = (self.now, Arc::clone(&self.settings));
        let Self { nodes, rng, numbers, is_mixed, .. } = self;
        let Some(node) = nodes.get_mut(number).filter(|node| node.machine.is_none()) else {
            return;
        };
        node.life += 1;
        node.flush = (now, now);
        node.clocks.restart(now);
        let mut out = Vec::new();
        let (local, wall) = (node.clocks.local(now), node.clocks.wall(now));
        let (age, disk) = (node.clocks.age(now), node.disk.kept());
        let caller = Caller { node: number, at: now.elapsed() };
        let mut cx = Cx { now: local, wall, age, disk, caller, rng, out: &mut out };
        let machine = Machine::start(
            Self::identity(node, numbers, *is_mixed),
            settings,
            &node.hints,
            &mut cx,
        );
        node.machine = Some(Box::new(machine));
        let is_hostile = node.is_hostile;
        self.note(number, SimEvent::Started);
        self.perform(number, &mut out);
        if is_hostile {
            self.plan(now.plus(Duration::from_secs(1)), number, ForNode::Hostile);
        }
    }

    /// Lets a node discover another by multicast.
    pub fn discover(&mut self, number: usize, other: usize) {
        let Some(other) = self.id_of(other) else { return };
        self.with(number, |machine, cx| machine.discovered(other, cx));
    }

    /// Kills a node. Everything that is not on its disk is lost.
    pub fn kill(&mut self, number: usize) {
        let Self { nodes, rng, .. } = self;
        let Some(node) = nodes.get_mut(number).filter(|node| node.machine.is_some()) else {
            return;
        };
        node.machine = None;
        node.life += 1;
        node.disk.crash(rng);
        self.drop_pipes(number);
        self.note(number, SimEvent::Stopped { killed: true });
    }

    /// Lets a node finish its calls, and leave.
    pub fn leave(&mut self, number: usize) {
        self.with(number, Machine::leave);
    }

    /// Upgrades a node to the newest version at its next start.
    pub fn upgrade(&mut self, number: usize) {
        if let Some(node) = self.nodes.get_mut(number) {
            node.reads = wire::NEWEST;
        }
    }

    pub(super) fn stop_now(&mut self, number: usize) {
        if !self.is_up(number) {
            return;
        }
        for pipe in self.pipes_of(number) {
            self.close(number, pipe);
        }
        if let Some(node) = self.nodes.get_mut(number) {
            node.machine = None;
            node.life += 1;
            node.disk.sync();
        }
        self.note(number, SimEvent::Stopped { killed: false });
    }

    /// Replaces the disk of a stopped node with an empty one.
    pub fn wipe(&mut self, number: usize) {
        if let Some(node) = self.nodes.get_mut(number).filter(|node| node.machine.is_none()) {
            node.disk.wipe();
        }
    }

    /// Blocks all packets from some nodes to others.
    pub fn block(&mut self, from: NodeSet, to: NodeSet) -> u64 {
        self.fabric.block(from, to)
    }

    /// Blocks UDP from some nodes to others. They fall back to TCP if [`Settings::tcp`](crate::Settings::tcp) is set.
    pub fn block_udp(&mut self, from: NodeSet, to: NodeSet) -> u64 {
        self.fabric.block_udp(from, to)
    }

    /// Overrides the quality of links, until undone.
    pub fn set_links(&mut self, link: NetworkLink) -> u64 {
        self.fabric.set(link)
    }

    /// Undoes a change of the links.
    pub fn undo(&mut self, id: u64) {
        self.fabric.undo(id);
        self.links_changed();
    }

    /// Puts these nodes behind a NAT.
    pub fn hide(&mut self, inside: NodeSet) {
        self.fabric.hide(inside);
    }

    /// Sets the offset and drift of a node's clocks.
    pub fn set_clock(&mut self, number: usize, offset_millis: i64, drift_ppm: i64) {
        let now = self.now;
        if let Some(node) = self.nodes.get_mut(number) {
            node.clocks.set(now, offset_millis, drift_ppm);
        }
    }

    /// Delays all input to a node by `by`.
    pub fn set_slow(&mut self, number: usize, by: Duration) {
        if let Some(node) = self.nodes.get_mut(number) {
            node.slow = by;
        }
    }

    /// Sets the duration of a node's disk writes.
    pub fn set_disk_time(&mut self, number: usize, takes: Duration) {
        if let Some(node) = self.nodes.get_mut(number) {
            node.disk_takes = takes;
        }
    }

    /// Fills a node's disk, or makes room on it.
    pub fn set_disk_full(&mut self, number: usize, is_full: bool) {
        if let Some(node) = self.nodes.get_mut(number) {
            node.disk.set_full(is_full);
        }
    }

    /// Makes a member send messages that no honest node sends.
    pub fn set_hostile(&mut self, number: usize, is_hostile: bool) {
        let Some(node) = self.nodes.get_mut(number) else { return };
        let begins = is_hostile && !node.is_hostile && node.machine.is_some();
        node.is_hostile = is_hostile;
        if begins {
            self.plan(self.now.plus(Duration::from_secs(1)), number, ForNode::Hostile);
        }
    }

    /// Notes that a node's disk was replaced.
    pub(crate) fn note_new_disk(&mut self, node: usize) {
        self.note(node, SimEvent::DiskReplaced);
    }

    /// Notes that a fault begins, or is over.
    pub fn note_fault(&mut self, node: usize, what: String, begins: bool) {
        let what = if begins { SimEvent::Begins(what) } else { SimEvent::Ends(what) };
        self.note(node, what);
    }
}
