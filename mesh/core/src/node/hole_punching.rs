//! Reaches nodes behind NATs: a common neighbour makes both sides dial at the same moment.
//!
//! Both dial as usual, from their listening port, and each handshake is the packet that opens its
//! own NAT. So there is no second kind of connection: whichever succeeds is admitted normally, and
//! if both do, the usual rule decides which stays.

use rand::Rng;
use wattle_contracts::control::{Control, HolePunch};
use wattle_contracts::id::NodeId;

use super::{MeshNode, Outages, Output};
use crate::hole_punching::{
    Action, Config, Initiator, MAX_DIRECT_ADDRESSES, Rendezvous, RendezvousAction,
};
use crate::time::Time;

/// This node's state as an initiator and as a rendezvous point.
#[derive(Debug)]
pub(super) struct HolePunching {
    initiator: Initiator,
    rendezvous: Rendezvous,
    /// The next time at which the initiator has work, unless the membership changes first.
    due: Time,
}

impl Default for HolePunching {
    fn default() -> Self {
        let initiator = Initiator::new(Config::default());
        Self { initiator, rendezvous: Rendezvous::default(), due: Time::ZERO }
    }
}

impl HolePunching {
    pub(super) fn wake_at(&self) -> Time {
        self.due
    }

    /// Schedules a check, because the membership may have changed.
    pub(super) fn schedule_check(&mut self) {
        self.due = Time::ZERO;
    }
}

impl<C: Copy + Ord> MeshNode<C> {
    /// Asks neighbours to introduce this node to the nodes that it doesn't reach directly.
    pub(super) fn find_rendezvous(&mut self, now: Time, rng: &mut impl Rng) {
        if now < self.hole_punching.due {
            return;
        }
        if !self.config.punches_holes {
            self.hole_punching.due = Time::NEVER;
            return;
        }
        let mut actions = Vec::new();
        let (membership, cells) = (&self.membership, &self.cells);
        let away = membership.away().filter(|node| cells.is_near(*node));
        let ways = |node| membership.ways(node);
        self.hole_punching.initiator.tick(now, away, ways, rng, &mut actions);
        self.hole_punching.due = self.hole_punching.initiator.wake_at();
        self.execute_hole_punch_actions(actions);
    }

    /// Handles a hole punching message from a peer.
    pub fn handle_hole_punch(
        &mut self,
        now: Time,
        from: NodeId,
        message: HolePunch,
        rng: &mut impl Rng,
    ) {
        let mut actions = Vec::new();
        match message {
            HolePunch::Ask { node } => {
                let is_reached = self.is_connected(node);
                match self.hole_punching.rendezvous.asked(now, from, node, is_reached) {
                    Some(RendezvousAction::Tell { node, by }) => {
                        self.send(node, Control::HolePunch(HolePunch::Wanted { by }));
                    }
                    Some(RendezvousAction::Both(one, other)) => self.introduce(one, other),
                    None => {}
                }
            }
            _ if !self.config.punches_holes => {}
            HolePunch::Wanted { by } => {
                self.hole_punching.initiator.wanted(now, from, by, rng, &mut actions);
                self.hole_punching.schedule_check();
            }
            HolePunch::Meet { node, addresses } => {
                self.hole_punching.initiator.meet(now, from, node, addresses, &mut actions);
            }
        }
        self.execute_hole_punch_actions(actions);
    }

    /// Handles a neighbour's report of this node's observed address.
    pub fn handle_seen_at(&mut self, now: Time, by: NodeId, address: String) {
        self.hole_punching.initiator.seen_at(now, by, address);
        self.hole_punching.schedule_check();
    }

    /// Handles a change of this node's addresses.
    pub fn handle_moved(&mut self, now: Time) {
        self.outages = Outages::default();
        self.hole_punching.initiator.start_afresh(now);
        self.hole_punching.schedule_check();
    }

    fn introduce(&mut self, one: NodeId, other: NodeId) {
        for (to, node) in [(one, other), (other, one)] {
            let mut addresses = self.seen_at(node);
            addresses.truncate(MAX_DIRECT_ADDRESSES);
            self.send(to, Control::HolePunch(HolePunch::Meet { node, addresses }));
        }
    }

    fn execute_hole_punch_actions(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Ask { neighbour, node } => {
                    self.send(neighbour, Control::HolePunch(HolePunch::Ask { node }));
                }
                // It may have connected in the meantime. An ordinary attempt in progress is no
                // reason to wait.
                Action::Dial { node, .. } if self.is_connected(node) => {}
                Action::Dial { node, addresses } => {
                    self.out.push_back(Output::DialTogether { node, addresses });
                }
            }
        }
    }
}
